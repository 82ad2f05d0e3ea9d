//! Gives internal topics the replicas that they lack, because they were created when there were fewer brokers.
//!
//! New replicas are simply added to a partition's list. That is no reassignment: Kafka's tools would refuse to start
//! another one meanwhile, and a new broker that dies would keep it open.
//!
//! `min.insync.replicas` counts only up to the number of replicas. So more replicas could stop all writes until they
//! have caught up. To avoid that, the topic keeps its effective value as a provisional one until they are in sync.
//!
//! The planner adds the replicas of other topics. Their `min.insync.replicas` follows here.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use uuid::Uuid;

use super::Decision;
use crate::cluster::decide::placement::usable_brokers;
use crate::cluster::metadata::balance::{BalanceChange, WantedFactor};
use crate::cluster::metadata::change::{Conditions, Election, MIN_IN_SYNC, PartitionChange};
use crate::cluster::metadata::image::{MetadataImage, Topic};
use crate::cluster::metadata::record::{ConfigResource, PartitionState, Record, Replicas};
use crate::types::placement::UsableBroker;
use crate::types::topic_name::{SCHEMAS_TOPIC, is_internal};
use crate::types::{BrokerId, TopicIdPartition};

/// A broker registers with such a feature for each internal topic, whose name follows. So old nodes can read it, too.
const FEATURE_PREFIX: &str = "ottla.replicas.";

/// Before format version 7, this begins a provisional `min.insync.replicas`, as in `01`. Every version reads that as a
/// number, and a value that people set replaces the mark.
const PROVISIONAL: char = '0';

/// For topics that have grown to three replicas: a write is on two brokers, and one broker may fail.
const GROWN_MIN_IN_SYNC: usize = 2;

/// Without balancing, a declared topic gets its missing replicas only from brokers that come this soon after its creation.
const DECLARED_GROWTH_MS: i64 = 10 * 60 * 1000;

/// What the brokers' configuration says about an internal topic. A controller of its own may not have these keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    pub replicas: usize,
    /// `None` if the topic takes the cluster's `min.insync.replicas`.
    pub min_in_sync: Option<usize>,
}

impl Target {
    /// The feature by which a broker tells this target.
    pub fn feature(self, topic: &str) -> (Arc<str>, (i16, i16)) {
        let level = |count: usize| i16::try_from(count).unwrap_or(i16::MAX);
        (format!("{FEATURE_PREFIX}{topic}").into(), (level(self.min_in_sync.unwrap_or(0)), level(self.replicas)))
    }
}

/// The internal topics that exist. If active brokers differ, the one that asks for most replicas counts.
pub fn targets(image: &MetadataImage) -> Vec<(&Topic, Target)> {
    let mut most: BTreeMap<&str, (i16, i16)> = BTreeMap::new();
    let features = image.brokers().filter(|broker| broker.is_active()).flat_map(|broker| &broker.features);
    for (feature, (min_in_sync, replicas)) in features {
        if let Some(topic) = feature.strip_prefix(FEATURE_PREFIX) {
            let known = most.entry(topic).or_default();
            *known = (*replicas, *min_in_sync).max(*known);
        }
    }
    let count = |level: i16| usize::try_from(level).unwrap_or(0);
    let target = |(name, (replicas, min_in_sync)): (&str, (i16, i16))| {
        let min_in_sync = Some(count(min_in_sync)).filter(|count| *count > 0);
        Some((&**image.topic(name)?, Target { replicas: count(replicas), min_in_sync }))
    };
    most.into_iter().filter_map(target).collect()
}

/// Which brokers have had a replica of which partition since they registered. People move replicas away from a broker
/// before they remove it, so it must not get them back.
#[derive(Clone, Debug, Default)]
pub struct Hosts(HashSet<(TopicIdPartition, BrokerId, i64)>);

