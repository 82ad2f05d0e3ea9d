//! Tests of a group's rules, without a clock or a log.

use proptest::prelude::*;

use super::heartbeat::{HeartbeatReply, HeartbeatRequest, Job};
use super::partitions::Partitions;
use super::*;
use crate::group::test_topics::TestTopics;

mod classic;
mod joining;
mod subscribing;

/// A group and its environment.
struct Bench {
    group: ConsumerGroup,
    config: GroupConfig,
    topics: TestTopics,
    view: TopicsView,
    hashes: TopicHashes,
    now_ms: i64,
    timers: Vec<TimerCall>,
    jobs: Vec<Job>,
}

/// A heartbeat of a member that joins.
fn joins(member: &str, topics: &[&str]) -> HeartbeatRequest {
    HeartbeatRequest {
        rebalance_timeout_ms: Some(5_000),
        topics: Some(topics.iter().map(|name| Arc::from(*name)).collect()),
        owned: Some(Partitions::default()),
        ..beats(member, 0)
    }
}

fn joins_by_regex(member: &str, regex: &str) -> HeartbeatRequest {
    HeartbeatRequest { topics: None, regex: Some(regex.into()), ..joins(member, &[]) }
}

/// A heartbeat without news.
fn beats(member: &str, epoch: i32) -> HeartbeatRequest {
    HeartbeatRequest {
        member_id: member.into(),
        epoch,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: None,
        topics: None,
        regex: None,
        assignor: None,
        owned: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        shown: None,
    }
}

fn as_instance(request: HeartbeatRequest, instance: &str) -> HeartbeatRequest {
    HeartbeatRequest { instance_id: Some(instance.into()), ..request }
}

impl Bench {
    fn new(topics: &[(&str, usize)]) -> Self {
        let topics = TestTopics::with(topics);
        let view = TopicsView::new(topics.image.clone());
        let mut config = GroupConfig::default();
        config.consumer.members.settings.assignment_interval_ms = 0;
        Self {
            group: ConsumerGroup::new("group".into()),
            config,
            topics,
            view,
            hashes: TopicHashes::default(),
            now_ms: 1_000_000,
            timers: Vec::new(),
            jobs: Vec::new(),
        }
    }

    fn change_topics(&mut self, change: impl FnOnce(&mut TestTopics) -> crate::cluster::Delta) {
        let delta = change(&mut self.topics);
        self.view = self.view.next(self.topics.image.clone(), &delta);
    }

    fn decide<R>(
        &mut self,
        decide: impl FnOnce(&mut Draft<'_>, &mut Surroundings<'_>, &mut Vec<Job>) -> Result<R, GroupError>,
    ) -> Result<R, ResponseError> {
        let mut around = Surroundings {
            config: &self.config,
            settings: self.config.consumer.members.settings,
            topics: &self.view,
            hashes: &mut self.hashes,
            now_ms: self.now_ms,
            shown: None,
        };
        self.jobs.clear();
        let before = view(&self.group);
        let mut draft = Draft::new(&mut self.group);
        let result = decide(&mut draft, &mut around, &mut self.jobs);
        match result {
            Ok(result) => {
                let changes = draft.finish();
                // A new coordinator that reads the changes has the same state, and the changes can be reverted.
                let mut back = self.group.clone();
                changes.undo.iter().for_each(|change| drop(back.apply(change.clone())));
                assert_eq!(view(&back), before);
                self.timers = changes.timers;
                check(&self.group);
                Ok(result)
            }
            Err(error) => {
                drop(draft);
                assert_eq!(view(&self.group), before, "a refusal changes nothing");
                Err(error.code)
            }
        }
    }

    fn beat(&mut self, request: HeartbeatRequest) -> Result<HeartbeatReply, ResponseError> {
        let around = Surroundings {
            config: &self.config,
            settings: self.config.consumer.members.settings,
            topics: &self.view,
            hashes: &mut self.hashes,
            now_ms: self.now_ms,
            shown: None,
        };
        let idle = self.group.idle_heartbeat(&request, &around);
        let reply = self.decide(|draft, around, jobs| draft.heartbeat(&request, around, jobs))?;
        if let Some(idle) = idle {
            assert_eq!(idle, reply, "the short way says the same");
        }
        Ok(reply)
    }

    /// A member sends heartbeats and does what the responses say, until nothing changes.
    fn settle(&mut self, members: &[&str]) {
        for _ in 0..6 {
            for member in members {
                let current = self.group.members[*member].current.clone();
                let owned = Some(current.assigned.partitions());
                self.beat(HeartbeatRequest { owned, ..beats(member, current.epoch) }).unwrap();
            }
        }
        assert_eq!(self.group.state(), State::Stable);
    }

    fn held(&self, member: &str) -> Vec<(u128, i32)> {
        self.group.members[member].current.assigned.iter().map(|(id, partition, _)| (id.as_u128(), partition)).collect()
    }
}

pub type View =
    (i32, i64, i32, i64, BTreeMap<Arc<str>, Member>, BTreeMap<Arc<str>, Partitions>, BTreeMap<Arc<str>, ResolvedRegex>);

/// Everything that is in the log.
pub fn view(group: &ConsumerGroup) -> View {
    let members = group.members.iter().map(|(id, member)| (id.clone(), member.clone())).collect();
    let targets = group.targets.iter().map(|(id, target)| (id.clone(), (**target).clone())).collect();
    let ConsumerGroup { epoch, metadata_hash, target_epoch, target_timestamp_ms, regexes, .. } = group.clone();
    (epoch, metadata_hash, target_epoch, target_timestamp_ms, members, targets, regexes)
}

