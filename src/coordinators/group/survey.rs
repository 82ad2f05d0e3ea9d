//! An overview of all groups (states, members, committed offsets), for metrics and the page `/lag`.

use kafka_protocol::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

use super::GroupCoordinator;
use super::kinds::{GroupKind, GroupState};
use super::shard::GroupShard;
use crate::cluster::MetadataImage;

/// Maximum time per partition. A scrape must not wait for a coordinator that is stuck.
const PATIENCE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedAt {
    pub partition: i32,
    pub offset: i64,
    /// Records after the offset that are done, too. Only share groups have them.
    pub finished: i64,
    /// Milliseconds since 1970. Unknown for share groups.
    pub commit_timestamp_ms: Option<i64>,
}

impl CommittedAt {
    /// Where the group goes on in a log with these ends, without the records that it has finished later. Clients can commit any offset: one
    /// whose records were deleted, or one that no log can have.
    pub fn done(&self, start_offset: i64, end_offset: i64) -> i64 {
        self.offset.saturating_add(self.finished).max(start_offset).min(end_offset).max(0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurveyedGroup {
    pub group_id: Arc<str>,
    pub kind: GroupKind,
    pub state: GroupState,
    /// Empty for groups that never had members.
    pub protocol_type: Arc<str>,
    pub members: usize,
    /// By topic.
    pub offsets: Vec<(Arc<str>, Vec<CommittedAt>)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// Sorted by id.
    pub groups: Vec<SurveyedGroup>,
    /// Partitions of `__consumer_offsets` without an answer: their groups are being loaded, or the coordinator is
    /// stuck.
    pub missing_partitions: Vec<i32>,
}

impl GroupShard {
    pub(super) fn survey(&self, image: &MetadataImage) -> Vec<SurveyedGroup> {
        // As for OffsetFetch, the offset of a deleted topic says nothing about a new one with its name.
        let is_of_other = |topic: &str, id: &Uuid| !id.is_nil() && image.topic_id(topic).is_some_and(|now| now != *id);
        self.each_group()
            .filter(|(group, _)| !self.is_loss_mark(group.id()))
            .map(|(group, offsets)| SurveyedGroup {
                group_id: group.id().clone(),
                kind: group.kind(),
                state: group.state(),
                protocol_type: group.protocol_type(),
                members: group.member_count(),
                offsets: offsets
                    .into_iter()
                    .flatten()
                    .map(|(topic, partitions)| {
                        let own = partitions.iter().filter(|(_, entry)| !is_of_other(topic, &entry.value.topic_id));
                        let committed = own.map(|(partition, entry)| CommittedAt {
                            partition: *partition,
                            offset: entry.value.offset,
                            finished: 0,
                            commit_timestamp_ms: Some(entry.value.commit_timestamp_ms),
                        });
                        (topic.clone(), committed.collect())
                    })
                    .collect(),
            })
            .collect()
    }
}

impl GroupCoordinator {
    /// All groups of this broker.
    pub async fn survey(&self) -> Survey {
        let mut survey = Survey::default();
        for partition in self.runtime.partitions() {
            let image = Arc::clone(&self.environment.topics().image);
            match tokio::time::timeout(PATIENCE, self.read(partition, move |shard| shard.survey(&image))).await {
                Ok(Ok(groups)) => survey.groups.extend(groups),
                // Another broker has become the leader meanwhile.
                Ok(Err(ResponseError::NotCoordinator)) if !self.runtime.partitions().contains(&partition) => {}
                Ok(Err(_)) | Err(_) => survey.missing_partitions.push(partition),
            }
        }
        survey.groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
        survey
    }
}
