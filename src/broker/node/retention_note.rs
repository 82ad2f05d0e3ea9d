//! A broker notes what its topics keep.
//!
//! Controllers from a backup can bring back a shorter retention, while this broker has all records that the longer one
//! kept. Nobody has asked to delete those, so the broker does not start until a person has chosen. A node that is also a
//! controller sets the longer one again: nobody could do that while it is down.

pub(super) mod policy;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

use self::policy::Policy;
use super::metadata_notes::{note_directories, path_in, read_all, wait_for_files};
use super::{bootstrap, follow};
use crate::api::Broker;
use crate::cluster::decide::configs::{ConfigChange, ConfigOp};
use crate::cluster::decide::forgotten_replicas::is_first_start_after_restore;
use crate::cluster::metadata::lineage::Position;
use crate::cluster::{ClusterError, ConfigResource, MetadataImage};
use crate::config::directory_history;

const FILE: &str = "retention.json";
const CONTROLLER_FILE: &str = "controller-retention.json";
const INTERVAL: Duration = Duration::from_millis(250);
const RETRY_AFTER: Duration = Duration::from_secs(5);
const RISK: &str = "restored settings may delete records that a later retention has kept";

/// By topic id.
type Note = BTreeMap<Uuid, Policy>;

#[derive(Serialize, Deserialize)]
struct StoredNote {
    /// Of the metadata that had these settings. `None` until an upgrade is finalised.
    position: Option<Position>,
    topics: Note,
}

impl StoredNote {
    fn is_forgotten_in(&self, image: &MetadataImage) -> bool {
        self.position.is_some_and(|position| !position.is_within(image))
    }
}

/// The topics that now keep less than noted, with their noted and their current settings.
fn shortened(broker: &Broker, note: Note) -> Vec<(Arc<str>, Policy, Policy)> {
    let (image, config) = (broker.cluster.image(), broker.config());
    let resolve = follow::resolver(broker.shared_config());

    let compare = |(id, before): (Uuid, Policy)| {
        let topic = Arc::clone(image.topic_name(&id)?);
        let (before, now) = (before.settable_in(&image), Policy::of(&resolve(&image, &topic), &config, &image));
        now.keeps_less_than(before).then_some((topic, before, now))
    };
    note.into_iter().filter_map(compare).collect()
}

/// For each start of a controller, before anything is deleted.
pub(super) async fn reapply_if_forgotten(broker: &Broker) -> Result<(), ClusterError> {
    // Not only the newest: that one may have been written while another directory was offline.
    let mut notes = read_all::<StoredNote>(broker, CONTROLLER_FILE, RISK, |path| is_from_before_restore(broker, path))?;
    let is_forgotten = |(note, _): &(StoredNote, PathBuf)| note.is_forgotten_in(&broker.cluster.image());
    // After a power failure, this node's image may only be behind.
    while notes.iter().any(is_forgotten) && !broker.cluster.has_caught_up() {
        tokio::time::sleep(INTERVAL).await;
    }
    notes.retain(is_forgotten);
    if notes.is_empty() {
        return Ok(());
    }
    broker.cluster.wait_published(broker.cluster.image().offset()).await;

    let (note, overrule) = merge(notes);
    for (topic, before, now) in shortened(broker, note) {
        // Somebody may have raised another limit since the restore.
        let values = before.union(now).values(now);
        tracing::warn!(%topic, ?values, "the restored metadata would delete records that this node has kept, so the topic gets these settings. Check them with `ottla configs`");

        let set = |value: String| ConfigChange { op: ConfigOp::Set, value: Some(value.into()) };
        let changes = values.into_iter().map(|(key, value)| (key.into(), set(value))).collect();
        bootstrap::set_configs(broker, ConfigResource::topic(&*topic), changes).await?.map_err(|reason| {
            ClusterError::Start(format!("cannot set the later retention of {topic} again: {reason}. {overrule}"))
        })?;
    }
    Ok(())
}

/// Each start writes the note anew.
fn is_from_before_restore(broker: &Broker, note: &Path) -> bool {
    let written_ms = fs::metadata(note).map_or(0, |file| file.mtime().saturating_mul(1000));
    Position::of(&broker.cluster.image()).is_some_and(|now| now.restored_at_ms > written_ms)
}

/// Returns the settings that keep most, and a sentence that says how to give them up.
fn merge(notes: Vec<(StoredNote, PathBuf)>) -> (Note, String) {
    let mut merged = Note::new();
    let mut paths = Vec::new();
    for (note, path) in notes {
        for (id, policy) in note.topics {
            merged.entry(id).and_modify(|known| *known = known.union(policy)).or_insert(policy);
        }
        paths.push(path.display().to_string());
    }
    (merged, format!("To let the restored settings delete records, remove {}", paths.join(" and ")))
}

