//! Tests of a streams group's rules, without a clock or a log.

use super::heartbeat::{StreamsHeartbeat, StreamsReply};
use super::*;
use crate::group::config::{GroupConfig, StreamsConfig};
use crate::group::consumer::LEFT_FOR_NOW_EPOCH;
use crate::group::test_topics::TestTopics;
use crate::group::topics::{TopicHashes, TopicsView};
use crate::protocol::streams::{CopartitionGroup, KeyValue, Subtopology, TopicInfo};

mod topics;

/// A word count: lines are split into words, which a second subtopology counts.
pub fn word_count() -> Topology {
    let topic = |name: &str| TopicInfo {
        name: name.into(),
        topic_configs: vec![KeyValue { key: "cleanup.policy".into(), value: "compact".into() }],
        ..TopicInfo::default()
    };
    let split = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["lines".into()],
        repartition_sink_topics: vec!["words-repartition".into()],
        ..Subtopology::default()
    };
    let count = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: vec![topic("words-repartition")],
        state_changelog_topics: vec![topic("counts-changelog")],
        copartition_groups: vec![CopartitionGroup {
            repartition_source_topics: vec![0],
            ..CopartitionGroup::default()
        }],
        ..Subtopology::default()
    };
    Topology { epoch: 0, subtopologies: vec![split, count] }
}

struct Bench {
    group: StreamsGroup,
    settings: StreamsSettings,
    topics: TestTopics,
    view: TopicsView,
    hashes: TopicHashes,
    now_ms: i64,
}

impl Bench {
    fn new(topics: &[(&str, usize)]) -> Self {
        let topics = TestTopics::with(topics);
        let mut settings = StreamsConfig::default().defaults;
        (settings.initial_delay_ms, settings.members.assignment_interval_ms) = (0, 0);
        Self {
            group: StreamsGroup::new("g".into()),
            settings,
            view: TopicsView::new(topics.image.clone()),
            topics,
            hashes: TopicHashes::default(),
            now_ms: 1_000_000,
        }
    }

    /// With all topics of the word count, and two partitions.
    fn ready() -> Self {
        Self::new(&[("lines", 2), ("words-repartition", 2), ("counts-changelog", 2)])
    }

    fn create(&mut self, name: &str, partitions: usize) {
        let delta = self.topics.create(name, partitions);
        self.view = self.view.next(self.topics.image.clone(), &delta);
    }

    fn decide<R>(
        &mut self,
        decide: impl FnOnce(&mut StreamsDraft<'_>, &mut StreamsSurroundings<'_>) -> Result<R, GroupError>,
    ) -> Result<R, GroupError> {
        let config = GroupConfig::default();
        let mut around = StreamsSurroundings {
            config: &config,
            settings: self.settings.clone(),
            topics: &self.view,
            hashes: &mut self.hashes,
            now_ms: self.now_ms,
            shown: None,
        };
        let before = seen(&self.group);
        let mut draft = StreamsDraft::new(&mut self.group);
        match decide(&mut draft, &mut around) {
            Ok(result) => {
                let changes = draft.finish();
                let mut back = self.group.clone();
                changes.undo.into_iter().for_each(|change| drop(back.apply(change)));
                assert_eq!(seen(&back), before, "changes can be reverted");
                Ok(result)
            }
            Err(error) => {
                drop(draft);
                assert_eq!(seen(&self.group), before, "a refusal changes nothing");
                Err(error)
            }
        }
    }

    fn ask(&mut self, asked: StreamsHeartbeat) -> Result<StreamsReply, GroupError> {
        self.decide(|draft, around| draft.heartbeat(&asked, around))
    }

    fn join(&mut self, member: &str) -> StreamsReply {
        self.ask(joining(member)).unwrap()
    }

    /// The member has exactly the tasks that it was told.
    fn beat(&mut self, member: &str) -> Result<StreamsReply, GroupError> {
        let current = self.group.members[member].current.clone();
        let owned = Some(current.assigned.tasks());
        self.ask(StreamsHeartbeat { owned, epoch: current.epoch, topology: None, ..joining(member) })
    }

    fn active(&self, member: &str) -> usize {
        self.group.members[member].current.assigned.active.len()
    }
}

pub fn joining(member: &str) -> StreamsHeartbeat {
    StreamsHeartbeat {
        member_id: member.into(),
        rebalance_timeout_ms: Some(60_000),
        topology: Some(word_count()),
        owned: Some(Tasks::default()),
        process_id: Some(member.into()),
        ..StreamsHeartbeat::default()
    }
}

/// All data in the log, and what is computed from it.
pub fn seen(group: &StreamsGroup) -> impl std::fmt::Debug + PartialEq + use<> {
    let targets: BTreeMap<_, _> = group.targets.clone().into_iter().collect();
    (
        (group.data.clone(), group.topology.clone(), group.target_epoch, group.target_timestamp_ms),
        (group.members.clone(), targets, group.stable.clone()),
        group.static_members.clone().into_iter().collect::<BTreeMap<_, _>>(),
        group.holders.sorted(),
    )
}

