//! Reads a partition at its leader, as far as a consumer with `read_uncommitted` can. The caller checks the right.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use super::decode::{Decoder, Shown, Style, Transaction, size_bytes};
use crate::api::request::quotas::Used;
use crate::bucket::cache::Cold;
use crate::cluster::Topic;
use crate::log::archived::Archived;
use crate::log::read::{ReadRange, Records, SearchMemory};
use crate::nodes::Task;
use crate::protocol::record_batch::{BatchHeader, Batches};
use crate::protocol::records::{Record, RecordReader};
use crate::replica::Partition;
use crate::security::acl::Operation;
use crate::types::limits::DECOMPRESSED_BATCH_MAX_BYTES;
use crate::{Fault, FaultKind, Visit};

/// Of a record that is downloaded or sent again.
pub const MAX_RECORD_BYTES: usize = 32 * 1024 * 1024;
const MAX_RECORD_HEADERS: usize = 10_000;
const BUCKET_WAIT: Duration = Duration::from_secs(4);

pub fn failed(error: impl ToString) -> Fault {
    FaultKind::Unavailable.because(error)
}

/// How long several reads together wait for the bucket. A task must answer within its own limit.
#[derive(Clone, Copy)]
pub struct Patience(Instant);

impl Patience {
    pub fn from_now() -> Self {
        Self(Instant::now() + BUCKET_WAIT)
    }

    /// Blocks.
    pub fn wait<T>(self, answer: impl Future<Output = T>) -> Result<T, Fault> {
        let answer = Handle::current().block_on(timeout_at(self.0, answer));
        answer.map_err(|_| failed("its older records are in the bucket, which has not answered in time: try again"))
    }
}

pub fn led(visit: &Visit, topic: &Topic, partition: i32) -> Result<Arc<Partition>, Fault> {
    let partition = visit.broker().replicas.hosted(topic.id, partition).map_err(failed)?;
    partition.check_leader(-1).map_err(failed)?;
    Ok(partition)
}

/// The first record at or after this time.
pub async fn offset_at(visit: &Visit, partition: &Partition, time_ms: i64) -> Result<Option<i64>, Fault> {
    let memory = SearchMemory { runs: &visit.broker().search_memory, opened: &visit.broker().open_memory };
    let found = partition.offset_for_timestamp(time_ms, partition.high_watermark(), &memory).await;
    Ok(found.map_err(failed)?.map(|found| found.offset))
}

/// Counts bytes for the user's `consumer_byte_rate`. Returns how long the user must wait.
pub fn charge(visit: &Visit, bytes: usize) -> Duration {
    let wait_ms = visit.broker().quotas.record(Used::Fetched, &visit.context, bytes as f64);
    Duration::from_millis(wait_ms.try_into().unwrap_or(0))
}

/// Whole batches of one partition.
#[derive(Default)]
pub struct Chunk {
    pub records: Records,
    /// The wanted offsets, as far as they were read.
    pub offsets: Range<i64>,
    /// Why these offsets cannot be read. A search takes it, and goes on behind them.
    pub damage: Option<String>,
    /// The producer, last offset and first offset of aborted transactions, sorted.
    aborted: Vec<(i64, i64, i64)>,
    /// The producer and first offset of open ones.
    open: Vec<(i64, i64)>,
}

