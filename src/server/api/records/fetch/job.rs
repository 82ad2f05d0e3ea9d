//! Reads the partitions of one fetch within its limits, and waits for more records.

use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_protocol::ResponseError;
use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

use super::{Params, Read, Readable, followers};
use crate::api::request::activity::{FetchWait, Wait, Waiting as Waits};
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::{ErrorCode, NONE};
use crate::api::request::fetch_session::{FetchContext, FetchPartition};
use crate::bucket::cache::{Cold, Download};
use crate::log::LogError;
use crate::log::read::{ReadRange, Reading, Records};
use crate::replica::Partition;
use crate::replica::followers::FollowerFetch;
use crate::replica::holes::HAS_HOLES;
use crate::replica::partition::{Location, ReplicaError};
use crate::replica::waiters::FetchWaiter;
use crate::types::BrokerId;
use crate::types::budget::{Budget, Reservation};
use crate::types::limits::RUN_TARGET_BYTES;
use crate::types::log_limit::LogLimit;
use crate::types::piece::Piece;

pub(super) struct Job<'a> {
    pub context: &'a RequestContext,
    pub fetch: &'a Arc<FetchContext>,
    pub readable: &'a [Readable],
    pub params: &'a Params,
    pub budget: &'a Budget,
}

impl Job<'_> {
    /// Reads the partitions, and waits if there is too little. Returns the reservation for the records in `reads`.
    pub async fn read_or_wait(&self, reads: &mut [Read]) -> Option<Reservation> {
        let began = Instant::now();
        // As in Kafka. The consumer can look for the leader only after this answer.
        let has_moved_partition = reads.iter().any(|read| read.must_answer() && !read.unresolved);
        let mut which: Vec<usize> = (0..self.readable.len()).collect();
        loop {
            let (answer_now, memory) = self.read_some(&which, reads).await;
            if answer_now || has_moved_partition || self.readable.is_empty() {
                return memory;
            }
            let is_cold = reads.iter().any(|read| read.download.is_some());
            let download_wait = if is_cold && memory.is_none() { self.params.download_wait } else { Duration::ZERO };
            let deadline = began + self.params.max_wait.max(download_wait);
            if Instant::now() >= deadline {
                return memory;
            }
            let have = total_bytes(self.fetch, reads);
            let waiting = Waiting::begin(self.readable, self.params, have);
            // A waiting fetch holds no memory. It reads the records again later, most likely from the page cache.
            which = self.let_go(reads);
            drop(memory);
            // Bytes may have arrived between the read and the registration, so partitions that have grown since are
            // read again.
            let mut grown = grown_since(self.fetch, self.readable, self.params, reads);
            if grown.is_empty() {
                let _reported = self.report_wait();
                let _ = match is_cold {
                    true => timeout_at(deadline, Box::pin(enough_or_download(&waiting.waiter, reads))).await,
                    false => timeout_at(deadline, waiting.waiter.enough()).await,
                };
                grown = waiting.waiter.take_grown();
            }
            if is_cold {
                which.extend(self.downloaded(reads));
            }
            which.extend(grown);
            which.sort_unstable();
            which.dedup();
        }
    }

    /// The indexes of the partitions whose download has ended.
    fn downloaded(&self, reads: &[Read]) -> Vec<usize> {
        let download = |one: &Readable| reads.get(one.place)?.download.as_ref().map(Download::has_ended);
        self.readable
            .iter()
            .enumerate()
            .filter(|(_, one)| download(one) == Some(true))
            .map(|(index, _)| index)
            .collect()
    }

    /// Shows this wait in `/why` while the returned guard lives.
    fn report_wait(&self) -> Waits<'_> {
        self.context.connection.activity.waits_with_fetch(FetchWait {
            fetch: Arc::clone(self.fetch),
            min_bytes: self.params.min_bytes,
            max_wait: self.params.max_wait,
            read_committed: self.params.read_committed,
        })
    }

    /// Drops the records that were read. Returns the indexes of their partitions.
    fn let_go(&self, reads: &mut [Read]) -> Vec<usize> {
        let mut whose = Vec::new();
        for (index, one) in self.readable.iter().enumerate() {
            if let Some(read) = reads.get_mut(one.place)
                && read.records.bytes > 0
            {
                read.records = Records::default();
                whose.push(index);
            }
        }
        whose
    }

    /// Reads the partitions with the indexes `which`; no other partition may have records yet. Returns whether the
    /// fetch can be answered now (enough bytes, an error, or a diverging epoch), and the reservation for the records.
    pub async fn read_some(&self, which: &[usize], reads: &mut [Read]) -> (bool, Option<Reservation>) {
        let mut answer_now = false;
        let mut memory = self.reserve(which).await;
        let have = memory.as_ref().map_or(0, Reservation::bytes);
        let mut plan = Plan { limit_bytes: self.params.max_bytes.min(have), bytes: 0, open_reads: 0 };
        let (mut left, mut begun) = (which, VecDeque::new());
        loop {
            // Many reads begin together, so that the disk reads one while another one is checked.
            while let Some((one, wanted)) = left.first().and_then(|index| self.partition(*index))
                && plan.may_begin(wanted)
            {
                left.split_off_first();
                let Some(slot) = reads.get_mut(one.place) else { continue };
                match begin_one(&one.partition, wanted, self.params, plan.bytes, have) {
                    // Most partitions of a large fetch have nothing new.
                    Ok(Begun { mut read, reading: None }) => {
                        self.announce_holes(&one.partition, &mut read);
                        self.count(&one.partition, &read);
                        answer_now |= read.must_answer();
                        *slot = read;
                    }
                    reading => begun.push_back((one, wanted, plan.begin(&reading), reading)),
                }
            }
            // They end in about the order in which they began. So this task is woken once, and not for each of them.
            match begun.back_mut() {
                Some((one, _, _, Ok(last))) => last.wait(&one.partition).await,
                Some(_) => {}
                None => break,
            }
            while let Some((one, wanted, planned_bytes, reading)) = begun.pop_front() {
                let mut read = self.finish_one(&one.partition, wanted, reading).await;
                plan.finish(wanted, planned_bytes, &read.records);
                if let Read { needs_bytes: Some(needed), .. } = read {
                    // The first batch is returned whatever its size. While waiting for that memory, the fetch holds none.
                    while let Some((one, wanted, _, reading)) = begun.pop_front() {
                        let read = self.finish_one(&one.partition, wanted, reading).await;
                        answer_now |= read.must_answer();
                        if let Some(slot) = reads.get_mut(one.place) {
                            *slot = Read { records: Records::default(), needs_bytes: None, ..read };
                        }
                    }
                    plan = Plan { bytes: usize::MAX, open_reads: 0, ..plan };
                    drop(memory.take());
                    let whole = self.wait_for_memory(needed).await;
                    let reading = begin_one(&one.partition, wanted, self.params, 0, needed);
                    read = self.finish_one(&one.partition, wanted, reading).await;
                    memory = Some(whole);
                }
                answer_now |= read.must_answer();
                if let Some(slot) = reads.get_mut(one.place) {
                    *slot = read;
                }
            }
        }
        let bytes = total_bytes(self.fetch, reads);
        if let Some(memory) = &mut memory {
            // Parts of files are in the page cache, or in memory that the store limits by itself.
            memory.shrink_to(reads.iter().map(|read| read.records.memory_bytes()).sum());
        }
        (answer_now || bytes >= self.params.min_bytes, memory.filter(|_| bytes > 0))
    }

    /// The readable partition with this index, and what the fetch wants of it.
    fn partition(&self, index: usize) -> Option<(&Readable, &FetchPartition)> {
        let one = self.readable.get(index)?;
        Some((one, self.fetch.partitions.get(one.place)?))
    }

    /// Waits for a read that has begun, and updates the metrics.
    async fn finish_one(
        &self,
        partition: &Arc<Partition>,
        wanted: &FetchPartition,
        begun: Result<Begun, ReplicaError>,
    ) -> Read {
        let outcome = match begun {
            Ok(Begun { read, reading: Some((range, reading)) }) => {
                let is_first = range.at_least_one;
                match partition.log().finish_read(reading).await {
                    Ok(records) if read.is_archived => Ok(Read { records, ..read }),
                    Ok(records) if self.params.follower.is_some() && is_gap(&range, &records) => {
                        followers::gap(partition, &range).map(|records| Read { records, ..read }).map_err(Into::into)
                    }
                    // The list comes after the records: all these transactions have ended when the stable offset was read.
                    Ok(records) if self.params.read_committed && self.params.follower.is_none() => {
                        let aborted = partition.log().aborted_in_read(wanted.fetch_offset, records.end_offset);
                        aborted
                            .map(|aborted| {
                                let aborted = aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect();
                                Read { records, aborted, ..read }
                            })
                            .map_err(ReplicaError::from)
                    }
                    Ok(records) => Ok(Read { records, ..read }),
                    Err(error) => match error.long_run_bytes() {
                        // The client gets this batch with its next fetch, where this partition comes first. Only the
                        // first partition may exceed the limits.
                        Some(_) if !is_first => Ok(read),
                        Some(needed) => return Read { needs_bytes: Some(needed), ..read },
                        None => Err(error.into()),
                    },
                }
            }
            Ok(Begun { read, reading: None }) => Ok(read),
            Err(error) => Err(error),
        };
        let outcome = outcome.and_then(|read| match self.is_outdated(partition, wanted, &read)? {
            true => Ok(offsets_of(partition, self.params)),
            false => Ok(read),
        });
        match outcome {
            Ok(mut read) => {
                self.announce_holes(partition, &mut read);
                self.count(partition, &read);
                read
            }
            // The records were evicted during the read. The next try finds them in the bucket.
            Err(ReplicaError::Log(LogError::OffsetOutOfRange { offset, start, .. }))
                if offset < start && partition.is_evicted(offset) =>
            {
                Read { download: Some(Download::none()), ..offsets_of(partition, self.params) }
            }
            Err(error @ ReplicaError::Log(LogError::OffsetOutOfRange { .. })) => {
                match self.params.leader_to_prefer(partition) {
                    Some(leader) => Read { preferred_replica: Some(leader), ..offsets_of(partition, self.params) },
                    None => self.refused(partition, wanted, &partition.check_leader(-1).err().unwrap_or(error)),
                }
            }
            Err(error) => self.refused(partition, wanted, &error),
        }
    }

    /// Whether the log has changed under a read that has ended. Then the client gets no records, and asks again.
    fn is_outdated(&self, partition: &Partition, wanted: &FetchPartition, read: &Read) -> Result<bool, ReplicaError> {
        let has_records = read.records.bytes > 0;
        let is_truncated = || partition.log().check_untruncated(read.truncations).is_err();
        if let Some(follower) = self.params.follower {
            // A leader that was deposed during the read may have got these records from its successor. Their epoch would
            // hide from the follower that its own log diverges before them.
            self.params.check(partition, wanted.current_leader_epoch)?;
            // A new leader may still have had a truncation queued. The removed offsets would pass for a gap of compaction.
            return Ok(
                has_records && (is_truncated() || partition.has_purged_during_read(&fetch_of(follower, wanted))?)
            );
        }

        // A truncation takes aborted transactions off the list, and a mended run may lack markers or tombstones.
        let (from_offset, end_offset) = (wanted.fetch_offset, read.records.end_offset.min(read.end_offset));
        let is_unchecked = || partition.checked_end(from_offset..end_offset) < end_offset;
        Ok(has_records && !read.is_archived && (is_truncated() || is_unchecked()))
    }

    fn announce_holes(&self, partition: &Partition, read: &mut Read) {
        if self.params.follower.is_some() && partition.has_holes_to_announce() {
            read.aborted = vec![HAS_HOLES];
        }
    }

    /// A read that is empty because of an error or a diverging epoch does not count for the metrics.
    fn count(&self, partition: &Partition, read: &Read) {
        if read.error == NONE && read.diverging.is_none() {
            let bytes = read.records.bytes as u64;
            match self.params.follower {
                Some((follower, _)) => partition.sent_to_follower(follower, bytes),
                None => partition.metrics().fetched(bytes, false),
            }
        }
    }

    fn refused(&self, partition: &Arc<Partition>, wanted: &FetchPartition, error: &ReplicaError) -> Read {
        static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

        let is_mended = matches!(error, ReplicaError::Log(error) if partition.read_failed(error));
        // A client gives up on corrupt records. After a storage error it looks for the leader, and tries again.
        let code = if is_mended { ResponseError::KafkaStorageError } else { error.error() };
        let is_logged = is_mended || matches!(error, ReplicaError::Log(LogError::Bucket(_)));
        if code == ResponseError::KafkaStorageError && !is_logged && LOG_LIMIT.pass(&partition.id()).is_some() {
            tracing::error!(topic = %partition.topic(), partition = wanted.partition, %error, "fetch failed");
        }
        if self.params.follower.is_none() {
            self.context.refused(code, &format!("{}-{}", partition.topic(), wanted.partition), error);
        }
        let leadership = partition.leadership();
        partition.metrics().fetched(0, !is_expected(code));
        let mut read = Read::failed(code);
        if matches!(code, ResponseError::NotLeaderOrFollower | ResponseError::FencedLeaderEpoch) {
            read.current_leader = Some((leadership.leader, leadership.leader_epoch));
        }
        read
    }

    /// Reserves memory for as much as there is to read, or a part of it, but at least for one run. `None` if there is
    /// nothing to read.
    async fn reserve(&self, which: &[usize]) -> Option<Reservation> {
        let mut bytes = 0_usize;
        for (one, wanted) in which.iter().filter_map(|index| self.partition(*index)) {
            if wanted.fetch_offset < self.params.end_offset(&one.partition) {
                bytes = bytes.saturating_add(wanted_bytes(wanted));
            }
        }
        if bytes == 0 {
            return None;
        }
        match self.budget.try_reserve_share(bytes.min(self.params.max_bytes), RUN_TARGET_BYTES) {
            Some(share) => Some(share),
            None => Some(self.wait_for_memory(RUN_TARGET_BYTES).await),
        }
    }

    async fn wait_for_memory(&self, bytes: usize) -> Reservation {
        let _waits = self.context.connection.activity.waits(Wait::ReadMemory);
        self.budget.reserve(bytes).await
    }
}

