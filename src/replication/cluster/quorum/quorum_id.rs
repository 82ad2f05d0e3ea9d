//! Keeps two quorums with the same cluster id apart.
//!
//! A controller with a configured cluster id and an empty disk may begin a second quorum at the address of the first.
//! Whoever took the metadata of one for newer metadata of the other would delete its replicas. So each quorum has a random
//! id in its first records, and nodes send it with every message and answer.
//!
//! They also send their [`Lineage`], which keeps two histories of one quorum apart.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

use crate::cluster::MetadataImage;
use crate::cluster::metadata::balance::NodeMark;
use crate::cluster::metadata::format::{FEATURE, decode_first, encode};
use crate::cluster::metadata::lineage::{KEPT_WRITERS, Lineage};
use crate::cluster::metadata::members::MemberChange;
use crate::cluster::metadata::publish::Publisher;
use crate::cluster::metadata::record::Record;
use crate::types::BrokerId;

/// A broker outside the quorum has no metadata on its disk, so it keeps the id in this file.
pub const FILE: &str = ".quorum.id";

const LOGGED_EVERY: Duration = Duration::from_secs(60);

/// The node that is further always sees a fork. From then on it sends all writers, so that the other one sees it too.
const SENT_WRITERS: usize = 8;

pub(crate) const FORK_ADVICE: &str = "This node keeps its folders, which may have the only copy of acknowledged records. \
    Copy them to a safe place. `ottla dump-log --print-data-log --files FILE` prints each file in records/. After a restore \
    from backups, a broker that is no controller only needs another start. Otherwise, to go on with \
    the controllers' history, start this node with empty folders. Or keep its replicas: delete only \
    .quorum.id if it is no controller, or only quorum/ if it had no vote. For more, see 'Two histories' in docs/backups.md";

/// `None` if the image is empty. All quorums that began before format version 7 have the nil id.
pub fn of(image: &MetadataImage) -> Option<Uuid> {
    (!image.cluster_id().is_empty()).then(|| image.member_notes().quorum_id.unwrap_or_default())
}

/// For a new quorum with these feature levels, if they allow it.
pub(crate) fn first_record(features: &BTreeMap<Arc<str>, i16>, quorum_id: Uuid) -> Option<Record> {
    let record = Record::from(MemberChange::Founded { quorum_id });
    let is_allowed = features.get(FEATURE).is_some_and(|level| *level >= i16::from(record.since()));
    is_allowed.then_some(record)
}

/// The sender's quorum and lineage, and the bytes after it. Older nodes name none.
pub(crate) fn split(bytes: &[u8]) -> ((Option<Uuid>, Lineage), &[u8]) {
    decode_first("a quorum's id", bytes).unwrap_or_default()
}

/// What a message does to its receiver's metadata. That happens even if the sender then rejects the answer.
#[derive(Clone, Copy)]
pub(crate) enum Effect {
    None,
    Appends,
    Replaces,
}

/// The quorum whose metadata this node follows.
pub struct OwnQuorum {
    publisher: Arc<Publisher>,
    /// From [`FILE`].
    remembered: Option<Uuid>,
    logged_at: Mutex<Option<Instant>>,
    /// The nodes whose last message had another history.
    forked: Mutex<BTreeSet<BrokerId>>,
    /// The metadata offset in each node's last message.
    offsets: Mutex<BTreeMap<BrokerId, i64>>,
}

impl OwnQuorum {
    pub(crate) fn new(publisher: Arc<Publisher>, remembered: Option<Uuid>) -> Self {
        Self { publisher, remembered, logged_at: Mutex::default(), forked: Mutex::default(), offsets: Mutex::default() }
    }

    fn id(&self) -> Option<Uuid> {
        of(&self.publisher.image()).or(self.remembered)
    }

    /// What [`split`] reads. It has the writers that the receiver needs to see a fork before the message takes effect.
    pub(crate) fn to_bytes(&self, receiver: BrokerId, effect: Effect) -> Vec<u8> {
        let image = self.publisher.image();
        let writer_count = match effect {
            _ if self.forked.lock().contains(&receiver) => KEPT_WRITERS,
            Effect::Replaces => KEPT_WRITERS,
            Effect::Appends => {
                let offset = self.offsets.lock().get(&receiver).copied().unwrap_or(-1);
                SENT_WRITERS + image.member_notes().writers.count_after(offset)
            }
            Effect::None => SENT_WRITERS,
        };

        let lineage = Lineage::of(&image, writer_count);
        encode(&(self.id(), lineage)).unwrap_or_default()
    }

