//! Compares what a coordinator has loaded with the logs of all partitions. After a power failure or a disk snapshot, its
//! own log may lack its end, and nothing in it shows that. But a partition then knows more of a producer than it does.
//!
//! All partitions are asked, because the lost records may have added any of them to a transaction.

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

use super::TransactionCoordinator;
use super::markers::{NoAnswer, longer, with_ids};
use super::shard::Ending;
use super::state::{EPOCH_PER_TRANSACTION, Partitions, Phase, Transaction};
use super::traces::{Search, Trace, TraceRequest, Traces, may_have_expired};
use crate::cluster::MetadataImage;
use crate::cluster::metadata::format::REWINDS_SINCE;
use crate::types::topic_name::TRANSACTION_STATE_TOPIC;
use crate::types::{BrokerId, TopicIdPartition};

/// How long a silent broker delays the ids that are not in doubt.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// For so long, a survey repeats the searches that did not end at one broker. A search in a long log may always time out.
const REPEAT_SEARCHES_FOR: Duration = Duration::from_secs(60);

/// What a shard has loaded.
pub struct Survey {
    pub(super) partition: i32,
    /// By producer id.
    pub(super) loaded: BTreeMap<i64, (Arc<str>, Arc<Transaction>)>,
    /// Where the last record of each id is.
    pub(super) offsets: Vec<(Arc<str>, i64)>,
    pub(super) is_ours: Arc<AtomicBool>,
    /// When a search first did not end, by broker.
    pub(super) unfinished_since: Mutex<BTreeMap<BrokerId, Instant>>,
}

/// A partition knows more of a producer than its coordinator has loaded.
#[derive(Clone, Debug)]
pub(super) struct Behind {
    pub loaded: Arc<Transaction>,
    /// What a marker says of the transaction that was loaded as open.
    pub is_committed: Option<bool>,
}

impl Behind {
    /// The first epoch that lost records may have used, and that the loaded state does not account for.
    pub fn lost_from_epoch(&self) -> i16 {
        self.loaded.producer.epoch.saturating_add(i16::from(self.loaded.phase == Phase::Ongoing))
    }
}

/// What the partitions have answered so far.
#[derive(Clone, Default)]
pub(super) struct Findings {
    pub behind: BTreeMap<Arc<str>, Behind>,
    pub unheard: Partitions,
    /// The ids whose newer records may be lost. They wait for offline partitions.
    pub doubted: BTreeSet<Arc<str>>,
    /// So do these, which have gone on although an earlier survey had not heard all partitions. No others do.
    pub unsurveyed: BTreeSet<Arc<str>>,
}

impl Findings {
    /// A partition may have forgotten the markers of transactions that began by then. So its silence proves no abort,
    /// and what it has open under an older client's epoch may be a later transaction than the decided one.
    fn note_expiry(&mut self, survey: &Survey, until_ms: i64) {
        for (id, loaded) in survey.loaded.values().filter(|(id, _)| self.doubted.contains(id)) {
            let needs_markers = match loaded.phase {
                Phase::Ongoing => true,
                Phase::Prepared(_) => loaded.version < EPOCH_PER_TRANSACTION,
                Phase::Empty | Phase::Complete(_) => false,
            };
            if needs_markers && may_have_expired(loaded.started_ms, until_ms) {
                self.behind.entry(Arc::clone(id)).or_insert(Behind { loaded: Arc::clone(loaded), is_committed: None });
            }
        }
    }

    /// A partition that is deleted before it has answered may have had the only marker of these open transactions.
    fn note_deletions(&mut self, open: &[(Arc<str>, Arc<Transaction>)], has_deleted: impl Fn(&Transaction) -> bool) {
        for (id, loaded) in open.iter().filter(|(_, loaded)| has_deleted(loaded)) {
            self.behind.entry(Arc::clone(id)).or_insert(Behind { loaded: Arc::clone(loaded), is_committed: None });
        }
    }
}

