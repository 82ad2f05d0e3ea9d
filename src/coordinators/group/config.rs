//! The configuration of the group coordinator. Names and defaults are Kafka's.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::consumer::assignor::{RANGE, UNIFORM};
use crate::config::BrokerConfig;
use crate::config::key::{duration_ms, split_list};
use crate::protocol::compression::Compression;

/// Limits of a share group's deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of records between start and end (`share.partition.max.record.locks`).
    pub window: i64,
    /// Maximum number of deliveries of a record (`share.delivery.count.limit`).
    pub deliveries: i16,
    /// `share.record.lock.duration.ms`.
    pub lock_ms: i64,
    /// Whether records that are given up go to a dead letter topic.
    pub dead_letters: bool,
    /// Whether members get only records of committed transactions (`share.isolation.level`).
    pub read_committed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`.
    pub max_size: usize,
    /// `offset.metadata.max.bytes`. Kafka counts UTF-16 code units, not bytes.
    pub offset_metadata_max_units: usize,
    /// `offsets.retention.minutes`.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: i64,
    /// `offsets.commit.timeout.ms`: the maximum time until a request's records are committed.
    pub offset_commit_timeout: Duration,
    /// `offsets.topic.compression.codec`.
    pub compression: Compression,
    pub consumer: ConsumerConfig,
    pub share: ShareConfig,
    pub streams: StreamsConfig,
}

/// Whether groups may change their protocol while they have members (`group.consumer.migration.policy`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MigrationPolicy {
    Disabled,
    Downgrade,
    Upgrade,
    #[default]
    Bidirectional,
}

impl MigrationPolicy {
    pub fn allows_upgrade(self) -> bool {
        matches!(self, Self::Upgrade | Self::Bidirectional)
    }

    pub fn allows_downgrade(self) -> bool {
        matches!(self, Self::Downgrade | Self::Bidirectional)
    }
}

/// Settings that a group can override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberSettings {
    /// `consumer.session.timeout.ms`, `share.session.timeout.ms`, `streams.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `consumer.heartbeat.interval.ms` and so on
    pub heartbeat_interval_ms: i32,
    /// `consumer.assignment.interval.ms` and so on: the minimum time between two targets.
    pub assignment_interval_ms: i32,
}

/// When a member that waits for partitions may ask again.
const SOON_MS: i32 = 200;

/// Members that wait send this many heartbeats per second at most, all together.
const MOST_PER_SECOND: usize = 2_000;

impl MemberSettings {
    /// The time until a member's next heartbeat. Partitions come only with the answer to a heartbeat, so a member that waits for some should not be silent
    /// for the whole interval.
    pub fn next_heartbeat_ms(&self, waits: bool, members: usize) -> i32 {
        let soon_ms = i32::try_from(members * 1_000 / MOST_PER_SECOND).unwrap_or(i32::MAX).max(SOON_MS);
        if waits { soon_ms.min(self.heartbeat_interval_ms) } else { self.heartbeat_interval_ms }
    }
}

/// The broker's settings, and the limits for the groups' own values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberConfig {
    pub settings: MemberSettings,
    pub session_timeout_bounds_ms: RangeInclusive<i32>,
    pub heartbeat_interval_bounds_ms: RangeInclusive<i32>,
    pub assignment_interval_bounds_ms: RangeInclusive<i32>,
}

/// Settings of groups of the consumer protocol: `group.consumer.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerConfig {
    pub members: MemberConfig,
    pub max_size: usize,
    /// The first one is the default.
    pub assignors: Vec<Arc<str>>,
    pub migration: MigrationPolicy,
    pub regex_refresh_interval_ms: i32,
}

/// Settings of share groups: `group.share.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareConfig {
    pub members: MemberConfig,
    pub max_size: usize,
    /// Time between two attempts to create a partition's state (`group.share.initialize.retry.interval.ms`).
    pub begin_retry_interval_ms: i32,
    pub limits: Limits,
    pub window_bounds: RangeInclusive<i64>,
    pub deliveries_bounds: RangeInclusive<i64>,
    pub lock_bounds_ms: RangeInclusive<i64>,
}

