//! Bytes that have changed on the disk. The store reports them, and never serves or cuts what it should not.

use super::*;
use crate::format::record_file::{ENTRY_HEADER_BYTES, GROUP_HEADER_BYTES};
use crate::sim::store_model::BATCH_HEADER_BYTES;

/// The position of `wanted` in `content`.
fn find(content: &[u8], wanted: &[u8]) -> usize {
    content.windows(wanted.len()).position(|window| window == wanted).expect("the bytes are there")
}

#[test]
fn a_flipped_bit_in_stored_batches_fails_that_read_only() {
    // First with the run in the flushed index, then with a run that recovery must add.
    for clean in [true, false] {
        let mut written = Written::new(3);
        let id = written.create();
        for _ in 0..5 {
            written.append(id, 500);
        }
        let whole = written.read(id, 2).expect("read")[0].pieces.concat();
        if clean {
            written.life.runtime.block_on(written.store().close()).expect("close");
        }
        written.crash();
        let name = written.newest_file();
        let mut content = written.life.disk.content(&name);
        let at = find(&content, &whole);
        content[at + 100] ^= 4;
        written.life.disk.put(&name, &content);
        written.reopen();
        assert_eq!(written.store().health(), Health::Writable);
        for offset in [0, 1, 3, 4] {
            assert_eq!(written.read(id, offset).expect("whole")[0].info.base_offset, offset);
        }
        let error = written.read(id, 2).expect_err("broken");
        assert!(matches!(&error, StoreError::BrokenRun { file, .. } if *file == name), "{error}");
        written.append(id, 10);
        assert_eq!(written.read(id, 5).expect("whole").len(), 1);
    }
}

#[test]
fn no_flipped_bit_panics_or_passes() {
    let mut written = Written::new(4);
    let id = written.create();
    for _ in 0..3 {
        written.append(id, 300);
    }
    let before = written.life.model.clone();
    written.crash();
    let name = written.newest_file();
    let content = written.life.disk.content(&name);
    let used = content.iter().rposition(|byte| *byte != 0).expect("something") + 1;
    let index = written.life.folder.path().join("log/index");
    let kept_index = tempfile::tempdir().expect("a folder");
    copy_folder(&index, kept_index.path());
    let mut random = Random::new(4);
    for _ in 0..120 {
        let bit = random.below(used as u64 * 8) as usize;
        let mut damaged = content.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        for other in written.life.disk.names() {
            written.life.disk.take_away(&other);
        }
        written.life.disk.put(&name, &damaged);
        std::fs::remove_dir_all(&index).expect("remove");
        copy_folder(kept_index.path(), &index);
        let options =
            StoreOptions { flush_bytes: u64::MAX, ..options(&written.life.folder.path().join("log"), &mut random) };
        let disk = written.life.disk.clone();
        let Ok(store) = DiskStore::open_with(options, || Ok(Arc::new(disk))) else { continue };
        // The store may only serve what was written.
        for row in store.partitions().expect("partitions") {
            for offset in 0..row.log_end_offset {
                if let Ok(runs) = written.life.runtime.block_on(store.read(request(id, offset, 1))) {
                    let found: Vec<_> = runs.iter().flat_map(|run| batches_of(id, run, 0)).collect();
                    assert!(found.iter().all(|batch| before[&id].batches.contains(batch)), "bit {bit}");
                }
            }
        }
        // Only the last group may look like an incomplete write. Any other broken group is damage, and must be kept.
        let last_group = bit / 8 >= used - BLOCK_BYTES;
        if !last_group && store.health() == Health::Writable {
            let row = store.partitions().expect("partitions").pop();
            assert_eq!(row.map(|row| row.log_end_offset), Some(3), "bit {bit} cut synced records");
        }
        drop(store);
        let now = written.life.disk.content(&name);
        let cut = now.len() < used && !last_group;
        assert!(!cut, "bit {bit} cut synced bytes");
    }
}

/// A crashed store with one group for its partition and four for its appends, none of them in a checkpoint.
fn crashed_with_four_appends(seed: u64) -> (Written, LocalId) {
    let mut written = Written::new(seed);
    let id = written.create();
    (0..4).for_each(|_| written.append(id, 300));
    written.crash();
    (written, id)
}

#[test]
fn a_flipped_bit_in_a_header_or_a_directory_costs_nothing() {
    // The magic number, the checksum, the sequence number, a length, and the directory's first and last byte.
    for at in [0, 5, 8, 24, 64, 119] {
        // The file's first group, one in the middle, and the last one.
        for block in [1, 3, 5] {
            let (mut written, _) = crashed_with_four_appends(10);
            let name = written.newest_file();
            let intact = written.life.disk.content(&name);
            let mut damaged = intact.clone();
            damaged[block * BLOCK_BYTES + at] ^= 16;
            written.life.disk.put(&name, &damaged);

            written.reopen();
            assert_eq!(written.store().health(), Health::Writable, "byte {at} of block {block}");
            assert_eq!(observe(written.store(), &written.life.runtime).expect("all there"), written.life.model);
            assert!(intact.starts_with(&written.life.disk.content(&name)), "the file is corrected");
        }
    }
}

