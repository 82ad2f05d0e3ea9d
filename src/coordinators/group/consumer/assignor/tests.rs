use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn id(topic: usize) -> Uuid {
    Uuid::from_u128(topic as u128 + 1)
}

/// Creates a group from the sizes of the topics and the topics of each member.
fn spec(sizes: &[i32], wants: &[&[usize]]) -> Spec {
    let mut subscriptions: Vec<Vec<usize>> = Vec::new();
    let members = wants.iter().enumerate().map(|(index, topics)| {
        let subscription = subscriptions.iter().position(|known| known == topics).unwrap_or_else(|| {
            subscriptions.push(topics.to_vec());
            subscriptions.len() - 1
        });
        let member_id = format!("m{index:03}").into();
        MemberSpec { member_id, instance_id: None, subscription, target: Arc::default() }
    });
    let members = members.collect();
    let topics = sizes.iter().enumerate().map(|(topic, size)| TopicSpec { id: id(topic), partitions: *size }).collect();
    Spec { topics, subscriptions, members }
}

/// The same group after it has got these targets.
fn after(mut spec: Spec, targets: Vec<Arc<Partitions>>) -> Spec {
    spec.members.iter_mut().zip(targets).for_each(|(member, target)| member.target = target);
    spec
}

fn given(targets: &[Arc<Partitions>]) -> Vec<Vec<(u128, i32)>> {
    targets.iter().map(|target| target.iter().map(|(topic, p)| (topic.as_u128() - 1, p)).collect()).collect()
}

fn sizes(targets: &[Arc<Partitions>]) -> Vec<usize> {
    targets.iter().map(|target| target.count()).collect()
}

/// The number of partitions that have changed their member.
fn moved(before: &Spec, targets: &[Arc<Partitions>]) -> usize {
    let kept = |(member, target): (&MemberSpec, &Arc<Partitions>)| {
        member.target.iter().filter(|(topic, partition)| target.contains(topic, *partition)).count()
    };
    let all: usize = before.members.iter().map(|member| member.target.count()).sum();
    all - before.members.iter().zip(targets).map(kept).sum::<usize>()
}

#[test]
fn uniform_shares_evenly_and_moves_little() {
    let three = spec(&[4, 3], &[&[0, 1], &[0, 1], &[0, 1]]);
    let first = three.assign(UNIFORM);
    assert_eq!(given(&first), [vec![(0, 0), (0, 1), (0, 2)], vec![(0, 3), (1, 0)], vec![(1, 1), (1, 2)]]);
    let again = after(three.clone(), first.clone()).assign(UNIFORM);
    assert!(first.iter().zip(&again).all(|(a, b)| Arc::ptr_eq(a, b)), "nothing changes, nothing is copied");
    // The first member leaves. Only its partitions move.
    let mut two = after(three, first);
    two.members.remove(0);
    let targets = two.assign(UNIFORM);
    assert_eq!((moved(&two, &targets), sizes(&targets)), (0, vec![4, 3]));
    // A new member gets a third. Members with one more keep it.
    let mut grown = after(two, targets);
    grown.members.insert(0, MemberSpec { member_id: "a".into(), target: Arc::default(), ..grown.members[0].clone() });
    let targets = grown.assign(UNIFORM);
    assert_eq!((moved(&grown, &targets), sizes(&targets)), (2, vec![2, 3, 2]));
}

#[test]
fn a_thousand_partitions_move_no_more_than_they_must_when_one_leaves() {
    let mut group = spec(&[1000], &[&[0][..]; 50]);
    let targets = group.assign(UNIFORM);
    group = after(group, targets);
    group.members.remove(17);
    let targets = group.assign(UNIFORM);
    assert_eq!(moved(&group, &targets), 0);
    assert!(sizes(&targets).iter().all(|size| (20..=21).contains(size)));
}

#[test]
fn uniform_takes_differing_wishes_into_account() {
    let group = spec(&[2, 6], &[&[0], &[0, 1], &[1]]);
    let targets = group.assign(UNIFORM);
    assert_eq!(sizes(&targets), [2, 3, 3]);
    let alone = spec(&[1, 10], &[&[0], &[1]]);
    assert_eq!(sizes(&alone.assign(UNIFORM)), [1, 10]);
    assert_eq!(sizes(&spec(&[3], &[&[], &[0]]).assign(UNIFORM)), [0, 3], "who wants nothing gets nothing");
}

#[test]
fn range_gives_neighbours_and_static_members_come_first() {
    let mut group = spec(&[5, 5], &[&[0, 1], &[0, 1]]);
    let whole = |from, to| (0..2).flat_map(|topic| (from..to).map(move |p| (topic, p))).collect::<Vec<_>>();
    assert_eq!(given(&group.assign(RANGE)), [whole(0, 3), whole(3, 5)]);
    group.members[1].instance_id = Some("z".into());
    assert_eq!(given(&group.assign(RANGE)), [whole(3, 5), whole(0, 3)]);
    let few = spec(&[1, 2], &[&[0, 1], &[1]]);
    assert_eq!(given(&few.assign(RANGE)), [vec![(0, 0), (1, 0)], vec![(1, 1)]]);
}

proptest! {
    #[test]
    fn every_partition_has_one_reader_that_wants_it(
        sizes in prop::collection::vec(0i32..12, 1..6),
        wishes in prop::collection::vec(prop::collection::btree_set(0usize..6, 0..6), 1..12),
        assignor in prop_oneof![Just(UNIFORM), Just(RANGE)],
        leaving in 0usize..12,
    ) {
        let topics = sizes.len();
        let wants: Vec<Vec<usize>> = wishes.iter().map(|w| w.iter().copied().filter(|t| *t < topics).collect()).collect();
        let mut group = spec(&sizes, &wants.iter().map(Vec::as_slice).collect::<Vec<_>>());
        for round in 0..3 {
            let targets = group.assign(assignor);
            let mut readers: BTreeMap<(Uuid, i32), usize> = BTreeMap::new();
            for (member, target) in targets.iter().enumerate() {
                for partition in target.iter() {
                    prop_assert!(readers.insert(partition, member).is_none(), "two readers");
                    let topic = group.topics.iter().position(|t| t.id == partition.0).unwrap();
                    prop_assert!(group.topics_of(member).contains(&topic));
                }
            }
            let wanted: usize =
                group.subscribers().iter().zip(&sizes).filter(|(who, _)| !who.is_empty()).map(|(_, size)| *size as usize).sum();
            prop_assert_eq!(readers.len(), wanted);
            if assignor == UNIFORM && group.subscriptions.len() == 1 {
                let loads: Vec<usize> = targets.iter().map(|target| target.count()).collect();
                prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
            }
            group = after(group, targets);
            if round == 0 && group.members.len() > 1 {
                group.members.remove(leaving % group.members.len());
            }
        }
    }
}
