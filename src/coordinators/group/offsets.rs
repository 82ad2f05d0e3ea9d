//! Committed offsets, and the offsets of open transactions.

use ahash::HashMap;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

use super::records::CommittedOffset;
use crate::cluster::MetadataImage;

/// An offset and its place in the order of commits. The order decides between an offset in a transaction and a later
/// plain one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub value: CommittedOffset,
    order: u64,
}

pub type Partitions = BTreeMap<i32, Entry>;
pub type Topics = BTreeMap<Arc<str>, Partitions>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct OffsetKey {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    pub partition: i32,
}

/// Reverts one change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetUndo(Undo);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Undo {
    /// A committed offset, and those of open transactions that were removed with it.
    Committed { key: OffsetKey, before: Option<Entry>, pending_before: Vec<(i64, Entry)> },
    /// An offset of an open transaction.
    Pending { producer_id: i64, key: OffsetKey, before: Option<Entry> },
    /// The end of a transaction with these offsets. `before`: the committed offsets that they have replaced.
    End { producer_id: i64, offsets: HashMap<OffsetKey, Entry>, before: Vec<(OffsetKey, Option<Entry>)> },
}

/// When the retention of an offset begins (KIP-211).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionFrom {
    /// At the commit of the offset.
    Commit,
    /// When the group became empty, or at the commit if that was later.
    Time(i64),
}

/// The offsets of all groups in a shard.
#[derive(Clone, Debug, Default)]
pub struct Offsets {
    groups: HashMap<Arc<str>, Topics>,
    /// Offsets of open transactions, by producer id.
    pending: HashMap<i64, HashMap<OffsetKey, Entry>>,
    /// The number of open transactions with an offset, by group, topic and partition.
    open: HashMap<Arc<str>, HashMap<Arc<str>, BTreeMap<i32, usize>>>,
    next_order: u64,
}

impl Offsets {
    fn entry(&mut self, value: CommittedOffset) -> Entry {
        let order = self.next_order;
        self.next_order += 1;
        Entry { value, order }
    }

    pub fn put(&mut self, key: OffsetKey, value: CommittedOffset) -> OffsetUndo {
        let entry = self.entry(value);
        let before = self.insert(&key.group, &key.topic, key.partition, entry);
        OffsetUndo(Undo::Committed { key, before, pending_before: Vec::new() })
    }

    /// Adds an offset from the log.
    pub fn restore(&mut self, group: &Arc<str>, topic: &str, partition: i32, value: CommittedOffset) {
        let entry = self.entry(value);
        self.insert(group, topic, partition, entry);
    }

    /// Copies no string that is known, because most commits are for existing keys.
    fn insert(&mut self, group: &Arc<str>, topic: &str, partition: i32, entry: Entry) -> Option<Entry> {
        let topics = match self.groups.get_mut(group) {
            Some(topics) => topics,
            None => self.groups.entry(group.clone()).or_default(),
        };
        let partitions = match topics.get_mut(topic) {
            Some(partitions) => partitions,
            None => topics.entry(topic.into()).or_default(),
        };
        partitions.insert(partition, entry)
    }

    /// Removes an offset, also from open transactions.
    pub fn remove(&mut self, key: &OffsetKey) -> OffsetUndo {
        let before = self.take(key);
        let mut pending_before = Vec::new();
        if self.has_pending(&key.group, &key.topic, key.partition) {
            self.pending.retain(|producer_id, offsets| {
                pending_before.extend(offsets.remove(key).map(|entry| (*producer_id, entry)));
                !offsets.is_empty()
            });
            pending_before.iter().for_each(|_| self.close(key));
        }
        OffsetUndo(Undo::Committed { key: key.clone(), before, pending_before })
    }

    fn take(&mut self, key: &OffsetKey) -> Option<Entry> {
        let topics = self.groups.get_mut(&key.group)?;
        let partitions = topics.get_mut(&key.topic)?;
        let removed = partitions.remove(&key.partition);
        if partitions.is_empty() {
            topics.remove(&key.topic);
        }
        if topics.is_empty() {
            self.groups.remove(&key.group);
        }
        removed
    }

