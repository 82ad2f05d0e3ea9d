//! Eligible leader replicas (KIP-966).

use std::sync::Arc;

use super::configs::{ConfigChange, ConfigOp, incremental_alter};
use super::features::{FeatureUpdate, Knowledge, UpgradeType, before_elr, update};
use super::isr::{IsrChange, change, disqualify};
use super::isr_tests::{FIRST, partition, world};
use super::{Decision, brokers};
use crate::cluster::decide::brokers::{Newcomer, admit};
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::change::ELR_VERSION;
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{BrokerState, ConfigResource, PartitionState, Record};
use crate::cluster::tests::{AnyConfig, broker};
use crate::types::BrokerId;

fn take<T>(image: &mut MetadataImage, decision: Decision<T>) -> T {
    apply(image, &decision.records, &mut Delta::default()).unwrap();
    decision.reply
}

fn set_elr(image: &mut MetadataImage, level: i16, min_in_sync: i32) {
    let upgrade_type = if level > 0 { UpgradeType::Upgrade } else { UpgradeType::SafeDowngrade };
    let updates = [FeatureUpdate { name: ELR_VERSION.into(), level, upgrade_type }];
    let supported = [(Arc::from(ELR_VERSION), (0, 1))].into();
    let leader = Knowledge { node_id: 1, supported, min_in_sync, controllers: Vec::new() };
    let decision = update(image, &leader, &updates, false);
    take(image, decision).unwrap();
}

/// Three replicas, of which two must be in sync.
fn cluster() -> MetadataImage {
    let mut image = world(partition(&[1, 2, 3], &[1, 2, 3]));
    for id in 1..=4 {
        let features = [(Arc::from(ELR_VERSION), (0, 1))].into();
        let state = BrokerState { fenced: false, epoch: i64::from(id) * 10, features, ..broker(id) };
        apply(&mut image, &[Record::BrokerRegistered(state)], &mut Delta::default()).unwrap();
    }
    set_elr(&mut image, 1, 2);
    image
}

fn fence(image: &mut MetadataImage, id: BrokerId) {
    let epoch = image.broker(id).unwrap().epoch;
    let decision = brokers::fence(image, id, epoch);
    assert!(take(image, decision));
}

fn comes_back(image: &mut MetadataImage, id: BrokerId, may_lack_records: bool) {
    let features = [(Arc::from(ELR_VERSION), (0, 1))].into();
    let state = BrokerState { features, ..broker(id) };
    let decision = admit(image, &state, Newcomer { is_own: true, may_lack_records, ..Newcomer::default() });
    take(image, decision).unwrap();
}

/// Leader, ISR, eligible replicas, and the last known leader.
fn state(image: &MetadataImage) -> (BrokerId, Vec<BrokerId>, Vec<BrokerId>, Vec<BrokerId>) {
    let PartitionState { leader, isr, rare, .. } = image.partition(&FIRST).unwrap().clone();
    let rare = rare.map(|rare| *rare).unwrap_or_default();
    (leader, isr.to_vec(), rare.eligible_leader_replicas.to_vec(), rare.last_known_elr.to_vec())
}

#[test]
fn a_partition_waits_for_a_stopped_leader_that_has_disqualified_the_others() {
    let mut image = cluster();
    fence(&mut image, 3);
    fence(&mut image, 2);
    let lagging = [(FIRST, [2].into_iter().collect())];
    assert!(disqualify(&image, 4, 40, &lagging).records.is_empty(), "only the leader knows who lags");

    let decision = disqualify(&image, 1, 10, &lagging);
    take(&mut image, decision).unwrap();
    fence(&mut image, 1);
    comes_back(&mut image, 2, false);
    assert_eq!(state(&image), (-1, vec![], vec![1], vec![1]));

    comes_back(&mut image, 1, false);
    assert_eq!(state(&image), (1, vec![1], vec![], vec![]));
}

