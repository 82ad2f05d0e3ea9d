//! Which brokers were fenced a moment ago. Some clients must hear of a broker's end later than of its partitions' new leaders.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

use super::delta::Delta;
use super::image::MetadataImage;
use crate::types::BrokerId;

/// When each fenced broker was fenced, as far as this node has seen it.
#[derive(Default)]
pub(crate) struct Departed(Mutex<HashMap<BrokerId, Instant>>);

impl Departed {
    /// Takes note of a new image. Must be called before anybody sees it.
    pub(crate) fn note(&self, before: &MetadataImage, after: &MetadataImage, delta: &Delta) {
        for id in &delta.brokers {
            let lived = before.broker(*id).is_some_and(|broker| !broker.fenced);
            match after.broker(*id) {
                Some(broker) if broker.fenced && lived => {
                    self.0.lock().insert(*id, Instant::now());
                }
                Some(broker) if broker.fenced => {}
                Some(_) | None => {
                    self.0.lock().remove(id);
                }
            }
        }
    }

    /// Whether the broker is fenced, and was not so long ago.
    pub(crate) fn within(&self, id: BrokerId, time: Duration) -> bool {
        self.0.lock().get(&id).is_some_and(|since| since.elapsed() < time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::record::{BrokerState, BrokerStatus, Record};
    use std::collections::BTreeMap;
    use uuid::Uuid;

    const MOMENT: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn a_fenced_broker_departs_for_a_while() {
        let (departed, mut image) = (Departed::default(), MetadataImage::default());
        let mut change = |record: Record| {
            let (before, mut delta) = (image.clone(), Delta::default());
            apply(&mut image, &[record], &mut delta).expect("apply");
            departed.note(&before, &image, &delta);
        };
        let broker = BrokerState {
            id: 3,
            epoch: 1,
            incarnation_id: Uuid::nil(),
            endpoints: Vec::new(),
            rack: None,
            features: BTreeMap::new(),
            fenced: true,
            in_controlled_shutdown: false,
            log_dirs: Vec::new(),
        };
        change(Record::BrokerRegistered(broker.clone()));
        assert!(!departed.within(3, MOMENT), "it has never lived");
        change(Record::BrokerRegistered(BrokerState { fenced: false, ..broker.clone() }));
        assert!(!departed.within(3, MOMENT), "it lives");
        change(Record::BrokerTurned { id: 3, epoch: 1, to: BrokerStatus::Fenced });
        assert!(departed.within(3, MOMENT));
        tokio::time::advance(MOMENT).await;
        assert!(!departed.within(3, MOMENT), "long ago");
        assert!(departed.within(3, 2 * MOMENT));
        change(Record::BrokerRegistered(BrokerState { fenced: false, ..broker }));
        assert!(!departed.within(3, 2 * MOMENT), "it is back");
    }
}