/// Settings of streams groups: `group.streams.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsConfig {
    pub defaults: StreamsSettings,
    pub members: MemberConfig,
    pub max_standby_replicas: i32,
    pub min_task_offset_interval_ms: i32,
}

/// The settings of one streams group: its own configuration, or the broker's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsSettings {
    pub members: MemberSettings,
    pub max_size: usize,
    /// `streams.num.standby.replicas`: copies of each task with a state.
    pub standby_replicas: usize,
    /// `streams.initial.rebalance.delay.ms`: how long an empty group waits for more members.
    pub initial_delay_ms: i32,
    /// `streams.task.offset.interval.ms`: how often members report the offsets of their tasks.
    pub task_offset_interval_ms: i32,
    /// `streams.acceptable.recovery.lag`.
    pub acceptable_recovery_lag: i64,
    /// `streams.rack.aware.assignment.tags`.
    pub rack_tags: Vec<Arc<str>>,
}

impl StreamsSettings {
    /// What the assignor uses. The group gets a new assignment when it changes.
    pub fn assignment_configs(&self) -> BTreeMap<Arc<str>, Arc<str>> {
        let replicas = ("num.standby.replicas".into(), self.standby_replicas.to_string().into());
        let tags = (!self.rack_tags.is_empty())
            .then(|| ("rack.aware.assignment.tags".into(), self.rack_tags.join(",").into()));
        [replicas].into_iter().chain(tags).collect()
    }
}

/// Where a share group starts to read a partition (`share.auto.offset.reset`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShareBegin {
    Earliest,
    #[default]
    Latest,
    /// At the first record that is not older than this number of milliseconds.
    Ago(i64),
}

/// Settings for the delivery of a share group's records.
#[derive(Clone, Copy, Debug)]
pub struct ShareDelivery {
    pub limits: Limits,
    pub begin: ShareBegin,
    /// `share.renew.acknowledge.enable`
    pub may_renew: bool,
}

type Own = BTreeMap<Arc<str>, Arc<str>>;

/// A group's own value. A value outside the broker's limits counts as the nearest allowed one.
fn own_value(own: &Own, key: &str, bounds: &RangeInclusive<i64>, default: i64) -> i64 {
    let own = own.get(key).and_then(|value| value.trim().parse::<i64>().ok());
    own.map_or(default, |own| own.min(*bounds.end()).max(*bounds.start()))
}

impl MemberConfig {
    /// The settings of a group with its own configuration. Its keys start with `kind`.
    pub fn settings_with(&self, kind: &str, own: &Own) -> MemberSettings {
        let value = |key: &str, bounds: &RangeInclusive<i32>, default: i32| {
            let bounds = i64::from(*bounds.start())..=i64::from(*bounds.end());
            let value = own_value(own, &format!("{kind}.{key}"), &bounds, i64::from(default));
            i32::try_from(value).unwrap_or(default)
        };
        let MemberSettings { session_timeout_ms, heartbeat_interval_ms, assignment_interval_ms } = self.settings;
        MemberSettings {
            session_timeout_ms: value("session.timeout.ms", &self.session_timeout_bounds_ms, session_timeout_ms),
            heartbeat_interval_ms: value(
                "heartbeat.interval.ms",
                &self.heartbeat_interval_bounds_ms,
                heartbeat_interval_ms,
            ),
            assignment_interval_ms: value(
                "assignment.interval.ms",
                &self.assignment_interval_bounds_ms,
                assignment_interval_ms,
            ),
        }
    }
}

