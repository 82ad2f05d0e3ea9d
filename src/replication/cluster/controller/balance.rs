//! Better leaders, while this node leads the quorum: preferred replicas lead again (`auto.leader.rebalance.enable`), and partitions that have lost all in-sync
//! replicas get a leader that may lack records, if their topic allows it (`unclean.leader.election.enable`), or if the other replicas make up for what one has lost.
//! Where the last leader is back but may lack records, the replica with most leads. The partition waits for the others to return.
//! Internal topics get the replicas that they lack (`decide/growth.rs`).

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

use super::drains::{Drains, Undrained};
use super::orphans::Orphans;
use super::propose::Proposals;
use super::starts::Starts;
use crate::cluster::decide::elections;
use crate::cluster::decide::growth::{self, Hosts};
use crate::cluster::decide::log_ends::{LogEnds, Undecided};
use crate::cluster::metadata::publish::Publisher;
use crate::cluster::{Decision, MetadataImage, Topic};
use crate::types::BrokerId;

/// Elections in one log entry, as in Kafka.
const MOST_ELECTIONS: usize = 1000;

/// Pause between two looks at all partitions.
const PAUSE: Duration = Duration::from_millis(100);

/// Pause after elections that failed.
const AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Leaders that have begun to drain answer `acks=1` slowly, so their elections must not wait for the next interval.
const BALANCE_RETRY: Duration = Duration::from_secs(5);

/// Brokers that run tell sooner what they have. A longer wait is worth a line in the log.
const WARN_AFTER: Duration = Duration::from_secs(1);

/// The default of `ottla.recovery.wait.ms` in 0.2.0.
const WAIT_BEFORE_FINALISING: Duration = Duration::from_secs(120);

/// What this node's own configuration says about leaders.
#[derive(Clone, Copy, Debug, Default)]
pub struct ElectionConfig {
    /// `unclean.leader.election.enable`, for topics of which the metadata says nothing.
    pub allows_unclean: bool,
    /// `leader.imbalance.check.interval.seconds`, if `auto.leader.rebalance.enable` is true.
    pub balance_interval: Option<Duration>,
    /// `min.insync.replicas`, which a new cluster stores for all brokers.
    pub min_in_sync: i32,
    /// `ottla.recovery.wait.ms`, if it sets a limit.
    pub recovery_wait: Option<Duration>,
}

/// A partition waits for replicas that may have more than its last leader. The next leader of the quorum begins anew.
#[derive(Clone, Copy)]
struct Wait {
    since: Instant,
    is_logged: bool,
    /// This cause shows only when the last broker has come.
    is_contest_logged: bool,
}

pub struct Balancer {
    pub node_id: BrokerId,
    pub config: ElectionConfig,
    pub publisher: Arc<Publisher>,
    pub proposals: Proposals,
    pub orphans: Arc<Orphans>,
    pub drains: Drains,
}

impl Balancer {
    /// Runs for ever.
    pub async fn run(self) {
        let is_alone = |image: &MetadataImage| image.brokers().all(|broker| image.is_only_broker(broker.id));
        let interval = self.config.balance_interval.unwrap_or(Duration::MAX);
        let mut next_balance = Instant::now().checked_add(interval);
        let mut told = self.orphans.news();
        let mut seen = self.publisher.image().offset();
        let mut waits = HashMap::new();
        let (mut hosts, mut must_retry) = (Hosts::default(), true);
        let mut starts = Starts::new(&self.publisher.image());
        loop {
            tokio::select! {
                () = self.publisher.wait_applied(seen + 1) => {}
                // The sender lives as long as `self`.
                _ = told.changed() => {}
                () = sleep_until(next_balance.unwrap_or_else(Instant::now)), if next_balance.is_some() => {}
                () = sleep(WARN_AFTER), if !waits.is_empty() || must_retry || starts.has_any() => {}
            }
            let image = self.publisher.image();
            seen = image.offset();
            starts.note(&image);
            let is_due = next_balance.is_some_and(|at| at <= Instant::now());
            if is_due {
                next_balance = Instant::now().checked_add(interval);
            }
            let leads = self.proposals.watch.leads_in().is_some();
            waits = if leads { self.elect_compared(&image, &waits).await } else { HashMap::new() };
            if leads && !is_alone(&image) {
                let ends = self.orphans.now();
                let elect = move |image: &MetadataImage| elections::elect_complete(image, &ends, MOST_ELECTIONS);
                if elect(&image).reply > 0 {
                    self.repeat("those with most records, after others have lost theirs", elect).await;
                }
                self.elect_unclean(&image, starts.clone()).await;
                if is_due && !self.elect_preferred().await {
                    next_balance = Instant::now().checked_add(interval.min(BALANCE_RETRY));
                }
            }
            // Every voter notes them, because it may lead next.
            hosts.note(&image);
            must_retry = !self.grow(&image, &hosts, leads).await;
            sleep(PAUSE).await;
        }
    }