    /// Reverts a change. Changes must be reverted in reverse order.
    pub fn undo(&mut self, undo: OffsetUndo) {
        match undo.0 {
            Undo::Committed { key, before, pending_before } => {
                self.put_back(&key, before);
                for (producer_id, entry) in pending_before {
                    self.insert_pending(producer_id, key.clone(), entry);
                }
            }
            Undo::Pending { producer_id, key, before: Some(entry) } => {
                self.insert_pending(producer_id, key, entry);
            }
            Undo::Pending { producer_id, key, before: None } => {
                if let Some(offsets) = self.pending.get_mut(&producer_id) {
                    offsets.remove(&key);
                    if offsets.is_empty() {
                        self.pending.remove(&producer_id);
                    }
                    self.close(&key);
                }
            }
            Undo::End { producer_id, offsets, before } => {
                before.into_iter().for_each(|(key, entry)| self.put_back(&key, entry));
                for (key, entry) in offsets {
                    self.insert_pending(producer_id, key, entry);
                }
            }
        }
    }

    fn put_back(&mut self, key: &OffsetKey, before: Option<Entry>) {
        match before {
            Some(entry) => drop(self.insert(&key.group, &key.topic, key.partition, entry)),
            None => drop(self.take(key)),
        }
    }

    /// Adds an offset in a transaction.
    pub fn put_pending(&mut self, producer_id: i64, key: OffsetKey, value: CommittedOffset) -> OffsetUndo {
        let entry = self.entry(value);
        let before = self.insert_pending(producer_id, key.clone(), entry);
        OffsetUndo(Undo::Pending { producer_id, key, before })
    }

    fn insert_pending(&mut self, producer_id: i64, key: OffsetKey, entry: Entry) -> Option<Entry> {
        let before = self.pending.entry(producer_id).or_default().insert(key.clone(), entry);
        if before.is_none() {
            let topics = self.open.entry(key.group).or_default();
            *topics.entry(key.topic).or_default().entry(key.partition).or_insert(0) += 1;
        }
        before
    }

    /// One transaction with this offset has ended.
    fn close(&mut self, key: &OffsetKey) {
        let Some(topics) = self.open.get_mut(&key.group) else { return };
        let Some(partitions) = topics.get_mut(&key.topic) else { return };
        if let Some(count) = partitions.get_mut(&key.partition) {
            *count -= 1;
            if *count == 0 {
                partitions.remove(&key.partition);
            }
        }
        if partitions.is_empty() {
            topics.remove(&key.topic);
        }
        if topics.is_empty() {
            self.open.remove(&key.group);
        }
    }

    /// Ends a producer's transaction. A later plain commit wins over the transaction's offset.
    pub fn end_transaction(&mut self, producer_id: i64, committed: bool) -> OffsetUndo {
        let offsets = self.pending.remove(&producer_id).unwrap_or_default();
        let mut before = Vec::new();
        for (key, entry) in &offsets {
            self.close(key);
            if committed && self.get(&key.group, &key.topic, key.partition).is_none_or(|e| e.order < entry.order) {
                let replaced = self.insert(&key.group, &key.topic, key.partition, entry.clone());
                before.push((key.clone(), replaced));
            }
        }
        OffsetUndo(Undo::End { producer_id, offsets, before })
    }

    pub fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&Entry> {
        self.groups.get(group)?.get(topic)?.get(&partition)
    }

    pub fn group(&self, group: &str) -> Option<&Topics> {
        self.groups.get(group)
    }

    /// Whether an open transaction has an offset for the partition.
    pub fn has_pending(&self, group: &str, topic: &str, partition: i32) -> bool {
        let topics = self.open.get(group).and_then(|topics| topics.get(topic));
        topics.is_some_and(|partitions| partitions.contains_key(&partition))
    }

    pub fn has_pending_in(&self, group: &str) -> bool {
        self.open.contains_key(group)
    }

    /// All offsets of the group, including those in open transactions.
    pub fn keys_of(&self, group: &Arc<str>) -> Vec<OffsetKey> {
        let of_partition = |topic: &Arc<str>, partition: &i32| OffsetKey {
            group: group.clone(),
            topic: topic.clone(),
            partition: *partition,
        };
        let mut keys = Vec::new();
        for (topic, partitions) in self.groups.get(group).into_iter().flatten() {
            keys.extend(partitions.keys().map(|partition| of_partition(topic, partition)));
        }
        for (topic, partitions) in self.open.get(group).into_iter().flatten() {
            keys.extend(partitions.keys().map(|partition| of_partition(topic, partition)));
        }
        keys.sort();
        keys.dedup();
        keys
    }

