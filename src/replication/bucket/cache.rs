//! Blocks for consumers, within a memory budget.
//!
//! A reader asks for an offset, and gets its block or a [`Download`] to wait for. Downloads are tasks of their own, so
//! they outlive a fetch that does not wait long enough. A block stays until somebody has read it to its end, or has not
//! come for it. Otherwise many readers would push each other's blocks out, and none would get on.

mod admission;

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep};
use tracing::error;

use super::segment::{Aborted, Block, Footer, Link, Segment};
use super::{Bucket, BucketError};
use crate::types::budget::{Budget, Reservation};
use crate::types::pace::Pace;
use crate::types::{TopicIdPartition, task};
use admission::Queued;

/// The blocks to read ahead double with each one that a reader takes, up to this number.
const MOST_AHEAD: usize = 32;
/// Searches at a time, and downloads at a time.
const MOST_REQUESTS: usize = 64;
/// A block counts as at least this long, which limits their number.
const LEAST_BLOCK_BYTES: usize = 32 * 1024;

/// How long an unused block stays.
const KEPT: Duration = Duration::from_secs(30);
/// The same while another reader has nothing for lack of memory. Also how long readers get an error before the bucket is asked again.
const BRIEFLY: Duration = Duration::from_secs(2);
const SWEEP: Duration = Duration::from_millis(500);
/// While downloads wait for memory.
const QUICK_SWEEP: Duration = Duration::from_millis(100);
const LOGGED_EVERY: Duration = Duration::from_secs(10);
/// Reports name so many lost objects, and for so long after a reader has last asked.
const MOST_LOST: usize = 100;
const LOST_LATELY: Duration = Duration::from_secs(600);

/// The segments that a reader reads.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    pub id: TopicIdPartition,
    /// Rises with each new or rebuilt chain of the partition, which may have other records at the same offsets.
    pub version: u64,
    pub newest: Link,
}

#[derive(Debug)]
pub struct Loaded {
    pub batches: Bytes,
    pub end_offset: i64,
    /// The aborted transactions that touch the block.
    pub aborted: Vec<Aborted>,
}

pub enum Cold<T> {
    Ready(T),
    /// Ask again when it has ended.
    Pending(Download),
}

#[derive(Clone, Debug)]
pub struct Download(Arc<watch::Receiver<()>>);

impl Download {
    /// It ends when the sender is dropped.
    fn begin() -> (watch::Sender<()>, Self) {
        let (running, receiver) = watch::channel(());
        (running, Self(Arc::new(receiver)))
    }

    /// For a reader that should ask again at once.
    pub fn none() -> Self {
        Self::begin().1
    }

    pub fn has_ended(&self) -> bool {
        self.0.has_changed().is_err()
    }

    pub async fn ended(self) {
        let _ = watch::Receiver::clone(&self.0).changed().await;
    }

    /// Whether a reader holds it, besides the cache. A fetch that has other records to return does not.
    fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

type Key = (TopicIdPartition, u64, i64);

impl Source {
    fn key(&self, offset: i64) -> Key {
        (self.id, self.version, offset)
    }
}

pub(super) struct Cache {
    memory: Budget,
    searches: Semaphore,
    downloads: Semaphore,
    pace: Pace,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By base offset.
    blocks: BTreeMap<Key, Slot>,
    /// Offsets whose block is being looked up in the footers, or could not be.
    searches: BTreeMap<Key, Cold<(BucketError, Instant)>>,
    /// Downloads that wait for memory.
    queue: VecDeque<Queued>,
    has_sweeper: bool,
    logged_at: Option<Instant>,
    /// By key.
    lost: BTreeMap<String, (BucketError, Instant)>,
}

struct Slot {
    end_offset: i64,
    content: Cold<Result<(Arc<Loaded>, Reservation), BucketError>>,
    used_at: Instant,
    is_consumed: bool,
    /// How many blocks after this one its first reader should have downloaded.
    ahead: usize,
}

impl State {
    fn slot(&mut self, source: &Source, offset: i64) -> Option<(&Key, &mut Slot)> {
        let last = self.blocks.range_mut(source.key(i64::MIN)..=source.key(offset)).next_back();
        last.filter(|(_, slot)| offset < slot.end_offset)
    }