#[test]
fn replicas_that_leave_a_small_isr_stay_eligible() {
    let mut image = cluster();
    fence(&mut image, 1);
    assert_eq!(state(&image), (2, vec![2, 3], vec![], vec![]), "two are enough");
    fence(&mut image, 2);
    assert_eq!(state(&image), (3, vec![3], vec![2], vec![]));
    fence(&mut image, 3);
    assert_eq!(state(&image), (-1, vec![], vec![2, 3], vec![3]));
    comes_back(&mut image, 1, false);
    assert_eq!(state(&image).0, -1, "it lacks records");
    comes_back(&mut image, 2, false);
    assert_eq!(state(&image), (2, vec![2], vec![3], vec![]));
    assert!(!image.partition(&FIRST).unwrap().recovering);
    let PartitionState { leader_epoch, partition_epoch, .. } = *image.partition(&FIRST).unwrap();
    let isr = [(2, -1), (1, -1)].into_iter().collect();
    let wish = IsrChange { id: FIRST, leader_epoch, partition_epoch, isr, recovered: true };
    let epoch = image.broker(2).unwrap().epoch;
    let decision = change(&image, 2, epoch, &[wish]);
    assert_eq!(take(&mut image, decision).unwrap(), [Ok(())]);
    assert_eq!(state(&image), (2, vec![2, 1], vec![], vec![]));
}

#[test]
fn a_machine_that_stopped_without_warning_is_not_eligible_unless_it_led_last() {
    let mut image = cluster();
    for id in [1, 2, 3] {
        fence(&mut image, id);
    }
    comes_back(&mut image, 2, true);
    assert_eq!(state(&image), (-1, vec![], vec![3], vec![3]));
    comes_back(&mut image, 3, true);
    assert_eq!(state(&image), (3, vec![3], vec![], vec![]), "nobody has more");
    assert!(image.partition(&FIRST).unwrap().recovering);
}

#[test]
fn nobody_is_eligible_once_fewer_replicas_are_enough_or_the_feature_is_off() {
    let set = |image: &MetadataImage, resource: ConfigResource, value: Option<&str>| {
        let op = if value.is_some() { ConfigOp::Set } else { ConfigOp::Delete };
        let changes = [("min.insync.replicas".into(), ConfigChange { op, value: value.map(Into::into) })].into();
        incremental_alter(image, &AnyConfig, &[(resource, changes)], false)
    };
    let mut image = cluster();
    for id in [1, 2] {
        fence(&mut image, id);
    }
    let decision = set(&image, ConfigResource::topic("t"), Some("1"));
    take(&mut image, decision);
    assert_eq!(state(&image), (3, vec![3], vec![], vec![]));
    fence(&mut image, 3);
    let decision = set(&image, ConfigResource::all_brokers(), Some("3"));
    take(&mut image, decision);
    assert_eq!(state(&image), (-1, vec![], vec![3], vec![3]), "it still has all records");
    for (resource, value, message) in [
        (
            ConfigResource::broker(1),
            Some("1"),
            "Broker-level min.insync.replicas cannot be altered while ELR is enabled.",
        ),
        (
            ConfigResource::all_brokers(),
            None,
            "Cluster-level min.insync.replicas cannot be removed while ELR is enabled.",
        ),
    ] {
        let decision = set(&image, resource, value);
        assert!(decision.records.is_empty());
        assert_eq!(decision.reply[0].1.as_ref().unwrap_err().message.as_deref(), Some(message));
    }
    set_elr(&mut image, 0, 1);
    assert_eq!(state(&image), (-1, vec![3], vec![], vec![]));
    comes_back(&mut image, 3, false);
    assert_eq!(state(&image), (3, vec![3], vec![], vec![]));
}

#[test]
fn all_brokers_have_the_same_minimum_before_there_are_eligible_replicas() {
    let mut image = MetadataImage::default();
    let set = |resource, value: &str| {
        let (key, value) = ("min.insync.replicas".into(), Some(value.into()));
        Record::ConfigChanged { resource, key, value }
    };
    let all = ConfigResource::all_brokers();
    assert_eq!(before_elr(&image, 2), [set(all.clone(), "2")]);
    let there = [set(all, "3"), set(ConfigResource::broker(7), "1"), set(ConfigResource::topic("t"), "1")];
    apply(&mut image, &there, &mut Delta::default()).unwrap();
    let (resource, key) = (ConfigResource::broker(7), "min.insync.replicas".into());
    assert_eq!(before_elr(&image, 2), [Record::ConfigChanged { resource, key, value: None }]);
}

#[test]
fn the_highest_minimum_of_brokers_that_start_together_stays() {
    for counts in [[3, 4], [4, 3]] {
        let mut image = cluster();
        for count in counts {
            let decision = super::configs::raise_default_min_in_sync(&image, count);
            take(&mut image, decision);
        }
        assert_eq!(image.stored_min_in_sync(image.topic("t").unwrap()), Some(4));
    }
}
