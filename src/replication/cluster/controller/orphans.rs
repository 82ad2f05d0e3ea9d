//! Partitions that nobody leads: brokers tell the quorum's leader what they have of them, so that the one with most can lead ([`crate::cluster::decide::log_ends`]). That is kept in
//! memory only. The next leader of the quorum is told again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::cluster::decide::brokers::check_epoch;
use crate::cluster::decide::log_ends::{LogEnds, ReplicaEnd};
use crate::cluster::decide::tails::Tail;
use crate::cluster::quorum::broker_messages::{BrokerAnswer, BrokerRequest, refusal};
use crate::cluster::voter::Voter;
use crate::cluster::{ApiError, Cluster, ClusterError, MetadataImage, Part, Topic};
use crate::types::BrokerId;

/// How long brokers have time to tell. Older versions never do.
const PATIENCE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);

/// What the quorum's leader was told.
#[derive(Default)]
pub struct Orphans(watch::Sender<Arc<LogEnds>>);

impl Orphans {
    /// # Errors
    /// When the broker with this epoch is not registered.
    pub fn note(
        &self,
        image: &MetadataImage,
        id: BrokerId,
        epoch: i64,
        ends: &[ReplicaEnd],
        tails: Vec<Tail>,
    ) -> Result<(), ApiError> {
        check_epoch(image, id, epoch)?;
        self.0.send_modify(|told| Arc::make_mut(told).note_with_tails(id, epoch, ends, tails));
        Ok(())
    }

    pub fn now(&self) -> Arc<LogEnds> {
        self.0.borrow().clone()
    }

    pub fn news(&self) -> watch::Receiver<Arc<LogEnds>> {
        self.0.subscribe()
    }

    /// Waits a moment for those that have not told yet.
    pub async fn settled(
        &self,
        image: impl Fn() -> Arc<MetadataImage>,
        concerns: impl Fn(&MetadataImage, &Topic) -> bool,
    ) -> Arc<LogEnds> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let (told, image) = (self.now(), image());
            if Instant::now() >= deadline || !told.is_awaited(&image, |topic| concerns(&image, topic)) {
                return told;
            }
            sleep(PAUSE).await;
        }
    }
}

impl Voter {
    /// The brokers that run, but are not let in yet. People start a broker for its records, and go on at once.
    pub(in crate::cluster) fn starting_brokers(&self, image: &MetadataImage) -> BTreeSet<BrokerId> {
        let inactive = image.brokers().filter(|broker| !broker.is_active()).map(|broker| broker.id);
        inactive.filter(|id| *id == self.node_id() || self.contacts().is_speaking(*id)).collect()
    }
}

/// Whether one of these brokers has a replica of a partition without a leader.
fn has_orphan_on(topic: &Topic, brokers: &BTreeSet<BrokerId>) -> bool {
    let mut orphans = topic.partitions.iter().filter(|state| !state.has_leader());
    !brokers.is_empty() && orphans.any(|state| state.replicas.iter().any(|id| brokers.contains(id)))
}

impl Cluster {
    /// What brokers have of partitions that nobody leads, if this node leads the quorum.
    ///
    /// A broker that is starting may need long to tell, and have most records. So this waits until `deadline`,
    /// unless it may run an older version.
    pub async fn ends_of_orphans(&self, concerns: impl Fn(&Topic) -> bool, deadline: Instant) -> Arc<LogEnds> {
        while let Part::Voter(voter) = self.part()
            && self.is_leader()
        {
            let told = voter.orphans.settled(|| self.image(), |_, topic| concerns(topic)).await;
            let image = self.image();
            let starting = voter.starting_brokers(&image);
            let is_awaited = told.is_awaited(&image, &concerns)
                || image.topics().any(|topic| has_orphan_on(topic, &starting) && concerns(topic));
            if Instant::now() >= deadline || !image.elects_only_with_proof() || !is_awaited {
                return told;
            }
            sleep(PAUSE).await;
        }
        Arc::default()
    }

    /// Tells the quorum's leader what this broker has of all partitions that nobody leads.
    ///
    /// # Errors
    /// As [`Self::change_isr`].
    pub async fn tell_ends(&self, epoch: i64, ends: Vec<(ReplicaEnd, Tail)>) -> Result<(), ClusterError> {
        let (ends, tails): (Vec<_>, Vec<_>) = ends.into_iter().unzip();
        let request = match self.image().elects_only_with_proof() {
            true => BrokerRequest::EndsWithTails { id: self.node_id, epoch, ends, tails },
            false => BrokerRequest::Ends { id: self.node_id, epoch, ends },
        };

        match self.ask_leader(request).await {
            // An older version elects without it.
            Ok(BrokerAnswer::EndsNoted) | Err(ClusterError::OldLeader { .. }) => Ok(()),
            Ok(other) => Err(refusal(other)),
            Err(error) => Err(error),
        }
    }
}