    fn log(&mut self, id: TopicIdPartition, error: &BucketError) {
        if let BucketError::Missing { key } | BucketError::Damaged { key, .. } = error {
            if self.lost.len() >= MOST_LOST {
                self.lost.pop_first();
            }
            self.lost.insert(key.clone(), (error.clone(), Instant::now()));
        }
        if self.logged_at.is_none_or(|at| at.elapsed() >= LOGGED_EVERY) {
            self.logged_at = Some(Instant::now());
            error!(partition = %id, %error, "cannot read records from the bucket; `ottla bucket check` says more");
        }
    }
}

impl Cache {
    pub(super) fn new(memory_bytes: usize) -> Self {
        let (searches, downloads) = (Semaphore::new(MOST_REQUESTS), Semaphore::new(MOST_REQUESTS));
        Self { memory: Budget::new(memory_bytes), searches, downloads, pace: Pace::default(), state: Mutex::default() }
    }
}

impl Bucket {
    /// The block with this offset, which must be in the source. Never waits.
    pub fn cached(self: &Arc<Self>, source: &Source, offset: i64) -> Cold<Result<Arc<Loaded>, BucketError>> {
        let mut state = self.cache.state.lock();
        if let Some((_, slot)) = state.slot(source, offset) {
            return match &slot.content {
                Cold::Pending(download) => {
                    slot.used_at = Instant::now();
                    Cold::Pending(download.clone())
                }
                Cold::Ready(Err(error)) => Cold::Ready(Err(error.clone())),
                Cold::Ready(Ok((loaded, _))) => {
                    slot.used_at = Instant::now();
                    Cold::Ready(Ok(Arc::clone(loaded)))
                }
            };
        }
        match state.searches.get(&source.key(offset)) {
            Some(Cold::Pending(download)) => Cold::Pending(download.clone()),
            Some(Cold::Ready((error, _))) => Cold::Ready(Err(error.clone())),
            None => {
                let (running, download) = Download::begin();
                state.searches.insert(source.key(offset), Cold::Pending(download.clone()));
                self.need_sweeper(&mut state);
                task::spawn(Arc::clone(self).search(*source, offset, running));
                Cold::Pending(download)
            }
        }
    }

    /// The keys of the objects that readers have lately found missing or damaged.
    pub fn lately_lost(&self) -> Vec<(String, BucketError)> {
        let lost = &mut self.cache.state.lock().lost;
        lost.retain(|_, (_, at)| at.elapsed() < LOST_LATELY);
        lost.iter().map(|(key, (error, _))| (key.clone(), error.clone())).collect()
    }

    /// The partition's archive is whole again.
    pub fn forget_lost(&self, id: TopicIdPartition) {
        let folder = super::segment::folder(id);
        self.cache.state.lock().lost.retain(|key, _| !key.starts_with(&folder));
    }

    /// A reader has taken the batches before `end_offset`, and will probably want those up to `wanted_end`.
    pub fn consumed(self: &Arc<Self>, source: &Source, end_offset: i64, wanted_end: i64) {
        let mut state = self.cache.state.lock();
        let Some((key, slot)) = state.slot(source, end_offset - 1) else { return };
        if !matches!(slot.content, Cold::Ready(Ok(_))) {
            return;
        }
        let (key, ahead, next_offset) = (*key, std::mem::take(&mut slot.ahead), slot.end_offset);
        slot.is_consumed = end_offset >= next_offset;
        if !state.queue.is_empty() {
            if end_offset >= next_offset {
                state.blocks.remove(&key);
                state.admit(&self.cache.memory);
            }
        } else if ahead > 0 {
            let (bucket, source) = (Arc::clone(self), *source);
            // The reader gets an error when it comes there.
            task::spawn(async move { bucket.read_ahead(&source, next_offset..wanted_end, ahead).await.ok() });
        }
    }

    async fn search(self: Arc<Self>, source: Source, offset: i64, _running: watch::Sender<()>) {
        let found = self.locate(&source, offset).await.map(|(segment, footer, blocks)| {
            blocks.first().map(|block| self.begin_download(&source, segment, &footer, *block, 0))
        });
        let mut state = self.cache.state.lock();
        state.searches.remove(&source.key(offset));
        if let Err(error) = found {
            state.log(source.id, &error);
            state.searches.insert(source.key(offset), Cold::Ready((error, Instant::now())));
        }
    }

    async fn read_ahead(
        self: &Arc<Self>,
        source: &Source,
        mut offsets: std::ops::Range<i64>,
        ahead: usize,
    ) -> Result<(), BucketError> {
        offsets.end = offsets.end.min(source.newest.segment.end_offset);
        let mut left = ahead;
        while left > 0 && !offsets.is_empty() {
            let (segment, footer, blocks) = self.locate(source, offsets.start).await?;
            for block in blocks.into_iter().take(left) {
                if offsets.is_empty() || !self.begin_download(source, segment, &footer, block, ahead) {
                    return Ok(());
                }
                (offsets.start, left) = (block.end_offset, left - 1);
            }
        }
        Ok(())
    }

