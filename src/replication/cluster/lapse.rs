//! A broker whose lease was over may have lost its partitions. The answer to its next heartbeat does not say so: it only
//! lets the broker in again. So the broker follows the metadata up to that answer before it renews its lease.
//! It does the same to end a doubt about its lease, and before it deletes records by a topic's settings.

use std::time::Duration;
use tokio::time::{Instant, timeout};

use super::quorum::broker_messages::{BrokerAnswer, BrokerRequest};
use super::quorum::feed::News;
use super::quorum::feed::PULL_WAIT;
use super::quorum::raft::message::{Refusal, Request, Response};
use super::quorum::raft::network::TransportError;
use super::{Cluster, MetadataImage, Part};
use crate::types::BrokerId;

/// The next heartbeat must not wait longer. Then the broker tries again.
const PATIENCE: Duration = Duration::from_secs(2);

impl Cluster {
    /// The time of the voters, if they confirm that each earlier change has taken effect here. Use it through
    /// `replica::confirmed_time`.
    pub async fn time_of_quorum_ms(&self) -> Option<i64> {
        if self.is_only_voter() {
            return Some(self.clocks.network.contacts.wall_ms());
        }

        let time_ms = self.clocks.agreed_time_ms().await?;
        self.is_up_to_date().await.then_some(time_ms)
    }

    pub fn is_only_voter(&self) -> bool {
        matches!(self.part(), Part::Voter(_)) && self.clocks.other_voters().is_empty()
    }

    /// Whether everything that the quorum has decided so far has taken effect here. `leader` led the quorum when the
    /// heartbeat was sent, and this node had followed the metadata up to `followed` then.
    pub(super) async fn has_newest_metadata(&self, leader: Option<BrokerId>, followed: i64) -> bool {
        let catch_up = async {
            let (_, address) = self.leader_address().filter(|(now, _)| Some(*now) == leader)?;
            let offset = match self.part() {
                Part::Voter(voter) if leader == Some(self.node_id) => voter.confirmed_offset().await?,
                _ => self.offset_of(leader?, &address, followed).await?,
            };
            self.wait_published(offset).await;
            Some(())
        };
        matches!(timeout(PATIENCE, catch_up).await, Ok(Some(())))
    }

    /// How far the metadata of the quorum's leader goes. One answer may not hold all news, and a busy cluster always has
    /// more. So this asks for as long as an answer without news takes, and then for the offset itself.
    async fn offset_of(&self, leader: BrokerId, address: &str, mut after: i64) -> Option<i64> {
        let began = Instant::now();
        loop {
            let answer = self.pulser.network.ask(leader, address, None, Request::Pull { after }).await;
            let Ok(Response::Pull(pulled)) = answer else { return None };
            if pulled.leader != Some(leader) {
                return None;
            }
            let commands = match pulled.news {
                News::Image(bytes) => return MetadataImage::from_bytes(&bytes).ok().map(|image| image.offset()),
                News::Commands(commands) => commands,
            };
            let Some(last) = commands.last() else { return Some(after) };
            after = last.base_offset.saturating_add(i64::try_from(last.records.len()).ok()?);
            if began.elapsed() >= PULL_WAIT {
                break;
            }
        }

        match self.pulser.network.ask(leader, address, None, Request::Broker(BrokerRequest::CommittedOffset)).await {
            Ok(Response::Broker(BrokerAnswer::CommittedOffset(offset))) => Some(offset),
            // An older version cannot say it.
            Err(TransportError::Refused { refusal: Refusal::Unreadable { .. }, .. }) => Some(after),
            _ => None,
        }
    }
}
