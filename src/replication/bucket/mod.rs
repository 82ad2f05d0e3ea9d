//! Segments in a bucket: their format, how they are found, and reading ahead. See `archive/README.md`.
//!
//! This room knows no leaders, and batches and producers are only bytes to it.

pub mod cache;
pub mod cloud;
mod footers;
pub mod inventory;
pub mod objects;
mod retrying;
pub mod segment;
#[cfg(test)]
mod tests;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;

pub use objects::{BucketError, Objects};

use crate::config::BrokerConfig;
use crate::types::TopicIdPartition;
use crate::types::budget::Budget;
use crate::types::crc::crc32c;
use cache::Cache;
use footers::Footers;
use segment::{Block, Earlier, Footer, Link, Page, Segment};

/// Nobody writes this key.
const NO_OBJECT: &str = "probes/none";

/// Whether this node has found the cluster's newest base with its own URL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sight {
    #[default]
    NotLooked,
    NoAnswer,
    Has {
        round: i64,
    },
    Lacks,
}

impl Sight {
    /// Eviction needs no answer, so that a restart during an outage does not fill the disk. But it waits for the first
    /// look: if the bucket is empty, the disks have the last copy.
    pub fn allows_eviction(self) -> bool {
        matches!(self, Self::Has { .. } | Self::NoAnswer)
    }

    pub fn allows_upload(self, least_round: i64) -> bool {
        matches!(self, Self::Has { round } if round >= least_round)
    }
}

pub struct Bucket {
    objects: Arc<dyn Objects>,
    cluster_id: Arc<str>,
    config: Arc<ArcSwap<BrokerConfig>>,
    footers: Arc<Footers>,
    cache: Cache,
    /// For segments between their first batch and the end of their upload.
    pub upload_memory: Budget,
    /// The keeper sets it.
    pub sight: Mutex<Sight>,
}

impl Bucket {
    pub fn new(objects: Arc<dyn Objects>, cluster_id: Arc<str>, config: Arc<ArcSwap<BrokerConfig>>) -> Arc<Self> {
        let eighth_bytes = usize::try_from(config.load().bucket_memory_bytes / 8).unwrap_or(0);
        let (footers, cache) = (Arc::new(Footers::new(eighth_bytes)), Cache::new(4 * eighth_bytes));
        Arc::new(Self {
            objects,
            cluster_id,
            config,
            footers,
            cache,
            sight: Mutex::default(),
            upload_memory: Budget::new(3 * eighth_bytes),
        })
    }

    /// The same bucket with the same footers and memory, but it repeats failed requests. Not for consumers.
    pub fn retrying(&self) -> Self {
        Self {
            objects: Arc::new(retrying::Retrying(Arc::clone(&self.objects))),
            cluster_id: Arc::clone(&self.cluster_id),
            config: Arc::clone(&self.config),
            footers: Arc::clone(&self.footers),
            cache: Cache::new(0),
            sight: Mutex::default(),
            upload_memory: self.upload_memory.clone(),
        }
    }

    pub fn objects(&self) -> &Arc<dyn Objects> {
        &self.objects
    }

    pub fn cluster_id(&self) -> &Arc<str> {
        &self.cluster_id
    }

    /// Stores what [`Footer::seal`] has returned.
    pub async fn upload(&self, segment: &Segment, footer: Footer, parts: Vec<Bytes>) -> Result<(), BucketError> {
        self.objects.put(&segment.key(footer.id), parts).await?;
        // The next segment needs it.
        let _ = self.footers.cell(footer.id, segment).set(Arc::new(footer));
        Ok(())
    }

    /// Whether the bucket can say that an object does not exist.
    pub async fn answers(&self) -> bool {
        !matches!(self.objects.get(NO_OBJECT, 0..1).await, Err(BucketError::Unavailable(_)))
    }

    /// From memory, if it was used lately.
    pub async fn footer(&self, id: TopicIdPartition, segment: &Segment) -> Result<Arc<Footer>, BucketError> {
        // A hole has the random number of the lost segment, whose footer may still be in memory.
        if segment.is_hole() {
            return Err(BucketError::Missing { key: segment.key(id) });
        }
        let cell = self.footers.cell(id, segment);
        cell.get_or_try_init(|| async { self.download_footer(id, segment).await.map(Arc::new) }).await.cloned()
    }

    /// Always from the bucket.
    pub async fn download_footer(&self, id: TopicIdPartition, segment: &Segment) -> Result<Footer, BucketError> {
        if segment.is_hole() {
            return Err(BucketError::Missing { key: segment.key(id) });
        }
        Footer::decode(id, segment, &self.objects.get(&segment.key(id), segment.footer_range()).await?)
    }

