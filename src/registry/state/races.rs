//! Tells which of Redpanda's records have lost a race, and so never counted.
//!
//! All its nodes write. Each key names the offset that its writer has expected (`seq`), and counts only there. But the
//! topic comes here as a copy, often with other offsets. So this follows the original offsets: a record has lost if the
//! records before it have taken its place.

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use md5::{Digest, Md5};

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
    /// The `seq` of each value that has won.
    winners: OrdSet<i64>,
    /// The digests of all records. A repeated one may have had no offset of its own in Redpanda.
    seen: OrdSet<[u8; 16]>,
}

impl Races {
    /// Takes the next record that has a `seq`.
    pub fn admit(&mut self, key: &[u8], seq: i64, value: Option<&[u8]>) -> Outcome {
        let digest = Md5::new_with_prefix(key).chain_update(value.unwrap_or_default()).finalize();
        if self.seen.insert(digest.into()).is_some() {
            return Outcome::Repeated;
        }
        // A tombstone repeats the key of the record that it removes, so it came after that offset.
        if value.is_none() {
            self.next_offset = self.next_offset.max(seq.saturating_add(1)).saturating_add(1);
            return Outcome::Won;
        }

        let has_won = seq >= self.next_offset;
        self.next_offset = self.next_offset.max(seq).saturating_add(1);
        self.outcomes.entry(Bytes::copy_from_slice(key)).or_insert(has_won);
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
