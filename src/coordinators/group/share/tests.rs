//! Tests of a share group's rules, without a clock or a log.

use super::heartbeat::{ShareHeartbeat, ShareHeartbeatReply};
use super::topics::Beginning;
use super::*;
use crate::group::config::GroupConfig;
use crate::group::consumer::Surroundings;
use crate::group::test_topics::TestTopics;
use crate::group::topics::{TopicHashes, TopicsView};
use crate::types::share_partition::NOT_BEGUN;

struct Bench {
    group: ShareGroup,
    config: GroupConfig,
    topics: TestTopics,
    view: TopicsView,
    hashes: TopicHashes,
    now_ms: i64,
}

impl Bench {
    fn new(topics: &[(&str, usize)]) -> Self {
        let topics = TestTopics::with(topics);
        let view = TopicsView::new(topics.image.clone());
        let mut config = GroupConfig::default();
        config.share.members.settings.assignment_interval_ms = 0;
        Self {
            group: ShareGroup::new("g".into()),
            config,
            topics,
            view,
            hashes: TopicHashes::default(),
            now_ms: 1_000_000,
        }
    }

    fn decide<R>(
        &mut self,
        decide: impl FnOnce(&mut ShareDraft<'_>, &mut Surroundings<'_>) -> Result<R, GroupError>,
    ) -> Result<R, ResponseError> {
        let mut around = Surroundings {
            config: &self.config,
            settings: self.config.share.members.settings,
            topics: &self.view,
            hashes: &mut self.hashes,
            now_ms: self.now_ms,
            shown: None,
        };
        let before = format!("{:?}", self.group.describe());
        let mut draft = ShareDraft::new(&mut self.group);
        match decide(&mut draft, &mut around) {
            Ok(result) => {
                let changes = draft.finish();
                let mut back = self.group.clone();
                changes.undo.into_iter().for_each(|change| drop(back.apply(change)));
                assert_eq!(format!("{:?}", back.describe()), before, "changes can be reverted");
                Ok(result)
            }
            Err(error) => {
                drop(draft);
                assert_eq!(format!("{:?}", self.group.describe()), before, "a refusal changes nothing");
                Err(error.code)
            }
        }
    }

    fn beat(
        &mut self,
        member: &str,
        epoch: i32,
        topics: Option<&[&str]>,
    ) -> Result<ShareHeartbeatReply, ResponseError> {
        let topics = topics.map(|names| names.iter().map(|name| Arc::from(*name)).collect());
        let asked = ShareHeartbeat { member_id: member.into(), epoch, topics, ..ShareHeartbeat::default() };
        self.decide(|draft, around| draft.heartbeat(&asked, around))
    }

    /// The share coordinator has created the states.
    fn begun(&mut self, reply: &ShareHeartbeatReply) {
        self.answered(&reply.beginnings, true);
    }

    /// The share coordinators have created these states, or could not do it.
    fn answered(&mut self, beginnings: &[Beginning], succeeded: bool) {
        let partitions: Vec<_> = beginnings.iter().map(|begun| (begun.id.topic_id, begun.id.partition)).collect();
        let told = self.decide(|draft, _| {
            draft.partitions_have_begun(&partitions, succeeded);
            Ok(())
        });
        told.unwrap();
    }

    fn grow(&mut self, topic: &str, more: usize) {
        let delta = self.topics.grow(topic, more);
        self.view = self.view.next(self.topics.image.clone(), &delta);
    }

    fn partitions(&self, member: &str) -> usize {
        self.group.members[member].current.assigned.count()
    }
}

/// The partitions whose state has to be created, each with its start offset.
fn starts(reply: &ShareHeartbeatReply) -> Vec<(i32, i64)> {
    reply.beginnings.iter().map(|beginning| (beginning.id.partition, beginning.start_offset)).collect()
}