impl ShareConfig {
    pub fn delivery_with(&self, own: &Own) -> ShareDelivery {
        let Limits { window, deliveries, lock_ms, .. } = self.limits;
        let deliveries = own_value(own, "share.delivery.count.limit", &self.deliveries_bounds, i64::from(deliveries));
        let begin = own.get("share.auto.offset.reset").map(|value| value.trim().to_ascii_lowercase());
        ShareDelivery {
            limits: Limits {
                window: own_value(own, "share.partition.max.record.locks", &self.window_bounds, window),
                deliveries: i16::try_from(deliveries).unwrap_or(i16::MAX),
                lock_ms: own_value(own, "share.record.lock.duration.ms", &self.lock_bounds_ms, lock_ms),
                dead_letters: own.get("errors.deadletterqueue.topic.name").is_some_and(|name| !name.is_empty()),
                read_committed: own
                    .get("share.isolation.level")
                    .is_some_and(|value| value.trim().eq_ignore_ascii_case("read_committed")),
            },
            begin: begin.as_deref().map_or(ShareBegin::Latest, |value| match value {
                "earliest" => ShareBegin::Earliest,
                _ => {
                    value.strip_prefix("by_duration:").and_then(duration_ms).map_or(ShareBegin::Latest, ShareBegin::Ago)
                }
            }),
            may_renew: own
                .get("share.renew.acknowledge.enable")
                .is_none_or(|value| !value.trim().eq_ignore_ascii_case("false")),
        }
    }
}

impl StreamsConfig {
    pub fn settings_with(&self, own: &Own) -> StreamsSettings {
        let defaults = &self.defaults;
        let number = |key: &str, bounds: RangeInclusive<i32>, default: i32| {
            let bounds = i64::from(*bounds.start())..=i64::from(*bounds.end());
            i32::try_from(own_value(own, key, &bounds, i64::from(default))).unwrap_or(default)
        };
        let standby_replicas = i32::try_from(defaults.standby_replicas).unwrap_or(0);
        let standby_replicas = number("streams.num.standby.replicas", 0..=self.max_standby_replicas, standby_replicas);
        let least_ms = self.min_task_offset_interval_ms;
        StreamsSettings {
            members: self.members.settings_with("streams", own),
            max_size: defaults.max_size,
            standby_replicas: usize::try_from(standby_replicas).unwrap_or(0),
            initial_delay_ms: number("streams.initial.rebalance.delay.ms", 0..=i32::MAX, defaults.initial_delay_ms),
            task_offset_interval_ms: number(
                "streams.task.offset.interval.ms",
                least_ms..=i32::MAX,
                defaults.task_offset_interval_ms,
            ),
            acceptable_recovery_lag: own_value(
                own,
                "streams.acceptable.recovery.lag",
                &(0..=i64::MAX),
                defaults.acceptable_recovery_lag,
            ),
            rack_tags: own.get("streams.rack.aware.assignment.tags").map_or_else(
                || defaults.rack_tags.clone(),
                |tags| split_list(tags).into_iter().map(Arc::from).collect(),
            ),
        }
    }
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            members: MemberConfig::default(),
            max_size: i32::MAX as usize,
            assignors: vec![UNIFORM.into(), RANGE.into()],
            migration: MigrationPolicy::Bidirectional,
            regex_refresh_interval_ms: 600_000,
        }
    }
}

/// All types of groups have the same defaults.
impl Default for MemberConfig {
    fn default() -> Self {
        Self {
            settings: MemberSettings {
                session_timeout_ms: 45_000,
                heartbeat_interval_ms: 5_000,
                assignment_interval_ms: 1_000,
            },
            session_timeout_bounds_ms: 45_000..=60_000,
            heartbeat_interval_bounds_ms: 5_000..=15_000,
            assignment_interval_bounds_ms: 0..=15_000,
        }
    }
}

impl Default for ShareConfig {
    fn default() -> Self {
        Self {
            members: MemberConfig::default(),
            max_size: 200,
            begin_retry_interval_ms: 30_000,
            limits: Limits {
                window: 2_000,
                deliveries: 5,
                lock_ms: 30_000,
                dead_letters: false,
                read_committed: false,
            },
            window_bounds: 100..=4_000,
            deliveries_bounds: 2..=10,
            lock_bounds_ms: 15_000..=60_000,
        }
    }
}

impl Default for StreamsConfig {
    fn default() -> Self {
        let members = MemberConfig::default();
        Self {
            defaults: StreamsSettings {
                members: members.settings,
                max_size: i32::MAX as usize,
                standby_replicas: 0,
                initial_delay_ms: 3_000,
                task_offset_interval_ms: 60_000,
                acceptable_recovery_lag: 10_000,
                rack_tags: Vec::new(),
            },
            members,
            max_standby_replicas: 2,
            min_task_offset_interval_ms: 15_000,
        }
    }
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            max_size: i32::MAX as usize,
            offset_metadata_max_units: 4096,
            offsets_retention_ms: 7 * 24 * 60 * 60_000,
            offsets_retention_check_interval_ms: 600_000,
            offset_commit_timeout: Duration::from_millis(5_000),
            compression: Compression::None,
            consumer: ConsumerConfig::default(),
            share: ShareConfig::default(),
            streams: StreamsConfig::default(),
        }
    }
}

