//! What a node knows of its cluster, in a file for `ottla adopt --back`. Only controllers have the metadata on disk.
//!
//! A running node renews the file when the command asks for that with another file. So the command needs no
//! credentials, and only who can write to the log directory can ask.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::informed::Informed;
use super::quorum_log::Kept;
use super::safeguard::Safeguard;
use super::{defects, quorum_log, retention};
use crate::cluster::quorum::storage::DiskQuorumStore;
use crate::cluster::{Cluster, Delta, MetadataImage, PartitionState};
use crate::config::BrokerConfig;
use crate::config::kafka_folder::is_home;
use crate::config::meta_properties::{LAST_REGISTRATION, LAST_RUN, QUORUM, STOPPED};
use crate::folder::{Folder, is_there};
use crate::rank::Rank;
use crate::replica::ReplicaManager;
use crate::store::Health;
use crate::types::path_ext::PathExt;
use crate::types::{BrokerId, TopicIdPartition};
use crate::{AdoptError, at, failed, overrides, records, refuse};

const VIEW: &str = "view.json";
const QUESTION: &str = "question.json";

/// Without a question, the file matters only after a crash.
const RENEWAL: Duration = Duration::from_secs(30);
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);

const UNCLEAN: &str = "this node has not stopped cleanly, or an older Ottla ran last, so it may not know all topics. Start Ottla, wait until all replicas are in sync, and stop it. To go back with what it knows, add --force";

type Replica = (TopicIdPartition, BrokerId);

/// The first offset of each replica on this node's disks.
pub(super) type LocalStarts = BTreeMap<TopicIdPartition, i64>;

#[derive(Serialize, Deserialize)]
struct Note {
    /// In base64.
    image: String,
    behind: BTreeSet<Replica>,
    /// Only in the answer to a question.
    local_starts: Vec<(TopicIdPartition, i64)>,
    /// Also only there.
    #[serde(default)]
    defects: Vec<String>,
    #[serde(default)]
    informed: BTreeSet<BrokerId>,
    has_stopped: bool,
    #[serde(default)]
    voters: BTreeSet<BrokerId>,
    #[serde(default)]
    has_read_only_store: bool,
}

/// What a running node has last noted.
pub(crate) fn has_read_only_store(config: &BrokerConfig) -> bool {
    let is_noted = |note: Note| note.has_read_only_store && !note.has_stopped;
    Folder::every(config).iter().filter_map(|folder| folder.read(VIEW).ok()?).any(is_noted)
}

pub(super) struct View {
    pub image: Arc<MetadataImage>,
    pub rank: Rank,
    /// The replicas that may lack acknowledged records.
    pub behind: BTreeSet<Replica>,
    pub voters: BTreeSet<BrokerId>,
    pub informed: Informed,
    /// Whether the image has entries that the other voters may have replaced.
    pub may_be_overruled: bool,
}

impl View {
    fn of(note: &Note) -> Result<Self, AdoptError> {
        let image = MetadataImage::from_bytes(&STANDARD.decode(&note.image).map_err(failed)?).map_err(failed)?;
        let informed = Informed::new(image.clone(), note.informed.clone());
        Ok(Self {
            rank: Rank::committed(image.offset()),
            image: Arc::new(image),
            behind: note.behind.clone(),
            voters: note.voters.clone(),
            informed,
            may_be_overruled: false,
        })
    }

    /// Of a node that does not run. `None` only if it is forced, and nothing is readable.
    pub(super) fn read(folders: &[Folder], is_forced: bool) -> Result<Option<Self>, AdoptError> {
        let note = folders.iter().find_map(|folder| folder.read::<Note>(VIEW).transpose()).transpose()?;
        let has_stopped = note.as_ref().is_some_and(|note| note.has_stopped);
        let noted = note.as_ref().map(Self::of).transpose()?;

        let stored = match stored_view(folders, note.as_ref()) {
            Err(error) if !is_forced => {
                return refuse(format!(
                    "cannot read Ottla's metadata, so it is unknown what Kafka would lose: {error}. Start Ottla, which says how to repair them. To go back with what this node has noted, add --force"
                ));
            }
            read => read.ok().flatten(),
        };

        match (stored, noted) {
            (Some(stored), Some(noted)) if noted.image.offset() > stored.image.offset() => Ok(Some(noted)),
            (Some(stored), Some(Self { behind, mut informed, rank, .. })) => {
                informed.follow(&stored.image);
                let rank = rank.max(stored.rank);
                Ok(Some(Self { behind: if has_stopped { behind } else { stored.behind }, informed, rank, ..stored }))
            }
            (Some(stored), None) => Ok(Some(stored)),
            (None, noted) if has_stopped || is_forced => Ok(noted),
            (None, _) => refuse(UNCLEAN),
        }
    }