    /// Always from the bucket.
    pub async fn block(&self, id: TopicIdPartition, segment: &Segment, block: &Block) -> Result<Bytes, BucketError> {
        let batches = self.objects.get(&segment.key(id), block.range()).await?;
        if crc32c(&batches) != block.crc {
            let (first, last) = (block.base_offset, block.end_offset - 1);
            return Err(segment.damaged(id, format!("offsets {first} to {last} have a wrong checksum")));
        }
        Ok(batches)
    }

    /// The segments before this one: at least those that end above `from_offset`.
    pub async fn earlier(&self, id: TopicIdPartition, link: &Link, from_offset: i64) -> Result<Earlier, BucketError> {
        let (mut earlier, previous) = self.list_in_footer(id, link, from_offset).await?;
        if let Some(previous) = previous {
            earlier.push(previous);
        }
        Ok(earlier)
    }

    /// If the footer is lost, returns the list of the previous segment, and that segment.
    async fn list_in_footer(
        &self,
        id: TopicIdPartition,
        link: &Link,
        from_offset: i64,
    ) -> Result<(Earlier, Option<Segment>), BucketError> {
        let Some(previous) = link.previous.filter(|previous| previous.end_offset > from_offset) else {
            return Ok((Earlier::default(), None));
        };
        match self.footer(id, &link.segment).await {
            Ok(footer) => Ok((footer.earlier.clone(), None)),
            Err(error) if !error.is_loss() => Err(error),
            Err(_) if previous.base_offset <= from_offset => Ok((Earlier::default(), Some(previous))),
            Err(_) => Ok((self.footer(id, &previous).await?.earlier.clone(), Some(previous))),
        }
    }

    /// At least those segments of a page that end above `from_offset`, which must not lie in an earlier page. The list
    /// is whole, or this fails: retention and the garbage collector delete what it leaves out.
    async fn segments_of_page(
        &self,
        id: TopicIdPartition,
        page: &Page,
        from_offset: i64,
    ) -> Result<Vec<Segment>, BucketError> {
        let (earlier, previous) = self.list_in_footer(id, &page.last, from_offset).await?;

        // That footer is from before a rebuild, so its pages may name replaced objects.
        let has_other_pages = earlier.pages.iter().any(|other| other.last.segment.end_offset > from_offset);
        // A rebuild gives most of its objects only a short list.
        let first = earlier.segments.iter().chain(&previous).find(|segment| segment.end_offset > from_offset);
        let is_short = first.is_some_and(|first| first.base_offset > from_offset);
        if previous.is_some() && (has_other_pages || is_short) {
            return Err(page.last.segment.damaged(id, "it is lost, and no other footer names the earlier objects"));
        }
        Ok(earlier.segments.into_iter().chain(previous).chain([page.last.segment]).collect())
    }

    /// All segments up to `newest` that end above `from_offset`, the oldest first.
    pub async fn segments(
        &self,
        id: TopicIdPartition,
        newest: &Link,
        from_offset: i64,
    ) -> Result<Vec<Segment>, BucketError> {
        let earlier = self.earlier(id, newest, from_offset).await?;
        let mut segments = Vec::new();
        for (page, from_offset) in earlier.pages_from(from_offset) {
            segments.extend(self.segments_of_page(id, page, from_offset).await?);
        }
        segments.extend(earlier.segments);
        segments.push(newest.segment);
        segments.retain(|segment| segment.end_offset > from_offset);
        Ok(segments)
    }

    /// The oldest segment that ends above `from_offset`, and is wanted. To skip a page, `is_wanted` is asked about its
    /// last segment, with the largest timestamp of all. So it must not prefer earlier ends or times.
    pub async fn find(
        &self,
        id: TopicIdPartition,
        newest: &Link,
        from_offset: i64,
        is_wanted: impl Fn(&Segment) -> bool,
    ) -> Result<Option<Segment>, BucketError> {
        let fits = |segment: &Segment| segment.end_offset > from_offset && is_wanted(segment);
        let earlier = self.earlier(id, newest, from_offset).await?;
        for (page, from_offset) in earlier.pages_from(from_offset) {
            if fits(&Segment { max_timestamp_ms: page.max_timestamp_ms, ..page.last.segment })
                && let Some(found) = self.segments_of_page(id, page, from_offset).await?.into_iter().find(fits)
            {
                return Ok(Some(found));
            }
        }
        Ok(earlier.segments.into_iter().chain([newest.segment]).find(fits))
    }
}
