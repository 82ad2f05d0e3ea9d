//! Tests of groups that change their protocol, and of members that still use the classic one.

use bytes::Bytes;

use super::*;
use crate::coordinator::records::Writer;
use crate::group::classic::{ClassicGroup, FormerMember, JoinReply, JoinRequest, SyncRequest};
use crate::group::config::MigrationPolicy;
use crate::group::consumer::migration::upgrade;
use crate::group::consumer_protocol::{NamedPartitions, parse_assignment, write_assignment};

fn subscription(topics: &[&str], owned: &[(&str, &[i32])]) -> Bytes {
    let mut writer = Writer::new(1).i32(topics.len() as i32);
    for topic in topics {
        writer = writer.string(topic);
    }
    writer = writer.i32(-1).i32(owned.len() as i32);
    for (topic, partitions) in owned {
        writer = writer.string(topic).i32(partitions.len() as i32);
        for partition in *partitions {
            writer = writer.i32(*partition);
        }
    }
    writer.done()
}

fn classic_join(member: &str, owned: &[(&str, &[i32])]) -> JoinRequest {
    JoinRequest {
        token: 0,
        member_id: member.into(),
        instance_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: subscription(&["t"], owned) }],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        reason: None,
        member_id_required: true,
        can_skip_assignment: true,
        fresh_id: Uuid::from_u128(9),
        shown: None,
    }
}

fn sync(member: &str, generation: i32) -> SyncRequest {
    SyncRequest {
        token: 0,
        generation,
        member_id: member.into(),
        instance_id: None,
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments: HashMap::new(),
    }
}

impl Bench {
    fn classic_join(&mut self, request: &JoinRequest) -> Result<JoinReply, ResponseError> {
        self.decide(|draft, around, jobs| draft.classic_join(&request.member_id, request, around, jobs))
    }

    fn synced(&self, member: &str, generation: i32) -> Result<Vec<i32>, ResponseError> {
        let synced = self.group.classic_sync(&sync(member, generation), &self.view.image, &mut Vec::new());
        let assignment = parse_assignment(&synced.map_err(|error| error.code)?).unwrap();
        Ok(assignment.partitions.into_values().flatten().collect())
    }

    fn classic_beat(&self, member: &str, generation: i32) -> Result<(), ResponseError> {
        self.group.classic_heartbeat(member, None, generation, &mut Vec::new()).map_err(|error| error.code)
    }

    fn upgraded(&mut self, classic: &ClassicGroup) -> Result<ConsumerGroup, String> {
        let mut around = Surroundings {
            config: &self.config,
            settings: self.config.consumer.members.settings,
            topics: &self.view,
            hashes: &mut self.hashes,
            now_ms: self.now_ms,
            shown: None,
        };
        let (group, made) = upgrade(classic, &mut around).map_err(|error| error.message)?;
        let mut loaded = ConsumerGroup::new(group.group_id.clone());
        made.into_iter().for_each(|change| drop(loaded.apply(change)));
        assert_eq!(view(&loaded), view(&group));
        check(&group);
        Ok(group)
    }
}

/// A stable classic group of two members that share topic `t`.
fn classic_group(assignor: &str, user_data: bool) -> ClassicGroup {
    let member = |id: &str, partitions: Vec<i32>| FormerMember {
        member_id: id.into(),
        instance_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: 60_000,
        session_timeout_ms: 10_000,
        protocols: vec![Protocol { name: assignor.into(), metadata: subscription(&["t"], &[]) }],
        assignment: if user_data {
            Writer::new(0).i32(0).bytes(b"x").done()
        } else {
            write_assignment(1, &NamedPartitions::from([("t".into(), partitions)]))
        },
    };
    ClassicGroup::downgraded("group".into(), 7, vec![member("a", vec![0, 1]), member("b", vec![2, 3])], 5)
}

