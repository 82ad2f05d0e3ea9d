//! Keeps two quorums with the same cluster id apart.
//!
//! A controller with a configured cluster id and an empty disk may begin a second quorum at the address of the first.
//! Whoever took the metadata of one for newer metadata of the other would delete its replicas. So each quorum has a random
//! id in its first records, and nodes send it with every message and answer.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

use crate::cluster::MetadataImage;
use crate::cluster::metadata::format::{FEATURE, decode_first, encode};
use crate::cluster::metadata::members::MemberChange;
use crate::cluster::metadata::publish::Publisher;
use crate::cluster::metadata::record::Record;

/// A broker outside the quorum has no metadata on its disk, so it keeps the id in this file.
pub const FILE: &str = ".quorum.id";

const LOGGED_EVERY: Duration = Duration::from_secs(60);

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

/// The sender's quorum, and the bytes after it. Older nodes name none.
pub(crate) fn split(bytes: &[u8]) -> (Option<Uuid>, &[u8]) {
    decode_first("a quorum's id", bytes).unwrap_or_default()
}

/// The quorum whose metadata this node follows.
pub struct OwnQuorum {
    publisher: Arc<Publisher>,
    /// From [`FILE`].
    remembered: Option<Uuid>,
    logged_at: Mutex<Option<Instant>>,
}

impl OwnQuorum {
    pub(crate) fn new(publisher: Arc<Publisher>, remembered: Option<Uuid>) -> Self {
        Self { publisher, remembered, logged_at: Mutex::default() }
    }

    fn id(&self) -> Option<Uuid> {
        of(&self.publisher.image()).or(self.remembered)
    }

    /// What [`split`] reads.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        encode(&self.id()).unwrap_or_default()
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
         Stop the nodes of the new quorum, and move their folders to a safe place. Start the former controllers, or restore their backup, and then the stopped nodes. \
         To give up a node's quorum and its topics instead, restart it without quorum/ (a controller) or {FILE} (a broker) in its metadata log directory"
    )
}