async fn enough_or_download(waiter: &FetchWaiter, reads: &[Read]) {
    let mut downloads: FuturesUnordered<_> =
        reads.iter().filter_map(|read| read.download.clone()).map(Download::ended).collect();
    tokio::select! {
        () = waiter.enough() => {}
        _ = downloads.next() => {}
    }
}

/// How much of a fetch's limit its reads take. A read from the disk counts with all that it may return, until it has ended.
struct Plan {
    limit_bytes: usize,
    bytes: usize,
    /// Reads from the disk that have not ended.
    open_reads: usize,
}

impl Plan {
    /// Whether this read may begin now. If not, it waits for the open reads, which may leave some room.
    fn may_begin(&self, wanted: &FetchPartition) -> bool {
        self.open_reads == 0 || self.bytes.saturating_add(wanted_bytes(wanted)) <= self.limit_bytes
    }

    /// Returns what a read from the disk counts with.
    fn begin(&mut self, begun: &Result<Begun, ReplicaError>) -> Option<usize> {
        match begun.as_ref().ok()?.reading.as_ref()? {
            (_, Reading::Done(done)) => {
                self.bytes = self.bytes.saturating_add(done.as_ref().map_or(0, |records| records.bytes));
                None
            }
            (range, Reading::Begun { .. }) => {
                // Not 0, or the next read would count as the first, too.
                let planned_bytes = range.max_bytes.max(1);
                self.bytes = self.bytes.saturating_add(planned_bytes);
                self.open_reads += 1;
                Some(planned_bytes)
            }
        }
    }

