//! Has each log directory read all its records now and then, slowly. Nobody else reads the old records of a follower.
//! Their damage would show only when the other copies are gone.

use futures_util::future::join_all;
use metrics::Counter;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, error, info, warn};

use super::metadata_notes::{path_in, read_file};
use crate::api::Broker;
use crate::config::{directory_history, kafka_folder};
use crate::metrics::table;
use crate::replica::Partition;
use crate::replica::suspect_runs::{self, Verdict};
use crate::status::health::stall_limit;
use crate::store::{Health, LocalId, RecordStore, ScrubCursor, ScrubStep, SuspectRun};

const NOTE_FILE: &str = "scrub.json";

/// After a start, the disks belong to replicas and consumers that catch up.
const FIRST_PAUSE: Duration = Duration::from_secs(600);
/// In each round, the scrub reads its settings, repeats steps, goes on with its pass, and writes its note.
const ROUND: Duration = Duration::from_secs(60);
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);

/// The next pass finds the other damage again.
const MOST_REPEATED_STEPS: usize = 256;
const SYNCED_WITHIN: Duration = Duration::from_secs(60);

/// With this note, a broker that restarts often still reaches its oldest records, and forgets no damage.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Progress {
    /// Of the newest pass.
    began_at_ms: i64,
    /// `None` when that has ended.
    cursor: Option<ScrubCursor>,
    /// The steps with damaged records that are not saved yet, and still can be.
    repeated: Vec<ScrubCursor>,
}

/// Runs for ever.
pub(super) async fn keep(broker: Arc<Broker>) {
    let online = broker.replicas.stores().iter().filter(|store| store.offline().is_none());
    join_all(online.map(|store| Scrubber::new(&broker, store).run())).await;
    std::future::pending().await
}

struct Scrubber<'a> {
    broker: &'a Broker,
    store: &'a Arc<dyn RecordStore>,
    path: PathBuf,
    started_at: Instant,
    progress: Progress,
    read_bytes: Counter,
    damaged_runs: Counter,
    /// What the log has said since the last pass began. A lost file can have thousands of runs.
    reported: HashSet<(LocalId, Option<Verdict>)>,
}

impl<'a> Scrubber<'a> {
    fn new(broker: &'a Broker, store: &'a Arc<dyn RecordStore>) -> Self {
        let label = kafka_folder::configured(store.path()).display().to_string();
        let counter = |metric| broker.metrics.counter(metric, &[("log_dir", &label)]);
        Self {
            broker,
            store,
            path: store.path().to_owned(),
            started_at: Instant::now(),
            progress: Progress::default(),
            read_bytes: counter(&table::SCRUB_READ_BYTES),
            damaged_runs: counter(&table::SCRUB_DAMAGED_RUNS),
            reported: HashSet::new(),
        }
    }

    async fn run(mut self) {
        while !self.may_read() {
            sleep(self.pause()).await;
        }
        self.progress = self.read_note().await;

        loop {
            let has_work = self.may_read() && (self.is_pass_due() || !self.progress.repeated.is_empty());
            if has_work {
                self.repeat_steps().await;
                let has_ended = self.is_pass_due() && self.go_on_with_pass().await;
                self.write_note().await;
                if has_ended {
                    let took_ms = self.broker.clock.wall_ms().saturating_sub(self.progress.began_at_ms);
                    info!(log_dir = %self.path.display(), took_ms, "the scrub has ended a pass over all records");
                }
            }
            if !has_work || self.progress.cursor.is_none() {
                sleep(self.pause()).await;
            }
        }
    }

    /// `None` if the scrub is turned off.
    fn interval(&self) -> Option<Duration> {
        u64::try_from(self.broker.config().disk_scrub_interval_ms).ok().map(Duration::from_millis)
    }

    fn pause(&self) -> Duration {
        self.interval().map_or(ROUND, |interval| interval.clamp(SHORTEST_PAUSE, ROUND))
    }

    fn may_read(&self) -> bool {
        let can_mend = !matches!(self.store.health(), Health::ReadOnly { .. });
        self.interval().is_some_and(|interval| self.started_at.elapsed() >= interval.min(FIRST_PAUSE))
            && can_mend
            && self.store.stall(stall_limit(self.broker)).is_none()
    }

    fn is_pass_due(&self) -> bool {
        // The clock may have been wrong when the pass began.
        let age = Duration::from_millis(self.broker.clock.wall_ms().abs_diff(self.progress.began_at_ms));
        self.progress.cursor.is_some() || self.interval().is_some_and(|interval| age >= interval)
    }

