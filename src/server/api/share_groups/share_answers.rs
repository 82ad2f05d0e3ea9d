//! Code that ShareFetch and ShareAcknowledge share: checks, the group's state in a partition, and acknowledgements.

use futures_util::{FutureExt, StreamExt, stream};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use uuid::Uuid;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::error_code::ErrorCode;
use crate::api::request::group_strings::copied;
use crate::cluster::MetadataImage;
use crate::cluster::decide::features::SHARE_VERSION;
use crate::group::config::{ShareBegin, ShareDelivery};
use crate::group::consumer::GroupError;
use crate::group::environment::share_delivery;
use crate::log::read::SearchMemory;
use crate::replica::Partition;
use crate::security::acl::Operation;
use crate::share::beginnings::Wanted;
use crate::share::delivery::{Acknowledgement, Answer};
use crate::share::leader::Led;
use crate::share::sessions::{MemberKey, PartitionId};
use crate::types::share_partition::SharePartitionId;

/// The length of a UUID's text.
const MAX_MEMBER_ID_UNITS: usize = 36;

/// How many partitions store their acknowledgements in parallel. Each may wait for a share coordinator that is down, and
/// the sum of those waits would exceed the client's timeout.
const ACKNOWLEDGED_AT_ONCE: usize = 64;

/// By partition. `None` for invalid acknowledgements.
pub type Answers = Vec<(PartitionId, Vec<Option<Acknowledgement>>)>;

/// Whether an answer with this error says who leads the partition.
pub fn names_leader(error_code: i16) -> bool {
    [ResponseError::NotLeaderOrFollower, ResponseError::FencedLeaderEpoch]
        .iter()
        .any(|error| error.code() == error_code)
}

/// Whether the cluster offers share groups.
pub fn offers_share_groups(broker: &Broker) -> bool {
    broker.cluster.image().feature_level(SHARE_VERSION).is_some_and(|level| level >= 1)
}

pub fn is_member_id(id: &str) -> bool {
    !id.is_empty() && id.encode_utf16().count() <= MAX_MEMBER_ID_UNITS
}

/// # Errors
/// `UnsupportedVersion` if the cluster does not offer share groups, `InvalidRequest` for invalid ids, `GroupAuthorizationFailed`.
pub fn check_member(
    broker: &Broker,
    access: &Access<'_>,
    group_id: Option<&GroupId>,
    member_id: Option<&StrBytes>,
) -> Result<MemberKey, GroupError> {
    if !offers_share_groups(broker) {
        return Err(ResponseError::UnsupportedVersion.into());
    }
    let group_id = group_id.ok_or(ResponseError::InvalidRequest)?;
    access.check(Operation::Read, Resource::Group(group_id))?;
    let member_id = member_id.filter(|id| is_member_id(id)).ok_or(ResponseError::InvalidRequest)?;
    Ok(MemberKey { group_id: copied(&group_id.0), member_id: copied(member_id) })
}

pub fn settings(broker: &Broker, group_id: &Arc<str>) -> ShareDelivery {
    share_delivery(group_id, &broker.groups.config(), &broker.cluster.image())
}

/// Reads a batch of acknowledgements. Only requests that say so may ask for more time (`may_renew`).
pub fn answers(first_offset: i64, last_offset: i64, types: &[i8], may_renew: bool) -> Option<Acknowledgement> {
    let answers = types.iter().map(|code| Answer::from_code(*code)).collect::<Option<Vec<_>>>()?;
    if !may_renew && answers.contains(&Answer::Renew) {
        return None;
    }
    let count = usize::try_from(last_offset.checked_sub(first_offset)?.checked_add(1)?).ok()?;
    (answers.len() == 1 || answers.len() == count).then_some(Acknowledgement { first_offset, last_offset, answers })
}

/// Finds a partition and the group's state in it.
///
/// # Errors
/// `UnknownTopicId`, `UnknownTopicOrPartition`, `NotLeaderOrFollower`, and errors while loading the group's state.
pub async fn find(
    broker: &Arc<Broker>,
    member: &MemberKey,
    delivery: &ShareDelivery,
    (topic_id, index): PartitionId,
) -> Result<(Arc<Partition>, Arc<Led>), ResponseError> {
    let image = broker.cluster.image();
    let topic = image.topic_by_id(&topic_id).ok_or(ResponseError::UnknownTopicId)?;
    topic.partition(index).ok_or(ResponseError::UnknownTopicOrPartition)?;
    let partition = broker.replicas.partition(topic_id, index).ok_or(ResponseError::NotLeaderOrFollower)?;
    let id = SharePartitionId { group_id: member.group_id.clone(), topic_id, partition: index };
    let beginning = |subscribed_ms| beginning(broker, &id, &partition, delivery.begin, subscribed_ms);
    let leadership = partition.check_leader(-1).map_err(|error| error.error())?;
    let led =
        broker.share_groups.leaders.open(&id, &partition, leadership.leader_epoch, &delivery.limits, beginning).await?;
    Ok((partition, led))
}

