//! What the registries of two nodes ask each other.
//!
//! Other versions read the JSON, so the names must stay. After an answer's JSON come a line break and any record batches.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use uuid::Uuid;

use super::SchemaRegistry;
use super::error::{RegistryError, Result, code};
use super::rules::Change;
use crate::client::calls::{AnsweredBy, Call, CallError, Encoded, Needs, Tag};
use crate::cluster::ApiError;
use crate::security::acl::Operation;
use crate::security::principal::Principal;
use crate::types::{BrokerId, LeaderEpoch};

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
    /// As `Change`, from a node without an authorizer.
    ChangeFor(Arc<Change>, UncheckedUser),
}

/// Who wants a change, and the rights that it takes. The leader checks them if it has an authorizer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UncheckedUser {
    pub principal: Principal,
    pub address: SocketAddr,
    /// Each with its subject or context.
    pub operations: Vec<(Operation, String)>,
}

impl Call for Question {
    const TAG: Tag = Tag::Registry;
    const NEEDS: Needs<Self> = Needs::Node;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Encoded;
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
    /// The subject of a soft deletion that follows `next` in the log, and is not committed. Older versions send none.
    #[serde(default)]
    pub being_deleted: Option<String>,
}

impl SchemaRegistry {
    /// Answers another node. The registry's own errors are part of the answer.
    pub async fn answer(
        self: &Arc<Self>,
        question: Question,
        check_rights: impl FnOnce(&UncheckedUser) -> Result<()>,
    ) -> std::result::Result<Encoded, ApiError> {
        let allowed = match &question {
            Question::ChangeFor(_, user) => check_rights(user),
            _ => Ok(()),
        };
        let parts = match allowed {
            Ok(()) => self.answer_parts(question).await,
            Err(error) => Err(error),
        };

        let (answer, batches) = match parts {
            Ok((answer, batches)) => (Ok(answer), batches),
            Err(error) => (Err(error), Bytes::new()),
        };
        Ok(Encoded([json!(answer).to_string().as_bytes(), b"\n", &batches].concat().into()))
    }

    async fn answer_parts(self: &Arc<Self>, question: Question) -> Result<(Value, Bytes)> {
        match question {
            Question::Read(from) => self.read_as_leader(from).await.map(|(chunk, batches)| (json!(chunk), batches)),
            Question::Change(change) | Question::ChangeFor(change, _) => {
                Ok((self.change_as_leader(change).await?, Bytes::new()))
            }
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
        let mut head = match self.brokers.call(broker, question).await {
            Ok(Encoded(answer)) => answer,
            Err(CallError::Unknown) => return Ok(None),
            Err(error) => return Err(unanswered(broker, error)),
        };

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
