//! Topic keys, and [`TopicConfig`] with the values for one topic.
//!
//! A topic's override comes first, then the broker's dynamic configuration, its static configuration, and the default.
//! Topics without overrides share one `TopicConfig`.

use super::ConfigError;
use super::broker::{BrokerConfig, default_in_force};
use super::key::row::*;
use super::key::{ConfigKey, FromValue, Value, keys};
use super::remote_storage;
pub use super::remote_storage::RemoteStorage;
use super::schema_validation::{STRATEGIES, SchemaValidation};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Sorted by name.
static TABLE: &[ConfigKey] = keys! {
    "cleanup.policy", List, Is("delete"), list_of(&["compact", "delete"]), Medium, ClusterWide, Works:
        "What happens to old records: delete them by age and size, compact them by key, both, or (empty) nothing.";
    "compression.gzip.level", Int, Is("-1"), Valid::GzipLevel, Medium, ClusterWide, Works:
        "The level of gzip, from 1 (fast) to 9 (small); -1 for the library's choice.";
    "compression.lz4.level", Int, Is("9"), Between(1.0, 17.0), Medium, ClusterWide, Missing:
        "The level of lz4, from 1 (fast) to 17 (small).";
    "compression.type", String, Is("producer"), OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), Medium, ClusterWide, Works:
        "How record batches are compressed on disk: with one codec, not at all, or as the producer sent them.";
    "compression.zstd.level", Int, Is("3"), Between(-131_072.0, 22.0), Medium, ClusterWide, Works:
        "The level of zstd, from -131072 (fast) to 22 (small).";
    "confluent.key.schema.validation", Boolean, Is("false"), Any, Medium, ClusterWide, Works internal:
        "Whether a record's key must name a schema that the registry has under its subject.";
    "confluent.key.subject.name.strategy", String, Is(STRATEGIES[0]), OneOf(STRATEGIES), Medium, ClusterWide, Works internal:
        "How the subject of a record's key is named.";
    "confluent.value.schema.validation", Boolean, Is("false"), Any, Medium, ClusterWide, Works internal:
        "Whether a record's value must name a schema that the registry has under its subject.";
    "confluent.value.subject.name.strategy", String, Is(STRATEGIES[0]), OneOf(STRATEGIES), Medium, ClusterWide, Works internal:
        "How the subject of a record's value is named.";
    "delete.retention.ms", Long, Is("86400000"), AtLeast(0.0), Medium, ClusterWide, Works:
        "How long tombstones of a compacted topic stay, so that readers see what was deleted.";
    "errors.deadletterqueue.group.enable", Boolean, Is("false"), Any, Medium, ClusterWide, Works:
        "Whether share groups may write their undeliverable records to this topic.";
    "file.delete.delay.ms", Long, Is("60000"), AtLeast(0.0), Medium, ClusterWide, Moot:
        "How long a deleted file stays on disk.";
    "flush.messages", Long, Is("9223372036854775807"), AtLeast(1.0), Medium, ClusterWide, Works:
        "Number of messages after which a partition is synced to disk.";
    "flush.ms", Long, Is("9223372036854775807"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The longest time until a message is synced to disk.";
    "follower.replication.throttled.replicas", List, Is(""), Valid::ThrottledReplicas, Medium, ClusterWide, Works:
        "Followers whose fetching is throttled, as partition:broker pairs, or * for all.";
    "index.interval.bytes", Int, Is("4096"), AtLeast(0.0), Medium, ClusterWide, Moot:
        "Bytes between two entries of Kafka's index. Ottla's index has one entry for each run of batches.";
    "internal.segment.bytes", Int, Null, Any, Medium, ClusterWide, Works internal:
        "A segment size for tests, below what segment.bytes allows.";
    "leader.replication.throttled.replicas", List, Is(""), Valid::ThrottledReplicas, Medium, ClusterWide, Works:
        "Leaders whose sending is throttled, as partition:broker pairs, or * for all.";
    "local.retention.bytes", Long, Is("-2"), AtLeast(-2.0), Medium, ClusterWide, Works:
        "Bytes of a tiered partition that stay on the broker's own disks; -2 for retention.bytes.";
    "local.retention.ms", Long, Is("-2"), AtLeast(-2.0), Medium, ClusterWide, Works:
        "How long records of a tiered topic stay on the broker's own disks; -2 for retention.ms.";
    "max.compaction.lag.ms", Long, Is("9223372036854775807"), AtLeast(1.0), Medium, ClusterWide, Works:
        "The longest time until a record is compacted.";
    "max.decompressed.message.bytes", Int, Is("2147483639"), Between(1.0, 2_147_483_639.0), Medium, ClusterWide, Works:
        "The maximum decompressed size of a record in a compressed batch.";
    "max.message.bytes", Int, Is("1048588"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The maximum size of a record batch, after compression.";
    "message.timestamp.after.max.ms", Long, Is("3600000"), AtLeast(0.0), Medium, ClusterWide, Works:
        "How far a record\'s timestamp may be after the broker\'s time.";
    "message.timestamp.before.max.ms", Long, Is("9223372036854775807"), AtLeast(0.0), Medium, ClusterWide, Works:
        "How far a record\'s timestamp may be before the broker\'s time.";
    "message.timestamp.type", String, Is("CreateTime"), OneOf(&["CreateTime", "LogAppendTime"]), Medium, ClusterWide, Works:
        "Which time a record has: the one from the producer (CreateTime), or its arrival at the broker (LogAppendTime).";
    "min.cleanable.dirty.ratio", Double, Is("0.5"), Between(0.0, 1.0), Medium, ClusterWide, Works:
        "A log is compacted again when this share of it is not compacted yet. On a full disk, 0.1 is enough, unless this is above 0.5.";
    "min.compaction.lag.ms", Long, Is("0"), AtLeast(0.0), Medium, ClusterWide, Works:
        "A record is not compacted before this time has passed.";
    "min.insync.replicas", Int, Is("1"), AtLeast(1.0), Medium, ClusterWide, Works:
        "How many replicas must be in sync before an acks=all write is accepted.";
    "ottla.disk.full.policy", String, Null, OneOf(&["refuse", "delete"]), Medium, ClusterWide, Works internal:
        "Whether a full disk may delete the topic's oldest records within their retention (delete), or keeps them (refuse). Default: the broker's key of the same name.";
    "ottla.outdated.replica.policy", String, Is("wait"), OneOf(&["wait", "copy", "ignore"]), Low, ClusterWide, Works internal:
        "What happens if the last intact copy of some records is on a replica or in a bucket that has missed tombstones. wait: nothing. copy: the others take them, and deleted keys or aborted records may come back. ignore: they count as lost, but a wait that a lost object causes goes on until the object is back or the policy is copy. Set on the topic itself, copy also admits objects of doubtful origin.";
    "ottla.schema.validation.level", String, Is("id"), OneOf(&["id", "data"]), Medium, ClusterWide, Works internal:
        "What confluent.key.schema.validation and confluent.value.schema.validation check. id: the schema is known. data: the bytes also fit it.";
    "preallocate", Boolean, Is("false"), Any, Medium, ClusterWide, Moot:
        "Whether Kafka allocates a segment's space in advance. Ottla always does this for its record files.";
    "remote.copy.lag.bytes", Long, Is("-1"), AtLeast(-1.0), Medium, ClusterWide, Moot:
        "How many newer bytes there are before a segment is copied to tiered storage.";
    "remote.copy.lag.ms", Long, Is("0"), AtLeast(-1.0), Medium, ClusterWide, Moot:
        "How old a segment's last record is before the segment is copied to tiered storage.";
    "remote.log.copy.disable", Boolean, Is("false"), Any, Medium, ClusterWide, Works:
        "Whether no more records are copied to tiered storage.";
    "remote.log.delete.on.disable", Boolean, Is("false"), Any, Medium, ClusterWide, Works:
        "Whether the copies in tiered storage are deleted when it is turned off for the topic.";
    "remote.storage.enable", Boolean, Is("false"), Any, Medium, ClusterWide, Works:
        "Whether the topic keeps its records in the bucket. With ottla.bucket.url, the default is true.";
    "retention.bytes", Long, Is("-1"), Any, Medium, ClusterWide, Works:
        "Bytes of a partition above which its oldest records are deleted; -1 for no limit. Ottla deletes runs of up to about 1 MiB where Kafka deletes segments.";
    "retention.ms", Long, Is("604800000"), AtLeast(-1.0), Medium, ClusterWide, Works:
        "How long records are kept before they may be deleted; -1 for ever.";
    "segment.bytes", Int, Is("1073741824"), AtLeast(1_048_576.0), Medium, ClusterWide, Works:
        "Size at which Kafka starts a new segment. Ottla has segments only in a bucket; in a compacted topic the newest records, up to this size, stay uncompacted.";
    "segment.index.bytes", Int, Is("10485760"), AtLeast(4.0), Medium, ClusterWide, Moot:
        "Size of a segment's index file. Ottla's index is RocksDB.";
    "segment.jitter.ms", Long, Is("0"), AtLeast(0.0), Medium, ClusterWide, Moot:
        "The maximum random time that is subtracted from segment.ms, so that segments do not all roll at once.";
    "segment.ms", Long, Is("604800000"), AtLeast(1.0), Medium, ClusterWide, Works:
        "Age at which Kafka starts a new segment. Ottla has segments only in a bucket; in a compacted topic the newest records stay uncompacted until they are this old.";
    "unclean.leader.election.enable", Boolean, Is("false"), Any, Medium, ClusterWide, Works:
        "Whether a replica that is not in sync may become leader if no other is available. This can lose records.";
};

pub fn topic_keys() -> &'static [ConfigKey] {
    TABLE
}

