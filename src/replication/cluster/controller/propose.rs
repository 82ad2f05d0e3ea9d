//! The leader's proposer: takes decisions one after the other on the newest image, and writes what they decided as few log entries as it can.
//!
//! While one entry is on its way to disk the next decisions gather, so many concurrent requests share a sync. A decision sees the records of those before it
//! in the same entry. Nothing is answered before the entry that its answer rests on is applied.

use futures_util::future::{BoxFuture, FutureExt};
use openraft::errors::ClientWriteError::{ForwardToLeader, LogEntryDiscarded};
use openraft::errors::RaftError;
use parking_lot::Mutex;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

use super::telemetry::{ClusterMetrics, elect_leaders};
use crate::cluster::ClusterError;
use crate::cluster::decide::Decision;
use crate::cluster::decide::{forgotten_epochs, producer_ids};
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::lineage::{self, Writer};
use crate::cluster::metadata::owner::OwnerChange;
use crate::cluster::metadata::publish::Publisher;
use crate::cluster::metadata::record::{Command, Record};
use crate::cluster::metadata::schema_ids::SchemaIds;
use crate::cluster::quorum::elect::LeaderWatch;
use crate::cluster::quorum::feed::weight;
use crate::cluster::quorum::inheritance::{self, Inheritance};
use crate::cluster::quorum::majority::Majority;
use crate::cluster::quorum::raft::{Applied, MemberId, Raft, WatchReceiver};
use crate::cluster::quorum::storage::QuorumStorage;
use crate::cluster::quorum::unproven::ClockWatch;
use crate::cluster::quorum::{restored, versions};
use crate::metrics::sampled::Sampled;
use crate::types::blocking::may_block;
use crate::types::time::SharedClock;

/// Decisions stop joining an entry when it holds about this many partitions and other records: an entry is kept in memory whole.
const ENTRY_WEIGHT_LIMIT: usize = 20_000;

/// How long an entry may take to be applied before its proposers are told that the outcome is not known.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a new leader may take to apply what its predecessors left.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Told the offset of the image that holds the decision.
type Complete = Box<dyn FnOnce(Result<i64, ClusterError>) + Send>;

/// Ends with the offset of the image that holds an entry.
pub(crate) type Write = BoxFuture<'static, Result<i64, ClusterError>>;

/// A queued decision: given an image it decides, given an error it passes that on.
pub(crate) type Proposal =
    Box<dyn FnOnce(Result<&MetadataImage, ClusterError>) -> Option<(Vec<Record>, Complete)> + Send>;

pub(crate) struct Proposer {
    pub member: MemberId,
    pub raft: Raft,
    pub store: Arc<dyn QuorumStorage>,
    pub majority: Majority,
    pub publisher: Arc<Publisher>,
    /// The first records of a new cluster.
    pub bootstrap: Vec<Record>,
    /// The newest metadata of Kafka that this node knows.
    pub inheritance: Option<Arc<Inheritance>>,
    /// If the metadata still end at this offset, the cluster goes on from a backup.
    pub resumed_at: Option<i64>,
    /// As `resumed_at`, also for a cluster without a bucket.
    pub restored_at: Option<i64>,
    /// The offset of the last backup from which this voter has let the cluster go on.
    pub forgotten_after: Option<i64>,
    /// The last term in which this leader has raised that offset, because an unproven voter had elected it.
    pub unproven_in: Option<u64>,
    pub clock_watch: ClockWatch,
    pub clock: SharedClock,
    pub commit_latency_ms: Arc<Sampled>,
    /// The term in which this leader has seen all that came before.
    pub caught_up_in: Option<u64>,
    /// The write of an entry in that term whose proposers have stopped waiting. It may still be committed.
    pub overdue_write: Option<Write>,
}

/// The way to the proposer. Clones share it.
#[derive(Clone)]
pub struct Proposals {
    /// Gone once the voter is closed.
    pub(crate) queue: Arc<Mutex<Option<mpsc::UnboundedSender<Proposal>>>>,
    pub watch: Arc<LeaderWatch>,
    pub(crate) metrics: ClusterMetrics,
}

