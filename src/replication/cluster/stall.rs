//! A voter whose log hangs or has failed applies no more metadata. Once the others have gone on, it is **stale**: it would
//! name wrong leaders and enforce old ACLs. So it sends no heartbeats and serves no clients until it has caught up.

use futures_util::future::join_all;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{error, info};

use super::Cluster;
use super::quorum::feed::News;
use super::quorum::raft::message::{Request, Response};
use crate::types::BrokerId;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const ANSWER_WAIT: Duration = Duration::from_secs(2);

impl Cluster {
    /// For how long a write to the metadata log has hung, if that is `limit` or more.
    pub fn stall(&self, limit: Duration) -> Option<Duration> {
        Some(self.log_writes.stalled_for()).filter(|time| *time >= limit)
    }

    pub fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Relaxed)
    }

    /// Whether everything that the quorum has decided so far has taken effect here. Asks its leader.
    pub async fn is_up_to_date(&self) -> bool {
        self.has_newest_metadata(self.leader(), self.publisher.acknowledged()).await
    }

    /// Runs for ever.
    pub async fn watch_log(&self, limit: Duration) {
        let is_stuck = || self.stall(limit).is_some() || self.health().is_err();
        loop {
            // If no voter gets on, this one knows as much as any, and clients are better off with it.
            while !(is_stuck() && self.has_fallen_behind().await) {
                sleep(CHECK_INTERVAL).await;
            }
            self.is_stale.store(true, Ordering::Relaxed);
            error!(
                "this node cannot write its metadata log, and the quorum has gone on: it serves no clients until it has caught up; check the disk of metadata.log.dir"
            );

            while is_stuck() || !self.is_up_to_date().await {
                sleep(CHECK_INTERVAL).await;
            }
            self.is_stale.store(false, Ordering::Relaxed);
            info!("this node has the newest metadata again, and serves clients");
        }
    }

    async fn has_fallen_behind(&self) -> bool {
        let mut others = (self.pulser.voters)();
        others.remove(&self.node_id);
        let asked: Vec<_> = others.iter().map(|(voter, address)| self.knows_more(*voter, address)).collect();
        join_all(asked).await.contains(&true)
    }

    async fn knows_more(&self, voter: BrokerId, address: &str) -> bool {
        let request = Request::Pull { after: self.image().offset() };
        let answer = timeout(ANSWER_WAIT, self.pulser.network.ask(voter, address, None, request)).await;
        let Ok(Ok(Response::Pull(pulled))) = answer else { return false };
        match pulled.news {
            News::Commands(commands) => !commands.is_empty(),
            News::Image(_) => true,
        }
    }
}