impl Chunk {
    /// Blocks. Offsets below the log's start count as read.
    pub fn read(
        partition: &Partition,
        wanted: Range<i64>,
        max_bytes: usize,
        patience: Patience,
    ) -> Result<Self, Fault> {
        if wanted.end > partition.checked_end(wanted.start..partition.high_watermark()) {
            return Err(failed(format!("its leader cannot serve the offsets up to {} now", wanted.end)));
        }
        // Before the read, or a transaction that is aborted meanwhile would be in neither list.
        let is_stable = wanted.end <= partition.last_stable_offset();
        let open = if is_stable { Vec::new() } else { open_transactions(partition)? };
        let mut end_offset = wanted.end;
        loop {
            let from_offset = wanted.start.max(partition.start_offset());
            let range = ReadRange { from_offset, end_offset, max_bytes, at_least_one: true, most_bytes: usize::MAX };
            let read = match Handle::current().block_on(partition.read_anywhere_once(&range)) {
                Cold::Ready(read) => read,
                Cold::Pending(download) => {
                    patience.wait(download.ended())?;
                    continue;
                }
            };
            match read {
                Ok(Archived { records, aborted }) => {
                    let end = if records.more { records.end_offset.max(from_offset + 1) } else { end_offset };
                    let offsets = from_offset..end.min(end_offset);
                    let mut aborted: Vec<_> =
                        aborted.iter().map(|one| (one.producer_id, one.last_offset, one.first_offset)).collect();
                    aborted.sort_unstable();
                    return Ok(Self { records, offsets, damage: None, aborted, open });
                }
                Err(_) if partition.start_offset() > from_offset => {}
                Err(error) if partition.read_failed(&error) => return Err(failed("its records are being repaired")),
                Err(error) => {
                    let run =
                        error.failed_run().filter(|run| run.base_offset < end_offset && run.last_offset >= from_offset);
                    let (first, last) =
                        run.map(|run| (run.base_offset, run.last_offset)).ok_or_else(|| failed(&error))?;
                    if first <= from_offset {
                        let damage = Some(format!("offsets {first} to {last} are damaged: run `ottla store check`"));
                        let offsets = from_offset..end_offset.min(last + 1);
                        return Ok(Self { offsets, damage, ..Self::default() });
                    }
                    end_offset = first;
                }
            }
        }
    }

    /// Reads the last of the wanted offsets from the bucket, in whole blocks so that none is downloaded twice. Blocks.
    pub fn read_last_blocks(
        partition: &Partition,
        wanted: Range<i64>,
        max_bytes: usize,
        patience: Patience,
    ) -> Result<Self, Fault> {
        let (mut from_offset, end_offset, mut bytes) = (wanted.end - 1, wanted.end, 0);
        for block in patience.wait(partition.blocks_back_from(from_offset))?.map_err(failed)? {
            (from_offset, bytes) = (block.base_offset.max(wanted.start), bytes + block.bytes as usize);
            // This only starts the download, so that all run side by side.
            let nothing = ReadRange { from_offset, end_offset, max_bytes: 0, at_least_one: false, most_bytes: 0 };
            drop(partition.try_read_archived(&nothing));
            if bytes >= max_bytes || from_offset == wanted.start {
                break;
            }
        }
        let mut all = Self::read(partition, from_offset..end_offset, bytes, patience)?;
        while all.offsets.end < end_offset {
            let next = Self::read(partition, all.offsets.end..end_offset, bytes, patience)?;
            (all.offsets.end, all.records.end_offset) = (next.offsets.end, next.records.end_offset);
            all.records.bytes += next.records.bytes;
            all.records.pieces.extend(next.records.pieces);
            all.aborted.extend(next.aborted);
        }
        all.aborted.sort_unstable();
        Ok(all)
    }

