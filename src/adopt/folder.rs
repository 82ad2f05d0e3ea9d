//! One log directory of Kafka: its locks, and the files that say how far its adoption is.

use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

use super::guards::Guards;
use super::histories::Ends;
use super::{AdoptError, at, checksum, failed, names, refuse, some_of};
use crate::cluster::metadata::apply::apply;
use crate::cluster::{Delta, Inheritance, MetadataImage};
use crate::config::BrokerConfig;
use crate::config::kafka_folder::{FIRST_SET_ASIDE, KafkaIdentity, configured, folder_name};
use crate::config::meta_properties::{OWN, QUORUM, try_all_ids, try_siblings};
use crate::store::disk::{DiskStore, StoreOptions, has_records};
use crate::store::{RecordStore, continuity, spare};
use crate::types::id::uuid_text;
use crate::types::path_ext::PathExt;

/// In the home. Kafka 2 must be able to read all files of the home itself, but it does not look into folders.
pub(super) const ADOPTION: &str = "adoption";
/// Beside it, on a new disk that has gone back: its notes from before it had a home.
pub(super) const EARLIER_NOTES: &str = "adoption.earlier";
const STATE: &str = "state.json";
const INHERITANCE: &str = "metadata.json";
/// The same after the quorum has got them. The way back compares with them if it cannot reach ZooKeeper.
pub(super) const USED_INHERITANCE: &str = "metadata.used.json";
/// Ottla 0.2 writes this when it stops, and its way back trusts it.
const LACKS: &str = "lacks.json";

/// `--secure` fills this folder of the home before the adoption begins.
const SECURE: &str = "secure";

/// Kafka does not start beside this folder, and shows its name.
pub(super) const BARRIER: &str = "in_use_by_ottla";

/// A note that says that the barrier stands until people go back.
const BARRIER_LASTS: &str = "barrier.json";

/// Space for a change of phase. `--finish` is a way out of a full disk, so it must work on one.
pub(super) const NOTE_BYTES: u64 = 256 * 1024;

const KAFKAS_LOCK: &str = ".lock";

/// README.md says what each means after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    Importing,
    Imported,
    Serving,
    GoingBack,
    Abandoned,
    Finishing,
    Finished,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct State {
    pub phase: Phase,
    /// All log directories that were adopted together.
    pub folders: Vec<PathBuf>,
    /// Whether the cluster has no other node.
    pub is_alone: bool,
    pub ends: Ends,
    /// Whether Kafka's files have changed since the swap. Ottla 0.2 then refuses to go back.
    #[serde(rename = "has_diverged")]
    pub has_changed: bool,
    /// Whether other notes explain all of that, so that Kafka has no records of its own. Ottla 0.2 drops this field.
    #[serde(default)]
    pub is_change_known: bool,
    pub guards: Guards,
    /// The levels of the features that decide what is in the internal topics.
    pub levels: Vec<(String, i16)>,
}

