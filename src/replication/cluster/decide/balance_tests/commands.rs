//! Removals, pins, growth and restarts.

use super::*;
use crate::cluster::controller::drops::{DropCheck, RefusedDrops};
use crate::cluster::decide::log_ends::{LogEnds, ReplicaEnd};
use crate::cluster::decide::reassignments::{Permissions, Reassignment, alter};
use crate::cluster::decide::{elections, restarts, vacated};
use crate::cluster::metadata::balance::BALANCE_ENABLE;
use crate::cluster::{ApiError, NO_LEADER};

const NOTHING: Consent = Consent { fewer_replicas: false, lose_records: false };
const FEWER: Consent = Consent { fewer_replicas: true, ..NOTHING };
const LOSE: Consent = Consent { lose_records: true, ..NOTHING };

impl Model {
    fn min_in_sync(&self) -> Option<&str> {
        self.image.configs(&ConfigResource::topic("t0"))?.get(MIN_IN_SYNC).map(|value| &**value)
    }

    fn set_min_in_sync(&mut self, value: &str) {
        let resource = ConfigResource::topic("t0");
        self.apply(&[Record::ConfigChanged { resource, key: MIN_IN_SYNC.into(), value: Some(value.into()) }]);
    }

    fn hold(&mut self, id: BrokerId) -> String {
        self.command(NodesChange::Hold { id, duration_ms: 60_000 }).refusals.concat()
    }
}

#[test]
fn without_the_switch_only_a_removal_moves_anything() {
    let mut model = Model::new(1, 5);
    model.command(NodesChange::BalanceOff);
    let first = model.assign_topic(6, &[1, 2], GB);
    model.let_grow(first.topic_id);
    model.assign_topic(6, &[1, 5], GB);
    model.kill_for_good(5);
    assert_eq!(model.settle(), []);

    assert_eq!(model.remove(2, NOTHING), "");
    assert_eq!(model.settle().iter().map(|step| step.change.from).collect::<Vec<_>>(), [Some(2); 6]);
    assert_eq!((model.image.node_mark(2), model.image.broker(2)), (Some(NodeMark::Removed), None));
}

#[test]
fn the_metadata_remember_a_move_after_its_removal_is_cancelled() {
    let mut model = Model::new(1, 3);
    model.image.configs.clear();
    model.assign_topic(6, &[1, 2], GB);
    assert!(!model.image.may_have_moved_replicas());

    model.remove(2, NOTHING);
    assert!(!model.begin_next().is_empty());
    model.command(NodesChange::CancelRemoval { id: 2 });
    model.settle();
    assert_eq!((model.image.node_marks().count(), model.image.balancer_moves().count()), (0, 0));
    assert!(model.image.may_have_moved_replicas());

    let snapshot = model.image.to_bytes().unwrap();
    assert!(MetadataImage::from_bytes(&snapshot).unwrap().may_have_moved_replicas());
}

#[test]
fn properties_switch_on_only_a_cluster_where_nothing_would_move() {
    let mut model = Model::new(1, 1);
    assert!(!nodes::may_switch_on_unasked(&model.image), "somebody has decided");
    model.image.configs.clear();
    model.assign_topic(1, &[1], GB);
    assert!(nodes::may_switch_on_unasked(&model.image));
    model.assign_topic(1, &[2], GB);
    assert!(!nodes::may_switch_on_unasked(&model.image), "an adopted cluster whose second broker comes later");
}

#[test]
fn a_topic_follows_the_cluster_up_and_down() {
    let mut model = Model::new(1, 1);
    let id = model.assign_topic(4, &[1], GB);
    model.let_grow(id.topic_id);
    (2..=5).for_each(|id| model.join(id, 0, 1000 * GB));
    let chosen = model.assign_topic(4, &[4, 5], GB);
    model.settle();
    assert_eq!((model.replicas(id).len(), model.min_in_sync()), (3, Some("2")));

    let refusals = model.command(NodesChange::Resize { nodes: 1, consent: NOTHING }).refusals.concat();
    assert!(refusals.contains("--fewer-replicas"), "{refusals}");
    model.command(NodesChange::Resize { nodes: 1, consent: FEWER });
    model.settle();
    assert_eq!((model.replicas(id), model.replicas(chosen), model.min_in_sync()), (vec![1], vec![1], None));

    model.set_min_in_sync("1");
    model.command(NodesChange::Resize { nodes: 3, consent: NOTHING });
    (2..=3).for_each(|id| model.join(id, 0, 1000 * GB));
    model.settle();
    assert_eq!((model.replicas(id).len(), model.replicas(chosen).len(), model.min_in_sync()), (3, 2, Some("1")));
}