/// Checks the computed fields, and that no partition has two members.
fn check(group: &ConsumerGroup) {
    let mut again = ConsumerGroup::new(group.group_id.clone());
    let mut holders = HashMap::new();
    for (id, member) in &group.members {
        again.apply(Change::Member(id.clone(), Some(Box::new(member.data.clone()))));
        again.apply(Change::Current(id.clone(), Some(Box::new(member.current.clone()))));
        for (topic_id, partition, _) in member.current.assigned.iter().chain(member.current.revoking.iter()) {
            assert_eq!(holders.insert((topic_id, partition), id.clone()), None, "two holders");
        }
    }
    assert_eq!(group.owners, holders);
    assert_eq!(group.stable, again.stable);
    assert_eq!(group.subscriptions, again.subscriptions);
    assert_eq!(group.static_members, again.static_members);
    assert_eq!(group.assignors, again.assignors);
    assert_eq!(group.regex_members, again.regex_members);
    assert_eq!((group.classic_members, &group.classic_protocols), (again.classic_members, &again.classic_protocols));
}

#[derive(Clone, Debug)]
enum Step {
    Join(usize),
    Subscribe(usize, u8),
    Beat { member: usize, gives_up: bool },
    Leave(usize),
    LeaveForNow(usize),
    Wait(i64),
    Grow,
}

fn step() -> impl Strategy<Value = Step> {
    let member = 0usize..5;
    prop_oneof![
        3 => member.clone().prop_map(Step::Join),
        2 => (member.clone(), 0u8..4).prop_map(|(member, topics)| Step::Subscribe(member, topics)),
        12 => (member.clone(), any::<bool>()).prop_map(|(member, gives_up)| Step::Beat { member, gives_up }),
        1 => member.clone().prop_map(Step::Leave),
        1 => member.prop_map(Step::LeaveForNow),
        1 => (0i64..3_000).prop_map(Step::Wait),
        1 => Just(Step::Grow),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    /// Whatever members do, no partition has two members. When they only send heartbeats, the group gets stable and
    /// every partition is assigned.
    #[test]
    fn groups_settle_after_anything(steps in prop::collection::vec(step(), 1..80), interval_ms in prop_oneof![Just(0), Just(1_000)]) {
        let mut bench = Bench::new(&[("a", 3), ("b", 4)]);
        bench.config.consumer.members.settings.assignment_interval_ms = interval_ms;
        // The partitions of each client. They may be older than its last response.
        let mut owned: HashMap<String, Partitions> = HashMap::new();
        let topics = |which: u8| -> Vec<&str> { [("a", 1), ("b", 2)].iter().filter(|(_, bit)| which & bit != 0).map(|(name, _)| *name).collect() };
        for step in steps {
            let name = |member: usize| format!("m{member}");
            let instance = |member: usize, request| if member >= 3 { as_instance(request, &format!("i{member}")) } else { request };
            let epoch = |bench: &Bench, member: usize| bench.group.member(&name(member)).map(|m| m.current.epoch);
            match step {
                Step::Join(member) => {
                    if bench.beat(instance(member, joins(&name(member), &["a", "b"]))).is_ok() {
                        owned.insert(name(member), Partitions::default());
                    }
                }
                Step::Subscribe(member, which) => {
                    let Some(epoch) = epoch(&bench, member).filter(|epoch| *epoch > 0) else { continue };
                    let topics = Some(topics(which).into_iter().map(Arc::from).collect());
                    bench.beat(instance(member, HeartbeatRequest { topics, ..beats(&name(member), epoch) })).unwrap();
                }
                Step::Beat { member, gives_up } => {
                    let Some(epoch) = epoch(&bench, member).filter(|epoch| *epoch > 0) else { continue };
                    let has = owned.entry(name(member)).or_default().clone();
                    let reply = bench.beat(instance(member, HeartbeatRequest { owned: Some(has), ..beats(&name(member), epoch) })).unwrap();
                    if let (true, Some(assignment)) = (gives_up, reply.assignment) {
                        owned.insert(name(member), assignment);
                    }
                }
                Step::Leave(member) => {
                    let Ok(id) = bench.group.leaving(&name(member), None) else { continue };
                    bench.decide(|draft, around, _| { draft.fence(&[id], around); Ok(()) }).unwrap();
                    owned.remove(&name(member));
                }
                Step::LeaveForNow(member) => {
                    let _ = bench.decide(|draft, _, _| draft.leave_for_now(&name(member), &format!("i{member}")));
                    owned.remove(&name(member));
                }
                Step::Wait(ms) => bench.now_ms += ms,
                Step::Grow => bench.change_topics(|topics| topics.grow("a", 1)),
            }
        }
        // Members that were away come back, and all members continue.
        bench.now_ms += 10_000;
        let members: Vec<String> = (0..5).map(|member| format!("m{member}")).filter(|id| bench.group.member(id).is_some()).collect();
        for (index, id) in members.iter().enumerate() {
            if bench.group.members[id.as_str()].current.epoch < 0 {
                bench.beat(as_instance(joins(&members[index], &["a", "b"]), &id.replace('m', "i"))).unwrap();
            }
        }
        for _ in 0..12 {
            bench.now_ms += 1_000;
            for id in &members {
                let current = bench.group.members[id.as_str()].current.clone();
                bench.beat(HeartbeatRequest { owned: Some(current.assigned.partitions()), ..beats(id, current.epoch) }).unwrap();
            }
        }
        prop_assert_eq!(bench.group.state(), if members.is_empty() { State::Empty } else { State::Stable });
        let wanted: usize = ["a", "b"].iter().filter(|name| bench.group.is_subscribed_to(name)).map(|name| bench.topics.image.topic(name).unwrap().partitions.len()).sum();
        prop_assert_eq!(bench.group.owners.len(), wanted);
    }
}
