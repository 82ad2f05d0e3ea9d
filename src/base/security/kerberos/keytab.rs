//! Keytabs: files with the keys of services and users. `ktutil` and `kadmin ktadd` write them.

use super::encryption::{self, Encryption, Key};
use super::principal::Principal;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The only version that anybody still writes.
const VERSION: [u8; 2] = [5, 2];

/// Keytabs have a few hundred bytes a key.
const MAX_BYTES: u64 = 16 << 20;

#[derive(Clone, Debug)]
pub struct Entry {
    pub principal: Principal,
    /// Grows by one with each new password.
    pub version: u32,
    /// The kind of encryption, which Ottla may not have.
    pub encryption: i64,
    /// `None`: Ottla does not have this encryption.
    pub key: Option<Key>,
}

#[derive(Clone, Debug)]
pub struct Keytab {
    pub path: PathBuf,
    pub entries: Vec<Entry>,
}

impl Keytab {
    /// # Errors
    /// A sentence that names the file and says what to do.
    pub fn read(path: &Path) -> Result<Self, String> {
        let wrong = |why: &str| format!("the keytab {} {why}", path.display());
        let metadata = fs::metadata(path);
        let bytes = match &metadata {
            Ok(metadata) if metadata.len() > MAX_BYTES => return Err(wrong("is too large to be a keytab")),
            _ => fs::read(path).map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => {
                    wrong("does not exist. Make it with `kadmin ktadd`, or correct keyTab in sasl.jaas.config")
                }
                io::ErrorKind::PermissionDenied => wrong("cannot be read: give the user that runs Ottla the right to"),
                _ => wrong(&format!("cannot be read: {error}")),
            })?,
        };
        let entries = entries(&bytes).ok_or_else(|| wrong("is damaged, or no keytab"))?;
        Ok(Self { path: path.to_owned(), entries })
    }

    /// Whether both have the same versions of the same keys.
    pub fn lists_the_same(&self, other: &Self) -> bool {
        let is_same = |(one, other): (&Entry, &Entry)| {
            (&one.principal, one.version, one.encryption) == (&other.principal, other.version, other.encryption)
        };
        self.entries.len() == other.entries.len() && self.entries.iter().zip(&other.entries).all(is_same)
    }

    /// The entries of one name, the newest and best keys first.
    ///
    /// # Errors
    /// There is none that can be used. The sentence says what the file has.
    pub fn of(&self, principal: &Principal) -> Result<Vec<&Entry>, String> {
        let path = self.path.display();
        let mut own: Vec<&Entry> = self.entries.iter().filter(|entry| entry.principal == *principal).collect();
        if own.is_empty() {
            let known: BTreeSet<String> = self.entries.iter().map(|entry| entry.principal.to_string()).collect();
            let known = match known.len() {
                0 => "is empty".to_owned(),
                _ => format!("has keys only for {}", known.into_iter().collect::<Vec<_>>().join(", ")),
            };
            return Err(format!(
                "the keytab {path} has no key for {principal}: it {known}. Correct principal in sasl.jaas.config, or add the key with `kadmin ktadd`"
            ));
        }
        if own.iter().all(|entry| entry.key.is_none()) {
            let kinds: BTreeSet<String> = own.iter().map(|entry| encryption::name(entry.encryption)).collect();
            return Err(format!(
                "the keytab {path} has only keys of old kinds for {principal}, which Ottla does not use: {}. Make the keytab again with AES keys",
                kinds.into_iter().collect::<Vec<_>>().join(", ")
            ));
        }
        own.sort_by_key(|entry| {
            let rank = Encryption::ALL.iter().position(|one| one.id() == entry.encryption);
            (std::cmp::Reverse(entry.version), rank.unwrap_or(usize::MAX))
        });
        Ok(own)
    }
}

fn entries(bytes: &[u8]) -> Option<Vec<Entry>> {
    let mut file = Reader(bytes.strip_prefix(&VERSION)?);
    let mut entries = Vec::new();
    while !file.0.is_empty() {
        let length = i32::from_be_bytes(*file.chunk()?);
        let content = file.take(usize::try_from(length.unsigned_abs()).ok()?)?;
        match length {
            // Some programs fill the end with zeros.
            0 => break,
            // A deleted entry.
            ..0 => {}
            _ => entries.push(entry(Reader(content))?),
        }
    }
    Some(entries)
}

fn entry(mut bytes: Reader<'_>) -> Option<Entry> {
    let count = bytes.u16()?;
    let realm = bytes.text()?;
    let parts = (0..count).map(|_| bytes.text()).collect::<Option<_>>()?;
    let _name_type = bytes.take(4)?;
    let _written_at = bytes.take(4)?;
    let short_version = bytes.take(1)?.first().copied()?;
    let encryption = i64::from(bytes.u16()?);
    let length = bytes.u16()?;
    let key = bytes.take(length.into())?;
    // Versions above 255 have a field of their own, which may be missing or zero.
    let version = bytes.chunk().map(|version| u32::from_be_bytes(*version)).filter(|version| *version > 0);
    Some(Entry {
        principal: Principal { parts, realm },
        version: version.unwrap_or(short_version.into()),
        encryption,
        key: Encryption::from_id(encryption).and_then(|kind| Key::new(kind, key)),
    })
}

/// Reads fields one after the other. `None`: the bytes end too early.
pub(super) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    pub fn chunk<const N: usize>(&mut self) -> Option<&'a [u8; N]> {
        let (chunk, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(chunk)
    }

    pub fn u16(&mut self) -> Option<u16> {
        self.chunk().map(|bytes| u16::from_be_bytes(*bytes))
    }

    pub fn u32(&mut self) -> Option<u32> {
        self.chunk().map(|bytes| u32::from_be_bytes(*bytes))
    }

    fn text(&mut self) -> Option<String> {
        let length = self.u16()?;
        String::from_utf8(self.take(length.into())?.to_vec()).ok()
    }
}

#[cfg(test)]
pub mod tests;
