//! Which brokers are alive. Only the quorum's leader knows, and only in memory, so heartbeats write nothing to the log.
//!
//! A broker is fenced when its process has ended ([`crate::cluster::quorum::contacts`]), or when it sends no heartbeat for `broker.session.timeout.ms`. A new leader
//! starts a new session for every broker. So does a leader that was paused itself, because it could not hear the heartbeats.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

use super::propose::Proposals;
use crate::cluster::decide::{Decision, brokers};
use crate::cluster::metadata::image::{MetadataImage, NO_OFFSET};
use crate::cluster::metadata::publish::Publisher;
use crate::cluster::metadata::record::BrokerState;
use crate::cluster::quorum::raft::WatchReceiver;
use crate::types::BrokerId;

/// The longest time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Brokers that are alive show their pulse to a voter within this time after its start.
pub const PULSES_COME_WITHIN: Duration = Duration::from_millis(1000);

/// If a check is later than this, the process was paused.
const PAUSED: Duration = Duration::from_millis(1000);

/// A broker whose disks are nearly full says so every second. It counts for this time.
const NEARLY_FULL_FOR: Duration = Duration::from_secs(10);

pub struct Sessions {
    timeout: Duration,
    began_at: Instant,
    /// The term in which this node leads the quorum, and since when.
    led: Mutex<Option<(u64, Instant)>>,
    /// Each broker's last heartbeat.
    heard: Mutex<HashMap<BrokerId, Heard>>,
    timed_out: AtomicU64,
    nearly_full_at: Mutex<HashMap<BrokerId, Instant>>,
}

#[derive(Clone, Copy)]
struct Heard {
    at: Instant,
    /// How far the broker has followed the metadata.
    offset: i64,
    /// If it is about to stop: who has followed up to there knows that others lead its partitions.
    leaves_at: Option<i64>,
}

impl Heard {
    fn now() -> Self {
        Self { at: Instant::now(), offset: NO_OFFSET, leaves_at: None }
    }
}

impl Sessions {
    pub fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            began_at: Instant::now(),
            led: Mutex::default(),
            heard: Mutex::default(),
            timed_out: AtomicU64::new(0),
            nearly_full_at: Mutex::default(),
        }
    }

    pub fn note_nearly_full(&self, id: BrokerId) {
        self.nearly_full_at.lock().insert(id, Instant::now());
    }

    pub fn nearly_full(&self) -> Vec<BrokerId> {
        let mut told_at = self.nearly_full_at.lock();
        told_at.retain(|_, at| at.elapsed() < NEARLY_FULL_FOR);
        told_at.keys().copied().collect()
    }

    /// Notes the term in which this node leads the quorum, if it does.
    fn leads_in(&self, term: Option<u64>) {
        let mut led = self.led.lock();
        if led.map(|(before, _)| before) != term {
            *led = term.map(|term| (term, Instant::now()));
        }
    }

    /// Whether this node has led the quorum for longer than a session. Then it has fenced everybody who is dead.
    pub fn are_complete(&self) -> bool {
        self.led.lock().is_some_and(|(_, since)| since.elapsed() > self.timeout)
    }

    /// For how long this node has led the quorum.
    pub fn term_age(&self) -> Duration {
        self.led.lock().map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// How long this process has been there to hear of others.
    pub fn age(&self) -> Duration {
        self.began_at.elapsed()
    }

    /// Notes that a broker has registered.
    pub fn began(&self, broker: BrokerId) {
        self.heard.lock().insert(broker, Heard::now());
    }

    /// Notes that a broker has sent a heartbeat, and how far it has followed the metadata.
    pub fn heard(&self, broker: BrokerId, offset: i64) {
        let mut heard = self.heard.lock();
        let heard = heard.entry(broker).or_insert_with(Heard::now);
        (heard.at, heard.offset) = (Instant::now(), offset);
    }

    /// Notes that a broker is about to stop, and that the metadata says so from `offset` on.
    pub fn leaves(&self, broker: BrokerId, offset: i64) {
        self.heard.lock().entry(broker).or_insert_with(Heard::now).leaves_at.get_or_insert(offset);
    }

    /// Whether all active brokers know that this one leads nothing any more.
    pub fn others_follow(&self, leaving: BrokerId, image: &MetadataImage) -> bool {
        let heard = self.heard.lock();
        let Some(from) = heard.get(&leaving).and_then(|heard| heard.leaves_at) else { return false };
        let others = image.brokers().filter(|broker| broker.id != leaving && broker.is_active());
        others.into_iter().all(|broker| heard.get(&broker.id).is_some_and(|heard| heard.offset >= from))
    }

    /// When the session of a broker ends if it sends no more heartbeats. If it has none yet, it begins now.
    pub fn ends_at(&self, broker: BrokerId) -> Instant {
        self.heard.lock().entry(broker).or_insert_with(Heard::now).at + self.timeout
    }

    /// How many brokers were fenced because no heartbeat came.
    pub fn timed_out(&self) -> u64 {
        self.timed_out.load(Ordering::Relaxed)
    }

    fn begin_anew(&self) {
        self.heard.lock().clear();
    }
}