/// For each start of a broker, before anything is deleted. The error says why it must not go on. A controller has a note
/// for this only if it was no controller in its last run.
pub(super) fn check(broker: &Broker, knows_last_run: bool) -> Result<(), ClusterError> {
    // Only the first log directory has the broker's position in the metadata, and that one may be new.
    let image = broker.cluster.image();
    let is_restored = !knows_last_run || is_first_start_after_restore(&image, broker.id);

    let mut notes = read_all::<StoredNote>(broker, FILE, RISK, |_| is_restored)?;
    if !broker.config().is_controller() {
        notes.extend(read_all(broker, CONTROLLER_FILE, RISK, |_| is_restored)?);
    }
    // Controllers from snapshots show no restore.
    notes.retain(|(note, _)| is_restored || note.is_forgotten_in(&image));

    let (note, overrule) = merge(notes);
    let commands: Vec<_> =
        shortened(broker, note).iter().map(|(topic, before, now)| before.command(topic, *now)).collect();
    if commands.is_empty() {
        return Ok(());
    }
    Err(ClusterError::Start(format!(
        "the controllers went back to backups or snapshots, in which some topics keep fewer records than at this broker's last run. To keep them, run this and start the broker again:\n{}\n{overrule}",
        commands.join("\n")
    )))
}

/// Runs for ever, after [`check`].
pub(super) async fn keep(broker: Arc<Broker>) {
    let directories = note_directories(&broker);
    // A disk that fails or hangs must not keep the note from the others.
    join_all(directories.iter().map(|directory| keep_in(&broker, directory))).await;
}

async fn keep_in(broker: &Broker, directory: &Path) {
    let mut noted = None;
    let mut noted_changes = None;
    let mut has_warned = false;
    loop {
        let replicas = &broker.replicas;
        let changes = Some((replicas.changes(), replicas.stray_count(), broker.cluster.image().format_version()));
        if changes != noted_changes {
            match update(broker, directory.to_owned(), &mut noted).await {
                Ok(()) => noted_changes = changes,
                Err(error) if !has_warned => {
                    has_warned = true;
                    tracing::warn!(%error, log_dir = %directory.display(), "cannot note the topics' retention; trying again");
                }
                Err(_) => tokio::time::sleep(RETRY_AFTER).await,
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// For a stop, while [`keep`] still runs: it may not have stored the last change yet.
pub(super) async fn wait_until_stored(broker: &Broker) {
    if Position::of(&broker.cluster.image()).is_none() {
        return;
    }

    let is_current = |stored: Option<StoredNote>| stored.is_some_and(|note| note.topics == current_note(broker));
    wait_for_files(broker, file_of(broker), is_current).await;
}

fn file_of(broker: &Broker) -> &'static str {
    if broker.config().is_controller() { CONTROLLER_FILE } else { FILE }
}

fn current_note(broker: &Broker) -> Note {
    let (image, config) = (broker.cluster.image(), broker.config());
    let served = broker.replicas.partitions();
    let mut note: Note =
        served.iter().map(|one| (one.id().topic_id, Policy::of(&one.config(), &config, &image))).collect();

    // The records in a stray or in an offline directory may come back after a restore.
    let with_strays = broker.replicas.stray_topics();
    let resolve = follow::resolver(broker.shared_config());
    for topic in image.topics() {
        let is_assigned = || topic.partitions.iter().any(|state| state.replicas.contains(&broker.id));
        if !note.contains_key(&topic.id) && (with_strays.contains(&topic.id) || is_assigned()) {
            note.insert(topic.id, Policy::of(&resolve(&image, &topic.name), &config, &image));
        }
    }
    note
}

/// Also removes the note of the other role, which would grow outdated. Blocks.
fn store(directory: &Path, file: &str, content: &StoredNote) -> io::Result<()> {
    directory_history::write(directory, file, content)?;

    let other = if file == FILE { CONTROLLER_FILE } else { FILE };
    match fs::remove_file(path_in(directory, other)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

async fn update(broker: &Broker, directory: PathBuf, noted: &mut Option<Note>) -> io::Result<()> {
    let note = current_note(broker);
    if noted.as_ref() == Some(&note) {
        return Ok(());
    }

    // A failed write leaves a file behind, which only the next one removes.
    *noted = None;
    let content = StoredNote { position: Position::of(&broker.cluster.image()), topics: note.clone() };
    if content.position.is_none() && broker.config().is_controller() {
        return Ok(());
    }
    let file = file_of(broker);
    tokio::task::spawn_blocking(move || store(&directory, file, &content)).await??;
    *noted = Some(note);
    Ok(())
}
