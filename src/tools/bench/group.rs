//! `ottla bench group`: many members join one group at once. Measures the time until each has its partitions.

use clap::Args;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::cluster;
use super::process::{self, Watch};
use super::report::Report;
use super::{BenchError, Target};
use crate::client::consumer::{ConsumeError, Consumer, Partition, Polled, Subscription};

/// The maximum time for the group.
const JOINED_WITHIN: Duration = Duration::from_secs(300);

/// Two connections, and the event queue of the member's thread.
const FILES_OF_A_MEMBER: u64 = 8;

#[derive(Args, Debug)]
pub struct Group {
    #[command(flatten)]
    pub target: Target,
    /// The topic. Created with one partition per member if it does not exist.
    #[arg(long, default_value = "bench-group")]
    topic: String,
    /// The group's id. Default: a new group.
    #[arg(long)]
    group: Option<String>,
    #[arg(long, default_value_t = 500)]
    members: usize,
}

impl Group {
    pub(super) async fn run(&self) -> Result<Report, BenchError> {
        process::more_files(self.members as u64 * FILES_OF_A_MEMBER)?;
        let client = self.target.client()?;
        let partitions = i32::try_from(self.members).unwrap_or(i32::MAX);
        cluster::make_topic(&client, &self.topic, partitions, &[]).await?;
        let leaders = cluster::leaders(&client, &self.topic).await?;
        let all: usize = leaders.values().map(Vec::len).sum();
        let watch = Watch::start(self.target.broker_pid)?;
        let begun = Instant::now();
        // Consumers use their own threads and block this one.
        let members = tokio::task::block_in_place(|| self.join(all))?;
        let seconds = begun.elapsed().as_secs_f64();
        let (broker, generator) = watch.stop()?;
        // Leave all at once. One after the other, each leaving member would cause a rebalance.
        tokio::task::block_in_place(|| drop(members));
        Ok(Report {
            workload: "group",
            seconds,
            members: Some(self.members),
            join_ms: Some(seconds * 1e3),
            broker,
            generator: Some(generator),
            ..Report::default()
        })
    }

    fn join(&self, partitions: usize) -> Result<Vec<Consumer>, BenchError> {
        let mut properties = self.target.properties()?;
        let group = self.group.clone().unwrap_or_else(|| format!("{}-{}", self.topic, uuid::Uuid::new_v4()));
        properties.set("group.id", group);
        properties.set("enable.auto.commit", "false");
        properties.set("auto.offset.reset", "latest");
        let mut consumers = Vec::with_capacity(self.members);
        for _ in 0..self.members {
            consumers.push(Consumer::start(&properties, Subscription::Topics(vec![self.topic.clone()]), None)?);
        }
        let mut shares: Vec<Option<Vec<Partition>>> = vec![None; self.members];
        let begun = Instant::now();
        while !is_whole(&shares, partitions) {
            if begun.elapsed() > JOINED_WITHIN {
                let without = shares.iter().filter(|share| share.is_none()).count();
                return Err(BenchError::Wrong(format!(
                    "after {} s, {without} of {} members have no partitions",
                    JOINED_WITHIN.as_secs(),
                    self.members
                )));
            }
            for (consumer, share) in consumers.iter().zip(&mut shares) {
                match consumer.poll(Duration::ZERO).map_err(refused)? {
                    Some(Polled::Assigned(partitions)) => *share = Some(partitions),
                    Some(Polled::Revoked(_)) => *share = None,
                    _ => {}
                }
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(consumers)
    }
}

/// Whether all members have partitions of the same generation: together they have every partition exactly once.
fn is_whole(shares: &[Option<Vec<Partition>>], partitions: usize) -> bool {
    if shares.iter().any(Option::is_none) {
        return false;
    }
    let given: Vec<&Partition> = shares.iter().flatten().flatten().collect();
    given.len() == partitions && given.iter().collect::<BTreeSet<_>>().len() == partitions
}

fn refused(error: ConsumeError) -> BenchError {
    BenchError::Wrong(error.to_string())
}