    /// The segment with this offset, and its blocks from there on: at least one.
    async fn locate(&self, source: &Source, offset: i64) -> Result<(Segment, Arc<Footer>, Vec<Block>), BucketError> {
        let _turn = self.cache.searches.acquire().await;
        let segment = self.find(source.id, &source.newest, offset, |_| true).await?.unwrap_or(source.newest.segment);
        let footer = self.footer(source.id, &segment).await?;
        let blocks: Vec<Block> = footer.blocks.iter().filter(|block| block.end_offset > offset).copied().collect();
        if blocks.first().is_none_or(|first| first.base_offset > offset) {
            return Err(segment.damaged(source.id, format!("it should have offset {offset}")));
        }
        Ok((segment, footer, blocks))
    }

    /// `ahead` is 0 if a reader waits for the block. Otherwise the download begins only if memory is plentiful, which the
    /// result says.
    fn begin_download(
        self: &Arc<Self>,
        source: &Source,
        segment: Segment,
        footer: &Footer,
        block: Block,
        ahead: usize,
    ) -> bool {
        let (key, budget) = (source.key(block.base_offset), &self.cache.memory);
        let mut state = self.cache.state.lock();
        if state.blocks.get(&key).is_some_and(|slot| slot.end_offset == block.end_offset) {
            return true;
        }
        // A rebuilt chain divides the same records into other blocks. The old ones would hide this one.
        state.blocks.extract_if(key..source.key(block.end_offset), |_, _| true).for_each(drop);
        let bytes = (block.bytes as usize).max(LEAST_BLOCK_BYTES);
        let is_plentiful = || budget.available_bytes() >= bytes + budget.total_bytes() / 4;
        if !is_plentiful() {
            state.blocks.retain(|_, slot| !slot.is_consumed);
        }
        if ahead > 0 && !(is_plentiful() && state.queue.is_empty()) {
            return false;
        }
        let (running, download) = Download::begin();
        let (end_offset, ahead) = (block.end_offset, (ahead * 2).clamp(2, MOST_AHEAD));
        let content = Cold::Pending(download);
        state.blocks.insert(key, Slot { end_offset, content, used_at: Instant::now(), is_consumed: false, ahead });
        self.need_sweeper(&mut state);
        let touches = |one: &&Aborted| one.first_offset < end_offset && one.last_offset >= block.base_offset;
        let aborted = footer.aborted.iter().filter(touches).copied().collect();
        let (bucket, id, memory) = (Arc::clone(self), source.id, state.reserve(key, bytes, budget));
        task::spawn(async move {
            let cache = &bucket.cache;
            let Ok(memory) = memory.await else { return };
            let rate = || bucket.config.load().remote_fetch_max_bytes_per_second as f64;
            cache.pace.spend(block.bytes.into(), rate).await;
            let _turn = cache.downloads.acquire().await;
            let batches = bucket.block(id, &segment, &block).await;
            let mut state = cache.state.lock();
            // Somebody has put it back. Of a damaged object, one good block says nothing.
            if batches.is_ok() {
                state.lost.retain(|_, (error, _)| *error != BucketError::Missing { key: segment.key(id) });
            }
            let batches = batches.inspect_err(|error| state.log(id, error));
            if let Some(slot) = state.blocks.get_mut(&key).filter(|slot| slot.end_offset == end_offset) {
                let loaded = batches.map(|batches| (Arc::new(Loaded { batches, end_offset, aborted }), memory));
                (slot.content, slot.used_at) = (Cold::Ready(loaded), Instant::now());
            }
            drop(running);
        });
        true
    }

    fn need_sweeper(self: &Arc<Self>, state: &mut State) {
        if !std::mem::replace(&mut state.has_sweeper, true) {
            task::spawn(sweep(Arc::downgrade(self)));
        }
    }
}

/// Removes what nobody uses, until nothing is left.
async fn sweep(bucket: Weak<Bucket>) {
    let mut pause = SWEEP;
    loop {
        sleep(pause).await;
        let Some(bucket) = bucket.upgrade() else { return };
        let mut state = bucket.cache.state.lock();
        state.blocks.retain(|_, slot| match &slot.content {
            Cold::Pending(download) => !download.has_ended(),
            Cold::Ready(Ok(_)) if !slot.is_consumed => slot.used_at.elapsed() < KEPT,
            Cold::Ready(_) => slot.used_at.elapsed() < BRIEFLY,
        });
        state.searches.retain(|_, search| match search {
            Cold::Pending(download) => !download.has_ended(),
            Cold::Ready((_, failed_at)) => failed_at.elapsed() < BRIEFLY,
        });
        state.review_queue(&bucket.cache.memory);
        pause = if state.queue.is_empty() { SWEEP } else { QUICK_SWEEP };
        if state.blocks.is_empty() && state.searches.is_empty() {
            state.has_sweeper = false;
            return;
        }
    }
}
