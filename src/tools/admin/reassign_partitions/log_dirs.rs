//! Moves of replicas between the log directories of a broker: `log_dirs` in the file of `kafka-reassign-partitions` (KIP-113).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::{Fault, Mover, Partition, Terminal, name, s};
use crate::client::admin::{text, topic_name};
use crate::client::{Client, ServerError, To};

/// The pause before replicas that are not on their broker yet are tried again.
const PAUSE: Duration = Duration::from_millis(100);

/// A partition on a broker.
pub(super) type Replica = (i32, Partition);

/// The log directories that replicas should be in.
pub(super) type LogDirs = BTreeMap<Replica, String>;

fn replica_name((broker, partition): &Replica) -> String {
    format!("{}-{broker}", name(partition))
}

/// Where a replica is, and where it goes.
#[derive(Default)]
struct ReplicaDirs {
    current: Option<String>,
    future: Option<String>,
}

impl Mover<'_> {
    async fn replica_dirs(
        &self,
        replicas: impl Iterator<Item = &Replica>,
    ) -> Result<BTreeMap<Replica, ReplicaDirs>, Fault> {
        let brokers: BTreeSet<i32> = replicas.map(|(broker, _)| *broker).collect();
        let mut replica_dirs: BTreeMap<Replica, ReplicaDirs> = BTreeMap::new();
        for broker in brokers {
            let request = DescribeLogDirsRequest::default().with_topics(None);
            for folder in self.client.send(&To::Broker(broker), &request).await?.results {
                for topic in folder.topics {
                    for one in topic.partitions {
                        let partition = (topic.name.to_string(), one.partition_index);
                        let dirs = replica_dirs.entry((broker, partition)).or_default();
                        let log_dir = if one.is_future_key { &mut dirs.future } else { &mut dirs.current };
                        *log_dir = Some(folder.log_dir.to_string());
                    }
                }
            }
        }
        Ok(replica_dirs)
    }

    /// Shows how far the moves are. Returns whether one is still under way.
    pub(super) async fn verify_log_dirs(&mut self, wanted: &LogDirs) -> Result<bool, Fault> {
        let (mut replica_dirs, mut is_moving) = (self.replica_dirs(wanted.keys()).await?, false);
        if wanted.is_empty() {
            self.terminal.line("");
        }
        for (replica, target) in wanted {
            let (partition, broker, full_name) = (name(&replica.1), replica.0, replica_name(replica));
            let line = match replica_dirs.remove(replica).unwrap_or_default() {
                ReplicaDirs { current: None, .. } => format!(
                    "Partition {partition} is not found in any live log dir on broker {broker}. There is likely an offline log directory on the broker."
                ),
                ReplicaDirs { future: Some(future), .. } => {
                    is_moving = true;
                    match future == *target {
                        true => format!("Reassignment of replica {full_name} is still in progress."),
                        false => format!(
                            "Partition {partition} on broker {broker} is being moved to log dir {future} instead of {target}."
                        ),
                    }
                }
                ReplicaDirs { current: Some(current), .. } if current == *target => {
                    format!("Reassignment of replica {full_name} completed successfully.")
                }
                ReplicaDirs { current: Some(current), .. } => format!(
                    "Partition {partition} on broker {broker} is not being moved from log dir {current} to {target}."
                ),
            };
            self.terminal.line(line);
        }
        Ok(is_moving)
    }

    /// Sends replicas that move back to where they are. Returns whether there were any.
    pub(super) async fn cancel_moves(&mut self, wanted: &LogDirs, timeout: Duration) -> Result<bool, Fault> {
        let replica_dirs = self.replica_dirs(wanted.keys()).await?;
        let is_wanted = |replica: &Replica| wanted.contains_key(replica);
        let moving = replica_dirs.into_iter().filter(|(replica, dirs)| is_wanted(replica) && dirs.future.is_some());
        let back: LogDirs = moving.filter_map(|(replica, dirs)| Some((replica, dirs.current?))).collect();
        let is_any = !back.is_empty();
        start_moves(self.client, self.terminal, back, timeout).await?;
        Ok(is_any)
    }
}

/// Asks brokers to move replicas. A replica that is not on its broker yet is tried again until the time is over.
pub(super) async fn start_moves(
    client: &Client,
    terminal: &mut Terminal,
    mut waiting: LogDirs,
    timeout: Duration,
) -> Result<(), Fault> {
    let deadline = Instant::now() + timeout;
    while !waiting.is_empty() {
        let started = ask(client, &waiting).await?;
        for replica in &started {
            let (broker, partition) = replica;
            if let Some(log_dir) = waiting.remove(replica) {
                let partition = name(partition);
                terminal.line(format_args!(
                    "Successfully started moving log directory to {log_dir} for replica {partition} with broker {broker} "
                ));
            }
        }
        if waiting.is_empty() {
            break;
        }
        if Instant::now() >= deadline {
            let names: Vec<String> = waiting.keys().map(replica_name).collect();
            let message = "Timed out before log directory move";
            return Err(Fault::Terse(format!("{message}{} could be started for: {}", s(names.len()), names.join(","))));
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Returns the replicas whose brokers agree.
async fn ask(client: &Client, wanted: &LogDirs) -> Result<Vec<Replica>, Fault> {
    let brokers: BTreeSet<i32> = wanted.keys().map(|(broker, _)| *broker).collect();
    let mut agreed = Vec::new();
    for broker in brokers {
        let mut dirs: BTreeMap<&str, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
        for ((_, (topic, index)), log_dir) in wanted.iter().filter(|((id, _), _)| *id == broker) {
            dirs.entry(log_dir).or_default().entry(topic).or_default().push(*index);
        }
        let topic = |(name, partitions): (&str, Vec<i32>)| {
            AlterReplicaLogDirTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        };
        let dir = |(path, topics): (&str, BTreeMap<&str, Vec<i32>>)| {
            AlterReplicaLogDir::default().with_path(text(path)).with_topics(topics.into_iter().map(topic).collect())
        };
        let request = AlterReplicaLogDirsRequest::default().with_dirs(dirs.into_iter().map(dir).collect());
        for topic in client.send(&To::Broker(broker), &request).await?.results {
            for one in topic.partitions {
                let replica = (broker, (topic.topic_name.to_string(), one.partition_index));
                match ServerError::from_code(one.error_code, None) {
                    None => agreed.push(replica),
                    Some(_) if one.error_code == ResponseError::ReplicaNotAvailable.code() => {}
                    Some(_) => {
                        return Err(Fault::thrown(format!("Failed to alter dir for {}", replica_name(&replica))));
                    }
                }
            }
        }
    }
    Ok(agreed)
}