    /// The expired offsets of a group, and whether they are all of its offsets. Offsets of subscribed topics and in
    /// open transactions do not expire.
    pub fn expired(
        &self,
        group: &Arc<str>,
        from: RetentionFrom,
        retention_ms: i64,
        now_ms: i64,
        in_use: impl Fn(&str) -> bool,
    ) -> (Vec<OffsetKey>, bool) {
        let mut expired = Vec::new();
        let mut all = !self.has_pending_in(group);
        for (topic, partitions) in self.groups.get(group).into_iter().flatten() {
            let topic_in_use = in_use(topic);
            for (partition, entry) in partitions {
                if !topic_in_use
                    && is_expired(&entry.value, from, retention_ms, now_ms)
                    && !self.has_pending(group, topic, *partition)
                {
                    expired.push(OffsetKey { group: group.clone(), topic: topic.clone(), partition: *partition });
                } else {
                    all = false;
                }
            }
        }
        (expired, all)
    }

    /// The offsets of deleted topics. Offsets for a newer topic with the same name stay.
    pub fn of_topics(&self, deleted: &[(Arc<str>, Uuid)]) -> Vec<OffsetKey> {
        let mut ids: HashMap<&str, Vec<Uuid>> = HashMap::default();
        deleted.iter().for_each(|(topic, topic_id)| ids.entry(&**topic).or_default().push(*topic_id));
        self.of_gone(|topic, topic_id| ids.get(topic).is_some_and(|ids| topic_id.is_nil() || ids.contains(topic_id)))
    }

    /// The offsets of deleted topics that an earlier cleanup has kept, because a transaction was open on their key.
    pub fn of_deleted_ids(&self, image: &MetadataImage) -> Vec<OffsetKey> {
        // With an older format, a topic that this image does not know yet would count as deleted.
        self.of_gone(|_, topic_id| image.verifies_drops() && image.was_deleted(topic_id))
    }

    /// The offsets of all topics that were deleted, or made again, since the commit. Metadata from a backup can lack a
    /// topic that returns with a newer backup.
    pub fn of_missing_topics(&self, image: &MetadataImage) -> Vec<OffsetKey> {
        self.of_gone(|topic, topic_id| match image.topic_id(topic) {
            Some(current) => !topic_id.is_nil() && *topic_id != current,
            None => topic_id.is_nil() || image.was_deleted(topic_id),
        })
    }

    pub fn without_topic_id(&self) -> Vec<OffsetKey> {
        self.of_gone(|_, topic_id| topic_id.is_nil())
    }

    /// The offsets in partitions that metadata from a backup have forgotten, although they have the topic.
    pub fn of_forgotten_partitions(&self, image: &MetadataImage) -> Vec<(OffsetKey, CommittedOffset)> {
        let mut found = Vec::new();
        for (group, topics) in &self.groups {
            for (topic, partitions) in topics {
                let Some(known) = image.topic(topic) else { continue };
                let beyond = partitions.range(known.partition_count()..);
                found.extend(beyond.filter(|(_, entry)| entry.value.topic_id == known.id).map(|(partition, entry)| {
                    let key = OffsetKey { group: group.clone(), topic: topic.clone(), partition: *partition };
                    (key, entry.value.clone())
                }));
            }
        }
        found.sort_by(|one, other| one.0.cmp(&other.0));
        found
    }

