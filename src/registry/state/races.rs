//! Tells which of Redpanda's records have lost a race, and so never counted.
//!
//! All its nodes write. Each key names the offset that its writer has expected (`seq`), and counts only there. But the
//! topic comes here as a copy, often with other offsets. So this follows the original offsets: a record has lost if the
//! records before it have taken its place.
//!
//! Compaction may have removed such a record. Only later records show that, so the topic is then read once more.

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use md5::{Digest, Md5};
use serde_json::Value;
use std::cmp::Ordering;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Won,
    Lost,
    /// A producer or the copy has sent it twice. The second one must not undo what lies between them.
    Repeated,
}

#[derive(Clone, Default)]
pub struct Races {
    /// The lowest offset that the next record can have had in Redpanda.
    next_offset: i64,
    /// Whether the first value of each key has won.
    outcomes: OrdMap<Bytes, bool>,
    /// See [`write_of`].
    writes: OrdSet<String>,
    /// The `seq` of each value that has won.
    winners: OrdSet<i64>,
    /// The digests of all records. A repeated one may have had no offset of its own in Redpanda.
    seen: OrdSet<[u8; 16]>,
    /// The offsets in Redpanda of records that compaction has removed.
    removed: OrdSet<i64>,
    /// One of them became known only after another record had got its place.
    is_outdated: bool,
    /// Ottla has deleted schemas. Unlike Redpanda, it also writes tombstones for losers.
    has_own_tombstones: bool,
    offsets: Offsets,
}

/// What the offsets of the winners in this topic have to do with those in Redpanda.
#[derive(Clone, Copy, Default)]
enum Offsets {
    #[default]
    Same,
    /// They were the same, until this last winner lay behind its `seq`.
    OneLate {
        seq: i64,
    },
    Other,
}

impl Races {
    pub fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// For reading the same records again.
    pub fn rewound(&self) -> Self {
        Self { removed: self.removed.clone(), ..Self::default() }
    }

    pub fn note_own_deletion(&mut self) {
        self.has_own_tombstones = true;
    }

    fn note_removed(&mut self, seq: i64) {
        let is_new = self.removed.insert(seq).is_none();
        self.is_outdated |= is_new && seq < self.next_offset;
    }

    /// Returns the lowest offset from `earliest` on that the next record can have had in Redpanda.
    fn take_offset(&mut self, earliest: i64) -> i64 {
        let from = self.next_offset.max(earliest);
        let offset = (from..i64::MAX).find(|offset| !self.removed.contains(offset)).unwrap_or(i64::MAX);
        self.next_offset = offset.saturating_add(1);
        offset
    }

    /// Between records that have kept their offsets, Redpanda's own rule holds.
    fn compare_offset(&mut self, seq: i64, offset: i64) {
        self.offsets = match (self.offsets, offset.cmp(&seq)) {
            (Offsets::Same, Ordering::Equal) => Offsets::Same,
            (Offsets::Same, Ordering::Greater) => Offsets::OneLate { seq },
            (Offsets::OneLate { seq: late }, Ordering::Equal) => {
                self.note_removed(late);
                Offsets::Same
            }
            _ => Offsets::Other,
        };
    }

    /// Takes the next record that has a `seq`.
    pub fn admit(&mut self, key: &[u8], seq: i64, offset: i64, value: Option<&[u8]>) -> Outcome {
        let digest = Md5::new_with_prefix(key).chain_update(value.unwrap_or_default()).finalize();
        if self.seen.insert(digest.into()).is_some() {
            self.offsets = Offsets::Other;
            return Outcome::Repeated;
        }
        // A tombstone repeats the key of the record that it removes, so it came after that offset.
        if value.is_none() {
            // Redpanda writes tombstones only for winners.
            if !self.has_own_tombstones && !self.writes.contains(&write_of(key)) {
                self.note_removed(seq);
            }
            self.take_offset(seq.saturating_add(1));
            return Outcome::Won;
        }

        let has_won = self.take_offset(seq) == seq;
        if has_won {
            self.compare_offset(seq, offset);
        }
        self.outcomes.entry(Bytes::copy_from_slice(key)).or_insert(has_won);
        self.writes.insert(write_of(key));
        self.winners.extend(has_won.then_some(seq));
        if has_won { Outcome::Won } else { Outcome::Lost }
    }

    /// A loser lies behind the offset that it names. So if another record has won the next offset, this one is none.
    pub fn is_confirmed(&self, seq: i64) -> bool {
        self.winners.contains(&seq.saturating_add(1))
    }

    pub fn has_lost(&self, key: &[u8]) -> bool {
        self.outcomes.get(key) == Some(&false)
    }

    pub fn has_won(&self, key: &[u8]) -> bool {
        self.outcomes.get(key) == Some(&true)
    }
}

/// What a value's key and its tombstone have in common, even if another release spells the key differently.
fn write_of(key: &[u8]) -> String {
    let key: Value = serde_json::from_slice(key).unwrap_or_default();
    let field = |name: &str| key.get(name).unwrap_or(&Value::Null).to_string();
    ["seq", "node", "keytype", "subject"].map(field).join(" ")
}