impl Proposals {
    pub fn new(queue: mpsc::UnboundedSender<Proposal>, watch: Arc<LeaderWatch>, metrics: ClusterMetrics) -> Self {
        Self { queue: Arc::new(Mutex::new(Some(queue))), watch, metrics }
    }

    /// The proposer ends once it has answered all that is queued.
    pub fn close(&self) {
        self.queue.lock().take();
    }

    /// The metadata offset, with all that a new leader writes first. `None` if this node cannot decide.
    pub async fn committed_offset(self) -> Option<i64> {
        self.propose(|_| Decision::unchanged(())).await.ok().map(|((), offset)| offset)
    }

    pub async fn propose<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&MetadataImage) -> Decision<T> + Send + 'static,
    ) -> Result<(T, i64), ClusterError> {
        let (sender, receiver) = oneshot::channel();
        let queue = self.queue.lock().clone().ok_or(ClusterError::Closed)?;
        queue.send(proposal(decide, sender, &self.metrics)).map_err(|_| ClusterError::Closed)?;
        receiver.await.map_err(|_| ClusterError::Closed)?
    }
}

/// Decisions that will be in one log entry.
struct Batch {
    image: MetadataImage,
    base_offset: i64,
    records: Vec<Record>,
    weight: usize,
    completes: Vec<Complete>,
}

/// Wraps a decision so that the queue need not know its reply.
pub(crate) fn proposal<T: Send + 'static>(
    decide: impl FnOnce(&MetadataImage) -> Decision<T> + Send + 'static,
    reply: oneshot::Sender<Result<(T, i64), ClusterError>>,
    metrics: &ClusterMetrics,
) -> Proposal {
    let (metrics, queued, asked) = (metrics.clone(), metrics.queue(), Instant::now());
    Box::new(move |image| {
        drop(queued);
        let image = match image {
            Ok(image) => image,
            Err(error) => {
                // Whoever asked may have gone away.
                let _ = reply.send(Err(error));
                return None;
            }
        };
        metrics.queue_ms.record(asked.elapsed().as_secs_f64() * 1000.0);
        let began = Instant::now();
        let decided = catch_unwind(AssertUnwindSafe(|| decide(image)));
        metrics.decide_ms.record(began.elapsed().as_secs_f64() * 1000.0);
        let Ok(decision) = decided else {
            tracing::error!("a metadata decision failed");
            let _ = reply.send(Err(ClusterError::Internal("a metadata decision failed".to_owned())));
            return None;
        };
        let Decision { records, reply: answer } = decision;
        let has_election = elect_leaders(image, &records);
        let has_records = !records.is_empty();
        let complete: Complete = Box::new(move |result| {
            if has_records && result.is_ok() {
                metrics.commit_seconds.record(began.elapsed().as_secs_f64());
            }
            if has_election && result.is_ok() {
                metrics.election_ms.record(began.elapsed().as_secs_f64() * 1000.0);
            }
            let _ = reply.send(result.map(|offset| (answer, offset)));
        });
        Some((records, complete))
    })
}

impl Proposer {
    pub(crate) async fn run(mut self, mut queue: mpsc::UnboundedReceiver<Proposal>) {
        while let Some(first) = queue.recv().await {
            let mut next = Some(first);
            while next.is_some() {
                if let Err(error) = self.prepare().await {
                    if let Some(proposal) = next.take() {
                        proposal(Err(error.clone()));
                    }
                    // The next proposal may have come because this node leads now. So it is checked again. But after a time-out, the others have waited as long.
                    if !matches!(error, ClusterError::NotLeader { .. }) {
                        while let Ok(proposal) = queue.try_recv() {
                            proposal(Err(error.clone()));
                        }
                    }
                    next = queue.try_recv().ok();
                    continue;
                }
                let mut batch = self.begin();
                while batch.weight < ENTRY_WEIGHT_LIMIT
                    && let Some(proposal) = next.take().or_else(|| queue.try_recv().ok())
                {
                    batch.decide(proposal);
                }
                self.commit(batch).await;
                next = queue.try_recv().ok();
            }
        }
    }

