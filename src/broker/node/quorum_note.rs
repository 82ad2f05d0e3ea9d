//! A broker that is no controller notes which quorum it follows, because it keeps no metadata that would say so.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use uuid::Uuid;

use super::NodeError;
use crate::cluster::MetadataImage;
use crate::cluster::quorum::quorum_id::{self, FILE};
use crate::config::{BrokerConfig, meta_properties};

/// `rm -r data/*` leaves the hidden note. So it names its directory, and does not count for the next one.
fn id_of(directory: &Path) -> Option<Uuid> {
    let meta = meta_properties::read(directory).ok()??;
    Some(meta.directory_id.unwrap_or_default())
}

pub(super) fn read(config: &BrokerConfig) -> Result<Option<Uuid>, NodeError> {
    if config.is_controller() {
        return Ok(None);
    }

    let directory = config.metadata_log_dir();
    read_in(&directory).map_err(|error| {
        let path = directory.join(FILE);
        let advice = format!("{}: {error}. Check that the right controllers run, and delete this file", path.display());
        NodeError::Io { what: "reading the id of the metadata quorum", source: io::Error::new(error.kind(), advice) }
    })
}

fn read_in(directory: &Path) -> io::Result<Option<Uuid>> {
    let Some(directory_id) = id_of(directory) else { return Ok(None) };
    let text = match fs::read_to_string(directory.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };

    let (owner, quorum) = text.trim().split_once(' ').unwrap_or_default();
    let owner = Uuid::parse_str(owner).map_err(io::Error::other)?;
    let quorum = Uuid::parse_str(quorum).map_err(io::Error::other)?;
    Ok((owner == directory_id).then_some(quorum))
}

/// Before the broker gets replicas. Without the note, its next start would follow any quorum. On a full disk, the
/// start has freed a part of the reserve.
pub(super) fn write(config: &BrokerConfig, image: &MetadataImage) -> Result<(), NodeError> {
    let Some(quorum) = quorum_id::of(image).filter(|_| !config.is_controller()) else { return Ok(()) };

    let directory = config.metadata_log_dir();
    write_in(&directory, quorum).map_err(|error| {
        let path = directory.join(FILE);
        let advice = format!("{}: {error}. Make this directory writable, or free some space in it", path.display());
        NodeError::Io { what: "storing the id of the metadata quorum", source: io::Error::new(error.kind(), advice) }
    })
}

fn write_in(directory: &Path, quorum: Uuid) -> io::Result<()> {
    let Some(directory_id) = id_of(directory) else { return Ok(()) };
    if read_in(directory)? == Some(quorum) {
        return Ok(());
    }

    let beside = directory.join(format!("{FILE}.new"));
    let mut file = File::create(&beside)?;
    writeln!(file, "{directory_id} {quorum}")?;
    file.sync_all()?;
    fs::rename(beside, directory.join(FILE))?;
    File::open(directory)?.sync_all()
}
