//! Each node looks for every new base with its own URL, which may differ from the keeper's. One look is not enough: the
//! next keeper may use a copy of the bucket.

use tokio::time::{Instant, sleep};

use super::{Duty, Keeper, TICK, bases};
use crate::bucket::{Bucket, BucketError, Sight};
use crate::cluster::MetadataImage;
use crate::cluster::metadata::archive::ARCHIVES_SINCE;
use crate::cluster::metadata::owner::BaseName;
use crate::types::BrokerId;

pub fn may_upload(bucket: &Bucket, image: &MetadataImage, id: BrokerId) -> bool {
    image.may_use_bucket(id) && has_recent_base(bucket, image, id)
}

fn has_recent_base(bucket: &Bucket, image: &MetadataImage, id: BrokerId) -> bool {
    bucket.sight.lock().allows_upload(image.least_base_round(id))
}

impl Keeper {
    pub(super) async fn watch_own_url(&self) {
        let mut last: Option<(BaseName, Instant)> = None;
        loop {
            let image = self.cluster.image();
            self.note_wait(&image);
            if !image.owner().standing.keeps_segments() {
                self.failures.note(Duty::Sight, None);
            } else if let Some(base) = image.owner().confirmed
                && *self.bucket.sight.lock() != (Sight::Has { round: base.round })
                && last.is_none_or(|(tried, at)| tried != base || at.elapsed() >= self.retry_pause())
            {
                self.look_for(base).await;
                last = Some((base, Instant::now()));
            }
            sleep(TICK).await;
        }
    }

    fn note_wait(&self, image: &MetadataImage) {
        let id = self.cluster.node_id();
        let is_due = image.format_version() >= ARCHIVES_SINCE && image.owner().standing.keeps_segments();
        let waits = is_due && image.broker(id).is_some() && !image.may_use_bucket(id);
        let mut since = self.waits_since.lock();
        *since = waits.then(|| since.unwrap_or_else(Instant::now));
    }

    async fn look_for(&self, base: BaseName) {
        let found = self.bucket.objects().get(&bases::key(&base), 0..1).await;
        let is_replaced = matches!(found, Err(BucketError::Missing { .. })) && self.is_replaced(base).await;
        let mut sight = self.bucket.sight.lock();
        let mut failure = None;
        match found {
            Ok(_) | Err(BucketError::Damaged { .. }) => *sight = Sight::Has { round: base.round },
            Err(BucketError::Missing { .. }) if !is_replaced => *sight = Sight::Lacks,
            Err(BucketError::Missing { .. }) => {}
            Err(error) => {
                if *sight == Sight::NotLooked {
                    *sight = Sight::NoAnswer;
                }
                failure = Some(error.into());
            }
        }
        drop(sight);

        // Without an answer, an earlier base still counts.
        let may_go_on = has_recent_base(&self.bucket, &self.cluster.image(), self.cluster.node_id());
        self.failures.note(Duty::Sight, failure.as_ref().filter(|_| !may_go_on));
    }

    /// Whether the keeper may have deleted this base because it has written a later one. This node's metadata may lag, so
    /// a node that uploads also asks the bucket before it stops.
    async fn is_replaced(&self, base: BaseName) -> bool {
        let has_seen_one = matches!(*self.bucket.sight.lock(), Sight::Has { .. });
        let is_later = |other: &BaseName| other.writer == base.writer && other.round > base.round;
        let lists_later = has_seen_one && bases::list(&self.bucket).await.is_ok_and(|all| all.iter().any(is_later));
        lists_later || self.cluster.image().owner().confirmed != Some(base)
    }
}