#[test]
fn a_provisional_minimum_is_a_plain_number_and_the_old_form_is_still_read() {
    for stored in ["1", "01"] {
        let mut model = Model::new(1, 3);
        let mut state = BrokerState { fenced: false, ..broker(1) };
        state.features.extend([growth::Target { replicas: 3, min_in_sync: Some(2) }.feature("t0")]);
        model.apply(&[Record::BrokerRegistered(state)]);
        let id = model.assign_topic(1, &[1], GB);
        model.set_min_in_sync(stored);

        model.settle();
        assert_eq!((model.replicas(id).len(), model.min_in_sync()), (3, Some(stored)));
        model.catch_up(id);
        model.settle();
        assert_eq!(model.min_in_sync(), Some("2"));
        assert!(!model.image.has_provisional_min_in_sync(&id.topic_id));
    }
}

#[test]
fn the_only_copy_on_a_dead_broker_is_given_up_only_on_request() {
    let mut model = Model::new(1, 4);
    let only = model.assign_topic(1, &[4], GB);
    let copied = model.assign_topic(1, &[4, 1], GB);
    model.kill_for_good(4);
    model.settle();
    assert_eq!(model.replicas(only), [4]);
    assert!(!model.replicas(copied).contains(&4), "it is rebuilt without the dead broker's sizes");

    let refusal = model.remove(4, FEWER);
    assert!(refusal.contains("1 partition of t0") && refusal.contains("--lose-records"), "{refusal}");
    assert_eq!(model.remove(4, LOSE), "");
    model.settle();
    assert!(model.image.partition(&only).unwrap().has_leader());
    assert_eq!(model.image.node_mark(4), Some(NodeMark::Removed));
}

#[test]
fn a_partition_of_a_dead_broker_goes_on_from_the_longest_former_replica() {
    let mut model = Model::new(1, 4);
    let id = model.assign_topic(1, &[4], GB);
    model.kill_for_good(4);
    model.strays.insert(2, model.report(2, &[(id, Doubt::NoLeader)]));
    // The last check of this one has found another copy.
    let checked = StrayReport { former_replicas: vec![id], ..model.report(3, &[]) };

    for incomplete in [
        StrayReport { broker_epoch: checked.broker_epoch - 1, ..checked.clone() },
        StrayReport { offline: vec!["/disk2".to_owned()], ..model.report(3, &[]) },
        StrayReport { active_brokers: vec![3, 4], ..model.report(3, &[]) },
    ] {
        model.strays.insert(3, incomplete);
        let refusal = model.remove(4, LOSE);
        assert!(refusal.contains("Broker 3 has not reported"), "{refusal}");
    }

    model.strays.insert(3, checked);
    let said = model.command(NodesChange::Remove { id: 4, consent: LOSE }).warnings.concat();
    assert!(said.contains("1 partition of t0 will go on from former replicas"), "{said}");
    assert_eq!(model.replicas(id), [2, 3]);
    let leader_epoch = model.image.partition(&id).unwrap().leader_epoch;
    assert_eq!(model.image.rewound_in(&id), Some(leader_epoch));

    let mut ends = LogEnds::default();
    for (broker, end_offset, leader) in [(2, 10, NO_LEADER), (3, 20, 3)] {
        let last = Some((0, end_offset));
        let end = ReplicaEnd { id, leader_epoch, last, is_synced: true, gap: None, committed: end_offset };
        ends.note(broker, model.image.broker(broker).unwrap().epoch, &[end]);
        model.apply(&elections::elect_compared(&model.image, &ends, &Default::default(), 10).records);
        assert_eq!(model.image.partition(&id).unwrap().leader, leader);
    }
}

