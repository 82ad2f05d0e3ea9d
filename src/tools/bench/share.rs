//! `ottla bench share`: the members of a share group (KIP-932) read and accept the records of a topic.

use clap::Args;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kafka_protocol::messages::{GroupId, ShareFetchRequest, ShareGroupHeartbeatRequest};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::load::joined;
use super::process::Watch;
use super::report::{Flow, Report};
use super::{BenchError, Target, cluster};
use crate::client::admin::{text, topic_name};
use crate::client::offsets::{EARLIEST, LATEST};
use crate::client::{Client, Connection, ServerError, To};

/// The maximum time until a member has partitions.
const ASSIGNED_WITHIN: Duration = Duration::from_secs(60);
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// The version of the requests. Later ones add what is not needed here.
const VERSION: i16 = 1;
/// `AcknowledgeType`
const ACCEPT: i8 = 1;
/// `ConfigResource.Type`
const GROUP: i8 = 32;

#[derive(Args, Debug)]
pub struct Share {
    #[command(flatten)]
    pub target: Target,
    /// The topic. It must have records (`ottla bench load`) and one partition.
    #[arg(long, default_value = "bench")]
    topic: String,
    #[arg(long, default_value_t = 10)]
    members: usize,
    /// The maximum number of records in an answer, as `max.poll.records` of Kafka's consumer.
    #[arg(long, default_value_t = 500)]
    records: i32,
    /// How long to measure, in seconds. Ends earlier when all records are read.
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
}

impl Share {
    pub(super) async fn run(&self) -> Result<Report, BenchError> {
        let client = self.target.client()?;
        let leaders = cluster::leaders(&client, &self.topic).await?;
        let Some((leader, partitions)) = leaders.first_key_value().filter(|_| leaders.len() == 1) else {
            return Err(BenchError::Wrong(format!("topic {} must have one partition", self.topic)));
        };
        let ends = [EARLIEST, LATEST].map(|at| cluster::offsets(&client, *leader, &self.topic, partitions, at));
        let [first, end] = ends;
        let sum = |offsets: std::collections::BTreeMap<i32, i64>| offsets.values().sum::<i64>();
        let total = u64::try_from(sum(end.await?) - sum(first.await?)).unwrap_or(0);
        let group = format!("{}-{}", self.topic, Uuid::new_v4());
        cluster::await_coordinator(&client, &group).await?;
        read_from_start(&client, &group).await?;
        let accepted = Arc::new(AtomicU64::new(0));
        let mut members = Vec::new();
        for _ in 0..self.members {
            let id = Uuid::new_v4().to_string();
            let client = self.target.client()?;
            members.push(Member {
                coordinator: client.connection(&To::Group(group.clone())).await?,
                leader: client.connection(&To::Broker(*leader)).await?,
                group: group.clone(),
                id,
                epoch: 0,
                session: 0,
                topic_id: Uuid::nil(),
            });
        }
        for member in &mut members {
            member.join(&self.topic).await?;
        }
        let watch = Watch::start(self.target.broker_pid)?;
        let begun = Instant::now();
        let until = begun + Duration::from_secs_f64(self.seconds.max(0.0));
        let mut tasks = JoinSet::new();
        for mut member in members {
            let (accepted, records) = (Arc::clone(&accepted), self.records);
            tasks.spawn(async move {
                let mut taken = Vec::new();
                while Instant::now() < until && accepted.load(Ordering::Relaxed) < total {
                    let count: i64 = taken.iter().map(|(first, last): &(i64, i64)| last - first + 1).sum();
                    taken = member.fetch(&taken, records).await?;
                    accepted.fetch_add(u64::try_from(count).unwrap_or(0), Ordering::Relaxed);
                }
                Ok(())
            });
        }
        while let Some(done) = tasks.join_next().await {
            joined(done)?;
        }
        let seconds = begun.elapsed().as_secs_f64();
        let (broker, generator) = watch.stop()?;
        Ok(Report {
            workload: "share",
            seconds,
            consumed: Some(Flow::new(accepted.load(Ordering::Relaxed), 0, seconds, None)),
            broker,
            generator: Some(generator),
            ..Report::default()
        })
    }
}

/// Sets `share.auto.offset.reset` of the group.
async fn read_from_start(client: &Client, group: &str) -> Result<(), BenchError> {
    let config =
        AlterableConfig::default().with_name(text("share.auto.offset.reset")).with_value(Some(text("earliest")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP)
        .with_resource_name(text(group))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let answer = client.send(&To::Any, &request).await?;
    for response in answer.responses {
        BenchError::check(response.error_code, || format!("the configuration of group {group}"))?;
    }
    Ok(())
}

struct Member {
    coordinator: Arc<Connection>,
    leader: Arc<Connection>,
    group: String,
    id: String,
    epoch: i32,
    session: i32,
    topic_id: Uuid,
}

impl Member {
    /// Returns when the member has partitions.
    async fn join(&mut self, topic: &str) -> Result<(), BenchError> {
        let begun = Instant::now();
        while self.topic_id.is_nil() {
            let topics = (self.epoch == 0).then(|| vec![topic_name(topic)]);
            let request = ShareGroupHeartbeatRequest::default()
                .with_group_id(GroupId(text(&self.group)))
                .with_member_id(text(&self.id))
                .with_member_epoch(self.epoch)
                .with_subscribed_topic_names(topics);
            let answer = self.coordinator.send(&request, VERSION).await?;
            BenchError::check(answer.error_code, || format!("member {} of group {}", self.id, self.group))?;
            self.epoch = answer.member_epoch;
            match answer.assignment.iter().flat_map(|given| &given.topic_partitions).next() {
                Some(given) => self.topic_id = given.topic_id,
                None if begun.elapsed() > ASSIGNED_WITHIN => {
                    return Err(BenchError::Wrong(format!("group {} assigns no partitions", self.group)));
                }
                None => tokio::time::sleep(ASK_AGAIN).await,
            }
        }
        Ok(())
    }

    /// Accepts what the last fetch brought, and takes more. Returns the first and last offsets.
    async fn fetch(&mut self, taken: &[(i64, i64)], records: i32) -> Result<Vec<(i64, i64)>, BenchError> {
        let accept = |(first, last): &(i64, i64)| {
            AcknowledgementBatch::default()
                .with_first_offset(*first)
                .with_last_offset(*last)
                .with_acknowledge_types(vec![ACCEPT])
        };
        let partition = FetchPartition::default().with_acknowledgement_batches(taken.iter().map(accept).collect());
        let topic = FetchTopic::default().with_topic_id(self.topic_id).with_partitions(vec![partition]);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text(&self.group))))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(self.session)
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_max_bytes(50 << 20)
            .with_max_records(records)
            .with_batch_size(records)
            .with_topics(vec![topic]);
        let answer = self.leader.send(&request, VERSION).await?;
        let what = || format!("a fetch of group {}", self.group);
        BenchError::check(answer.error_code, what)?;
        self.session += 1;
        let mut acquired = Vec::new();
        for partition in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            for code in [partition.error_code, partition.acknowledge_error_code] {
                ServerError::check(code, None).map_err(|error| BenchError::Refused { what: what(), error })?;
            }
            acquired.extend(partition.acquired_records.iter().map(|run| (run.first_offset, run.last_offset)));
        }
        Ok(acquired)
    }
}
