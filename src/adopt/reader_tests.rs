//! Cuts and changes the files that real Kafkas and ZooKeepers wrote. A reader must give an error, or a state that the
//! cluster really had.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::metadata::Metadata;
use super::zookeeper::files;
use super::{kraft, names};

const CASES_PER_FILE: usize = 60;

fn unpacked(volume: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../compat-tests/adopt/volumes/{volume}.tar.gz"));
    assert!(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(folder.path()).status().unwrap().success());
    folder
}

/// Where the entries of a log end. Both kinds have the length in bytes 8 to 12 of an entry.
fn entry_ends(log: &[u8], first: usize, overhead: usize) -> Vec<usize> {
    let next = |at: &usize| {
        let length = u32::from_be_bytes(log.get(at + 8..at + 12)?.try_into().unwrap()) as usize;
        (length > 0).then_some(at + overhead + length)
    };
    std::iter::successors(Some(first), next).collect()
}

/// `files` ends with the newest log, whose entries end at `ends`. Only that one may give an earlier state: the one before
/// the cut, or before a change in its last entry.
fn damage<T: PartialEq>(files: &[PathBuf], ends: &[usize], read: impl Fn() -> Option<T>) {
    let (whole, mut seed, mut errors) = (read(), 40u64, 0);
    assert!(whole.is_some());
    let mut below = |limit: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % limit
    };
    for path in files {
        let original = fs::read(path).unwrap();
        let used = original.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        let with = |content: &[u8]| {
            fs::write(path, content).unwrap();
            read()
        };
        for case in 0..CASES_PER_FILE {
            let (at, is_cut, mut content) = (below(used), case % 2 == 0, original.clone());
            match is_cut {
                true => content.truncate(at),
                false => content[at] ^= 1 + below(255) as u8,
            }
            let found = with(&content);
            errors += usize::from(found.is_none());
            if found.is_some() && found != whole {
                let before = ends.iter().copied().rfind(|end| *end <= at).unwrap_or(0);
                let is_at_end = Some(path) == files.last() && (is_cut || before == ends[ends.len() - 2]);
                assert!(is_at_end && found == with(&original[..before]), "{path:?}, byte {at}, cut: {is_cut}");
            }
        }
        fs::write(path, original).unwrap();
    }
    assert!(errors > 0);
}

#[test]
fn damaged_metadata_of_kraft_is_never_misread() {
    for volume in ["3.9", "4.3"] {
        let site = unpacked(volume);
        let folder = site.path().join("data1a").join(kraft::LOG);
        let newest = |suffix: &str| names(&folder).unwrap().into_iter().rfind(|name| name.ends_with(suffix));
        let files: Vec<_> =
            [".checkpoint", ".log"].into_iter().filter_map(newest).map(|name| folder.join(name)).collect();
        let ends = entry_ends(&fs::read(files.last().unwrap()).unwrap(), 0, 12);
        // No checksum covers the epoch.
        damage(&files, &ends, || {
            kraft::read(&folder, true).ok().map(|read| Metadata { position: (0, read.position.1), ..read })
        });
    }
}

#[test]
fn damaged_files_of_zookeeper_are_never_misread() {
    for volume in ["1.1", "2.8"] {
        let site = unpacked(volume);
        let folder = site.path().join("zookeeper/version-2");
        let mut names = names(&folder).unwrap();
        names.sort_by_key(|name| (name.starts_with("log."), name.len()));
        let paths: Vec<_> = names.iter().map(|name| folder.join(name)).collect();
        let ends = entry_ends(&fs::read(paths.last().unwrap()).unwrap(), 16, 13);
        damage(&paths, &ends, || files::read(std::slice::from_ref(&folder)).ok());
    }
}

#[test]
fn snapshots_say_the_same_as_the_logs_before_them() {
    let remove = |folder: &Path, part: &str| {
        let found: Vec<_> = names(folder).unwrap().into_iter().filter(|name| name.contains(part)).collect();
        assert!(!found.is_empty());
        found.iter().for_each(|name| fs::remove_file(folder.join(name)).unwrap());
    };
    let site = unpacked("3.9");
    let folder = site.path().join("data1a").join(kraft::LOG);
    let read = || Metadata { voters: 0, ..kraft::read(&folder, true).unwrap() };
    let with_snapshot = read();
    remove(&folder, ".checkpoint");
    assert_eq!(read(), with_snapshot);

    let sites = [unpacked("2.8"), unpacked("2.8")];
    let [purged, young] = sites.each_ref().map(|site| site.path().join("zookeeper/version-2"));
    fs::remove_file(purged.join("log.1")).unwrap();
    remove(&young, "snapshot.");
    let [one, other] = [&purged, &young].map(|folder| files::read(std::slice::from_ref(folder)).unwrap());
    assert!(one.data("/kafka/config/topics/plain").is_some());
    assert_eq!(one.children("/kafka/brokers/topics"), other.children("/kafka/brokers/topics"));
    remove(&purged, "snapshot.");
    assert!(files::read(&[purged]).is_err());
}
