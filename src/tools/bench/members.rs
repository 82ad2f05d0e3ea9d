//! `ottla bench members`: a group of the consumer protocol (KIP-848) whose members read nothing. Measures how long the
//! group takes until each partition has a member, also after one has left, and what idle members cost the broker.

use clap::Args;
use kafka_protocol::messages::consumer_group_heartbeat_request::{ConsumerGroupHeartbeatRequest, TopicPartitions};
use kafka_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use kafka_protocol::messages::{GroupId, TopicName};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::process::Watch;
use super::report::Report;
use super::{BenchError, Target, cluster};
use crate::client::admin::{text, topic_name};
use crate::client::{Connection, ServerError, To};

/// The maximum time until each partition has a member.
const WITHIN: Duration = Duration::from_secs(300);
/// A broker answers the requests of one connection one after the other.
const MEMBERS_PER_CONNECTION: usize = 100;
const LEFT: i32 = -1;

#[derive(Args, Debug)]
pub struct Members {
    #[command(flatten)]
    pub target: Target,
    /// The topic. Created if it does not exist.
    #[arg(long, default_value = "bench-members")]
    topic: String,
    /// The partitions of a new topic. Default: one per member.
    #[arg(long)]
    partitions: Option<i32>,
    #[arg(long, default_value_t = 500)]
    members: usize,
    /// How long to measure the idle members, in seconds.
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
}

/// What the members have together.
#[derive(Default)]
struct Shares {
    partitions: AtomicUsize,
    members_with_some: AtomicUsize,
    changed: Notify,
}

impl Shares {
    fn change(&self, before: usize, now: usize) {
        self.partitions.fetch_add(now, Ordering::SeqCst);
        self.partitions.fetch_sub(before, Ordering::SeqCst);
        match (before, now) {
            (0, 1..) => drop(self.members_with_some.fetch_add(1, Ordering::SeqCst)),
            (1.., 0) => drop(self.members_with_some.fetch_sub(1, Ordering::SeqCst)),
            _ => {}
        }
        self.changed.notify_one();
    }

    /// Waits until the members have all partitions. Two members never have the same one.
    async fn all(&self, partitions: usize, members: usize) -> Result<(), BenchError> {
        let members = members.min(partitions);
        let is_whole = || {
            (self.partitions.load(Ordering::SeqCst), self.members_with_some.load(Ordering::SeqCst))
                == (partitions, members)
        };
        let wait = async {
            while !is_whole() {
                self.changed.notified().await;
            }
        };
        tokio::time::timeout(WITHIN, wait).await.map_err(|_| {
            let assigned = self.partitions.load(Ordering::SeqCst);
            BenchError::Wrong(format!(
                "after {} s, only {assigned} of {partitions} partitions have a member",
                WITHIN.as_secs()
            ))
        })
    }
}

