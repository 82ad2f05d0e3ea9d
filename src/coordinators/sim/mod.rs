//! Test only: the coordinators under power failures.

#[cfg(test)]
mod transactions;

pub use ottla_replication::sim::*;