#[test]
fn the_log_goes_on_in_a_new_file_whose_header_is_lost() {
    let (mut written, id) = Written::with_two_files(11);
    written.append(id, 100);
    written.crash();
    let name = written.newest_file();
    let mut content = written.life.disk.content(&name);
    content[..BLOCK_BYTES].fill(0);
    written.life.disk.put(&name, &content);

    for _ in 0..2 {
        written.reopen();
        assert_eq!(observe(written.store(), &written.life.runtime).expect("all there"), written.life.model);
        written.append(id, 100);
        written.life.runtime.block_on(written.store().close()).expect("close");
        written.crash();
    }
}

#[test]
fn only_a_repair_gives_up_a_bad_sector_and_it_saves_the_runs_behind_it() {
    let (mut written, id) = crashed_with_four_appends(12);
    let name = written.newest_file();
    let content = written.life.disk.content(&name);
    written.life.disk.break_sector(&name, 3 * BLOCK_BYTES as u64);
    let mut open = |cut_damage| {
        let options = options(&written.life.folder.path().join("log"), &mut written.life.random);
        let disk = written.life.disk.clone();
        DiskStore::open_with(StoreOptions { cut_damage, ..options }, || Ok(Arc::new(disk)))
    };

    let error = open(false).err().expect("refused").to_string();
    assert!(error.contains("ottla store repair"), "{error}");
    let store = open(true).expect("a repair");
    assert_eq!(store.partitions().expect("partitions")[0].log_end_offset, 1);

    let [saved] = store.saved_runs() else { panic!("{:?}", store.saved_runs()) };
    let run_in = |block: usize| {
        let run_and_padding = &content[block * BLOCK_BYTES + GROUP_HEADER_BYTES + ENTRY_HEADER_BYTES..];
        &run_and_padding[..BATCH_HEADER_BYTES + 300]
    };
    assert!(matches!(saved.partition, crate::AtCut::Shortened { local_id, end_offset: 1, .. } if local_id == id));
    assert_eq!(std::fs::read(&saved.path).expect("the file"), [run_in(4), run_in(5)].concat());
}

#[test]
fn a_bad_sector_just_before_the_checkpoint_fails_only_its_readers() {
    let mut written = Written::new(13);
    let id = written.create();
    (0..2).for_each(|_| written.append(id, 300));
    written.life.runtime.block_on(written.store().close()).expect("close");
    written.crash();
    written.life.disk.break_sector(&written.newest_file(), 3 * BLOCK_BYTES as u64);

    written.reopen();
    written.append(id, 300);
    assert_eq!([0, 1, 2].map(|offset| written.read(id, offset).is_ok()), [true, false, true]);
}

fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a folder");
    for entry in std::fs::read_dir(from).expect("list") {
        let entry = entry.expect("an entry");
        std::fs::copy(entry.path(), to.join(entry.file_name())).expect("copy");
    }
}

#[test]
fn a_group_inside_a_batch_is_never_mistaken_for_a_real_one() {
    let mut written = Written::new(5);
    let id = written.create();
    written.append(id, 100);
    let name = written.newest_file();
    let content = written.life.disk.content(&name);
    // A batch that contains copies of both groups, at every possible block alignment.
    let groups = &content[BLOCK_BYTES..3 * BLOCK_BYTES];
    let mut forged = Vec::new();
    for _ in 0..3 {
        for shift in [0, 64, 128, 136, 3968] {
            forged.resize(forged.len().next_multiple_of(BLOCK_BYTES) + shift, 0);
            forged.extend_from_slice(groups);
        }
    }
    written.append_bytes(id, Bytes::from(forged));
    written.append(id, 100);
    written.crash();
    // Damages the group with the copies. What follows must be found by its own header, or cut.
    let mut content = written.life.disk.content(&name);
    content[3 * BLOCK_BYTES..4 * BLOCK_BYTES].fill(0);
    written.life.disk.put(&name, &content);
    written.reopen();
    let rows = written.store().partitions().expect("partitions");
    assert_eq!(rows[0].log_end_offset, 1);
    assert!(matches!(written.store().health(), Health::ReadOnly { .. }), "the group after it says that it was synced");
    assert_eq!(written.life.disk.content(&name), content, "damage is never cut");
}
