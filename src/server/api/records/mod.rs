//! APIs that write, read and delete the records of partitions.

pub mod delete_records;
pub mod describe_producers;
pub mod fetch;
pub mod list_offsets;
pub mod offset_for_leader_epoch;
pub mod produce;
pub mod produce_in_transaction;
pub mod retries;
mod reused_sequences;
mod schema_validation;
pub mod streams_purge;