#[test]
fn the_former_replica_with_the_lower_id_does_not_pass_for_the_last_leader() {
    let mut model = Model::new(1, 4);
    let id = model.assign_topic(1, &[4], GB);
    model.kill_for_good(4);
    for broker in [2, 3] {
        model.strays.insert(broker, model.report(broker, &[(id, Doubt::NoLeader)]));
    }
    model.command(NodesChange::Remove { id: 4, consent: LOSE });
    let state = model.image.partition(&id).unwrap();

    // Broker 2 has a tail that a later leader has discarded.
    let mut ends = LogEnds::default();
    for (broker, last, committed) in [(2, (0, 30), 10), (3, (1, 20), 20)] {
        let leader_epoch = state.leader_epoch;
        let end = ReplicaEnd { id, leader_epoch, last: Some(last), is_synced: true, gap: None, committed };
        ends.note(broker, model.image.broker(broker).unwrap().epoch, &[end]);
    }
    assert_eq!(ends.best(&model.image, &id, state), Some(3));
}

#[test]
fn a_running_broker_is_removed_only_after_its_own_process_has_reported_no_last_copy() {
    let mut model = Model::new(1, 2);
    assert_eq!(model.remove(2, NOTHING), "");
    assert!(nodes::complete_removals(&model.image, &model.quorum, &StrayReports::default()).reply.is_empty());

    let clean = model.report(2, &[]);
    let of_earlier_process = StrayReport { broker_epoch: clean.broker_epoch - 1, ..clean.clone() };
    for outdated in [of_earlier_process, StrayReport { is_emptied: false, ..clean }] {
        model.strays.insert(2, outdated);
        model.settle();
        assert_eq!(model.image.node_mark(2), Some(NodeMark::Leaving(NOTHING)));
    }

    model.strays.clear();
    model.settle();
    assert_eq!(model.image.node_mark(2), Some(NodeMark::Removed));
}

#[test]
fn only_a_finding_holds_up_the_removal_of_a_broker_that_stays_down() {
    for doubt in [Doubt::Unchecked, Doubt::Unanswered, Doubt::LostObject] {
        let mut model = Model::new(1, 2);
        let id = model.assign_topic(1, &[1], GB);
        model.strays.insert(2, model.report(2, &[(id, doubt)]));
        assert_eq!(model.remove(2, NOTHING), "");
        model.settle();
        assert_eq!(model.image.node_mark(2), Some(NodeMark::Leaving(NOTHING)));
        let said = strays::obstacles(&model.image, &model.facts().strays).concat();
        assert_eq!(said.contains("1 partition of t0 "), doubt != Doubt::Unchecked, "{said}");

        // The next controller has only the metadata.
        model.kill_for_good(2);
        model.strays.clear();
        model.image = MetadataImage::from_bytes(&model.image.to_bytes().unwrap()).unwrap();
        model.settle();
        assert_eq!(model.image.node_mark(2) == Some(NodeMark::Removed), doubt.awaits_check());
        let said = strays::obstacles(&model.image, &model.facts().strays).concat();
        assert_eq!(said.contains("Start it to learn which"), !doubt.awaits_check(), "{said}");

        assert_eq!(model.remove(2, LOSE), "");
        model.settle();
        assert_eq!(model.image.node_mark(2), Some(NodeMark::Removed));
    }
}

#[test]
fn the_removal_of_a_dead_broker_is_refused_from_a_finding_until_its_strays_have_passed_a_check() {
    let histories: [(&[Option<Doubt>], bool); 4] = [
        (&[Some(Doubt::Unchecked), Some(Doubt::Unanswered)], false),
        (&[Some(Doubt::LostObject)], true),
        (&[Some(Doubt::LostObject), Some(Doubt::Unchecked)], true),
        (&[Some(Doubt::LostObject), Some(Doubt::Unchecked), None], false),
    ];
    for (doubts, is_refused) in histories {
        let mut model = Model::new(1, 2);
        let id = model.assign_topic(1, &[1], GB);
        for doubt in doubts {
            let report = model.report(2, doubt.map(|doubt| (id, doubt)).as_slice());
            model.strays.insert(2, StrayReport { is_emptied: false, ..report });
            model.settle();
        }

        // The next controller has only the metadata.
        model.kill_for_good(2);
        model.strays.clear();
        model.command(NodesChange::CancelRemoval { id: 2 });
        model.image = MetadataImage::from_bytes(&model.image.to_bytes().unwrap()).unwrap();
        model.settle();
        assert_eq!(model.remove(2, NOTHING).contains("--lose-records"), is_refused, "{doubts:?}");

        assert_eq!(model.remove(2, LOSE), "");
        model.settle();
        assert_eq!((model.image.node_mark(2), model.image.stray_check(2)), (Some(NodeMark::Removed), None));
    }
}

