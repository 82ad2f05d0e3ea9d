//! The balancer's loop on the active controller: it plans, begins the next moves, and completes removals.

use arc_swap::ArcSwap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::controller::drains::Undrained;
use super::controller::drops::{DropCheck, RefusedDrops};
use super::controller::observations::Observations;
use super::controller::pace::Pace;
use super::decide::plan::obstacles::name_partitions;
use super::decide::plan::{self, Facts, Step, Usage, summary};
use super::decide::restarts::{self, QuorumView};
use super::decide::{growth, moves, nodes, shrinking, strays, vacated};
use super::metadata::balance::{NodeMark, StrayCheck};
use super::quorum::broker_messages::{BrokerAnswer, BrokerRequest, refusal};
use super::voter::Voter;
use super::{Cluster, ClusterError, Decision, MetadataImage, Part};
use crate::config::BrokerConfig;
use crate::protocol::nodes::PlanSummary;
use crate::types::blocking::may_block;
use crate::types::{BrokerId, TopicIdPartition};

const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// While moves run, so that the next one begins soon after the last.
const BUSY_PAUSE: Duration = Duration::from_millis(200);
/// After each plan, so that planning takes a small part of one processor in a large cluster too.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(20);
/// Sizes change without any change of the metadata.
const PLAN_COUNTS_FOR: Duration = Duration::from_secs(10);

/// A move is cancelled when its target has been down for this time.
const TARGET_PATIENCE: Duration = Duration::from_secs(60);
/// A move whose copy has kept its size for this time is reported.
const STALLED_AFTER: Duration = Duration::from_secs(120);

/// A voter that has answered within this time runs.
const VOTER_SILENCE: Duration = Duration::from_secs(3);

pub(super) fn bytes_per_s(config: &BrokerConfig) -> u64 {
    u64::try_from(config.balance_rate_bytes).unwrap_or(1)
}

fn dead_after(config: &BrokerConfig) -> Duration {
    Duration::from_millis(u64::try_from(config.balance_dead_ms).unwrap_or(u64::MAX))
}

impl Voter {
    pub(super) fn facts(&self, image: &MetadataImage, config: &BrokerConfig) -> Facts {
        self.observations.lock().facts(image, dead_after(config))
    }

    pub(super) fn quorum_view(&self, config: &BrokerConfig) -> QuorumView {
        let (voters, all) = self.members().membership();
        let contacts = self.contacts();
        let now_ms = contacts.wall_ms();

        let mut live = BTreeMap::from([(self.node_id(), self.incarnation_id())]);
        for member in &all {
            // A voter with a new disk is a learner at first, and its old vote is missing.
            let replaces_voter = !voters.contains(member) && voters.iter().any(|voter| voter.node_id == member.node_id);
            if !replaces_voter && contacts.answered_within(*member, VOTER_SILENCE) && self.members().has_log(member) {
                live.extend(contacts.process_of(member.node_id).map(|process| (member.node_id, process)));
            }
        }

        let controllers: BTreeSet<BrokerId> = all.iter().map(|member| member.node_id).collect();
        let observers = self.status().observers.into_iter().map(|observer| observer.id);
        QuorumView {
            voters: voters.iter().map(|member| member.node_id).collect(),
            members: observers.chain(controllers.iter().copied()).collect(),
            controllers,
            live,
            is_fixed: !config.voters.is_empty(),
            now_ms,
        }
    }
}

/// What the loop remembers between its rounds.
#[derive(Default)]
struct Rounds {
    /// The offset of the image in which nothing was to do, and when that was.
    idle_at: Option<(i64, Instant)>,
    /// The size of each running move's copy, and since when it has had that size.
    copies: BTreeMap<TopicIdPartition, (u64, Instant)>,
    refused_drops: RefusedDrops,
    pace: Pace,
}

impl Cluster {
    pub(super) fn active_controller(&self) -> Result<&Voter, ClusterError> {
        match self.part() {
            Part::Voter(voter) if self.is_leader() => Ok(voter),
            _ => Err(ClusterError::NotLeader { leader: self.leader() }),
        }
    }

