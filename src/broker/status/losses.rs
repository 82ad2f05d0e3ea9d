//! The groups that lose unread records to `ottla.disk.budget.bytes`, for `/why`.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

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

/// The groups that have recently lost records, and those that will soon.
#[derive(Default)]
pub struct Losses {
    lost: Mutex<Vec<Loss>>,
    dangers: Mutex<Vec<Danger>>,
}

impl Losses {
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
