//! Whether the bucket is this cluster's own.
//!
//! The keeper marks the bucket with small objects, the bases. The quorum records the name of each before it is written.
//! So a base that the metadata does not know is from another history: another cluster, a copied machine, or the time
//! after a backup.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

use super::image::MetadataImage;
use crate::types::BrokerId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseName {
    /// Rises with each claim.
    pub generation: u64,
    /// The metadata offset of its announcement. So it can be compared with a broker's epoch.
    pub round: i64,
    /// The incarnation of the process that writes it.
    pub writer: Uuid,
}

/// What the keeper has last found in the bucket. The order is part of the stored form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    /// Nobody else uses it. Only then is anything deleted.
    #[default]
    Own,
    /// It has our base and another one of the same generation. Both sides upload, because neither deletes.
    Shared,
    /// It has objects of somebody else, and lacks our base.
    Foreign,
    /// Somebody else has claimed it.
    Ousted,
    /// It has no base, but the metadata has archives.
    Missing,
    /// It looks like our own, but see [`Owner::is_restored`].
    Restored,
}

impl Standing {
    /// Whether our segments are safe in the bucket.
    pub fn keeps_segments(self) -> bool {
        matches!(self, Self::Own | Self::Shared | Self::Restored)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub standing: Standing,
    /// The newest base whose PUT has succeeded.
    pub confirmed: Option<BaseName>,
    /// The round of the last claim, or of the first base in an empty bucket. Earlier bases may be in another bucket.
    pub first_round: i64,
    /// The last announced round of each writer. It stands for all earlier ones, because a late PUT can bring a deleted
    /// base back at any time.
    pub writers: BTreeMap<Uuid, i64>,
    /// The cluster has gone on from a backup or a copy, and has not claimed the bucket since. The original may have
    /// uploaded segments after its last base, or may start again.
    pub is_restored: bool,
}

/// The order is part of the stored form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnerChange {
    /// The base may be written from now on.
    Announced(BaseName),
    /// `is_first`: see [`Owner::first_round`].
    Confirmed {
        base: BaseName,
        is_first: bool,
    },
    /// Also written without a change: its commit proves that the keeper has the newest metadata.
    Found(Standing),
    WriterForgotten(Uuid),
    /// The first record after those of a backup.
    Restored,
}

impl Owner {
    pub fn knows(&self, base: &BaseName) -> bool {
        self.writers.get(&base.writer).is_some_and(|last| base.round <= *last)
    }

    pub(crate) fn apply(&mut self, change: &OwnerChange) {
        match *change {
            OwnerChange::Announced(base) => {
                self.writers.insert(base.writer, base.round);
            }
            OwnerChange::Confirmed { base, is_first } => {
                self.confirmed = Some(base);
                if is_first {
                    (self.first_round, self.is_restored) = (base.round, false);
                }
            }
            OwnerChange::Found(standing) => self.standing = standing,
            OwnerChange::WriterForgotten(writer) => {
                self.writers.remove(&writer);
            }
            OwnerChange::Restored => self.is_restored = true,
        }
    }
}

impl MetadataImage {
    pub fn owner(&self) -> &Owner {
        &self.owner
    }

    /// Whether the metadata lets this broker upload. The broker may be a copy. Then the original must find a base of the
    /// copy before it finds a segment, or it would delete that segment. So the base must be newer than the registration.
    pub fn may_use_bucket(&self, id: BrokerId) -> bool {
        let base_and_broker = self.owner.confirmed.zip(self.broker(id));
        self.owner.standing.keeps_segments() && base_and_broker.is_some_and(|(base, broker)| base.round > broker.epoch)
    }

    /// A node uploads only once it has seen a base of this round, or of a later one.
    pub fn least_base_round(&self, id: BrokerId) -> i64 {
        self.broker(id).map_or(0, |broker| broker.epoch).max(self.owner.first_round)
    }
}
