//! Reads ZooKeeper's files: the newest intact snapshot, and all transactions behind it. A young ZooKeeper has everything
//! only in its log.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use super::{CLOCK_MARGIN_MS, Fault, Fields, Tree, bytes, text};
use crate::folder::is_there;
use crate::protocol::compression::Compression;
use crate::protocol::wire::Reader;
use crate::{AdoptError, at, names, refuse};

/// A file begins with four letters, a version and the id of the database.
const HEADER_BYTES: usize = 16;
/// Of a node in a snapshot: the id of its rights, and its versions and times.
const BYTES_BEFORE_OWNER: usize = 8 + 44;
const END_OF_ENTRY: i8 = 0x42;
const MAX_FILE_BYTES: u64 = 2 * 1024 * 1024 * 1024;

/// Four ways to create a node, and the change of its data. All begin with the path and the data.
const WRITES: [i32; 5] = [1, 15, 19, 21, 5];
const DELETES: [i32; 2] = [2, 20];
const MULTI: i32 = 14;
const CLOSE_SESSION: i32 = -11;
const ERROR: i32 = -1;

/// `folders` are `dataDir` and `dataLogDir`, or the folders `version-2` in them.
///
/// # Errors
/// When transactions are missing or damaged. Only the end of a log may be torn.
pub fn read(folders: &[PathBuf]) -> Result<Tree, AdoptError> {
    let (snapshots, logs) = (list(folders, "snapshot.")?, list(folders, "log.")?);
    if logs.is_empty() {
        return refuse("there is no transaction log (version-2/log.*)");
    }
    // A crash leaves half a snapshot. Then the logs go back to an earlier one.
    let intact = snapshots.iter().rev().find_map(|(zxid, path)| snapshot(&load(path).ok()?, *zxid).ok());
    let mut tree = intact.unwrap_or_default();
    let first = logs.range(..=tree.zxid.saturating_add(1)).next_back().map_or(0, |(zxid, _)| *zxid);
    for (_, path) in logs.range(first..) {
        let replayed = load(path).and_then(|log| replay(&log, &mut tree));
        if let Some(last_ms) = replayed.or_else(|what| refuse(format!("{}: {what}", path.display())))? {
            tree.last_transaction_ms = Some(last_ms);
            // ZooKeeper's own file is older than its transactions.
            tree.copied_at_ms = made_at_ms(path)?.filter(|made_ms| *made_ms > last_ms.saturating_add(CLOCK_MARGIN_MS));
        }
    }
    match snapshots.last_key_value() {
        Some((zxid, path)) if *zxid > tree.zxid => refuse(format!("{} is damaged or unreadable", path.display())),
        _ => Ok(tree),
    }
}

/// Not every file system knows when a file was created. The last change tells the same of a plain copy.
fn made_at_ms(path: &Path) -> Result<Option<i64>, AdoptError> {
    let file = path.metadata().map_err(at(path))?;
    let since_1970 = |time: SystemTime| time.duration_since(UNIX_EPOCH).ok().filter(|since| !since.is_zero());
    let made = file.created().ok().and_then(since_1970).or_else(|| file.modified().ok().and_then(since_1970));
    Ok(made.map(|since| since.as_millis() as i64))
}

/// The files of one kind by the zxid in their names.
fn list(folders: &[PathBuf], prefix: &str) -> Result<BTreeMap<i64, PathBuf>, AdoptError> {
    let mut files = BTreeMap::new();
    for folder in folders {
        let inner = folder.join("version-2");
        let folder = if is_there(&inner)? { &inner } else { folder };
        for name in names(folder)? {
            let zxid = name.strip_prefix(prefix).and_then(|rest| i64::from_str_radix(rest.split('.').next()?, 16).ok());
            files.extend(zxid.map(|zxid| (zxid, folder.join(&name))));
        }
    }
    Ok(files)
}

fn load(path: &Path) -> Result<Vec<u8>, Fault> {
    fn all(from: impl Read) -> Result<Vec<u8>, Fault> {
        let mut content = Vec::new();
        match from.take(MAX_FILE_BYTES).read_to_end(&mut content)? as u64 {
            MAX_FILE_BYTES => Err("it is too large".into()),
            _ => Ok(content),
        }
    }
    let content = all(File::open(path)?)?;
    let compression = match path.extension().and_then(|extension| extension.to_str()) {
        Some("gz") => Compression::Gzip,
        Some("snappy") => Compression::Snappy,
        _ => return Ok(content),
    };
    all(compression.reader(&content)?)
}