/// No status codes.
const NOTHING: [i8; 0] = [];

fn codes(reply: &StreamsReply) -> Vec<i8> {
    reply.status.iter().map(|status| status.status_code).collect()
}

#[test]
fn one_member_gets_all_tasks_and_shares_them_with_the_next() {
    let mut bench = Bench::ready();
    assert_eq!(bench.beat_unknown(), ResponseError::UnknownMemberId);
    let joined = bench.join("a");
    assert_eq!((joined.epoch, bench.active("a"), codes(&joined)), (2, 4, vec![]));
    assert_eq!(bench.group.state(), StreamsState::Stable);
    assert_eq!(bench.beat("a").unwrap().tasks, None, "nothing new");
    let second = bench.join("b");
    // The tasks are not free yet.
    assert_eq!((second.epoch, bench.active("b")), (3, 0));
    assert_eq!(bench.group.state(), StreamsState::Reconciling);
    // a still works on its tasks, and is told which ones it keeps.
    let all = bench.group.members["a"].current.assigned.tasks();
    let told = bench.ask(StreamsHeartbeat { owned: Some(all), epoch: 2, topology: None, ..joining("a") }).unwrap();
    assert_eq!((told.epoch, told.tasks.unwrap().active.len()), (2, 2));
    assert_eq!(bench.group.members["a"].current.state, TaskState::UnrevokedTasks);
    assert_eq!(bench.beat("b").unwrap().tasks, None);
    // Now it has given them up.
    assert_eq!(bench.beat("a").unwrap().epoch, 3);
    assert_eq!(bench.beat("b").unwrap().tasks.unwrap().active.len(), 2);
    assert_eq!(bench.group.state(), StreamsState::Stable);
    // The answer to the last heartbeat may be lost.
    let owned = Some(Tasks::default());
    assert!(bench.ask(StreamsHeartbeat { owned, epoch: 2, topology: None, ..joining("a") }).is_ok());
    let fenced = bench.ask(StreamsHeartbeat { epoch: 9, topology: None, ..joining("a") }).unwrap_err();
    assert_eq!(fenced.code, ResponseError::FencedMemberEpoch);
    bench.decide(|draft, _| draft.leave(&StreamsHeartbeat { epoch: -1, ..joining("b") })).unwrap();
    bench.beat("a").unwrap();
    assert_eq!((bench.active("a"), bench.group.state()), (4, StreamsState::Stable));
}

impl Bench {
    fn beat_unknown(&mut self) -> ResponseError {
        self.ask(StreamsHeartbeat { epoch: 3, topology: None, ..joining("x") }).unwrap_err().code
    }
}

#[test]
fn standby_tasks_are_copies_on_other_processes() {
    let mut bench = Bench::ready();
    bench.settings.standby_replicas = 1;
    bench.join("a");
    bench.join("b");
    for _ in 0..3 {
        bench.beat("a").unwrap();
        bench.beat("b").unwrap();
    }
    assert_eq!(bench.group.state(), StreamsState::Stable);
    let held = |member: &str| bench.group.members[member].current.assigned.clone();
    let (a, b) = (held("a"), held("b"));
    assert_eq!((a.standby.len() + b.standby.len(), a.active.len() + b.active.len()), (2, 4));
    assert!(a.standby.iter().all(|task| b.active.contains_key(task) && &*task.subtopology == "1"));
    // When a leaves, b makes its copies active.
    bench.decide(|draft, _| draft.leave(&StreamsHeartbeat { epoch: -1, ..joining("a") })).unwrap();
    bench.beat("b").unwrap();
    let b = bench.group.members["b"].current.assigned.clone();
    assert_eq!((b.active.len(), b.standby.len()), (4, 0));
}

#[test]
fn all_members_need_the_same_topology() {
    let mut bench = Bench::ready();
    bench.join("a");
    let other = Topology { subtopologies: word_count().subtopologies[..1].to_vec(), epoch: 0 };
    let refused = bench.ask(StreamsHeartbeat { topology: Some(other.clone()), ..joining("b") }).unwrap_err();
    assert_eq!(refused.code, ResponseError::InvalidRequest);
    let newer = StreamsHeartbeat { topology: Some(Topology { epoch: 5, ..other }), ..joining("c") };
    assert_eq!(bench.group.clone().topology.unwrap().epoch, 0);
    assert!(bench.ask(newer).is_err());
    let mut later = Bench::ready();
    later.ask(StreamsHeartbeat { topology: Some(Topology { epoch: 5, ..word_count() }), ..joining("a") }).unwrap();
    assert_eq!(codes(&later.join("b")), [StatusCode::StaleTopology as i8]);
}