#[test]
fn an_offline_log_directory_holds_a_removal_up_only_after_a_finding() {
    for doubt in [Doubt::Unchecked, Doubt::MissedRewind] {
        let mut model = Model::new(1, 2);
        let id = model.assign_topic(1, &[1], GB);
        model.strays.insert(2, model.report(2, &[(id, doubt)]));
        model.settle();

        model.strays.insert(2, StrayReport { offline: vec!["/disk2".to_owned()], ..model.report(2, &[]) });
        assert_eq!(model.remove(2, NOTHING), "");
        model.settle();
        assert_eq!(model.image.node_mark(2) == Some(NodeMark::Removed), doubt.awaits_check());
        let said = strays::obstacles(&model.image, &model.facts().strays).concat();
        assert_eq!(said.contains("/disk2 is offline"), !doubt.awaits_check(), "{said}");

        model.strays.clear();
        model.settle();
        assert_eq!(model.image.node_mark(2), Some(NodeMark::Removed));
    }
}

#[test]
fn a_refused_removal_can_name_the_last_copies_of_its_nodes() {
    let mut model = Model::new(1, 2);
    let id = model.assign_topic(1, &[1], GB);
    model.strays.insert(2, model.report(2, &[(id, Doubt::MissedRewind)]));

    let names_it =
        |change| nodes::last_copies(&model.image, &model.facts().strays, &change).concat().contains("of t0 ");
    assert_eq!([1, 2].map(|id| names_it(NodesChange::Remove { id, consent: NOTHING })), [false, true]);
    assert_eq!([1, 2].map(|nodes| names_it(NodesChange::Resize { nodes, consent: NOTHING })), [true, false]);
}

#[test]
fn a_new_broker_does_not_inherit_the_finding_of_an_unregistered_one() {
    let mut model = Model::new(1, 2);
    let id = model.assign_topic(1, &[1], GB);
    model.strays.insert(2, model.report(2, &[(id, Doubt::MissedRewind)]));
    model.settle();
    assert!(strays::reported_last_copy(&model.image, 2).is_some());

    model.apply(&brokers::unregister(&model.image, 2).records);
    assert_eq!(model.image.stray_check(2), None);
}

#[test]
fn a_removal_waits_for_a_restart_but_not_for_a_broker_that_was_down_before() {
    let mut model = Model::new(1, 3);
    model.stop(3);
    assert_eq!([2, 3].map(|id| model.remove(id, NOTHING)), ["", ""]);
    assert_eq!(model.hold(2), "");
    model.stop(2);
    let leaving = Some(NodeMark::Leaving(NOTHING));

    model.dead.insert(2);
    model.settle();
    assert_eq!([2, 3].map(|id| model.image.node_mark(id)), [leaving, Some(NodeMark::Removed)]);

    model.dead.clear();
    model.command(NodesChange::ReleaseHold { id: 2 });
    assert_eq!(model.remove(2, NOTHING), "", "scripts repeat the command");
    model.settle();
    assert_eq!(model.image.node_mark(2), leaving);
    assert!(strays::obstacles(&model.image, &model.facts().strays).concat().contains("down for 60 s"));

    model.dead.insert(2);
    model.settle();
    assert_eq!((model.image.node_mark(2), model.image.stray_check(2)), (Some(NodeMark::Removed), None));
}