    /// Reads for one round. Returns whether the pass has ended.
    async fn go_on_with_pass(&mut self) -> bool {
        if self.progress.cursor.is_none() {
            self.progress.began_at_ms = self.broker.clock.wall_ms();
            self.progress.cursor = Some(ScrubCursor::START);
            self.reported.clear();
        }

        let round_ends_at = Instant::now() + ROUND;
        while let Some(cursor) = self.progress.cursor.filter(|_| self.may_read() && Instant::now() < round_ends_at) {
            let Some(step) = self.read(cursor).await else { continue };
            if let Some((file, position)) = &step.broken_group {
                warn!(log_dir = %self.path.display(), file, position, "the scrub has found a damaged write in a record file. It checks the records from there on by the index. Check the disk");
            }
            self.damaged_runs.increment(step.suspects.len() as u64);
            if !step.suspects.is_empty() {
                self.save_or_repeat(&step).await;
            }
            self.progress.cursor = step.next;
            self.pace(&step).await;
        }
        self.progress.cursor.is_none()
    }

    async fn repeat_steps(&mut self) {
        for cursor in std::mem::take(&mut self.progress.repeated) {
            let step = if self.may_read() { self.read(cursor).await } else { None };
            match step {
                Some(step) => {
                    self.save_or_repeat(&step).await;
                    self.pace(&step).await;
                }
                None => self.progress.repeated.push(cursor),
            }
        }
    }

    async fn read(&self, cursor: ScrubCursor) -> Option<ScrubStep> {
        let step = match self.store.scrub(cursor).await {
            Ok(step) => step,
            Err(error) => {
                debug!(log_dir = %self.path.display(), %error, "the scrub waits");
                sleep(ROUND).await;
                return None;
            }
        };

        if let Some(error) = &step.error {
            warn!(log_dir = %self.path.display(), %error, "the scrub leaves out some records until its next pass");
        }
        self.read_bytes.increment(step.read_bytes);
        Some(step)
    }

    async fn pace(&self, step: &ScrubStep) {
        let bytes_per_second = self.broker.config().disk_scrub_bytes_per_second.max(1);
        sleep(Duration::from_secs_f64(step.cost_bytes as f64 / bytes_per_second as f64)).await;
    }

    async fn save_or_repeat(&mut self, step: &ScrubStep) {
        let here = self.broker.replicas.partitions().into_iter().filter(|one| one.log().is_in(self.store));
        let by_local_id: HashMap<_, _> = here.map(|one| (one.log().place().local_id, one)).collect();

        let mut is_settled = true;
        for suspect in &step.suspects {
            match by_local_id.get(&suspect.local_id) {
                Some(partition) => is_settled &= self.save(partition, suspect).await,
                None if self.reported.insert((suspect.local_id, None)) => {
                    warn!(log_dir = %self.path.display(), file = suspect.file, "the scrub has found damaged records of a replica that is not in use. Check the disk");
                }
                None => {}
            }
        }

        // Until then, a crash brings the damaged runs back.
        if is_settled && timeout(SYNCED_WITHIN, self.store.sync_replacements()).await == Ok(Ok(())) {
            return;
        }
        let repeated = &mut self.progress.repeated;
        let same = step.same.filter(|same| repeated.len() < MOST_REPEATED_STEPS && !repeated.contains(same));
        repeated.extend(same);
    }

    /// Returns whether nothing more can be done for this run.
    async fn save(&mut self, partition: &Partition, SuspectRun { local_id, run, file }: &SuspectRun) -> bool {
        let (log_dir, offset) = (self.path.display(), run.base_offset);
        let (topic, index) = (partition.topic(), partition.id().partition);
        let verdict = suspect_runs::save(partition, run).await.unwrap_or_else(|error| {
            debug!(%topic, partition = index, offset, %error, "cannot save damaged records");
            Verdict::Postponed
        });

        if self.reported.insert((*local_id, Some(verdict))) {
            let outcome = sentence_for(verdict);
            match verdict {
                Verdict::NoOtherCopy => {
                    error!(%log_dir, file, %topic, partition = index, offset, "the scrub has found damaged records, and {outcome}");
                }
                _ => {
                    warn!(%log_dir, file, %topic, partition = index, offset, "the scrub has found damaged records, and {outcome}. Check the disk")
                }
            }
        }
        !matches!(verdict, Verdict::Postponed | Verdict::Mending)
    }

    /// Without a readable note, a pass begins now.
    async fn read_note(&self) -> Progress {
        let path = path_in(&self.path, NOTE_FILE);
        let read = spawn_blocking(move || read_file(&path).ok().flatten()).await;
        read.ok().flatten().unwrap_or_default()
    }

    /// If this fails, the next start reads some records again.
    async fn write_note(&self) {
        let (path, progress) = (self.path.clone(), self.progress.clone());
        if let Ok(Err(error)) = spawn_blocking(move || directory_history::write(&path, NOTE_FILE, &progress)).await {
            debug!(log_dir = %self.path.display(), %error, "cannot note how far the scrub is");
        }
    }
}

fn sentence_for(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Rewritten => "has written them again from memory",
        Verdict::Postponed => "cannot save them now. It tries again every minute",
        Verdict::Mending => "this broker asks the other replicas or the bucket for them",
        Verdict::Deleted => "they are deleted already",
        Verdict::NoOtherCopy => {
            "only a backup can have another copy. To go on without them, stop the broker and run `ottla store repair`"
        }
    }
}
