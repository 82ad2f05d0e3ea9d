//! What the leader of `_schemas` does: it gives the committed records to all nodes, and it is the only writer.
//!
//! It decides one change at a time, on a state that has its whole log, and appends in the same leader epoch. So no two
//! decisions start from the same state, and no id is given twice.

use bytes::Bytes;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use serde_json::Value;
use std::sync::Arc;
use tokio::time::timeout;
use tracing::{info, warn};

use super::error::{RegistryError, Result, code};
use super::message::{Chunk, Position};
use super::rules::{Change, Decision};
use super::state::State;
use super::{SchemaRegistry, WORK_PATIENCE, ids};
use crate::cluster::decide;
use crate::cluster::metadata::record::{ConfigResource, Record};
use crate::coordinator::log::{AppendError, Batch, CoordinatorLog, LoadError};
use crate::coordinator::records::{CoordinatorRecord, batch_size_bound_bytes, encode_batch};
use crate::peers::leader::Caller;
use crate::protocol::compression::Compression;
use crate::protocol::record_batch::Batches;
use crate::replica::Partition;
use crate::store::Health;
use crate::types::LeaderEpoch;
use crate::types::blocking::may_block;
use crate::types::topic_name::SCHEMAS_TOPIC;

/// Kafka's code for a topic in IncrementalAlterConfigs.
const TOPIC_RESOURCE: i8 = 2;

/// The partition, while this node leads it.
pub struct Led {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
}

pub struct SoftDeletion {
    subject: String,
    /// Where its record goes.
    position: Position,
}

impl Led {
    /// Whether a node at this position has all committed records.
    pub fn ends_at(&self, position: Position) -> bool {
        (position.topic_id, position.leader_epoch) == (self.partition.id().topic_id, self.epoch)
            && !self.partition.has_old_high_watermark()
            && position.offset == self.partition.high_watermark()
    }

    /// Whether this log has the records before the position. After an unclean election it may have others.
    fn contains(&self, position: Position) -> bool {
        let log = self.partition.log();
        position.topic_id == self.partition.id().topic_id
            && position.offset <= log.end_offset()
            && (position.leader_epoch == self.epoch
                || matches!(log.diverging_epoch(position.batch_epoch, position.offset), Ok(None)))
    }
}

impl SchemaRegistry {
    pub(super) fn led(&self) -> Result<Led> {
        let cluster = &self.brokers.cluster;
        let partition = cluster.image().topic_id(SCHEMAS_TOPIC).and_then(|id| self.log.replicas.partition(id, 0));
        let partition = partition.ok_or_else(|| RegistryError::no_leader("it does not have the partition yet"))?;
        let leadership = partition.check_leader(-1).map_err(RegistryError::no_leader)?;
        // Another broker may lead by now, and have newer schemas.
        if leadership.replicas > 1 && cluster.lease().is_over() {
            return Err(RegistryError::no_leader("it has lost contact with the quorum"));
        }
        Ok(Led { partition, epoch: leadership.leader_epoch })
    }

    /// For reads. A write proves by its commit that this node leads.
    pub(super) fn surely_led(&self) -> Result<Led> {
        let led = self.led()?;
        led.partition.check_no_successor(led.epoch).map_err(|_| RegistryError::leader_in_doubt())?;
        Ok(led)
    }

    /// The subject of the soft deletion that this node has appended at the position. Call it before [`Led::ends_at`]:
    /// in between, the deletion may commit and the next change may take its place here.
    pub(super) fn being_deleted(&self, led: &Led, position: Position) -> Option<String> {
        let subject = self.last_deletion.lock().as_ref().filter(|last| last.position == position)?.subject.clone();
        let is_appended = led.partition.log().next_offset() > position.offset;
        is_appended.then_some(subject)
    }

