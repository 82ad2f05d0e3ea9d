//! Reads the token with which a node joins a cluster that runs with `--secure`.
//!
//! The token has the authority's key and both passwords. Every user of a machine sees a program's arguments, so it
//! comes in a file or on standard input.

use std::io::{self, Read};
use std::path::Path;

use crate::config::{Settings, text};

/// A token is JSON in base64, so it begins like this.
const TOKEN_START: &str = "eyJ";

/// No file's name is longer. Every token is.
const MAX_NAME_BYTES: usize = 255;

const SHOWN_WARNING: &str = "WARNING: every user of this machine sees the token behind --join, for example with `ps`, \
     and can do everything in this cluster with it. Put the token into a file, and start with `--join FILE`";

/// Where the token is.
#[derive(Debug)]
pub enum Given {
    /// Behind `--join`.
    Argument(String),
    /// In `OTTLA_JOIN`, which other users cannot read.
    Variable(String),
}

impl Given {
    /// `folder` is the log directory for the secrets of `--secure`.
    ///
    /// # Errors
    /// The file cannot be read, and this node has not joined yet.
    pub fn token(&self, folder: &Path, settings: &mut Settings) -> Result<String, String> {
        let (Self::Argument(value) | Self::Variable(value)) = self;
        if is_token(value) {
            if matches!(self, Self::Argument(_)) {
                settings.add_notice(SHOWN_WARNING.to_owned());
            }
            return Ok(value.clone());
        }
        let read = if value == "-" { standard_input() } else { text::read(Path::new(value)) };
        // A node needs the token only once, so people delete the file.
        read.or_else(|error| text::read(&folder.join("secure/token")).map_err(|_| error)).map_err(|error| {
            format!(
                "cannot read the token from {value}: {error}. Name a copy of another node's secure/token. For an open cluster, --join takes HOST:PORT"
            )
        })
    }
}

/// Also true for a token that was copied wrongly: no message may repeat it as the name of a file.
fn is_token(value: &str) -> bool {
    let looks_so = value.trim().starts_with(TOKEN_START) || value.split('/').any(|name| name.len() > MAX_NAME_BYTES);
    looks_so && !Path::new(value).exists()
}

pub(super) fn standard_input() -> io::Result<String> {
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    match text::decode(&bytes).map_err(io::Error::other)? {
        text if text.trim().is_empty() => Err(io::Error::other("standard input is empty")),
        text => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Switches, configuration_of};
    use std::fs;
    use std::path::Path;

    /// The cluster's id and the notices of a start.
    fn start(folder: &Path, argument: Option<&str>, variable: &str) -> Result<(String, String), String> {
        let secure = Switches { secure: true, join: argument.map(str::to_owned), ..Switches::default() };
        let environment = vec![("OTTLA_JOIN".to_owned(), variable.to_owned())];
        let config = configuration_of(None, environment, &[format!("log.dirs={}", folder.display())], secure);
        let config = config.map_err(|error| error.to_string())?;
        Ok((config.cluster_id().unwrap().to_owned(), config.notices().concat()))
    }

    #[test]
    fn the_token_comes_in_a_file_and_only_an_argument_is_warned_of() {
        let folder = tempfile::tempdir().unwrap();
        let place = |name: &str| folder.path().join(name);
        let (cluster, advice) = start(&place("first"), None, "").unwrap();
        assert!(advice.contains("--join FILE") && !advice.contains("WARNING"), "{advice}");
        let token = fs::read_to_string(place("first/secure/token")).unwrap();
        fs::write(place("token"), &token).unwrap();
        let file = place("token").display().to_string();
        for (name, argument, variable, is_shown) in [
            ("a", Some(&*file), "", false),
            ("b", None, &*file, false),
            ("c", None, &*token, false),
            ("d", Some(token.trim()), "", true),
        ] {
            let (joined, notices) = start(&place(name), argument, variable).unwrap();
            assert_eq!((&joined, notices.contains("`ps`")), (&cluster, is_shown), "{name}");
        }

        fs::remove_file(&file).unwrap();
        assert_eq!(start(&place("a"), Some(&file), "").unwrap().0, cluster);
        let error = start(&place("new"), Some(&file), "").unwrap_err();
        assert!(error.contains(&file) && !place("new/secure/token").exists(), "{error}");
        let error = start(&place("new"), Some(&token[1..]), "").unwrap_err();
        assert!(!error.contains(&token[10..40]), "{error}");
    }
}
