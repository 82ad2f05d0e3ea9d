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

use super::own_tombstones::OwnTombstones;
use crate::record::Key;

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
    own_tombstones: OwnTombstones,
    offsets: Offsets,
    /// An earlier reading has found that the last late records were only moved by the copy.
    accepts_late: bool,
}

/// What the offsets in this topic have to do with those in Redpanda.
#[derive(Clone, Default)]
struct Offsets {
    /// After the last record.
    end: i64,
    /// After the last record that has a `seq`.
    end_of_redpanda: i64,
    /// [`Races::next_offset`] at the last gap in this log.
    last_gap_seq: Option<i64>,
    /// The last winner's offset minus its `seq`.
    shift: i64,
    /// The `seq` of each winner before which this log has lost a record that no other `seq` accounts for.
    displaced: OrdSet<i64>,
    /// Some winner lies at its `seq`.
    were_kept: bool,
    have_moved: bool,
    /// The `seq` of each record since that winner that only its offset shows as a loser.
    late: OrdSet<i64>,
}

impl Races {
    pub fn is_outdated(&self) -> bool {
        self.is_outdated || self.own_tombstones.is_outdated
    }

    /// For reading the same records again.
    pub fn rewound(&self) -> Self {
        let fresh = Self { own_tombstones: self.own_tombstones.rewound(), ..Self::default() };
        if self.own_tombstones.is_outdated {
            return fresh;
        }
        Self { removed: self.removed.clone(), accepts_late: self.accepts_late, ..fresh }
    }

    /// Comes first for each record.
    pub fn note_offset(&mut self, offset: i64) {
        if offset > self.offsets.end {
            self.offsets.last_gap_seq = Some(self.next_offset);
            self.own_tombstones.note_gap();
        }
        self.offsets.end = offset.saturating_add(1);
    }

    /// Takes a record without a `seq`.
    pub fn note_other(&mut self, key: &Key, has_value: bool) {
        self.own_tombstones.note_other(key, has_value);
    }

    /// From here on, the offsets are not those of Redpanda.
    pub fn note_moved(&mut self) {
        self.offsets.have_moved = true;
        if self.offsets.were_kept && !self.offsets.late.is_empty() && !self.accepts_late {
            self.accepts_late = true;
            self.is_outdated = true;
        }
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

    /// While the records keep their offsets, Redpanda's own rule holds.
    fn counts_at(&mut self, seq: i64, offset: i64) -> bool {
        if self.offsets.have_moved {
            return true;
        }
        if offset == seq {
            self.offsets.were_kept = true;
            for late in std::mem::take(&mut self.offsets.late) {
                self.note_removed(late);
            }
            return true;
        }

        let has_room_for_winner = (self.offsets.end_of_redpanda..offset).contains(&seq);
        if has_room_for_winner {
            self.offsets.late.insert(seq);
            return self.accepts_late || !self.offsets.were_kept;
        }
        self.note_moved();
        true
    }

    fn note_winner(&mut self, seq: i64, offset: i64) {
        let shift = offset.saturating_sub(seq);
        let follows_gap = self.offsets.last_gap_seq > self.winners.get_max().copied();
        let has_kept_offset = shift == 0 && !self.offsets.have_moved;
        if follows_gap && shift != self.offsets.shift && !has_kept_offset {
            self.offsets.displaced.insert(seq);
        }

        self.offsets.shift = shift;
        self.winners.insert(seq);
    }

    fn admit_tombstone(&mut self, key: &[u8], seq: i64, offset: i64) {
        let may_be_compacted_here = self.offsets.last_gap_seq > Some(seq);
        let is_own = self.own_tombstones.admit(Key::decode(key).ok().flatten(), offset, may_be_compacted_here);

        // Ottla also deletes losers. Version 0.2.0 then compacted them, which left a gap after the winner, not before it.
        let is_of_winner = !is_own || self.offsets.displaced.contains(&seq);
        if is_of_winner && !self.writes.contains(&write_of(key)) {
            self.note_removed(seq);
        }

        // A tombstone repeats the key of the record that it removes, so it came after that offset.
        if !is_own {
            self.take_offset(seq.saturating_add(1));
            self.offsets.end_of_redpanda = self.offsets.end;
        }
    }

    /// Takes the next record that has a `seq`.
    pub fn admit(&mut self, key: &[u8], seq: i64, offset: i64, value: Option<&[u8]>) -> Outcome {
        let digest = Md5::new_with_prefix(key).chain_update(value.unwrap_or_default()).finalize();
        if self.seen.insert(digest.into()).is_some() {
            self.note_moved();
            return Outcome::Repeated;
        }
        if value.is_none() {
            self.admit_tombstone(key, seq, offset);
            return Outcome::Won;
        }

        let has_won = self.take_offset(seq) == seq && self.counts_at(seq, offset);
        if has_won {
            self.note_winner(seq, offset);
        }

        self.own_tombstones.note_value_of_redpanda();
        self.offsets.end_of_redpanda = self.offsets.end;
        self.outcomes.entry(Bytes::copy_from_slice(key)).or_insert(has_won);
        self.writes.insert(write_of(key));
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