    pub(super) async fn read_as_leader(&self, from: Position) -> Result<(Chunk, Bytes)> {
        let led = self.surely_led()?;
        let being_deleted = self.being_deleted(&led, from);
        if led.ends_at(from) {
            let chunk = Chunk { starts_over: false, next: from, is_last: true, lost_records: 0, being_deleted };
            return Ok((chunk, Bytes::new()));
        }
        let topic_id = led.partition.id().topic_id;
        if from.topic_id == topic_id && from.leader_epoch > led.epoch {
            return Err(RegistryError::no_leader("another broker leads by now"));
        }
        let starts_over = !led.contains(from);
        let from = if starts_over { Position::default() } else { from };
        let (from_offset, committed) =
            (from.offset.max(led.partition.log().start_offset()), led.partition.high_watermark());
        let loaded = timeout(WORK_PATIENCE, self.log.load(0, led.epoch, from_offset)).await;
        let loaded = loaded.map_err(|_| timed_out())?.map_err(|error| match error {
            LoadError::NotLeader { .. } | LoadError::Damaged(_) => RegistryError::no_leader(error),
            LoadError::Storage(_) => RegistryError::store(error),
        })?;
        let batches = Bytes::from(loaded.batches.concat());
        let last = Batches::new(&batches).last().transpose().map_err(RegistryError::store)?.map(|batch| batch.header);
        let read_to = last.map_or(from_offset, |header| header.last_offset() + 1);
        let offset = loaded.next_offset.unwrap_or(committed.max(read_to));
        let batch_epoch = last.map_or(from.batch_epoch, |header| header.leader_epoch);
        let intact_records =
            || Batches::new(&batches).flatten().map(|batch| i64::from(batch.header.record_count)).sum::<i64>();
        let lost_records = loaded.lost_below.map_or(0, |end_offset| end_offset - from_offset - intact_records());
        let lost_records = i32::try_from(lost_records.max(0)).unwrap_or(0);
        let next = Position { topic_id, offset, batch_epoch, leader_epoch: led.epoch };
        let is_last = loaded.next_offset.is_none();
        // The load has waited until all earlier records were committed.
        Ok((Chunk { starts_over, next, is_last, lost_records, being_deleted: None }, batches))
    }

    /// May be dropped at any time: the next change waits for what this one has appended.
    pub(super) async fn change_as_leader(self: &Arc<Self>, change: Arc<Change>) -> Result<Value> {
        timeout(WORK_PATIENCE, self.decide_and_append(change)).await.map_err(|_| timed_out())?
    }

    async fn decide_and_append(self: &Arc<Self>, change: Arc<Change>) -> Result<Value> {
        let mut last_search = self.writer.lock().await;
        let led = self.led()?;
        led.partition.all_committed().await.map_err(RegistryError::no_leader)?;
        self.catch_up().await?;
        self.check_clock_again(&change).await;
        let deleted_subject = change.soft_deleted_subject().map(str::to_owned);
        let decided = self.work(move |rules| {
            let decision = rules.decide(&change)?;
            Ok((ids::changed_by(&decision, rules.state), decision, rules.state.clone()))
        });
        let (used_ids, Decision { records, answer, .. }, state) = decided.await?;
        let position = state.position;
        if records.is_empty() {
            return Ok(answer);
        }
        self.check_no_other_registry(&mut last_search, position).await?;
        let records = may_block(|| self.after_corrections(&state, records));
        let batches = self.batches(&records)?;
        let own_configs = self.brokers.cluster.image().configs(&ConfigResource::topic(SCHEMAS_TOPIC)).cloned();
        if !own_configs.as_deref().is_some_and(decide::schemas::is_only_compacted) {
            self.stop_retention().await?;
        }
        // The log would take the records, into the space that it keeps for groups and transactions.
        if matches!(led.partition.log().place().store.health(), Health::LowSpace { .. }) {
            return Err(RegistryError::store("the disk of its leader is full. Delete topics or add space"));
        }
        for used in used_ids {
            self.reserve(used).await?;
            // The wait may have been long enough for the topic to be created anew, with the same leader epoch.
            if self.led()?.partition.id().topic_id != position.topic_id {
                return Err(RegistryError::no_leader("the topic was deleted"));
            }
        }
        if !led.ends_at(position) || led.partition.log().next_offset() != position.offset {
            return Err(RegistryError::no_leader("another program writes to the topic"));
        }

        *self.last_deletion.lock() = deleted_subject.map(|subject| SoftDeletion { subject, position });
        for bytes in batches {
            // Records with this id may outlast a power failure of all replicas, and nobody could read them.
            let batch = Batch { bytes, may_be_lost: false, must_sync: true, ends: None };
            let appended = self.log.append(0, led.epoch, batch).await;
            appended.map_err(|error| match error {
                AppendError::NotLeader { .. } | AppendError::UnknownPartition { .. } => RegistryError::no_leader(error),
                _ => RegistryError::store(error),
            })?;
        }

        if let Some(search) = last_search.as_mut() {
            search.note_own_records(records.len());
        }
        Ok(answer)
    }

