//! Fetch v0-3: answers with messages of format 0 or 1. Only the conversion differs from a newer fetch.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use std::sync::Arc;
use tokio::time::Instant;

use super::job::{Job, wanted_bytes};
use super::rights::Rights;
use super::{Params, Read, Readable, answer_within_quotas, resolve};
use crate::api::Broker;
use crate::api::request::access::Access;
use crate::api::request::activity::Wait;
use crate::api::request::context::{Outcome, RequestContext};
use crate::api::request::fetch_session::{FetchContext, FetchPartition};
use crate::log::read::Records;
use crate::protocol::batch_error::BatchError;
use crate::protocol::fetch_request::MAX_BYTES_VERSION;
use crate::protocol::message_set;
use crate::protocol::record_batch::Batches;
use crate::types::blocking::may_block;
use crate::types::budget::Reservation;
use crate::types::limits::{DECOMPRESSED_BATCH_MAX_BYTES, USUAL_COMPRESSION_RATIO};
use crate::types::piece::Piece;

/// First version with timestamps (KIP-32).
const FORMAT_1_VERSION: i16 = 2;
/// Converted records are all in memory, so one answer has at most this much, unless its only batch is larger.
const MOST_ANSWER_BYTES: usize = 4 * 1024 * 1024;
/// A batch is in memory as decompressed records, as messages, and compressed again.
const COPIES: usize = 3;

pub(super) async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut partitions: Vec<FetchPartition>,
    mut params: Params,
    most_at_once: usize,
) -> Outcome {
    params.max_bytes = params.max_bytes.min(MOST_ANSWER_BYTES);
    params.min_bytes = params.min_bytes.min(params.max_bytes);
    let deadline = Instant::now() + params.max_wait;
    loop {
        let fetch = Arc::new(FetchContext::without_session(partitions.clone()));
        let access = Access::of(broker, context);
        let (mut reads, mut readable) =
            resolve(broker, context, &broker.cluster.image(), &fetch, false, &Rights::Read(&access));
        if context.api_version < MAX_BYTES_VERSION {
            take_turns(&mut readable, context.correlation_id);
        }
        params.max_wait = deadline.saturating_duration_since(Instant::now());
        let job = Job { context, fetch: &fetch, readable: &readable, params: &params, budget: &broker.read_memory };
        let _read_memory = job.read_or_wait(&mut reads).await;
        let (converted, memory) = convert(broker, &job, &reads).await;
        if !skip_invisible(&mut partitions, &converted, &reads) {
            converted.into_iter().for_each(|(one, converted)| replace(&job, one, converted, &mut reads));
            return answer_within_quotas(broker, context, &fetch, &params, reads, most_at_once, memory);
        }
        tokio::task::yield_now().await;
    }
}

/// These clients expect no limit for the whole answer, so they always name their partitions in the same order.
fn take_turns(readable: &mut [Readable], correlation_id: i32) {
    // Scattered, because other requests may take every second id.
    let turn = (correlation_id as u32).wrapping_mul(0x9e37_79b1) >> 8;
    let first = (turn as usize).checked_rem(readable.len()).unwrap_or(0);
    readable.rotate_left(first);
}

enum Converted {
    Messages {
        bytes: Vec<u8>,
        records: u64,
    },
    /// The batches have nothing that an old format can show: only markers, or what compaction has emptied.
    Invisible,
    /// The answer has no room left.
    Later,
    /// The first batch needs more memory.
    TooLarge,
    Failed(ResponseError, String),
}

/// A client cannot step over batches that it does not see, so the fetch does. Returns whether to read again.
fn skip_invisible(partitions: &mut [FetchPartition], converted: &[(&Readable, Converted)], reads: &[Read]) -> bool {
    let is_news = |converted: &Converted| matches!(converted, Converted::Messages { .. } | Converted::Failed(..));
    let has_news = converted.iter().any(|(_, converted)| is_news(converted));
    let mut again = false;
    for (one, _) in converted.iter().filter(|(_, converted)| matches!(converted, Converted::Invisible)) {
        if let (Some(wanted), Some(read)) = (partitions.get_mut(one.place), reads.get(one.place))
            && read.records.end_offset > wanted.fetch_offset
        {
            wanted.fetch_offset = read.records.end_offset;
            again |= !has_news || wanted.fetch_offset < read.end_offset;
        }
    }
    again
}