    /// Succeeds when this node may decide.
    async fn prepare(&mut self) -> Result<(), ClusterError> {
        self.check_leader().await?;

        // Without that entry, the request that undoes it would find nothing to do, and succeed.
        if let Some(write) = &mut self.overdue_write {
            let ended = in_time(write, &self.majority).await;
            let _ = ended.map_err(|what| ClusterError::TimedOut { what: what.into() })?;
            self.overdue_write = None;
            self.check_leader().await?;
        }

        if self.publisher.image().cluster_id().is_empty() {
            self.inheritance =
                inheritance::newest(self.inheritance.clone(), &self.raft, &self.majority.network).await?;
        }
        Ok(())
    }

    fn begin(&mut self) -> Batch {
        let image = MetadataImage::clone(&self.publisher.image());
        let mut batch =
            Batch { base_offset: image.offset(), image, records: Vec::new(), weight: 0, completes: Vec::new() };
        let is_new_cluster = batch.image.cluster_id().is_empty();
        if is_new_cluster {
            let contacts = &self.majority.network.contacts;
            let mut records = versions::for_all_members(self.bootstrap.clone(), &self.raft, contacts);
            if self.inheritance.as_ref().is_some_and(|inheritance| inheritance.has_all_users()) {
                let is_user = |record: &mut Record| matches!(record, Record::ScramCredentialChanged { .. });
                if records.extract_if(.., is_user).count() > 0 {
                    tracing::info!(
                        "the cluster has Kafka's SCRAM users, and none of those that are declared for a new one"
                    );
                }
            }
            records.extend(self.inheritance.iter().flat_map(|inheritance| &inheritance.records).cloned());
            batch.decide(Box::new(|_| Some((records, Box::new(|_| {})))));
        } else if self.resumed_at == Some(batch.base_offset) {
            // The next leader may be a node that was not restored, so the metadata must say it.
            let records = vec![Record::OwnerChanged(OwnerChange::Restored)];
            batch.decide(Box::new(|_| Some((records, Box::new(|_| {})))));
        }
        if self.restored_at == Some(batch.base_offset) {
            let records = forgotten_epochs::after_restore(&batch.image, self.clock.wall_ms());
            batch.decide(Box::new(|_| Some((records, Box::new(|_| {})))));
        }

        let network = &self.majority.network;
        let is_unproven = self.caught_up_in.is_some_and(|term| network.contacts.unproven.has_elected(term));
        if is_unproven && self.unproven_in != self.caught_up_in {
            self.unproven_in = self.caught_up_in;
            if !is_new_cluster {
                self.forgotten_after = Some(batch.base_offset);
            }
        }
        if self.clock_watch.asks_for_jump(&batch.image) && !is_new_cluster {
            self.forgotten_after = Some(batch.base_offset);
        }
        if let Some(offset) = self.forgotten_after {
            let (random, ..) = network.incarnation.as_fields();
            let mut records = SchemaIds::of(&batch.image).records_for_restore(offset, self.clock.wall_ms(), random);
            if !records.is_empty() {
                records.extend(producer_ids::skip_forgotten(&batch.image, self.clock.wall_ms(), random));
                batch.decide(Box::new(|_| Some((records, Box::new(|_| {})))));
            }
        }
        batch
    }

    /// Succeeds when this node leads and has applied all that earlier leaders may have committed.
    async fn check_leader(&mut self) -> Result<(), ClusterError> {
        let mut metrics = self.raft.metrics();
        let (leader, term, last_log_index) = {
            let now = metrics.borrow_and_update();
            (now.current_leader, now.current_term, now.last_log_index)
        };
        if leader != Some(self.member) {
            return Err(not_leader(leader));
        }
        if !self.raft.server_metrics().borrow_watched().membership_config.voter_ids().any(|voter| voter == self.member)
        {
            return Err(not_leader(None));
        }
        // It needs nobody to commit, but its next start would drop the change.
        if self.majority.network.contacts.witness.has_missed_growth() {
            return Err(not_leader(None));
        }
        if self.caught_up_in == Some(term) {
            return Ok(());
        }
        let caught_up = metrics.wait_until(|now| {
            now.current_term != term
                || now.current_leader != leader
                || now.last_applied.map(|applied| applied.index) >= last_log_index
        });
        match tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await {
            Err(_) => Err(ClusterError::TimedOut { what: "applying what earlier leaders committed".into() }),
            Ok(Err(_)) => Err(ClusterError::Closed),
            Ok(Ok(now)) if now.current_term != term || now.current_leader != leader => {
                Err(not_leader(now.current_leader))
            }
            Ok(Ok(_)) => {
                self.take_over_restore()?;
                self.caught_up_in = Some(term);
                self.overdue_write = None;
                Ok(())
            }
        }
    }

