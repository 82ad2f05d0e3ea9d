//! Tells which of Redpanda's records have lost a race, and so never counted.
//!
//! All its nodes write. Each key names the offset that its writer has expected (`seq`), and counts only there. But the
//! topic comes here as a copy, often with other offsets. So this follows the original offsets: a record has lost if the
//! records before it have taken its place.

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

#[derive(Clone, Default)]
pub struct Races {
    /// The lowest offset that the next record can have had in Redpanda.
    next_offset: i64,
    /// Whether each key has won. A copy can repeat records, which then take no further offset.
    outcomes: OrdMap<Bytes, bool>,
    tombstones: OrdSet<Bytes>,
}

impl Races {
    /// Takes the next record that has a `seq`. Returns whether it counts.
    pub fn admit(&mut self, key: &[u8], seq: i64, is_tombstone: bool) -> bool {
        // A tombstone repeats the key of the record that it removes.
        if is_tombstone {
            let is_new = self.tombstones.insert(Bytes::copy_from_slice(key)).is_none();
            self.next_offset = self.next_offset.saturating_add(is_new.into());
            return true;
        }
        if let Some(has_won) = self.outcomes.get(key) {
            return *has_won;
        }

        let has_won = seq >= self.next_offset;
        self.next_offset = self.next_offset.max(seq).saturating_add(1);
        self.outcomes.insert(Bytes::copy_from_slice(key), has_won);
        has_won
    }

    pub fn has_won(&self, key: &[u8]) -> bool {
        self.outcomes.get(key) == Some(&true)
    }
}
