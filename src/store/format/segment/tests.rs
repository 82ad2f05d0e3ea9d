//! Segments as Kafka writes them, and what becomes of them when any byte is changed.

use std::path::Path;

use super::*;
use crate::io::{Disk, Folder, Through};
use crate::sim::Random;

/// A segment and its two indexes.
#[derive(Clone)]
pub(crate) struct Sample {
    pub files: [Vec<u8>; 3],
    pub whole: Part,
    pub batches: Vec<Part>,
}

const KINDS: [&str; 3] = ["log", "index", "timeindex"];

impl Sample {
    /// Batches have up to `batch_bytes`, and timestamps mostly rise. Some appends have several batches, as on a follower.
    pub(crate) fn new(random: &mut Random, base_offset: i64, count: usize, batch_bytes: u64, has_gaps: bool) -> Self {
        let [mut log, mut offsets, mut times] = [const { Vec::new() }; 3];
        let (mut batches, mut next, mut appended_at) = (Vec::new(), base_offset, 0);
        let (mut newest, mut noted_ms) = ((0_i64, 0_u32), 0);
        for number in 0..count {
            let base = next + if has_gaps { random.below(3) as i64 } else { 0 };
            let (delta, timestamp_ms) = (random.below(4) as u32, 1000 + base * 10 + random.below(300) as i64);
            let mut batch = vec![number as u8; 61 + random.below(batch_bytes) as usize];
            let length = batch.len();
            batch[..8].copy_from_slice(&base.to_be_bytes());
            batch[8..12].copy_from_slice(&(length as u32 - 12).to_be_bytes());
            batch[16] = 2;
            batch[23..27].copy_from_slice(&delta.to_be_bytes());
            batch[35..43].copy_from_slice(&timestamp_ms.to_be_bytes());
            let crc = crc32c(&batch[21..]);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
            let (last_offset, position) = (base + i64::from(delta), log.len() as u64);
            batches.push(Part {
                base_offset: base,
                last_offset,
                position,
                length_bytes: length as u64,
                max_timestamp_ms: timestamp_ms,
            });
            log.extend_from_slice(&batch);
            next = last_offset + 1;
            let relative = (last_offset - base_offset) as u32;
            newest = if timestamp_ms > newest.0 { (timestamp_ms, relative) } else { newest };
            if random.once_in(3) && number + 1 < count {
                continue;
            }
            if appended_at > 0 {
                offsets.extend([relative.to_be_bytes(), u32::to_be_bytes(appended_at)].concat());
            }
            if std::mem::replace(&mut noted_ms, newest.0) < newest.0 {
                times.extend([&newest.0.to_be_bytes()[..], &newest.1.to_be_bytes()].concat());
            }
            appended_at = log.len() as u32;
        }
        let whole = Part {
            base_offset,
            last_offset: next - 1,
            position: 0,
            length_bytes: log.len() as u64,
            max_timestamp_ms: newest.0,
        };
        Sample { files: [log, offsets, times], whole, batches }
    }

    /// Returns the names.
    pub(crate) fn save(&self, folder: &Path) -> [String; 3] {
        let names = KINDS.map(|kind| format!("{}.{kind}", self.whole.base_offset));
        names.iter().zip(&self.files).for_each(|(name, bytes)| std::fs::write(folder.join(name), bytes).unwrap());
        names
    }

    fn divide(&self) -> Vec<Part> {
        let folder = tempfile::tempdir().unwrap();
        let disk = Folder::new(folder.path(), false).unwrap();
        let [log, offsets, times] =
            self.save(folder.path()).map(|name| disk.open_for_read(&name, Through::Cache).unwrap());
        let runs = divide(&*log, self.whole, &Indexes::read(Some(&*offsets), Some(&*times)), RUN_BYTES).unwrap();
        let offsets = |part: &Part| part.base_offset..=part.last_offset;
        assert!(runs.iter().flat_map(offsets).eq(offsets(&self.whole)), "{runs:?}");
        runs
    }

