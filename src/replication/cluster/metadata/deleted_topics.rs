//! The ids of the topics that were deleted last.
//!
//! A topic that the metadata does not know need not be deleted: the metadata may come from a snapshot of a disk, and be
//! older than the topic. So records of an unknown topic are removed only if its id is here.

use imbl::{OrdSet, Vector};
use uuid::Uuid;

use super::image::MetadataImage;

/// At most 1 MiB in a snapshot. What is left of an earlier topic stays until a person removes it.
const MOST_IDS: usize = 60_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeletedTopics {
    oldest_first: Vector<Uuid>,
    ids: OrdSet<Uuid>,
}

impl DeletedTopics {
    pub fn add(&mut self, id: Uuid) {
        if self.ids.insert(id).is_none() {
            self.oldest_first.push_back(id);
        }
        if self.oldest_first.len() > MOST_IDS
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.ids.remove(&oldest);
        }
    }

    pub fn to_vec(&self) -> Vec<Uuid> {
        self.oldest_first.iter().copied().collect()
    }
}

impl MetadataImage {
    /// Whether this metadata has seen the topic's deletion. Older formats do not remember that, so there each unknown
    /// topic counts as deleted.
    pub fn was_deleted(&self, topic_id: &Uuid) -> bool {
        self.topic_by_id(topic_id).is_none() && (!self.verifies_drops() || self.deleted_topics.ids.contains(topic_id))
    }
}

#[cfg(test)]
mod tests {
    use super::super::format::FEATURE;
    use super::*;

    #[test]
    fn a_snapshot_has_the_newest_ids_in_their_order() {
        let id = |number: usize| Uuid::from_u128(u128::MAX - number as u128);
        let mut image = MetadataImage::default();
        image.features.insert(FEATURE.into(), 7);
        (0..MOST_IDS).for_each(|number| image.deleted_topics.add(id(number)));

        let mut read = MetadataImage::from_bytes(&image.to_bytes().unwrap()).unwrap();
        read.deleted_topics.add(id(MOST_IDS));

        let answers = [0, 1, MOST_IDS, MOST_IDS + 1].map(|number| read.was_deleted(&id(number)));
        assert_eq!(answers, [false, true, true, false]);
    }
}
