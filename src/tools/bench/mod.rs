//! `ottla bench`: generates load and prints results. It works with any Kafka broker, so you can compare two.
//!
//! Each workload is a file with its options and returns a [`report::Report`]. Latencies count from the time when a
//! record was due, not when it was sent. So a broker that stalls is charged for the records that had to wait
//! (coordinated omission).

mod cluster;
mod commits;
mod connections;
mod floor;
mod group;
mod load;
mod members;
mod payload;
mod process;
mod produce;
mod read;
mod reader;
mod report;
mod share;
#[cfg(test)]
mod tests;
mod timer;
mod transactions;

use clap::{Args, Subcommand};
use std::future::Future;
use std::path::PathBuf;
use std::time::Instant;
use thiserror::Error;

use crate::client::{Client, ClientError, ClientProperties, ServerError};
use crate::protocol::batch_error::BatchError;
use report::Report;

#[derive(Subcommand, Debug)]
pub enum Workload {
    /// Produce at a fixed rate or at full speed, while consumers read.
    Load(load::Load),
    /// Read a topic from its start to its present end.
    Read(read::Read),
    /// Let many members join one group.
    Group(group::Group),
    /// Keep a group of the consumer protocol (KIP-848).
    Members(members::Members),
    /// Read a topic with a share group (KIP-932).
    Share(share::Share),
    /// Commit offsets at full speed.
    Commits(commits::Commits),
    /// Commit transactions with records, and with offsets of a group.
    Transactions(transactions::Transactions),
    /// Keep idle connections open, or open and close them all the time.
    Connections(connections::Connections),
    /// Measure a program that only receives, checks and writes bytes. Needs no broker.
    Floor(floor::Floor),
}

/// Options of all workloads.
#[derive(Args, Debug)]
pub struct Target {
    /// Address of a broker of the cluster.
    #[arg(long, value_name = "HOST:PORT", default_value = "localhost:9092")]
    bootstrap_server: String,
    /// A properties file for the client, as Kafka's tools take it: encryption and login, for example.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// The broker's process id on this machine. The result then has its CPU time and memory.
    #[arg(long, value_name = "PID")]
    broker_pid: Option<u32>,
    /// Print the result as one JSON object.
    #[arg(long)]
    json: bool,
}

impl Target {
    fn properties(&self) -> Result<ClientProperties, ClientError> {
        let mut properties = match &self.command_config {
            Some(path) => ClientProperties::load(path)?,
            None => ClientProperties::default(),
        };
        properties.set("bootstrap.servers", &self.bootstrap_server);
        properties.set_default("client.id", "ottla-bench");
        Ok(properties)
    }

    fn client(&self) -> Result<Client, ClientError> {
        Client::new(&self.properties()?)
    }
}

/// Why there is no result.
#[derive(Debug, Error)]
pub enum BenchError {
    #[error("{0}")]
    Client(#[from] ClientError),
    #[error("{what}: {error}")]
    Refused { what: String, error: ServerError },
    #[error("cannot read a batch from the broker: {0}")]
    Batch(#[from] BatchError),
    #[error("{0}")]
    Wrong(String),
    #[error("cannot read the CPU time and memory of process {pid}: {source}")]
    Process { pid: u32, source: std::io::Error },
    #[error("{what}: {source}")]
    System { what: &'static str, source: std::io::Error },
}

impl BenchError {
    /// `Ok` for code 0.
    fn check(code: i16, what: impl FnOnce() -> String) -> Result<(), Self> {
        ServerError::check(code, None).map_err(|error| Self::Refused { what: what(), error })
    }
}

/// The time since the start of the run, the same for all of its tasks.
#[derive(Clone, Copy, Debug)]
struct Clock(Instant);

impl Clock {
    fn start() -> Self {
        Self(Instant::now())
    }

    fn now_us(self) -> u64 {
        u64::try_from(self.0.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}

/// Runs a workload and returns the text to print.
pub fn run(workload: &Workload) -> Result<String, BenchError> {
    let (target, report) = match workload {
        Workload::Load(load) => (&load.target, block_on(load.run())?),
        Workload::Read(read) => (&read.target, block_on(read.run())?),
        Workload::Group(group) => (&group.target, block_on(group.run())?),
        Workload::Members(members) => (&members.target, block_on(members.run())?),
        Workload::Share(share) => (&share.target, block_on(share.run())?),
        Workload::Commits(commits) => (&commits.target, block_on(commits.run())?),
        Workload::Transactions(transactions) => (&transactions.target, block_on(transactions.run())?),
        Workload::Connections(connections) => (&connections.target, block_on(connections.run())?),
        Workload::Floor(floor) => {
            return floor.run().map(|report| if floor.json { report.json() } else { report.text() });
        }
    };
    Ok(if target.json { report.json() } else { report.text() })
}

fn block_on(work: impl Future<Output = Result<Report, BenchError>>) -> Result<Report, BenchError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|source| BenchError::System { what: "cannot create an event queue", source })?;
    // Boxed, so that the runtime's code is compiled once for all workloads.
    let work: std::pin::Pin<Box<dyn Future<Output = Result<Report, BenchError>> + '_>> = Box::pin(work);
    let outcome = runtime.block_on(work);
    runtime.shutdown_background();
    outcome
}
