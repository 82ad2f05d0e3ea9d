//! The planner and the decisions around it, on a model of a cluster in which copies take no time.

mod commands;
mod plans;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

use super::last_copies::DamageReports;
use super::plan::{Facts, Plan, Step, Usage, plan};
use super::restarts::QuorumView;
use super::strays::{Doubt, StrayReport, StrayReports};
use super::{Randomness, SeededRandomness, brokers, growth, moves, nodes, shrinking, strays};
use crate::cluster::fixtures::broker;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::balance::{BALANCE_SINCE, BalanceChange, NodeMark, WantedFactor};
use crate::cluster::metadata::change::{ELR_VERSION, Election, MIN_IN_SYNC, PartitionChange};
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::format::FEATURE;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{BrokerState, ConfigResource, PartitionState, Record, Replicas};
use crate::protocol::nodes::{Consent, DiskUse, NodesChange, Verdict};
use crate::types::placement::place;
use crate::types::{BrokerId, TopicIdPartition};

const GB: u64 = 1_000_000_000;

struct Model {
    image: MetadataImage,
    sizes: BTreeMap<TopicIdPartition, u64>,
    budgets: BTreeMap<BrokerId, u64>,
    dead: BTreeSet<BrokerId>,
    /// In the place of a broker's report that it has no last copy.
    strays: BTreeMap<BrokerId, StrayReport>,
    quorum: QuorumView,
    random: SeededRandomness,
}

impl Model {
    /// Balancing is on, and node 0 is the only controller.
    fn new(seed: u64, brokers: BrokerId) -> Self {
        let mut model = Self {
            image: MetadataImage::default(),
            sizes: BTreeMap::new(),
            budgets: BTreeMap::new(),
            dead: BTreeSet::new(),
            strays: BTreeMap::new(),
            quorum: QuorumView { controllers: [0].into(), ..QuorumView::default() },
            random: SeededRandomness::new(seed),
        };
        let level = |name: &str, level| Record::FeatureLevelChanged { name: name.into(), level };
        model.apply(&[level(FEATURE, BALANCE_SINCE.into()), level(ELR_VERSION, 1), nodes::switch(true)]);
        (1..=brokers).for_each(|id| model.join(id, 0, 1000 * GB));
        model
    }

    fn apply(&mut self, records: &[Record]) {
        apply(&mut self.image, records, &mut Delta::default()).unwrap();
    }

    fn join(&mut self, id: BrokerId, rack: usize, budget_bytes: u64) {
        let state = BrokerState { fenced: false, rack: Some(rack.to_string().into()), ..broker(id) };
        self.apply(&[Record::BrokerRegistered(state)]);
        self.budgets.insert(id, budget_bytes);
    }

    fn stop(&mut self, id: BrokerId) {
        self.apply(&brokers::fence(&self.image, id, 0).records);
    }

    fn kill_for_good(&mut self, id: BrokerId) {
        self.stop(id);
        self.dead.insert(id);
    }

    /// The topics are called t0, t1 and so on. Returns the first partition.
    fn add_topic(&mut self, replicas: Vec<Replicas>, bytes: u64) -> TopicIdPartition {
        let name = format!("t{}", self.image.topic_count()).into();
        let topic_id = self.random.topic_id();
        self.sizes
            .extend((0..replicas.len() as i32).map(|partition| (TopicIdPartition { topic_id, partition }, bytes)));

        let partitions = replicas.into_iter().map(|ids| PartitionState::new(ids.clone(), ids).unwrap()).collect();
        self.apply(&[Record::TopicCreated { id: topic_id, name, partitions }]);
        TopicIdPartition { topic_id, partition: 0 }
    }

    fn assign_topic(&mut self, partitions: usize, replicas: &[BrokerId], bytes: u64) -> TopicIdPartition {
        self.add_topic(vec![Replicas::from(replicas); partitions], bytes)
    }

    fn place_topic(&mut self, partitions: usize, factor: i16, bytes: u64) -> TopicIdPartition {
        let brokers = super::placement::usable_brokers(&self.image);
        let replicas = place(&brokers, partitions, factor, &mut self.random).unwrap();
        self.add_topic(replicas, bytes)
    }

    fn replicas(&self, id: TopicIdPartition) -> Vec<BrokerId> {
        self.image.partition(&id).unwrap().replicas.to_vec()
    }