    /// Of a node that runs. Also returns its [`defects`].
    pub(super) fn ask(folders: &[Folder]) -> Result<(Self, LocalStarts, Vec<String>), AdoptError> {
        let deadline = Instant::now() + PATIENCE;
        let pause = || {
            std::thread::sleep(PAUSE);
            match Instant::now() < deadline {
                true => Ok(()),
                false => refuse(
                    "the running node does not answer. It must be ready, and have this version of Ottla. The check also works after you have stopped it",
                ),
            }
        };

        let folder = loop {
            match folders.iter().find(|folder| folder.has_note(VIEW)) {
                Some(folder) => break folder,
                None => pause()?,
            }
        };
        folder.write(QUESTION, &(), 0o644)?;
        while folder.has_note(QUESTION) {
            pause()?;
        }

        let note: Note = folder.read(VIEW)?.ok_or_else(|| failed("the node's answer is missing"))?;
        Ok((Self::of(&note)?, note.local_starts.into_iter().collect(), note.defects))
    }
}

fn stored_view(folders: &[Folder], note: Option<&Note>) -> Result<Option<View>, AdoptError> {
    let Some(path) = folders.iter().map(|folder| folder.home.join(QUORUM)).find(|path| path.may_be_there()) else {
        return Ok(None);
    };
    // RocksDB would begin an empty database there.
    if !path.join("CURRENT").is_there_as_file() {
        return Err(failed(format!("{}/CURRENT is missing", path.display())));
    }

    let store = DiskQuorumStore::open(&path).map_err(failed)?;
    let Kept { backup, rank, may_be_overruled } = quorum_log::read(store, has_crashed(folders, note)?)?;
    let voters: BTreeSet<_> = backup.voters().into_keys().collect();
    let mut view = View {
        behind: out_of_sync(&backup.image),
        image: backup.image,
        rank,
        voters,
        informed: Informed::default(),
        may_be_overruled,
    };
    view.informed.follow(&view.image);
    Ok((!view.image.cluster_id().is_empty()).then_some(view))
}

/// Ottla 0.2 writes no note, but it marks its clean stop in the log directories. Only brokers mark their start there.
fn has_crashed(folders: &[Folder], note: Option<&Note>) -> Result<bool, AdoptError> {
    if note.is_some_and(|note| note.has_stopped) {
        return Ok(false);
    }

    for folder in folders {
        let last_run = folder.home.join(LAST_RUN);
        if is_there(&folder.home.join(LAST_REGISTRATION))? && is_there(&last_run)? {
            return Ok(fs::read(&last_run).map_err(at(&last_run))?.trim_ascii() != STOPPED.as_bytes());
        }
    }
    Ok(note.is_some())
}

fn is_complete(state: &PartitionState, broker: BrokerId) -> bool {
    let is_eligible = state.rare.as_ref().is_some_and(|rare| rare.eligible_leader_replicas.contains(&broker));
    state.isr.contains(&broker) || is_eligible || state.replicas.len() == 1
}

fn out_of_sync(image: &MetadataImage) -> BTreeSet<Replica> {
    let mut found = BTreeSet::new();
    for topic in image.topics() {
        for (partition, state) in (0..).zip(&topic.partitions) {
            let id = TopicIdPartition { topic_id: topic.id, partition };
            found.extend(state.replicas.iter().filter(|one| !is_complete(state, **one)).map(|one| (id, *one)));
        }
    }
    found
}

enum Written {
    Never,
    At { offset: i64, time: Instant, had_read_only_store: bool },
    ForTheLastTime,
}

/// Keeps the file of a running node.
pub struct Witness {
    config: Arc<BrokerConfig>,
    folder: Folder,
    others: Vec<Folder>,
    cluster: Arc<Cluster>,
    replicas: Arc<ReplicaManager>,
    /// Where this node's log ended when another replica left the ISR because its broker stopped.
    left_at: Mutex<BTreeMap<Replica, Option<i64>>>,
    informed: Mutex<Informed>,
    written: Mutex<Written>,
    safeguard: Mutex<Safeguard>,
    /// On the folders that Kafka never had. By them the command sees that the node runs.
    locks: Mutex<Vec<File>>,
}

impl Witness {
    pub fn new(config: Arc<BrokerConfig>, cluster: Arc<Cluster>, replicas: Arc<ReplicaManager>) -> Self {
        let folder = Folder::at(config.metadata_log_dir());
        let others = Folder::every(&config).into_iter().filter(|other| *other != folder).collect();
        let written = Mutex::new(Written::Never);
        Self {
            config,
            folder,
            others,
            cluster,
            replicas,
            left_at: Mutex::default(),
            informed: Mutex::default(),
            written,
            safeguard: Mutex::default(),
            locks: Mutex::default(),
        }
    }

    fn has_read_only_store(&self) -> bool {
        let mut adopted = self.replicas.stores().iter().filter(|store| is_home(store.path()));
        adopted.any(|store| matches!(store.health(), Health::ReadOnly { .. }))
    }

    fn end_offset(&self, id: &TopicIdPartition) -> Option<i64> {
        self.replicas.partition(id.topic_id, id.partition).map(|partition| partition.log().end_offset())
    }

