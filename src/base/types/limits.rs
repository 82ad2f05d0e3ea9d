//! Limits that several rooms use. Assertions check at compile time that they fit together.

/// The header of a record batch (format v2), including the record count.
pub const RECORD_BATCH_HEADER_BYTES: usize = 61;

/// The target size of a run, which the writer makes from adjacent batches. A read in the middle of a run reads the
/// whole run, so a run should not be larger than a usual fetch. One larger append makes one larger run.
pub const RUN_TARGET_BYTES: usize = 1024 * 1024;

/// The maximum size of a decompressed batch, against compression bombs. It is larger than any reasonable
/// `max.message.bytes`.
pub const DECOMPRESSED_BATCH_MAX_BYTES: usize = 256 * 1024 * 1024;

/// Memory for all searches by timestamp together. A longer run takes all of it.
pub const SEARCH_MEMORY_BYTES: usize = 16 * 1024 * 1024;

/// Memory for all coordinators that load their partition.
pub const LOAD_MEMORY_BYTES: usize = 16 * 1024 * 1024;

/// Memory for all records that are copied to dead letter topics at the same time.
pub const DEAD_LETTER_MEMORY_BYTES: usize = 32 * 1024 * 1024;

/// Memory for all replicas that move between log directories. A longer batch takes all of it.
pub const MOVE_MEMORY_BYTES: usize = 16 * 1024 * 1024;

/// How much larger an ordinary batch becomes when it is decompressed. This much memory is reserved first.
pub const USUAL_COMPRESSION_RATIO: usize = 8;

/// `Topic.MAX_NAME_LENGTH`.
pub const TOPIC_NAME_MAX_CHARS: usize = 249;

const _: () = assert!(RUN_TARGET_BYTES > RECORD_BATCH_HEADER_BYTES);
const _: () = assert!(SEARCH_MEMORY_BYTES >= RUN_TARGET_BYTES && LOAD_MEMORY_BYTES >= 2 * RUN_TARGET_BYTES);