    /// Adds replicas to internal topics. Returns false if that has to be tried again: this node may become the quorum's
    /// leader without any change of the metadata.
    async fn grow(&self, image: &MetadataImage, hosts: &Hosts, leads: bool) -> bool {
        let min_in_sync = usize::try_from(self.config.min_in_sync).unwrap_or(1);
        if growth::grow(image, hosts, min_in_sync).records.is_empty() {
            return true;
        }
        if !leads {
            return false;
        }
        let hosts = hosts.clone();
        match self.proposals.propose(move |image| growth::grow(image, &hosts, min_in_sync)).await {
            Ok((grown, _)) => {
                for (topic, partitions) in grown {
                    tracing::info!(%topic, partitions, "an internal topic gets more replicas");
                }
                true
            }
            Err(error) => {
                tracing::debug!(%error, "internal topics stay as they are for now");
                false
            }
        }
    }

    /// Elects the replicas with most records where the last leader is back. Returns the waits for the next call.
    async fn elect_compared(
        &self,
        image: &MetadataImage,
        before: &HashMap<Undecided, Wait>,
    ) -> HashMap<Undecided, Wait> {
        let ends = self.orphans.now();
        let default_wait = (!image.elects_only_with_proof()).then_some(WAIT_BEFORE_FINALISING);
        let longest = self.config.recovery_wait.or(default_wait);

        let (mut waits, mut overdue) = (HashMap::new(), HashSet::new());
        let (mut awaited, mut given_up) = (BTreeSet::new(), BTreeSet::new());
        for partition in ends.undecided(image) {
            let mut wait = before.get(&partition).copied().unwrap_or(Wait {
                since: Instant::now(),
                is_logged: false,
                is_contest_logged: false,
            });
            if wait.since.elapsed() >= WARN_AFTER && !wait.is_contest_logged {
                let silent = ends.silent(image, &partition.id);
                if silent.is_empty() && ends.may_drop_records(image, &partition.id) {
                    wait.is_contest_logged = true;
                    tracing::warn!(
                        topic = image.topic_name(&partition.id.topic_id).map_or("", |name| &**name),
                        partition = partition.id.partition,
                        "a partition has no leader, because each replica may lack acknowledged records that another one has. If that lasts, `ottla leader-election --election-type unclean --topic TOPIC --partition N` elects the best one"
                    );
                }
                if !std::mem::replace(&mut wait.is_logged, true) {
                    awaited.extend(silent);
                }
            }
            if longest.is_some_and(|longest| wait.since.elapsed() >= longest) {
                given_up.extend(ends.silent(image, &partition.id));
                overdue.insert(partition);
            }
            waits.insert(partition, wait);
        }
        if !awaited.is_empty() {
            tracing::warn!(
                brokers = ?awaited,
                partitions = waits.len(),
                longest_ms = longest.map(|longest| longest.as_millis()),
                "partitions wait for brokers that may have records which their last leader has lost. Start these brokers, with all their log directories. To go on without them, run `ottla leader-election --election-type unclean --all-topic-partitions`, or set ottla.recovery.wait.ms"
            );
        }
        if !given_up.is_empty() {
            tracing::warn!(
                brokers = ?given_up,
                partitions = overdue.len(),
                "partitions go on without brokers that did not return within ottla.recovery.wait.ms. Records that only these have are lost"
            );
        }
        let overdue = Arc::new(overdue);
        let elect = move |image: &MetadataImage| elections::elect_compared(image, &ends, &overdue, MOST_ELECTIONS);
        if !waits.is_empty() && elect(image).reply > 0 {
            self.repeat("those with most records, because the last leader may have lost some", elect).await;
        }
        waits
    }

    /// Elects leaders that may lack records, where topics allow that.
    async fn elect_unclean(&self, image: &MetadataImage, starts: Starts) {
        let (node, default) = (self.node_id, self.config.allows_unclean);
        let allows = move |image: &MetadataImage, topic: &Topic| elections::allows_unclean(image, topic, node, default);
        let elect = move |image: &MetadataImage, ends: &LogEnds| {
            let is_due = |topic: &Topic| allows(image, topic) && !starts.concern(image, ends, topic);
            elections::elect_unclean(image, ends, is_due, MOST_ELECTIONS)
        };
        if elect(image, &self.orphans.now()).reply > 0 {
            let ends = self.orphans.settled(|| self.publisher.image(), allows).await;
            self.repeat("elected although they may lack records", move |image| elect(image, &ends)).await;
        }
    }

    /// Returns false if some preferred replicas could lead, but do not yet.
    async fn elect_preferred(&self) -> bool {
        loop {
            match self.drains.propose(Undrained::Skip, |image| elections::balance(image, MOST_ELECTIONS)).await {
                Ok(0) => return true,
                Ok(partitions) => tracing::info!(partitions, kind = "preferred", "partitions have other leaders"),
                Err(error) => {
                    tracing::debug!(%error, "some preferred replicas do not lead for now");
                    return false;
                }
            }
        }
    }

    /// Proposes elections until there are none left.
    async fn repeat(
        &self,
        kind: &'static str,
        elect: impl Fn(&MetadataImage) -> Decision<usize> + Clone + Send + 'static,
    ) {
        loop {
            match self.proposals.propose(elect.clone()).await {
                Ok((0, _)) => return,
                Ok((partitions, _)) => tracing::info!(partitions, kind, "partitions have other leaders"),
                Err(error) => {
                    tracing::debug!(%error, kind, "no better leaders for now");
                    return sleep(AFTER_FAILURE).await;
                }
            }
        }
    }
}
