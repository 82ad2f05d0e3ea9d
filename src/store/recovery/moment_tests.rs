//! Backups of two stores that are written in turn.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use super::backup::{Place, back_up_all};
use super::moment;
use crate::conformance::{append_of, create, write};
use crate::disk::{DiskStore, StoreOptions};
use crate::{LogStore, StoreAdmin, Write};

fn open(path: &Path) -> DiskStore {
    let options = StoreOptions {
        record_file_bytes: 256 * 1024,
        flush_bytes: 100_000,
        free_space_floor_bytes: Some(0),
        ballast_bytes: Some(0),
        ..StoreOptions::new(path)
    };
    DiskStore::open(options).expect("open")
}

/// Ends the threads of a test, also of one that fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

#[test]
fn a_backup_of_two_stores_is_one_moment() {
    let folder = tempfile::tempdir().expect("a folder");
    let names = ["first", "second"];
    // A new store gets the copy of its index in the background, and a backup needs one.
    names.iter().for_each(|name| drop(open(&folder.path().join(name))));
    let stores = names.map(|name| Arc::new(open(&folder.path().join(name))));
    let ids = stores.each_ref().map(|store| create(&**store, 0));
    let (written, stops) = (AtomicI64::new(0), AtomicBool::new(false));
    let back_up = |number: usize| {
        let before = written.load(Ordering::Acquire);
        let place = |name| Place {
            from: folder.path().join(name),
            to: folder.path().join(format!("{name}-{number}")),
            has_kept_writes: true,
        };
        let places = names.map(place);
        back_up_all(&places, &[], &[], |_| Ok(()), |_| Ok(())).expect("a backup");
        let [first, second] = places.map(|place| open(&place.to).partitions().expect("rows")[0].log_end_offset);
        assert!(second >= before && [0, 1].contains(&(first - second)), "{first} and {second}, after {before}");
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&stops);
        scope.spawn(|| {
            for offset in (0..).take_while(|_| !stops.load(Ordering::Acquire)) {
                for (store, id) in stores.iter().zip(ids) {
                    write(&**store, Write::Append(append_of(id, offset, 1, 500))).expect("append");
                }
                written.store(offset + 1, Ordering::Release);
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        scope.spawn(|| {
            let stores = stores.clone().map(|store| store as Arc<dyn StoreAdmin>);
            while !stops.load(Ordering::Acquire) {
                moment::answer(&stores);
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        (0..3).for_each(back_up);
    });
    // Nobody is left to ask.
    drop(stores);
    back_up(3);
}
