//! Ottla's znodes, below the chroot of `zookeeper.connect`.
//!
//! ```text
//! /ottla/brokers/ID   ephemeral: a running broker
//! /ottla/founder      ephemeral: its owner may begin a quorum, if no broker runs
//! /ottla/begun-ID     stays: that quorum was begun here, so this ZooKeeper has seen all who joined it
//! /ottla/several      stays: a cluster of several brokers has been here
//! ```

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::note::Note;
use super::venue::Venue;
use crate::types::BrokerId;
use crate::zookeeper::client::{Lifetime, Session};

const BROKERS: &str = "/ottla/brokers";
const FOUNDER: &str = "/ottla/founder";
const BEGUN: &str = "/ottla/begun-";
const SEVERAL: &str = "/ottla/several";

/// The entry of a killed broker stays for this time.
const SESSION_MS: i32 = 6000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub note: Note,
    /// Whether it is in its quorum, so that others can join.
    pub has_joined: bool,
    /// For clients that know only ZooKeeper's address.
    pub listeners: Vec<String>,
}

pub(super) struct Board {
    session: Session,
    chroot: String,
    is_founder: bool,
    /// What this session has written about its broker.
    posted: Option<Entry>,
}

impl Board {
    pub fn open(venue: &Venue) -> io::Result<Self> {
        let connect = venue.connect.as_str();
        let tls = venue.tls()?;

        let (servers, chroot) = connect.split_at(connect.find('/').unwrap_or(connect.len()));
        let mut session = Err(io::Error::other("it has no address"));
        for server in servers.split(',').map(str::trim).collect::<BTreeSet<_>>() {
            session = session.or_else(|_| Session::open_with(server, SESSION_MS, tls));
        }
        Ok(Self { session: session?, chroot: chroot.trim_end_matches('/').to_owned(), is_founder: false, posted: None })
    }

    fn data(&mut self, path: &str) -> io::Result<Option<Vec<u8>>> {
        self.session.data(&format!("{}{path}", self.chroot))
    }

    fn children(&mut self, path: &str) -> io::Result<Vec<String>> {
        self.session.children(&format!("{}{path}", self.chroot))
    }

    fn create(&mut self, path: &str, data: &[u8], lifetime: Lifetime) -> io::Result<bool> {
        self.session.create(&format!("{}{path}", self.chroot), data, lifetime)
    }

    pub fn entries(&mut self) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for id in self.children(BROKERS)? {
            if let Some(data) = self.data(&format!("{BROKERS}/{id}"))? {
                // One bad entry must not hide the others. It still keeps a quorum from beginning.
                entries.extend(serde_json::from_slice::<Entry>(&data).ok());
            }
        }
        Ok(entries)
    }

    /// Whether this session may begin a quorum.
    pub fn may_found(&mut self) -> io::Result<bool> {
        self.is_founder = self.is_founder || self.create(FOUNDER, &[], Lifetime::Ephemeral)?;
        // After a write, this server of an ensemble also has all earlier ones.
        Ok(self.is_founder && self.children(BROKERS)?.is_empty())
    }

    /// Returns false if another session has the broker's id.
    pub fn post(&mut self, entry: &Entry) -> io::Result<bool> {
        if self.posted.as_ref() == Some(entry) {
            return Ok(true);
        }

        let path = format!("{BROKERS}/{}", entry.note.node_id);
        let data = serde_json::to_vec(entry)?;
        if self.posted.is_some() {
            self.session.set_data(&format!("{}{path}", self.chroot), &data)?;
        } else if !self.create(&path, &data, Lifetime::Ephemeral)? {
            return Ok(false);
        }
        self.posted = Some(entry.clone());

        if !entry.note.is_alone() {
            self.create(SEVERAL, &[], Lifetime::Persistent)?;
        }
        Ok(true)
    }

    pub fn note_beginning(&mut self, note: &Note) -> io::Result<()> {
        let Some(founding) = note.founding else { return Ok(()) };
        self.create(&format!("{BEGUN}{}", founding.id), &[], Lifetime::Persistent).map(drop)
    }

    /// Whether nobody has ever joined this broker. A ZooKeeper that has lost its data cannot tell.
    pub fn proves_single(&mut self, note: &Note) -> io::Result<bool> {
        let Some(founding) = note.founding else { return Ok(false) };
        Ok(self.data(&format!("{BEGUN}{}", founding.id))?.is_some() && !self.had_several()?)
    }

    pub fn had_several(&mut self) -> io::Result<bool> {
        Ok(self.data(SEVERAL)?.is_some())
    }

    pub fn kafkas_cluster_id(&mut self) -> io::Result<Option<String>> {
        #[derive(Deserialize)]
        struct Cluster {
            id: String,
        }
        self.data("/cluster/id")?.map(|data| Ok(serde_json::from_slice::<Cluster>(&data)?.id)).transpose()
    }

    pub fn running_kafkas(&mut self) -> io::Result<Vec<BrokerId>> {
        Ok(self.children("/brokers/ids")?.iter().filter_map(|id| id.parse().ok()).collect())
    }

    /// The brokers to which Kafka has given replicas.
    pub fn kafkas_with_data(&mut self) -> io::Result<BTreeSet<BrokerId>> {
        #[derive(Deserialize)]
        struct Topic {
            partitions: BTreeMap<i32, Vec<BrokerId>>,
        }
        let mut brokers = BTreeSet::new();
        for name in self.children("/brokers/topics")? {
            if let Some(data) = self.data(&format!("/brokers/topics/{name}"))? {
                brokers.extend(serde_json::from_slice::<Topic>(&data)?.partitions.into_values().flatten());
            }
        }
        Ok(brokers)
    }
}

impl Drop for Board {
    fn drop(&mut self) {
        self.session.close();
    }
}
