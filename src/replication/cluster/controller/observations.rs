//! What the active controller has seen of the brokers, for balancing. It is only in memory: the next active
//! controller begins anew, so it takes no broker for dead that it has not missed itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use crate::cluster::decide::last_copies::DamageReports;
use crate::cluster::decide::plan::{Facts, Usage};
use crate::cluster::decide::strays::{self, StrayReport, StrayReports};
use crate::cluster::metadata::image::MetadataImage;
use crate::protocol::nodes::PlanSummary;
use crate::types::BrokerId;

/// Brokers report at least every 10 s.
const REPORT_COUNTS_FOR: Duration = Duration::from_secs(60);

/// For a report without findings from a leaving broker without replicas. That one reports every second.
const LAST_CHECK_COUNTS_FOR: Duration = Duration::from_secs(5);

/// Nodes often come in groups. To spread the load after the first of them would copy replicas twice.
const SETTLES_AFTER: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Observations {
    /// Since when this node has been the active controller.
    since: Option<Instant>,
    reports: BTreeMap<BrokerId, (Instant, Arc<Usage>)>,
    /// The last report of each registered broker that has damage, even if it is down now.
    with_damage: BTreeMap<BrokerId, Arc<Usage>>,
    strays: BTreeMap<BrokerId, (Instant, Arc<StrayReport>)>,
    last_active_at: BTreeMap<BrokerId, Instant>,
    without_room_since: BTreeMap<BrokerId, Instant>,
    active: BTreeSet<BrokerId>,
    active_changed_at: Option<Instant>,
    /// Of the last plan.
    pub progress: Option<PlanSummary>,
    /// Sentences about moves that make no progress.
    pub stalled: Vec<String>,
}

impl Observations {
    pub fn note_usage(&mut self, id: BrokerId, mut usage: Usage) {
        match usage.strays.take() {
            Some(report) => self.strays.insert(id, (Instant::now(), Arc::new(report))),
            None => self.strays.remove(&id),
        };

        if usage.room_bytes.is_some_and(|bytes| bytes > 0) {
            self.without_room_since.remove(&id);
        } else {
            self.without_room_since.entry(id).or_insert_with(Instant::now);
        }
        let usage = Arc::new(usage);
        if usage.damaged.is_empty() && usage.with_lost_objects.is_empty() {
            self.with_damage.remove(&id);
        } else {
            self.with_damage.insert(id, Arc::clone(&usage));
        }
        self.reports.insert(id, (Instant::now(), usage));
    }

    pub fn note_brokers(&mut self, image: &MetadataImage) {
        let now = Instant::now();
        self.since.get_or_insert(now);
        self.reports.retain(|id, (at, _)| image.is_active(*id) && at.elapsed() < REPORT_COUNTS_FOR);
        self.with_damage.retain(|id, _| image.broker(*id).is_some());
        // Findings stay while their broker is down: the metadata keep only that there are some.
        self.strays.retain(|id, (at, report)| {
            let is_fresh = match report.is_emptied {
                true => at.elapsed() < LAST_CHECK_COUNTS_FOR && strays::is_emptied(image, *id),
                false => at.elapsed() < REPORT_COUNTS_FOR && image.is_active(*id),
            };
            image.broker(*id).is_some() && (report.has_findings() || is_fresh)
        });

        let active: BTreeSet<BrokerId> = image.brokers().filter(|one| one.is_active()).map(|one| one.id).collect();
        self.last_active_at.extend(active.iter().map(|id| (*id, now)));
        if active != self.active {
            self.active = active;
            self.active_changed_at = Some(now);
        }
    }

    pub fn has_all_reports(&self) -> bool {
        self.active.iter().all(|id| self.reports.contains_key(id))
    }

    pub fn stray_reports(&self, image: &MetadataImage) -> StrayReports {
        let marked = image.node_marks().map(|(id, _)| id);
        let damage = self.damage_reports(image);
        StrayReports {
            by_broker: self.strays.iter().map(|(id, (_, report))| (*id, Arc::clone(report))).collect(),
            long_down: marked.filter(|id| self.is_down_for(*id, strays::RESTART_PATIENCE)).collect(),
            starting: BTreeSet::new(),
            with_lost_objects: damage.with_lost_objects(image),
            awaits_usage: !damage.silent.is_empty(),
        }
    }

    pub fn is_settled(&self) -> bool {
        self.active_changed_at.is_some_and(|at| at.elapsed() >= SETTLES_AFTER)
    }

    /// Whether the broker has been down for this time, or has had no log directory that takes replicas.
    pub fn has_failed_as_target(&self, id: BrokerId, time: Duration) -> bool {
        self.is_down_for(id, time) || self.without_room_since.get(&id).is_some_and(|at| at.elapsed() >= time)
    }

    fn is_down_for(&self, id: BrokerId, time: Duration) -> bool {
        let seen_at = self.last_active_at.get(&id).copied().or(self.since);
        !self.active.contains(&id) && seen_at.is_some_and(|at| at.elapsed() >= time)
    }

    pub fn damage_reports(&self, image: &MetadataImage) -> DamageReports {
        let silent = self.active.iter().copied().filter(|id| image.can_balance() && !self.reports.contains_key(id));
        DamageReports { by_broker: self.with_damage.clone(), silent: silent.collect() }
    }

    pub fn usage(&self) -> BTreeMap<BrokerId, Arc<Usage>> {
        self.reports.iter().map(|(id, (_, usage))| (*id, Arc::clone(usage))).collect()
    }

    pub fn facts(&self, image: &MetadataImage, dead_after: Duration) -> Facts {
        let mut dead = image.brokers_and_hosts();
        dead.retain(|id| self.is_down_for(*id, dead_after) && image.hold(*id).is_none());
        Facts { usage: self.usage(), dead, strays: self.stray_reports(image) }
    }
}
