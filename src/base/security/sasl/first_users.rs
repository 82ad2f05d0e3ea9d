//! The SCRAM users of a cluster that does not exist yet (`kafka-storage format --add-scram`, KIP-900).
//!
//! Nodes that log in to each other with SCRAM need users before there is a quorum that could keep them. So the format
//! command leaves them in a file, and the node that founds the cluster makes them its first records.

use super::scram::{MAX_ITERATIONS, MIN_ITERATIONS, new_salt};
use super::{Mechanism, ScramCredential, ScramHash};
use crate::config::meta_properties::{FIRST_USERS as FILE, advise};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Its fields never change: an older version may read them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstUser {
    pub hash: ScramHash,
    pub name: String,
    pub credential: ScramCredential,
}

impl FirstUser {
    /// `None` if the mechanism is not SCRAM.
    pub fn new(mechanism: &str, name: &str, password: &str) -> Option<Self> {
        let hash = ScramHash::ALL.into_iter().find(|hash| hash.mechanism().name() == mechanism)?;
        let credential = ScramCredential::from_password(hash, password, MIN_ITERATIONS, new_salt());
        Some(Self { hash, name: name.to_owned(), credential })
    }

    /// Reads an argument of `--add-scram`, as Kafka does:
    /// `SCRAM-SHA-256=[name=alice,password=...,iterations=4096,salt=BASE64]`, with `saltedpassword=BASE64` in place of
    /// the password if there is a salt. Errors show no password.
    pub fn parse(argument: &str) -> Result<Self, String> {
        let (mechanism, rest) =
            argument.trim().split_once('=').ok_or("Failed to find equals sign in the argument of add-scram")?;
        let hash = ScramHash::ALL.into_iter().find(|hash| hash.mechanism().name() == mechanism);
        let hash = hash.ok_or_else(|| format!("The add-scram mechanism {mechanism} is not supported."))?;
        let rest = rest.strip_prefix('[').ok_or("Expected configuration string to start with [")?;
        let rest = rest.strip_suffix(']').ok_or("Expected configuration string to end with ]")?;
        let mut parts = BTreeMap::new();
        for part in rest.split(',') {
            let (name, value) = part.split_once('=').ok_or(
                "No equals sign found in a SCRAM component. Passwords with a comma do not work here: use saltedpassword",
            )?;
            let bare = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
            parts.insert(name, bare.unwrap_or(value));
        }
        let bytes = |text: Option<&str>, name: &str| {
            text.map(|text| STANDARD.decode(text).map_err(|_| format!("Failed to decode the given {name}"))).transpose()
        };
        let name = parts.remove("name").ok_or("You must supply 'name' to add-scram")?.to_owned();
        let salt = bytes(parts.remove("salt"), "salt")?;
        let iterations = parts.remove("iterations").unwrap_or("4096");
        let iterations: i32 =
            iterations.parse().map_err(|_| format!("Failed to parse iterations count: {iterations}"))?;
        let (password, salted) = (parts.remove("password"), parts.remove("saltedpassword"));
        if password.is_none() && salted.is_none() {
            return Err("You must supply one of 'password' or 'saltedpassword' to add-scram".into());
        }
        if password.is_none() && salt.is_none() {
            return Err("You must supply 'salt' with 'saltedpassword' to add-scram".into());
        }
        if !parts.is_empty() {
            let names: Vec<_> = parts.into_keys().collect();
            return Err(format!("Unknown SCRAM configurations: {}", names.join(", ")));
        }
        let limit = match iterations {
            ..MIN_ITERATIONS => format!(">= {MIN_ITERATIONS}"),
            MIN_ITERATIONS..=MAX_ITERATIONS => String::new(),
            _ => format!("<= {MAX_ITERATIONS}"),
        };
        if !limit.is_empty() {
            return Err(format!("The 'iterations' value must be {limit} for add-scram using {}", kafka_name(hash)));
        }
        let salt = salt.unwrap_or_else(new_salt);
        let credential = match (password, bytes(salted, "saltedPassword")?) {
            (None, Some(salted)) => ScramCredential::from_salted_password(hash, &salted, salt, iterations),
            (password, _) => ScramCredential::from_password(hash, password.unwrap_or_default(), iterations, salt),
        };
        Ok(Self { hash, name, credential })
    }
}

