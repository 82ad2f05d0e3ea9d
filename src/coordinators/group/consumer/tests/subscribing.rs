//! Tests of subscriptions while topics are created and deleted.

use super::*;

#[test]
fn who_wants_other_topics_gives_the_old_ones_up_at_once() {
    let mut bench = Bench::new(&[("a", 2), ("b", 2)]);
    bench.beat(joins("m", &["a"])).unwrap();
    let topics = Some(["b".into()].into());
    let changed = bench.beat(HeartbeatRequest { topics, ..beats("m", 2) }).unwrap();
    assert_eq!((changed.epoch, changed.assignment.map(|a| a.count())), (2, Some(0)), "it has to let go first");
    let next = bench.beat(HeartbeatRequest { owned: Some(Partitions::default()), ..beats("m", 2) }).unwrap();
    assert_eq!((next.epoch, bench.held("m")), (3, vec![(2, 0), (2, 1)]));
}

#[test]
fn new_partitions_are_shared_out_with_the_next_heartbeat() {
    let mut bench = Bench::new(&[("t", 1)]);
    bench.beat(joins("m", &["t", "later"])).unwrap();
    let epoch = bench.group.epoch();
    bench.change_topics(|topics| topics.grow("t", 2));
    assert_eq!(bench.beat(beats("m", epoch)).unwrap().assignment.map(|a| a.count()), Some(3));
    bench.change_topics(|topics| topics.create("later", 2));
    assert_eq!(bench.beat(beats("m", epoch + 1)).unwrap().assignment.map(|a| a.count()), Some(5));
    bench.change_topics(|topics| topics.create("unrelated", 2));
    assert_eq!(bench.beat(beats("m", epoch + 2)).unwrap().epoch, epoch + 2, "nothing of the group's has changed");
    bench.change_topics(|topics| topics.delete("t"));
    let told = bench.beat(beats("m", epoch + 2)).unwrap();
    assert_eq!(told.assignment.map(|a| a.count()), Some(2));
}

#[test]
fn expressions_find_topics_old_and_new() {
    let mut bench = Bench::new(&[("orders-1", 1), ("orders-2", 1), ("other", 1)]);
    let refused = bench.beat(joins_by_regex("m", "orders(")).unwrap_err();
    assert_eq!(refused, ResponseError::InvalidRegularExpression);
    let joined = bench.beat(joins_by_regex("m", "orders-.*")).unwrap();
    assert_eq!((joined.epoch, joined.assignment.map(|a| a.count())), (2, Some(2)));
    assert!(bench.group.is_subscribed_to("orders-1") && !bench.group.is_subscribed_to("other"));
    // New topics are searched at most every ten seconds.
    bench.change_topics(|topics| topics.create("orders-3", 1));
    bench.now_ms += 10_000;
    assert_eq!(bench.beat(beats("m", 2)).unwrap().epoch, 2);
    bench.now_ms += 1;
    assert_eq!(bench.beat(beats("m", 2)).unwrap().assignment.map(|a| a.count()), Some(3));
    // The last search was before the clock was set back.
    bench.change_topics(|topics| topics.create("orders-4", 1));
    bench.now_ms -= 3_600_000;
    assert_eq!(bench.beat(beats("m", 3)).unwrap().assignment.map(|a| a.count()), Some(4));
    // Another member subscribes by name. Then nobody uses the expression any more.
    bench.beat(joins("n", &["other"])).unwrap();
    let none = HeartbeatRequest { topics: Some(["other".into()].into()), regex: Some("".into()), ..beats("m", 4) };
    bench.beat(none).unwrap();
    assert!(bench.group.regexes.is_empty() && !bench.group.is_subscribed_to("orders-1"));
    bench.settle(&["m", "n"]);
}

#[test]
fn many_topics_are_gone_over_elsewhere() {
    let names: Vec<String> = (0..10_001).map(|index| format!("t{index}")).collect();
    let mut bench = Bench::new(&names.iter().map(|name| (name.as_str(), 1)).collect::<Vec<_>>());
    let joined = bench.beat(joins_by_regex("m", "t1")).unwrap();
    assert_eq!((joined.epoch, joined.assignment.map(|a| a.count())), (1, Some(0)));
    let Some(Job::Regexes(job)) = bench.jobs.pop() else { panic!("no job") };
    bench.beat(beats("m", 1)).unwrap();
    assert!(bench.jobs.is_empty(), "one at a time");
    let resolved = job.run();
    bench
        .decide(|draft, around, _| {
            draft.soft().regexes_are_resolved();
            let mean_others = draft.take_regexes(resolved);
            draft.look_at_topics(mean_others, around);
            Ok(())
        })
        .unwrap();
    assert_eq!(bench.beat(beats("m", 1)).unwrap().assignment.map(|a| a.count()), Some(1));
}

#[test]
fn the_assignor_that_most_want_is_taken() {
    let mut bench = Bench::new(&[("a", 3), ("b", 3)]);
    let with =
        |member, assignor: &str| HeartbeatRequest { assignor: Some(assignor.into()), ..joins(member, &["a", "b"]) };
    bench.beat(joins("m", &["a", "b"])).unwrap();
    assert_eq!(&*bench.group.assignor(&bench.config), "uniform");
    bench.beat(with("n", "range")).unwrap();
    assert_eq!(&*bench.group.assignor(&bench.config), "range");
    bench.settle(&["m", "n"]);
    assert_eq!(bench.held("m"), [(1, 0), (1, 1), (2, 0), (2, 1)]);
    // Another preferred assignor is enough for a new epoch.
    let epoch = bench.group.epoch();
    bench.beat(HeartbeatRequest { assignor: Some("uniform".into()), ..beats("n", epoch) }).unwrap();
    assert_eq!(bench.group.epoch(), epoch + 1);
}

#[test]
fn commits_are_held_to_what_a_member_has_had() {
    let mut bench = Bench::new(&[("t", 2)]);
    let topic = bench.topics.id("t");
    let right = |bench: &Bench, member: &str, epoch, partition| {
        let right = bench.group.commit_right(member, epoch, 9).map_err(|error| error.code)?;
        right.check(&topic, partition)
    };
    assert_eq!(right(&bench, "", -1, 0), Ok(()), "without members, whoever manages its partitions itself");
    bench.beat(joins("a", &["t"])).unwrap();
    assert_eq!(right(&bench, "", -1, 0), Err(ResponseError::UnknownMemberId));
    assert_eq!(right(&bench, "a", 3, 0), Err(ResponseError::StaleMemberEpoch));
    assert_eq!(bench.group.commit_right("a", 2, 8).err().map(|e| e.code), Some(ResponseError::UnsupportedVersion));
    bench.beat(joins("b", &["t"])).unwrap();
    bench.settle(&["a", "b"]);
    // The member is at epoch 3, and has had partition 0 since epoch 2.
    assert_eq!((right(&bench, "a", 2, 0), right(&bench, "a", 3, 1)), (Ok(()), Ok(())));
    assert_eq!(right(&bench, "a", 2, 1), Err(ResponseError::StaleMemberEpoch));
    assert_eq!(right(&bench, "b", 2, 1), Err(ResponseError::StaleMemberEpoch), "a commit from before it had it");
    assert_eq!(bench.group.check_fetch(None, -1), Ok(()));
    assert_eq!(bench.group.check_fetch(Some("a"), 3), Ok(()));
    assert_eq!(bench.group.check_fetch(Some("a"), 2), Err(ResponseError::StaleMemberEpoch));
    assert_eq!(bench.group.check_fetch(Some("c"), 1), Err(ResponseError::UnknownMemberId));
}
