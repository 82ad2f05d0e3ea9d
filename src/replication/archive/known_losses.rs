//! In an outage, a broker asks the other replicas whether they know of lost objects, before it evicts unseen.
//!
//! They report each loss when they find it, but a replica that was down or cut off has missed that. Their next report can
//! take minutes, and needs the bucket. The answers make no offset suspect here: they only count for this outage.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::sleep;
use tracing::debug;

use super::Archiver;
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::{ApiError, MetadataImage, PartitionState};
use crate::replica::ReplicaManager;
use crate::replica::ask_leader::ask_replica;
use crate::types::{BrokerId, TopicIdPartition};

const ASK_EVERY: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
pub struct KnownLosses {}

type Partitions = BTreeSet<TopicIdPartition>;

impl Call for KnownLosses {
    const TAG: Tag = Tag::KnownLosses;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    /// The partitions that have a suspect offset there.
    type Answer = Partitions;
}

pub fn answer(replicas: &ReplicaManager, KnownLosses {}: KnownLosses) -> Result<Partitions, ApiError> {
    let partitions = replicas.partitions();
    Ok(partitions.iter().filter(|one| one.is_suspect(0..i64::MAX)).map(|one| one.id()).collect())
}

pub(super) async fn keep(archiver: &Archiver) {
    let archiving = archiver.replicas.archiving();
    loop {
        archiving.look_has_failed.notified().await;
        let Some(since) = archiving.silent_since() else { continue };

        let mut answers = BTreeMap::new();
        while archiving.silent_since() == Some(since) {
            archiving.note_partitions_without_losses(since, ask_all(archiver, &mut answers).await);
            sleep(ASK_EVERY).await;
        }
    }
}

/// Updates the newest answer of each broker. Returns the partitions in which nobody knows of a loss.
async fn ask_all(archiver: &Archiver, answers: &mut BTreeMap<BrokerId, Partitions>) -> Partitions {
    let image = archiver.cluster.image();
    let own_id = archiver.replicas.broker_id();
    let partitions = archiver.replicas.partitions();
    let archived = partitions.iter().filter(|partition| partition.archive().is_some());
    let states: Vec<_> = archived.filter_map(|one| Some((one.id(), image.partition(&one.id())?))).collect();

    let mut others: BTreeSet<BrokerId> = states.iter().flat_map(|(_, state)| state.replicas.iter().copied()).collect();
    others.retain(|broker| *broker != own_id && image.is_active(*broker));
    let calls = others.iter().map(|broker| ask_replica(&*archiver.leaders, *broker, &KnownLosses {}));
    for (broker, answer) in others.iter().zip(join_all(calls).await) {
        match answer {
            // 0.2.0 does not know the call, and keeps no suspects.
            Ok(suspect) => drop(answers.insert(*broker, suspect.unwrap_or_default())),
            Err(why) => debug!(broker, why, "a broker does not say whether it knows of lost objects"),
        }
    }

    let without_losses = states.into_iter().filter(|(id, state)| !may_have_loss(&image, own_id, id, state, answers));
    without_losses.map(|(id, _)| id).collect()
}

/// Nobody waits for a replica that is down, or one dead broker would make each outage refuse producers at once. The
/// leader has usually heard its reports.
fn may_have_loss(
    image: &MetadataImage,
    own_id: BrokerId,
    id: &TopicIdPartition,
    state: &PartitionState,
    answers: &BTreeMap<BrokerId, Partitions>,
) -> bool {
    let may_know_one = |broker: &BrokerId| match answers.get(broker) {
        Some(suspect) => suspect.contains(id),
        None => *broker != own_id && image.is_active(*broker),
    };
    !state.has_leader() || state.replicas.iter().any(may_know_one)
}
