//! The active controller's answers to `ottla nodes`. On any other node they fail with [`ClusterError::NotLeader`].

use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::balancing::bytes_per_s;
use super::decide::last_copies::DamageReports;
use super::decide::nodes;
use super::decide::placement::is_cordoned;
use super::decide::plan::{Facts, plan, summary};
use super::decide::restarts::{self, QuorumView};
use super::decide::strays::StrayReports;
use super::metadata::balance::NodeMark;
use super::voter::Voter;
use super::{Cluster, ClusterError, Decision, MetadataImage};
use crate::config::BrokerConfig;
use crate::config::disk_full::{DiskFullPolicy, POLICY};
use crate::protocol::nodes::{ChangeNodes, NodeState, NodeStatus, NodesChange, NodesState, Verdict};
use crate::types::BrokerId;
use crate::types::blocking::may_block;

/// How long an answer waits for the first report of a new broker, or to a new controller.
const REPORT_PATIENCE: Duration = Duration::from_secs(3);
/// The same for a decision that is refused without the report.
const DECISION_PATIENCE: Duration = Duration::from_secs(10);
const REPORT_CHECK: Duration = Duration::from_millis(50);

fn default_min_in_sync(config: &BrokerConfig) -> usize {
    usize::try_from(config.topic_defaults.min_insync_replicas).unwrap_or(1)
}

impl Voter {
    async fn await_reports(&self, patience: Duration) {
        self.observe_until(patience, |_| self.observations.lock().has_all_reports()).await;
    }

    async fn observe_until(&self, patience: Duration, has_all: impl Fn(&MetadataImage) -> bool) {
        let deadline = Instant::now() + patience;
        loop {
            let image = self.image();
            self.observations.lock().note_brokers(&image);
            if has_all(&image) || !image.can_balance() || Instant::now() >= deadline {
                return;
            }
            sleep(REPORT_CHECK).await;
        }
    }

    fn stray_reports(&self, image: &MetadataImage) -> StrayReports {
        let starting = self.starting_brokers(image);
        StrayReports { starting, ..self.observations.lock().stray_reports(image) }
    }
}

impl Cluster {
    pub async fn describe_nodes(&self, config: &BrokerConfig) -> Result<NodesState, ClusterError> {
        let voter = self.active_controller()?;
        // A new leader may not have applied the last changes yet. Then a removal would look complete.
        voter.propose(|_| Decision::unchanged(())).await?;
        voter.await_reports(REPORT_PATIENCE).await;

        let image = voter.image();
        let facts = voter.facts(&image, config);
        let quorum = voter.quorum_view(config);
        let plan = may_block(|| plan(&image, &facts));

        let mut ids = image.brokers_and_hosts();
        ids.extend(image.node_marks().map(|(id, _)| id).chain(quorum.members.iter().copied()));
        let describe = |id| {
            let planned_replicas = plan.replica_counts.get(&id).copied().unwrap_or(0);
            (id, NodeState { planned_replicas, ..node_state(&image, &facts, &quorum, id) })
        };
        let mut nodes: BTreeMap<BrokerId, NodeState> = ids.into_iter().map(describe).collect();
        for state in image.topics().flat_map(|topic| &topic.partitions) {
            for id in &state.replicas {
                let Some(node) = nodes.get_mut(id) else { continue };
                node.replicas += 1;
                node.leaders += usize::from(state.leader == *id);
            }
        }

        let mut summary = summary::summarize(&image, &facts, &plan, bytes_per_s(config));
        if summary.moves_left > 0 {
            summary.obstacles.extend_from_slice(&voter.observations.lock().stalled);
        }
        Ok(NodesState {
            is_balancing: image.is_balancing(),
            active_controller: self.node_id,
            nodes: nodes.into_values().collect(),
            pinned_partitions: image.pinned_count(),
            plan: summary,
        })
    }

    /// `needs_all`: the caller refuses something without the report of a broker, so this waits longer.
    pub async fn reported_damage(&self, needs_all: bool) -> Result<DamageReports, ClusterError> {
        let voter = self.active_controller()?;
        voter.await_reports(if needs_all { DECISION_PATIENCE } else { REPORT_PATIENCE }).await;
        Ok(voter.observations.lock().damage_reports(&voter.image()))
    }

    pub async fn may_restart(&self, config: &BrokerConfig, id: BrokerId) -> Result<Verdict, ClusterError> {
        let voter = self.active_controller()?;
        let quorum = voter.quorum_view(config);
        let min_in_sync = default_min_in_sync(config);
        // Without a majority, the verdict says more than an error would.
        let check = move |image: &MetadataImage| Decision::unchanged(restarts::check(image, &quorum, id, min_in_sync));
        voter.propose(check).await.map(|(verdict, _)| verdict)
    }