#[test]
fn a_dead_broker_is_not_removed_while_the_bucket_has_lost_records() {
    for (consent, is_held_up) in [(NOTHING, true), (LOSE, false)] {
        let mut model = Model::new(1, 2);
        let id = model.assign_topic(1, &[1], GB);
        model.kill_for_good(2);
        assert_eq!(model.remove(2, consent), "");

        let reports = StrayReports { with_lost_objects: [id].into(), ..model.facts().strays };
        assert_eq!(strays::hold_up(&model.image, &reports, 2), is_held_up);
        assert_eq!(strays::obstacles(&model.image, &reports).concat().contains("the bucket has lost"), is_held_up);
        assert!(!strays::hold_up(&model.image, &model.facts().strays, 2));
    }
}

#[test]
fn a_stray_of_an_unknown_topic_is_named_by_its_id() {
    let mut model = Model::new(1, 2);
    let id = TopicIdPartition { topic_id: Uuid::from_u128(7), partition: 0 };
    model.strays.insert(2, model.report(2, &[(id, Doubt::Forgotten)]));
    assert_eq!(model.remove(2, NOTHING), "");

    let said = strays::obstacles(&model.image, &model.facts().strays).concat();
    for part in [id.topic_id.to_string().as_str(), "before the upgrade", "store strays --remove", "store salvage"] {
        assert!(said.contains(part), "{said}");
    }
}

#[test]
fn a_leaving_broker_that_fails_later_keeps_its_records() {
    let mut model = Model::new(1, 2);
    let id = model.assign_topic(1, &[2], GB);
    assert_eq!(model.remove(2, LOSE), "");
    model.begin_next();
    model.kill_for_good(2);
    model.end_moves(&[]);
    assert_eq!((model.begin_next(), model.replicas(id)), (vec![], vec![1, 2]));

    let elected = elections::elect_unclean(&model.image, &LogEnds::default(), |_| true, 10);
    assert_eq!(elected.reply, 0, "the partial copy must not lead");
    model.end_moves(&[1]);
    assert_eq!(model.replicas(id), [1, 2], "it may be all that is left");
}

#[test]
fn a_removal_needs_space_and_keeps_a_replica_that_others_lack() {
    let mut model = Model::new(1, 2);
    model.assign_topic(1, &[1], 750 * GB);
    model.assign_topic(1, &[2], 60 * GB);
    assert!(model.remove(2, FEWER).contains("disk budget"));

    let mut model = Model::new(1, 3);
    model.assign_topic(1, &[1, 2, 3], GB);
    model.stop(2);
    assert_eq!(model.remove(3, FEWER), "");
    assert_eq!(model.settle(), []);
    assert!(model.obstacles().contains("not all in the ISR"));
}

#[test]
fn nothing_is_rebuilt_in_an_outage_or_spread_during_a_restart() {
    let mut model = Model::new(1, 5);
    model.assign_topic(9, &[1, 2, 3], GB);
    model.assign_topic(9, &[3], GB);
    model.stop(1);
    assert_eq!(model.settle(), []);
    model.command(NodesChange::BalanceOff);
    assert!(model.command(NodesChange::BalanceOn { pin: Vec::new() }).warnings.concat().contains("incomplete"));

    model.kill_for_good(2);
    assert_eq!(model.settle(), []);
    assert!(model.obstacles().contains("outage"));
}

#[test]
fn a_cancelled_move_leaves_the_replicas_as_they_were() {
    let mut model = Model::new(1, 3);
    model.assign_topic(30, &[1, 2], GB);
    assert_eq!(model.begin_next().len(), 4, "no more run at a time");
    model.stop(3);
    model.end_moves(&[3]);
    assert!(model.sizes.keys().all(|id| model.replicas(*id) == [1, 2]));
    assert_eq!((model.image.balancer_moves().count(), model.image.pinned_count()), (0, 0));
}

