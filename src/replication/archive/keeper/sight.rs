//! Each node looks for the newest base with its own URL, which may differ from the keeper's.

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
                && !has_recent_base(&self.bucket, &image, self.cluster.node_id())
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
        let is_newest = self.cluster.image().owner().confirmed == Some(base);
        let mut sight = self.bucket.sight.lock();
        let mut failure = None;
        match found {
            Ok(_) | Err(BucketError::Damaged { .. }) => *sight = Sight::Has { round: base.round },
            Err(BucketError::Missing { .. }) if is_newest => *sight = Sight::Lacks,
            Err(BucketError::Missing { .. }) => {}
            Err(error) => {
                if *sight == Sight::NotLooked {
                    *sight = Sight::NoAnswer;
                }
                failure = Some(error.into());
            }
        }
        self.failures.note(Duty::Sight, failure.as_ref());
    }
}