/// As Kafka's messages write it.
fn kafka_name(hash: ScramHash) -> &'static str {
    match hash.mechanism() {
        Mechanism::ScramSha512 => "SCRAM_SHA_512",
        _ => "SCRAM_SHA_256",
    }
}

/// Only the owner may read the file: with it, passwords can be guessed.
pub fn write(directory: &Path, users: &[FirstUser]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(directory.join(FILE))?;
    file.write_all(&serde_json::to_vec(users)?)?;
    file.sync_all()
}

/// Nobody, if there is no file. One that cannot be read is an error: a new cluster must not begin without its users.
pub fn read(directory: &Path) -> io::Result<Vec<FirstUser>> {
    let path = directory.join(FILE);
    let failed = |kind, what: &str| {
        let advice = "If the cluster has run before, its metadata have the users: move this file away. For a new cluster, empty the folder, and repeat `ottla storage format` with --add-scram";
        advise(io::Error::new(kind, format!("{} {what}", path.display())), advice)
    };

    match fs::read(&path) {
        // The error of the JSON parser would show a part of the file.
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|_| failed(io::ErrorKind::InvalidData, "is damaged")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(failed(error.kind(), &format!("cannot be read: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_read_as_kafka_reads_them() {
        let user = FirstUser::parse("SCRAM-SHA-256=[name=\"alice\",password=\"alice secret\"]").unwrap();
        let FirstUser { hash, name, credential } = &user;
        assert_eq!((*hash, name.as_str(), credential.iterations), (ScramHash::Sha256, "alice", 4096));
        let again = ScramCredential::from_password(*hash, "alice secret", 4096, credential.salt.clone());
        assert_eq!(*credential, again);

        let salted = STANDARD.encode(ScramHash::Sha512.salted_password("x", b"salt", 8192));
        let one = FirstUser::parse("SCRAM-SHA-512=[name=a,password=x,salt=c2FsdA==,iterations=8192]").unwrap();
        let two = format!("SCRAM-SHA-512=[name=a,saltedpassword={salted},salt=c2FsdA==,iterations=8192]");
        assert_eq!(one, FirstUser::parse(&two).unwrap());
    }

    #[test]
    fn wrong_arguments_are_explained_without_the_password() {
        for (argument, part) in [
            ("secret", "Failed to find equals sign"),
            ("SCRAM-SHA-1=[name=a,password=secret]", "SCRAM-SHA-1 is not supported"),
            ("SCRAM-SHA-256=name=a,password=secret", "to start with ["),
            ("SCRAM-SHA-256=[name=a,password=secret", "to end with ]"),
            ("SCRAM-SHA-256=[name=a,password=b,secret]", "No equals sign"),
            ("SCRAM-SHA-256=[password=secret]", "must supply 'name'"),
            ("SCRAM-SHA-256=[name=a]", "one of 'password' or 'saltedpassword'"),
            ("SCRAM-SHA-256=[name=a,saltedpassword=secret]", "must supply 'salt'"),
            ("SCRAM-SHA-256=[name=a,salt=secret!,password=secret]", "decode the given salt"),
            ("SCRAM-SHA-256=[name=a,password=secret,x=y]", "Unknown SCRAM configurations: x"),
            ("SCRAM-SHA-256=[name=a,password=secret,iterations=x]", "parse iterations count: x"),
            (
                "SCRAM-SHA-256=[name=a,password=secret,iterations=4095]",
                "must be >= 4096 for add-scram using SCRAM_SHA_256",
            ),
            (
                "SCRAM-SHA-512=[name=a,password=secret,iterations=16385]",
                "must be <= 16384 for add-scram using SCRAM_SHA_512",
            ),
        ] {
            let error = FirstUser::parse(argument).unwrap_err();
            assert!(error.contains(part) && !error.contains("secret"), "{argument}: {error}");
        }
    }

    #[test]
    fn a_file_keeps_them_for_the_first_start() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path()).unwrap(), []);
        let users = [FirstUser::parse("SCRAM-SHA-256=[name=a,password=b]").unwrap()];
        write(folder.path(), &users).unwrap();
        assert_eq!(read(folder.path()).unwrap(), users);
        use std::os::unix::fs::PermissionsExt as _;
        let mode = fs::metadata(folder.path().join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        fs::write(folder.path().join(FILE), "[{secret").unwrap();
        let error = read(folder.path()).unwrap_err().to_string();
        assert!(error.contains("scram-users.json is damaged") && !error.contains("secret"), "{error}");
    }
}