#[test]
fn a_move_is_not_cancelled_while_a_damaged_leader_waits_for_its_target() {
    let mut model = Model::new(1, 2);
    model.assign_topic(2, &[1], GB);
    let id = model.begin_next()[0].id;
    model.stop(2);
    let usage = Usage { damaged: [id].into(), ..Usage::default() };
    let damage = DamageReports { by_broker: [(1, Arc::new(usage))].into(), ..DamageReports::default() };

    for reports in [&damage, &DamageReports { silent: [1].into(), ..DamageReports::default() }] {
        model.end_moves_beside(reports, &[2]);
        assert!(model.replicas(id).contains(&2));
    }

    model.apply(&brokers::unregister(&model.image, 2).records);
    model.end_moves_beside(&damage, &[2]);
    assert_eq!(model.replicas(id), [1]);
}

#[test]
fn people_win_over_the_balancer() {
    let mut model = Model::new(1, 2);
    model.assign_topic(2, &[1], GB);
    let planned_on = model.image.clone();
    let step = model.begin_next()[0];

    let cancel = Reassignment { topic: "t0".into(), partition: step.id.partition, replicas: None };
    model
        .apply(&alter(&model.image, &[cancel], &Permissions { replication_factor: true, unclean: &|_| false }).records);
    assert_eq!(moves::begin(&model.image, &planned_on, &[step]).reply, [], "an old plan is void");
    model.settle();
    assert_eq!(model.replicas(step.id), [1]);

    model.remove(1, NOTHING);
    model.settle();
    assert_eq!(model.replicas(step.id), [2]);
}

#[test]
fn what_waiting_cannot_cure_only_warns_of_a_restart() {
    let mut model = Model::new(1, 3);
    model.assign_topic(1, &[1], GB);
    model.set_min_in_sync("2");
    model.quorum.voters = [1].into();
    let verdict = restarts::check(&model.image, &model.quorum, 1, 1);
    assert_eq!((verdict.refusals.len(), verdict.warnings.len()), (0, 2));

    model.quorum.voters = [1, 2, 3].into();
    model.quorum.live = [(1, Uuid::nil()), (2, Uuid::nil())].into();
    assert!(model.hold(1).contains("majority"));
    assert!(model.hold(9).contains("no node 9"));
}

#[test]
fn a_hold_lasts_until_its_broker_is_back_in_sync() {
    let mut model = Model::new(1, 3);
    let id = model.assign_topic(1, &[1, 2, 3], GB);
    model.set_min_in_sync("2");
    assert_eq!(model.hold(1), "");
    assert!(model.hold(2).contains("Node 1 holds"));

    model.stop(1);
    model.join(1, 0, 1000 * GB);
    assert!(model.hold(2).contains("min.insync.replicas"));
    model.catch_up(id);
    assert_eq!(model.hold(2), "");

    model.quorum.now_ms += 60_000;
    assert_eq!(model.hold(3), "");
}

#[tokio::test]
async fn no_replica_is_dropped_that_may_have_what_the_leader_or_the_bucket_lacks() {
    let mut model = Model::new(1, 2);
    let id = model.assign_topic(1, &[1, 2], GB);
    model.apply(&[Record::ArchiveChanged { id, archive: Arc::default() }]);
    assert_eq!(model.remove(2, FEWER), "");

    let mut facts = model.facts();
    Arc::make_mut(facts.usage.get_mut(&1).unwrap()).damaged.insert(id);
    assert_eq!(plan(&model.image, &facts).steps, []);

    let lost = ApiError::new(kafka_protocol::ResponseError::InvalidReplicaAssignment, "an object is lost");
    for (answer, passed) in [(Ok(()), 1), (Err(lost), 0)] {
        let check: DropCheck = Box::new(move |_| Box::pin(std::future::ready(answer.clone())));
        let mut refused = RefusedDrops::default();
        assert_eq!(refused.filter(&model.image, model.plan().steps, &check).await.len(), passed);
        assert_eq!(refused.sentence(&model.image).is_some(), passed == 0);
    }
}

#[test]
fn copies_that_wait_at_damage_do_not_hold_up_those_of_other_partitions() {
    let mut model = Model::new(1, 3);
    model.assign_topic(5, &[1, 2], GB);
    model.kill_for_good(2);
    let waiting = model.begin_next();
    assert_eq!((waiting.len(), model.begin_next().len()), (4, 0));

    let mut facts = model.facts();
    Arc::make_mut(facts.usage.get_mut(&1).unwrap()).damaged.extend(waiting.iter().map(|step| step.id));
    assert_eq!(moves::next_steps(&model.image, &facts, &plan(&model.image, &facts), true).len(), 1);
}