impl From<&BrokerConfig> for GroupConfig {
    fn from(broker: &BrokerConfig) -> Self {
        let millis = |ms: i32| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
        Self {
            min_session_timeout_ms: broker.group_min_session_timeout_ms,
            max_session_timeout_ms: broker.group_max_session_timeout_ms,
            initial_rebalance_delay_ms: broker.group_initial_rebalance_delay_ms,
            max_size: usize::try_from(broker.group_max_size).unwrap_or(1),
            offset_metadata_max_units: usize::try_from(broker.offset_metadata_max_bytes).unwrap_or(0),
            offsets_retention_ms: i64::from(broker.offsets_retention_minutes) * 60_000,
            offsets_retention_check_interval_ms: broker.offsets_retention_check_interval_ms,
            offset_commit_timeout: millis(broker.offsets_commit_timeout_ms),
            compression: u8::try_from(broker.offsets_topic_compression_codec)
                .ok()
                .and_then(Compression::from_id)
                .unwrap_or(Compression::None),
            consumer: ConsumerConfig::from(broker),
            share: ShareConfig::from(broker),
            streams: StreamsConfig::from(broker),
        }
    }
}

impl From<&BrokerConfig> for ConsumerConfig {
    fn from(broker: &BrokerConfig) -> Self {
        Self {
            members: MemberConfig {
                settings: MemberSettings {
                    session_timeout_ms: broker.group_consumer_session_timeout_ms,
                    heartbeat_interval_ms: broker.group_consumer_heartbeat_interval_ms,
                    assignment_interval_ms: broker.group_consumer_assignment_interval_ms,
                },
                session_timeout_bounds_ms: broker.group_consumer_min_session_timeout_ms
                    ..=broker.group_consumer_max_session_timeout_ms,
                heartbeat_interval_bounds_ms: broker.group_consumer_min_heartbeat_interval_ms
                    ..=broker.group_consumer_max_heartbeat_interval_ms,
                assignment_interval_bounds_ms: broker.group_consumer_min_assignment_interval_ms
                    ..=broker.group_consumer_max_assignment_interval_ms,
            },
            max_size: usize::try_from(broker.group_consumer_max_size).unwrap_or(1),
            assignors: broker.group_consumer_assignors.iter().map(|name| name.as_str().into()).collect(),
            migration: match broker.group_consumer_migration_policy.to_ascii_lowercase().as_str() {
                "disabled" => MigrationPolicy::Disabled,
                "downgrade" => MigrationPolicy::Downgrade,
                "upgrade" => MigrationPolicy::Upgrade,
                _ => MigrationPolicy::Bidirectional,
            },
            regex_refresh_interval_ms: broker.group_consumer_regex_refresh_interval_ms,
        }
    }
}

impl From<&BrokerConfig> for StreamsConfig {
    fn from(broker: &BrokerConfig) -> Self {
        let members = MemberConfig {
            settings: MemberSettings {
                session_timeout_ms: broker.group_streams_session_timeout_ms,
                heartbeat_interval_ms: broker.group_streams_heartbeat_interval_ms,
                assignment_interval_ms: broker.group_streams_assignment_interval_ms,
            },
            session_timeout_bounds_ms: broker.group_streams_min_session_timeout_ms
                ..=broker.group_streams_max_session_timeout_ms,
            heartbeat_interval_bounds_ms: broker.group_streams_min_heartbeat_interval_ms
                ..=broker.group_streams_max_heartbeat_interval_ms,
            assignment_interval_bounds_ms: broker.group_streams_min_assignment_interval_ms
                ..=broker.group_streams_max_assignment_interval_ms,
        };
        Self {
            defaults: StreamsSettings {
                members: members.settings,
                max_size: usize::try_from(broker.group_streams_max_size).unwrap_or(1),
                standby_replicas: usize::try_from(broker.group_streams_num_standby_replicas).unwrap_or(0),
                initial_delay_ms: broker.group_streams_initial_rebalance_delay_ms,
                task_offset_interval_ms: broker.group_streams_task_offset_interval_ms,
                acceptable_recovery_lag: broker.group_streams_acceptable_recovery_lag,
                rack_tags: broker
                    .group_streams_rack_aware_assignment_tags
                    .iter()
                    .map(|tag| tag.as_str().into())
                    .collect(),
            },
            members,
            max_standby_replicas: broker.group_streams_max_standby_replicas,
            min_task_offset_interval_ms: broker.group_streams_min_task_offset_interval_ms,
        }
    }
}

