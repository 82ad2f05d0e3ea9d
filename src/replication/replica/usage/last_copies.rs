//! Looks for possible last copies on this broker, for its usage report (`cluster/decide/strays.rs`).
//!
//! The search reads from the disks, so it has a thread of its own: the planner needs the report most when a disk hangs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::cluster::MetadataImage;
use crate::cluster::decide::strays::{self, Doubt, StrayReport};
use crate::replica::{ReplicaManager, truncated};
use crate::store::TRUNCATED;
use crate::types::task::spawn_blocking;
use crate::types::{BrokerId, TopicIdPartition};

/// Between two searches, unless the active brokers have changed or a removal waits for them.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);
/// How long a usage report waits for a search.
const SEARCH_PATIENCE: Duration = Duration::from_millis(500);
/// Partitions have no leader for a moment in every restart of a whole cluster.
const OUTAGE_PATIENCE: Duration = Duration::from_secs(60);

/// A search counts only while this stays the same.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Stage {
    broker_epoch: i64,
    is_leaving: bool,
    is_emptied: bool,
}

#[derive(Default)]
pub(super) struct Searches {
    stage: Stage,
    /// When the last search began. `None` if that was in another stage.
    began_at: Option<Instant>,
    /// [`StrayReport::active_brokers`] of the newest image.
    active_brokers: Vec<BrokerId>,
    running: Option<JoinHandle<Option<StrayReport>>>,
    newest: Option<StrayReport>,
    leaderless_since: BTreeMap<TopicIdPartition, Instant>,
}

impl Searches {
    /// `None` if this broker cannot tell.
    pub async fn report(
        &mut self,
        replicas: &Arc<ReplicaManager>,
        image: &Arc<MetadataImage>,
        id: BrokerId,
        is_emptied: bool,
    ) -> Option<StrayReport> {
        let stage =
            Stage { broker_epoch: image.broker(id)?.epoch, is_leaving: strays::is_leaving(image, id), is_emptied };
        self.active_brokers = active_brokers(image);
        let replicas = Arc::clone(replicas);
        let image = Arc::clone(image);

        self.report_with(stage, move |is_first| {
            // Earlier checks may be days old.
            if is_first && is_emptied {
                replicas.forget_stray_checks();
            }
            search(&replicas, &image, id, stage)
        })
        .await
    }

    /// `search` learns whether it is the first one of its stage.
    async fn report_with(
        &mut self,
        stage: Stage,
        search: impl FnOnce(bool) -> Option<StrayReport> + Send + 'static,
    ) -> Option<StrayReport> {
        if stage != self.stage {
            self.stage = stage;
            self.began_at = None;
        }

        let is_old = self.began_at.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL);
        let have_brokers_changed =
            self.newest.as_ref().is_some_and(|report| report.active_brokers != self.active_brokers);
        let is_due = is_old || stage.is_emptied || have_brokers_changed;
        if is_due && self.running.is_none() {
            let is_first = self.began_at.replace(Instant::now()).is_none();
            self.running = Some(spawn_blocking(move || search(is_first)));
        }

        if let Some(running) = &mut self.running {
            let found = timeout(SEARCH_PATIENCE, running).await.ok()?;
            self.running = None;
            let found = found.ok().flatten().filter(|_| self.began_at.is_some());
            self.newest = found.map(|report| self.without_short_outages(report));
        }
        self.newest.clone()
    }

    /// A finding causes a warning, a metadata record, and later a check of all strays.
    fn without_short_outages(&mut self, mut report: StrayReport) -> StrayReport {
        let before = std::mem::take(&mut self.leaderless_since);
        for (id, doubt) in report.doubts.iter_mut().filter(|(_, doubt)| *doubt == Doubt::NoLeader) {
            let since = before.get(id).copied().unwrap_or_else(Instant::now);
            self.leaderless_since.insert(*id, since);
            if !self.stage.is_leaving && since.elapsed() < OUTAGE_PATIENCE {
                *doubt = Doubt::Unchecked;
            }
        }
        report
    }
}

pub(super) fn active_brokers(image: &MetadataImage) -> Vec<BrokerId> {
    image.brokers().filter(|broker| broker.is_active()).map(|broker| broker.id).collect()
}

