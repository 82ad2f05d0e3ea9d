//! The disks that will be full, and the groups that lose unread records to them, for `/why`.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::metrics::{Scrape, table};
use crate::replica::space::TailCause;
use crate::types::BrokerId;

/// How long a loss appears on `/why`.
const TOLD_FOR: Duration = Duration::from_secs(3600);
const MOST_TOLD: usize = 100;

/// A group that will lose records unless it reads faster.
#[derive(Clone, Debug)]
pub struct Danger {
    pub group: Arc<str>,
    /// The number of unread records in all its partitions.
    pub records: i64,
    /// When it will lose the first of them, at the current rate.
    pub in_time: Duration,
}

/// Records that a group lost before it read them.
#[derive(Clone, Debug)]
pub struct Loss {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    pub partition: i32,
    pub records: i64,
    pub at: Instant,
}

/// A disk or budget that is nearly full, or will soon be full.
#[derive(Clone, Debug)]
pub struct DiskWarning {
    pub log_dirs: Vec<String>,
    pub is_budget: bool,
    /// Whether other programs have filled the disk, and not the topic.
    pub is_taken: bool,
    pub used_percent: u64,
    /// `None` if it grows slowly, or not at all.
    pub full_in: Option<Duration>,
    /// The topic that fills it.
    pub topic: Arc<str>,
    pub topic_bytes: u64,
    /// Why its records do not leave for the bucket, if they should.
    pub tail_cause: Option<TailCause>,
    /// Whether that topic's oldest records may be deleted.
    pub deletes: bool,
    pub has_kafka_files: bool,
    pub obstacle: Option<Obstacle>,
}

/// Why a nearly full disk deletes nothing, although `ottla.disk.full.policy` is `delete`.
#[derive(Clone, Debug)]
pub enum Obstacle {
    Reassignment,
    Bucket,
    KafkaFiles,
    Backup,
    KeptTopics,
    OtherDirectory { log_dir: String },
    EmptiedDirectory { log_dir: String },
    Leader { broker_id: BrokerId },
}

/// The groups that have recently lost records, and those that will soon.
#[derive(Default)]
pub struct Losses {
    lost: Mutex<Vec<Loss>>,
    dangers: Mutex<Vec<Danger>>,
    disk_warnings: Mutex<Vec<DiskWarning>>,
}

impl Losses {
    pub fn disk_warnings(&self) -> Vec<DiskWarning> {
        self.disk_warnings.lock().clone()
    }

    pub fn collect(&self, scrape: &mut Scrape) {
        for warning in self.disk_warnings() {
            let Some(full_in) = warning.full_in else { continue };
            for log_dir in &warning.log_dirs {
                let labels = [("log_dir", log_dir.as_str()), ("topic", &*warning.topic)];
                scrape.set(&table::LOG_DIR_FULL_IN_SECONDS, &labels, full_in.as_secs_f64());
            }
        }
    }

    pub fn set_disk_warnings(&self, warnings: Vec<DiskWarning>) {
        *self.disk_warnings.lock() = warnings;
    }

    pub fn dangers(&self) -> Vec<Danger> {
        self.dangers.lock().clone()
    }

    pub fn lately(&self) -> Vec<Loss> {
        let mut losses = self.lost.lock();
        losses.retain(|loss| loss.at.elapsed() < TOLD_FOR);
        losses.clone()
    }

    pub fn set_dangers(&self, dangers: Vec<Danger>) {
        *self.dangers.lock() = dangers;
    }

    pub fn note(&self, loss: Loss) {
        let mut losses = self.lost.lock();
        let same =
            |one: &&mut Loss| one.group == loss.group && one.topic == loss.topic && one.partition == loss.partition;
        if let Some(known) = losses.iter_mut().find(same) {
            known.records += loss.records;
            known.at = loss.at;
        } else if losses.len() < MOST_TOLD {
            losses.push(loss);
        }
    }
}
