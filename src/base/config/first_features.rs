//! The feature levels of a cluster that does not exist yet (`kafka-storage format --feature`, KIP-1022).
//!
//! The format command leaves them in a file, and the node that founds the cluster makes them its first records.

use super::meta_properties::{FIRST_FEATURES as FILE, advise};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// Levels by the names of their features. Level 0 turns a feature off.
pub type Levels = BTreeMap<String, i16>;

pub fn write(directory: &Path, levels: &Levels) -> io::Result<()> {
    let mut file = File::create(directory.join(FILE))?;
    file.write_all(&serde_json::to_vec(levels)?)?;
    file.sync_all()
}

/// No levels, if there is no file.
pub fn read(directory: &Path) -> io::Result<Levels> {
    let path = directory.join(FILE);
    let failed = |kind, what: String| {
        let advice = "Only a new cluster needs it: if you move it away, that begins with the newest levels";
        advise(io::Error::new(kind, format!("{} {what}", path.display())), advice)
    };

    match fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map_err(|error| failed(io::ErrorKind::InvalidData, format!("is damaged: {error}"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Levels::new()),
        Err(error) => Err(failed(error.kind(), format!("cannot be read: {error}"))),
    }
}
