//! `ottla bench commits`: offset commits, one at a time per connection. Each connection has its own group.

use clap::Args;
use kafka_protocol::ResponseError::{self, CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
use kafka_protocol::messages::OffsetCommitRequest;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

use super::cluster;
use super::load::joined;
use super::process::Watch;
use super::report::{Latencies, Report};
use super::{BenchError, Target};
use crate::client::offsets::{NEWEST_BY_NAME, Position, commit_request};
use crate::client::{Client, ClientError, Connection, ServerError, To};

/// Errors of a new coordinator.
const NOT_YET: [ResponseError; 3] = [CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator];
const READY_WITHIN: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub struct Commits {
    #[command(flatten)]
    pub target: Target,
    /// The topic. Created with one partition if it does not exist.
    #[arg(long, default_value = "bench-commits")]
    topic: String,
    #[arg(long, default_value_t = 10)]
    connections: usize,
    /// How long to measure.
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
}

impl Commits {
    pub(super) async fn run(&self) -> Result<Report, BenchError> {
        let client = self.target.client()?;
        cluster::make_topic(&client, &self.topic, 1, &[]).await?;
        let mut committers = Vec::new();
        for number in 0..self.connections {
            let client = self.target.client()?;
            let group = format!("{}-{number}", self.topic);
            first_commit(&client, &self.topic, &group).await?;
            committers.push((client.connection(&To::Group(group.clone())).await?, group));
        }
        let watch = Watch::start(self.target.broker_pid)?;
        let begun = Instant::now();
        let until = begun + Duration::from_secs_f64(self.seconds.max(0.0));
        let mut tasks = JoinSet::new();
        for (connection, group) in committers {
            let topic = self.topic.clone();
            tasks.spawn(async move {
                let mut latencies = Latencies::new()?;
                let mut commits: u64 = 0;
                while Instant::now() < until {
                    let sent = Instant::now();
                    let refusal = commit(&connection, &topic, &group, i64::try_from(commits).unwrap_or(0)).await?;
                    check(refusal, &group)?;
                    commits += 1;
                    latencies.add(u64::try_from(sent.elapsed().as_micros()).unwrap_or(u64::MAX), 1);
                }
                Ok((commits, latencies))
            });
        }
        let (mut commits, mut latencies) = (0, Latencies::new()?);
        while let Some(done) = tasks.join_next().await {
            let (of_one, its) = joined(done)?;
            commits += of_one;
            latencies.merge(&its);
        }
        let seconds = begun.elapsed().as_secs_f64();
        let (broker, generator) = watch.stop()?;
        Ok(Report {
            workload: "commits",
            seconds,
            commits: Some(commits),
            per_second: Some(commits as f64 / seconds.max(f64::MIN_POSITIVE)),
            latency_us: Some(latencies),
            broker,
            generator: Some(generator),
            ..Report::default()
        })
    }
}

fn check(refusal: Option<ServerError>, group: &str) -> Result<(), BenchError> {
    match refusal {
        None => Ok(()),
        Some(error) => Err(BenchError::Refused { what: format!("group {group} cannot commit offsets"), error }),
    }
}

/// Commits as soon as the group has a coordinator. A new broker must create one first.
async fn first_commit(client: &Client, topic: &str, group: &str) -> Result<(), BenchError> {
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        let refusal = match client.connection(&To::Group(group.to_owned())).await {
            Ok(connection) => commit(&connection, topic, group, 0).await?,
            Err(ClientError::NoSuchBroker { .. }) => Some(ServerError::new(CoordinatorNotAvailable)),
            Err(error) => return Err(error.into()),
        };
        let may_change = refusal.as_ref().is_some_and(|error| NOT_YET.contains(&error.code));
        if !may_change || Instant::now() > deadline {
            return check(refusal, group);
        }
        client.forget_coordinator(group);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the coordinator's error, if there is one.
async fn commit(
    connection: &Connection,
    topic: &str,
    group: &str,
    offset: i64,
) -> Result<Option<ServerError>, BenchError> {
    let request =
        commit_request(group, &BTreeMap::from([((topic.to_owned(), 0), Position { offset, leader_epoch: -1 })]));
    let version = connection.version_of::<OffsetCommitRequest>(NEWEST_BY_NAME)?;
    let answer = connection.send(&request, version).await?;
    let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.find_map(|partition| ServerError::from_code(partition.error_code, None)))
}
