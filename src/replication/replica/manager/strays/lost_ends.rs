//! A stray stays if the leader's log lacks the last record that the stray knows as committed. The leader's machine may
//! have gone back to a snapshot, for which the metadata note no rewind.

use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tracing::debug;

use super::{Found, ReplicaManager};
use crate::cluster::metadata::image::MetadataImage;
use crate::log::LogError;
use crate::log::epochs::Epochs;
use crate::replica::rows::{LEADER_LACKS_END, row};
use crate::store::StateKind;
use crate::types::LeaderEpoch;

impl ReplicaManager {
    pub(super) async fn has_leader_same_end(&self, image: &MetadataImage, found: &Found) -> bool {
        let id = found.row.id;
        let (Some(brokers), Some(topic)) = (self.brokers.get(), image.topic_name(&id.topic_id)) else { return true };
        let Some(state) = image.partition(&id) else { return true };
        let config = (self.options.resolve_config)(image, topic);
        // A replica that was handed over has been in sync until now.
        if config.unclean_leader_election_enable || self.checks(&id).is_some_and(|checks| checks.is_handed_over()) {
            return true;
        }
        let (epoch, end_offset) = match self.committed_end(found) {
            Ok(Some(end)) => end,
            Ok(None) => return true,
            Err(error) => {
                debug!(partition = %id, %error, "a former replica stays until it can be read");
                return false;
            }
        };

        let question = OffsetForLeaderPartition::default()
            .with_partition(id.partition)
            .with_current_leader_epoch(-1)
            .with_leader_epoch(epoch);
        let name = TopicName(StrBytes::from_string(topic.to_string()));
        let topic = OffsetForLeaderTopic::default().with_topic(name).with_partitions(vec![question]);
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        let response = brokers.send_alone(state.leader, &request).await;

        let mut answers = response.iter().flat_map(|response| &response.topics).flat_map(|topic| &topic.partitions);
        let Some(answer) = answers.next().filter(|answer| answer.error_code == 0) else {
            debug!(partition = %id, "a former replica stays until the leader tells where its epoch ends");
            return false;
        };
        // A log without epochs answers -1. The copy of a compacted log lacks the epochs that have no record left.
        let was_lost = self.checks(&id).is_some_and(|checks| checks.has_lost_end);
        let is_lost = match (0..epoch).contains(&answer.leader_epoch) {
            true => was_lost || !config.cleanup_compact,
            false => (0..end_offset).contains(&answer.end_offset),
        };
        self.change_checks(&id, |checks| checks.has_lost_end = is_lost);
        if is_lost != was_lost {
            // After a change to `compact`, a later start could not find it again.
            let mark = row(LEADER_LACKS_END, is_lost.then_some(1));
            self.store_marks(found, vec![mark], "cannot note whether the leader lacks a former replica's end");
        }
        if is_lost {
            self.report_missed_rewind(image, &id);
        }
        !is_lost
    }

    /// The epoch of the last record that the stray knows as committed, and its end. May block for an index read.
    fn committed_end(&self, found: &Found) -> Result<Option<(LeaderEpoch, i64)>, LogError> {
        let (high_watermark, epochs) = match (&found.suspended, self.options.stores.get(found.store)) {
            (Some(partition), _) => (Some(partition.high_watermark()), Some(partition.log().epochs()?)),
            (None, Some(store)) => {
                let epochs = Epochs::from_rows(&store.state(found.row.local_id, StateKind::LeaderEpoch)?);
                (found.offsets.high_watermark, epochs)
            }
            (None, None) => return Ok(None),
        };

        let end_offset = high_watermark.unwrap_or(0).min(found.row.log_end_offset);
        let epoch = epochs.and_then(|epochs| epochs.epoch_at(end_offset - 1));
        Ok(epoch
            .filter(|epoch| *epoch >= 0 && end_offset > found.row.log_start_offset)
            .map(|epoch| (epoch, end_offset)))
    }
}
