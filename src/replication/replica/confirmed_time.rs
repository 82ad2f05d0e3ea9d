//! The time by which a broker may delete. Other nodes' clocks have reached it, and each setting that was changed before
//! it has taken effect here.
//!
//! The other replicas follow the log start of whoever leads, now or later. So one node that is paused, is cut off or has
//! a wrong clock would delete for all.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::timeout;

use super::ReplicaManager;
use super::clock_jumps::RetentionTime;
use crate::client::calls::{AnsweredBy, Call, CallError, Needs, Tag};
use crate::cluster::quorum::clocks::agreed_ms;
use crate::cluster::{Cluster, MetadataImage};
use crate::types::BrokerId;

/// With this node they are three, so one wrong clock is outvoted.
const ASKED_BROKERS: usize = 2;
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Asks for a broker's time, in milliseconds since 1970.
#[derive(Serialize, Deserialize)]
pub struct WallTime {}

impl Call for WallTime {
    const TAG: Tag = Tag::WallTime;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = i64;
}

/// Asks how much time a broker has seen pass, and which jumps of the clock. It answers `None` while it cannot confirm a time.
#[derive(Serialize, Deserialize)]
pub struct SeenJumps {}

impl Call for SeenJumps {
    const TAG: Tag = Tag::SeenJumps;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Option<RetentionTime>;
}

/// `None` if the other nodes cannot confirm a time now.
pub async fn confirmed_time(cluster: &Cluster, replicas: &ReplicaManager) -> Option<RetentionTime> {
    let time = observe(cluster, replicas).await?;
    let jumps = replicas.clock_jumps();
    let image = cluster.image();
    let unheard: Vec<_> = active_others(&image, replicas).filter(|broker| jumps.must_ask(*broker)).collect();

    if let Some(brokers) = replicas.brokers() {
        let ask = |broker| async move {
            match timeout(ANSWER_WITHIN, brokers.call(broker, &SeenJumps {})).await {
                Ok(Ok(Some(told))) => jumps.hear(broker, &told),
                // An older version has noted none.
                Ok(Err(CallError::Unknown)) => jumps.hear(broker, &RetentionTime::default()),
                Ok(Ok(None) | Err(_)) | Err(_) => {}
            }
        };
        join_all(unheard.iter().copied().map(ask)).await;
    }
    Some(jumps.after_asking(&unheard).unwrap_or(time))
}

/// As [`confirmed_time`], without asking for the jumps that this broker has missed. It is the answer to [`SeenJumps`].
pub async fn observe(cluster: &Cluster, replicas: &ReplicaManager) -> Option<RetentionTime> {
    let time_ms = agreed_time_ms(cluster, replicas).await?;
    Some(replicas.clock_jumps().observe(time_ms))
}

fn active_others(image: &MetadataImage, replicas: &ReplicaManager) -> impl Iterator<Item = BrokerId> {
    image.brokers().filter(|broker| broker.is_active() && broker.id != replicas.broker_id()).map(|broker| broker.id)
}

async fn agreed_time_ms(cluster: &Cluster, replicas: &ReplicaManager) -> Option<i64> {
    let time_ms = cluster.time_of_quorum_ms().await?;
    if !cluster.is_only_voter() {
        return Some(time_ms);
    }

    // The only voter has no other clocks than those of brokers. If none is active, it counts as a single node.
    let image = cluster.image();
    let asked: Vec<_> = active_others(&image, replicas).take(ASKED_BROKERS).collect();
    let Some(brokers) = replicas.brokers().filter(|_| !asked.is_empty()) else { return Some(time_ms) };

    let ask = |broker| async move {
        match timeout(ANSWER_WITHIN, brokers.call(broker, &WallTime {})).await.ok()? {
            // An older version cannot say it.
            Err(CallError::Unknown) => Some(time_ms),
            answer => answer.ok(),
        }
    };

    let times_ms: Vec<i64> = join_all(asked.iter().copied().map(ask)).await.into_iter().flatten().collect();
    (!times_ms.is_empty()).then(|| agreed_ms(time_ms, times_ms))
}