impl Hosts {
    pub fn note(&mut self, image: &MetadataImage) {
        let epoch_of = |broker: BrokerId| image.broker(broker).map(|broker| broker.epoch);
        self.0.retain(|(id, broker, epoch)| epoch_of(*broker) == Some(*epoch) && image.partition(id).is_some());
        for (topic, _) in targets(image) {
            for (partition, state) in (0..).zip(&topic.partitions) {
                let id = TopicIdPartition { topic_id: topic.id, partition };
                self.0.extend(state.replicas.iter().filter_map(|broker| Some((id, *broker, epoch_of(*broker)?))));
            }
        }
    }

    fn contains(&self, image: &MetadataImage, id: TopicIdPartition, broker: BrokerId) -> bool {
        // With balancing, pins and marks say where people want no replica.
        if image.is_balancing() {
            return image.is_pinned(&id);
        }
        image.broker(broker).is_some_and(|state| self.0.contains(&(id, broker, state.epoch)))
    }
}

/// The next step for all internal topics. `default_min_in_sync` counts if the metadata has no `min.insync.replicas`.
/// The reply names the topics that get replicas, each with its number of changed partitions.
pub fn grow(image: &MetadataImage, hosts: &Hosts, default_min_in_sync: usize) -> Decision<Vec<(Arc<str>, usize)>> {
    let of_cluster = min_in_sync(image, &ConfigResource::all_brokers()).map_or(default_min_in_sync, |set| set.count);
    let mut decision = Decision::unchanged(Vec::new());
    for (topic, target) in targets(image) {
        let added = add_replicas(image, topic, target.replicas, hosts);
        let resource = ConfigResource::topic(topic.name.clone());
        let set = min_in_sync(image, &resource);
        if !added.is_empty() {
            let count = provisional(topic, target, set, of_cluster).or_else(|| regrown(image, topic, target, set));
            decision.records.extend(count.into_iter().flat_map(|count| set_provisional(image, topic, count)));
        } else if let Some(set) = set.filter(|set| set.is_provisional)
            && let Some(value) = settled(topic, target, of_cluster)
        {
            decision.records.push(set_min_in_sync(topic, value.map(|count| count.to_string())));
            // With a lower minimum, eligible replicas miss writes.
            if value.unwrap_or(of_cluster) < set.count {
                decision.records.push(Record::EligibleReplicasCleared { topic_id: Some(topic.id) });
            }
        }
        if !added.is_empty() {
            decision.reply.push((topic.name.clone(), added.len()));
            decision.records.extend(added);
        }
    }

    decision.records.extend(super::raised_minimums::forget_settled(image));

    if image.is_balancing() || image.node_marks().next().is_some() {
        for (topic_id, wanted) in image.wanted_factors() {
            let Some(topic) =
                image.topic_by_id(&topic_id).filter(|topic| !is_internal(&topic.name) && *topic.name != *SCHEMAS_TOPIC)
            else {
                continue;
            };
            decision.records.extend(follow_factor(image, topic, wanted, of_cluster));
        }
    }
    decision
}

/// Lets the balancer add replicas as brokers join. Without balancing, [`limit_declared`] ends that soon. It never lowers a
/// factor, or replaces one that a person has chosen.
pub fn want_replicas(image: &MetadataImage, topic: &str, replicas: u16) -> Decision<()> {
    let lacks_replicas = |topic: &&Arc<Topic>| {
        let is_short = topic.partitions.iter().all(|state| state.replicas.len() < usize::from(replicas));
        is_short && image.wanted_factor(&topic.id).is_none()
    };
    let wanted = Some(match image.is_balancing() {
        true => WantedFactor::Chosen(replicas),
        false => WantedFactor::Declared { replicas, until_ms: None },
    });
    let record = |topic: &Arc<Topic>| BalanceChange::Factor { topic_id: topic.id, wanted }.into();

    Decision { records: image.topic(topic).filter(lacks_replicas).map(record).into_iter().collect(), reply: () }
}