    fn finish(&mut self, wanted: &FetchPartition, planned_bytes: Option<usize>, records: &Records<Piece>) {
        let Some(planned_bytes) = planned_bytes else { return };
        self.open_reads -= 1;
        self.bytes = self.bytes - planned_bytes + records.bytes;
        // If the rest of the limit has ended a read, what is left would start a useless read for each other partition.
        let got_the_rest = planned_bytes < wanted_bytes(wanted);
        let found_no_room = records.bytes == 0 || (records.more && records.bytes > planned_bytes / 2);
        if got_the_rest && found_no_room && self.bytes > 0 {
            self.bytes = self.bytes.max(self.limit_bytes);
        }
    }
}

pub(super) fn wanted_bytes(wanted: &FetchPartition) -> usize {
    usize::try_from(wanted.max_bytes).unwrap_or(0)
}

/// Whether compaction has removed all records of a range.
fn is_gap(range: &ReadRange, records: &Records<Piece>) -> bool {
    records.bytes == 0 && !records.more && range.from_offset < range.end_offset && range.max_bytes > 0
}

/// Keeps a fetch registered at its partitions until this is dropped.
struct Waiting<'a> {
    readable: &'a [Readable],
    waiter: Arc<FetchWaiter>,
}

impl<'a> Waiting<'a> {
    fn begin(readable: &'a [Readable], params: &Params, have: usize) -> Self {
        let missing = params.min_bytes.saturating_sub(have).max(1);
        let waiter = FetchWaiter::new(i64::try_from(missing).unwrap_or(i64::MAX));
        for (index, one) in readable.iter().enumerate() {
            one.partition.register_fetch(index, params.read_committed, &waiter);
        }
        Self { readable, waiter }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        for one in self.readable {
            one.partition.unregister_fetch(&self.waiter);
        }
    }
}

