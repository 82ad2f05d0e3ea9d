//! What a machine keeps while no process runs: its log directories, and what they say of themselves (`node/last_run.rs` writes that on a real disk).

use std::sync::Arc;
use uuid::Uuid;

use crate::cluster::decide::losses::FoundDirectory;
use crate::log::repair::remove_damaged;
use crate::sim::Random;
use crate::sim::memory_store::MemoryStore;
use crate::sim::old_bugs::OldBug;
use crate::store::RecordStore;

const DIRECTORIES: usize = 2;

#[derive(Clone)]
struct Directory {
    id: Uuid,
    disk: Arc<MemoryStore>,
    whole_since: Vec<Uuid>,
    /// `ottla store repair` has cut records out, and nobody has copied them yet.
    is_repaired: bool,
    /// It takes no writes any more, and has lost what was not synced. The next process sees that.
    has_failed: bool,
}

impl Directory {
    fn new(random: &mut Random) -> Self {
        let disk = Arc::new(MemoryStore::simulated(random.next()));
        Self { id: Uuid::new_v4(), disk, whole_since: Vec::new(), is_repaired: false, has_failed: false }
    }

    /// An empty one in its place.
    fn anew(&self, random: &mut Random) -> Self {
        let new = Self::new(random);
        match OldBug::EmptyIsWhole.is_back() {
            true => Self { id: self.id, whole_since: self.whole_since.clone(), ..new },
            false => new,
        }
    }

    fn lose_power(&mut self) {
        self.disk = Arc::new(self.disk.after_power_failure());
        self.has_failed = false;
    }

    /// Another process opens it. The one before has noted the failure: one that ends within the 250 ms that this takes is not simulated.
    fn see_failure(&mut self) {
        if self.has_failed {
            self.whole_since.clear();
            self.lose_power();
        }
    }
}

pub struct Machine {
    directories: Vec<Directory>,
    /// The place of a directory that is not mounted, and the directory.
    unmounted: Option<(usize, Directory)>,
    /// Whether it may lack records that it had when its broker was last registered.
    is_changed: bool,
}

impl Machine {
    pub fn new(random: &mut Random) -> Self {
        let directories = (0..DIRECTORIES).map(|_| Directory::new(random)).collect();
        Self { directories, unmounted: None, is_changed: false }
    }

    pub fn stores(&self) -> Vec<Arc<dyn RecordStore>> {
        self.directories.iter().map(|one| Arc::<MemoryStore>::clone(&one.disk) as Arc<dyn RecordStore>).collect()
    }

    pub fn disks(&self) -> Vec<Arc<MemoryStore>> {
        self.directories.iter().map(|directory| Arc::clone(&directory.disk)).collect()
    }

    /// Its process was killed. Some of its tasks may still run, but their writes reach no disk.
    pub fn lose_process(&mut self) {
        for directory in &mut self.directories {
            directory.disk = Arc::new(directory.disk.after_kill());
        }
    }

    /// Ends all writes that are under way.
    pub fn settle(&self) {
        self.directories.iter().for_each(|directory| directory.disk.settle());
    }

    /// A process starts: what its broker says of the directories, and whether one was repaired.
    pub fn begin(&mut self, incarnation: Uuid) -> (Vec<FoundDirectory>, bool) {
        let begin = |directory: &mut Directory| {
            directory.see_failure();
            let whole_since = if directory.is_repaired { Vec::new() } else { directory.whole_since.clone() };
            directory.whole_since.insert(0, incarnation);
            FoundDirectory { id: directory.id, whole_since }
        };
        let found = self.directories.iter_mut().map(begin).collect();
        (found, self.directories.iter().any(|directory| directory.is_repaired))
    }

    /// The quorum knows what the machine lacks. `has_gaps`: not all records that a repair has cut out are copied.
    pub fn registered(&mut self, incarnation: Uuid, has_gaps: bool) {
        for directory in self.directories.iter_mut().filter(|directory| !directory.has_failed) {
            directory.whole_since = vec![incarnation];
            directory.is_repaired &= has_gaps;
        }
        self.is_changed = self.has_failed();
    }

    /// Only what was synced is left.
    pub fn lose_power(&mut self) {
        for directory in &mut self.directories {
            directory.lose_power();
            directory.whole_since.clear();
        }
        self.is_changed = true;
    }

    /// A disk reports an error. The process goes on.
    pub fn fail_disk(&mut self, random: &mut Random) {
        let directory = &mut self.directories[random.below(DIRECTORIES as u64) as usize];
        directory.disk.fail_writes("input/output error");
        directory.has_failed = true;
        self.is_changed = true;
    }

    /// Whether its disks are so full that only their reserves are left. The next process has to be told again.
    pub fn set_full(&self, is_full: bool) {
        self.directories.iter().for_each(|directory| directory.disk.set_low_space(is_full));
    }

    pub fn has_failed(&self) -> bool {
        self.directories.iter().any(|directory| directory.has_failed)
    }

    /// Whether it has all that its broker had when it was last registered.
    pub fn is_whole(&self) -> bool {
        !self.is_changed && self.directories.iter().all(|directory| directory.disk.broken().is_empty())
    }

    /// The running process has seen that the disk has failed.
    pub fn distrust(&mut self, place: usize) {
        self.directories[place].whole_since.clear();
    }

    /// Some bytes change on a disk. Whoever reads them notices it. Returns where that is.
    pub fn damage(&mut self, random: &mut Random) -> Option<i64> {
        let disk = &self.directories[random.below(DIRECTORIES as u64) as usize].disk;
        let starts = disk.run_starts();
        let base_offset = *starts.iter().nth(random.below(starts.len().max(1) as u64) as usize)?;
        disk.break_run(base_offset);
        Some(base_offset)
    }

    /// `ottla store repair`, while no process runs.
    pub async fn repair(&mut self) {
        for directory in &mut self.directories {
            directory.see_failure();
            let broken = directory.disk.broken();
            if !broken.is_empty() {
                directory.is_repaired = true;
                self.is_changed = true;
                let store: Arc<dyn RecordStore> = directory.disk.clone();
                remove_damaged(store, &broken).await.expect("in memory");
            }
        }
    }

    /// It gets new disks.
    pub fn empty(&mut self, random: &mut Random) {
        self.directories = self.directories.iter().map(|before| before.anew(random)).collect();
        (self.unmounted, self.is_changed) = (None, true);
    }

    /// One of its directories is not there at the next start, or is there again.
    pub fn mount_or_unmount(&mut self, random: &mut Random) -> &'static str {
        self.is_changed = true;
        if let Some((place, directory)) = self.unmounted.take() {
            self.directories[place] = directory;
            return "has its directory again";
        }
        let place = random.below(DIRECTORIES as u64) as usize;
        let new = self.directories[place].anew(random);
        self.unmounted = Some((place, std::mem::replace(&mut self.directories[place], new)));
        "lacks a directory"
    }

    /// As a backup that was made while no process ran.
    pub fn copy(&self) -> Self {
        let copy = |directory: &Directory| Directory { disk: Arc::new(directory.disk.copy()), ..directory.clone() };
        Self { directories: self.directories.iter().map(copy).collect(), unmounted: None, is_changed: true }
    }

    /// Made while a process ran, which shows (`node/last_run.rs`).
    pub fn copy_of_running(&self) -> Self {
        let mut copy = self.copy();
        copy.directories.iter_mut().for_each(|directory| directory.whole_since.clear());
        copy
    }
}