/// Gives the growth of declared topics its deadline, and ends it when that has passed or all replicas are there. Nobody
/// expects copies later, while balancing is off.
pub fn limit_declared(image: &MetadataImage, now_ms: i64) -> Vec<Record> {
    let change = |(topic_id, wanted): (Uuid, WantedFactor)| {
        let WantedFactor::Declared { replicas, until_ms } = wanted else { return None };
        let is_late = until_ms.is_some_and(|until_ms| until_ms <= now_ms);
        let is_over = is_late || !image.has_fewer_replicas(&topic_id, replicas.into());

        let until_ms = until_ms.or(Some(now_ms.saturating_add(DECLARED_GROWTH_MS)));
        let next = (!is_over).then_some(WantedFactor::Declared { replicas, until_ms });
        (next != Some(wanted)).then(|| Record::from(BalanceChange::Factor { topic_id, wanted: next }))
    };
    image.wanted_factors().filter_map(change).collect()
}

/// Raises the `min.insync.replicas` of a topic that has grown, and takes that back when it has fewer replicas again.
fn follow_factor(image: &MetadataImage, topic: &Topic, wanted: WantedFactor, of_cluster: usize) -> Vec<Record> {
    let is_ours = image.has_provisional_min_in_sync(&topic.id);
    let all = |holds: fn(&PartitionState) -> bool| topic.partitions.iter().all(holds);
    let suits = of_cluster < GROWN_MIN_IN_SYNC && all(|state| state.replicas.len() > GROWN_MIN_IN_SYNC);

    // A person who gives some partitions fewer replicas says nothing about the others.
    let is_short = |state: &PartitionState| state.replicas.len() <= GROWN_MIN_IN_SYNC;
    let are_short_ones_chosen = || {
        !topic.partitions.iter().all(is_short)
            && topic.partitions_by_id().all(|(id, state)| !is_short(state) || image.is_pinned(&id))
    };
    let is_outdated = || !suits && (of_cluster >= GROWN_MIN_IN_SYNC || !are_short_ones_chosen());

    // With a lower minimum, eligible replicas miss writes. A partition without a leader still needs them.
    if is_ours && is_outdated() && all(PartitionState::has_leader) {
        return vec![set_min_in_sync(topic, None), Record::EligibleReplicasCleared { topic_id: Some(topic.id) }];
    }

    let is_due = !is_ours && suits && wanted == WantedFactor::Automatic && image.is_balancing();
    let is_unset = || min_in_sync(image, &ConfigResource::topic(topic.name.clone())).is_none();
    if is_due && is_unset() && all(|state| state.isr.len() > GROWN_MIN_IN_SYNC) {
        return set_provisional(image, topic, GROWN_MIN_IN_SYNC);
    }
    Vec::new()
}

fn set_min_in_sync(topic: &Topic, value: Option<String>) -> Record {
    let resource = ConfigResource::topic(topic.name.clone());
    Record::ConfigChanged { resource, key: MIN_IN_SYNC.into(), value: value.map(Into::into) }
}

fn set_provisional(image: &MetadataImage, topic: &Topic, count: usize) -> Vec<Record> {
    if !image.can_balance() {
        return vec![set_min_in_sync(topic, Some(format!("{PROVISIONAL}{count}")))];
    }
    let mark = BalanceChange::ProvisionalMinInSync { topic_id: topic.id };
    vec![set_min_in_sync(topic, Some(count.to_string())), mark.into()]
}

/// The topic's `min.insync.replicas`. `default` counts if the metadata have none.
pub fn min_in_sync_of(image: &MetadataImage, topic: &Topic, default: usize) -> usize {
    let layers = [ConfigResource::topic(topic.name.clone()), ConfigResource::all_brokers()];
    layers.iter().find_map(|layer| min_in_sync(image, layer)).map_or(default, |set| set.count)
}

/// As [`provisional`], for a topic that had its full minimum before the cluster shrank.
fn regrown(image: &MetadataImage, topic: &Topic, target: Target, set: Option<MinInSync>) -> Option<usize> {
    let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).max()?;
    let count = set?.count;
    (image.is_balancing() && target.min_in_sync == Some(count) && replicas < count).then_some(replicas)
}

#[derive(Clone, Copy)]
struct MinInSync {
    count: usize,
    is_provisional: bool,
}