#[test]
fn an_empty_group_waits_for_more_members() {
    let mut bench = Bench::ready();
    bench.settings.initial_delay_ms = 3_000;
    let joined = bench.join("a");
    assert_eq!((joined.delay_ms, codes(&joined), joined.epoch), (Some(3_000), vec![5], 1));
    let second = bench.join("b");
    assert_eq!((second.delay_ms, codes(&second)), (None, vec![5]));
    bench
        .decide(|draft, around| {
            draft.end_delay(around);
            Ok(())
        })
        .unwrap();
    assert_eq!(codes(&bench.beat("a").unwrap()), NOTHING);
    bench.beat("b").unwrap();
    assert_eq!((bench.active("a"), bench.active("b")), (2, 2));
    // Later members wait for the interval between two assignments.
    bench.settings.members.assignment_interval_ms = 1_000;
    assert_eq!(codes(&bench.join("c")), [5]);
    bench.now_ms += 1_000;
    assert_eq!(codes(&bench.beat("c").unwrap()), NOTHING);
    assert_eq!(codes(&bench.join("d")), [5]);
    bench.now_ms -= 3_600_000;
    assert_eq!(codes(&bench.beat("d").unwrap()), NOTHING, "the clock was set back");
}

#[test]
fn a_static_member_comes_back_to_its_tasks() {
    let mut bench = Bench::ready();
    let with_id = |member: &str| StreamsHeartbeat {
        instance_id: Some("i".into()),
        process_id: Some("p".into()),
        ..joining(member)
    };
    bench.ask(with_id("a")).unwrap();
    bench.join("other");
    assert_eq!(bench.ask(with_id("b")).unwrap_err().code, ResponseError::UnreleasedInstanceId);
    let epoch = bench.group.data.epoch;
    bench.decide(|draft, _| draft.leave(&StreamsHeartbeat { epoch: LEFT_FOR_NOW_EPOCH, ..with_id("a") })).unwrap();
    let back = bench.ask(with_id("b")).unwrap();
    assert_eq!(bench.group.data.epoch, epoch, "nobody else notices");
    assert!(!back.tasks.unwrap().active.is_empty() && !bench.group.members.contains_key("a"));
    let old = StreamsHeartbeat { epoch: back.epoch, topology: None, ..with_id("a") };
    assert_eq!(bench.ask(old).unwrap_err().code, ResponseError::FencedInstanceId);
}

#[test]
fn one_member_can_stop_the_whole_application() {
    let mut bench = Bench::ready();
    bench.join("a");
    bench.join("b");
    let leaving = StreamsHeartbeat { epoch: -1, shuts_down: true, ..joining("b") };
    bench.decide(|draft, _| draft.leave(&leaving)).unwrap();
    assert_eq!(codes(&bench.beat("a").unwrap()), [StatusCode::ShutdownApplication as i8]);
    bench.decide(|draft, _| draft.leave(&StreamsHeartbeat { epoch: -1, ..joining("a") })).unwrap();
    assert_eq!(codes(&bench.join("a")), NOTHING, "a new start");
}

#[test]
fn instances_learn_where_the_others_are() {
    let mut bench = Bench::ready();
    let at = |member: &str, port| StreamsHeartbeat {
        endpoint: Some(Endpoint { host: "h".into(), port }),
        ..joining(member)
    };
    let joined = bench.ask(at("a", 1)).unwrap();
    assert_eq!(joined.endpoints_epoch, 1);
    let endpoints = joined.endpoints.unwrap();
    assert_eq!((endpoints.len(), endpoints[0].active_partitions.len()), (1, 2));
    assert_eq!(endpoints[0].active_partitions[0].topic, "lines");
    let known = StreamsHeartbeat { epoch: 2, endpoints_epoch: 1, topology: None, ..joining("a") };
    assert_eq!(bench.ask(known.clone()).unwrap().endpoints, None);
    bench.ask(at("b", 2)).unwrap();
    assert_eq!(bench.ask(known).unwrap().endpoints.unwrap().len(), 2);
}

#[test]
fn offsets_need_the_epoch_of_their_task() {
    let mut bench = Bench::ready();
    assert!(bench.group.commit_right("", -1, 2).is_ok());
    bench.join("a");
    assert_eq!(bench.group.commit_right("", -1, 9).err(), Some(ResponseError::UnknownMemberId));
    assert_eq!(bench.group.commit_right("a", 2, 8).err(), Some(ResponseError::UnsupportedVersion));
    assert_eq!(bench.group.commit_right("a", 3, 9).err(), Some(ResponseError::StaleMemberEpoch));
    assert_eq!(bench.group.commit_right("a", 2, 9).unwrap().check("lines", 0), Ok(()));
    bench.join("b");
    bench.beat("a").unwrap();
    bench.beat("a").unwrap();
    // It may still commit what it has had since the last epoch.
    let right = bench.group.commit_right("a", 2, 9).unwrap();
    let allowed = (0..2).filter(|partition| right.check("lines", *partition).is_ok()).count();
    assert_eq!((allowed, right.check("unknown", 0)), (1, Err(ResponseError::StaleMemberEpoch)));
    assert_eq!(bench.group.check_fetch(Some("a"), 2), Err(ResponseError::StaleMemberEpoch));
    assert_eq!((bench.group.check_fetch(Some("a"), 3), bench.group.check_fetch(None, -1)), (Ok(()), Ok(())));
    assert!(bench.group.is_subscribed_to("lines") && !bench.group.is_subscribed_to("counts-changelog"));
}
