//! Inputs for the tests of parsers, above all of those that run before a client has logged in.
//!
//! Each run has the same inputs. `OTTLA_FUZZ=100` takes 100 times as many, from the seed in `PROPTEST_RNG_SEED`. A
//! failure prints the smallest input that causes it.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed, TestRunner};

pub fn config(cases: u32) -> Config {
    let (times, rng_seed) = match std::env::var("OTTLA_FUZZ") {
        Ok(times) => (times.parse().expect("OTTLA_FUZZ is a number"), Config::default().rng_seed),
        Err(_) => (1, RngSeed::Fixed(25)),
    };
    Config { cases: cases.saturating_mul(times), rng_seed, failure_persistence: None, ..Config::default() }
}

pub fn runner(cases: u32) -> TestRunner {
    TestRunner::new(config(cases))
}

/// A real message in which bytes are changed, added or left out.
pub fn damaged(message: Vec<u8>) -> impl Strategy<Value = Vec<u8>> {
    // Separators, and what lengths begin with.
    let byte = prop_oneof![any::<u8>(), select(vec![0, 1, b',', b'=', 0x7f, 0x80, 0x84, 0xff])];
    let cut = prop_oneof![9 => 0..4usize, 1 => 0..message.len()];
    let change = (any::<Index>(), cut, prop::collection::vec(byte, 0..4));
    prop::collection::vec(change, 1..4).prop_map(move |changes| {
        let mut message = message.clone();
        for (at, cut, bytes) in changes {
            let at = at.index(message.len() + 1);
            message.splice(at..message.len().min(at + cut), bytes);
        }
        message
    })
}
