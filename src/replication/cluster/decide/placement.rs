//! Which brokers can get new replicas. [`crate::types::placement`] chooses among them.

use std::collections::BTreeSet;
use std::path::Path;

use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{BrokerState, ConfigResource, ResourceKind};
use crate::types::BrokerId;
use crate::types::placement::UsableBroker;

/// Every registered broker, also those in controlled shutdown, as in Kafka. Leaves out brokers with only cordoned log directories (KIP-1066),
/// and those that are being removed.
pub fn usable_brokers(image: &MetadataImage) -> Vec<UsableBroker> {
    image
        .brokers()
        .filter(|broker| !is_cordoned(image, broker) && image.node_mark(broker.id).is_none())
        .map(|broker| UsableBroker { id: broker.id, rack: broker.rack.clone(), fenced: broker.fenced })
        .collect()
}

/// Leaves out nearly full brokers, as long as the others can hold all replicas on as many racks.
pub fn with_room(mut brokers: Vec<UsableBroker>, nearly_full: &[BrokerId], replicas: usize) -> Vec<UsableBroker> {
    let spread = |brokers: &[UsableBroker]| {
        let running = brokers.iter().filter(|broker| !broker.fenced);
        let racks: BTreeSet<_> = running.clone().map(|broker| &broker.rack).collect();
        [brokers.len(), running.count(), racks.len()].map(|count| count.min(replicas))
    };

    // If all are nearly full, to leave some out would only fill the others faster.
    if brokers.iter().all(|broker| broker.fenced || nearly_full.contains(&broker.id)) {
        return brokers;
    }
    for id in nearly_full {
        let others: Vec<_> = brokers.iter().filter(|broker| broker.id != *id).cloned().collect();
        if spread(&others) == spread(&brokers) {
            brokers = others;
        }
    }
    brokers
}

/// A feature that a broker has if its properties file cordons all its log directories. So old nodes can read its registration, too.
pub const CORDONED: &str = "ottla.cordoned";

/// Whether every log directory of the broker is cordoned: by the dynamic configuration, or else by its properties file. The broker has checked that each entry is one
/// of them.
pub fn is_cordoned(image: &MetadataImage, broker: &BrokerState) -> bool {
    let configs = image.configs(&ConfigResource::new(ResourceKind::Broker, broker.id.to_string()));
    let Some(cordoned) = configs.and_then(|configs| configs.get("cordoned.log.dirs")) else {
        return broker.features.contains_key(CORDONED);
    };
    let dirs = cordoned.split(',').map(|dir| Path::new(dir.trim())).filter(|dir| !dir.as_os_str().is_empty());
    let dirs: BTreeSet<&Path> = dirs.collect();
    // Old brokers do not say how many they have.
    dirs.contains(Path::new("*")) || (!broker.log_dirs.is_empty() && dirs.len() >= broker.log_dirs.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::delta::Delta;
    use crate::cluster::metadata::record::Record;

    #[test]
    fn nearly_full_brokers_get_only_what_needs_them() {
        let ids = |nearly_full: &[BrokerId], replicas| {
            let broker = |(id, rack): (BrokerId, &str)| UsableBroker { id, rack: Some(rack.into()), fenced: false };
            let brokers = (1..).zip(["a", "a", "b"]).map(broker).collect();
            with_room(brokers, nearly_full, replicas).iter().map(|broker| broker.id).collect::<Vec<_>>()
        };
        assert_eq!(ids(&[1], 2), [2, 3]);
        assert_eq!(ids(&[3], 1), [1, 2]);
        assert_eq!(ids(&[3], 2), [1, 2, 3], "it is the only one in its rack");
        assert_eq!(ids(&[1], 3), [1, 2, 3]);
        assert_eq!(ids(&[1, 2, 3], 1), [1, 2, 3]);
    }

    #[test]
    fn brokers_with_only_cordoned_directories_get_nothing() {
        let (mut image, id) = (MetadataImage::default(), 1);
        let mut usable_after = |record| {
            crate::cluster::metadata::apply::apply(&mut image, &[record], &mut Delta::default()).unwrap();
            !usable_brokers(&image).is_empty()
        };
        let dynamic = |value: Option<&str>| Record::ConfigChanged {
            resource: ConfigResource::broker(id),
            key: "cordoned.log.dirs".into(),
            value: value.map(Into::into),
        };
        let mut state = crate::cluster::tests::broker(id);
        assert!(usable_after(Record::BrokerRegistered(state.clone())));
        assert!(!usable_after(dynamic(Some("*"))));
        state.features.insert(CORDONED.into(), (1, 1));
        assert!(!usable_after(Record::BrokerRegistered(state)));
        assert!(usable_after(dynamic(Some(""))), "it overrides the properties file");
        assert!(!usable_after(dynamic(None)));
    }
}
