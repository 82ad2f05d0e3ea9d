//! Who leads when brokers come, go and are reassigned.

use std::cell::Cell;

use super::brokers::Newcomer;
use super::elections::{allows_unclean, balance, elect_unclean};
use super::isr_tests::{FIRST, partition, world};
use super::log_ends::LogEnds;
use super::{Decision, brokers};
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::change::{ELR_VERSION, MIN_IN_SYNC};
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{BrokerState, ConfigResource, NO_LEADER, PartitionState, Record};
use crate::cluster::tests::broker;
use crate::types::BrokerId;

fn take<T>(image: &mut MetadataImage, decision: Decision<T>) -> T {
    apply(image, &decision.records, &mut Delta::default()).unwrap();
    decision.reply
}

fn leader_and_isr(image: &MetadataImage) -> (BrokerId, Vec<BrokerId>) {
    let state = image.partition(&FIRST).unwrap();
    (state.leader, state.isr.to_vec())
}

#[test]
fn a_broker_that_stops_is_let_go_once_others_know_that_they_lead() {
    let mut image = world(partition(&[1, 2, 3], &[1, 2, 3]));
    let mut let_go = |id, epoch, others_follow| {
        let decision = brokers::let_go(&image, id, epoch, others_follow);
        let reply = take(&mut image, decision).map_err(|refused| refused.error);
        (reply, image.broker(id).unwrap().fenced, leader_and_isr(&image))
    };
    assert_eq!(let_go(1, 10, false), (Ok(false), false, (2, vec![2, 3])));
    assert_eq!(let_go(1, 10, false), (Ok(false), false, (2, vec![2, 3])));
    assert_eq!(let_go(1, 10, true), (Ok(true), true, (2, vec![2, 3])));
    assert_eq!(let_go(1, 10, false), (Ok(true), true, (2, vec![2, 3])), "fenced already");
    assert_eq!(let_go(3, 30, false), (Ok(true), true, (2, vec![2])), "it leads nothing");
    assert!(let_go(2, 19, false).0.is_err(), "another incarnation");
}

#[test]
fn a_forgotten_broker_leads_nothing_and_may_come_back() {
    for (may_lack_records, in_sync) in [(false, vec![1]), (true, vec![])] {
        let mut image = world(partition(&[1, 2, 3], &[1, 2]));
        let level = Record::FeatureLevelChanged { name: ELR_VERSION.into(), level: 1 };
        let min_in_sync = Record::ConfigChanged {
            resource: ConfigResource::all_brokers(),
            key: MIN_IN_SYNC.into(),
            value: Some("2".into()),
        };
        apply(&mut image, &[level, min_in_sync], &mut Delta::default()).unwrap();
        for id in [2, 1] {
            let decision = brokers::unregister(&image, id);
            take(&mut image, decision).unwrap();
            assert!(image.broker(id).is_none());
        }
        assert_eq!(leader_and_isr(&image), (NO_LEADER, vec![]));
        let unknown = brokers::unregister(&image, 1).reply.unwrap_err();
        assert_eq!(unknown.to_string(), "Broker ID 1 is not currently registered");
        let supports_elr = BrokerState { features: [(ELR_VERSION.into(), (0, 1))].into(), ..broker(1) };
        let decision = brokers::admit(&image, &supports_elr, Newcomer { may_lack_records, ..Newcomer::default() });
        let epoch = take(&mut image, decision).unwrap();
        let decision = brokers::unfence(&image, 1, epoch);
        take(&mut image, decision);
        assert_eq!(leader_and_isr(&image).1, in_sync);
    }
}

#[test]
fn a_new_incarnation_is_in_sync_only_where_nobody_else_is() {
    for registers in [brokers::register, brokers::register_own] {
        let mut image = world(partition(&[1, 2, 3], &[1, 2]));
        let decision = registers(&image, &broker(1));
        take(&mut image, decision).unwrap();
        assert_eq!(leader_and_isr(&image), (2, vec![2]));
        let decision = registers(&image, &broker(2));
        let epoch = take(&mut image, decision).unwrap();
        let decision = brokers::unfence(&image, 2, epoch);
        take(&mut image, decision);
        assert_eq!(leader_and_isr(&image), (2, vec![2]));
        assert_eq!(image.partition(&FIRST).unwrap().leader_epoch, 8, "its records may have changed");
    }
}

#[test]
fn only_topics_that_allow_it_are_led_by_a_replica_that_may_lack_records() {
    let mut image = world(partition(&[1, 2, 3], &[1]));
    let decision = brokers::fence(&image, 1, 10);
    take(&mut image, decision);
    assert_eq!(leader_and_isr(&image), (NO_LEADER, vec![1]));
    let default = Cell::new(false);
    let allows = |image: &MetadataImage| allows_unclean(image, image.topic("t").unwrap(), 4, default.get());
    let mut set = |resource, value: Option<&str>| {
        let key = "unclean.leader.election.enable".into();
        let record = Record::ConfigChanged { resource, key, value: value.map(Into::into) };
        apply(&mut image, &[record], &mut Delta::default()).unwrap();
        allows(&image)
    };
    assert!(set(ConfigResource::all_brokers(), Some("true")));
    assert!(!set(ConfigResource::topic("t"), Some("false")));
    assert!(set(ConfigResource::topic("t"), None));
    assert!(!set(ConfigResource::all_brokers(), None));
    default.set(true);
    assert!(allows(&image));
    assert_eq!(elect_unclean(&image, &LogEnds::default(), |_| false, 9).reply, 0);
    assert_eq!(elect_unclean(&image, &LogEnds::default(), |_| true, 0).reply, 0);
    let decision = elect_unclean(&image, &LogEnds::default(), |_| true, 9);
    assert_eq!(take(&mut image, decision), 1);
    assert_eq!(leader_and_isr(&image), (2, vec![2]));
    assert!(image.partition(&FIRST).unwrap().recovering);
    assert_eq!(elect_unclean(&image, &LogEnds::default(), |_| true, 9).reply, 0);
}

#[test]
fn preferred_replicas_lead_again_if_they_are_in_sync() {
    let mut image = world(PartitionState { leader: 2, ..partition(&[1, 2], &[2]) });
    assert_eq!(balance(&image, 9).reply, 0, "1 lacks records");
    let state = PartitionState { leader: 2, ..partition(&[1, 2], &[2, 1]) };
    let changed = Record::PartitionChanged { topic_id: FIRST.topic_id, partition: 0, state };
    apply(&mut image, &[changed], &mut Delta::default()).unwrap();
    let decision = balance(&image, 9);
    assert_eq!(take(&mut image, decision), 1);
    assert_eq!(leader_and_isr(&image), (1, vec![2, 1]));
    assert_eq!(balance(&image, 9).reply, 0);
}