/// Fences brokers while this node leads the quorum.
pub struct Guard {
    pub node_id: BrokerId,
    pub sessions: Arc<Sessions>,
    pub publisher: Arc<Publisher>,
    pub proposals: Proposals,
}

impl Guard {
    /// Runs until Raft stops.
    pub async fn run(self) {
        let watch = self.proposals.watch.clone();
        let (contacts, mut news) = (watch.contacts.clone(), watch.contacts.news());
        let mut elections = watch.raft.server_metrics();
        let mut led_in = None;
        loop {
            elections.borrow_and_update();
            let term = watch.leads_in();
            self.sessions.leads_in(term);
            if term.is_none() || term != led_in {
                self.sessions.begin_anew();
                // Every node of a new cluster waits for its first records. The first decision writes them.
                let has_decided = term.is_some() && self.proposals.propose(|_| Decision::unchanged(())).await.is_ok();
                led_in = term.filter(|_| has_decided);
            }
            let mut next = Instant::now() + CHECK_INTERVAL.min(self.sessions.timeout / 4);
            if term.is_some() {
                let image = self.publisher.image();
                let now = Instant::now();
                let others = image.brokers().filter(|broker| !broker.fenced && broker.id != self.node_id);
                let others: Vec<&Arc<BrokerState>> = others.collect();
                let mut dead = Vec::new();
                for broker in &others {
                    let end = contacts.end_of_process(broker.id, broker.incarnation_id);
                    let ends_at = end.map_or_else(|| self.sessions.ends_at(broker.id), |end| end.dead_from);
                    if ends_at <= now {
                        dead.push((broker.id, broker.epoch, end.is_some()));
                    } else {
                        next = next.min(ends_at);
                    }
                }
                if !dead.is_empty() && !self.sessions.are_complete() {
                    // Those that have not come back are dead, too. This process must have been there for a moment to know that.
                    let still_waits = PULSES_COME_WITHIN.saturating_sub(self.sessions.age());
                    if still_waits.is_zero() {
                        let is_silent = |other: &BrokerState| !contacts.shows_life(other.id, other.incarnation_id);
                        let silent = others.iter().filter(|other| is_silent(other));
                        dead.extend(silent.map(|other| (other.id, other.epoch, true)));
                        dead.sort_unstable();
                        dead.dedup_by_key(|(id, ..)| *id);
                    } else {
                        dead.clear();
                        next = next.min(now + still_waits);
                    }
                }
                if !dead.is_empty() {
                    self.fence(dead).await;
                }
            }
            tokio::select! {
                () = sleep_until(next) => {}
                // The sender lives as long as `contacts`.
                _ = news.changed() => {}
                changed = elections.changed() => if changed.is_err() { return },
            }
            let late = next.elapsed();
            if late > PAUSED {
                tracing::warn!(
                    late_ms = late.as_millis(),
                    "this process was paused, or its quorum was slow: all brokers get a new session"
                );
                self.sessions.begin_anew();
            }
        }
    }

    /// Fences brokers: id and epoch of each, and whether its process has ended.
    async fn fence(&self, dead: Vec<(BrokerId, i64, bool)>) {
        let places: Vec<(BrokerId, i64)> = dead.iter().map(|(id, epoch, _)| (*id, *epoch)).collect();
        if let Err(error) = self.proposals.propose(move |image| brokers::fence_together(image, &places)).await {
            return tracing::debug!(?dead, %error, "brokers not fenced");
        }
        for (id, _, has_ended) in dead {
            let why = if has_ended { "its process has ended" } else { "no heartbeat for broker.session.timeout.ms" };
            self.sessions.timed_out.fetch_add(u64::from(!has_ended), Ordering::Relaxed);
            tracing::warn!(broker = id, why, "broker fenced");
        }
    }
}