    /// Visits the records in the order of their offsets, without the markers of transactions. Blocks.
    pub fn walk(&self, mut visit: impl FnMut(&BatchHeader, &Record<'_>, Option<Transaction>)) -> Result<(), Fault> {
        if let Some(why) = &self.damage {
            return Err(failed(why));
        }
        let Self { aborted, open, .. } = self;
        let transaction = |&BatchHeader { producer_id, base_offset, .. }: &BatchHeader| {
            let next = aborted.get(aborted.partition_point(|(id, last, _)| (*id, *last) < (producer_id, base_offset)));
            match () {
                () if next.is_some_and(|(id, _, first)| *id == producer_id && *first <= base_offset) => {
                    Transaction::Aborted
                }
                () if open.iter().any(|(id, first)| *id == producer_id && *first <= base_offset) => Transaction::Open,
                () => Transaction::Committed,
            }
        };
        for batch in self.records.pieces.iter().flat_map(|piece| Batches::new(piece)) {
            let batch = batch.map_err(failed)?;
            let header = &batch.header;
            if header.attributes.is_control() {
                continue;
            }
            let unreadable = |error| {
                let (first, last) = (header.base_offset, header.last_offset());
                failed(format!("offsets {first} to {last} are unreadable ({error}): leave them out with offset:"))
            };
            let transaction = header.attributes.is_transactional().then(|| transaction(header));
            let mut reader = RecordReader::new(&batch, DECOMPRESSED_BATCH_MAX_BYTES).map_err(unreadable)?;
            while let Some(record) = reader.next() {
                let record = record.map_err(unreadable)?;
                if self.offsets.contains(&record.offset) {
                    visit(header, &record, transaction);
                }
            }
        }
        Ok(())
    }
}

fn open_transactions(partition: &Partition) -> Result<Vec<(i64, i64)>, Fault> {
    let producers = partition.log().producers().map_err(failed)?;
    let open = producers.iter().filter_map(|(id, one)| Some((*id, one.current_txn_first_offset?)));
    Ok(open.chain(partition.log().ending_transactions(partition.high_watermark())).collect())
}

/// Bytes, which JSON has as base64.
#[derive(Clone, Debug, Default)]
pub struct Blob(pub Vec<u8>);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        STANDARD.decode(String::deserialize(deserializer)?).map(Self).map_err(serde::de::Error::custom)
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct RawRecord {
    pub key: Option<Blob>,
    pub value: Option<Blob>,
    pub headers: Vec<(Blob, Option<Blob>)>,
}

impl RawRecord {
    /// `None` if it is too large.
    pub(super) fn of(record: &Record<'_>) -> Option<Self> {
        let copy = |bytes: &[u8]| Blob(bytes.to_vec());
        (size_bytes(record) <= MAX_RECORD_BYTES && record.headers.iter().count() <= MAX_RECORD_HEADERS).then(|| Self {
            key: record.key.map(copy),
            value: record.value.map(copy),
            headers: record.headers.iter().map(|(name, value)| (copy(name), value.map(copy))).collect(),
        })
    }

    pub fn key(&self) -> Option<&[u8]> {
        self.key.as_ref().map(|blob| &*blob.0)
    }

    pub fn value(&self) -> Option<&[u8]> {
        self.value.as_ref().map(|blob| &*blob.0)
    }

    pub fn headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.headers.iter().map(|(name, value)| (&*name.0, value.as_ref().map(|blob| &*blob.0)))
    }

    pub fn size_bytes(&self) -> usize {
        let headers = self.headers().flat_map(|(name, value)| [Some(name), value]);
        [self.key(), self.value()].into_iter().chain(headers).flatten().map(<[u8]>::len).sum()
    }
}

#[derive(Serialize, Deserialize)]
pub struct ReadRecord {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) style: Style,
    pub(super) with_raw: bool,
}

impl Task for ReadRecord {
    const NAME: &'static str = "read_record";
    type Answer = (Shown, Option<RawRecord>);

    async fn run(self, visit: Visit) -> Result<Self::Answer, Fault> {
        let Self { topic, partition: index, offset, style, with_raw } = self;
        let partition = led(&visit, &*visit.topic(Operation::Read, &topic)?, index)?;
        let missing = FaultKind::NotFound.because(format!("{topic}-{index} has no record at offset {offset}"));
        if !(partition.start_offset()..partition.high_watermark()).contains(&offset) {
            return Err(missing);
        }
        if let wait_ms @ 1.. = charge(&visit, 0).as_millis() {
            return Err(failed(format!("you are above your consumer_byte_rate: try again in {wait_ms} ms")));
        }
        let turn = super::reader_turn(&visit).await.ok_or_else(|| failed("other searches keep the broker busy"))?;
        let read = move || {
            let (_turn, mut found) = (turn, None);
            let chunk = Chunk::read(&partition, offset..offset + 1, 1, Patience::from_now())?;
            charge(&visit, chunk.records.bytes);
            chunk.walk(|batch, record, transaction| {
                let shown = Decoder::new(&visit, &topic, style).show(index, batch, record, transaction);
                found = Some((shown, with_raw.then_some(record).and_then(RawRecord::of)));
            })?;
            found.ok_or(missing)
        };
        spawn_blocking(read).await?
    }
}
