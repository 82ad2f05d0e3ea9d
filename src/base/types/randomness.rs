//! Random values behind a trait, so that tests can repeat them.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use uuid::Uuid;

pub trait Randomness: Send {
    fn next_u64(&mut self) -> u64;

    /// A uniform value from `0..bound`; 0 if `bound` is 0.
    fn below(&mut self, bound: usize) -> usize {
        // The remainder is slightly uneven, which does not matter for numbers as small as the number of brokers.
        usize::try_from(self.next_u64() % (bound.max(1) as u64)).unwrap_or(0)
    }

    /// A random topic id that Kafka's tools can print: it is not a reserved id, and its base64 form does not begin with
    /// a dash.
    fn topic_id(&mut self) -> Uuid {
        loop {
            let mut bytes = [0; 16];
            bytes[..8].copy_from_slice(&self.next_u64().to_be_bytes());
            bytes[8..].copy_from_slice(&self.next_u64().to_be_bytes());
            let id = uuid::Builder::from_random_bytes(bytes).into_uuid();
            // 62 is '-' in the URL-safe alphabet. The first character contains the first six bits.
            let begins_with_dash = id.as_bytes()[0] >> 2 == 62;
            if id.as_u128() > u128::from(u8::MAX) && !begins_with_dash {
                return id;
            }
        }
    }
}

#[derive(Clone, Copy, Default, Debug)]
pub struct SystemRandomness;

impl Randomness for SystemRandomness {
    fn next_u64(&mut self) -> u64 {
        let id = Uuid::new_v4();
        let (high, low) = id.as_u64_pair();
        // Six of the 128 bits are constant. Hashing both halves with a random key gives 64 random bits.
        let mut hasher = RandomState::new().build_hasher();
        hasher.write_u64(high);
        hasher.write_u64(low);
        hasher.finish()
    }
}

/// Gives the same sequence for the same seed (SplitMix64).
#[cfg(any(test, feature = "testing"))]
#[derive(Clone, Copy, Debug)]
pub struct SeededRandomness(u64);

#[cfg(any(test, feature = "testing"))]
impl SeededRandomness {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }
}

#[cfg(any(test, feature = "testing"))]
impl Randomness for SeededRandomness {
    fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }
}
