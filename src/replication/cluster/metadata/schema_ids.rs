//! The schema ids that are used up. Records and clients keep an id longer than the topic `_schemas` may.
//!
//! They are stored as the configuration of a name that no topic can have. No request reaches that, and older nodes keep
//! it without knowing it. So the ids are also safe before an upgrade is finalised, and after a way back.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use super::image::{Configs, MetadataImage};
use super::record::{ConfigResource, Record};
use super::schema_clock::SchemaClock;

const RESOURCE_NAME: &str = "schema ids";

/// The metadata offset at which the cluster last went on from a backup, or from disks that may be snapshots.
const RESTORE_OFFSET: &str = "restore.offset";
/// The time of that restore. Empty if it was before [`LATEST_MS`].
const RESTORE_MS: &str = "restore.ms";
/// A random number of that restore.
const RESTORE_RANDOM: &str = "restore.random";
/// A time that has passed: that of the last id, or shortly before the last restore.
const LATEST_MS: &str = "latest.ms";
/// Before a context's prefix: the last imported id that was above its clock.
const CLOCK_BASE: &str = "clock.base/";
/// When the first id was stored.
const CLOCK_START_MS: &str = "clock.start.ms";
/// Before a context's prefix: its highest id.
const HIGHEST: &str = "highest/";
/// Before a context's prefix: the [`RESTORE_OFFSET`] whose gap it has skipped.
const SKIPPED: &str = "skipped/";
/// Before a context's prefix and the number of a page: `ID=CHECKSUM` for each used id of that page.
const CHECKSUMS: &str = "checksums/";
/// The same, for the schemas that somebody has deleted permanently.
const DELETED: &str = "deleted/";
/// How often an import has given a used id to another schema.
const REPLACEMENTS: &str = "replacements";
/// As [`CHECKSUMS`], with the count of [`REPLACEMENTS`] after the id's last one.
const REPLACED: &str = "replaced/";
/// Each change of the metadata copies all keys, so the ids share them.
const IDS_PER_PAGE: i32 = 64;

/// Two elections can follow each other faster than the clocks of their winners differ.
const MAX_SKEW_MS: i64 = 60_000;

/// More ids than a registry gives between a backup and its restore.
const MIN_GAP: i64 = 1_000_000;

/// Imports can take the ids beyond the [`SchemaClock`]. Two restores should still differ, so the gap has a random part.
const GAP_SPREAD: i64 = 10_000_000;
/// The gap shrinks with the ids that are left, but only down to this number of them. A smaller one would be no protection.
const MIN_IDS_LEFT: i64 = 100_000_000;

/// No new schema of the context may get this id, or a lower one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedId {
    pub context: String,
    pub id: i32,
    /// Whether [`SchemaIds::next`] has chosen it.
    pub is_new: bool,
    /// The restore whose gap lies below this id. For an import, a person has said so.
    pub after_restore_offset: Option<i64>,
    /// Of the schemas that this id or lower ones stand for.
    pub checksums: BTreeMap<i32, u32>,
    /// The checksums of schemas that are about to be deleted permanently.
    pub deleted: BTreeMap<i32, u32>,
}

/// What one image knows of the ids.
#[derive(Clone, Default)]
pub struct SchemaIds(Option<Arc<Configs>>);

impl SchemaIds {
    pub fn of(image: &MetadataImage) -> Self {
        Self(image.configs(&ConfigResource::topic(RESOURCE_NAME)).cloned())
    }

    fn number<T: FromStr>(&self, key: &str) -> Option<T> {
        self.0.as_ref()?.get(key)?.parse().ok()
    }

    pub fn highest(&self, context: &str) -> i32 {
        self.number(&format!("{HIGHEST}{context}")).unwrap_or(0)
    }

    fn skipped(&self, context: &str) -> Option<i64> {
        self.number(&format!("{SKIPPED}{context}"))
    }

    /// Of the schema that has or had this id.
    pub fn checksum(&self, context: &str, id: i32) -> Option<u32> {
        self.entry(CHECKSUMS, context, id)
    }

    /// Whether another context than the default one has given this id to another schema.
    pub fn is_ambiguous(&self, id: i32) -> bool {
        let keys = self.0.iter().flat_map(|configs| configs.keys());
        let mut checksums = keys.filter_map(|key| self.checksum(key.strip_prefix(HIGHEST)?, id));
        checksums.any(|checksum| Some(checksum) != self.checksum("", id))
    }

    /// Whether another context than the default one has given an id.
    pub fn has_other_contexts(&self) -> bool {
        let mut keys = self.0.iter().flat_map(|configs| configs.keys());
        keys.any(|key| key.strip_prefix(HIGHEST).is_some_and(|context| !context.is_empty()))
    }

