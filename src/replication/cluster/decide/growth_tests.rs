//! Internal topics grow when brokers come.

use super::growth::{Hosts, Target, grow};
use super::isr_tests::{FIRST, TOPIC, partition};
use super::reassignments::{Permissions, Reassignment, alter};
use crate::cluster::decide::placement::CORDONED;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::change::MIN_IN_SYNC;
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{BrokerState, ConfigResource, NO_LEADER, PartitionState, Record};
use crate::cluster::tests::broker;
use crate::types::BrokerId;

const OFFSETS: Target = Target { replicas: 3, min_in_sync: None };
const TRANSACTIONS: Target = Target { replicas: 3, min_in_sync: Some(2) };

struct World {
    image: MetadataImage,
    hosts: Hosts,
    target: Target,
}

impl World {
    /// Broker 1 in rack `a`, with the only replicas of the topic `t`.
    fn new(target: Target, partitions: usize) -> Self {
        let mut world = Self { image: MetadataImage::default(), hosts: Hosts::default(), target };
        world.register(1, "a", |_| {});
        world.apply(&[Record::TopicCreated {
            id: TOPIC,
            name: "t".into(),
            partitions: vec![partition(&[1], &[1]); partitions],
        }]);
        world
    }

    fn apply(&mut self, records: &[Record]) {
        apply(&mut self.image, records, &mut Delta::default()).unwrap();
    }

    fn register(&mut self, id: BrokerId, rack: &str, change: impl FnOnce(&mut BrokerState)) {
        let mut state =
            BrokerState { fenced: false, epoch: self.image.offset(), rack: Some(rack.into()), ..broker(id) };
        state.features.extend([self.target.feature("t")]);
        change(&mut state);
        self.apply(&[Record::BrokerRegistered(state)]);
    }

    /// One step. Returns the first partition's replicas, and the topic's `min.insync.replicas`.
    fn grow(&mut self) -> (Vec<BrokerId>, Option<String>) {
        self.hosts.note(&self.image);
        let records = grow(&self.image, &self.hosts, 1).records;
        self.apply(&records);
        let configs = self.image.configs(&ConfigResource::topic("t"));
        let value = configs.and_then(|configs| configs.get(MIN_IN_SYNC)).map(ToString::to_string);
        (self.image.partition(&FIRST).unwrap().replicas.to_vec(), value)
    }

    fn set_min_in_sync(&mut self, resource: ConfigResource, value: &str) {
        self.apply(&[Record::ConfigChanged { resource, key: MIN_IN_SYNC.into(), value: Some(value.into()) }]);
    }

    fn change(&mut self, change: impl FnOnce(&mut PartitionState)) {
        let mut state = self.image.partition(&FIRST).unwrap().clone();
        change(&mut state);
        state.partition_epoch += 1;
        self.apply(&[Record::PartitionChanged { topic_id: TOPIC, partition: 0, state }]);
    }

    fn all_catch_up(&mut self) {
        self.change(|state| state.isr = state.replicas.clone());
    }

    fn reassign(&mut self, replicas: &[BrokerId]) {
        let wish = Reassignment { topic: "t".into(), partition: 0, replicas: Some(replicas.iter().copied().collect()) };
        let decision = alter(&self.image, &[wish], &Permissions { replication_factor: true, unclean: &|_| false });
        self.apply(&decision.records);
    }
}

fn text(value: &str) -> Option<String> {
    Some(value.to_owned())
}

#[test]
fn the_topics_own_minimum_rises_when_all_replicas_are_there() {
    let mut world = World::new(TRANSACTIONS, 1);
    world.set_min_in_sync(ConfigResource::topic("t"), "1");
    assert_eq!(world.grow(), (vec![1], text("1")));
    world.register(2, "a", |_| {});
    assert_eq!(world.grow(), (vec![1, 2], text("01")));
    world.all_catch_up();
    assert_eq!(world.grow(), (vec![1, 2], text("01")), "two of two would not bear the loss of a broker");
    world.register(3, "a", |_| {});
    world.register(4, "a", |_| {});
    world.change(|state| state.isr.truncate(1));
    assert_eq!(world.grow(), (vec![1, 2, 3], text("01")));
    assert_eq!(world.grow(), (vec![1, 2, 3], text("01")), "only one is in sync");
    world.all_catch_up();
    assert_eq!(world.grow(), (vec![1, 2, 3], text("2")));
    world.set_min_in_sync(ConfigResource::topic("t"), "1");
    assert_eq!(world.grow(), (vec![1, 2, 3], text("1")), "people want it so");
}