/// Whether the trace comes from records that followed `loaded` in the coordinator's log.
fn is_newer(trace: &Trace, loaded: &Transaction, is_doubted: bool, topic: &str, id: TopicIdPartition) -> bool {
    let mut seen = loaded.receipts.seen(id);
    let is_unfinished = matches!(loaded.phase, Phase::Ongoing | Phase::Prepared(_));
    if is_doubted && is_unfinished && loaded.version < EPOCH_PER_TRANSACTION {
        seen = seen.doubting(loaded.producer.epoch);
    }
    let is_member = loaded.has(topic, id.partition);
    let is_ending = is_member && matches!(loaded.phase, Phase::Prepared(_));

    let new_marker = trace.last_marker.filter(|marker| seen.misses(*marker));
    let has_gone_on = new_marker.is_some_and(|marker| !is_ending || Some(marker.position) < trace.open);
    // The producer may have gone on while this partition was offline, and used the epoch of lost records again.
    let from_epoch = loaded.receipts.unsurveyed_from_epoch.unwrap_or(i16::MAX).min(loaded.producer.epoch);
    let epochs = from_epoch..=loaded.producer.epoch;
    let is_open = epochs.contains(&trace.producer_epoch) && trace.open.is_some_and(|at| !seen.has_ended(at));

    trace.producer_epoch > loaded.producer.epoch || has_gone_on || (is_open && !is_member)
}

/// How to find the marker of the loaded transaction in this partition, if it can be told from later ones.
fn search(image: &MetadataImage, loaded: &Transaction, partition: TopicIdPartition) -> Option<Search> {
    let members: Vec<TopicIdPartition> = with_ids(image, &loaded.partitions).map(|(_, id)| id).collect();
    let has_receipts = members.iter().all(|id| loaded.receipts.seen(*id).all_since_epoch.is_some());
    let needs_receipts = loaded.version < EPOCH_PER_TRANSACTION;
    // Another partition may have the marker of a lost transaction with the same epoch.
    let needs_member = needs_receipts || loaded.receipts.unsurveyed_from_epoch.is_some();
    let is_named = (has_receipts || !needs_receipts) && (members.contains(&partition) || !needs_member);

    (loaded.phase == Phase::Ongoing && is_named).then(|| Search {
        partition,
        producer_id: loaded.producer.id,
        producer_epoch: loaded.producer.epoch,
        seen: needs_receipts.then(|| loaded.receipts.seen(partition)),
    })
}

/// Only an older client has receipts. They name topics by id, so they also show one that has been created again. Any
/// topic in them counts, because the lost records may have added it. That is needless if it went before the transaction.
fn has_used_deleted_topic(image: &MetadataImage, loaded: &Transaction) -> bool {
    loaded.partitions.keys().any(|name| image.topic(name).is_none())
        || loaded.receipts.topic_ids().any(|id| image.topic_by_id(id).is_none())
}

fn by_name(image: &MetadataImage, ids: &BTreeSet<TopicIdPartition>) -> Partitions {
    let mut partitions = Partitions::new();
    for id in ids {
        if let Some(topic) = image.topic_by_id(&id.topic_id) {
            partitions.entry(Arc::clone(&topic.name)).or_default().insert(id.partition);
        }
    }
    partitions
}

impl TransactionCoordinator {
    /// A record below this offset may have had successors that are lost. May block for an index read.
    fn doubted_below(&self, index: i32) -> i64 {
        let cluster = &self.markers.brokers.cluster;
        let image = cluster.image();
        if image.format_version() < REWINDS_SINCE {
            return if cluster.has_kept_records() { 0 } else { i64::MAX };
        }

        let Some(topic_id) = image.topic_id(TRANSACTION_STATE_TOPIC) else { return 0 };
        let Some(leader_epoch) = image.doubted_in(&TopicIdPartition { topic_id, partition: index }) else { return 0 };
        let replica = self.markers.replicas.partition(topic_id, index);
        let end = replica.and_then(|replica| replica.log().end_offset_for_epoch(leader_epoch - 1).ok()?);
        end.map_or(i64::MAX, |(_, offset)| offset)
    }

    /// Whether the metadata say that the successors of this decision may be lost. May block for an index read.
    pub(super) fn doubts(&self, ending: &Ending) -> bool {
        let are_doubts_noted = || self.markers.brokers.cluster.image().format_version() >= REWINDS_SINCE;
        ending.loaded_offset.is_some_and(|offset| are_doubts_noted() && offset < self.doubted_below(ending.partition))
    }

