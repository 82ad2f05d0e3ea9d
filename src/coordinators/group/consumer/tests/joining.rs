//! Tests of joining and leaving, and of partitions that move between members.

use super::*;

#[test]
fn a_partition_changes_hands_when_its_holder_has_let_go() {
    let mut bench = Bench::new(&[("t", 4)]);
    let first = bench.beat(joins("a", &["t"])).unwrap();
    assert_eq!((first.epoch, first.assignment.map(|a| a.count()), first.interval_ms), (2, Some(4), 5_000));
    assert_eq!(bench.group.state(), State::Stable);
    assert_eq!(
        bench.timers,
        [
            TimerCall::Cancel(MemberTimer::Revocation("a".into())),
            TimerCall::Set(MemberTimer::Session("a".into()), 45_000),
        ]
    );
    // The second member gets its epoch at once, but no partition yet.
    let second = bench.beat(joins("b", &["t"])).unwrap();
    assert_eq!((second.epoch, second.assignment.map(|a| a.count())), (3, Some(0)));
    assert_eq!(second.interval_ms, 200, "it waits, so it may ask again soon");
    assert_eq!(bench.group.members["b"].current.state, MemberState::UnreleasedPartitions);
    // The first member has to give up two, and keeps its epoch until then.
    let told = bench.beat(beats("a", 2)).unwrap();
    assert_eq!((told.epoch, told.assignment.clone().map(|a| a.count())), (2, Some(2)));
    assert!(bench.timers.contains(&TimerCall::Set(MemberTimer::Revocation("a".into()), 5_000)));
    assert!(bench.group.is_late(&MemberTimer::Revocation("a".into())));
    let still = bench.beat(beats("a", 2)).unwrap();
    assert_eq!((still.epoch, still.assignment), (2, None));
    assert_eq!(bench.beat(beats("b", 3)).unwrap().assignment, None);
    let done = bench.beat(HeartbeatRequest { owned: told.assignment, ..beats("a", 2) }).unwrap();
    assert_eq!((done.epoch, done.assignment), (3, None), "what it has is what it had");
    assert!(!bench.group.is_late(&MemberTimer::Revocation("a".into())));
    let gets = bench.beat(beats("b", 3)).unwrap();
    assert_eq!((gets.assignment.map(|a| a.count()), gets.interval_ms), (Some(2), 5_000));
    assert_eq!(bench.group.state(), State::Stable);
    assert_eq!([bench.held("a"), bench.held("b")], [vec![(1, 0), (1, 1)], vec![(1, 2), (1, 3)]]);
}

#[test]
fn epochs_tell_whether_a_member_is_up_to_date() {
    let mut bench = Bench::new(&[("t", 2)]);
    assert_eq!(bench.beat(beats("a", 2)), Err(ResponseError::UnknownMemberId));
    bench.beat(joins("a", &["t"])).unwrap();
    assert_eq!(bench.beat(beats("a", 3)), Err(ResponseError::FencedMemberEpoch));
    bench.beat(joins("b", &["t"])).unwrap();
    bench.settle(&["a", "b"]);
    // The response with epoch 3 was lost. A member may send the previous epoch if it has only its own partitions.
    let current = bench.group.members["a"].current.clone();
    assert_eq!((current.epoch, current.previous_epoch), (3, 2));
    assert_eq!(bench.beat(beats("a", 2)), Err(ResponseError::FencedMemberEpoch), "it does not say what it has");
    let owned = Some(current.assigned.partitions());
    assert_eq!(bench.beat(HeartbeatRequest { owned, ..beats("a", 2) }).unwrap().epoch, 3);
    let others = Some(bench.group.members["b"].current.assigned.partitions());
    assert_eq!(bench.beat(HeartbeatRequest { owned: others, ..beats("a", 2) }), Err(ResponseError::FencedMemberEpoch));
    // A member that joins again gets all its partitions.
    let again = bench.beat(joins("a", &["t"])).unwrap();
    assert_eq!((again.epoch, again.assignment.map(|a| a.count())), (3, Some(1)));
}

#[test]
fn a_full_group_takes_nobody_new() {
    let mut bench = Bench::new(&[("t", 2)]);
    bench.config.consumer.max_size = 1;
    bench.beat(as_instance(joins("a", &["t"]), "i")).unwrap();
    assert_eq!(bench.beat(joins("b", &["t"])), Err(ResponseError::GroupMaxSizeReached));
    bench.decide(|draft, _, _| draft.leave_for_now("a", "i")).unwrap();
    assert!(bench.beat(as_instance(joins("a2", &["t"]), "i")).is_ok(), "who comes back is not new");
}

