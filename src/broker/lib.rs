//! Ottla: a message broker for Apache Kafka's clients.
//!
//! Kafka in a few sentences: clients append **records** to **partitions** of **topics**. Each record gets the next **offset**. Consumers read from an
//! offset that they choose, or from the one that their **group** has committed. One broker **leads** a partition, others may follow it. Consumers can read up
//! to the **high watermark**: all records below it are on every replica that is in sync.
//!
//! To run a broker inside a program's tests, see [`EmbeddedBroker`].
//!
//! To change Ottla, read `ARCHITECTURE.md` first: how a record and a change of the metadata flow through these modules, and where to add things.

// Every file names a room as `crate::ROOM`, whichever crate has it.
use ottla_adopt as adopt;
use ottla_base::{client, config, metrics, protocol, security, types};
use ottla_console as console;
use ottla_coordinators::{coordinator, group, share, transaction};
use ottla_registry as registry;
use ottla_replication::{archive, bucket, cluster, log, peers, replica};
use ottla_schema as schema;
use ottla_server::{api, net, status};
use ottla_store as store;
use ottla_tools as tools;

mod cli;
mod embedded;
#[doc(hidden)]
pub mod inside;
mod node;
#[cfg(test)]
mod sim;
mod web;

pub use embedded::EmbeddedBroker;
pub use node::NodeError;

/// The program `ottla`: reads the arguments, then runs a broker or a tool until it ends. `--version` prints `version`.
pub fn run(version: &'static str) -> std::process::ExitCode {
    cli::run(version, node::run, NodeError::is_refusal, node::rehearsal::rehearse)
}