    /// Runs on every controller until it is dropped.
    pub async fn keep_balanced(self: Arc<Self>, config: Arc<ArcSwap<BrokerConfig>>, drop_check: DropCheck) {
        let mut rounds = Rounds::default();
        loop {
            let mut pause = IDLE_PAUSE;
            if let Ok(voter) = self.active_controller() {
                let config = config.load_full();
                self.switch_on_if_new(&config).await;
                match rounds.next(voter, &config, &drop_check).await {
                    Ok(next) => pause = next,
                    Err(error) => debug!(%error, "balancing tries again"),
                }
            } else if let Part::Voter(voter) = self.part() {
                *voter.observations.lock() = Observations::default();
                rounds = Rounds::default();
            }
            sleep(pause).await;
        }
    }

    /// Follows `ottla.balance.enable` of this controller's properties, if that surprises nobody.
    pub(super) async fn switch_on_if_new(&self, config: &BrokerConfig) {
        if !config.balance_enable || !nodes::may_switch_on_unasked(&self.image()) {
            return;
        }

        let decide = |image: &MetadataImage| {
            let may = nodes::may_switch_on_unasked(image);
            Decision { records: may.then(|| nodes::switch(true)).into_iter().collect(), reply: may }
        };
        match self.propose(decide).await {
            Ok(true) => info!("balancing is on: nodes that join get their share"),
            Ok(false) => {}
            Err(error) => debug!(%error, "balancing is not switched on yet"),
        }
    }

    /// What was left to do at the last plan. Only the active controller knows it.
    pub fn balance_progress(&self) -> Option<PlanSummary> {
        self.active_controller().ok()?.observations.lock().progress.clone()
    }

    /// Tells the active controller how full this broker is.
    ///
    /// # Errors
    /// If the quorum has no leader for long.
    pub async fn report_usage(&self, usage: Usage) -> Result<(), ClusterError> {
        match self.ask_leader(BrokerRequest::Usage { id: self.node_id, usage }).await? {
            BrokerAnswer::UsageNoted => Ok(()),
            other => Err(refusal(other)),
        }
    }

    /// Whether this node is removed. Says so once. It does not exit, because a supervisor would start it again.
    pub(super) fn idles_as_removed(&self, was_removed: &mut bool) -> bool {
        let is_removed = self.image().node_mark(self.node_id) == Some(NodeMark::Removed);
        if is_removed && !*was_removed {
            warn!("{}", nodes::removed_sentence(self.node_id));
        }
        *was_removed = is_removed;
        is_removed
    }
}

impl Rounds {
    /// Returns the pause before the next round.
    async fn next(
        &mut self,
        voter: &Voter,
        config: &BrokerConfig,
        drop_check: &DropCheck,
    ) -> Result<Duration, ClusterError> {
        let image = voter.image();
        voter.observations.lock().note_brokers(&image);
        note_stray_checks(voter).await?;
        update_time_limits(voter).await?;

        let is_removing = image.node_marks().any(|(_, mark)| mark != NodeMark::Removed);
        if image.balancer_moves().next().is_some() {
            end_moves(voter, config).await?;
        }
        if is_removing || image.holds().next().is_some() {
            end_removals_and_holds(voter, config).await?;
        }
        if !is_removing && !image.is_balancing() && !image.lacks_declared_replicas() {
            voter.observations.lock().progress = None;
            return Ok(IDLE_PAUSE);
        }

        let image = voter.image();
        let recheck = PLAN_COUNTS_FOR.min(dead_after(config));
        if self.idle_at.is_some_and(|(offset, at)| offset == image.offset() && at.elapsed() < recheck) {
            return Ok(IDLE_PAUSE);
        }
        let partitions = u32::try_from(image.partition_count()).unwrap_or(u32::MAX);
        let is_busy = self.plan_and_begin(voter, image, config, drop_check).await?;
        Ok((PAUSE_PER_PARTITION * partitions).max(if is_busy { BUSY_PAUSE } else { IDLE_PAUSE }))
    }

