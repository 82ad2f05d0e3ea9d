//! Keys of logs: segments, retention, timestamps, compression, producers. Names, types, defaults, limits and scopes are those of Kafka 4.4.

use crate::config::key::row::*;
use crate::config::key::{ConfigKey, keys};

pub(super) const LOG: &[ConfigKey] = keys! {
    "compression.gzip.level", Int, Is("-1"), Valid::GzipLevel, Medium, ClusterWide, Works:
        "The level of gzip, from 1 (fast) to 9 (small); -1 for the library's choice.";
    "compression.lz4.level", Int, Is("9"), Between(1.0, 17.0), Medium, ClusterWide, Missing:
        "The level of lz4, from 1 (fast) to 17 (small).";
    "compression.type", String, Is("producer"), OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), High, ClusterWide, Works:
        "How record batches are compressed on disk: with one codec, not at all, or as the producer sent them.";
    "compression.zstd.level", Int, Is("3"), Between(-131_072.0, 22.0), Medium, ClusterWide, Works:
        "The level of zstd, from -131072 (fast) to 22 (small).";
    "cordoned.log.dirs", List, Is(""), LIST, Medium, PerBroker, Works:
        "Directories of log.dirs that get no new partitions, or * for all.";
    "log.cleaner.backoff.ms", Long, Is("15000"), AtLeast(0.0), Medium, ClusterWide, Works:
        "How long compaction waits when there is nothing to compact.";
    "log.cleaner.dedupe.buffer.size", Long, Is("134217728"), Any, Medium, ClusterWide, Works:
        "Memory for the keys of a partition while it is compacted, but at most an eighth of the machine's memory. Keys that do not fit wait for the next compaction.";
    "log.cleaner.delete.retention.ms", Long, Is("86400000"), AtLeast(0.0), Medium, ClusterWide, Works:
        "How long tombstones stay, so that readers see what was deleted.";
    "log.cleaner.enable", Boolean, Is("true"), Any, Medium, ReadOnly, Works:
        "Whether compaction runs, and the retention of topics that are also compacted. Kafka 5.0 will remove this setting.";
    "log.cleaner.io.buffer.load.factor", Double, Is("0.9"), Any, Medium, ClusterWide, Works:
        "How full the memory for keys may get.";
    "log.cleaner.io.buffer.size", Int, Is("524288"), AtLeast(0.0), Medium, ClusterWide, Moot:
        "Kafka's memory for reading and writing while compacting. Ottla reads about 1 MiB at a time.";
    "log.cleaner.io.max.bytes.per.second", Double, Is("1.7976931348623157E308"), Any, Medium, ClusterWide, Works:
        "The maximum number of bytes that compaction reads and writes per second.";
    "log.cleaner.max.compaction.lag.ms", Long, Is("9223372036854775807"), AtLeast(1.0), Medium, ClusterWide, Works:
        "The longest time until a record is compacted.";
    "log.cleaner.min.cleanable.ratio", Double, Is("0.5"), Between(0.0, 1.0), Medium, ClusterWide, Works:
        "A log is compacted again when this share of it is not compacted yet.";
    "log.cleaner.min.compaction.lag.ms", Long, Is("0"), AtLeast(0.0), Medium, ClusterWide, Works:
        "A record is not compacted before this time has passed.";
    "log.cleaner.threads", Int, Is("1"), AtLeast(0.0), Medium, ClusterWide, Works:
        "A broker that starts with 0 does not compact. With any other number, one thread compacts one partition at a time.";
    "log.cleanup.policy", List, Is("delete"), list_of(&["compact", "delete"]), Medium, ClusterWide, Works:
        "What happens to old records: delete them by age and size, compact them by key, or both.";
    "log.dir", List, Is("/tmp/kafka-logs"), FULL_LIST, High, ReadOnly, Works:
        "The directory for data, if log.dirs is not set.";
    "log.dir.failure.timeout.ms", Long, Is("30000"), AtLeast(1.0), Low, ReadOnly, Moot:
        "How long the broker waits to tell the controller of a failed log directory before it stops.";
    "log.dirs", List, Null, FULL_LIST, High, ReadOnly, Works:
        "The directories for data, separated by commas.";
    "log.flush.interval.messages", Long, Is("9223372036854775807"), AtLeast(1.0), High, ClusterWide, Works:
        "Number of messages after which a partition is synced to disk.";
    "log.flush.interval.ms", Long, Null, Any, High, ClusterWide, Works:
        "The longest time until a message is synced to disk. Without it, log.flush.scheduler.interval.ms.";
    "log.flush.offset.checkpoint.interval.ms", Int, Is("60000"), AtLeast(0.0), High, ReadOnly, Moot:
        "How often Kafka stores how far logs are synced. Ottla's index has this information.";
    "log.flush.scheduler.interval.ms", Long, Is("9223372036854775807"), Any, High, ReadOnly, Works:
        "How often to look for partitions that need a sync.";
    "log.flush.start.offset.checkpoint.interval.ms", Int, Is("60000"), AtLeast(0.0), High, ReadOnly, Moot:
        "How often Kafka stores where logs start. Ottla's index has this information.";
    "log.index.interval.bytes", Int, Is("4096"), AtLeast(0.0), Medium, ClusterWide, Moot:
        "Bytes between two entries of Kafka's index. Ottla's index has one entry for each run of batches.";
    "log.index.size.max.bytes", Int, Is("10485760"), AtLeast(4.0), Medium, ClusterWide, Moot:
        "Size of a segment's index file. Ottla's index is RocksDB.";
    "log.initial.task.delay.ms", Long, Is("30000"), AtLeast(0.0), Low, ReadOnly, Works internal:
        "Pause after the start before background work on logs begins.";
    "log.local.retention.bytes", Long, Is("-2"), AtLeast(-2.0), Medium, ClusterWide, Works:
        "Bytes of a tiered partition that stay on the broker's own disks; -2 for log.retention.bytes.";
    "log.local.retention.ms", Long, Is("-2"), AtLeast(-2.0), Medium, ClusterWide, Works:
        "How long records of a tiered topic stay on the broker's own disks; -2 for log.retention.ms.";
    "log.message.timestamp.after.max.ms", Long, Is("3600000"), AtLeast(0.0), Medium, ClusterWide, Works:
        "How far a record\'s timestamp may be after the broker\'s time.";
    "log.message.timestamp.before.max.ms", Long, Is("9223372036854775807"), AtLeast(0.0), Medium, ClusterWide, Works:
        "How far a record\'s timestamp may be before the broker\'s time.";
    "log.message.timestamp.type", String, Is("CreateTime"), OneOf(&["CreateTime", "LogAppendTime"]), Medium, ClusterWide, Works:
        "Which time a record has: the one from the producer (CreateTime), or its arrival at the broker (LogAppendTime).";
    "log.preallocate", Boolean, Is("false"), Any, Medium, ClusterWide, Moot:
        "Whether Kafka allocates a segment's space in advance. Ottla always does this for its record files.";
    "log.remote.copy.lag.bytes", Long, Is("-1"), AtLeast(-1.0), Medium, ClusterWide, Moot:
        "How many newer bytes there are before a segment is copied to tiered storage.";
    "log.remote.copy.lag.ms", Long, Is("0"), AtLeast(-1.0), Medium, ClusterWide, Moot:
        "How old a segment's last record is before the segment is copied to tiered storage.";
    "log.retention.bytes", Long, Is("-1"), Any, High, ClusterWide, Works:
        "Bytes of a partition above which its oldest records are deleted; -1 for no limit. Ottla deletes runs of up to about 1 MiB where Kafka deletes segments.";
    "log.retention.check.interval.ms", Long, Is("300000"), AtLeast(1.0), Medium, ReadOnly, Works:
        "How often partitions are checked against their retention.";
    "log.retention.hours", Int, Is("168"), Any, High, ReadOnly, Works:
        "How many hours records are kept.";
    "log.retention.minutes", Int, Null, Any, High, ReadOnly, Works:
        "How many minutes records are kept. Without it, log.retention.hours.";
    "log.retention.ms", Long, Null, Any, High, ClusterWide, Works:
        "How long records are kept before they may be deleted; -1 for ever. Without it, log.retention.minutes.";
    "log.roll.hours", Int, Is("168"), AtLeast(1.0), High, ReadOnly, Works:
        "Age in hours at which Kafka starts a new segment. Ottla has no segments; in a compacted topic the newest records stay uncompacted until they are this old.";
    "log.roll.jitter.hours", Int, Is("0"), AtLeast(0.0), High, ReadOnly, Moot:
        "The maximum random time in hours that is subtracted from log.roll.hours, so that segments do not all roll at once.";
    "log.roll.jitter.ms", Long, Null, Any, High, ClusterWide, Moot:
        "The maximum random time that is subtracted from log.roll.ms, so that segments do not all roll at once. Without it, log.roll.jitter.hours.";
    "log.roll.ms", Long, Null, Any, High, ClusterWide, Works:
        "Age at which Kafka starts a new segment. Without it, log.roll.hours. Ottla has no segments; in a compacted topic the newest records stay uncompacted until they are this old.";
    "log.segment.bytes", Int, Is("1073741824"), AtLeast(1_048_576.0), High, ClusterWide, Works:
        "Size at which Kafka starts a new segment. Ottla has no segments; in a compacted topic the newest records, up to this size, stay uncompacted.";
    "log.segment.delete.delay.ms", Long, Is("60000"), AtLeast(0.0), High, ClusterWide, Moot:
        "How long a deleted file stays on disk.";
    "max.decompressed.message.bytes", Int, Is("2147483639"), Between(1.0, 2_147_483_639.0), Medium, ClusterWide, Works:
        "The maximum decompressed size of a record in a compressed batch.";
    "message.max.bytes", Int, Is("1048588"), AtLeast(0.0), High, ClusterWide, Works:
        "The maximum size of a record batch, after compression.";
    "producer.id.expiration.check.interval.ms", Int, Is("600000"), AtLeast(1.0), Low, ReadOnly, Works internal:
        "How often to look for expired producers.";
    "producer.id.expiration.ms", Int, Is("86400000"), AtLeast(1.0), Low, ClusterWide, Works:
        "How long an idle producer's state is kept. Without it, duplicates are not recognised.";
};