/// Converts the partitions that have records. Also returns the reservation for the messages.
async fn convert<'a>(
    broker: &Broker,
    job: &Job<'a>,
    reads: &[Read],
) -> (Vec<(&'a Readable, Converted)>, Option<Reservation>) {
    let read_bytes: usize = reads.iter().map(|read| read.records.bytes).sum();
    if read_bytes == 0 {
        return (Vec::new(), None);
    }
    let usual_bytes = read_bytes.saturating_mul(USUAL_COMPRESSION_RATIO).min(MOST_ANSWER_BYTES);
    let answer_bytes = usual_bytes.min(job.params.max_bytes);
    let mut batch_bytes = usual_bytes;
    loop {
        let waits = job.context.connection.activity.waits(Wait::ReadMemory);
        let mut memory = broker.conversion_memory.reserve(read_bytes + answer_bytes + COPIES * batch_bytes).await;
        drop(waits);
        let magic = i8::from(job.context.api_version >= FORMAT_1_VERSION);
        let mut converter = Converter { magic, batch_bytes, answer_bytes, used_bytes: 0 };
        let convert_one = |one: &'a Readable| {
            let records = reads.get(one.place).map(|read| &read.records).filter(|records| records.bytes > 0)?;
            Some((one, converter.partition(job.fetch.partitions.get(one.place)?, records)))
        };
        let converted: Vec<_> = may_block(|| job.readable.iter().filter_map(convert_one).collect());
        if !converted.iter().any(|(_, converted)| matches!(converted, Converted::TooLarge)) {
            memory.shrink_to(converter.used_bytes);
            return (converted, Some(memory));
        }
        batch_bytes = (4 * batch_bytes).min(DECOMPRESSED_BATCH_MAX_BYTES);
    }
}

struct Converter {
    magic: i8,
    /// The limit for one batch as uncompressed messages.
    batch_bytes: usize,
    answer_bytes: usize,
    used_bytes: usize,
}

impl Converter {
    /// Blocks.
    fn partition(&mut self, wanted: &FetchPartition, records: &Records<Piece>) -> Converted {
        if self.used_bytes >= self.answer_bytes.max(1) {
            return Converted::Later;
        }
        let mut batches = Vec::with_capacity(records.bytes);
        for piece in &records.pieces {
            match piece.clone().into_memory() {
                Ok(bytes) => batches.extend_from_slice(&bytes),
                Err(error) => return Converted::Failed(ResponseError::KafkaStorageError, error.to_string()),
            }
        }
        let (mut bytes, mut records) = (Vec::new(), 0);
        for batch in Batches::new(&batches) {
            let count = batch.as_ref().map_or(0, |batch| batch.header.record_count.unsigned_abs());
            let from_offset = wanted.fetch_offset;
            match batch.and_then(|batch| message_set::from_batch(&batch, self.magic, from_offset, self.batch_bytes)) {
                Ok(messages) if messages.is_empty() => {}
                // As in Kafka, a partition's first batch may grow beyond the limits.
                Ok(messages) if bytes.is_empty() || self.fits(wanted, bytes.len() + messages.len()) => {
                    bytes.extend_from_slice(&messages);
                    records += u64::from(count);
                }
                Err(error) if bytes.is_empty() => return self.failed(&error),
                // The next fetch begins with this batch.
                _ => break,
            }
        }
        bytes.shrink_to_fit();
        self.used_bytes += bytes.len();
        if bytes.is_empty() { Converted::Invisible } else { Converted::Messages { bytes, records } }
    }

    fn fits(&self, wanted: &FetchPartition, bytes: usize) -> bool {
        bytes <= wanted_bytes(wanted) && self.used_bytes + bytes <= self.answer_bytes
    }

    fn failed(&self, error: &BatchError) -> Converted {
        match error {
            BatchError::Bomb(_) if self.batch_bytes < DECOMPRESSED_BATCH_MAX_BYTES => Converted::TooLarge,
            error => Converted::Failed(error.code(), error.to_string()),
        }
    }
}

/// Puts the messages in place of the batches.
fn replace(job: &Job<'_>, one: &Readable, converted: Converted, reads: &mut [Read]) {
    let Some(read) = reads.get_mut(one.place) else { return };
    read.records = Records::default();
    match converted {
        Converted::Messages { bytes, records } => {
            one.partition.metrics().converted_for_fetch(records);
            read.records.bytes = bytes.len();
            read.records.pieces.push(Bytes::from(bytes).into());
        }
        Converted::Failed(error, reason) => {
            let subject = format!("{}-{}", one.partition.topic(), one.partition.id().partition);
            job.context.refused(error, &subject, &reason);
            *read = Read::failed(error);
        }
        Converted::Invisible | Converted::Later | Converted::TooLarge => {}
    }
}
