//! Test only: a simulated disk and a store in memory, and tests of the disk store under faults.

#[cfg(test)]
mod busy_disk;
pub mod disk;
pub mod failing_reads;
pub mod memory_store;
mod random;
#[cfg(test)]
mod store_faults;
#[cfg(test)]
mod store_model;

pub use random::Random;