fn grown_since(fetch: &FetchContext, readable: &[Readable], params: &Params, reads: &[Read]) -> Vec<usize> {
    let grown = |one: &Readable| {
        let known = reads.get(one.place).map_or(-1, |read| read.end_offset);
        let left = fetch
            .partitions
            .get(one.place)
            .is_some_and(|w| params.check(&one.partition, w.current_leader_epoch).is_err());
        params.end_offset(&one.partition) != known || left
    };
    readable.iter().enumerate().filter(|(_, one)| grown(one)).map(|(index, _)| index).collect()
}

/// The bytes that there are to answer with. A partition with more than its limit counts with the whole limit, as in
/// Kafka (`DelayedFetch.tryComplete`): although only whole batches are sent, waiting would not bring more.
fn total_bytes(fetch: &FetchContext, reads: &[Read]) -> usize {
    let counted = |(wanted, read): (&FetchPartition, &Read)| match read.records.more {
        true => read.records.bytes.max(wanted_bytes(wanted)),
        false => read.records.bytes,
    };
    fetch.partitions.iter().zip(reads).map(counted).fold(0, usize::saturating_add)
}

/// The read of one partition, which has begun.
struct Begun {
    read: Read,
    /// `None` if there is nothing to read.
    reading: Option<(ReadRange, Reading)>,
}