#[test]
fn static_members_keep_what_they_have() {
    let mut bench = Bench::new(&[("t", 4)]);
    bench.beat(as_instance(joins("a", &["t"]), "i")).unwrap();
    bench.beat(joins("b", &["t"])).unwrap();
    bench.settle(&["a", "b"]);
    let held = bench.held("a");
    assert_eq!(bench.beat(as_instance(joins("c", &["t"]), "i")), Err(ResponseError::UnreleasedInstanceId));
    assert_eq!(bench.beat(as_instance(beats("c", 3), "i")), Err(ResponseError::FencedInstanceId));
    assert_eq!(bench.beat(as_instance(beats("a", 3), "j")), Err(ResponseError::UnknownMemberId));
    assert_eq!(bench.decide(|draft, _, _| draft.leave_for_now("b", "i")), Err(ResponseError::FencedInstanceId));
    bench.decide(|draft, _, _| draft.leave_for_now("a", "i")).unwrap();
    assert_eq!((bench.group.state(), bench.group.epoch()), (State::Reconciling, 3));
    assert_eq!(bench.held("a"), held, "nobody else gets them meanwhile");
    // It comes back with another member id, and the other members do not notice.
    let back = bench.beat(as_instance(joins("a2", &["t"]), "i")).unwrap();
    assert_eq!((back.epoch, back.assignment.map(|a| a.count())), (3, Some(2)));
    assert_eq!((bench.held("a2"), bench.group.member("a"), bench.group.state()), (held, None, State::Stable));
}

#[test]
fn who_leaves_makes_room() {
    let mut bench = Bench::new(&[("t", 4)]);
    bench.beat(joins("a", &["t"])).unwrap();
    bench.beat(joins("b", &["t"])).unwrap();
    bench.settle(&["a", "b"]);
    let leaving = bench.group.leaving("a", None).unwrap();
    bench
        .decide(|draft, around, _| {
            draft.fence(&[leaving], around);
            Ok(())
        })
        .unwrap();
    assert_eq!((bench.group.state(), bench.group.epoch()), (State::Assigning, 4));
    let all = bench.beat(beats("b", 3)).unwrap();
    assert_eq!((all.epoch, all.assignment.map(|a| a.count())), (4, Some(4)));
    let last = bench.group.leaving("b", None).unwrap();
    bench
        .decide(|draft, around, _| {
            draft.fence(&[last], around);
            Ok(())
        })
        .unwrap();
    assert_eq!((bench.group.state(), bench.group.epoch(), bench.group.target_epoch()), (State::Empty, 5, 5));
    assert!(bench.group.removal().is_empty() && bench.group.targets.is_empty());
}

#[test]
fn members_that_come_together_share_a_target() {
    let mut bench = Bench::new(&[("t", 100)]);
    bench.config.consumer.members.settings.assignment_interval_ms = 1_000;
    for member in 0..50 {
        bench.beat(joins(&format!("m{member}"), &["t"])).unwrap();
    }
    assert_eq!((bench.group.epoch(), bench.group.target_epoch(), bench.group.state()), (51, 2, State::Assigning));
    bench.now_ms += 999;
    bench.beat(beats("m7", 2)).unwrap();
    assert_eq!(bench.group.target_epoch(), 2);
    bench.now_ms += 1;
    bench.beat(beats("m7", 2)).unwrap();
    assert_eq!(bench.group.target_epoch(), 51);
    assert!(bench.group.targets.values().all(|target| target.count() == 2));
}

#[test]
fn new_members_get_partitions_after_the_clock_was_set_back() {
    let mut bench = Bench::new(&[("t", 4)]);
    bench.config.consumer.members.settings.assignment_interval_ms = 1_000;
    bench.beat(joins("a", &["t"])).unwrap();
    bench.now_ms -= 3_600_000;
    let joined = bench.beat(joins("b", &["t"])).unwrap();
    assert_eq!(bench.group.target_epoch(), joined.epoch);
    bench.settle(&["a", "b"]);
    assert_eq!([bench.held("a").len(), bench.held("b").len()], [2, 2]);
}

#[test]
fn a_member_is_described_with_what_it_still_has_to_give_up() {
    let mut bench = Bench::new(&[("t", 4)]);
    bench.beat(joins("a", &["t"])).unwrap();
    bench.beat(joins("b", &["t"])).unwrap();
    bench.beat(beats("a", 2)).unwrap();
    let described = bench.group.describe(&bench.config, &bench.view.image);
    let told = |topics: &[super::super::describe::DescribedTopic]| {
        topics.iter().map(|topic| topic.partitions.len()).sum::<usize>()
    };
    let member = &described.members[0];
    assert_eq!((&*member.member_id, told(&member.assignment), told(&member.target)), ("a", 4, 2));
    assert_eq!((bench.held("a").len(), told(&described.members[1].assignment)), (2, 0));
}

#[test]
fn a_large_target_is_made_elsewhere() {
    let mut bench = Bench::new(&[("t", 10_000)]);
    let joined = bench.beat(as_instance(joins("a", &["t"]), "i")).unwrap();
    assert_eq!(joined.assignment.map(|a| a.count()), Some(0));
    let Some(Job::Target(job)) = bench.jobs.pop() else { panic!("no job") };
    // No other epoch starts meanwhile, and the member comes back with another member id.
    assert_eq!(bench.beat(beats("a", joined.epoch)).unwrap().assignment, None);
    bench.decide(|draft, _, _| draft.leave_for_now("a", "i")).unwrap();
    bench.beat(as_instance(joins("b", &["t"]), "i")).unwrap();
    assert!(bench.jobs.is_empty());
    let made = job.run();
    bench
        .decide(|draft, around, _| {
            draft.soft().target_is_made();
            draft.take_target(made, around.now_ms);
            Ok(())
        })
        .unwrap();
    let gets = bench.beat(as_instance(joins("b", &["t"]), "i"));
    assert_eq!(gets, Err(ResponseError::UnreleasedInstanceId));
    assert_eq!(bench.group.target("b").count(), 10_000);
}
