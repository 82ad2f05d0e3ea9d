//! Converts requests to metadata records or errors, with the same checks, order and codes as Kafka's controller.
//!
//! A decision depends only on an image and its arguments, not on a clock or on configuration. Random values (topic ids,
//! placement) come from [`Randomness`] and are stored in the records.

pub mod acls;
pub mod brokers;
pub mod configs;
pub mod elections;
#[cfg(test)]
mod elr_tests;
pub mod ends;
pub mod features;
pub mod growth;
#[cfg(test)]
mod growth_tests;
pub mod isr;
#[cfg(test)]
mod isr_tests;
#[cfg(test)]
mod leader_tests;
pub mod losses;
pub mod partitions;
pub mod producer_ids;
pub mod quotas;
#[cfg(test)]
mod reassignment_tests;
pub mod reassignments;
pub mod scram;
#[cfg(test)]
mod tests;
pub mod tokens;
pub mod topics;

use kafka_protocol::error::ResponseError;
use std::collections::hash_map::RandomState;
use std::fmt;
use std::hash::{BuildHasher, Hasher};
use uuid::Uuid;

use super::image::{Configs, MetadataImage};
use super::record::{ConfigResource, Record, ResourceKind};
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
pub trait Randomness: Send {
    fn next_u64(&mut self) -> u64;

    /// A uniform value from `0..bound`; 0 if `bound` is 0.
    fn below(&mut self, bound: usize) -> usize {
        // The remainder is slightly uneven, which does not matter for numbers as small as the number of brokers.
        usize::try_from(self.next_u64() % (bound.max(1) as u64)).unwrap_or(0)
    }

    /// A random topic id that Kafka's tools can print: it is not a reserved id, and its base64 form does not begin with
    /// a dash.
    fn topic_id(&mut self) -> Uuid {
        loop {
            let mut bytes = [0; 16];
            bytes[..8].copy_from_slice(&self.next_u64().to_be_bytes());
            bytes[8..].copy_from_slice(&self.next_u64().to_be_bytes());
            let id = uuid::Builder::from_random_bytes(bytes).into_uuid();
            // 62 is '-' in the URL-safe alphabet. The first character contains the first six bits.
            let begins_with_dash = id.as_bytes()[0] >> 2 == 62;
            if id.as_u128() > u128::from(u8::MAX) && !begins_with_dash {
                return id;
            }
        }
    }
}

#[derive(Clone, Copy, Default, Debug)]
pub struct SystemRandomness;

impl Randomness for SystemRandomness {
    fn next_u64(&mut self) -> u64 {
        let id = Uuid::new_v4();
        let (high, low) = id.as_u64_pair();
        // Six of the 128 bits are constant. Hashing both halves with a random key gives 64 random bits.
        let mut hasher = RandomState::new().build_hasher();
        hasher.write_u64(high);
        hasher.write_u64(low);
        hasher.finish()
    }
}

/// Gives the same sequence for the same seed (SplitMix64).
#[cfg(test)]
#[derive(Clone, Copy, Debug)]
pub struct SeededRandomness(u64);

#[cfg(test)]
impl SeededRandomness {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }
}

#[cfg(test)]
impl Randomness for SeededRandomness {
    fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }
}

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
    /// resource's name is already checked.
    ///
    /// # Errors
    /// Kafka's error with its message, usually `InvalidConfig`.
    fn validate(&self, resource: &ConfigResource, configs: &Configs, existing: &Configs) -> Result<(), ApiError>;

    /// Whether the key's value is a list, so that values can be appended.
    fn is_list(&self, kind: ResourceKind, key: &str) -> bool;

    fn default_value(&self, kind: ResourceKind, key: &str) -> Option<String>;

    /// Every effective topic configuration for a topic with `overrides`, sorted by name.
    fn effective_topic_configs(&self, image: &MetadataImage, overrides: &Configs) -> Vec<EffectiveConfig>;

    /// Whether this node votes in the quorum or follows it. The image knows only brokers, but controllers have configurations, too.
    fn is_in_quorum(&self, id: BrokerId) -> bool;
}