    /// Brokers that are down report nothing.
    fn facts(&self) -> Facts {
        let empty = |(id, budget_bytes): (&BrokerId, &u64)| {
            let disk = DiskUse { used_bytes: 0, budget_bytes: *budget_bytes };
            (*id, Usage { disk, room_bytes: Some(*budget_bytes), ..Usage::default() })
        };
        let mut usage: BTreeMap<BrokerId, Usage> = self.budgets.iter().map(empty).collect();
        for (id, bytes) in &self.sizes {
            for broker in &self.image.partition(id).unwrap().isr {
                let usage = usage.get_mut(broker).unwrap();
                usage.disk.used_bytes += bytes;
                usage.sizes.push((*id, *bytes));
            }
        }

        usage.retain(|id, _| self.image.is_active(*id));
        let usage = usage.into_iter().map(|(id, usage)| (id, Arc::new(usage))).collect();

        let clean = self.image.brokers().map(|one| (one.id, self.report(one.id, &[])));
        let by_broker = clean.chain(self.strays.clone()).map(|(id, report)| (id, Arc::new(report))).collect();
        let strays = StrayReports { by_broker, long_down: self.dead.clone(), ..StrayReports::default() };
        Facts { usage, dead: self.dead.clone(), strays }
    }

    fn report(&self, id: BrokerId, doubts: &[(TopicIdPartition, Doubt)]) -> StrayReport {
        let broker_epoch = self.image.broker(id).unwrap().epoch;
        let former_replicas = doubts.iter().map(|(id, _)| *id).collect();
        StrayReport {
            broker_epoch,
            is_emptied: true,
            doubts: doubts.to_vec(),
            former_replicas,
            ..StrayReport::default()
        }
    }

    fn plan(&self) -> Plan {
        plan(&self.image, &self.facts())
    }

    fn obstacles(&self) -> String {
        self.plan().obstacles.explain(&self.image).into_iter().map(|obstacle| obstacle.sentence).collect()
    }

    fn begin(&mut self, steps: &[Step]) -> Vec<Step> {
        let decision = moves::begin(&self.image, &self.image, steps);
        self.apply(&decision.records);
        decision.reply
    }

    fn begin_next(&mut self) -> Vec<Step> {
        let facts = self.facts();
        self.begin(&moves::next_steps(&self.image, &facts, &plan(&self.image, &facts), true))
    }

    fn catch_up(&mut self, id: TopicIdPartition) {
        let mut change = PartitionChange::new(self.image.partition(&id).unwrap());
        change.isr = change.replicas.iter().copied().filter(|broker| self.image.is_active(*broker)).collect();
        let record = moves::finish(&self.image, id, change, Election::Online);
        self.apply(record.as_slice());

        if let Some(broker) = shrinking::verifier(&self.image, &id) {
            let partition_epoch = self.image.partition(&id).unwrap().partition_epoch;
            let broker_epoch = self.image.broker(broker).unwrap().epoch;
            self.apply(&shrinking::complete(&self.image, broker, broker_epoch, id, partition_epoch).records);
        }
        self.end_moves(&[]);
    }

    fn end_moves(&mut self, failed: &[BrokerId]) {
        self.end_moves_beside(&DamageReports::default(), failed);
    }

    fn end_moves_beside(&mut self, damage: &DamageReports, failed: &[BrokerId]) {
        self.apply(&moves::end(&self.image, &failed.iter().copied().collect(), damage).records);
    }

    /// As the controller's loop, with moves that end in any order. Returns the steps that were taken.
    fn settle(&mut self) -> Vec<Step> {
        let mut taken = Vec::new();
        for _ in 0..5000 {
            let begun = self.begin_next();
            let running: Vec<_> = self.image.balancer_moves().collect();
            if begun.is_empty() && running.is_empty() {
                self.apply(&moves::prefer(&self.image, &self.image, &self.plan().leaders, true));
                self.apply(&strays::note_checks(&self.image, &self.facts().strays));
                self.apply(&nodes::complete_removals(&self.image, &self.quorum, &self.facts().strays).records);
                self.apply(&growth::grow(&self.image, &growth::Hosts::default(), 1).records);
                return taken;
            }

            taken.extend(begun);
            for (id, _) in running {
                if self.random.below(3) > 0 {
                    self.catch_up(id);
                }
            }
        }
        panic!("the moves do not end: {:?}", &taken[taken.len() - 10..]);
    }

    fn command(&mut self, change: NodesChange) -> Verdict {
        let decision = nodes::change(&self.image, &self.quorum, &self.facts().strays, &change, 1);
        let records = decision.records.clone();
        let verdict = nodes::preview(&self.image, &self.facts(), decision, GB);
        if verdict.refusals.is_empty() {
            self.apply(&records);
        }
        verdict
    }

    /// Returns the refusals.
    fn remove(&mut self, id: BrokerId, consent: Consent) -> String {
        self.command(NodesChange::Remove { id, consent }).refusals.concat()
    }

    fn let_grow(&mut self, topic_id: Uuid) {
        self.apply(&[BalanceChange::Factor { topic_id, wanted: Some(WantedFactor::Automatic) }.into()]);
    }
}