fn min_in_sync(image: &MetadataImage, resource: &ConfigResource) -> Option<MinInSync> {
    let text = image.configs(resource)?.get(MIN_IN_SYNC)?;
    let is_marked = image.topic_id(&resource.name).is_some_and(|id| image.has_provisional_min_in_sync(&id));
    Some(MinInSync { count: text.trim().parse().ok()?, is_provisional: is_marked || text.starts_with(PROVISIONAL) })
}

/// The `min.insync.replicas` for the time in which the topic grows, if it needs one.
fn provisional(topic: &Topic, target: Target, set: Option<MinInSync>, of_cluster: usize) -> Option<usize> {
    let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).max()?;
    match set {
        None => (of_cluster.max(target.min_in_sync.unwrap_or(0)) > replicas).then_some(replicas),
        // The creation has lowered it to the number of replicas. Any other value is from people.
        Some(MinInSync { count, is_provisional: false }) => {
            (count == replicas && target.min_in_sync.is_some_and(|wanted| count < wanted)).then_some(count)
        }
        Some(MinInSync { is_provisional: true, .. }) => None,
    }
}

/// The value that replaces a provisional `min.insync.replicas`, when that stops no write. The inner `None` removes it.
fn settled(topic: &Topic, target: Target, of_cluster: usize) -> Option<Option<usize>> {
    let needed = target.min_in_sync.unwrap_or(of_cluster);
    let is_ready = |partition: &PartitionState| {
        // The topic's own value is meant for all its replicas. With fewer, it might not bear the loss of a broker.
        let has_replicas = target.min_in_sync.is_none() || partition.replicas.len() >= target.replicas;
        has_replicas && partition.isr.len() >= needed.min(partition.replicas.len())
    };
    let value = target.min_in_sync.map(|count| count.min(target.replicas));
    topic.partitions.iter().all(is_ready).then_some(value)
}

/// Leaves out partitions that people reassign, and those without a leader: an empty replica must not be elected there.
fn add_replicas(image: &MetadataImage, topic: &Topic, wanted: usize, hosts: &Hosts) -> Vec<Record> {
    if topic.partitions.iter().all(|partition| partition.replicas.len() >= wanted) {
        return Vec::new();
    }
    let mut brokers = usable_brokers(image);
    brokers.retain(|broker| image.is_active(broker.id));
    let mut load: HashMap<BrokerId, usize> = HashMap::new();
    for broker in topic.partitions.iter().flat_map(|partition| &partition.replicas) {
        *load.entry(*broker).or_default() += 1;
    }
    let mut records = Vec::new();
    for (partition, before) in (0..).zip(&topic.partitions) {
        let mut change = PartitionChange::new(before);
        if !image.is_active(before.leader) || !change.adding.is_empty() || !change.removing.is_empty() {
            continue;
        }
        let id = TopicIdPartition { topic_id: topic.id, partition };
        while change.replicas.len() < wanted {
            let is_free =
                |broker: &&UsableBroker| !change.replicas.contains(&broker.id) && !hosts.contains(image, id, broker.id);
            let rank = |broker: &&UsableBroker| {
                (in_rack_of(image, &change.replicas, broker), load.get(&broker.id).copied().unwrap_or(0))
            };
            let Some(best) = brokers.iter().filter(is_free).min_by_key(rank) else { break };
            change.replicas.push(best.id);
            *load.entry(best.id).or_default() += 1;
        }
        if change.replicas.len() > before.replicas.len() {
            let can_lead = |id| image.is_active(id);
            let state = change.finish(Conditions::new(image, Election::Online, &can_lead, image.elr_below(topic)));
            records.extend(state.map(|state| Record::PartitionChanged { topic_id: topic.id, partition, state }));
        }
    }
    records
}

/// How many of the replicas are in this broker's rack.
fn in_rack_of(image: &MetadataImage, replicas: &Replicas, broker: &UsableBroker) -> usize {
    replicas.iter().filter_map(|id| image.broker(*id)).filter(|other| other.rack == broker.rack).count()
}
