//! Which brokers are starting: they have just registered. Such a broker may have the longest log of a partition, so an
//! automatic unclean election waits until it has told what it has.

use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

use crate::cluster::decide::log_ends::LogEnds;
use crate::cluster::{MetadataImage, Topic};
use crate::types::BrokerId;

/// A broker can fail before it has told anything.
const PATIENCE: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
struct Registration {
    epoch: i64,
    /// `None` once it is not starting any more.
    seen_at: Option<Instant>,
    was_active: bool,
}

#[derive(Clone)]
pub(super) struct Starts(BTreeMap<BrokerId, Registration>);

impl Starts {
    /// A fenced broker of the first image may have been down for long.
    pub fn new(image: &MetadataImage) -> Self {
        let started = |epoch| Registration { epoch, seen_at: None, was_active: true };
        Self(image.brokers().map(|broker| (broker.id, started(broker.epoch))).collect())
    }

    pub fn note(&mut self, image: &MetadataImage) {
        let mut noted = BTreeMap::new();
        for broker in image.brokers() {
            let known = self.0.get(&broker.id).filter(|known| known.epoch == broker.epoch);
            let seen_at = known.map_or_else(|| Some(Instant::now()), |known| known.seen_at);
            let was_active = !broker.fenced || known.is_some_and(|known| known.was_active);
            let has_left = was_active && broker.fenced;
            let seen_at = seen_at.filter(|at| !has_left && at.elapsed() < PATIENCE);
            noted.insert(broker.id, Registration { epoch: broker.epoch, seen_at, was_active });
        }
        self.0 = noted;
    }

    pub fn has_any(&self) -> bool {
        self.0.values().any(|known| known.seen_at.is_some())
    }

    /// Whether a starting broker has not told yet what it has of one of the topic's partitions without a leader.
    /// `image` may be newer than the noted one.
    pub fn concern(&self, image: &MetadataImage, ends: &LogEnds, topic: &Topic) -> bool {
        let is_starting = |id: &BrokerId| {
            let Some(broker) = image.broker(*id) else { return false };
            self.0.get(id).is_none_or(|known| known.epoch != broker.epoch || known.seen_at.is_some())
        };
        topic
            .partitions_by_id()
            .any(|(id, state)| !state.has_leader() && ends.silent(image, &id).iter().any(is_starting))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::NO_LEADER;
    use crate::cluster::fixtures::broker;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::delta::Delta;
    use crate::cluster::metadata::record::{BrokerState, PartitionState, Record};
    use uuid::Uuid;

    fn register(image: &mut MetadataImage, epoch: i64, fenced: bool) {
        let record = Record::BrokerRegistered(BrokerState { epoch, fenced, ..broker(1) });
        apply(image, &[record], &mut Delta::default()).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_is_awaited_from_its_registration_until_it_has_left_or_the_time_is_over() {
        let mut image = MetadataImage::default();
        register(&mut image, 1, true);
        let state = PartitionState { leader: NO_LEADER, ..PartitionState::new([1].into(), [1].into()).unwrap() };
        let created = Record::TopicCreated { id: Uuid::from_u128(7), name: "t".into(), partitions: vec![state] };
        apply(&mut image, &[created], &mut Delta::default()).unwrap();
        let waits = |starts: &Starts, image: &MetadataImage| {
            starts.concern(image, &LogEnds::default(), image.topic("t").unwrap())
        };

        let mut starts = Starts::new(&image);
        assert!(!waits(&starts, &image));
        register(&mut image, 2, true);
        assert!(waits(&starts, &image), "also before it is noted");

        for (fenced, is_awaited) in [(true, true), (false, true), (true, false)] {
            register(&mut image, 2, fenced);
            starts.note(&image);
            assert_eq!(waits(&starts, &image), is_awaited);
        }

        register(&mut image, 3, true);
        starts.note(&image);
        tokio::time::advance(PATIENCE).await;
        starts.note(&image);
        assert!(!waits(&starts, &image) && !starts.has_any());
    }
}
