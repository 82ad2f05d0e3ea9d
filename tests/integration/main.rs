//! Tests of the whole broker, from the view of clients and operators: faults, bad input, many clients, and behaviour
//! that only complete requests show.
//!
//! What unit tests or `compat-tests` already cover is not repeated here. All tests wait for conditions.

// These tests fail by panicking.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod acls;
mod bench;
mod broker;
mod client;
mod client_metrics;
mod clients;
mod controllers;
mod faults;
mod first_features;
mod key_stores;
mod lag;
mod logins;
mod memory;
mod metrics;
mod moves;
mod mutation;
mod own_client;
mod pages;
mod public_api;
mod quotas;
mod refused_batches;
mod retention;
mod sasl;
mod semantics;
mod share;
mod tools;
mod transactions;
mod why;

use std::time::{Duration, Instant};

/// Long enough for a busy two-core machine.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Waits until `holds` returns a value. Fails with `what` otherwise.
pub fn eventually<T>(what: &str, mut holds: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + PATIENCE;
    loop {
        if let Some(value) = holds() {
            return value;
        }
        assert!(Instant::now() < until, "not within {PATIENCE:?}: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}