    /// Asks until all partitions have answered. If no id is in doubt, offline ones need not.
    pub(super) async fn survey(&self, survey: Survey) {
        let doubted_below = self.doubted_below(survey.partition);
        let doubted = survey.offsets.iter().filter(|(_, offset)| *offset < doubted_below);
        let mut findings = Findings { doubted: doubted.map(|(id, _)| Arc::clone(id)).collect(), ..Findings::default() };
        let unsurveyed = survey.loaded.values().filter(|(_, loaded)| loaded.receipts.unsurveyed_from_epoch.is_some());
        findings.unsurveyed = unsurveyed.map(|(id, _)| Arc::clone(id)).collect();

        let open = survey.loaded.values().filter(|(_, loaded)| loaded.phase == Phase::Ongoing);
        let open: Vec<_> = open.filter(|(id, _)| findings.doubted.contains(id)).cloned().collect();

        let mut unheard = if survey.loaded.is_empty() { BTreeSet::new() } else { self.all_partitions() };
        findings.note_deletions(&open, |loaded| has_used_deleted_topic(&self.markers.brokers.cluster.image(), loaded));

        let mut pause = Duration::ZERO;
        let mut warned_at = Instant::now();
        while survey.is_ours.load(Ordering::Acquire) {
            let image = self.markers.brokers.cluster.image();
            // The lost records may have added it to any of them.
            let is_one_deleted = unheard.iter().any(|id| image.partition(id).is_none());
            findings.note_deletions(&open, |_| is_one_deleted);

            let patience = if pause.is_zero() { FAILOVER_TIMEOUT } else { WARNING_INTERVAL };
            let answers = self.ask_leaders(&image, &survey, &unheard, patience).await;
            if let Some(until_ms) = answers.iter().filter_map(|answer| answer.expired_until_ms).max() {
                findings.note_expiry(&survey, until_ms);
            }
            for (id, traces) in answers.into_iter().flat_map(|answer| answer.partitions) {
                let compared = self.compare(&image, &survey, id, &traces, &mut findings).await;
                let searched = self.search_expired(&image, &survey, &open, id, &traces, &mut findings).await;
                if compared.and(searched).is_ok() {
                    unheard.remove(&id);
                }
            }
            let needs_all = !findings.doubted.is_empty() || !findings.unsurveyed.is_empty();
            unheard.retain(|id| needs_all && image.partition(id).is_some());
            findings.unheard = by_name(&image, &unheard);

            if self.report(&survey, findings.clone()).await.is_ok() && unheard.is_empty() {
                return;
            }
            if warned_at.elapsed() >= WARNING_INTERVAL {
                warned_at = Instant::now();
                warn_of_wait(open.len(), &findings.unheard);
            }
            pause = longer(pause);
            sleep(pause).await;
        }
    }

    fn all_partitions(&self) -> BTreeSet<TopicIdPartition> {
        let image = self.markers.brokers.cluster.image();
        let topics = image.topics().filter(|topic| &*topic.name != TRANSACTION_STATE_TOPIC);
        topics.flat_map(|topic| topic.partitions_by_id()).map(|(id, _)| id).collect()
    }

    async fn report(&self, survey: &Survey, findings: Findings) -> Result<(), ResponseError> {
        let is_ours = Arc::clone(&survey.is_ours);
        self.runtime.decide(survey.partition, move |shard, effects| shard.surveyed(&is_ours, findings, effects)).await
    }

    async fn ask_leaders(
        &self,
        image: &MetadataImage,
        survey: &Survey,
        unheard: &BTreeSet<TopicIdPartition>,
        patience: Duration,
    ) -> Vec<Traces> {
        let mut requests: BTreeMap<BrokerId, TraceRequest> = BTreeMap::new();
        for id in unheard {
            if let Some(state) = image.partition(id).filter(|state| state.has_leader()) {
                requests.entry(state.leader).or_default().partitions.push((*id, state.leader_epoch));
            }
        }

        let answers = requests.into_iter().map(|(leader, mut request)| async move {
            request.producer_ids = survey.loaded.keys().copied().collect();
            let asked = request.partitions.clone();
            match timeout(patience, self.ask_for_traces(leader, request)).await {
                Ok(Ok(traces)) => traces,
                Ok(Err(NoAnswer::OlderVersion)) => Traces {
                    partitions: asked.into_iter().map(|(id, _)| (id, Vec::new())).collect(),
                    ..Traces::default()
                },
                Ok(Err(NoAnswer::Failed)) | Err(_) => Traces::default(),
            }
        });
        join_all(answers).await
    }