    /// If so, all nodes of the cluster read [`Self::to_bytes`].
    pub(crate) fn has_lineage(&self) -> bool {
        self.publisher.image().member_notes().writers.newest().is_some()
    }

    /// Whether a node of this quorum has another history. Logs it if so.
    pub(crate) fn is_fork(&self, told: &Lineage, node: BrokerId) -> bool {
        self.offsets.lock().insert(node, told.offset());
        if !told.contradicts(&self.publisher.image()) {
            self.forked.lock().remove(&node);
            return false;
        }

        if self.forked.lock().insert(node) {
            tracing::error!(
                other_node = node,
                "the metadata have two histories, because controllers went back to snapshots or backups. Nodes with different histories ignore each other, and keep their records. See 'Two histories' in docs/backups.md"
            );
        }
        true
    }

    pub(crate) fn forked_nodes(&self) -> BTreeSet<BrokerId> {
        self.forked.lock().clone()
    }

    /// Whether a node of this cluster id follows another quorum. Logs it if so.
    pub(crate) fn rejects(&self, told: Option<Uuid>, node: &dyn std::fmt::Display) -> bool {
        let is_other = told.zip(self.id()).is_some_and(|(told, own)| told != own);
        if !is_other {
            return false;
        }

        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOGGED_EVERY) {
            *logged_at = Some(Instant::now());
            tracing::error!(other_node = %node, "{}", advice());
        }
        true
    }

    /// Whether a node of another quorum was heard within about a minute.
    pub(crate) fn has_just_rejected(&self) -> bool {
        self.logged_at.lock().is_some_and(|at| at.elapsed() < LOGGED_EVERY)
    }

    /// Whether this quorum has removed the node, which then has no replicas and no vote.
    pub(crate) fn has_removed(&self, node: BrokerId) -> bool {
        self.publisher.image().node_mark(node) == Some(NodeMark::Removed)
    }

    /// What a broker without metadata waits for.
    pub(crate) fn awaited(&self) -> String {
        match *self.logged_at.lock() {
            Some(_) => format!("a voter of its own quorum: {}", advice()),
            None => "a voter of the metadata quorum".to_owned(),
        }
    }
}

fn advice() -> String {
    format!(
        "two metadata quorums have this cluster id, because a controller has begun anew with an empty folder. Their nodes ignore each other, and keep their records. \
         Delete no folder before you know which quorum has the records that you need. To keep the new quorum, stop the nodes of the former one. \
         To return to the former one, stop the nodes of the new quorum, and move their folders to a safe place. Start the former controllers, or restore their backup, and then the stopped nodes. \
         To give up a node's quorum and its topics instead, restart it without quorum/ (a controller) or {FILE} (a broker) in its metadata log directory"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Delta;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::lineage::Writer;

    /// One leader has written a command for each of these producer ids.
    fn with_history(producer_ids: impl Iterator<Item = i64>) -> OwnQuorum {
        let mut image = MetadataImage::default();
        for next_producer_id in producer_ids {
            let mut records = vec![Record::ProducerIdsAllocated { broker_id: 1, broker_epoch: 1, next_producer_id }];
            let writer = Writer::new(image.offset() + 1, 7, None).chained(&image, &records);
            records.push(MemberChange::Wrote(writer).into());
            apply(&mut image, &records, &mut Delta::default()).unwrap();
        }

        let publisher = Publisher::new();
        publisher.publish(image, Delta::default());
        OwnQuorum::new(publisher, None)
    }

    fn sees_fork(receiver: &OwnQuorum, sender: &OwnQuorum, effect: Effect) -> bool {
        let ((_, lineage), _) = split(&sender.to_bytes(1, effect));
        receiver.is_fork(&lineage, 1)
    }

    #[test]
    fn a_voter_that_is_far_behind_sees_a_fork_before_it_takes_entries() {
        let leader = with_history(1..100);
        let forked = with_history((1..20).chain([500]));
        assert!(sees_fork(&forked, &leader, Effect::Appends));

        // The leader remembers this voter from before its snapshot.
        let earlier = with_history(1..20);
        assert!(!sees_fork(&leader, &earlier, Effect::None));
        assert!(sees_fork(&forked, &leader, Effect::Appends));
        assert!(!sees_fork(&earlier, &leader, Effect::Appends));
    }

    #[test]
    fn a_voter_that_has_caught_up_gets_no_longer_messages() {
        let leader = with_history(1..100);
        assert!(!sees_fork(&leader, &with_history(1..100), Effect::None));
        assert_eq!(leader.to_bytes(1, Effect::Appends), leader.to_bytes(1, Effect::None));
    }
}