pub fn topic_key(name: &str) -> Option<&'static ConfigKey> {
    TABLE.binary_search_by_key(&name, |key| key.name).ok().and_then(|index| TABLE.get(index))
}

/// Factors from the unit of a broker key to milliseconds.
const HOUR: i64 = 3_600_000;
const MINUTE: i64 = 60_000;

/// The broker keys that give a topic key its default, the strongest first, with the factor between their units (Kafka's
/// `ServerTopicConfigSynonyms`).
pub fn broker_synonyms(topic_key: &str) -> &'static [(&'static str, i64)] {
    match topic_key {
        "cleanup.policy" => &[("log.cleanup.policy", 1)],
        "compression.gzip.level" => &[("compression.gzip.level", 1)],
        "compression.lz4.level" => &[("compression.lz4.level", 1)],
        "compression.type" => &[("compression.type", 1)],
        "compression.zstd.level" => &[("compression.zstd.level", 1)],
        "delete.retention.ms" => &[("log.cleaner.delete.retention.ms", 1)],
        "file.delete.delay.ms" => &[("log.segment.delete.delay.ms", 1)],
        "flush.messages" => &[("log.flush.interval.messages", 1)],
        "flush.ms" => &[("log.flush.interval.ms", 1), ("log.flush.scheduler.interval.ms", 1)],
        "index.interval.bytes" => &[("log.index.interval.bytes", 1)],
        "local.retention.bytes" => &[("log.local.retention.bytes", 1)],
        "local.retention.ms" => &[("log.local.retention.ms", 1)],
        "max.compaction.lag.ms" => &[("log.cleaner.max.compaction.lag.ms", 1)],
        "max.decompressed.message.bytes" => &[("max.decompressed.message.bytes", 1)],
        "max.message.bytes" => &[("message.max.bytes", 1)],
        "message.timestamp.after.max.ms" => &[("log.message.timestamp.after.max.ms", 1)],
        "message.timestamp.before.max.ms" => &[("log.message.timestamp.before.max.ms", 1)],
        "message.timestamp.type" => &[("log.message.timestamp.type", 1)],
        "min.cleanable.dirty.ratio" => &[("log.cleaner.min.cleanable.ratio", 1)],
        "min.compaction.lag.ms" => &[("log.cleaner.min.compaction.lag.ms", 1)],
        "min.insync.replicas" => &[("min.insync.replicas", 1)],
        "ottla.disk.full.policy" => &[("ottla.disk.full.policy", 1)],
        "ottla.outdated.replica.policy" => &[("ottla.outdated.replica.policy", 1)],
        "preallocate" => &[("log.preallocate", 1)],
        "remote.copy.lag.bytes" => &[("log.remote.copy.lag.bytes", 1)],
        "remote.copy.lag.ms" => &[("log.remote.copy.lag.ms", 1)],
        "retention.bytes" => &[("log.retention.bytes", 1)],
        "retention.ms" => &[("log.retention.ms", 1), ("log.retention.minutes", MINUTE), ("log.retention.hours", HOUR)],
        "segment.bytes" => &[("log.segment.bytes", 1)],
        "segment.index.bytes" => &[("log.index.size.max.bytes", 1)],
        "segment.jitter.ms" => &[("log.roll.jitter.ms", 1), ("log.roll.jitter.hours", HOUR)],
        "segment.ms" => &[("log.roll.ms", 1), ("log.roll.hours", HOUR)],
        "unclean.leader.election.enable" => &[("unclean.leader.election.enable", 1)],
        _ => &[],
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimestampType {
    CreateTime,
    LogAppendTime,
}

/// `compression.type` with its level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CompressionType {
    Producer,
    Uncompressed,
    /// 1 to 9, or -1 for the library's default.
    Gzip(i32),
    Snappy,
    Lz4,
    Zstd(i32),
}

/// The configuration of one topic.
#[derive(Clone, PartialEq, Debug)]
pub struct TopicConfig {
    values: BTreeMap<&'static str, Value>,
    pub cleanup_compact: bool,
    /// Whether the topic's own policy had `compact` earlier. The metadata say that, and no key.
    pub was_compacted: bool,
    pub cleanup_delete: bool,
    pub compression: CompressionType,
    pub delete_retention_ms: i64,
    pub flush_messages: i64,
    pub flush_ms: i64,
    /// `None`: the disk has no limit of its own.
    pub local_retention_bytes: Option<u64>,
    pub local_retention_ms: Option<i64>,
    /// Of one record in a compressed batch.
    pub max_decompressed_message_bytes: i32,
    /// Includes the batch's header.
    pub max_message_bytes: i32,
    pub message_timestamp_type: TimestampType,
    pub message_timestamp_before_max_ms: i64,
    pub message_timestamp_after_max_ms: i64,
    pub min_cleanable_dirty_ratio: f64,
    pub min_compaction_lag_ms: i64,
    pub max_compaction_lag_ms: i64,
    pub min_insync_replicas: i32,
    pub remote: RemoteStorage,
    /// Negative: no limit.
    pub retention_bytes: i64,
    /// -1: for ever.
    pub retention_ms: i64,
    /// `None` if the topic takes any bytes.
    pub schema_validation: Option<SchemaValidation>,
    pub segment_bytes: i32,
    pub segment_ms: i64,
    pub segment_jitter_ms: i64,
    pub unclean_leader_election_enable: bool,
    /// As `partition:broker`, or `*` for all.
    pub leader_throttled_replicas: Vec<String>,
    pub follower_throttled_replicas: Vec<String>,
}

impl TopicConfig {
    /// For a topic without overrides.
    pub(super) fn broker_defaults(
        broker: &BTreeMap<&'static str, Value>,
        has_bucket: bool,
    ) -> Result<Self, ConfigError> {
        let mut values = BTreeMap::new();
        for key in TABLE {
            let set = broker_synonyms(key.name).iter().filter_map(|(name, factor)| Some((broker.get(name)?, *factor)));
            let strongest = set.into_iter().find(|(value, _)| **value != Value::Null);
            let value = match strongest {
                Some((value, factor)) => converted(key, value, factor),
                None => default_in_force(key, has_bucket)?,
            };
            values.insert(key.name, value);
        }
        Self::of(values, false)
    }

    /// For a topic with these overrides. Without overrides, all topics share one.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] if an override has an unknown key or an invalid value. Overrides are checked before
    /// they are stored, so another program must have written this one.
    pub fn resolve<K: AsRef<str>, V: AsRef<str>>(
        broker: &BrokerConfig,
        overrides: &BTreeMap<K, V>,
    ) -> Result<Arc<Self>, ConfigError> {
        if overrides.is_empty() {
            return Ok(broker.topic_defaults.clone());
        }
        let mut values = broker.topic_defaults.values.clone();
        for (name, text) in overrides {
            let key = topic_key(name.as_ref()).ok_or_else(|| unknown(name.as_ref()))?;
            values.insert(key.name, key.parse(text.as_ref())?);
        }
        Self::of(values, overrides.keys().any(|name| name.as_ref() == remote_storage::ENABLE)).map(Arc::new)
    }

    fn of(values: BTreeMap<&'static str, Value>, sets_remote_storage: bool) -> Result<Self, ConfigError> {
        fn take<T: FromValue>(values: &BTreeMap<&'static str, Value>, name: &'static str) -> Result<T, ConfigError> {
            values.get(name).and_then(T::from_value).ok_or(ConfigError::Missing { name: name.to_owned() })
        }
        let policy: Vec<String> = take(&values, "cleanup.policy")?;
        let has = |wanted: &str| policy.iter().any(|given| given == wanted);
        let compression = match take::<String>(&values, "compression.type")?.as_str() {
            "uncompressed" => CompressionType::Uncompressed,
            "gzip" => CompressionType::Gzip(take(&values, "compression.gzip.level")?),
            "snappy" => CompressionType::Snappy,
            "lz4" => CompressionType::Lz4,
            "zstd" => CompressionType::Zstd(take(&values, "compression.zstd.level")?),
            _ => CompressionType::Producer,
        };
        let message_timestamp_type = match take::<String>(&values, "message.timestamp.type")?.as_str() {
            "LogAppendTime" => TimestampType::LogAppendTime,
            _ => TimestampType::CreateTime,
        };
        let internal_segment_bytes: Option<i32> = take(&values, "internal.segment.bytes")?;
        Ok(Self {
            cleanup_compact: has("compact"),
            was_compacted: false,
            cleanup_delete: has("delete"),
            compression,
            delete_retention_ms: take(&values, "delete.retention.ms")?,
            flush_messages: take(&values, "flush.messages")?,
            flush_ms: take(&values, "flush.ms")?,
            local_retention_bytes: u64::try_from(take::<i64>(&values, "local.retention.bytes")?).ok(),
            local_retention_ms: Some(take::<i64>(&values, "local.retention.ms")?).filter(|ms| *ms >= 0),
            max_decompressed_message_bytes: take(&values, "max.decompressed.message.bytes")?,
            max_message_bytes: take(&values, "max.message.bytes")?,
            message_timestamp_type,
            message_timestamp_before_max_ms: take(&values, "message.timestamp.before.max.ms")?,
            message_timestamp_after_max_ms: take(&values, "message.timestamp.after.max.ms")?,
            min_cleanable_dirty_ratio: take(&values, "min.cleanable.dirty.ratio")?,
            min_compaction_lag_ms: take(&values, "min.compaction.lag.ms")?,
            max_compaction_lag_ms: take(&values, "max.compaction.lag.ms")?,
            min_insync_replicas: take(&values, "min.insync.replicas")?,
            remote: RemoteStorage::of(&values, sets_remote_storage),
            retention_bytes: take(&values, "retention.bytes")?,
            retention_ms: take(&values, "retention.ms")?,
            schema_validation: SchemaValidation::of(&values),
            segment_bytes: internal_segment_bytes.map_or_else(|| take(&values, "segment.bytes"), Ok)?,
            segment_ms: take(&values, "segment.ms")?,
            segment_jitter_ms: take(&values, "segment.jitter.ms")?,
            unclean_leader_election_enable: take(&values, "unclean.leader.election.enable")?,
            leader_throttled_replicas: take(&values, "leader.replication.throttled.replicas")?,
            follower_throttled_replicas: take(&values, "follower.replication.throttled.replicas")?,
            values,
        })
    }

    /// `None` if there is no such key.
    pub fn value(&self, name: &str) -> Option<&Value> {
        self.values.get(name)
    }
}

/// Converts a broker's value to the unit of the topic key. A negative retention becomes -1
/// (`KafkaConfig.logRetentionTimeMillis`).
fn converted(key: &ConfigKey, value: &Value, factor: i64) -> Value {
    match value {
        Value::Int(number) if key.kind == super::key::Kind::Long => {
            Value::Long(i64::from(*number).saturating_mul(factor))
        }
        Value::Long(number) => Value::Long(number.saturating_mul(factor)),
        other => other.clone(),
    }
    .at_least_minus_one(key.name == "retention.ms")
}

impl Value {
    fn at_least_minus_one(self, applies: bool) -> Value {
        match self {
            Value::Long(number) if applies => Value::Long(number.max(-1)),
            other => other,
        }
    }
}

fn unknown(name: &str) -> ConfigError {
    ConfigError::Relation(format!("Unknown topic config name: {name}"))
}

/// Checks all overrides of a topic together with the broker's configuration (`LogConfig.validate`).
///
/// A conflict may stay if the `existing` overrides have it too. A later change of the brokers can have caused it, and it
/// must not keep a person from raising the retention.
///
/// # Errors
/// [`ConfigError`] with a message for the client. The code is INVALID_CONFIG.
pub fn validate_overrides<K: AsRef<str>, V: AsRef<str>>(
    broker: &BrokerConfig,
    overrides: &BTreeMap<K, V>,
    existing: Option<&BTreeMap<K, V>>,
) -> Result<(), ConfigError> {
    if let Some(name) = overrides.keys().map(AsRef::as_ref).find(|name| topic_key(name).is_none()) {
        return Err(unknown(name));
    }
    let before = existing.and_then(|existing| TopicConfig::resolve(broker, existing).ok());
    let known = before.map(|before| conflicts(broker, &before)).unwrap_or_default();
    let after = TopicConfig::resolve(broker, overrides)?;
    let new = conflicts(broker, &after).into_iter().find(|one| !known.contains(one));
    new.map_or(Ok(()), |message| Err(ConfigError::Relation(message)))
}

/// The messages for the client.
fn conflicts(broker: &BrokerConfig, config: &TopicConfig) -> Vec<String> {
    let mut conflicts = Vec::new();
    let (least, most) = (config.min_compaction_lag_ms, config.max_compaction_lag_ms);
    if least > most {
        conflicts.push(format!(
            "conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms ({most})"
        ));
    }
    if config.schema_validation.is_some() && !broker.registry_enable {
        let message = "Schema validation needs the broker's schema registry, but ottla.registry.enable is false.";
        conflicts.push(message.into());
    }
    if config.remote.is_enabled() && broker.bucket_url.is_none() {
        let message = "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage.";
        conflicts.push(message.into());
    }
    conflicts
}
