//! Converts requests to metadata records or errors, with the same checks, order and codes as Kafka's controller.
//!
//! A decision depends only on an image and its arguments, not on a clock or on configuration. Random values (topic ids,
//! placement) come from [`Randomness`] and are stored in the records.

pub mod acls;
#[cfg(test)]
mod archive_tests;
pub mod archives;
#[cfg(test)]
mod balance_tests;
pub mod brokers;
pub mod configs;
pub mod elections;
#[cfg(test)]
mod elr_tests;
pub mod features;
pub mod forgotten_epochs;
pub mod forgotten_replicas;
mod given_up;
pub mod growth;
#[cfg(test)]
mod growth_tests;
pub mod isr;
#[cfg(test)]
mod isr_tests;
pub mod last_copies;
#[cfg(test)]
mod leader_tests;
pub mod log_ends;
pub mod losses;
pub mod moves;
pub mod nodes;
pub mod partitions;
pub mod placement;
pub mod plan;
pub mod producer_ids;
pub mod quotas;
mod raised_minimums;
#[cfg(test)]
mod reassignment_tests;
pub mod reassignments;
pub mod restarts;
pub mod rewinds;
pub mod schemas;
pub mod scram;
pub mod shrinking;
pub mod strays;
pub mod tails;
#[cfg(test)]
mod tests;
pub mod tokens;
pub mod topics;
pub mod vacated;

use kafka_protocol::error::ResponseError;
use std::fmt;

#[cfg(any(test, feature = "testing"))]
pub use crate::types::randomness::SeededRandomness;
pub use crate::types::randomness::{Randomness, SystemRandomness};

use crate::cluster::metadata::image::{Configs, MetadataImage};
use crate::cluster::metadata::record::{ConfigResource, Record, ResourceKind};
use crate::types::BrokerId;

/// Records to write, possibly none, and the reply for the time after they are applied.
#[derive(Debug)]
pub struct Decision<T> {
    pub records: Vec<Record>,
    pub reply: T,
}

impl<T> Decision<T> {
    /// A reply without changes.
    pub fn unchanged(reply: T) -> Self {
        Self { records: Vec::new(), reply }
    }

    /// Adds to the reply whether there are records.
    pub fn noting_change(self) -> Decision<(T, bool)> {
        Decision { reply: (self.reply, !self.records.is_empty()), records: self.records }
    }
}

/// A Kafka error for one item of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    pub error: ResponseError,
    pub message: Option<String>,
}

impl ApiError {
    pub fn new(error: ResponseError, message: impl Into<String>) -> Self {
        Self { error, message: Some(message.into()) }
    }

    /// An error without a message, where Kafka sends none.
    pub fn bare(error: ResponseError) -> Self {
        Self { error, message: None }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.message {
            Some(message) => f.write_str(message),
            None => self.error.fmt(f),
        }
    }
}

/// Asked with the number of partitions before a topic is created, enlarged or deleted. An error refuses that (KIP-599).
pub type PartitionQuota = Box<dyn FnMut(usize) -> Result<(), ApiError> + Send>;

/// For changes that no client asked for.
pub fn no_quota() -> PartitionQuota {
    Box::new(|_| Ok(()))
}

/// The source of random values. Simulations use one with a fixed seed.
/// An effective configuration value, for the response of CreateTopics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveConfig {
    pub name: String,
    /// `None` if it is sensitive or has no value.
    pub value: Option<String>,
    pub read_only: bool,
    /// Kafka's `ConfigSource` code.
    pub source: i8,
    pub sensitive: bool,
}

/// Questions of decisions about configuration keys. `config`'s tables have their names, types, limits and defaults;
/// this module only stores values.
pub trait ConfigRules: Send + Sync + 'static {
    /// Checks `configs`, which would replace `existing` as the complete dynamic configuration of `resource`. The
    /// resource's name is already checked. `existing` is `None` for a topic that does not exist yet.
    ///
    /// # Errors
    /// Kafka's error with its message, usually `InvalidConfig`.
    fn validate(
        &self,
        resource: &ConfigResource,
        configs: &Configs,
        existing: Option<&Configs>,
    ) -> Result<(), ApiError>;

    /// Whether the key's value is a list, so that values can be appended.
    fn is_list(&self, kind: ResourceKind, key: &str) -> bool;

    fn default_value(&self, kind: ResourceKind, key: &str) -> Option<String>;

    /// Every effective topic configuration for a topic with `overrides`, sorted by name.
    fn effective_topic_configs(&self, image: &MetadataImage, overrides: &Configs) -> Vec<EffectiveConfig>;

    /// Whether this node votes in the quorum or follows it. The image knows only brokers, but controllers have configurations, too.
    fn is_in_quorum(&self, id: BrokerId) -> bool;
}