#[test]
fn members_get_partitions_that_have_a_state_and_share_them() {
    let mut bench = Bench::new(&[("t", 2)]);
    assert_eq!(bench.beat("a", 3, None), Err(ResponseError::UnknownMemberId));
    let joined = bench.beat("a", 0, Some(&["t"])).unwrap();
    assert_eq!((joined.beginnings.len(), bench.partitions("a")), (2, 0));
    assert!(joined.beginnings.iter().all(|begun| begun.start_offset == NOT_BEGUN));
    bench.begun(&joined);
    let reply = bench.beat("a", joined.epoch, None).unwrap();
    assert_eq!((bench.partitions("a"), reply.beginnings.len()), (2, 0));
    // Nobody has to give up a partition first.
    let others = ["b", "c"].map(|member| bench.beat(member, 0, Some(&["t"])).unwrap().epoch);
    assert!(bench.partitions("b") > 0 && bench.partitions("c") > 0);
    assert_eq!(bench.beat("a", 99, None), Err(ResponseError::FencedMemberEpoch));
    // The answer to the last heartbeat may be lost.
    let next = bench.beat("a", reply.epoch, None).unwrap();
    assert!(next.epoch > reply.epoch);
    assert_eq!(bench.beat("a", reply.epoch, None).unwrap().epoch, next.epoch);
    bench.decide(|draft, around| draft.leave("b", around)).unwrap();
    assert_eq!(bench.beat("b", others[0], None), Err(ResponseError::UnknownMemberId));
    assert_eq!(bench.group.members().len(), 2);
}

#[test]
fn the_clock_may_be_set_back() {
    let mut bench = Bench::new(&[("t", 2)]);
    bench.config.share.members.settings.assignment_interval_ms = 1_000;
    let joined = bench.beat("a", 0, Some(&["t"])).unwrap();
    bench.now_ms -= 3_600_000;
    let again = bench.beat("a", joined.epoch, None).unwrap();
    assert_eq!(again.beginnings.len(), 2, "the first request may be lost");
    bench.begun(&again);
    bench.beat("a", again.epoch, None).unwrap();
    assert_eq!(bench.partitions("a"), 2, "the last assignment lies in the future");
}

#[test]
fn a_new_partition_is_read_from_its_start() {
    let mut bench = Bench::new(&[("t", 1)]);
    let joined = bench.beat("a", 0, Some(&["t"])).unwrap();
    bench.begun(&joined);
    bench.grow("t", 1);
    let reply = bench.beat("a", joined.epoch, None).unwrap();
    assert_eq!(starts(&reply), [(1, 0)]);
}

#[test]
fn a_start_is_repeated_at_the_same_offset_until_it_succeeds() {
    let mut bench = Bench::new(&[("t", 3)]);
    let joined = bench.beat("a", 0, Some(&["t"])).unwrap();
    let all = [(0, NOT_BEGUN), (1, NOT_BEGUN), (2, NOT_BEGUN)];
    assert_eq!(starts(&joined), all);
    // No answer comes.
    bench.now_ms += i64::from(bench.config.share.begin_retry_interval_ms);
    let reply = bench.beat("a", joined.epoch, None).unwrap();
    assert_eq!(starts(&reply), all);
    // One share coordinator answers, and the others are away.
    bench.answered(&reply.beginnings[..1], true);
    bench.answered(&reply.beginnings[1..], false);
    let reply = bench.beat("a", reply.epoch, None).unwrap();
    assert_eq!(starts(&reply), all[1..]);
    bench.begun(&reply);
    bench.grow("t", 2);
    let reply = bench.beat("a", reply.epoch, None).unwrap();
    assert_eq!(starts(&reply), [(3, 0), (4, 0)]);
    bench.answered(&reply.beginnings[1..], true);
    bench.answered(&reply.beginnings[..1], false);
    // As after a change of the coordinator.
    bench.group.starts.clear();
    let reply = bench.beat("a", reply.epoch, None).unwrap();
    assert_eq!(starts(&reply), [(3, 0)]);
    bench.begun(&reply);
    let reply = bench.beat("a", reply.epoch, None).unwrap();
    assert_eq!((starts(&reply).len(), bench.partitions("a")), (0, 5));
}