    /// `is_gone` gets the topic's name and its id at the time of the commit, which is nil in old records.
    fn of_gone(&self, is_gone: impl Fn(&str, &Uuid) -> bool) -> Vec<OffsetKey> {
        let mut keys = Vec::new();
        for (group, topics) in &self.groups {
            for (topic, partitions) in topics {
                let gone = partitions.iter().filter(|(_, entry)| is_gone(topic, &entry.value.topic_id));
                keys.extend(gone.map(|(partition, _)| OffsetKey {
                    group: group.clone(),
                    topic: topic.clone(),
                    partition: *partition,
                }));
            }
        }
        let pending = self.pending.values().flatten();
        let gone = pending.filter(|(key, entry)| is_gone(&key.topic, &entry.value.topic_id));
        keys.extend(gone.map(|(key, _)| key.clone()));
        keys.sort();
        keys.dedup();

        // A tombstone removes all offsets of its key, also those for a new topic with the same name. The old ones can
        // wait if they have an id, because OffsetFetch does not give them to consumers of the new topic.
        let must_stay = |key: &OffsetKey| {
            let pending = self.pending.values().filter_map(|offsets| offsets.get(key));
            let all = self.get(&key.group, &key.topic, key.partition).into_iter().chain(pending);
            let ids: Vec<Uuid> = all.map(|entry| entry.value.topic_id).collect();
            !ids.contains(&Uuid::nil()) && ids.iter().any(|id| !is_gone(&key.topic, id))
        };
        keys.retain(|key| !(self.has_pending(&key.group, &key.topic, key.partition) && must_stay(key)));
        keys
    }
}

#[cfg(test)]
impl Offsets {
    /// All committed offsets, sorted by key.
    #[cfg(test)]
    pub fn all(&self) -> Vec<(OffsetKey, CommittedOffset)> {
        let mut all = Vec::new();
        for (group, topics) in &self.groups {
            for (topic, partitions) in topics {
                for (partition, entry) in partitions {
                    let key = OffsetKey { group: group.clone(), topic: topic.clone(), partition: *partition };
                    all.push((key, entry.value.clone()));
                }
            }
        }
        all.sort_by(|a, b| a.0.cmp(&b.0));
        all
    }

    /// All offsets of open transactions with their producer, sorted by key.
    pub fn all_pending(&self) -> Vec<(OffsetKey, i64, CommittedOffset)> {
        let of_producer = |(producer_id, offsets): (&i64, &HashMap<OffsetKey, Entry>)| {
            let with_id = |(key, entry): (&OffsetKey, &Entry)| (key.clone(), *producer_id, entry.value.clone());
            offsets.iter().map(with_id).collect::<Vec<_>>()
        };
        let mut all: Vec<(OffsetKey, i64, CommittedOffset)> = self.pending.iter().flat_map(of_producer).collect();
        all.sort_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
        all
    }
}

