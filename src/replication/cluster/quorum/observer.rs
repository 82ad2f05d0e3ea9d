//! The part of a broker outside the quorum: it pulls what the voters have committed, and applies it as they do.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::feed::{News, PULL_WAIT, Pulled};
use super::raft::message::{Request, Response};
use super::raft::network::Network;
use super::status::{QuorumStatus, ReplicaStatus};
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::publish::Publisher;
use crate::cluster::metadata::record::Command;
use crate::types::BrokerId;
use crate::types::task::JoinSet;

/// Pause after no voter could be pulled from.
const PAUSE: Duration = Duration::from_millis(50);

/// A voter that has not answered for this long may be gone, so the next one is asked as well. It may also be busy with a large image, so its answer still counts.
const LATE: Duration = PULL_WAIT.saturating_add(Duration::from_secs(2));

pub struct Observer {
    network: Network,
    publisher: Arc<Publisher>,
    known: Mutex<Known>,
}

/// What the voters said last.
#[derive(Clone)]
struct Known {
    leader: Option<BrokerId>,
    leader_epoch: i32,
    voters: BTreeMap<BrokerId, String>,
}

impl Observer {
    pub fn new(network: Network, publisher: Arc<Publisher>, voters: BTreeMap<BrokerId, String>) -> Self {
        Self { network, publisher, known: Mutex::new(Known { leader: None, leader_epoch: 0, voters }) }
    }

    pub fn leader(&self) -> Option<(BrokerId, String)> {
        let known = self.known.lock();
        known.leader.and_then(|leader| Some((leader, self.network.address(leader, known.voters.get(&leader)?))))
    }

    pub fn voters(&self) -> BTreeMap<BrokerId, String> {
        self.known.lock().voters.clone()
    }

    pub fn status(&self) -> QuorumStatus {
        let known = self.known.lock();
        let unknown = |id: &BrokerId| ReplicaStatus {
            id: *id,
            directory_id: Uuid::nil(),
            log_end_offset: -1,
            last_fetch_timestamp_ms: -1,
            last_caught_up_timestamp_ms: -1,
        };
        QuorumStatus {
            leader_id: known.leader.unwrap_or(-1),
            leader_epoch: known.leader_epoch,
            high_watermark: self.publisher.image().offset() + 1,
            voters: known.voters.keys().map(unknown).collect(),
            observers: Vec::new(),
        }
    }

    /// Whom to pull from. If all voters have moved, only the configuration knows where they are.
    fn sources(&self) -> BTreeMap<BrokerId, String> {
        let mut sources = self.voters();
        for (id, address) in self.network.configured.iter() {
            sources.entry(*id).or_insert_with(|| address.clone());
        }
        sources
    }

    /// Pulls for ever, from one voter as long as that one hears the leader.
    pub async fn run(self: Arc<Self>) {
        let mut first = BrokerId::MIN;
        loop {
            let voters = self.sources();
            // In a ring.
            let ring = voters.range(first..).chain(voters.range(..first));
            let ring = ring.map(|(voter, address)| (*voter, address.clone())).collect();
            let Some((voter, pulled)) = self.pull(ring).await else {
                sleep(PAUSE).await;
                continue;
            };
            if self.take(voter, pulled).await {
                first = voter;
                continue;
            }
            match voters.range(voter + 1..).next() {
                Some((next, _)) => first = *next,
                None => {
                    first = BrokerId::MIN;
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// The first answer of these voters. Each is asked when the one before has failed or is late.
    async fn pull(&self, voters: Vec<(BrokerId, String)>) -> Option<(BrokerId, Pulled)> {
        let after = self.publisher.image().offset();
        let mut asked = JoinSet::new();
        for (voter, address) in voters {
            asked.spawn(pull_from(self.network.clone(), voter, address, after));
            if let Ok(Some(Ok(Some(answer)))) = timeout(LATE, asked.join_next()).await {
                return Some(answer);
            }
        }
        while let Some(answer) = asked.join_next().await {
            if let Ok(Some(answer)) = answer {
                return Some(answer);
            }
        }
        None
    }

    /// Takes over what a voter has said. Whether to go on with this voter.
    async fn take(&self, voter: BrokerId, pulled: Pulled) -> bool {
        let Pulled { leader, leader_epoch, voters, news } = pulled;
        {
            let mut known = self.known.lock();
            (known.leader, known.leader_epoch) = (leader, leader_epoch);
            // A voter that has not joined its quorum yet knows no others.
            if !voters.is_empty() {
                known.voters = voters;
            }
        }
        let applied = match news {
            News::Commands(commands) => self.apply(commands),
            News::Image(bytes) => self.replace(&bytes),
        };
        if let Err(error) = applied {
            tracing::error!(error, voter, "what the metadata quorum has decided cannot be applied here");
            sleep(PAUSE).await;
        }
        leader.is_some()
    }

    fn apply(&self, commands: Vec<Command>) -> Result<(), String> {
        let mut image = MetadataImage::clone(&self.publisher.image());
        let mut delta = Delta::default();
        let before = image.offset();
        for command in commands {
            if command.base_offset != image.offset() {
                return Err(format!("a command for offset {} came at {}", command.base_offset, image.offset()));
            }
            apply(&mut image, &command.records, &mut delta).map_err(|error| error.to_string())?;
        }
        if image.offset() != before {
            self.publisher.publish(image, delta);
        }
        Ok(())
    }

    fn replace(&self, bytes: &[u8]) -> Result<(), String> {
        let image = MetadataImage::from_bytes(bytes).map_err(|error| error.to_string())?;
        let before = self.publisher.image();
        // Another voter may be behind the last one.
        if image.offset() > before.offset() {
            let delta = Delta::between(&before, &image);
            self.publisher.publish(image, delta);
        }
        Ok(())
    }
}

async fn pull_from(network: Network, voter: BrokerId, address: String, after: i64) -> Option<(BrokerId, Pulled)> {
    match network.ask(voter, &address, None, Request::Pull { after }).await {
        Ok(Response::Pull(pulled)) => return Some((voter, pulled)),
        Ok(other) => tracing::warn!(voter, answer = other.name(), "a voter does not say what is new"),
        Err(error) => tracing::debug!(%error, "a voter does not say what is new"),
    }
    None
}