#[test]
fn a_classic_group_moves_on_member_by_member_and_back() {
    let mut bench = Bench::new(&[("t", 4)]);
    bench.group = bench.upgraded(&classic_group("range", false)).unwrap();
    assert_eq!((bench.group.state(), bench.group.epoch()), (State::Stable, 7));
    assert_eq!([bench.held("a"), bench.held("b")], [vec![(1, 0), (1, 1)], vec![(1, 2), (1, 3)]]);
    assert_eq!(bench.classic_beat("a", 7), Ok(()));
    assert_eq!(bench.classic_beat("a", 6), Err(ResponseError::IllegalGeneration));
    // A member of the new protocol joins. The classic members have to join again, and give up partitions.
    bench.beat(joins("n", &["t"])).unwrap();
    assert_eq!(bench.classic_beat("a", 7), Err(ResponseError::RebalanceInProgress));
    assert_eq!(bench.synced("a", 7), Err(ResponseError::RebalanceInProgress));
    let joined = bench.classic_join(&classic_join("a", &[("t", &[0, 1])])).unwrap();
    assert_eq!((joined.error, joined.protocol_name.as_deref(), joined.members.len()), (None, Some("range"), 0));
    bench.classic_join(&classic_join("b", &[("t", &[2, 3])])).unwrap();
    for _ in 0..3 {
        for member in ["a", "b"] {
            let generation = bench.group.members[member].current.epoch;
            let has = bench.synced(member, generation).unwrap();
            if bench.classic_beat(member, generation).is_err() {
                bench.classic_join(&classic_join(member, &[("t", &has)])).unwrap();
            }
        }
        let current = bench.group.members["n"].current.clone();
        bench
            .beat(HeartbeatRequest { owned: Some(current.assigned.partitions()), ..beats("n", current.epoch) })
            .unwrap();
    }
    assert_eq!(bench.group.state(), State::Stable);
    assert!(["a", "b", "n"].iter().all(|member| !bench.held(member).is_empty()));
    // The new member leaves, and the group becomes classic.
    let leaving = [Arc::from("n")];
    assert!(
        bench.group.is_classic_without(&leaving, &bench.config) && !bench.group.is_classic_without(&[], &bench.config)
    );
    let classic = bench.group.downgrade(&leaving, &bench.view.image, 9).unwrap();
    assert_eq!((classic.generation(), classic.members().len()), (bench.group.epoch(), 2));
    for member in classic.members() {
        let told = parse_assignment(&member.assignment).unwrap().partitions.into_values().flatten().collect::<Vec<_>>();
        assert_eq!(told, bench.synced(&member.member_id, classic.generation()).unwrap());
    }
    for (policy, allowed) in [(MigrationPolicy::Upgrade, false), (MigrationPolicy::Downgrade, true)] {
        bench.config.consumer.migration = policy;
        assert_eq!(bench.group.is_classic_without(&leaving, &bench.config), allowed);
    }
}

#[test]
fn some_groups_stay_classic() {
    let mut bench = Bench::new(&[("t", 4)]);
    let why = |bench: &mut Bench, user_data| bench.upgraded(&classic_group("own", user_data)).unwrap_err();
    assert!(why(&mut bench, true).contains("custom assignor"));
    // librdkafka's assignors do this.
    assert!(bench.upgraded(&classic_group("cooperative-sticky", true)).is_ok());
    bench.config.consumer.max_size = 1;
    assert!(why(&mut bench, false).contains("maximum size"));
    bench.config.consumer.migration = MigrationPolicy::Downgrade;
    assert!(why(&mut bench, false).contains("upgrade is disabled"));
}

#[test]
fn classic_members_must_fit_in() {
    let mut bench = Bench::new(&[("t", 4)]);
    bench.beat(as_instance(joins("n", &["t"]), "i")).unwrap();
    let unknown = JoinRequest { member_id: "".into(), ..classic_join("", &[]) };
    let id: Arc<str> = "client-9".into();
    let told = bench.decide(|draft, around, jobs| draft.classic_join(&id, &unknown, around, jobs)).unwrap();
    assert_eq!((told.error, &told.member_id), (Some(ResponseError::MemberIdRequired), &id));
    assert!(bench.group.member(&id).is_none());
    // The id comes before anything about the subscription.
    let mut broken = unknown.clone();
    broken.protocols[0].metadata = Bytes::from_static(b"x");
    let told = bench.decide(|draft, around, jobs| draft.classic_join(&id, &broken, around, jobs)).unwrap();
    assert_eq!(told.error, Some(ResponseError::MemberIdRequired));
    bench.classic_join(&classic_join("client-9", &[])).unwrap();
    let mut other = classic_join("c", &[]);
    other.protocols[0].name = "sticky".into();
    assert_eq!(bench.classic_join(&other), Err(ResponseError::InconsistentGroupProtocol));
    let mut broken = classic_join("c", &[]);
    broken.protocols[0].metadata = Bytes::from_static(b"x");
    assert_eq!(bench.classic_join(&broken), Err(ResponseError::InconsistentGroupProtocol));
    assert_eq!(bench.classic_beat("n", 1), Err(ResponseError::UnknownMemberId), "it speaks the other protocol");
    // A static member that goes back to the classic protocol replaces its previous self, and the group becomes
    // classic.
    let back = JoinRequest { instance_id: Some("i".into()), ..unknown };
    let id: Arc<str> = "i-9".into();
    bench.decide(|draft, around, jobs| draft.classic_join(&id, &back, around, jobs)).unwrap();
    assert!(bench.group.member("n").is_none() && bench.group.is_classic_without(&[], &bench.config));
    bench.config.consumer.migration = MigrationPolicy::Disabled;
    assert_eq!(bench.classic_join(&classic_join("client-9", &[])), Err(ResponseError::InconsistentGroupProtocol));
}
