//! The log on standard output, as lines or JSON. Each logger has a level that can change while the program runs.
//!
//! Only the `ottla` program uses this ([`install`], called by `node::run`). A program that embeds a node controls its
//! own log.

mod names;
mod output;

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use thiserror::Error;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, fmt, reload};

use crate::api::request::audit;
use crate::config::LogFormat;
use crate::metrics::{self, table};
use crate::types::log_levels::{LogLevel, Loggers, NotOurs, ROOT_LOGGER};
use names::{CRATE, LoggerAsTarget, ROOMS, logger_of, modules_of};
use output::Output;

/// Global, as standard output and the subscriber are.
static OUTPUT: OnceLock<Arc<Output>> = OnceLock::new();

/// How long the end of the process waits for the log's reader.
const LAST_LINES_WAIT: Duration = Duration::from_millis(500);

/// Loggers that are no modules.
const OTHERS: [&str; 1] = [audit::TARGET];

/// The default levels, used without `OTTLA_LOG`.
const DEFAULTS: [(&str, LogLevel); 4] = [
    (ROOT_LOGGER, LogLevel::Info),
    // It reports each request that it repeats.
    ("object_store", LogLevel::Warn),
    // It warns about normal events of each first election.
    ("openraft", LogLevel::Error),
    // It reports each attempt to reach a node that is down, several times per second.
    ("openraft::replication", LogLevel::Fatal),
];

/// The environment variable for levels.
const VARIABLE: &str = "OTTLA_LOG";

#[derive(Debug, Error)]
#[error(
    "{VARIABLE} is {value:?}: {problem}; use levels as in info,ottla.net=debug (off, error, warn, info, debug, trace)"
)]
pub struct LogLevelsError {
    value: String,
    problem: String,
}

/// Sets up the log of this process, with the levels from `OTTLA_LOG` and the configured format.
///
/// # Errors
/// When `OTTLA_LOG` is invalid.
pub fn install(format: LogFormat) -> Result<Arc<dyn Loggers>, LogLevelsError> {
    let own = first_levels()?;
    let (filter, handle) = reload::Layer::new(targets(&own));
    let seen = Seen::default();
    let writer = match Output::start(io::stdout()) {
        Ok(output) => BoxMakeWriter::new(Arc::clone(OUTPUT.get_or_init(|| output))),
        // Without threads, the start fails at its next step.
        Err(_) => BoxMakeWriter::new(io::stdout),
    };
    let lines: Box<dyn Layer<_> + Send + Sync> = match format {
        LogFormat::Plain => {
            fmt::layer().with_writer(writer).with_ansi(io::stdout().is_terminal()).with_target(false).boxed()
        }
        LogFormat::Json => fmt::layer()
            .with_writer(writer)
            .json()
            .flatten_event(true)
            .with_target(true)
            .map_event_format(LoggerAsTarget)
            .boxed(),
    };
    // A program that calls `node::run` may already have set up a log.
    match tracing_subscriber::registry().with(filter).with(lines).with(seen.clone()).try_init() {
        Ok(()) => Ok(Arc::new(OwnLog { handle, own: Mutex::new(own), seen })),
        Err(_) => Ok(Arc::new(OthersLog)),
    }
}

pub(super) fn first_levels() -> Result<BTreeMap<String, LogLevel>, LogLevelsError> {
    match std::env::var(VARIABLE) {
        Ok(value) if !value.trim().is_empty() => parse(&value),
        _ => Ok(DEFAULTS.iter().map(|(name, level)| ((*name).to_owned(), *level)).collect()),
    }
}

/// Call this before the process ends.
pub fn flush() {
    if let Some(output) = OUTPUT.get() {
        output.drain(LAST_LINES_WAIT);
    }
}

pub fn register_metrics(registry: &metrics::Registry) {
    registry.on_scrape(|scrape| {
        let dropped_lines = OUTPUT.get().map_or(0, |output| output.dropped_lines());
        scrape.set(&table::LOG_LINES_DROPPED, &[], dropped_lines as f64);
    });
}