    async fn ask_for_traces(&self, broker: BrokerId, request: TraceRequest) -> Result<Traces, NoAnswer> {
        if broker == self.markers.brokers.own_id {
            return self.markers.traces(request).await.map_err(|_| NoAnswer::Failed);
        }
        self.markers.others.traces(&self.markers.brokers, broker, request).await
    }

    /// Whether the marker is a commit. Nobody searches again after the survey, so one slow read must not hide it. The
    /// id then waits as for an offline partition.
    async fn find_marker(
        &self,
        survey: &Survey,
        leader: BrokerId,
        search: Option<Search>,
        id: &Arc<str>,
        doubted: &mut BTreeSet<Arc<str>>,
    ) -> Result<Option<bool>, NoAnswer> {
        let found = self.ask_for_traces(leader, TraceRequest { search, ..TraceRequest::default() }).await?;
        let since = || *survey.unfinished_since.lock().entry(leader).or_insert_with(Instant::now);
        if found.is_search_unfinished && since().elapsed() < REPEAT_SEARCHES_FOR {
            doubted.insert(Arc::clone(id));
            return Err(NoAnswer::Failed);
        }
        Ok(found.is_committed)
    }

    /// A partition forgets a producer after `producer.id.expiration.ms`, but its log may still have the marker.
    async fn search_expired(
        &self,
        image: &MetadataImage,
        survey: &Survey,
        open: &[(Arc<str>, Arc<Transaction>)],
        partition: TopicIdPartition,
        traces: &[Trace],
        findings: &mut Findings,
    ) -> Result<(), NoAnswer> {
        let Some((topic, state)) = image.topic_by_id(&partition.topic_id).zip(image.partition(&partition)) else {
            return Ok(());
        };
        for (id, loaded) in open {
            let is_unknown = loaded.has(&topic.name, partition.partition)
                && traces.iter().all(|trace| trace.producer_id != loaded.producer.id);
            if !is_unknown {
                continue;
            }

            let search = search(image, loaded, partition);
            let is_committed = match self.find_marker(survey, state.leader, search, id, &mut findings.doubted).await {
                Err(NoAnswer::OlderVersion) => None,
                found => found?,
            };
            if is_committed.is_some() {
                findings.behind.insert(Arc::clone(id), Behind { loaded: Arc::clone(loaded), is_committed });
            }
        }
        Ok(())
    }

    async fn compare(
        &self,
        image: &MetadataImage,
        survey: &Survey,
        partition: TopicIdPartition,
        traces: &[Trace],
        findings: &mut Findings,
    ) -> Result<(), NoAnswer> {
        let Some((topic, state)) = image.topic_by_id(&partition.topic_id).zip(image.partition(&partition)) else {
            return Ok(());
        };
        // An id that is left out would count as up to date.
        let mut searched = Ok(());
        for trace in traces {
            let Some((id, loaded)) = survey.loaded.get(&trace.producer_id) else { continue };
            let is_doubted = findings.doubted.contains(id) && image.format_version() >= REWINDS_SINCE;
            if !is_newer(trace, loaded, is_doubted, &topic.name, partition) {
                continue;
            }

            tracing::warn!(%id, topic = %topic.name, partition = partition.partition, ?trace, "a partition knows more of a producer than its transaction coordinator, which has lost records");
            let new = Behind { loaded: Arc::clone(loaded), is_committed: None };
            let behind = findings.behind.entry(Arc::clone(id)).or_insert(new);
            let search = search(image, loaded, partition);
            if behind.is_committed.is_none() && search.is_some() {
                match self.find_marker(survey, state.leader, search, id, &mut findings.doubted).await {
                    Ok(is_committed) => behind.is_committed = is_committed,
                    Err(error) => searched = Err(error),
                }
            }
        }
        searched
    }
}

fn warn_of_wait(open: usize, unheard: &Partitions) {
    if open > 0 && !unheard.is_empty() {
        let partitions: Vec<_> = unheard.iter().take(10).collect();
        tracing::warn!(
            open,
            ?partitions,
            "open transactions wait for offline partitions, which may know that they were committed. Start their brokers, elect leaders with `ottla leader-election --election-type unclean`, or delete these topics and decide on the transactions yourself"
        );
    }
}
