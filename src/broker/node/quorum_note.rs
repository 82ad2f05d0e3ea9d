//! A broker that is no controller notes which quorum it follows and how far, because it keeps no metadata that would say so.
//! A controller notes only the quorum, for the case that it loses that role.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

use super::NodeError;
use crate::cluster::metadata::lineage::Position;
use crate::cluster::quorum::quorum_id::{self, FILE};
use crate::cluster::{Cluster, MetadataImage};
use crate::config::BrokerConfig;
use crate::config::meta_properties::{self, MetaError};
use crate::types::hard_links;

/// The first line has two ids.
const POSITION_AT: u64 = 2 * (uuid::fmt::Hyphenated::LENGTH as u64 + 1);

/// Limits the fsyncs while the metadata change all the time.
const PAUSE: Duration = Duration::from_millis(50);

struct Note {
    quorum: Uuid,
    position: Option<Position>,
}

/// `rm -r data/*` leaves the hidden note. So it names its directory, and does not count for the next one.
fn id_of(directory: &Path) -> Result<Option<Uuid>, MetaError> {
    match meta_properties::read(directory) {
        Ok(meta) => Ok(meta.map(|meta| meta.directory_id.unwrap_or_default())),
        // Such a folder has not been adopted yet.
        Err(MetaError::OfKafka { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn read(config: &BrokerConfig) -> Result<Option<Uuid>, NodeError> {
    if !config.is_controller() && read_note(config)?.is_none() {
        move_note(config).map_err(|source| NodeError::Io { what: "moving the id of the metadata quorum", source })?;
    }
    Ok(read_note(config)?.map(|note| note.quorum))
}

/// After a change of `metadata.log.dir`, or of the order of `log.dirs`, the note is in another directory.
fn move_note(config: &BrokerConfig) -> io::Result<()> {
    let directory = config.metadata_log_dir();
    let Ok(Some(directory_id)) = id_of(&directory) else { return Ok(()) };
    // One that cannot be read is offline.
    let note_in = |other: PathBuf| Some((read_in(&other, id_of(&other).ok()??).ok()??, other));
    let Some((note, other)) = config.log_dirs().into_iter().find_map(note_in) else { return Ok(()) };

    replace(&directory, directory_id, &note)?;
    fs::remove_file(other.join(FILE))
}

/// Before the broker follows the metadata: they must contain all that its last run has followed. Returns
/// false if a person has restored older ones.
pub(super) async fn catch_up(config: &BrokerConfig, cluster: &Cluster) -> Result<bool, NodeError> {
    let Some(position) = read_note(config)?.and_then(|note| note.position) else { return Ok(true) };
    Ok(cluster.reached(position).await?)
}

/// Whether the metadata were restored from a backup that is older than this broker's last run.
pub(super) fn has_run_after_backup(config: &BrokerConfig, image: &MetadataImage) -> Result<bool, NodeError> {
    let position = read_note(config)?.and_then(|note| note.position);
    let saved_epoch = image.broker(config.node_id).map(|saved| saved.epoch).filter(|at| image.was_restored_after(*at));
    Ok(position.zip(saved_epoch).is_some_and(|(position, saved_epoch)| position.is_after(image, saved_epoch)))
}

fn read_note(config: &BrokerConfig) -> Result<Option<Note>, NodeError> {
    if config.is_controller() {
        return Ok(None);
    }

    let directory = config.metadata_log_dir();
    let Some(directory_id) = id_of(&directory)? else { return Ok(None) };
    read_in(&directory, directory_id).map_err(|error| {
        let path = directory.join(FILE);
        let advice = format!("{}: {error}. Check that the right controllers run, and delete this file", path.display());
        NodeError::Io { what: "reading the id of the metadata quorum", source: io::Error::new(error.kind(), advice) }
    })
}

fn read_in(directory: &Path, directory_id: Uuid) -> io::Result<Option<Note>> {
    let text = match fs::read_to_string(directory.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };

    let mut lines = text.lines();
    let (owner, quorum) = lines.next().unwrap_or_default().split_once(' ').unwrap_or_default();
    let owner = Uuid::parse_str(owner).map_err(io::Error::other)?;
    let quorum = Uuid::parse_str(quorum).map_err(io::Error::other)?;
    let position = lines.next().map(|line| parse_position(line).ok_or(io::ErrorKind::InvalidData)).transpose()?;
    Ok((owner == directory_id).then_some(Note { quorum, position }))
}

fn parse_position(line: &str) -> Option<Position> {
    let mut numbers = line.split(' ');
    let offset = numbers.next()?.parse().ok()?;
    let writer_offset = numbers.next()?.parse().ok()?;
    let writer_id = numbers.next()?.parse().ok()?;
    let restored_at_ms = numbers.next()?.parse().ok()?;
    Some(Position { offset, writer_id, writer_offset, restored_at_ms })
}

/// Before the broker gets replicas. Without the note, its next start would follow any quorum. On a full disk, the
/// start has freed a part of the reserve.
pub(super) fn write(config: &BrokerConfig, image: &MetadataImage) -> Result<(), NodeError> {
    let Some(quorum) = quorum_id::of(image) else { return Ok(()) };

    let directory = config.metadata_log_dir();
    if config.is_controller() {
        // This run does not need the note, so its start neither waits nor fails for it.
        tokio::task::spawn_blocking(move || {
            if let Err(error) = write_in(&directory, quorum) {
                tracing::warn!(%error, file = FILE, "cannot note the id of the metadata quorum");
            }
        });
        return Ok(());
    }

    write_in(&directory, quorum).map_err(|error| {
        let path = directory.join(FILE);
        let advice = format!("{}: {error}. Make this directory writable, or free some space in it", path.display());
        NodeError::Io { what: "storing the id of the metadata quorum", source: io::Error::new(error.kind(), advice) }
    })
}

fn write_in(directory: &Path, quorum: Uuid) -> io::Result<()> {
    let Some(directory_id) = id_of(directory).map_err(io::Error::other)? else { return Ok(()) };
    if read_in(directory, directory_id)?.is_some_and(|note| note.quorum == quorum) {
        return Ok(());
    }
    replace(directory, directory_id, &Note { quorum, position: None })
}

fn replace(directory: &Path, directory_id: Uuid, note: &Note) -> io::Result<()> {
    let beside = directory.join(format!("{FILE}.new"));
    let mut file = File::create(&beside)?;
    writeln!(file, "{directory_id} {}", note.quorum)?;
    file.write_all(note.position.map(line_of).unwrap_or_default().as_bytes())?;
    file.sync_all()?;
    fs::rename(beside, directory.join(FILE))?;
    File::open(directory)?.sync_all()
}

/// Runs for ever, after [`write`]. No change of the metadata waits for it, because the disk may hang.
pub(super) async fn keep_position(config: Arc<BrokerConfig>, cluster: Arc<Cluster>) {
    if config.is_controller() {
        return;
    }

    let mut has_warned = false;
    loop {
        let offset = cluster.image().offset();
        if let Some(position) = Position::of(&cluster.image()) {
            let path = config.metadata_log_dir().join(FILE);
            let written = tokio::task::spawn_blocking(move || write_position(&path, position)).await;
            if let Ok(Err(error)) = written
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(%error, file = FILE, "cannot note how far this broker has followed the metadata");
            }
        }

        tokio::time::sleep(PAUSE).await;
        cluster.wait_applied(offset + 1).await;
    }
}

/// In place and within one sector, so that it works on a full disk and cannot be torn.
fn write_position(path: &Path, position: Position) -> io::Result<()> {
    hard_links::unshare(path)?;
    let file = File::options().write(true).open(path)?;
    file.write_all_at(line_of(position).as_bytes(), POSITION_AT)?;
    file.sync_data()
}

fn line_of(position: Position) -> String {
    let Position { offset, writer_id, writer_offset, restored_at_ms } = position;
    format!("{offset:020} {writer_offset:020} {writer_id:020} {restored_at_ms:020}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_an_unreadable_id_does_not_pass_for_a_new_one() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(id_of(directory.path()).unwrap(), None);

        let unreadable = directory.path().join("meta.properties");
        std::os::unix::fs::symlink(&unreadable, &unreadable).unwrap();
        assert!(id_of(directory.path()).is_err());
        assert!(write_in(directory.path(), Uuid::from_u128(7)).is_err());
    }
}