/// Levels from a list such as `info,ottla.net=debug`. Other loggers keep their defaults. The level for the root is
/// meant for Ottla's own lines, so it can make libraries quieter, but not more verbose.
fn parse(text: &str) -> Result<BTreeMap<String, LogLevel>, LogLevelsError> {
    // Otherwise, a misspelled level would be read as the name of a logger and turn off all other lines.
    let is_level = |word: &str| word.parse::<LevelFilter>().is_ok();
    let words: Vec<&str> = text.split(',').map(str::trim).collect();
    let is_lone = |word: &&&str| !(word.is_empty() || word.contains('=') || word.starts_with(CRATE) || is_level(word));
    if let Some(word) = words.iter().find(is_lone) {
        return Err(LogLevelsError { value: text.to_owned(), problem: format!("{word} is not a level") });
    }
    let parsed: Targets =
        target_of(&words.join(",")).parse().map_err(|error: tracing_subscriber::filter::ParseError| {
            LogLevelsError { value: text.to_owned(), problem: error.to_string() }
        })?;
    let mut own: BTreeMap<String, LogLevel> =
        parsed.iter().map(|(target, level)| (target.to_owned(), of_filter(level))).collect();
    let root = parsed.default_level().map_or(LogLevel::Info, of_filter);
    let named = own.clone();
    for (name, level) in DEFAULTS {
        if !with_those_above(name).any(|above| named.contains_key(above)) {
            own.insert(name.to_owned(), level.min(root));
        }
    }
    own.insert(ROOT_LOGGER.to_owned(), root);
    Ok(own)
}

fn targets(own: &BTreeMap<String, LogLevel>) -> Targets {
    let root = own.get(ROOT_LOGGER).copied().unwrap_or(LogLevel::Info);
    let named = own.iter().filter(|(name, _)| *name != ROOT_LOGGER);
    let modules =
        named.flat_map(|(name, level)| modules_of(name).into_iter().map(|module| (module, filter_of(*level))));
    Targets::new().with_default(filter_of(root)).with_targets(modules)
}

fn filter_of(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Fatal => LevelFilter::OFF,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

fn of_filter(filter: LevelFilter) -> LogLevel {
    match filter {
        LevelFilter::OFF => LogLevel::Fatal,
        LevelFilter::ERROR => LogLevel::Error,
        LevelFilter::WARN => LogLevel::Warn,
        LevelFilter::INFO => LogLevel::Info,
        LevelFilter::DEBUG => LogLevel::Debug,
        LevelFilter::TRACE => LogLevel::Trace,
    }
}

struct OwnLog {
    handle: reload::Handle<Targets, Registry>,
    /// Loggers with a level of their own.
    own: Mutex<BTreeMap<String, LogLevel>>,
    seen: Seen,
}

impl Loggers for OwnLog {
    fn levels(&self) -> BTreeMap<String, LogLevel> {
        let levels = levels(&self.own.lock(), &self.seen.0.lock());
        levels.into_iter().map(|(target, level)| (target.replace("::", "."), level)).collect()
    }

    fn set(&self, logger: &str, level: Option<LogLevel>) -> Result<(), NotOurs> {
        let (mut own, target) = (self.own.lock(), target_of(logger));
        match level {
            Some(level) => drop(own.insert(target, level)),
            // The root always has a level.
            None if logger == ROOT_LOGGER => {}
            None => drop(own.remove(&target)),
        }
        self.handle.reload(targets(&own)).map_err(|_| NotOurs)
    }
}

/// A logger's target in the log, which looks like a module's path.
fn target_of(logger: &str) -> String {
    logger.replace('.', "::")
}

/// Every logger with its effective level.
fn levels(own: &BTreeMap<String, LogLevel>, seen: &BTreeSet<&'static str>) -> BTreeMap<String, LogLevel> {
    let rooms = ROOMS.iter().map(|room| format!("{CRATE}::{}", room.name));
    let others = [ROOT_LOGGER, CRATE].into_iter().chain(OTHERS).map(str::to_owned);
    let names = rooms.chain(others).chain(own.keys().cloned());
    let seen: Vec<String> = seen.iter().map(|module| logger_of(module)).collect();
    let finer = seen.iter().flat_map(|target| with_those_above(target)).map(str::to_owned);
    names.chain(finer).map(|name| (in_force(own, &name), name)).map(|(level, name)| (name, level)).collect()
}

/// `a::b::c`, `a::b` and `a`.
fn with_those_above(target: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(target), |name| name.rsplit_once("::").map(|(above, _)| above))
}

fn in_force(own: &BTreeMap<String, LogLevel>, logger: &str) -> LogLevel {
    let named = with_those_above(logger).find_map(|name| own.get(name));
    named.or_else(|| own.get(ROOT_LOGGER)).copied().unwrap_or(LogLevel::Info)
}

/// Remembers which loggers exist. Each log statement is registered here when it runs for the first time.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<BTreeSet<&'static str>>>);