    /// Corrections go only with a change, because until then another program may still fill the topic.
    fn after_corrections(&self, state: &State, records: Vec<CoordinatorRecord>) -> Vec<CoordinatorRecord> {
        let corrections = state.corrections(self.brokers.cluster.image().format_version());
        if let Err(error) = self.batches(&corrections) {
            warn!(%error, "cannot overwrite the outdated records of another registry, so compaction may bring them back");
            return records;
        }

        [corrections, records].concat()
    }

    /// One batch, unless thousands of versions are deleted.
    fn batches(&self, mut records: &[CoordinatorRecord]) -> Result<Vec<Bytes>> {
        let (max_bytes, mut batches) = (self.log.max_batch_bytes(), Vec::new());
        while !records.is_empty() {
            let mut bytes = batch_size_bound_bytes(0);
            let fitting = records.iter().take_while(|record| {
                bytes += record.size_bound_bytes();
                bytes <= max_bytes
            });
            let (batch, rest) = records.split_at(fitting.count());
            if batch.is_empty() {
                let message = format!(
                    "The schema is too large: its record has {bytes} bytes, but max.message.bytes of the topic _schemas \
                     is {max_bytes}"
                );
                return Err(RegistryError::new(code::TOO_LARGE, message));
            }
            batches.push(
                encode_batch(batch, None, self.clock.wall_ms(), Compression::None).map_err(RegistryError::store)?,
            );
            records = rest;
        }
        Ok(batches)
    }

    /// Somebody else has created the topic, with a policy by which Kafka or an older node would delete schemas.
    async fn stop_retention(&self) -> Result<()> {
        let (key, value) = ("cleanup.policy", "compact");
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(SCHEMAS_TOPIC.into())
            .with_configs(vec![AlterableConfig::default().with_name(key.into()).with_value(Some(value.into()))]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let is_set = match self.log.quorum_leader.ask(&request, 1, Caller::NODE).await {
            Some(answer) => answer.responses.iter().all(|response| response.error_code == 0),
            None => {
                let proposed = self.brokers.cluster.propose(move |image| {
                    let resource = ConfigResource::topic(SCHEMAS_TOPIC);
                    let record = Record::ConfigChanged { resource, key: key.into(), value: Some(value.into()) };
                    let mut decision = decide::Decision::unchanged(());
                    decision.records.extend(image.topic(SCHEMAS_TOPIC).map(|_| record));
                    decision
                });
                proposed.await.is_ok()
            }
        };
        if !is_set {
            return Err(RegistryError::store("retention would delete its schemas. Set its cleanup.policy to compact"));
        }
        info!("set cleanup.policy=compact for the topic _schemas, so that retention deletes no schema");
        Ok(())
    }
}

fn timed_out() -> RegistryError {
    let message = "The leader of the topic _schemas waits for its disk, its replicas, the metadata quorum or other \
        changes. A change may still take effect. Try again";
    RegistryError::new(code::TIMEOUT, message)
}
