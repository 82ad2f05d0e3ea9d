//! The folder `secure` in a log directory. It says that the broker ran with `--secure`.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use super::{BrokerConfig, ConfigError};
use crate::types::path_ext::PathExt;

/// People delete the token to get new passwords, so it is not the only sign.
const SIGNS: [&str; 3] = ["token", "librdkafka.properties", LOST];
/// An empty file in the place of secrets that a copy of a backup lacks.
const LOST: &str = "lost";

/// Returns the refusal if the broker would be open, and this log directory has its secrets.
///
/// # Errors
/// The log directory cannot be read.
pub fn refusal(config: &BrokerConfig, directory: &Path) -> io::Result<Option<ConfigError>> {
    let folder = directory.join("secure");
    if config.has_authorizer() || !has_sign(&folder)? {
        return Ok(None);
    }

    Ok(Some(ConfigError::Relation(format!(
        "this broker ran with --secure before. Without it, whoever connects could do everything. Start it with --secure or OTTLA_SECURE=true. If you want an open broker, delete {}",
        folder.display()
    ))))
}

/// Lets [`refusal`] know that this log directory had secrets.
///
/// # Errors
/// It cannot be written.
pub fn note_loss(directory: &Path) -> io::Result<()> {
    let folder = directory.join("secure");
    DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    File::create(folder.join(LOST))?;
    File::open(folder)?.sync_all()?;
    File::open(directory)?.sync_all()
}

fn has_sign(folder: &Path) -> io::Result<bool> {
    // A folder that this user cannot read may have a token.
    Ok(folder.try_is_there()? && SIGNS.iter().any(|name| folder.join(name).may_be_there()))
}