impl<S: Subscriber> Layer<S> for Seen {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        self.0.lock().insert(metadata.target());
        Interest::always()
    }
}

/// Used when the embedding program controls the log, or when there is no log.
pub struct OthersLog;

impl Loggers for OthersLog {
    fn levels(&self) -> BTreeMap<String, LogLevel> {
        BTreeMap::from([(ROOT_LOGGER.to_owned(), of_filter(LevelFilter::current()))])
    }

    fn set(&self, _: &str, _: Option<LogLevel>) -> Result<(), NotOurs> {
        Err(NotOurs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(pairs: &[(&str, LogLevel)]) -> BTreeMap<String, LogLevel> {
        pairs.iter().map(|(name, level)| ((*name).to_owned(), *level)).collect()
    }

    #[test]
    fn levels_come_from_the_nearest_logger_above() {
        let own = own(&[("root", LogLevel::Warn), ("ottla::net", LogLevel::Debug)]);
        let levels_by_name = levels(
            &own,
            &BTreeSet::from(["ottla_server::net::listener", "ottla_server::api::records::fetch", "hyper::proto"]),
        );
        for (name, level) in [
            ("root", LogLevel::Warn),
            ("ottla", LogLevel::Warn),
            ("ottla::net", LogLevel::Debug),
            ("ottla::net::listener", LogLevel::Debug),
            ("ottla::api::fetch", LogLevel::Warn),
            ("ottla::store", LogLevel::Warn),
            ("hyper", LogLevel::Warn),
        ] {
            assert_eq!(levels_by_name.get(name), Some(&level), "{name}");
        }
        let filter = targets(&own);
        assert!(filter.would_enable("ottla_server::net::listener", &tracing::Level::DEBUG));
        assert!(!filter.would_enable("ottla_server::api", &tracing::Level::INFO));
    }

    #[test]
    fn a_level_changes_while_lines_are_written() {
        let before = own(&[("root", LogLevel::Info)]);
        let (filter, handle) = reload::Layer::new(targets(&before));
        let seen = Seen::default();
        let log = OwnLog { handle, own: Mutex::new(before), seen: seen.clone() };
        let subscriber = tracing_subscriber::registry().with(filter).with(seen);
        tracing::subscriber::with_default(subscriber, || {
            let is_on = || tracing::enabled!(target: "ottla_server::net::listener", tracing::Level::DEBUG);
            assert!(!is_on());
            log.set("ottla.net", Some(LogLevel::Debug)).unwrap();
            assert!(is_on() && log.levels()["ottla.net.listener"] == LogLevel::Debug);
            log.set("ottla.net", None).unwrap();
            assert!(!is_on() && log.levels()["ottla.net"] == LogLevel::Info);
            log.set("root", Some(LogLevel::Trace)).unwrap();
            log.set("root", None).unwrap();
            assert!(is_on() && log.exists("ottla.net.listener") && !log.exists("ottla.nett"));
        });
    }

    #[test]
    fn the_variable_is_read_or_refused() {
        let raft = ("openraft", "openraft::replication");
        for (text, expected) in [
            ("info", vec![("root", LogLevel::Info), (raft.0, LogLevel::Error), (raft.1, LogLevel::Fatal)]),
            ("debug", vec![("root", LogLevel::Debug), (raft.0, LogLevel::Error), (raft.1, LogLevel::Fatal)]),
            ("off", vec![("root", LogLevel::Fatal), (raft.0, LogLevel::Fatal), (raft.1, LogLevel::Fatal)]),
            ("error,openraft=trace", vec![("root", LogLevel::Error), (raft.0, LogLevel::Trace)]),
        ] {
            let of_bucket = ("object_store", expected[0].1.min(LogLevel::Warn));
            assert_eq!(parse(text).unwrap(), own(&[expected, vec![of_bucket]].concat()), "{text}");
        }
        for partial in ["ottla::net=trace", "ottla.net=trace"] {
            let expected: Vec<_> = DEFAULTS.into_iter().chain([("ottla::net", LogLevel::Trace)]).collect();
            assert_eq!(parse(partial).unwrap(), own(&expected));
        }
        let error = parse("ottla::net=loud").unwrap_err().to_string();
        assert!(error.contains("OTTLA_LOG") && error.contains("loud"), "{error}");
        assert!(parse("verbose").unwrap_err().to_string().contains("verbose is not a level"));
        assert!(parse("WARN, ottla.net").unwrap().contains_key("ottla::net"));
    }
}
