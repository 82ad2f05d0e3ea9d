//! What the registries of two nodes ask each other.
//!
//! Question and answer travel in a tagged field of DescribeCluster, which an older node ignores (KIP-482). Both are
//! JSON, so the names must stay. After an answer's JSON come a line break and any record batches.

use bytes::Bytes;
use kafka_protocol::messages::DescribeClusterRequest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use uuid::Uuid;

use super::SchemaRegistry;
use super::error::{RegistryError, Result, code};
use super::rules::Change;
use crate::types::{BrokerId, LeaderEpoch};

/// Far above Kafka's tags, and below those of `protocol::newer`.
pub const TAG: i32 = 20_010;

/// How far a node has read `_schemas`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Nil if there is no topic.
    pub topic_id: Uuid,
    /// The next one to read.
    pub offset: i64,
    /// Of the last batch.
    pub batch_epoch: LeaderEpoch,
    /// Of the last leader that has found these records in its log.
    pub leader_epoch: LeaderEpoch,
}

#[derive(Serialize, Deserialize)]
pub enum Question {
    /// To the leader. The answer is a [`Chunk`].
    Read(Position),
    /// To the leader.
    Change(Arc<Change>),
    /// To a group coordinator. The answer is the group of another registry, or null.
    OtherRegistry,
    /// To the leader of these partitions. The answer is a boolean.
    AreEmpty(Vec<i32>),
}

/// Describes the committed batches that come with it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Chunk {
    /// The leader's log is not the one that the asker has read. The batches are from its start.
    pub starts_over: bool,
    pub next: Position,
    pub is_last: bool,
    /// Records that are damaged on all replicas.
    pub lost_records: i32,
}

impl SchemaRegistry {
    /// Answers another node. The caller has checked that it is one.
    pub async fn answer(self: &Arc<Self>, question: &[u8]) -> Bytes {
        let (answer, batches) = match self.answer_parts(question).await {
            Ok((answer, batches)) => (Ok(answer), batches),
            Err(error) => (Err(error), Bytes::new()),
        };
        [json!(answer).to_string().as_bytes(), b"\n", &batches].concat().into()
    }

    async fn answer_parts(self: &Arc<Self>, question: &[u8]) -> Result<(Value, Bytes)> {
        let question = serde_json::from_slice(question).map_err(|_| too_old(self.brokers.own_id))?;
        match question {
            Question::Read(from) => self.read_as_leader(from).await.map(|(chunk, batches)| (json!(chunk), batches)),
            Question::Change(change) => Ok((self.change_as_leader(change).await?, Bytes::new())),
            Question::AreEmpty(partitions) => Ok((json!(self.are_empty_here(&partitions)?), Bytes::new())),
            Question::OtherRegistry => Ok((json!(self.other_registry_here().await?), Bytes::new())),
        }
    }

    /// `None` if the broker's version has no registry.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        broker: BrokerId,
        question: &Question,
    ) -> Result<Option<(T, Bytes)>> {
        let request =
            DescribeClusterRequest::default().with_unknown_tagged_field(TAG, json!(question).to_string().into());
        let response = self.brokers.send_alone(broker, &request).await.map_err(|error| unanswered(broker, error))?;
        if response.error_code != 0 {
            return Err(unanswered(broker, response.error_message.as_deref().unwrap_or("it refuses")));
        }
        let Some(mut head) = response.unknown_tagged_fields.get(&TAG).cloned() else { return Ok(None) };
        let batches = head.split_off(memchr::memchr(b'\n', &head).map_or(head.len(), |end| end + 1));
        let answer: Result<T> = serde_json::from_slice(&head).map_err(|error| unanswered(broker, error))?;
        Ok(Some((answer?, batches)))
    }

    pub(super) async fn ask_leader<T: DeserializeOwned>(
        &self,
        leader: BrokerId,
        question: &Question,
    ) -> Result<(T, Bytes)> {
        tokio::select! {
            answer = self.ask(leader, question) => answer?.ok_or_else(|| too_old(leader)),
            // A paused process keeps its connections, but does not answer.
            () = self.replaced(leader) => Err(RegistryError::no_leader(format!("broker {leader} leads no more"))),
        }
    }

    async fn replaced(&self, leader: BrokerId) {
        loop {
            let offset = self.brokers.cluster.image().offset();
            if self.leader() != Ok(Some(leader)) {
                return;
            }
            self.brokers.cluster.wait_applied(offset + 1).await;
            tokio::time::sleep(super::RETRY_PAUSE).await;
        }
    }
}

pub fn unanswered(broker: BrokerId, why: impl std::fmt::Display) -> RegistryError {
    RegistryError::new(code::FORWARDING, format!("The registry got no answer from broker {broker}: {why}"))
}

fn too_old(leader: BrokerId) -> RegistryError {
    RegistryError::store(format!("its leader, broker {leader}, runs an older version of Ottla. Upgrade that broker"))
}