fn snapshot(content: &[u8], zxid: i64) -> Result<Tree, Fault> {
    let mut fields = Reader::new(content, false);
    fields.skip(HEADER_BYTES, "header")?;
    let sessions = fields.array("sessions")?;
    fields.skip(sessions * (8 + 4), "sessions")?;
    for _ in 0..fields.array("lists of rights")? {
        fields.i64("id")?;
        for _ in 0..fields.nullable_array("rights")?.unwrap_or(0) {
            let (_rights, _scheme, _who) = (fields.i32("rights")?, bytes(&mut fields)?, bytes(&mut fields)?);
        }
    }
    let mut tree = Tree { zxid, ..Tree::default() };
    loop {
        let path = text(&mut fields)?;
        if path == "/" {
            break;
        }
        tree.nodes.insert(path.to_owned(), bytes(&mut fields)?.to_vec());
        fields.skip(BYTES_BEFORE_OWNER, "rights and versions")?;
        tree.note_owner(path, fields.i64("owner")?);
        fields.i64("last change of the children")?;
    }
    let covered = content.get(..content.len() - fields.remaining()).unwrap_or_default();
    if !content.starts_with(b"ZKSN") || fields.i64("checksum")? != adler32(covered) {
        return Err("its checksum is wrong".into());
    }
    Ok(tree)
}

/// Returns the time of the last transaction.
fn replay(log: &[u8], tree: &mut Tree) -> Result<Option<i64>, Fault> {
    // ZooKeeper fills the file with zeros in advance.
    let used = log.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut rest = log.get(HEADER_BYTES..used).unwrap_or_default();
    if !rest.is_empty() && !log.starts_with(b"ZKLG") {
        return Err("it is no transaction log".into());
    }
    let mut last_ms = None;
    while let Some((body, behind)) = entry(rest) {
        rest = behind;
        let mut fields = Reader::new(body, false);
        let (session_id, _request) = (fields.i64("session")?, fields.i32("request")?);
        let (zxid, time_ms, kind) = (fields.i64("zxid")?, fields.i64("time")?, fields.i32("kind")?);
        last_ms = Some(time_ms);
        if zxid <= tree.zxid {
            continue;
        }
        // The upper half is the leader's epoch, and each leader counts from the beginning.
        let begins_epoch = tree.zxid >> 32 < zxid >> 32 && zxid & 0xffff_ffff <= 1;
        if zxid - 1 != tree.zxid && !begins_epoch {
            return Err(format!("the transactions between {:#x} and {zxid:#x} are missing", tree.zxid).into());
        }
        apply(kind, session_id, fields, tree)?;
        tree.zxid = zxid;
    }
    match (1..rest.len()).any(|start| rest.get(start..).and_then(entry).is_some()) {
        true => Err(format!("it is damaged at byte {}", used - rest.len()).into()),
        false => Ok(last_ms),
    }
}

/// The first transaction, if it is intact, and what follows it.
fn entry(log: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut fields = Reader::new(log, false);
    let checksum = fields.i64("checksum").ok().filter(|checksum| checksum >> 32 == 0)?;
    let body = fields.nullable_bytes("transaction").ok()??;
    let is_intact = !body.is_empty() && fields.i8("end").ok()? == END_OF_ENTRY && adler32(body) == checksum;
    is_intact.then_some((body, fields.take(fields.remaining(), "the rest").ok()?))
}

fn apply(kind: i32, session_id: i64, mut fields: Fields<'_>, tree: &mut Tree) -> Result<(), Fault> {
    if kind == CLOSE_SESSION {
        tree.sessions.retain(|_, owner| *owner != session_id);
    }

    let mut steps = Vec::new();
    if kind == MULTI {
        for _ in 0..fields.array("steps")? {
            steps.push((fields.i32("kind")?, Reader::new(bytes(&mut fields)?, false)));
        }
    } else {
        steps.push((kind, fields));
    }
    // The log also has the steps before the one that failed.
    if steps.iter().any(|(kind, _)| *kind == ERROR) {
        return Ok(());
    }
    for (kind, mut fields) in steps {
        if WRITES.contains(&kind) {
            let path = text(&mut fields)?;
            tree.nodes.insert(path.to_owned(), bytes(&mut fields)?.to_vec());
            tree.note_owner(path, session_id);
        } else if DELETES.contains(&kind) {
            let path = text(&mut fields)?;
            tree.nodes.remove(path);
            tree.sessions.remove(path);
        }
    }
    Ok(())
}

/// RFC 1950.
fn adler32(content: &[u8]) -> i64 {
    const MODULUS: i64 = 65521;
    let (mut low, mut high) = (1, 0);
    for byte in content {
        low = (low + i64::from(*byte)) % MODULUS;
        high = (high + low) % MODULUS;
    }
    (high << 16) | low
}