impl From<&BrokerConfig> for ShareConfig {
    fn from(broker: &BrokerConfig) -> Self {
        let bounds = |least: i32, most: i32| i64::from(least)..=i64::from(most);
        // The controller has checked a group's own value. A forgotten maximum here must not give its records up early.
        let if_set = |key: &str, most: i32| if broker.origin(key).is_some() { most } else { i32::MAX };
        Self {
            members: MemberConfig {
                settings: MemberSettings {
                    session_timeout_ms: broker.group_share_session_timeout_ms,
                    heartbeat_interval_ms: broker.group_share_heartbeat_interval_ms,
                    assignment_interval_ms: broker.group_share_assignment_interval_ms,
                },
                session_timeout_bounds_ms: broker.group_share_min_session_timeout_ms
                    ..=broker.group_share_max_session_timeout_ms,
                heartbeat_interval_bounds_ms: broker.group_share_min_heartbeat_interval_ms
                    ..=broker.group_share_max_heartbeat_interval_ms,
                assignment_interval_bounds_ms: broker.group_share_min_assignment_interval_ms
                    ..=broker.group_share_max_assignment_interval_ms,
            },
            max_size: usize::try_from(broker.group_share_max_size).unwrap_or(1),
            begin_retry_interval_ms: broker.group_share_initialize_retry_interval_ms,
            limits: Limits {
                window: i64::from(broker.group_share_partition_max_record_locks),
                deliveries: i16::try_from(broker.group_share_delivery_count_limit).unwrap_or(i16::MAX),
                lock_ms: i64::from(broker.group_share_record_lock_duration_ms),
                // Only groups have these settings.
                dead_letters: false,
                read_committed: false,
            },
            window_bounds: bounds(
                broker.group_share_min_partition_max_record_locks,
                broker.group_share_max_partition_max_record_locks,
            ),
            deliveries_bounds: bounds(
                broker.group_share_min_delivery_count_limit,
                if_set("group.share.max.delivery.count.limit", broker.group_share_max_delivery_count_limit),
            ),
            lock_bounds_ms: bounds(
                broker.group_share_min_record_lock_duration_ms,
                if_set("group.share.max.record.lock.duration.ms", broker.group_share_max_record_lock_duration_ms),
            ),
        }
    }
}

/// The maximum time for a new member's JoinGroup. The member has no session yet, and nothing else shows that its client
/// is gone.
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 5 * 60_000;

/// Maximum number of unused member ids per group (KIP-394). Kafka has no limit. Above it, the oldest id is removed, and
/// its client must start again.
pub const MAX_PENDING_MEMBERS: usize = 5_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_maximum_that_is_set_limits_how_long_a_share_group_tries() {
        let own = [("share.delivery.count.limit", "25"), ("share.record.lock.duration.ms", "300000")];
        let own = own.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        let maxima = ["group.share.max.delivery.count.limit=10", "group.share.max.record.lock.duration.ms=60000"];

        for (given, expected) in [(&[][..], (25, 300_000)), (&maxima, (10, 60_000))] {
            let mut settings = crate::config::Settings::default();
            given.iter().for_each(|setting| settings.apply_override(setting).unwrap());
            let limits = ShareConfig::from(&BrokerConfig::new(settings).unwrap()).delivery_with(&own).limits;
            assert_eq!((limits.deliveries, limits.lock_ms), expected);
        }
    }
}