#[test]
fn without_balancing_only_a_declared_topic_grows_and_only_where_nobody_has_reassigned_it() {
    let mut model = Model::new(1, 1);
    let resource = ConfigResource::all_brokers();
    model.apply(&[Record::ConfigChanged { resource, key: BALANCE_ENABLE.into(), value: None }]);
    let declared = model.assign_topic(2, &[1], GB);
    let reassigned = TopicIdPartition { partition: 1, ..declared };
    let other = model.assign_topic(1, &[1], GB);
    model.let_grow(other.topic_id);
    model.apply(&growth::want_replicas(&model.image, "t0", 3).records);
    assert!(!model.image.lacks_declared_replicas(), "no broker could take one");

    let wish = Reassignment { topic: "t0".into(), partition: 1, replicas: Some(Replicas::from([1])) };
    let allowed = Permissions { replication_factor: true, unclean: &|_| false };
    model.apply(&alter(&model.image, &[wish], &allowed).records);
    (2..=4).for_each(|id| model.join(id, 0, 1000 * GB));
    assert!(model.image.lacks_declared_replicas());

    model.begin_next();
    model.end_moves(&[]);
    assert!(model.image.balancer_move(&declared).is_some(), "the move is not cancelled");

    model.settle();
    assert_eq!([declared, reassigned, other].map(|id| model.replicas(id).len()), [3, 1, 1]);
    assert!(!model.image.lacks_declared_replicas());
    assert!(!model.image.may_have_moved_replicas(), "the default of ottla.disk.full.policy stays");

    model.apply(&growth::limit_declared(&model.image, 0));
    assert_eq!(model.image.wanted_factor(&declared.topic_id), None, "it has all replicas");
}

#[test]
fn without_balancing_a_declared_topic_grows_only_for_ten_minutes() {
    let mut model = Model::new(1, 1);
    model.image.configs.clear();
    let id = model.assign_topic(1, &[1], GB);
    model.apply(&growth::want_replicas(&model.image, "t0", 3).records);
    model.apply(&growth::limit_declared(&model.image, 1000));
    assert!(growth::limit_declared(&model.image, 600_999).is_empty());

    model.join(2, 0, 1000 * GB);
    assert_eq!(model.begin_next().len(), 1);
    model.apply(&growth::limit_declared(&model.image, 601_000));
    let snapshot = model.image.to_bytes().unwrap();
    assert!(!MetadataImage::from_bytes(&snapshot).unwrap().may_have_moved_replicas());

    model.end_moves(&[]);
    model.join(3, 0, 1000 * GB);
    assert_eq!((model.settle(), model.replicas(id)), (vec![], vec![1]));
    assert_eq!(model.image.wanted_factor(&id.topic_id), None);
}

#[test]
fn with_balancing_a_declared_topic_has_no_deadline() {
    let mut model = Model::new(1, 1);
    let id = model.assign_topic(1, &[1], GB);
    model.apply(&growth::want_replicas(&model.image, "t0", 3).records);
    assert_eq!(model.image.wanted_factor(&id.topic_id), Some(WantedFactor::Chosen(3)));
}

fn reassign(model: &mut Model, wanted: &[(TopicIdPartition, &[BrokerId])]) {
    let wish = |(id, replicas): &(TopicIdPartition, &[BrokerId])| Reassignment {
        topic: model.image.topic_name(&id.topic_id).unwrap().to_string(),
        partition: id.partition,
        replicas: Some(Replicas::from(*replicas)),
    };
    let wishes: Vec<_> = wanted.iter().map(wish).collect();
    model.apply(&alter(&model.image, &wishes, &Permissions { replication_factor: true, unclean: &|_| false }).records);
    wanted.iter().for_each(|(id, _)| model.catch_up(*id));
}

fn register_with_disk(model: &mut Model, id: BrokerId, log_dir: u128) {
    let state = BrokerState { fenced: false, log_dirs: vec![Uuid::from_u128(log_dir)], ..broker(id) };
    model.apply(&[Record::BrokerRegistered(state)]);
}