impl State {
    /// Whether Kafka has run since the swap, and people have chosen Ottla's history.
    pub fn has_diverged(&self) -> bool {
        self.has_changed && !self.is_change_known
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folder {
    pub(super) path: PathBuf,
    pub(super) home: PathBuf,
}

impl Folder {
    /// Those of a node's log directories that Kafka has used.
    pub fn all(config: &BrokerConfig) -> Vec<Self> {
        Self::every(config).into_iter().filter(Self::is_kafkas).collect()
    }

    /// Also those that only Ottla has used. Each of these is its own home.
    pub(super) fn every(config: &BrokerConfig) -> Vec<Self> {
        let mut all = Vec::new();
        for folder in config.log_dirs().into_iter().chain([config.metadata_log_dir()]).map(Self::at) {
            if !all.contains(&folder) {
                all.push(folder);
            }
        }
        all
    }

    /// As [`Self::every`], without the empty ones: their volumes may not be mounted.
    pub(super) fn present(config: &BrokerConfig) -> Vec<Self> {
        let mut all = Self::every(config);
        all.retain(|folder| folder.is_kafkas() || is_used(&folder.home) || folder.has_notes());
        all
    }

    pub(super) fn at(home: PathBuf) -> Self {
        Self { path: configured(&home).to_owned(), home }
    }

    pub(super) fn is_kafkas(&self) -> bool {
        self.path != self.home
    }

    /// Keeps other processes of Ottla out. `None` if one is in.
    pub(super) fn try_lock(&self) -> Result<Option<File>, AdoptError> {
        let folder = File::open(&self.path).map_err(at(&self.path))?;
        // Some network file systems cannot lock a folder. The store has a lock of its own.
        Ok((flock(&folder, FlockOperation::NonBlockingLockExclusive) != Err(Errno::WOULDBLOCK)).then_some(folder))
    }

    /// Keeps Kafka out, if its lock file exists. A lock for reading is enough, and needs no right to write.
    ///
    /// The process loses this lock when it closes any descriptor of the file.
    pub(super) fn lock_kafka_out(&self) -> Result<Option<File>, AdoptError> {
        let path = self.path.join(KAFKAS_LOCK);
        let Some(file) = if_there(File::open(&path)).map_err(at(&path))? else { return Ok(None) };
        match fcntl_lock(&file, FlockOperation::NonBlockingLockShared) {
            Ok(()) => Ok(Some(file)),
            Err(Errno::AGAIN | Errno::ACCESS) => {
                refuse(format!("Apache Kafka is running in {}: stop it first", self.path.display()))
            }
            Err(error) => Err(at(&path)(error.into())),
        }
    }

    /// As [`Self::lock_kafka_out`], and makes the file: Kafka removes it when it stops.
    pub(super) fn keep_kafka_out(&self) -> Result<Option<File>, AdoptError> {
        let path = self.path.join(KAFKAS_LOCK);
        if !path.is_there() {
            let file = File::options().append(true).create(true).open(&path).map_err(at(&path))?;
            // Kafka may come back as another user. Not every file system has modes.
            let _ = file.set_permissions(Permissions::from_mode(0o666));
        }
        self.lock_kafka_out()
    }

    /// Keeps Kafka out also when no process of Ottla runs.
    pub(super) fn raise_barrier(&self) -> Result<(), AdoptError> {
        spare::lend(&self.home, NOTE_BYTES, || fs::create_dir_all(self.path.join(BARRIER))).map_err(at(&self.path))?;
        sync(&self.path)
    }

    /// As [`Self::raise_barrier`], and later starts of Ottla leave it.
    pub(super) fn raise_lasting_barrier(&self) -> Result<(), AdoptError> {
        self.raise_barrier()?;
        if self.has_note(BARRIER_LASTS) { Ok(()) } else { self.write(BARRIER_LASTS, &(), 0o644) }
    }

    pub(super) fn remove_leftover_barrier(&self) -> Result<(), AdoptError> {
        if self.try_has_note(BARRIER_LASTS)? { Ok(()) } else { self.remove_barrier() }
    }

    /// For a folder that Kafka never had. Its controller would vote there with an empty log, unless it fails at this file.
    /// Ottla never reads the file, and the way back moves it into the home.
    pub(super) fn raise_barrier_on_new_disk(&self) -> Result<(), AdoptError> {
        const TEXT: &str = "in_use_by_ottla: run `ottla adopt --back` before you start Kafka here.\n";
        assert!(!self.is_kafkas(), "Kafka's own files must stay as they are");

        let path = self.path.join("bootstrap.checkpoint");
        spare::lend(&self.home, NOTE_BYTES, || fs::write(&path, TEXT)).map_err(at(&path))?;
        sync(&self.path)
    }

    pub(super) fn may_have_barrier(&self) -> bool {
        self.path.join(BARRIER).may_be_there()
    }

    pub(super) fn remove_barrier(&self) -> Result<(), AdoptError> {
        remove(&self.path, BARRIER)
    }

    pub(super) fn state(&self) -> Result<Option<State>, AdoptError> {
        self.read(STATE)
    }

    pub(super) fn note(&self, state: &State) -> Result<(), AdoptError> {
        self.write(STATE, state, 0o644)
    }

    pub(super) fn enter(&self, phase: Phase) -> Result<(), AdoptError> {
        let other = self.state()?.filter(|state| state.phase != phase);
        other.map_or(Ok(()), |state| self.note(&State { phase, ..state }))
    }

    pub(super) fn inheritance(&self) -> Result<Option<Inheritance>, AdoptError> {
        self.read(INHERITANCE)
    }

    /// It has the keys of SCRAM users.
    pub(super) fn keep_inheritance(&self, inheritance: &Inheritance) -> Result<(), AdoptError> {
        self.write(INHERITANCE, inheritance, 0o600)
    }

    pub(super) fn retire_inheritance(&self) -> Result<(), AdoptError> {
        let folder = self.home.join(ADOPTION);
        let renamed = if_there(fs::rename(folder.join(INHERITANCE), folder.join(USED_INHERITANCE)));
        renamed.map_err(at(&folder))?.map_or(Ok(()), |()| sync(&folder))
    }

    /// Whether the home has been part of a running cluster.
    pub(super) fn has_served(&self) -> Result<bool, AdoptError> {
        Ok(may_be_used(&self.home) && !self.try_has_note(INHERITANCE)?)
    }

    pub(super) fn restore_earlier_notes(&self) -> Result<(), AdoptError> {
        let earlier = self.home.join(EARLIER_NOTES);
        if !earlier.try_is_there().map_err(at(&earlier))? {
            return Ok(());
        }

        let notes = self.home.join(ADOPTION);
        for name in names(&earlier)? {
            fs::rename(earlier.join(&name), notes.join(&name)).map_err(at(&earlier))?;
        }
        sync(&notes)
    }

    pub(super) fn forget_lacks(&self) -> Result<(), AdoptError> {
        self.forget(LACKS)
    }

    pub(super) fn has_notes(&self) -> bool {
        self.home.join(ADOPTION).is_there()
    }

    pub(super) fn may_have_notes(&self) -> bool {
        self.home.join(ADOPTION).may_be_there()
    }

    /// `false` if the disk does not answer.
    pub(super) fn has_note(&self, name: &str) -> bool {
        self.try_has_note(name).unwrap_or(false)
    }

    pub(super) fn try_has_note(&self, name: &str) -> Result<bool, AdoptError> {
        is_there(&self.home.join(ADOPTION).join(name))
    }

    pub(super) fn forget(&self, name: &str) -> Result<(), AdoptError> {
        remove(&self.home.join(ADOPTION), name)
    }

    pub(super) fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, AdoptError> {
        let path = self.home.join(ADOPTION).join(name);
        let Some(bytes) = if_there(fs::read(&path)).map_err(at(&path))? else { return Ok(None) };
        let json = checksum::verify(&String::from_utf8_lossy(&bytes)).ok_or_else(|| "wrong checksum".to_owned());
        json.and_then(|json| serde_json::from_str(&json).map_err(|error| error.to_string())).map(Some).or_else(|error| {
            refuse(format!(
                "{} is damaged, or a newer Ottla wrote it ({error}). Start that version, or remove the file and start again",
                path.display()
            ))
        })
    }

    pub(super) fn write(&self, name: &str, value: &impl Serialize, mode: u32) -> Result<(), AdoptError> {
        let folder = self.home.join(ADOPTION);
        let (path, beside) = (folder.join(name), folder.join(format!("{name}.tmp")));
        let bytes = checksum::add(serde_json::to_string(value).map_err(failed)?).into_bytes();
        let write = || -> io::Result<()> {
            fs::create_dir_all(&folder)?;
            let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(&beside)?;
            file.write_all(&bytes)?;
            file.sync_all()?;
            fs::rename(&beside, &path)
        };
        spare::lend(&self.home, NOTE_BYTES + bytes.len() as u64, write).map_err(at(&path))?;
        [&folder, &self.home, &self.path].into_iter().try_for_each(|folder| sync(folder))
    }

    /// Removes what an import has left that did not get to its end.
    pub(super) fn clear_home(&self) -> Result<(), AdoptError> {
        let mut left = names(&self.home)?.into_iter().filter(|name| name != ADOPTION && name != SECURE);
        left.try_for_each(|name| remove(&self.home, &name))
    }

    /// Gives the home another name that Kafka skips and that none of `all` has, and returns it.
    pub(super) fn set_home_aside(&self, all: &[Self]) -> Result<PathBuf, AdoptError> {
        let is_free = |name: &String| all.iter().all(|folder| !folder.path.join(name).is_there());
        let place = self.path.join((FIRST_SET_ASIDE..u32::MAX).map(folder_name).find(is_free).unwrap_or_default());
        fs::rename(&self.home, &place).map_err(at(&self.home))?;
        if place.join(SECURE).may_be_there() {
            fs::create_dir(&self.home).map_err(at(&self.home))?;
            fs::rename(place.join(SECURE), self.home.join(SECURE)).map_err(at(&self.home))?;
        }
        sync(&self.path)?;
        Ok(place)
    }
}

/// Whether a broker of Ottla has used this log directory. `false` if its disk does not answer at all: that one stays
/// offline, and must not keep the others from starting.
pub(super) fn is_used(directory: &Path) -> bool {
    let has = |name: &str| directory.join(name).is_there();
    has(OWN) || has(QUORUM) || (has("records") && has_records(directory))
}

/// As [`is_used`], for whoever removes the directory or leaves it out. `true` if its disk does not answer.
pub(super) fn may_be_used(directory: &Path) -> bool {
    may_have_store(directory) || directory.join(QUORUM).may_be_there()
}

pub(super) fn may_have_store(directory: &Path) -> bool {
    directory.join(OWN).may_be_there() || has_records(directory)
}

pub(super) fn is_there(path: &Path) -> Result<bool, AdoptError> {
    path.try_is_there().map_err(at(path))
}

/// Keeps other processes of Ottla out of all folders, and Kafka as far as that changes nothing.
pub(super) fn lock_all(folders: &[Folder]) -> Result<Vec<File>, AdoptError> {
    let mut locks = Vec::new();
    for folder in folders {
        let Some(lock) = folder.try_lock()? else {
            return refuse(format!("{} is in use by another process of Ottla: stop it first", folder.path.display()));
        };
        locks.push(lock);
        locks.extend(folder.lock_kafka_out()?);
    }
    Ok(locks)
}

/// The states of those folders that have one.
pub(super) fn states(folders: &[Folder]) -> Result<Vec<State>, AdoptError> {
    folders.iter().filter_map(|folder| folder.state().transpose()).collect()
}

/// `None` if Ottla 0.2 has adopted these folders.
pub(super) fn image_at_swap(folders: &[Folder]) -> Result<Option<MetadataImage>, AdoptError> {
    let found = folders.iter().find_map(|folder| folder.read::<Inheritance>(USED_INHERITANCE).transpose());
    let Some(inheritance) = found.transpose()? else { return Ok(None) };

    let mut image = MetadataImage::default();
    apply(&mut image, &inheritance.records, &mut Delta::default()).map_err(failed)?;
    Ok(Some(image))
}

/// The phase of the node. Its folders change one after the other, so a crash can leave them in two phases.
pub(super) fn phase(states: &[State]) -> Option<Phase> {
    use Phase::{Abandoned, Finished, Finishing, GoingBack, Imported, Importing, Serving};
    let strongest_first = [Finishing, Finished, Abandoned, GoingBack, Serving, Importing, Imported];
    strongest_first.into_iter().find(|phase| states.iter().any(|state| state.phase == *phase))
}

/// [`phase`] would take such folders for Kafka's. But Ottla may have taken records since `--keep ottla`.
pub(super) fn check_not_partly_given_back(states: &[State]) -> Result<(), AdoptError> {
    let has = |wanted: Phase| states.iter().any(|state| state.phase == wanted);
    if has(Phase::Abandoned) && has(Phase::Serving) {
        return refuse(
            "some log directories were given back to Kafka, and Ottla's history counts in others. Perhaps one was not mounted during `ottla adopt --keep`. With all of them mounted, run `ottla adopt --keep ottla` or `ottla adopt --keep kafka`",
        );
    }
    Ok(())
}

/// A folder with its ids, and with the ids and paths that it has noted of the others.
struct Neighbour<'a> {
    folder: &'a Folder,
    ids: Vec<Uuid>,
    siblings: Vec<(String, PathBuf)>,
}

impl<'a> Neighbour<'a> {
    fn read(folder: &'a Folder) -> Result<Self, AdoptError> {
        let home = &folder.home;
        Ok(Self { folder, ids: try_all_ids(home).map_err(failed)?, siblings: try_siblings(home).map_err(failed)? })
    }