impl Members {
    pub(super) async fn run(&self) -> Result<Report, BenchError> {
        let client = self.target.client()?;
        let wanted = self.partitions.unwrap_or(i32::try_from(self.members).unwrap_or(i32::MAX));
        cluster::make_topic(&client, &self.topic, wanted, &[]).await?;
        let partitions: usize = cluster::leaders(&client, &self.topic).await?.values().map(Vec::len).sum();
        let group = format!("{}-{}", self.topic, Uuid::new_v4());
        cluster::await_coordinator(&client, &group).await?;
        let (shares, leaves) = (Arc::new(Shares::default()), Arc::new(Notify::new()));
        let (mut tasks, to) = (JoinSet::new(), To::Group(group.clone()));
        let mut connection = client.connection(&to).await?;
        let begun = Instant::now();
        for number in 0..self.members {
            if number % MEMBERS_PER_CONNECTION == 0 {
                connection = self.target.client()?.connection(&to).await?;
            }
            let member = Member {
                connection: Arc::clone(&connection),
                group: group.clone(),
                topic: self.topic.clone(),
                id: Uuid::new_v4().to_string(),
                epoch: 0,
                owned: Vec::new(),
                shares: Arc::clone(&shares),
            };
            let leaves = (number == 0).then(|| Arc::clone(&leaves));
            tasks.spawn(member.stay(leaves));
        }
        let failed = async {
            while let Some(ended) = tasks.join_next().await {
                if let Err(error) = super::load::joined(ended) {
                    return error;
                }
            }
            BenchError::Wrong("all members have left".to_owned())
        };
        let measure = async {
            shares.all(partitions, self.members).await?;
            let join_ms = begun.elapsed().as_secs_f64() * 1e3;
            let watch = Watch::start(self.target.broker_pid)?;
            tokio::time::sleep(Duration::from_secs_f64(self.seconds.max(0.0))).await;
            let (broker, generator) = watch.stop()?;
            let mut leave_ms = None;
            // Otherwise the member that leaves may have no partition.
            if (2..=partitions).contains(&self.members) {
                let begun = Instant::now();
                leaves.notify_one();
                // The member has its partitions until it leaves.
                shares.changed.notified().await;
                shares.all(partitions, self.members - 1).await?;
                leave_ms = Some(begun.elapsed().as_secs_f64() * 1e3);
            }
            Ok(Report {
                workload: "members",
                seconds: self.seconds,
                members: Some(self.members),
                join_ms: Some(join_ms),
                leave_ms,
                broker,
                generator: Some(generator),
                ..Report::default()
            })
        };
        tokio::select! {
            report = measure => report,
            error = failed => Err(error),
        }
    }
}

struct Member {
    connection: Arc<Connection>,
    group: String,
    topic: String,
    id: String,
    epoch: i32,
    owned: Vec<TopicPartitions>,
    shares: Arc<Shares>,
}

fn count(owned: &[TopicPartitions]) -> usize {
    owned.iter().map(|topic| topic.partitions.len()).sum()
}

impl Member {
    /// Sends heartbeats as a consumer does, until `leaves` says that this member leaves.
    async fn stay(mut self, leaves: Option<Arc<Notify>>) -> Result<(), BenchError> {
        let mut tells = true;
        loop {
            let answer = self.beat(tells).await?;
            self.epoch = answer.member_epoch;
            tells = answer.assignment.is_some_and(|assignment| {
                let given = assignment.topic_partitions.into_iter().map(|topic| {
                    TopicPartitions::default().with_topic_id(topic.topic_id).with_partitions(topic.partitions)
                });
                let before = std::mem::replace(&mut self.owned, given.collect());
                self.shares.change(count(&before), count(&self.owned));
                before != self.owned
            });
            if tells {
                // The coordinator learns at once what this member has.
                continue;
            }
            let pause =
                tokio::time::sleep(Duration::from_millis(answer.heartbeat_interval_ms.max(1).unsigned_abs().into()));
            let left = async {
                match &leaves {
                    Some(leaves) => leaves.notified().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = pause => {}
                () = left => {
                    self.epoch = LEFT;
                    self.beat(false).await?;
                    self.shares.change(count(&self.owned), 0);
                    return Ok(());
                }
            }
        }
    }

    async fn beat(&self, tells: bool) -> Result<ConsumerGroupHeartbeatResponse, BenchError> {
        let mut request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_member_id(text(&self.id))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(-1)
            .with_topic_partitions(tells.then(|| self.owned.clone()));
        if self.epoch == 0 {
            let topics: Vec<TopicName> = vec![topic_name(&self.topic)];
            request = request.with_rebalance_timeout_ms(300_000).with_subscribed_topic_names(Some(topics));
        }
        let version = self.connection.version_of::<ConsumerGroupHeartbeatRequest>(i16::MAX)?;
        let answer = self.connection.send(&request, version).await?;
        let message = answer.error_message.as_deref();
        ServerError::check(answer.error_code, message).map_err(|error| BenchError::Refused {
            what: format!("member {} of group {}", self.id, self.group),
            error,
        })?;
        Ok(answer)
    }
}