#[test]
fn a_deleted_topic_costs_one_epoch() {
    let mut bench = Bench::new(&[("t", 1), ("u", 1)]);
    let joined = bench.beat("a", 0, Some(&["t", "u"])).unwrap();
    bench.begun(&joined);
    let before = bench.beat("a", joined.epoch, None).unwrap().epoch;
    let delta = bench.topics.delete("t");
    bench.view = bench.view.next(bench.topics.image.clone(), &delta);
    // The new target has to wait.
    bench.config.share.members.settings.assignment_interval_ms = 1_000;
    assert_eq!((bench.beat("a", before, None).unwrap().epoch, bench.partitions("a")), (before, 1));
    bench.now_ms += 1_000;
    for epoch in [before, before + 1, before + 1] {
        assert_eq!((bench.beat("a", epoch, None).unwrap().epoch, bench.partitions("a")), (before + 1, 1));
    }
}

#[test]
fn a_deletion_covers_the_state_that_a_failed_reset_may_still_create() {
    let mut bench = Bench::new(&[("t", 1)]);
    let (topic_id, image) = (bench.topics.id("t"), bench.topics.image.clone());
    let beginnings = bench.decide(|draft, around| Ok(draft.begin_at(&[(topic_id, 0, 7)], 0, around))).unwrap();
    bench.answered(&beginnings, false);

    let ends = bench.decide(|draft, _| Ok(draft.end_topics(&image, None))).unwrap();
    assert_eq!(ends, [beginnings[0].id.clone()]);
}

#[test]
fn each_reset_has_a_higher_epoch_than_a_state_that_has_outlived_its_group() {
    let mut bench = Bench::new(&[("t", 1)]);
    let topic_id = bench.topics.id("t");
    for state_epoch in [10, 11] {
        let beginnings = bench.decide(|draft, around| Ok(draft.begin_at(&[(topic_id, 0, 7)], 9, around))).unwrap();
        assert_eq!(beginnings[0].state_epoch, state_epoch);
    }
}

#[test]
fn administrators_change_only_groups_without_members() {
    let mut bench = Bench::new(&[("t", 1)]);
    let topic_id = bench.topics.id("t");
    let set = |draft: &mut ShareDraft<'_>, around: &mut Surroundings<'_>| {
        draft.check_empty()?;
        Ok(draft.begin_at(&[(topic_id, 0, 7)], 0, around))
    };
    let beginnings = bench.decide(set).unwrap();
    assert_eq!((beginnings[0].start_offset, beginnings[0].state_epoch), (7, bench.group.epoch()));
    bench.begun(&ShareHeartbeatReply { beginnings, ..ShareHeartbeatReply::default() });
    bench.beat("a", 0, Some(&["t"])).unwrap();
    assert_eq!(bench.partitions("a"), 1);
    assert_eq!(bench.decide(set), Err(ResponseError::NonEmptyGroup));
    bench.decide(|draft, around| draft.leave("a", around)).unwrap();
    // If the share coordinator is away, the group keeps its old position.
    let beginnings = bench.decide(set).unwrap();
    bench.answered(&beginnings, false);
    assert_eq!(starts(&bench.beat("a", 0, Some(&["t"])).unwrap()), []);
    bench.decide(|draft, around| draft.leave("a", around)).unwrap();
    let image = bench.topics.image.clone();
    let ends = bench.decide(|draft, _| Ok(draft.end_topics(&image, None))).unwrap();
    assert_eq!((ends.len(), ends[0].topic_id), (1, topic_id));
    assert!(!bench.group.topics().has_begun(&topic_id, 0) && !bench.group.topics().is_empty());
    let ended = bench.decide(|draft, _| {
        draft.topics_have_ended(&[topic_id]);
        Ok(())
    });
    ended.unwrap();
    assert!(bench.group.topics().is_empty());
}

#[test]
fn a_member_that_joins_at_once_gets_the_offset_of_the_administrator() {
    let mut bench = Bench::new(&[("t", 1)]);
    let topic_id = bench.topics.id("t");
    bench.decide(|draft, around| Ok(draft.begin_at(&[(topic_id, 0, 7)], 0, around))).unwrap();
    assert_eq!(starts(&bench.beat("a", 0, Some(&["t"])).unwrap()), [(0, 7)]);
}