    /// Returns whether moves run.
    async fn plan_and_begin(
        &mut self,
        voter: &Voter,
        image: Arc<MetadataImage>,
        config: &BrokerConfig,
        drop_check: &DropCheck,
    ) -> Result<bool, ClusterError> {
        let is_settled = voter.observations.lock().is_settled();
        let has_all_reports = voter.observations.lock().has_all_reports();
        if !has_all_reports && !is_settled {
            // The best target may be the broker that has not reported yet.
            return Ok(false);
        }

        let facts = voter.facts(&image, config);
        let plan = may_block(|| plan::plan(&image, &facts));
        let mut steps = moves::next_steps(&image, &facts, &plan, is_settled);
        self.pace.advance(bytes_per_s(config));
        steps.retain(|step| {
            let copy = step.change.to.zip(image.partition(&step.id));
            copy.is_none_or(|(to, state)| self.pace.admit(state.leader, to, step.bytes))
        });
        let steps = self.refused_drops.filter(&image, steps, drop_check).await;

        let mut progress = summary::summarize(&image, &facts, &plan, bytes_per_s(config));
        let mut stalled = self.stalled(&image, &facts);
        stalled.extend(self.refused_drops.sentence(&image));
        stalled.extend(moves_that_wait_for_mending(&image, &facts));
        progress.obstacles.extend_from_slice(&stalled);
        voter.observations.lock().stalled = stalled;

        let is_busy = progress.moves_running > 0 || !steps.is_empty();
        let is_idle = progress.moves_left == 0 && plan.leaders.is_empty() && has_all_reports;
        self.idle_at = is_idle.then(|| (image.offset(), Instant::now()));
        publish(voter, progress);

        if !steps.is_empty() {
            let planned_on = Arc::clone(&image);
            let (begun, _) = voter.propose(move |image| moves::begin(image, &planned_on, &steps)).await?;
            for Step { id, change, bytes } in begun {
                let topic = image.topic_name(&id.topic_id).map_or("", |name| &**name);
                info!(topic, partition = id.partition, from = change.from, to = change.to, bytes, goal = ?change.goal, "the balancer reassigns a replica");
            }
        } else if !is_busy && is_settled && plan.steps.is_empty() && !plan.leaders.is_empty() {
            let elects = config.auto_leader_rebalance_enable;
            let leaders = Arc::new(plan.leaders);
            let decide = move |newest: &MetadataImage| {
                let records = moves::prefer(newest, &image, &leaders, elects);
                Decision { reply: records.len(), records }
            };
            let partitions = voter.drains.propose(Undrained::Skip, decide).await?;
            info!(partitions, "the balancer has changed preferred leaders");
        }
        Ok(is_busy)
    }

    /// A sentence for each broker whose copies do not grow.
    fn stalled(&mut self, image: &MetadataImage, facts: &Facts) -> Vec<String> {
        let before = std::mem::take(&mut self.copies);
        let mut stalled: BTreeMap<BrokerId, Vec<TopicIdPartition>> = BTreeMap::new();
        for (id, to) in image.balancer_moves().filter_map(|(id, running)| Some((id, running.to?))) {
            let bytes = facts.replica_bytes(to, &id);
            let since = before.get(&id).filter(|(known, _)| *known == bytes).map_or_else(Instant::now, |(_, at)| *at);
            self.copies.insert(id, (bytes, since));
            if since.elapsed() >= STALLED_AFTER {
                stalled.entry(to).or_default().push(id);
            }
        }

        let sentence = |(to, ids): (BrokerId, Vec<TopicIdPartition>)| {
            let what = name_partitions(image, &ids);
            format!(
                "The copy of {what} to node {to} makes no progress. Check its log and its disks, and that the leaders run."
            )
        };
        stalled.into_iter().map(sentence).collect()
    }
}

fn moves_that_wait_for_mending(image: &MetadataImage, facts: &Facts) -> Option<String> {
    let is_damaged = |id: &TopicIdPartition| {
        // A new replica copies from the leader.
        let source = shrinking::verifier(image, id).or_else(|| image.partition(id).map(|state| state.leader));
        let usage = source.and_then(|broker| facts.usage.get(&broker));
        usage.is_some_and(|usage| usage.damaged.contains(id))
    };
    let ids: Vec<TopicIdPartition> = image.balancer_moves().map(|(id, _)| id).filter(is_damaged).collect();

    (!ids.is_empty()).then(|| {
        format!(
            "{} cannot move or lose a replica yet: the one that is read for that has damaged records. Start the other \
             replicas' brokers, or run `ottla cluster unregister --force` for one that is gone for good.",
            name_partitions(image, &ids)
        )
    })
}

