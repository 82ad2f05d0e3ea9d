//! Looks up which records the running cluster has.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::SalvageError;
use super::records::{self, Record};
use crate::client::admin::{self, TOPIC_RESOURCE, topic_name};
use crate::client::offsets::{self, EARLIEST, LATEST, Partition};
use crate::client::{Client, ClientError, ServerError, To};
use crate::protocol::record_batch::Batches;

/// Later versions use topic ids.
const FETCH_VERSION: i16 = 12;
const FETCH_BYTES: i32 = 1024 * 1024;
const FETCH_WAIT_MS: i32 = 500;
const READ_COMMITTED: i8 = 1;
const RETRY_AFTER: Duration = Duration::from_millis(100);

pub(super) async fn is_compacted(client: &Client, topic: &str) -> Result<bool, ClientError> {
    let described = admin::describe_configs(client, TOPIC_RESOURCE, &[topic.to_owned()], false).await?;
    let policy = described.iter().flatten().find(|entry| entry.name.as_str() == "cleanup.policy");
    Ok(policy.and_then(|entry| entry.value.as_deref()).is_some_and(|policy| policy.contains("compact")))
}

pub(super) enum Presence {
    Present,
    Missing,
    /// Nothing tells whether the cluster had this record, or another one in its place.
    BelowLogStart,
}

pub(super) struct LivePartition<'a> {
    client: &'a Client,
    partition: Partition,
    offsets: Range<i64>,
    /// The committed records of the last fetch. A restored cluster may have aborted what its original had committed.
    fetched: BTreeSet<Record>,
    fetched_end: i64,
}

impl<'a> LivePartition<'a> {
    /// `None` if the topic has no such partition.
    pub async fn open(client: &'a Client, topic: &str, index: i32) -> Result<Option<Self>, SalvageError> {
        let partition = (topic.to_owned(), index);
        let mut this = Self { client, partition, offsets: 0..0, fetched: BTreeSet::new(), fetched_end: 0 };
        if this.leader().await.is_err_and(|error| error.server_code() == Some(ResponseError::UnknownTopicOrPartition)) {
            return Ok(None);
        }

        this.offsets = this.list_offset(EARLIEST).await?..this.list_offset(LATEST).await?;
        Ok(Some(this))
    }

    pub fn end_offset(&self) -> i64 {
        self.offsets.end
    }

    /// Ask in the order of the offsets.
    pub async fn look_up(&mut self, record: &Record) -> Result<Presence, SalvageError> {
        let offset = record.offset;
        let mut deadline = None;
        while self.offsets.contains(&offset) && offset >= self.fetched_end {
            let why = match self.fetch(offset).await {
                Ok(data) => {
                    self.take(data)?;
                    if offset < self.fetched_end {
                        break;
                    }
                    "the broker sends no records. If a transaction is open there, end it with `ottla transactions`"
                        .to_owned()
                }
                Err(error) if error.server_code() == Some(ResponseError::OffsetOutOfRange) => {
                    self.offsets.start = self.list_offset(EARLIEST).await?;
                    error.to_string()
                }
                Err(error) if error.is_transient() || error.server_code().is_some_and(|code| code.is_retriable()) => {
                    self.client.forget_view();
                    error.to_string()
                }
                Err(error) => return Err(self.unreadable(offset, error.to_string())),
            };

            if Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + self.client.api_timeout()) {
                return Err(self.unreadable(offset, why));
            }
            sleep(RETRY_AFTER).await;
        }

        if offset < self.offsets.start {
            return Ok(Presence::BelowLogStart);
        }
        Ok(if self.fetched.contains(record) { Presence::Present } else { Presence::Missing })
    }

    fn take(&mut self, data: PartitionData) -> Result<(), SalvageError> {
        let aborted = data.aborted_transactions.iter().flatten();
        let mut aborted = aborted.map(|one| (one.producer_id.0, one.first_offset)).collect();

        self.fetched.clear();
        // An answer may end with a part of a batch.
        for batch in Batches::new(&data.records.unwrap_or_default()).map_while(Result::ok) {
            records::add_committed(&mut self.fetched, &batch, &mut aborted)?;
            self.fetched_end = batch.header.last_offset().saturating_add(1);
        }
        Ok(())
    }

    async fn fetch(&self, offset: i64) -> Result<PartitionData, ClientError> {
        let (topic, index) = &self.partition;
        let partition = FetchPartition::default()
            .with_partition(*index)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(FETCH_BYTES);
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(FETCH_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES)
            .with_isolation_level(READ_COMMITTED)
            .with_topics(vec![FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition])]);

        let connection = self.client.connection(&To::Broker(self.leader().await?)).await?;
        let answer = connection.send(&request, connection.version_of::<FetchRequest>(FETCH_VERSION)?).await?;
        ServerError::check(answer.error_code, None)?;
        let data = answer.responses.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
        ServerError::check(data.error_code, None)?;
        Ok(data)
    }

    async fn leader(&self) -> Result<i32, ClientError> {
        let mut leaders = admin::leaders(self.client, &[self.partition.clone()].into()).await?;
        Ok(leaders.remove(&self.partition).ok_or_else(|| ServerError::new(ResponseError::LeaderNotAvailable))??)
    }

    async fn list_offset(&self, timestamp: i64) -> Result<i64, SalvageError> {
        let mut found = offsets::list(self.client, &[self.partition.clone()].into(), timestamp).await?;
        let no_leader = || Err(ServerError::new(ResponseError::LeaderNotAvailable).into());
        let offset = found.remove(&self.partition).unwrap_or_else(no_leader);
        offset.map_err(|error| self.unreadable(self.fetched_end, error.to_string()))
    }

    fn unreadable(&self, offset: i64, why: String) -> SalvageError {
        let (topic, partition) = self.partition.clone();
        SalvageError::Unreadable { topic, partition, offset, why }
    }
}
