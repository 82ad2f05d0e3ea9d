//! Sends the mender's Fetch to the other replicas of one partition.

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId as WireBrokerId, FetchRequest};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::timeout;
use tracing::debug;

use super::{ASKS_IF_CLEAN, ASKS_IF_COMPACTED, MENDER_ID};
use crate::cluster::MetadataImage;
use crate::replica::leaders::{LeaderConnection, Leaders};
use crate::types::{BrokerId, TopicIdPartition};

/// A replica that is silent for so long is not asked again.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

pub struct Connections<'a> {
    leaders: &'a dyn Leaders,
    id: TopicIdPartition,
    /// `None` on a node that is no broker. It cannot ask.
    own_epoch: Option<i64>,
    /// `None` for a replica that has not answered.
    known: HashMap<BrokerId, Option<Box<dyn LeaderConnection>>>,
}

impl<'a> Connections<'a> {
    pub fn new(leaders: &'a dyn Leaders, image: &MetadataImage, own_id: BrokerId, id: TopicIdPartition) -> Self {
        let replicas = image.partition(&id).into_iter().flat_map(|state| state.replicas.iter().copied());
        let known = replicas.filter(|replica| !image.is_active(*replica)).map(|replica| (replica, None)).collect();
        Self { leaders, id, own_epoch: image.broker(own_id).map(|own| own.epoch), known }
    }

    /// Whether a replica is clean up to this offset (`deleted_values.rs`). Ask before you read from it: it may drop its
    /// deleted values in between.
    pub async fn is_clean(&mut self, source: BrokerId, end_offset: i64) -> bool {
        self.confirms(source, ASKS_IF_CLEAN, end_offset).await
    }

    /// As [`Self::is_clean`], but the replica may be damaged.
    pub async fn is_compacted(&mut self, source: BrokerId, end_offset: i64) -> bool {
        self.confirms(source, ASKS_IF_COMPACTED, end_offset).await
    }

    async fn confirms(&mut self, source: BrokerId, question: i32, end_offset: i64) -> bool {
        let wanted = FetchPartition::default().with_fetch_offset(end_offset - 1).with_partition_max_bytes(question);
        self.fetch(source, wanted).await.is_some_and(|data| data.error_code == 0)
    }

    /// `None` if the replica does not answer.
    pub async fn fetch(&mut self, source: BrokerId, wanted: FetchPartition) -> Option<PartitionData> {
        let request = request(self.id, self.own_epoch?, wanted);
        let leaders = self.leaders;
        let known = match self.known.insert(source, None) {
            Some(None) => return None,
            known => known.flatten(),
        };

        let ask = async move {
            let connection = match known {
                Some(connection) => connection,
                None => leaders.connect(source).await?,
            };
            let answer = connection.fetch(&request).await;
            answer.map(|answer| (connection, answer))
        };
        let answered = timeout(ANSWER_WITHIN, ask).await.ok()?;
        let (connection, answer) = answered.inspect_err(|error| debug!(source, %error, "cannot ask a replica")).ok()?;

        self.known.insert(source, Some(connection));
        answer.responses.into_iter().next()?.partitions.into_iter().next()
    }
}

pub fn request(id: TopicIdPartition, own_epoch: i64, wanted: FetchPartition) -> FetchRequest {
    let mender = ReplicaState::default().with_replica_id(WireBrokerId(MENDER_ID));
    let partitions = vec![wanted.with_partition(id.partition)];
    FetchRequest::default()
        .with_replica_state(mender.with_replica_epoch(own_epoch))
        .with_isolation_level(1)
        .with_session_epoch(-1)
        .with_topics(vec![FetchTopic::default().with_topic_id(id.topic_id).with_partitions(partitions)])
}
