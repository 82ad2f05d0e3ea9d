//! Log levels of the program's loggers, and the trait that changes them while the program runs.

use std::collections::BTreeMap;
use thiserror::Error;

/// Kafka's name for the root logger.
pub const ROOT_LOGGER: &str = "root";

/// Kafka's `LogLevelConfig`. Ottla logs nothing as fatal, so at that level a logger is silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LogLevel {
    Fatal,
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

impl LogLevel {
    /// In the order of Kafka's messages.
    pub const ALL: [Self; 6] = [Self::Debug, Self::Error, Self::Fatal, Self::Info, Self::Trace, Self::Warn];

    pub fn name(self) -> &'static str {
        match self {
            Self::Fatal => "FATAL",
            Self::Error => "ERROR",
            Self::Warn => "WARN",
            Self::Info => "INFO",
            Self::Debug => "DEBUG",
            Self::Trace => "TRACE",
        }
    }

    /// Names are upper case, as in Kafka.
    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name() == name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the program that contains this broker controls the log levels; change them there")]
pub struct NotOurs;

/// The loggers of the program. They have the names of its modules, with dots instead of colons, because kafka-configs
/// accepts no colons.
pub trait Loggers: Send + Sync {
    /// All loggers with the level in force: their own, or that of the nearest parent.
    fn levels(&self) -> BTreeMap<String, LogLevel>;

    fn exists(&self, logger: &str) -> bool {
        logger == ROOT_LOGGER || self.levels().contains_key(logger)
    }

    /// Sets a logger's own level; `None` removes it, so the nearest parent counts. The change lasts until the process
    /// ends.
    ///
    /// # Errors
    /// If another program set up the log.
    fn set(&self, logger: &str, level: Option<LogLevel>) -> Result<(), NotOurs>;
}