#[test]
fn a_topic_that_was_created_without_its_minimum_gets_it_as_it_grows() {
    let mut world = World::new(TRANSACTIONS, 1);
    world.register(2, "a", |_| {});
    world.register(3, "a", |_| {});
    assert_eq!(world.grow(), (vec![1, 2, 3], text("01")));
    world.all_catch_up();
    assert_eq!(world.grow(), (vec![1, 2, 3], text("2")));
}

#[test]
fn the_clusters_minimum_waits_for_the_new_replicas() {
    let mut world = World::new(OFFSETS, 1);
    world.set_min_in_sync(ConfigResource::all_brokers(), "2");
    world.register(2, "a", |_| {});
    assert_eq!(world.grow(), (vec![1, 2], text("01")));
    assert_eq!(world.grow(), (vec![1, 2], text("01")));
    world.all_catch_up();
    assert_eq!(world.grow(), (vec![1, 2], None));
    world.register(3, "a", |_| {});
    assert_eq!(world.grow(), (vec![1, 2, 3], None));
}

#[test]
fn a_minimum_that_settles_lower_leaves_no_eligible_replica() {
    let mut world = World::new(OFFSETS, 1);
    world.register(2, "a", |_| {});
    world.grow();
    world.set_min_in_sync(ConfigResource::topic("t"), "02");
    world.change(|state| state.rare.get_or_insert_default().eligible_leader_replicas.push(2));

    assert_eq!(world.grow(), (vec![1, 2], None));
    let state = world.image.partition(&FIRST).unwrap();
    assert!(state.rare.iter().all(|rare| rare.eligible_leader_replicas.is_empty()), "broker 1 commits alone now");
}

#[test]
fn new_replicas_are_spread_over_racks_and_brokers() {
    let mut world = World::new(OFFSETS, 10);
    for (id, rack) in [(2, "a"), (3, "b"), (4, "b"), (5, "c")] {
        world.register(id, rack, |_| {});
    }
    world.grow();
    let partitions = &world.image.topic("t").unwrap().partitions;
    let count = |id| partitions.iter().filter(|partition| partition.replicas.contains(&id)).count();
    assert_eq!([1, 2, 3, 4, 5].map(count), [10, 0, 5, 5, 10]);
    assert!(partitions.iter().all(|partition| partition.leader == 1 && partition.rare.is_none()));
}

#[test]
fn only_brokers_that_work_get_replicas_and_only_from_a_leader() {
    let mut world = World::new(OFFSETS, 1);
    world.register(2, "a", |state| state.fenced = true);
    world.register(3, "a", |state| state.in_controlled_shutdown = true);
    world.register(4, "a", |state| state.features.extend([(CORDONED.into(), (1, 1))]));
    assert_eq!(world.grow().0, [1]);
    // An older version tells no target, but it can follow.
    world.register(5, "a", |state| state.features.clear());
    world.change(|state| state.leader = NO_LEADER);
    assert_eq!(world.grow().0, [1]);
    world.change(|state| state.leader = 1);
    assert_eq!(world.grow().0, [1, 5]);
}

#[test]
fn a_topic_grows_no_further_than_the_brokers_are_configured() {
    let mut world = World::new(Target { replicas: 1, min_in_sync: None }, 1);
    world.register(2, "a", |_| {});
    assert_eq!(world.grow().0, [1]);
    world.target.replicas = 2;
    world.register(3, "a", |_| {});
    assert_eq!(world.grow().0, [1, 2]);
}

#[test]
fn what_people_reassign_is_left_alone() {
    let mut world = World::new(OFFSETS, 1);
    world.register(2, "a", |_| {});
    world.register(3, "a", |_| {});
    world.reassign(&[1, 3]);
    assert_eq!(world.grow().0, [1, 3], "the reassignment is under way");
    world.change(|state| (state.isr, state.rare) = (state.replicas.clone(), None));
    assert_eq!(world.grow().0, [1, 3, 2]);
    world.all_catch_up();
    world.grow();
    world.reassign(&[1, 2]);
    assert_eq!(world.grow().0, [1, 2], "broker 3 is about to be removed");
    world.register(3, "a", |_| {});
    assert_eq!(world.grow().0, [1, 2, 3], "it was started again");
}
