//! The names of loggers. People keep them in their configuration and their queries, so a name has only the room and the
//! file, as in `ottla::api::fetch`. It stays when the file moves to another crate, or to another folder of its room.

use std::fmt;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// How the names of Ottla's loggers begin, and those of its crates.
pub const CRATE: &str = "ottla";

pub struct Room {
    pub name: &'static str,
    module: &'static str,
    /// The folders that sort the room's files.
    folders: &'static [&'static str],
}

/// The rooms that write to the log. Their loggers exist from the start, more detailed ones after their first line.
pub const ROOMS: &[Room] = &[
    Room { name: "adopt", module: "ottla_adopt", folders: &[] },
    Room {
        name: "api",
        module: "ottla_server::api",
        folders: &[
            "configs",
            "groups",
            "nodes",
            "records",
            "request",
            "share_groups",
            "telemetry",
            "topics",
            "transactions",
            "users",
        ],
    },
    Room { name: "archive", module: "ottla_replication::archive", folders: &[] },
    Room { name: "bucket", module: "ottla_replication::bucket", folders: &[] },
    Room { name: "cluster", module: "ottla_replication::cluster", folders: &["controller", "metadata", "quorum"] },
    Room { name: "config", module: "ottla_base::config", folders: &[] },
    Room { name: "console", module: "ottla_console", folders: &[] },
    Room { name: "coordinator", module: "ottla_coordinators::coordinator", folders: &[] },
    Room { name: "group", module: "ottla_coordinators::group", folders: &[] },
    Room { name: "log", module: "ottla_replication::log", folders: &[] },
    Room { name: "metrics", module: "ottla_base::metrics", folders: &[] },
    Room { name: "net", module: "ottla_server::net", folders: &[] },
    Room { name: "node", module: "ottla::node", folders: &[] },
    Room { name: "peers", module: "ottla_replication::peers", folders: &[] },
    Room { name: "registry", module: "ottla_registry", folders: &[] },
    Room { name: "replica", module: "ottla_replication::replica", folders: &[] },
    Room { name: "security", module: "ottla_base::security", folders: &[] },
    Room { name: "share", module: "ottla_coordinators::share", folders: &[] },
    Room { name: "status", module: "ottla_server::status", folders: &[] },
    Room {
        name: "store",
        module: "ottla_store",
        folders: &["format", "index", "io", "read", "reclaim", "recovery", "write"],
    },
    Room { name: "transaction", module: "ottla_coordinators::transaction", folders: &[] },
    Room { name: "types", module: "ottla_base::types", folders: &[] },
    Room { name: "web", module: "ottla::web", folders: &[] },
];

/// The logger of a module. A library's modules are their own loggers.
pub fn logger_of(module: &str) -> String {
    let Some((room, rest)) = ROOMS.iter().find_map(|room| Some((room, below(module, room.module)?))) else {
        return module.to_owned();
    };
    let in_folder = |folder: &&str| below(rest.strip_prefix("::")?, folder).filter(|file| !file.is_empty());
    format!("{CRATE}::{}{}", room.name, room.folders.iter().find_map(in_folder).unwrap_or(rest))
}

/// The modules that may write to a logger. Some of them do not exist.
pub fn modules_of(logger: &str) -> Vec<String> {
    let in_room = |room: &'static Room| Some((room, below(below(logger, CRATE)?.strip_prefix("::")?, room.name)?));
    let Some((room, rest)) = ROOMS.iter().find_map(in_room) else { return vec![logger.to_owned()] };
    let folders =
        room.folders.iter().filter(|_| !rest.is_empty()).map(|folder| format!("{}::{folder}{rest}", room.module));
    folders.chain([format!("{}{rest}", room.module)]).collect()
}

/// What follows `parent` in `path`: nothing, or `::` and more.
fn below<'a>(path: &'a str, parent: &str) -> Option<&'a str> {
    path.strip_prefix(parent).filter(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// Puts the logger's name into the field `target` of a JSON line, where the library writes the module's path.
pub struct LoggerAsTarget<F>(pub F);

impl<S, N, F> FormatEvent<S, N> for LoggerAsTarget<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        let (module, field) = (event.metadata().target(), |name: &str| format!(r#""target":"{name}""#));
        writer.write_str(&line.replacen(&field(module), &field(&logger_of(module)), 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::path::Path;

    #[test]
    fn a_logger_has_no_crate_and_no_folder_in_its_name() {
        for (module, logger) in [
            ("ottla_server::api::records::fetch::job", "ottla::api::fetch::job"),
            ("ottla_server::api::dispatch", "ottla::api::dispatch"),
            ("ottla::node", "ottla::node"),
            ("ottla_store", "ottla::store"),
            ("ottla_store::recovery", "ottla::store::recovery"),
            ("ottla_store::write::writer", "ottla::store::writer"),
            ("ottla_replication::cluster::quorum::elect", "ottla::cluster::elect"),
            ("ottla_replication::replica::fetcher", "ottla::replica::fetcher"),
            ("openraft::replication", "openraft::replication"),
        ] {
            assert_eq!(logger_of(module), logger);
            assert!(modules_of(logger).iter().any(|found| found == module), "{logger}");
        }
    }

    #[test]
    fn every_module_that_logs_has_a_logger() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let macros = ["error", "warn", "info", "debug", "trace"].map(|level| format!("{level}!("));
        let mut telling = BTreeSet::new();
        let mut folders = vec![root.clone()];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                    continue;
                }
                // Some folders have files for tests beside the code.
                if path.extension().is_none_or(|extension| extension != "rs") {
                    continue;
                }
                let text = std::fs::read_to_string(&path).unwrap();
                if text.contains("tracing") && macros.iter().any(|name| text.contains(name)) {
                    let path = path.strip_prefix(&root).unwrap().with_extension("");
                    let module = format!("ottla_{}", path.to_str().unwrap().replace('/', "::"));
                    let logger = logger_of(&module.replace("ottla_broker", "ottla"));
                    telling.insert(logger.split("::").take(2).collect::<Vec<_>>().join("::"));
                }
            }
        }
        assert_eq!(telling, ROOMS.iter().map(|room| format!("{CRATE}::{}", room.name)).collect());
    }
}