    fn intact(&self, run: &Part) -> Option<&[u8]> {
        let bytes = self.files[0].get(run.position as usize..(run.position + run.length_bytes) as usize)?;
        are_intact(bytes, run.base_offset..=run.last_offset).then_some(bytes)
    }
}

const RUN_BYTES: u64 = 2000;

fn spoil(random: &mut Random, bytes: &mut Vec<u8>, at: usize) {
    match random.below(4) {
        0 => bytes.truncate(at),
        1 => bytes[at..].fill(0),
        _ => bytes[at] ^= 1 << random.below(8),
    }
}

#[test]
fn all_batches_are_found_whatever_the_indexes_say() {
    for seed in 0..600 {
        let mut random = Random::new(seed);
        let mut sample = Sample::new(&mut random, 500, 80, [100, 600, 3000][seed as usize % 3], seed % 2 == 0);
        let at = random.below(sample.files[1].len() as u64) as usize;
        match seed % 5 {
            0 => {}
            1 => sample.files[2].truncate(at),
            2 => {
                let at = at % sample.files[2].len();
                spoil(&mut random, &mut sample.files[2], at);
            }
            _ => spoil(&mut random, &mut sample.files[1], at),
        }
        let runs = sample.divide();
        let found: Vec<&[u8]> = runs.iter().filter_map(|run| sample.intact(run)).collect();
        assert!(found.concat() == sample.files[0], "seed {seed}");
        for batch in &sample.batches {
            let run = runs.iter().find(|run| run.last_offset >= batch.last_offset).unwrap();
            assert!(run.max_timestamp_ms >= batch.max_timestamp_ms, "seed {seed}");
            assert!(run.length_bytes <= RUN_BYTES.max(batch.length_bytes), "seed {seed}");
        }
    }
}

#[test]
fn a_changed_segment_gives_damage_and_never_a_wrong_batch() {
    for seed in 0..1000 {
        let mut random = Random::new(seed);
        let original = Sample::new(&mut random, 500, 40, [600, 3000][seed as usize % 2], false);
        let mut sample = original.clone();
        if random.once_in(3) {
            sample.files[1].clear();
        }
        // Nothing covers the bytes 12 to 15, the leader epoch.
        let field = if random.once_in(2) { 7 + random.below(5) } else { 16 + random.below(45) };
        let at = original.batches[random.below(40) as usize].position + field;
        spoil(&mut random, &mut sample.files[0], at as usize);
        let runs = sample.divide();
        assert!(runs.iter().any(|run| sample.intact(run).is_none()), "seed {seed}");
        for run in &runs {
            assert!(sample.intact(run).is_none_or(|bytes| original.intact(run) == Some(bytes)), "seed {seed}");
        }
    }
}

#[test]
fn a_broken_header_costs_only_its_neighbours_also_without_an_index() {
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let original = Sample::new(&mut random, 500, 400, 600, false);
        let mut sample = original.clone();
        sample.files[1].clear();
        // The offset, the length or the magic byte.
        let field = [6, 7, 8, 11, 16][seed as usize % 5];
        let at = original.batches[random.below(100) as usize].position + field;
        sample.files[0][at as usize] ^= 1 << random.below(8);

        let mut intact_bytes = 0;
        for run in sample.divide().iter().filter(|run| sample.intact(run).is_some()) {
            assert!(original.intact(run) == sample.intact(run), "seed {seed}");
            intact_bytes += run.length_bytes;
        }
        assert!(intact_bytes + 2 * RUN_BYTES >= original.whole.length_bytes, "seed {seed}");
    }
}

#[test]
fn the_live_bytes_of_a_run_end_before_its_truncated_batches() {
    let Sample { files: [run, ..], batches, whole } = Sample::new(&mut Random::new(1), 10, 5, 100, true);

    assert_eq!(live_bytes(&run, batches[2].last_offset) as u64, batches[3].position);
    assert_eq!(live_bytes(&run, whole.last_offset), run.len());
}
