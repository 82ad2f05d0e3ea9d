//! `ottla adopt`: what people do before and after a swap. The swap itself is a normal start on Kafka's log directories.

use clap::{ArgGroup, Args, ValueEnum};
use std::path::PathBuf;
use std::process::ExitCode;

use super::{FAILED, Overrides, file_owner, print, refused, settings_of};
use crate::adopt::{self, AdoptError, Rehearse, back, finish, histories};
use crate::config::{BrokerConfig, ConfigError};

/// What the steps after the swap take from the broker's configuration, besides the store's keys, retention and ZooKeeper's address.
const NEEDED_KEYS: [&str; 5] =
    ["log.dirs", "log.dir", "metadata.log.dir", "min.insync.replicas", "ottla.adopt.zookeeper.dirs"];

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("step").required(true).multiple(true)))]
pub(super) struct Adopt {
    /// Say what a start would take over, and what is in its way. Changes nothing. Kafka may run.
    /// With --back: say what Kafka would get and lose. Ottla may run.
    #[arg(long, group = "step")]
    check: bool,
    /// Give Kafka the records, offsets and metadata that Ottla has now. Stop the clients and Ottla first.
    #[arg(long, group = "step")]
    back: bool,
    /// End the way back, so that the space of adopted records can be freed. Ottla may run.
    #[arg(long, group = "step", conflicts_with_all = ["check", "back", "keep"])]
    finish: bool,
    /// Choose whose history counts, after both brokers have run. `ottla` also undoes --back.
    #[arg(long, group = "step", value_name = "BROKER", conflicts_with_all = ["check", "back"])]
    keep: Option<History>,
    /// Go on without a log directory that is lost for good, or go back although Kafka loses something.
    #[arg(long, conflicts_with = "check")]
    force: bool,
    /// All log directories of the broker. Default: those in the configuration.
    #[arg(value_name = "FOLDER")]
    folders: Vec<String>,
    /// The broker's properties file.
    #[arg(long, value_name = "server.properties")]
    config: Option<PathBuf>,
    #[command(flatten)]
    overrides: Overrides,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum History {
    Kafka,
    Ottla,
}

fn say(line: &str) {
    eprintln!("{line}");
}

/// The image `ottla:back` sets this variable. So people go back by changing only images.
pub(super) fn is_way_back_wanted() -> bool {
    std::env::var("OTTLA_ADOPT_BACK").is_ok_and(|value| value == "true")
}

/// `ottla adopt --back` in the place of a broker's start.
pub(super) fn go_back(config: &BrokerConfig) -> ExitCode {
    crate::types::open_files::raise_limit();
    let homes = [config.log_dirs(), vec![config.metadata_log_dir()]].concat();
    if let Err(why) = file_owner::follow(&homes) {
        return refused(why);
    }

    match back::run_at_start(config, say) {
        Ok(lines) => print(&(lines.join("\n") + "\nThis node has gone back. When all have, start Kafka's image.\n")),
        Err(error) if error.is_refusal() => refused(error),
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::from(FAILED)
        }
    }
}

impl Adopt {
    pub(super) fn run(&self, environment: Vec<(String, String)>, rehearse: Rehearse) -> ExitCode {
        crate::types::open_files::raise_limit();
        let config = match self.configuration(environment) {
            Ok(config) => config,
            Err(error) => return refused(error),
        };
        let homes = [config.log_dirs(), vec![config.metadata_log_dir()]].concat();
        if !self.rehearses_start()
            && let Err(why) = file_owner::follow(&homes)
        {
            return refused(why);
        }
        match self.step(&config, rehearse) {
            Ok((lines, works)) => {
                let printed = print(&(lines.join("\n") + "\n"));
                if works { printed } else { ExitCode::from(FAILED) }
            }
            Err(error) if error.is_refusal() && !self.check => refused(error),
            Err(error) => {
                eprintln!("ottla: {error}");
                ExitCode::from(FAILED)
            }
        }
    }

    fn rehearses_start(&self) -> bool {
        self.check && !self.back
    }

    fn step(&self, config: &BrokerConfig, rehearse: Rehearse) -> Result<(Vec<String>, bool), AdoptError> {
        let lines = match self.keep {
            Some(History::Kafka) => histories::keep_kafka(config, self.force),
            Some(History::Ottla) => histories::keep_ottla(config, self.force),
            None if self.back && self.check => return back::check(config, say),
            None if self.back => back::run(config, self.force, say),
            None if self.finish => finish::run(config, self.force),
            None => {
                let is_whole = self.config.is_some() || self.folders.is_empty();
                return adopt::check(config, is_whole.then_some(rehearse), say);
            }
        };
        Ok((lines?, true))
    }

    fn configuration(&self, environment: Vec<(String, String)>) -> Result<BrokerConfig, ConfigError> {
        let mut overrides = self.overrides.overrides.clone();
        if !self.folders.is_empty() {
            overrides.push(format!("log.dirs={}", self.folders.join(",")));
        }
        let mut given = settings_of(self.config.clone(), environment, &overrides)?;
        if self.rehearses_start() {
            return BrokerConfig::new(given);
        }
        // The way back must also work with a configuration that Ottla refuses.
        given.resolve()?;
        let mut needed = given.for_zookeeper();
        for (key, value, origin) in given.entries() {
            if NEEDED_KEYS.contains(&key)
                || key.starts_with("ottla.store.")
                || (self.back && back::is_retention_key(key))
            {
                needed.set(key, value, origin);
            }
        }
        BrokerConfig::new(needed)
    }
}