    /// Whether the last schema with this id was deleted on purpose.
    pub fn was_deleted(&self, context: &str, id: i32) -> bool {
        self.entry(DELETED, context, id).is_some_and(|deleted| Some(deleted) == self.checksum(context, id))
    }

    /// Whether the schema with this checksum was deleted, and its id stands for another one by now.
    pub fn has_other_schema(&self, context: &str, id: i32, checksum: impl FnOnce() -> u32) -> bool {
        let deleted = self.entry(DELETED, context, id);
        deleted.is_some_and(|deleted| self.checksum(context, id) != Some(deleted) && checksum() == deleted)
    }

    /// How often an import has given a used id to another schema.
    pub fn replacements(&self) -> u32 {
        self.number(REPLACEMENTS).unwrap_or(0)
    }

    /// Whether the id has got another schema since [`Self::replacements`] had this value.
    pub fn is_replaced_since(&self, context: &str, id: i32, replacements: u32) -> bool {
        self.entry(REPLACED, context, id).is_some_and(|last| last > replacements)
    }

    fn entry(&self, table: &str, context: &str, id: i32) -> Option<u32> {
        self.page(&page_key(table, context, id)).find(|(other, _)| *other == id).map(|(_, checksum)| checksum)
    }

    fn page<'a>(&'a self, key: &str) -> impl Iterator<Item = (i32, u32)> + use<'a> {
        let text = self.0.as_ref().and_then(|configs| configs.get(key));
        let entries = text.into_iter().flat_map(|text| text.split(',')).filter_map(|entry| entry.split_once('='));
        entries.filter_map(|(id, checksum)| id.parse().ok().zip(checksum.parse().ok()))
    }

    /// The metadata offset after which changes may be forgotten.
    pub fn restore_offset(&self) -> Option<i64> {
        self.number(RESTORE_OFFSET)
    }

    /// Whether the last restore has read a time that cannot be right.
    pub fn has_wrong_restore_time(&self) -> bool {
        let is_restored = self.number::<i64>(RESTORE_OFFSET).is_some();
        is_restored && self.number::<i64>(RESTORE_MS) < Some(self.clock("").start_ms)
    }

    pub fn is_possible_time(&self, now_ms: i64) -> bool {
        self.clock("").start_ms <= now_ms && self.number::<i64>(LATEST_MS) <= Some(now_ms)
    }

    /// The offset of the restore after which the context must jump, if the time does not tell how far.
    pub fn blocking_restore(&self, context: &str) -> Option<i64> {
        let offset: i64 = self.number(RESTORE_OFFSET)?;
        (self.skipped(context) < Some(offset) && self.has_wrong_restore_time()).then_some(offset)
    }

    /// The id for a new schema. `None` if none is left, or with a [`Self::blocking_restore`].
    pub fn next(&self, context: &str, highest_in_topic: i32) -> Option<UsedId> {
        if self.blocking_restore(context).is_some() {
            return None;
        }

        let highest = i64::from(self.highest(context).max(highest_in_topic));
        let after_restore_offset = self.number(RESTORE_OFFSET);
        let must_skip = self.skipped(context) < after_restore_offset;
        let last = if must_skip { self.highest_forgotten(context, highest) } else { highest };

        let id = i32::try_from(last + 1).ok()?;
        Some(UsedId { context: context.to_owned(), id, is_new: true, after_restore_offset, ..UsedId::default() })
    }

    /// Whether the id was chosen by a node that did not know of the last restore yet.
    pub fn is_outdated(&self, used: &UsedId) -> bool {
        used.is_new && used.after_restore_offset < self.number::<i64>(RESTORE_OFFSET)
    }

    /// Whether a new id was chosen by a deposed leader, and its successor has given the id to another schema.
    pub fn is_taken(&self, used: &UsedId) -> bool {
        let stored = self.checksum(&used.context, used.id);
        used.is_new && stored.is_some() && stored != used.checksums.get(&used.id).copied()
    }

    /// The highest id that can have been given before the last restore.
    fn highest_forgotten(&self, context: &str, highest: i64) -> i64 {
        let by_clock = self.number::<i64>(RESTORE_MS).and_then(|restore_ms| self.clock(context).id_at(restore_ms));
        if let Some(id) = by_clock.filter(|id| *id >= highest) {
            return id;
        }

        // The gap shrinks with the ids that are left, so that a thousand restores do not use them up.
        let all = i64::from(i32::MAX);
        let random: i64 = self.number(RESTORE_RANDOM).unwrap_or(0);
        highest + (MIN_GAP + random.rem_euclid(GAP_SPREAD)) * (all - highest).max(MIN_IDS_LEFT) / all
    }

    fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|configs| configs.is_empty())
    }

    pub fn clock(&self, context: &str) -> SchemaClock {
        SchemaClock {
            start_ms: self.number(CLOCK_START_MS).unwrap_or(SchemaClock::EARLIEST.start_ms),
            base_id: self.number(&format!("{CLOCK_BASE}{context}")).unwrap_or(0),
        }
    }

    /// Starts the clock with the first id, and keeps it above imported ids.
    pub fn records_for_clock(&self, ids: &[UsedId], now_ms: i64) -> Vec<Record> {
        // The stored times may be the wrong ones. They must not block each later restore too.
        let is_forced = ids.iter().any(|used| !used.is_new && used.after_restore_offset.is_some());
        let starts_now = self.is_empty() || (is_forced && now_ms < self.clock("").start_ms);

        let new_start_ms = starts_now.then(|| now_ms.max(SchemaClock::EARLIEST.start_ms));
        let mut records = Vec::from_iter(new_start_ms.map(|start_ms| record(CLOCK_START_MS, start_ms)));
        if is_forced || self.number::<i64>(LATEST_MS) <= Some(now_ms) {
            records.push(record(LATEST_MS, now_ms));
        }

        for imported in ids.iter().filter(|used| !used.is_new && used.id > self.highest(&used.context)) {
            let mut clock = self.clock(&imported.context);
            clock.start_ms = new_start_ms.unwrap_or(clock.start_ms);
            if clock.id_at(now_ms.max(clock.start_ms)).is_some_and(|id| id < i64::from(imported.id)) {
                records.push(record(&format!("{CLOCK_BASE}{}", imported.context), imported.id));
            }
        }
        records
    }

    /// The records that store what is new about `used`. No number ever falls.
    pub fn records_for(&self, used: &UsedId) -> Vec<Record> {
        let context = &used.context;
        let mut records = Vec::new();

        if used.id > self.highest(context) {
            records.push(record(&format!("{HIGHEST}{context}"), used.id));
        }
        if let Some(offset) = used.after_restore_offset
            && Some(offset) > self.skipped(context)
        {
            records.push(record(&format!("{SKIPPED}{context}"), offset));
        }

        let count = self.replacements().saturating_add(1);
        let changed =
            used.checksums.iter().filter(|(id, new)| self.checksum(context, **id).is_some_and(|old| old != **new));
        let replaced: BTreeMap<i32, u32> = changed.map(|(id, _)| (*id, count)).collect();
        if !replaced.is_empty() {
            records.push(record(REPLACEMENTS, count));
        }

        let mut pages: BTreeMap<String, BTreeMap<i32, u32>> = BTreeMap::new();
        for (table, entries) in [(CHECKSUMS, &used.checksums), (DELETED, &used.deleted), (REPLACED, &replaced)] {
            for (&id, &checksum) in entries {
                if self.entry(table, context, id) != Some(checksum) {
                    let page =
                        pages.entry(page_key(table, context, id)).or_insert_with_key(|key| self.page(key).collect());
                    page.insert(id, checksum);
                }
            }
        }
        // The deleted schema is back. If it is lost later, no other one may take its id.
        for (&id, &checksum) in used.checksums.iter().filter(|(id, _)| !used.deleted.contains_key(id)) {
            if self.entry(DELETED, context, id) == Some(checksum) {
                let page =
                    pages.entry(page_key(DELETED, context, id)).or_insert_with_key(|key| self.page(key).collect());
                page.remove(&id);
            }
        }
        for (key, page) in pages {
            let entries: Vec<String> = page.iter().map(|(id, checksum)| format!("{id}={checksum}")).collect();
            records.push(record(&key, entries.join(",")));
        }
        records
    }

    /// The records which say that the cluster goes on from a backup. Empty if the metadata know it.
    pub fn records_for_restore(&self, backup_offset: i64, now_ms: i64, random: u32) -> Vec<Record> {
        if self.number::<i64>(RESTORE_OFFSET) >= Some(backup_offset) {
            return Vec::new();
        }

        let mut records = vec![record(RESTORE_OFFSET, backup_offset), record(RESTORE_RANDOM, random)];
        let latest_ms: i64 = self.number(LATEST_MS).unwrap_or(i64::MIN);
        if latest_ms <= now_ms {
            let passed_ms = latest_ms.max(now_ms.saturating_sub(MAX_SKEW_MS));
            records.extend([record(LATEST_MS, passed_ms), record(RESTORE_MS, now_ms)]);
        } else {
            records.push(record(RESTORE_MS, ""));
        }
        records
    }
}

fn page_key(table: &str, context: &str, id: i32) -> String {
    format!("{table}{context}{}", id / IDS_PER_PAGE)
}

fn record(key: &str, value: impl ToString) -> Record {
    let resource = ConfigResource::topic(RESOURCE_NAME);
    Record::ConfigChanged { resource, key: key.into(), value: Some(value.to_string().into()) }
}