fn is_expired(offset: &CommittedOffset, from: RetentionFrom, retention_ms: i64, now_ms: i64) -> bool {
    if let Some(expire_timestamp_ms) = offset.expire_timestamp_ms {
        return now_ms >= expire_timestamp_ms;
    }
    let since_ms = match from {
        RetentionFrom::Commit => offset.commit_timestamp_ms,
        RetentionFrom::Time(ms) => ms.max(offset.commit_timestamp_ms),
    };
    now_ms.saturating_sub(since_ms) >= retention_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(topic: &str, partition: i32) -> OffsetKey {
        OffsetKey { group: "g".into(), topic: topic.into(), partition }
    }

    fn offset(offset: i64) -> CommittedOffset {
        CommittedOffset {
            offset,
            leader_epoch: -1,
            metadata: "".into(),
            commit_timestamp_ms: 100,
            expire_timestamp_ms: None,
            topic_id: Uuid::nil(),
            known_loss: None,
            doubt: None,
            fencing: crate::group::records::Fencing::Always,
        }
    }

    fn get(offsets: &Offsets, topic: &str) -> Option<i64> {
        offsets.get("g", topic, 0).map(|entry| entry.value.offset)
    }

    #[test]
    fn changes_are_taken_back() {
        let mut offsets = Offsets::default();
        offsets.put(key("a", 0), offset(1));
        offsets.put_pending(7, key("a", 0), offset(5));
        let before = offsets.all();
        let undos =
            [offsets.put(key("a", 0), offset(2)), offsets.put(key("b", 0), offset(3)), offsets.remove(&key("a", 0))];
        assert_eq!((get(&offsets, "a"), get(&offsets, "b"), offsets.has_pending_in("g")), (None, Some(3), false));
        for undo in undos.into_iter().rev() {
            offsets.undo(undo);
        }
        assert_eq!(offsets.all(), before);
        assert!(offsets.has_pending("g", "a", 0) && !offsets.has_pending("g", "b", 0));
        offsets.end_transaction(7, true);
        assert_eq!(get(&offsets, "a"), Some(5));
    }

    #[test]
    fn transactions_commit_or_abort_and_later_commits_stand() {
        let mut offsets = Offsets::default();
        offsets.put(key("a", 0), offset(1));
        offsets.put_pending(7, key("a", 0), offset(2));
        offsets.put_pending(8, key("a", 0), offset(3));
        assert_eq!(get(&offsets, "a"), Some(1));
        offsets.end_transaction(8, false);
        assert!(offsets.has_pending("g", "a", 0), "the other transaction's");
        offsets.put_pending(7, key("b", 0), offset(4));
        offsets.put(key("b", 0), offset(9));
        offsets.end_transaction(7, true);
        assert_eq!((get(&offsets, "a"), get(&offsets, "b")), (Some(2), Some(9)));
        assert!(!offsets.has_pending_in("g"));
        offsets.end_transaction(7, true);
        assert_eq!(get(&offsets, "a"), Some(2));
    }

    #[test]
    fn offsets_and_ends_of_transactions_are_taken_back() {
        let mut offsets = Offsets::default();
        offsets.put(key("a", 0), offset(1));
        offsets.put_pending(7, key("a", 0), offset(2));
        let undos = [
            offsets.put_pending(7, key("a", 0), offset(3)),
            offsets.put_pending(7, key("b", 0), offset(4)),
            offsets.end_transaction(7, true),
            offsets.put_pending(8, key("c", 0), offset(5)),
            offsets.end_transaction(8, false),
        ];
        assert_eq!((get(&offsets, "a"), get(&offsets, "b"), get(&offsets, "c")), (Some(3), Some(4), None));
        assert!(!offsets.has_pending_in("g"));
        for undo in undos.into_iter().rev() {
            offsets.undo(undo);
        }
        assert_eq!((get(&offsets, "a"), get(&offsets, "b")), (Some(1), None));
        assert_eq!(offsets.keys_of(&"g".into()), [key("a", 0)]);
        offsets.end_transaction(7, true);
        assert_eq!((get(&offsets, "a"), get(&offsets, "b"), offsets.has_pending_in("g")), (Some(2), None, false));
        assert!(offsets.pending.is_empty() && offsets.open.is_empty());
    }

    #[test]
    fn a_groups_keys_include_open_transactions() {
        let mut offsets = Offsets::default();
        offsets.put(key("b", 1), offset(1));
        offsets.put_pending(7, key("b", 1), offset(2));
        offsets.put_pending(7, key("a", 0), offset(2));
        let group: Arc<str> = "g".into();
        assert_eq!(offsets.keys_of(&group), [key("a", 0), key("b", 1)]);
        assert_eq!(offsets.of_topics(&[("a".into(), Uuid::from_u128(1))]), [key("a", 0)]);
    }

    #[test]
    fn offsets_expire_after_the_retention_or_at_their_own_time() {
        let mut offsets = Offsets::default();
        let group: Arc<str> = "g".into();
        offsets.put(key("a", 0), offset(1));
        offsets.put(key("b", 0), CommittedOffset { expire_timestamp_ms: Some(120), ..offset(1) });
        let expired = |offsets: &Offsets, from, now_ms, in_use: &str| {
            offsets.expired(&group, from, 50, now_ms, |topic| topic == in_use)
        };
        assert_eq!(expired(&offsets, RetentionFrom::Commit, 119, ""), (vec![], false));
        assert_eq!(expired(&offsets, RetentionFrom::Commit, 120, ""), (vec![key("b", 0)], false));
        assert_eq!(expired(&offsets, RetentionFrom::Commit, 149, "b"), (vec![], false));
        assert_eq!(expired(&offsets, RetentionFrom::Commit, 150, "b"), (vec![key("a", 0)], false));
        assert_eq!(expired(&offsets, RetentionFrom::Commit, 150, ""), (vec![key("a", 0), key("b", 0)], true));
        assert_eq!(expired(&offsets, RetentionFrom::Time(101), 150, ""), (vec![key("b", 0)], false));
        offsets.put_pending(7, key("a", 0), offset(2));
        assert_eq!(expired(&offsets, RetentionFrom::Commit, 150, ""), (vec![key("b", 0)], false), "in a transaction");
    }
}