    /// Lets the next batch record a restore of which only the log tells.
    fn take_over_restore(&mut self) -> Result<(), ClusterError> {
        if may_block(|| restored::is_unrecorded(&*self.store))? {
            let image = self.publisher.image();
            self.restored_at = Some(image.offset());
            self.forgotten_after = Some(image.offset());
            self.resumed_at = image.owner().confirmed.is_some().then(|| image.offset());
        }
        Ok(())
    }

    async fn commit(&mut self, mut batch: Batch) {
        // Brokers with newer metadata wait to hear of a restore.
        let restored_at_ms = (self.restored_at == Some(batch.base_offset)).then(|| self.clock.wall_ms());
        if restored_at_ms.is_some() || !batch.records.is_empty() {
            let (high, low) = self.majority.network.incarnation.as_u64_pair();
            let seed = high ^ low ^ self.caught_up_in.unwrap_or(0) ^ self.clock_watch.salt();
            let mut writer = Writer::new(batch.base_offset + 1, seed, restored_at_ms);
            // A single node has nobody who could compare checksums.
            if batch.image.brokers().any(|broker| broker.id != self.member.node_id) {
                writer = writer.chained(&batch.image, &batch.records);
            }
            batch.records.extend(lineage::signature(&batch.image, writer));
        }

        let result = if batch.records.is_empty() {
            Ok(batch.base_offset)
        } else {
            let version = batch.image.format_version();
            self.write(Command { version, base_offset: batch.base_offset, records: Arc::new(batch.records) }).await
        };
        for complete in batch.completes {
            complete(result.clone());
        }
    }

    async fn write(&mut self, command: Command) -> Result<i64, ClusterError> {
        let began = Instant::now();
        let mut write = write_entry(self.raft.clone(), command).boxed();

        match in_time(&mut write, &self.majority).await {
            Ok(written) => written.inspect(|_| self.commit_latency_ms.record(began.elapsed().as_secs_f64() * 1000.0)),
            Err(what) => {
                self.overdue_write = Some(write);
                Err(ClusterError::TimedOut { what: format!("{what}. The change may still take effect").into() })
            }
        }
    }
}

async fn write_entry(raft: Raft, command: Command) -> Result<i64, ClusterError> {
    match raft.client_write(command).await {
        Ok(response) => match response.data {
            Applied::Offset(offset) => Ok(offset),
            Applied::Refused(_) | Applied::Nothing => Err(ClusterError::Superseded),
        },
        Err(RaftError::APIError(ForwardToLeader(forward) | LogEntryDiscarded(forward))) => {
            Err(not_leader(forward.leader_id))
        }
        Err(error) => Err(ClusterError::Internal(error.to_string())),
    }
}

/// The result of the write, or what it still waits for.
async fn in_time(write: &mut Write, majority: &Majority) -> Result<Result<i64, ClusterError>, String> {
    tokio::select! {
        biased;
        written = tokio::time::timeout(COMMIT_TIMEOUT, write) => written.map_err(|_| "committing a metadata change".to_owned()),
        missing = majority.lost() => Err(missing),
    }
}

impl Batch {
    fn decide(&mut self, proposal: Proposal) {
        let Some((records, complete)) = proposal(Ok(&self.image)) else { return };
        let mut image = self.image.clone();
        let applied = apply(&mut image, &records, &mut Delta::default());
        if let Some(refusal) = versions::hold_back(&image, &records) {
            complete(Err(refusal));
            return;
        }
        match applied {
            Ok(()) => {
                self.image = image;
                self.weight += records.iter().map(weight).sum::<usize>();
                self.records.extend(records);
                self.completes.push(complete);
            }
            Err(error) => {
                tracing::error!(%error, "a metadata decision contradicts the image it was taken on");
                complete(Err(ClusterError::Internal(error.to_string())));
            }
        }
    }
}

fn not_leader(leader: Option<MemberId>) -> ClusterError {
    ClusterError::NotLeader { leader: leader.map(|member| member.node_id) }
}