/// Each partition has one copy, and a person has moved all away from broker 3.
fn with_emptied_broker() -> Model {
    let mut model = Model::new(1, 3);
    register_with_disk(&mut model, 3, 100);
    let first = model.place_topic(30, 1, GB);

    let ids = (0..30).map(|partition| TopicIdPartition { partition, ..first });
    let target = |id: TopicIdPartition| (id, if id.partition % 2 == 0 { &[1][..] } else { &[2] });
    let moved: Vec<_> = ids.filter(|id| model.replicas(*id) == [3]).map(target).collect();
    reassign(&mut model, &moved);
    model
}

fn let_days_pass(model: &mut Model) {
    for day in 0..3 {
        model.apply(&vacated::update(&model.image, day * 24 * 3_600_000));
        model.settle();
    }
}

#[test]
fn a_broker_that_a_person_has_emptied_stays_empty_while_others_can_take_the_replicas() {
    let mut model = with_emptied_broker();
    let_days_pass(&mut model);
    assert!(!model.image.hosts_replicas(3));

    model.apply(&brokers::unregister(&model.image, 3).records);
    register_with_disk(&mut model, 3, 100);
    let_days_pass(&mut model);
    assert!(!model.image.hosts_replicas(3), "it has only registered again");

    for id in [2, 1] {
        assert_eq!(model.remove(id, NOTHING), "");
        model.settle();
        assert_eq!((model.image.hosts_replicas(id), model.image.hosts_replicas(3)), (false, id == 1));
    }
}

#[test]
fn an_emptied_broker_gets_replicas_again_if_a_person_asks_for_that_or_keeps_using_it() {
    for change in [NodesChange::BalanceOn { pin: Vec::new() }, NodesChange::Unpin { topics: vec!["t0".to_owned()] }] {
        let mut model = with_emptied_broker();
        assert!(model.command(change).warnings.concat().contains("the brokers [3]"));
        model.settle();
        assert!(model.image.hosts_replicas(3));
    }

    let mut model = with_emptied_broker();
    register_with_disk(&mut model, 3, 200);
    let_days_pass(&mut model);
    assert!(model.image.hosts_replicas(3), "it has a new disk");

    let mut model = with_emptied_broker();
    model.assign_topic(1, &[3], GB);
    assert!(model.settle().iter().all(|step| step.change.to != Some(3)));
    let_days_pass(&mut model);
    assert!(model.plan().replica_counts.iter().all(|(_, count)| *count >= 9), "{:?}", model.plan().replica_counts);
}

#[test]
fn a_move_to_a_broker_that_a_person_empties_is_cancelled() {
    let mut model = Model::new(1, 2);
    model.assign_topic(6, &[1], GB);
    let last = model.assign_topic(1, &[2], GB);
    assert!(!model.begin_next().is_empty());

    reassign(&mut model, &[(last, &[1])]);
    model.settle();
    assert!(!model.image.hosts_replicas(2));
}

#[test]
fn a_reassignment_to_more_replicas_ends_a_chosen_factor() {
    let mut model = Model::new(1, 3);
    let id = model.assign_topic(1, &[1], GB);
    model.command(NodesChange::ReplicationFactor { topic: "t0".to_owned(), replicas: 1 });

    reassign(&mut model, &[(id, &[1, 2, 3])]);
    model.command(NodesChange::Unpin { topics: vec!["t0".to_owned()] });
    model.settle();
    assert_eq!(model.replicas(id).len(), 3);
}

#[test]
fn a_grown_topic_keeps_its_minimum_until_a_person_has_shrunk_all_its_partitions() {
    let mut model = Model::new(1, 3);
    let first = model.assign_topic(2, &[1, 2, 3], GB);
    model.let_grow(first.topic_id);
    model.settle();

    for (partition, minimum) in [(0, 2), (1, 1)] {
        reassign(&mut model, &[(TopicIdPartition { partition, ..first }, &[1, 2])]);
        model.settle();
        assert_eq!(growth::min_in_sync_of(&model.image, model.image.topic("t0").unwrap(), 1), minimum);
    }
}
