//! The folder `secure` in a log directory. It says that the broker ran with `--secure`.

use std::io;
use std::path::Path;

use super::{BrokerConfig, ConfigError};
use crate::types::path_ext::PathExt;

/// People delete the token to get new passwords, so it is not the only sign.
const SECRETS: [&str; 2] = ["token", "librdkafka.properties"];

/// Returns the refusal if the broker would be open, and this log directory has its secrets.
///
/// # Errors
/// The log directory cannot be read.
pub fn refusal(config: &BrokerConfig, directory: &Path) -> io::Result<Option<ConfigError>> {
    let folder = directory.join("secure");
    if config.has_authorizer() || !has_secrets(&folder)? {
        return Ok(None);
    }

    Ok(Some(ConfigError::Relation(format!(
        "this broker ran with --secure before. Without it, whoever connects could do everything. Start it with --secure or OTTLA_SECURE=true. If you want an open broker, delete {}",
        folder.display()
    ))))
}

fn has_secrets(folder: &Path) -> io::Result<bool> {
    // A folder that this user cannot read may have a token.
    Ok(folder.try_is_there()? && SECRETS.iter().any(|name| folder.join(name).may_be_there()))
}