impl Begun {
    /// Waits until the read has ended.
    async fn wait(&mut self, partition: &Partition) {
        if let Some((range, reading)) = self.reading.take_if(|(_, reading)| matches!(reading, Reading::Begun { .. })) {
            self.reading = Some((range, Reading::Done(partition.log().finish_read(reading).await)));
        }
    }
}

/// A read without records.
fn offsets_of(partition: &Partition, params: &Params) -> Read {
    Read {
        error: NONE,
        truncations: partition.log().truncations(),
        end_offset: params.end_offset(partition),
        high_watermark: partition.high_watermark(),
        last_stable_offset: match params.read_committed {
            true => partition.last_stable_offset(),
            false => partition.known_stable_offset(),
        },
        log_start_offset: partition.start_offset(),
        ..Read::default()
    }
}

fn fetch_of((replica, broker_epoch): (BrokerId, i64), wanted: &FetchPartition) -> FollowerFetch {
    let FetchPartition {
        current_leader_epoch: leader_epoch, fetch_offset, last_fetched_epoch, log_start_offset, ..
    } = *wanted;
    FollowerFetch { replica, broker_epoch, leader_epoch, fetch_offset, last_fetched_epoch, log_start_offset }
}

/// Begins to read one partition. The fetch already reads `others` bytes from other partitions and has `have_bytes` of
/// memory in total.
fn begin_one(
    partition: &Arc<Partition>,
    wanted: &FetchPartition,
    params: &Params,
    others: usize,
    have_bytes: usize,
) -> Result<Begun, ReplicaError> {
    params.check(partition, wanted.current_leader_epoch)?;
    let mut read = offsets_of(partition, params);
    match params.follower {
        Some(follower) => {
            let fetch = fetch_of(follower, wanted);
            match partition.locate(&fetch)? {
                Location::Continues => {}
                Location::Diverges { epoch, end_offset } => read.diverging = Some((epoch, end_offset)),
                Location::Outside if partition.is_in_tier(fetch.fetch_offset) => {
                    read.error = ResponseError::OffsetMovedToTieredStorage.code();
                    return Ok(Begun { read, reading: None });
                }
                Location::Outside => {
                    // The follower learns where the log is.
                    read.error = ResponseError::OffsetOutOfRange.code();
                    read.high_watermark = read.end_offset;
                    return Ok(Begun { read, reading: None });
                }
            }
            read.high_watermark = match read.diverging {
                // By this, the follower judges whether the records that it drops must stay in a file.
                Some(_) => partition.known_committed_end()?,
                None => partition.high_watermark(),
            };
            if read.diverging.is_none() && partition.holds_back(fetch.replica, wanted.fetch_offset) {
                // The follower is there again with its next fetch.
                return Ok(Begun { read, reading: None });
            }
        }
        None if wanted.last_fetched_epoch >= 0 => {
            read.diverging = partition.log().diverging_epoch(wanted.last_fetched_epoch, wanted.fetch_offset)?;
        }
        None => {}
    }
    // Also before the read, because this replica may have copied the records and lead when the read ends.
    if read.diverging.is_some() || wanted.fetch_offset > partition.log().end_offset() {
        if let Some(leader) = params.leader_to_prefer(partition) {
            return Ok(Begun {
                read: Read { preferred_replica: Some(leader), diverging: None, ..read },
                reading: None,
            });
        }

        let leadership = partition.check_leader(-1)?;
        // A follower names this leader's epoch, and must be able to truncate while the quorum is down.
        if params.follower.is_none() {
            partition.check_no_successor(leadership.leader_epoch)?;
        }
    }
    if read.diverging.is_some() {
        return Ok(Begun { read, reading: None });
    }
    if !params.near.is_empty() {
        read.preferred_replica = partition.nearest_follower(&params.near, wanted.fetch_offset);
        if read.preferred_replica.is_some() {
            return Ok(Begun { read, reading: None });
        }
    }
    let wants = match usize::try_from(wanted.max_bytes) {
        Ok(wants) if !params.limit_is_negative => wants,
        _ => return Ok(Begun { read: Read::failed(ResponseError::UnknownServerError), reading: None }),
    };
    let range = ReadRange {
        from_offset: wanted.fetch_offset,
        end_offset: partition.checked_end(wanted.fetch_offset..read.end_offset),
        max_bytes: wants.min(params.max_bytes.min(have_bytes).saturating_sub(others)),
        at_least_one: others == 0,
        most_bytes: have_bytes.saturating_sub(others),
    };
    let is_at_end = range.from_offset == range.end_offset && range.from_offset >= read.log_start_offset;
    let wants_some = !is_at_end && (range.max_bytes > 0 || range.at_least_one);
    let reading = if wants_some { begin_read(partition, &range, params, &mut read) } else { None };
    Ok(Begun { read, reading: reading.map(|reading| (range, reading)) })
}

/// Reads the disk or the bucket. `None` if a download must end first: the other partitions do not wait for that.
fn begin_read(partition: &Partition, range: &ReadRange, params: &Params, read: &mut Read) -> Option<Reading> {
    match params.follower.is_none().then(|| partition.try_read_archived(range)).flatten() {
        None => Some(partition.log().begin_read(range)),
        Some(Cold::Pending(download)) => {
            read.download = Some(download);
            None
        }
        Some(Cold::Ready(archived)) => Some(Reading::Done(archived.map(|archived| {
            read.is_archived = true;
            read.aborted = archived.aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect();
            archived.records.into()
        }))),
    }
}

/// Errors that are normal in a running cluster. The metrics do not count such a fetch as failed
/// (`ReplicaManager.readFromLog`).
fn is_expected(error: ResponseError) -> bool {
    matches!(
        error,
        ResponseError::UnknownTopicOrPartition
            | ResponseError::NotLeaderOrFollower
            | ResponseError::UnknownLeaderEpoch
            | ResponseError::FencedLeaderEpoch
            | ResponseError::ReplicaNotAvailable
            | ResponseError::KafkaStorageError
            | ResponseError::InconsistentTopicId
            | ResponseError::OffsetOutOfRange
    )
}
