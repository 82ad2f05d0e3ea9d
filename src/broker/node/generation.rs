//! A number in each log directory of a cluster's broker, which rises while records are written.
//!
//! The voters remember it (`cluster/quorum/witness.rs`). It shows a restore of only those files that have changed, which
//! [`crate::store::continuity`] cannot see. It needs no fsync, because a broker counts as one that may lack records after a
//! power failure anyway ([`super::last_run`]).

use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::{last_run, membership, rewinds};
use crate::api::Broker;
use crate::cluster::{Cluster, MetadataImage};
use crate::config::directory_history;
use crate::config::directory_notes::DirectoryNotes;
use crate::store::Health;
use crate::types::BrokerId;
use crate::types::hard_links::open_in_place;

const FILE: &str = "generation";
const INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Default)]
struct Note {
    generation: u64,
    /// Whether each partition of this broker had another broker in its ISR.
    is_replicated: bool,
}

impl Note {
    /// A file that cannot be read promises nothing.
    fn read(directory: &Path) -> Self {
        let bytes = fs::read(directory.join(directory_history::FOLDER).join(FILE)).unwrap_or_default();
        match bytes.split_first_chunk::<8>() {
            Some((generation, [flag, ..])) => {
                Self { generation: u64::from_be_bytes(*generation), is_replicated: *flag == 1 }
            }
            _ => Self::default(),
        }
    }

    /// In place, so that it works on a full disk.
    fn write(self, directory: &Path) -> io::Result<()> {
        let folder = directory.join(directory_history::FOLDER);
        if !folder.try_exists()? {
            fs::create_dir(&folder)?;
        }

        let mut bytes = self.generation.to_be_bytes().to_vec();
        bytes.push(u8::from(self.is_replicated));
        open_in_place(&folder.join(FILE))?.write_all_at(&bytes, 0)
    }
}

/// The lowest generation of the directories whose broker was killed. The others show by their registration if they are old.
pub(super) fn at_start(log_dirs: &[&DirectoryNotes]) -> Option<u64> {
    log_dirs.iter().filter(|notes| last_run::was_killed(notes)).map(|notes| Note::read(notes.path()).generation).min()
}

/// Whether a voter has seen a later generation than a killed broker's directory has. A file that cannot be read proves
/// nothing, and neither does one that a power failure may have set back.
pub(super) fn went_back(log_dirs: &[&DirectoryNotes], cluster: &Cluster) -> bool {
    let may_have_lost_power =
        |notes: &DirectoryNotes| notes.lost_end() == Some(rewinds::POWER_FAILURE) && !was_put_back(notes.path());
    let mut killed = log_dirs.iter().filter(|notes| last_run::was_killed(notes) && !may_have_lost_power(notes));
    killed.any(|notes| (1..cluster.highest_generation()).contains(&Note::read(notes.path()).generation))
}

/// Whether a tool has restored the file with its old mtime. `rsync -a` does so, and skips the files of
/// [`crate::store::continuity`] if its copy is from the same run.
pub(super) fn was_put_back(directory: &Path) -> bool {
    match fs::metadata(directory.join(directory_history::FOLDER).join(FILE)) {
        Ok(file) => (file.mtime(), file.mtime_nsec()) != (file.ctime(), file.ctime_nsec()),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Whether other brokers had all committed records of this directory when its broker last ran.
pub(super) fn was_replicated(directory: &Path) -> bool {
    Note::read(directory).is_replicated
}

fn is_replicated(image: &MetadataImage, id: BrokerId) -> bool {
    let mut own = image.topics().flat_map(|topic| &topic.partitions).filter(|state| state.replicas.contains(&id));
    own.all(|state| state.replicas.len() > 1 && state.isr[..] != [id])
}

/// Runs for ever, from the broker's registration on.
pub(super) async fn keep_raising(broker: Arc<Broker>) {
    let is_alone = membership::is_alone(&broker.config());
    loop {
        let image = broker.cluster.image();
        if !is_alone || image.brokers().count() > 1 {
            break;
        }
        broker.cluster.wait_applied(image.offset() + 1).await;
    }

    let mut note = Note::default();
    let mut noted_offset = None;
    let mut noted_ends = Vec::new();
    loop {
        let image = broker.cluster.image();
        let ends: Vec<_> = broker.replicas.stores().iter().map(|store| store.written_end()).collect();
        let is_new_image = noted_offset.replace(image.offset()) != Some(image.offset());
        if is_new_image {
            note.is_replicated = is_replicated(&image, broker.id);
        }

        if is_new_image || ends != noted_ends {
            // With the clock, it is also above what a voter remembers that is down now.
            let now_ms = u64::try_from(broker.clock.wall_ms()).unwrap_or(0);
            note.generation = note.generation.max(broker.cluster.highest_generation()).saturating_add(1).max(now_ms);
            if write_everywhere(&broker, note).await {
                broker.cluster.set_generation(Some(note.generation));
            }
            noted_ends = ends;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns whether all log directories that work have the note.
async fn write_everywhere(broker: &Broker, note: Note) -> bool {
    let stores = broker.replicas.stores().iter();
    let working =
        stores.filter(|store| store.offline().is_none() && !matches!(store.health(), Health::ReadOnly { .. }));
    let paths: Vec<PathBuf> = working.map(|store| store.path().to_owned()).collect();

    let write = move || {
        let mut is_everywhere = true;
        for path in paths {
            if let Err(error) = note.write(&path) {
                tracing::debug!(path = %path.display(), %error, "cannot raise the generation of this log directory");
                is_everywhere = false;
            }
        }
        is_everywhere
    };
    tokio::task::spawn_blocking(write).await.unwrap_or(false)
}