    pub async fn change_nodes(&self, config: &BrokerConfig, request: ChangeNodes) -> Result<Verdict, ClusterError> {
        let ChangeNodes { change, dry_run } = request;
        let voter = self.active_controller()?;
        let has_plan = !matches!(change, NodesChange::Hold { .. } | NodesChange::ReleaseHold { .. });
        if has_plan {
            voter.await_reports(REPORT_PATIENCE).await;
        }
        if let NodesChange::Remove { consent, .. } | NodesChange::Resize { consent, .. } = change
            && consent.lose_records
            && voter.image().topics().flat_map(|topic| &topic.partitions).any(|state| !state.has_leader())
        {
            voter.observe_until(DECISION_PATIENCE, |image| voter.stray_reports(image).silent(image).is_empty()).await;
        }

        let image = voter.image();
        let quorum = voter.quorum_view(config);
        let min_in_sync = default_min_in_sync(config);
        let reports = voter.stray_reports(&image);
        let trial = nodes::change(&image, &quorum, &reports, &change, min_in_sync);
        let mut preview = match has_plan {
            true => may_block(|| nodes::preview(&image, &voter.facts(&image, config), trial, bytes_per_s(config))),
            false => trial.reply,
        };
        preview.warnings.extend(policy_warning(&image, config, &change));
        if !preview.refusals.is_empty() {
            preview.warnings.extend(nodes::last_copies(&image, &reports, &change));
        }
        if dry_run || !preview.refusals.is_empty() {
            return Ok(preview);
        }

        let decide = move |newest: &MetadataImage| {
            // Two removals that are each possible may not be possible together.
            let marked = |image: &MetadataImage| image.node_marks().map(|(id, _)| id).collect::<Vec<_>>();
            if has_plan && marked(newest) != marked(&image) {
                return Decision::unchanged(None);
            }
            let Decision { records, reply } = nodes::change(newest, &quorum, &reports, &change, min_in_sync);
            Decision { records, reply: Some(reply) }
        };
        let verdict = self.propose(decide).await?.ok_or(ClusterError::Superseded)?;
        let mut warnings = preview.warnings;
        warnings.retain(|warning| !verdict.warnings.contains(warning));
        warnings.extend(verdict.warnings);
        Ok(Verdict { refusals: verdict.refusals, warnings, plan: preview.plan })
    }
}

/// For people who rely on a full disk deleting old records, which ends with this change.
fn policy_warning(image: &MetadataImage, config: &BrokerConfig, change: &NodesChange) -> Option<String> {
    let defaults = &config.topic_defaults;
    let in_force = DiskFullPolicy::in_force(defaults, config, image.refuses_when_full_by_default());
    let deletes_unasked = in_force == DiskFullPolicy::Delete && DiskFullPolicy::configured(defaults).is_none();
    let uses_balancer = matches!(
        change,
        NodesChange::BalanceOn { .. }
            | NodesChange::BalanceOff
            | NodesChange::Remove { .. }
            | NodesChange::Resize { .. }
    );

    (deletes_unasked && uses_balancer && !image.may_have_moved_replicas()).then(|| {
        format!("Once replicas can move, a full disk refuses new records. To go on deleting the oldest ones, set {POLICY}=delete.")
    })
}

/// Without the counts.
fn node_state(image: &MetadataImage, facts: &Facts, quorum: &QuorumView, id: BrokerId) -> NodeState {
    let broker = image.broker(id);
    let is_running = broker.map_or_else(|| quorum.live.contains_key(&id), |broker| broker.is_active());
    let status = match image.node_mark(id) {
        Some(NodeMark::Leaving(_)) => NodeStatus::Leaving,
        Some(NodeMark::Removed) => NodeStatus::Removed,
        None if is_running => NodeStatus::Up,
        None if facts.dead.contains(&id) => NodeStatus::Dead,
        None => NodeStatus::Away,
    };

    NodeState {
        id,
        address: broker.and_then(|broker| broker.endpoints.first()).map(|at| format!("{}:{}", at.host, at.port)),
        rack: broker.and_then(|broker| broker.rack.as_deref()).map(str::to_owned),
        status,
        is_running,
        is_broker: broker.is_some(),
        is_voter: quorum.voters.contains(&id),
        is_cordoned: broker.is_some_and(|broker| is_cordoned(image, broker)),
        hold_left_ms: image.hold(id).and_then(|hold| u64::try_from(hold.until_ms - quorum.now_ms).ok()),
        disk: facts.usage.get(&id).map(|usage| usage.disk),
        ..NodeState::default()
    }
}
