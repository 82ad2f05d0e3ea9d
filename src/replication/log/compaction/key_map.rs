//! The newest offset of each key, in memory of a fixed size.
//!
//! The map keeps 24 bytes for a key of any length: a hash of 128 bits and the offset, as in Kafka. The hash has a random
//! seed, so nobody can choose two keys with the same hash. By chance that is practically impossible: with a billion keys,
//! the probability is 10^-20.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

/// Two halves of a hash, never both 0, and an offset. All zeros: free.
type Slot = [u64; 3];

const FREE: Slot = [0; 3];

/// The memory for one key.
pub const KEY_BYTES: usize = size_of::<Slot>();

pub struct KeyMap {
    slots: Vec<Slot>,
    keys: usize,
    most_keys: usize,
    hashers: [RandomState; 2],
}

impl KeyMap {
    /// Has room for `most_keys` if `most_bytes` are enough, and for at least one key. Only `load_factor` of the memory is
    /// filled, because a search takes longer in a full map.
    pub fn new(most_keys: u64, most_bytes: usize, load_factor: f64) -> Self {
        let load_factor = if load_factor > 0.0 { load_factor.min(0.99) } else { 0.01 };
        let wanted = ((most_keys as f64 / load_factor).ceil() as usize).saturating_add(2);
        let slots = (most_bytes / KEY_BYTES).min(wanted).max(2);
        let most_keys = ((slots as f64 * load_factor) as usize).clamp(1, slots - 1);
        // Pages of zeros take no memory until they are written.
        Self { slots: vec![FREE; slots], keys: 0, most_keys, hashers: [RandomState::new(), RandomState::new()] }
    }

    /// Notes the newest record of a key. Returns false, and notes nothing, if there is no room for another key.
    pub fn put(&mut self, key: &[u8], offset: i64) -> bool {
        let hash = self.hash(key);
        let place = self.place(hash);
        let is_new = self.slots.get(place).is_some_and(|slot| *slot == FREE);
        if is_new && self.keys == self.most_keys {
            return false;
        }
        self.keys += usize::from(is_new);
        if let Some(slot) = self.slots.get_mut(place) {
            *slot = [hash[0], hash[1], offset.cast_unsigned()];
        }
        true
    }

    pub fn newest(&self, key: &[u8]) -> Option<i64> {
        let slot = self.slots.get(self.place(self.hash(key)))?;
        (*slot != FREE).then(|| slot[2].cast_signed())
    }

    /// The part of the memory that is in use, from 0 to 1.
    pub fn utilization(&self) -> f64 {
        self.keys as f64 / self.slots.len() as f64
    }

    fn hash(&self, key: &[u8]) -> [u64; 2] {
        let [first, second] = &self.hashers;
        [first.hash_one(key).max(1), second.hash_one(key)]
    }

    /// The slot with this hash, or a free slot for it. There is always a free one.
    fn place(&self, hash: [u64; 2]) -> usize {
        let count = self.slots.len();
        let mut place = ((u128::from(hash[0]) * count as u128) >> 64) as usize;
        while let Some(slot) = self.slots.get(place)
            && *slot != FREE
            && slot[..2] != hash
        {
            place = if place + 1 == count { 0 } else { place + 1 };
        }
        place
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    #[test]
    fn the_newest_offset_of_each_key_is_known_until_the_map_is_full() {
        let mut map = KeyMap::new(u64::MAX, 1000 * KEY_BYTES, 0.9);
        let mut model = HashMap::new();
        let mut refused = 0;
        for offset in 0..5_000i64 {
            let key = (offset * offset % 1_999).to_be_bytes();
            if map.put(&key, offset) {
                model.insert(key, offset);
            } else {
                assert!(!model.contains_key(&key), "a known key always has its place");
                refused += 1;
            }
        }
        assert_eq!(model.len(), 900);
        assert!(refused > 0);
        for number in 0..1_999i64 {
            let key = number.to_be_bytes();
            assert_eq!(map.newest(&key), model.get(&key).copied());
        }
    }

    #[test]
    fn a_map_is_no_larger_than_what_may_come() {
        assert!(KeyMap::new(100, 128 << 20, 0.9).slots.len() < 120);
        let mut least = KeyMap::new(0, 0, 0.0);
        assert!(least.put(b"one", 7) && !least.put(b"two", 8) && least.put(b"one", 9));
        assert_eq!((least.newest(b"one"), least.newest(b"two")), (Some(9), None));
    }
}