/// Logs only what is new, because an obstacle can last for days.
fn publish(voter: &Voter, progress: PlanSummary) {
    let before = voter.observations.lock().progress.replace(progress.clone()).unwrap_or_default();
    if progress.obstacles.len() > before.obstacles.len() {
        for obstacle in progress.obstacles.iter().filter(|obstacle| !before.obstacles.contains(obstacle)) {
            warn!("{obstacle}");
        }
    }
    if before.moves_left > 0 && progress.moves_left == 0 {
        info!("the balancer has no moves left");
    }
}

async fn note_stray_checks(voter: &Voter) -> Result<(), ClusterError> {
    let before = voter.image();
    let reports = voter.observations.lock().stray_reports(&before);
    let decide = move |image: &MetadataImage| Decision { records: strays::note_checks(image, &reports), reply: () };
    if decide(&before).records.is_empty() {
        return Ok(());
    }
    voter.propose(decide).await?;

    let after = voter.image();
    for node in after.brokers().map(|broker| broker.id) {
        match [&before, &after].map(|image| image.stray_check(node).is_some_and(StrayCheck::may_have_last_copy)) {
            [false, true] => warn!(
                node,
                "a broker has reported that it may have the last copy of some records, so keep its disk. `ottla nodes remove ID --dry-run` names them"
            ),
            [true, false] => info!(node, "a broker has no last copy any more"),
            _ => {}
        }
    }
    Ok(())
}

async fn update_time_limits(voter: &Voter) -> Result<(), ClusterError> {
    let now_ms = voter.contacts().wall_ms();
    let decide = move |image: &MetadataImage| Decision {
        records: [growth::limit_declared(image, now_ms), vacated::update(image, now_ms)].concat(),
        reply: (),
    };
    if !decide(&voter.image()).records.is_empty() {
        voter.propose(decide).await?;
    }
    Ok(())
}

async fn end_moves(voter: &Voter, config: &BrokerConfig) -> Result<(), ClusterError> {
    let image = voter.image();
    let patience = TARGET_PATIENCE.min(dead_after(config));
    let mut failed: BTreeSet<BrokerId> = image.balancer_moves().filter_map(|(_, running)| running.to).collect();
    failed.retain(|id| voter.observations.lock().has_failed_as_target(*id, patience));
    let damage = voter.observations.lock().damage_reports(&image);

    let decide = move |image: &MetadataImage| moves::end(image, &failed, &damage);
    if decide(&image).records.is_empty() {
        return Ok(());
    }

    // The new replica of a cancelled move may lead already.
    let cancelled = match voter.drains.propose(Undrained::Fail, decide).await {
        // One slow follower must not stop the balancer's other work. The next round tries again.
        Err(ClusterError::TimedOut { .. }) => return Ok(()),
        decided => decided?,
    };
    for (id, change) in cancelled {
        let topic = image.topic_name(&id.topic_id).map_or("", |name| &**name);
        info!(topic, partition = id.partition, from = change.from, to = change.to, "the balancer has cancelled a move");
    }
    Ok(())
}

async fn end_removals_and_holds(voter: &Voter, config: &BrokerConfig) -> Result<(), ClusterError> {
    let quorum = voter.quorum_view(config);
    let image = voter.image();
    let reports = voter.observations.lock().stray_reports(&image);
    let decide = move |image: &MetadataImage| {
        let mut decision = nodes::complete_removals(image, &quorum, &reports);
        decision.records.extend(restarts::end_holds(image, &quorum));
        decision
    };
    if decide(&image).records.is_empty() {
        return Ok(());
    }

    let (removed, _) = voter.propose(decide).await?;
    for node in removed {
        info!(node, "a node is removed from the cluster, and can be stopped");
    }
    Ok(())
}