/// The first offset of a new group.
async fn beginning(
    broker: &Arc<Broker>,
    id: &SharePartitionId,
    partition: &Arc<Partition>,
    begin: ShareBegin,
    subscribed_ms: Option<i64>,
) -> Result<i64, ResponseError> {
    let age_ms = match begin {
        ShareBegin::Earliest => return Ok(partition.start_offset()),
        ShareBegin::Latest => return Ok(partition.lasting_high_watermark()),
        ShareBegin::Ago(age_ms) => age_ms,
    };

    // The search may wait long for the bucket or for another replica. Counted from each try, the age would skip records.
    let since_ms = broker.clock.wall_ms().min(subscribed_ms.unwrap_or(i64::MAX)).saturating_sub(age_ms);
    let search = Box::pin(offset_at_time(Arc::clone(broker), Arc::clone(partition), since_ms));
    let wanted = Wanted { subscribed_ms, age_ms };
    if partition.is_tiered() { broker.share_groups.leaders.beginnings.ask(id, wanted, search) } else { search.await }
}

async fn offset_at_time(broker: Arc<Broker>, partition: Arc<Partition>, since_ms: i64) -> Result<i64, ResponseError> {
    let memory = SearchMemory { runs: &broker.search_memory, opened: &broker.open_memory };
    let end = partition.lasting_high_watermark();
    let found = partition.offset_for_timestamp(since_ms, end, &memory).await;
    let found = found.map_err(|error| partition.error_for_reader(error).error())?;
    Ok(found.map_or(end, |found| found.offset))
}

/// # Errors
/// The caller may not read the topic, or there is none with this id.
pub fn check_topic(access: &Access<'_>, image: &MetadataImage, topic_id: &Uuid) -> Result<(), ResponseError> {
    let name = image.topic_name(topic_id).ok_or(ResponseError::UnknownTopicId)?;
    access.check(Operation::Read, Resource::Topic(name))
}

/// Applies a member's acknowledgements. Returns one result per partition.
pub async fn acknowledge(
    broker: &Arc<Broker>,
    access: &Access<'_>,
    member: &MemberKey,
    delivery: &ShareDelivery,
    said: Answers,
) -> Vec<(PartitionId, Result<(), GroupError>)> {
    let in_partition = |id: PartitionId, batches: Vec<Option<Acknowledgement>>| async move {
        let batches: Vec<Acknowledgement> =
            batches.into_iter().collect::<Option<_>>().ok_or(GroupError::from(ResponseError::InvalidRequest))?;
        let is_renewal = |batch: &Acknowledgement| batch.answers.contains(&Answer::Renew);
        if !delivery.may_renew && batches.iter().any(is_renewal) {
            return Err(GroupError::from(ResponseError::InvalidRecordState));
        }

        check_topic(access, &broker.cluster.image(), &id.0)?;
        let (_, led) = find(broker, member, delivery, id).await?;
        broker.share_groups.leaders.acknowledge(&led, &member.member_id, &batches, &delivery.limits).await
    };

    let writes = said.into_iter().map(|(id, batches)| in_partition(id, batches).map(move |result| (id, result)));
    stream::iter(Vec::from_iter(writes)).buffered(ACKNOWLEDGED_AT_ONCE).collect().await
}

/// A member is gone. Other members can get its records.
pub async fn end_session(broker: &Arc<Broker>, member: &MemberKey, delivery: &ShareDelivery) {
    let partitions = broker.share_sessions.end(member).unwrap_or_default();
    release(broker, member, delivery, partitions).await;
}

/// Unlocks the records of the member that used this connection.
pub fn disconnected(broker: &Arc<Broker>, connection_id: u64) {
    let Some((member, partitions)) = broker.share_sessions.disconnected(connection_id) else { return };
    let broker = Arc::clone(broker);
    tokio::spawn(async move {
        let delivery = settings(&broker, &member.group_id);
        release(&broker, &member, &delivery, partitions).await;
    });
}

async fn release(broker: &Arc<Broker>, member: &MemberKey, delivery: &ShareDelivery, partitions: Vec<PartitionId>) {
    for (topic_id, partition) in partitions {
        let id = SharePartitionId { group_id: member.group_id.clone(), topic_id, partition };
        let Some(led) = broker.share_groups.leaders.known(&id) else { continue };
        if let Err(error) = broker.share_groups.leaders.release(&led, &member.member_id, &delivery.limits).await {
            tracing::warn!(share_partition = %id, ?error, "cannot store that a member has left; its records stay locked until their time is over");
        }
    }
    if !broker.share_sessions.has_member_of(&member.group_id) {
        // Administrators may change the offsets of a group without members.
        broker.share_groups.leaders.close_group(&member.group_id);
    }
}