/// Blocks.
fn search(replicas: &ReplicaManager, image: &MetadataImage, id: BrokerId, stage: Stage) -> Option<StrayReport> {
    let Stage { broker_epoch, is_emptied, .. } = stage;
    let doubts = replicas.doubted_strays(image);
    // Only a removal is in a hurry to repeat a check that got no answer.
    let is_urgent = |doubt: Doubt| doubt == Doubt::Unchecked || (is_emptied && doubt.awaits_check());
    if doubts.iter().any(|(_, doubt)| is_urgent(*doubt)) && strays::awaits_checks(image, id) {
        replicas.check_strays_soon();
    }

    let former_replicas = replicas.former_replicas();
    let active_brokers = active_brokers(image);
    let mut report =
        StrayReport { broker_epoch, is_emptied, doubts, former_replicas, active_brokers, ..StrayReport::default() };
    let mut has_read_all = true;
    for store in replicas.stores() {
        report.offline.extend(store.offline().map(|_| store.path().display().to_string()));

        let folder = store.path().join(TRUNCATED);
        match truncated::has_kept_files(&folder) {
            Ok(false) => {}
            Ok(true) => report.saved_in.push(folder.display().to_string()),
            Err(error) if is_emptied => report.unreadable.push((folder.display().to_string(), error.to_string())),
            Err(_) => has_read_all = false,
        }
    }

    // A disk that fails must not end an earlier finding. It is none either: people remove nodes for that reason.
    (has_read_all || report.has_findings()).then_some(report)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use tokio::time::advance;
    use uuid::Uuid;

    const STAYS: Stage = Stage { broker_epoch: 1, is_leaving: false, is_emptied: false };
    const EMPTIED: Stage = Stage { is_leaving: true, is_emptied: true, ..STAYS };

    fn finding(doubt: Doubt) -> StrayReport {
        let id = TopicIdPartition { topic_id: Uuid::nil(), partition: 0 };
        StrayReport { doubts: vec![(id, doubt)], ..StrayReport::default() }
    }

    /// What is reported if a search would find `doubt` now.
    async fn reported(searches: &mut Searches, stage: Stage, doubt: Doubt) -> Option<Doubt> {
        let report = searches.report_with(stage, move |_| Some(finding(doubt))).await?;
        Some(report.doubts[0].1)
    }

    #[tokio::test]
    async fn a_search_that_hangs_holds_up_no_report_and_does_not_count_in_a_later_stage() {
        let mut searches = Searches::default();
        let (release, disk) = mpsc::channel();
        let hanging = move |_| disk.recv().ok().map(|()| finding(Doubt::Forgotten));
        assert_eq!(searches.report_with(STAYS, hanging).await, None);
        assert_eq!(reported(&mut searches, EMPTIED, Doubt::LostObject).await, None, "no second search begins");

        release.send(()).unwrap();
        let mut doubt = None;
        while doubt.is_none() {
            doubt = reported(&mut searches, EMPTIED, Doubt::LostObject).await;
        }
        assert_eq!(doubt, Some(Doubt::LostObject));
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_emptied_broker_searches_for_each_report() {
        let mut searches = Searches::default();
        assert_eq!(reported(&mut searches, STAYS, Doubt::Forgotten).await, Some(Doubt::Forgotten));
        assert_eq!(reported(&mut searches, STAYS, Doubt::LostObject).await, Some(Doubt::Forgotten));
        advance(SEARCH_INTERVAL).await;
        assert_eq!(reported(&mut searches, STAYS, Doubt::LostObject).await, Some(Doubt::LostObject));

        for expected in [true, false] {
            let search = move |is_first: bool| (is_first == expected).then(|| finding(Doubt::Unchecked));
            assert_eq!(searches.report_with(EMPTIED, search).await, Some(finding(Doubt::Unchecked)));
        }
        assert_eq!(reported(&mut searches, EMPTIED, Doubt::Forgotten).await, Some(Doubt::Forgotten));
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_time_without_a_leader_is_a_finding_only_in_a_removal() {
        let mut searches = Searches::default();
        let history = [
            (Doubt::NoLeader, Doubt::Unchecked),
            (Doubt::NoLeader, Doubt::NoLeader),
            (Doubt::Unchecked, Doubt::Unchecked),
            (Doubt::NoLeader, Doubt::Unchecked),
        ];
        for (found, expected) in history {
            advance(OUTAGE_PATIENCE).await;
            assert_eq!(reported(&mut searches, STAYS, found).await, Some(expected));
        }
        assert_eq!(reported(&mut searches, EMPTIED, Doubt::NoLeader).await, Some(Doubt::NoLeader));
    }
}