    fn knows(&self, other: &Self) -> bool {
        self.siblings.iter().any(|(id, _)| other.ids.iter().any(|own| uuid_text(*own) == *id))
    }

    fn knows_place_of(&self, other: &Self) -> bool {
        self.siblings.iter().any(|(_, path)| configured(path) == configured(&other.folder.home))
    }
}

/// A folder that was missing at a later adoption still has its old home. Its copies of partitions would win over the
/// newer ones. Each adoption gives the homes new ids, and the old home still lists those from before.
pub(super) fn check_one_adoption(folders: &[Folder]) -> Result<(), AdoptError> {
    let all = folders.iter().map(Neighbour::read).collect::<Result<Vec<_>, _>>()?;

    let may_have_state = |one: &Neighbour| one.folder.try_has_note(STATE).unwrap_or(true);
    for adopted in all.iter().filter(|one| may_have_state(one) && !one.ids.is_empty()) {
        let is_stranger = |other: &&Neighbour| {
            other.folder.path != adopted.folder.path
                && other.knows_place_of(adopted)
                && !other.knows(adopted)
                && !adopted.knows(other)
        };
        if let Some(other) = all.iter().filter(|one| may_be_used(&one.folder.home)).find(is_stranger) {
            return refuse(format!(
                "{} and {} are from different adoptions, so their records do not fit together. Take the one that was missing at the last adoption out of log.dirs. Keep its files: they may have records that the others lack",
                other.folder.path.display(),
                adopted.folder.path.display()
            ));
        }
    }
    Ok(())
}

/// For a command, which must never change only some folders of a node.
pub(super) fn phase_of_all(folders: &[Folder], is_forced: bool) -> Result<Phase, AdoptError> {
    check_one_broker(folders)?;
    let states = states(folders)?;
    if let Some(state) = states.iter().find(|state| !is_forced && state.folders.len() > folders.len()) {
        let all = some_of(state.folders.iter().map(|path| path.display()));
        return refuse(format!(
            "these folders were adopted together: {all}. Mount and name all of them. If one is lost for good, add --force"
        ));
    }
    if states.is_empty() {
        // This tells a lost state from none.
        super::histories::check_single(folders)?;
    }
    phase(&states).map_or_else(|| refuse("Ottla has not adopted these folders. Name the broker's log.dirs"), Ok)
}

/// A pattern such as `/srv/kafka/*` can name the folders of several brokers.
fn check_one_broker(folders: &[Folder]) -> Result<(), AdoptError> {
    let mut known = folders.iter().filter_map(|folder| Some((folder, KafkaIdentity::read(&folder.path).ok()?)));
    let Some((first, own)) = known.next() else { return Ok(()) };

    let is_other = |found: &KafkaIdentity| {
        let cluster_ids = found.cluster_id.as_ref().zip(own.cluster_id.as_ref());
        found.node_id != own.node_id || cluster_ids.is_some_and(|(one, other)| one != other)
    };
    match known.find(|(_, found)| is_other(found)) {
        Some((other, _)) => refuse(format!(
            "{} and {} belong to different brokers. Name the log.dirs of one broker",
            first.path.display(),
            other.path.display()
        )),
        None => Ok(()),
    }
}

/// Unlike [`phase_of_all`], this also notices the absence of a disk that was added after the swap.
pub(super) fn check_all_there(present: &[Folder], is_forced: bool) -> Result<(), AdoptError> {
    if is_forced {
        return Ok(());
    }

    let noted = present.iter().map(|folder| try_siblings(&folder.home).map_err(failed));
    let noted = noted.collect::<Result<Vec<_>, _>>()?;
    let Some(used) = noted.iter().find(|used| used.len() > present.len()) else { return Ok(()) };

    let used = some_of(used.iter().map(|(_, path)| configured(path).display()));
    refuse(format!("Ottla has used these folders: {used}. Name all of them. If one is lost for good, add --force"))
}

/// Opens the stores in these directories for `work`, and closes them.
pub(super) fn with_stores<T>(
    config: &BrokerConfig,
    directories: &[PathBuf],
    work: impl FnOnce(&[Arc<dyn RecordStore>]) -> Result<T, AdoptError>,
) -> Result<T, AdoptError> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(failed)?;
    let mut stores: Vec<Arc<dyn RecordStore>> = Vec::new();
    let opened = directories.iter().try_for_each(|directory| {
        spare::prepare_start(directory);
        let mut options = StoreOptions::new(directory);
        options.has_kept_writes = continuity::is_kill_proven(directory);
        options.direct_io = config.store_direct_io;
        options.record_file_bytes = u64::try_from(config.store_record_file_bytes).unwrap_or(options.record_file_bytes);
        DiskStore::open(options).map(|store| stores.push(Arc::new(store))).map_err(failed)
    });
    let mut result = opened.and_then(|()| work(&stores));
    for store in &stores {
        let closed = runtime.block_on(async { store.close().await }).map_err(failed);
        result = result.and_then(|value| closed.map(|()| value));
    }
    result
}

pub(super) fn if_there<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Removes a file or a folder, if it exists.
pub(super) fn remove(folder: &Path, name: &str) -> Result<(), AdoptError> {
    let path = folder.join(name);
    let Some(found) = if_there(fs::symlink_metadata(&path)).map_err(at(&path))? else { return Ok(()) };
    let removed = if found.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
    removed.map_err(at(&path))?;
    sync(folder)
}

pub(super) fn sync(folder: &Path) -> Result<(), AdoptError> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(at(folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_barrier_stays_if_the_disk_does_not_say_whether_it_must_last() {
        let directory = tempfile::tempdir().unwrap();
        let folder = Folder { path: directory.path().to_owned(), home: directory.path().join("home") };
        fs::create_dir(&folder.home).unwrap();
        folder.raise_barrier().unwrap();
        // A link to itself fails each call, also for root.
        let notes = folder.home.join(ADOPTION);
        std::os::unix::fs::symlink(&notes, &notes).unwrap();

        assert!(folder.remove_leftover_barrier().is_err());
        assert!(folder.may_have_barrier());

        fs::remove_file(&notes).unwrap();
        folder.remove_leftover_barrier().unwrap();
        assert!(!folder.may_have_barrier());
    }
}