    /// Call this for each change of the metadata. It does not block.
    pub fn follow(&self, before: &MetadataImage, after: &MetadataImage, delta: &Delta) {
        self.informed_by(before, after);

        let mut left_at = self.left_at.lock();
        for id in &delta.partitions {
            let Some((old, new)) = before.partition(id).zip(after.partition(id)) else { continue };
            for broker in old.isr.iter().filter(|broker| !new.isr.contains(broker)) {
                let stops = |image: &MetadataImage| image.broker(*broker).is_some_and(|one| one.in_controlled_shutdown);
                match stops(before) || stops(after) {
                    true => left_at.insert((*id, *broker), self.end_offset(id)),
                    false => left_at.remove(&(*id, *broker)),
                };
            }
        }
    }

    fn informed_by(&self, earlier: &MetadataImage, later: &MetadataImage) -> BTreeSet<BrokerId> {
        let mut informed = self.informed.lock();
        informed.follow(earlier);
        informed.follow(later);
        informed.brokers.clone()
    }

    /// Call this before the node copies records or serves clients. It blocks.
    pub fn prepare(&self) -> Result<(), AdoptError> {
        *self.safeguard.lock() = Safeguard::new(&self.config, &self.cluster.image(), &self.replicas);
        self.guard_old_records()
    }

    /// Call this often. It blocks.
    pub fn look(&self) -> Result<(), AdoptError> {
        let guarded = self.guard_old_records();
        self.renew().and(guarded)
    }

    fn guard_old_records(&self) -> Result<(), AdoptError> {
        self.safeguard.lock().look(&self.config, &self.cluster.image(), &self.replicas)
    }

    /// Answers a question, and renews an old file.
    fn renew(&self) -> Result<(), AdoptError> {
        let mut written = self.written.lock();
        let is_asked = self.folder.has_note(QUESTION);
        let image = self.cluster.image();
        let is_due = match *written {
            Written::Never => self.begin().map(|()| true)?,
            Written::At { offset, time, had_read_only_store } => {
                (offset != image.offset() && time.elapsed() >= RENEWAL)
                    || had_read_only_store != self.has_read_only_store()
            }
            Written::ForTheLastTime => return Ok(()),
        };
        if !is_asked && !is_due {
            return Ok(());
        }

        let mut note = self.note(&image, &image)?;
        if is_asked {
            let usable: Vec<_> = self.replicas.stores().iter().filter(|one| one.offline().is_none()).cloned().collect();
            note.local_starts = records::local_starts(&usable)?.into_iter().collect();
            note.defects = defects::find(&usable, &image, self.replicas.broker_id())
                .unwrap_or_else(|error| vec![error.to_string()]);
        }
        self.write(&note)?;
        *written =
            Written::At { offset: image.offset(), time: Instant::now(), had_read_only_store: note.has_read_only_store };
        if is_asked { self.folder.forget(QUESTION) } else { Ok(()) }
    }

    fn begin(&self) -> Result<(), AdoptError> {
        for other in &self.others {
            // It had the file under an earlier configuration. One that has failed must not stop the others.
            let _ = other.forget(VIEW);
        }
        if !self.folder.is_kafkas() {
            self.locks.lock().extend(self.folder.try_lock()?);
            self.folder.raise_barrier_on_new_disk()?;
        }
        self.note_properties()
    }

    fn note_properties(&self) -> Result<(), AdoptError> {
        retention::note(&self.config).and(overrides::note_changes(&self.config))
    }

    /// `serving` is from before the node began to stop, which takes its replicas out of the ISR.
    pub fn stopped(&self, serving: &MetadataImage) -> Result<(), AdoptError> {
        if matches!(self.close(), Written::ForTheLastTime) {
            return Ok(());
        }
        let guarded = self.guard_old_records();
        self.write(&Note { has_stopped: true, ..self.note(serving, &self.cluster.image())? })?;
        self.note_properties().and(guarded)
    }

    /// There is no way back any more.
    pub fn end(&self) -> Result<(), AdoptError> {
        self.close();
        self.safeguard.lock().end(&self.replicas);
        self.folder.forget(VIEW)
    }

    fn close(&self) -> Written {
        let earlier = std::mem::replace(&mut *self.written.lock(), Written::ForTheLastTime);
        self.locks.lock().clear();
        earlier
    }

    fn note(&self, serving: &MetadataImage, last: &MetadataImage) -> Result<Note, AdoptError> {
        let left_at = self.left_at.lock().clone();
        let mut behind = out_of_sync(serving);
        behind.retain(|replica| left_at.get(replica) != Some(&self.end_offset(&replica.0)));

        let image = STANDARD.encode(last.to_bytes().map_err(failed)?);
        let voters = self.cluster.quorum_status().voters.iter().map(|voter| voter.id).collect();
        Ok(Note {
            image,
            behind,
            local_starts: Vec::new(),
            defects: Vec::new(),
            informed: self.informed_by(serving, last),
            has_stopped: false,
            voters,
            has_read_only_store: self.has_read_only_store(),
        })
    }

    /// It has the keys of SCRAM users.
    fn write(&self, note: &Note) -> Result<(), AdoptError> {
        self.folder.write(VIEW, note, 0o600)
    }
}
