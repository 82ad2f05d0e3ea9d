//! `ottla store`: finds and removes damaged records in log directories, and makes backups. Only for a backup, a broker may use them at the same time.

mod backups;

use clap::{Args, Subcommand};
use std::io::{self, BufRead, IsTerminal, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use super::{FAILED, REFUSED, file_owner};
use crate::cluster::quorum::storage as quorum_storage;
use crate::config::directory_notes::DirectoryNotes;
use crate::config::meta_properties::{self, LAST_RUN, QUORUM};
use crate::config::{BrokerConfig, ConfigError, backup_manifest, directory_history, kafka_folder};
use crate::log::repair::{remove_damaged, unplaced_batches};
use crate::log::saved_runs::SavedLogs;
use crate::replica::rows;
use crate::store::backup;
use crate::store::check::Broken;
use crate::store::dead_runs::{self, DeadRuns};
use crate::store::disk::{self, DiskStore, OpenError, StoreOptions};
use crate::store::{Durability, Health, LogStore, PartitionRow, StoreAdmin, StoreError, StoreStatus, Write};
use crate::store::{continuity, spare};
use crate::tools::progress::Progress;
use crate::types::open_files::is_shortage;
use crate::types::path_ext::PathExt;

#[derive(Subcommand, Debug)]
pub(super) enum Store {
    #[command(flatten)]
    Folders(StoreCommand),
    /// Copy records into a new topic: from the files in truncated/, or from record files that have lost their index.
    Salvage(super::salvage::files::SalvageFiles),
}

#[derive(Subcommand, Debug)]
pub(super) enum StoreCommand {
    /// Read all records and metadata, and compare them with their checksums. The exit code is 1 if something is damaged or lost.
    Check(Folders),
    /// Show damaged records and remove them after a confirmation. All other records stay.
    Repair {
        #[command(flatten)]
        folders: Folders,
        #[command(flatten)]
        options: RepairOptions,
    },
    /// Copy the log directories to a new folder. The broker may run. To restore, put the copy in the place of the log directory and start the broker.
    Backup {
        /// The new folder. It is quick and takes little space if it is on the same file system.
        #[arg(value_name = "NEW_FOLDER")]
        to: PathBuf,
        #[command(flatten)]
        folders: Folders,
    },
    /// List replicas that were set aside: of unknown topics, or with records that their partition may have lost.
    Strays {
        #[command(flatten)]
        folders: Folders,
        /// Remove them, with their records.
        #[arg(long)]
        remove: bool,
        #[command(flatten)]
        only: StrayFilter,
    },
}

#[derive(Args, Clone, Copy, Debug)]
pub(super) struct RepairOptions {
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    /// For a full disk: search for no old copies of the damaged records, and give up the parts of them that cannot be saved.
    #[arg(long)]
    ignore_old_copies: bool,
    /// Remove the intact records behind a lost write even if they cannot be saved first. For a full disk.
    #[arg(long)]
    lose_records: bool,
}

#[derive(Args, Debug)]
pub(super) struct StrayFilter {
    /// Only those of this topic, by the id that the list shows.
    #[arg(long, value_name = "ID")]
    topic_id: Option<uuid::Uuid>,
    /// Only this partition of that topic.
    #[arg(long, value_name = "N", requires = "topic_id")]
    partition: Option<i32>,
}

#[derive(Args, Debug)]
pub(super) struct Folders {
    /// Log directories. Default: those in the configuration.
    #[arg(value_name = "FOLDER")]
    paths: Vec<PathBuf>,
    /// The broker's properties file, for its log.dirs.
    #[arg(long, value_name = "server.properties")]
    pub(super) config: Option<PathBuf>,
}

impl StoreCommand {
    pub(super) fn config_file(&self) -> Option<PathBuf> {
        self.folders().config.clone()
    }

    fn folders(&self) -> &Folders {
        match self {
            Self::Check(folders)
            | Self::Repair { folders, .. }
            | Self::Backup { folders, .. }
            | Self::Strays { folders, .. } => folders,
        }
    }

    /// Runs the command for each folder. Calls `configured` only if no folder was given.
    pub(super) fn run(&self, configured: impl FnOnce() -> Result<BrokerConfig, ConfigError>) -> ExitCode {
        let (mut paths, metadata_dir) = match self.folders().paths.is_empty() {
            false => (self.folders().paths.iter().map(|path| kafka_folder::home_of(path)).collect(), None),
            true => match configured() {
                Ok(config) => (config.log_dirs(), self.separate_metadata_dir(&config)),
                Err(error) => return super::refused(error),
            },
        };
        paths.extend(metadata_dir.clone());
        if let Err(why) = self.follow_owner(&paths) {
            return super::refused(why);
        }
        if let Err(error) = paths.iter().try_for_each(|path| crate::adopt::restore_borrowed(path)) {
            return super::refused(error);
        }

        // A backup has no index, and the warning of that would sound like damage.
        if !paths.iter().all(|path| DirectoryNotes::read(path).is_ok_and(|notes| notes.is_backup())) {
            print_warnings();
        }
        let mut code = 0;
        // One backup has all folders.
        let count = if matches!(self, Self::Backup { .. }) { 1 } else { paths.len() };
        for path in paths.iter().take(count) {
            let result = match self {
                Self::Check(_) => keeping_manifest(path, || check(path, metadata_dir.as_ref() == Some(path))),
                Self::Repair { options, .. } => lack_of(path).and_then(|lack| match lack {
                    Some(lack) => go_on_without(path, *options, &lack),
                    None => keeping_manifest(path, || repair(path, *options)),
                }),
                Self::Backup { to, .. } => backups::back_up(&paths, to),
                Self::Strays { remove, only, .. } => keeping_manifest(path, || strays(path, *remove, only)),
            };
            code = code.max(result.unwrap_or_else(|error| {
                eprintln!("ottla: {error}");
                FAILED
            }));
        }
        ExitCode::from(code)
    }

    fn follow_owner(&self, paths: &[PathBuf]) -> Result<(), String> {
        let Self::Backup { to, .. } = self else { return file_owner::follow(paths) };

        // The folders above the backup are the caller's. The backup reports if they cannot be made.
        if let Some(parent) = to.parent() {
            let _ = std::fs::create_dir_all(parent);
        }
        // A backup leaves no file with the broker, so whoever can read everything may make one.
        file_owner::follow(paths).or(Ok(()))
    }

    /// `metadata.log.dir`, if it is no log directory and this command needs it.
    fn separate_metadata_dir(&self, config: &BrokerConfig) -> Option<PathBuf> {
        let directory = config.metadata_log_dir();
        let is_needed = match self {
            Self::Backup { .. } => true,
            Self::Check(_) => directory.join(QUORUM).may_be_there(),
            Self::Repair { .. } | Self::Strays { .. } => false,
        };
        (is_needed && !config.log_dirs().contains(&directory)).then_some(directory)
    }
}

/// Opening a store recovers it. So the next start does not repeat what this command finds.
fn print_warnings() {
    let lines = tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).with_target(false).without_time();
    // A program that calls this command may have its own log.
    let _ = lines.with_max_level(tracing::Level::WARN).try_init();
}

/// Runs a command that opens the directory. If that is a backup, the list of its files fits again afterwards.
fn keeping_manifest(path: &Path, command: impl FnOnce() -> Result<u8, String>) -> Result<u8, String> {
    check_complete(path)?;
    let had_manifest =
        backup_manifest::allow_changes(path).map_err(|error| format!("cannot write to {}: {error}", path.display()))?;

    let result = command();
    if had_manifest {
        backup_manifest::write(path)
            .map_err(|error| format!("cannot list the files of {}: {error}", path.display()))?;
    }
    result
}

fn lack_of(path: &Path) -> Result<Option<String>, String> {
    // A dying disk needs these commands most, so its other notes may be unreadable.
    if !backup_manifest::may_be_in(path) {
        return Ok(None);
    }
    DirectoryNotes::read(path).map(|notes| backup_manifest::lack(&notes)).map_err(|error| error.to_string())
}

fn check_complete(path: &Path) -> Result<(), String> {
    match lack_of(path)? {
        Some(lack) => Err(format!("{lack}. Copy it again, or keep what is there with `ottla store repair`")),
        None => Ok(()),
    }
}

/// People check the copy of a backup before they delete the original.
fn check_backup_files(path: &Path) -> u8 {
    // A dying disk must still be checked. If a backup with a list of files is unreadable, `check_complete` has refused it.
    let Ok(notes) = DirectoryNotes::read(path) else { return 0 };
    if backup_manifest::lacks_metadata(&notes) {
        println!(
            "{}: this copy of a backup lacks its metadata (quorum/), so it cannot be restored alone. Copy it again",
            path.display()
        );
        return FAILED;
    }

    if notes.is_backup() && !backup_manifest::may_be_in(path) {
        println!(
            "{}: this backup has no list of its files, so some may be missing unnoticed. Unless it was repaired, or is from Ottla 0.2 or earlier, copy it again",
            path.display()
        );
    }
    0
}

fn keep_closed(path: &Path) -> Result<(), String> {
    if !backup_manifest::may_be_in(path) {
        return Ok(());
    }
    let notes = DirectoryNotes::read(path).map_err(|error| error.to_string())?;
    backup_manifest::keep_closed(&notes).map_err(|error| format!("cannot write to {}: {error}", path.display()))
}

fn remove_manifest(path: &Path) -> Result<bool, String> {
    backup_manifest::remove(path).map_err(|error| format!("cannot write to {}: {error}", path.display()))
}

/// Whether the directory must have all that its broker has acknowledged. A power failure may take the newest writes.
fn must_have_all_writes(path: &Path) -> bool {
    let last_run = std::fs::read_to_string(path.join(LAST_RUN)).unwrap_or_default();
    // A broker that runs has the same proof as a killed one.
    last_run.trim() == meta_properties::STOPPED || continuity::is_kill_proven(path)
}

fn strays(path: &Path, remove: bool, only: &StrayFilter) -> Result<u8, String> {
    let store = open(path, None)?;
    let failed = |error: StoreError| error.to_string();
    let mut found = Vec::new();
    for row in store.partitions().map_err(failed)? {
        let (topic, partition) = (row.id.topic_id, row.id.partition);
        let is_chosen = only.topic_id.is_none_or(|id| id == topic) && only.partition.is_none_or(|one| one == partition);
        if !is_chosen {
            continue;
        }
        let marks = rows::read(&store, row.local_id).map_err(failed)?;
        if marks.number(rows::STRAY_SINCE).is_none() {
            continue;
        }

        println!("{}: topic id {topic} partition {partition}, {} bytes", path.display(), row.size_bytes);
        if only.topic_id.is_none() && marks.number(rows::SECOND_COPY).is_some() {
            println!(
                "  It is an unused copy of a replica, and may have records of its own. Removing it needs --topic-id."
            );
        } else if only.topic_id.is_none() && marks.number(rows::LAST_COPY) != Some(0) {
            println!("  It may have the last copy of records of an existing topic. Removing it needs --topic-id.");
        } else {
            found.push(row.local_id);
        }
    }
    let count = found.len();
    if remove && count > 0 {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let done = move |result| {
            let _ = sender.send(result);
        };
        let writes = found.into_iter().map(|local_id| Write::Delete { local_id }).collect();
        store.submit_all(writes, Durability::Synced, Box::new(done)).map_err(failed)?;
        block_on(receiver)?.map_err(|error| error.to_string())?.map_err(failed)?;
    }
    close(&store)?;
    println!("{}: {}{count} partitions of no topic", path.display(), if remove { "removed " } else { "" });
    Ok(0)
}

fn open(path: &Path, cut: Option<RepairOptions>) -> Result<DiskStore, String> {
    try_open(path, cut)?.map_err(|error| error.to_string())
}

/// With `cut`, it removes what follows a loss. The inner error is one that a repair may get past.
fn try_open(path: &Path, cut: Option<RepairOptions>) -> Result<Result<DiskStore, OpenError>, String> {
    if !disk::was_opened(path) && !disk::has_records(path) {
        return Err(format!("{} is not a log directory of Ottla: it has no store.properties", path.display()));
    }
    spare::prepare_start(path);

    let has_kept_writes = continuity::is_kill_proven(path);
    let (cut_damage, cut_unsaved) = (cut.is_some(), cut.is_some_and(|options| options.lose_records));
    match DiskStore::open(StoreOptions { cut_damage, cut_unsaved, has_kept_writes, ..StoreOptions::new(path) }) {
        Err(error @ (OpenError::InUse { .. } | OpenError::NewerFormat { .. } | OpenError::EndMark { .. })) => {
            Err(error.to_string())
        }
        Err(OpenError::Io { path, error }) if is_shortage(&error) => Err(OpenError::Io { path, error }.to_string()),
        opened => Ok(opened),
    }
}

fn close(store: &DiskStore) -> Result<(), String> {
    block_on(store.close())?.map_err(|error| error.to_string())
}

fn block_on<T>(future: impl Future<Output = T>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    Ok(runtime.map_err(|error| error.to_string())?.block_on(future))
}

/// Call it right after the store was opened, which moves the end mark back. Returns whether records are lost.
fn report_lost_end(path: &Path, end_before: Option<u64>) -> bool {
    let has_gone_back = backup::acknowledged_end(path) < end_before && path.join(meta_properties::LOST_END).is_there();
    let is_lost = has_gone_back && must_have_all_writes(path);
    if is_lost {
        println!(
            "{}: the newest acknowledged writes are lost, although the machine has not lost power. Check the disk. At its next start, the broker copies the records from other replicas, if there are any.",
            path.display()
        );
    }
    is_lost
}

fn check(path: &Path, is_only_for_metadata: bool) -> Result<u8, String> {
    let files_code = check_backup_files(path);
    let records_code = if is_only_for_metadata || is_backup_without_records(path) {
        println!("{}: this directory is for metadata, and has no records", path.display());
        Ok(0)
    } else {
        check_records(path)
    };

    let metadata_code = if path.join(QUORUM).may_be_there() { check_metadata(path) } else { 0 };
    Ok(files_code.max(records_code?).max(metadata_code))
}

/// Whether it is the backup of a `metadata.log.dir` of its own. Only the list of its files proves that no records are lost.
fn is_backup_without_records(path: &Path) -> bool {
    let is_listed = backup_manifest::may_be_in(path) && DirectoryNotes::read(path).is_ok_and(|notes| notes.is_backup());
    is_listed && !disk::was_opened(path) && !disk::has_records(path)
}

fn check_metadata(path: &Path) -> u8 {
    let Err(error) = quorum_storage::check(&path.join(QUORUM)) else {
        println!("{}: the metadata have no damage", path.display());
        return 0;
    };

    println!("{error}");
    if DirectoryNotes::read(path).is_ok_and(|notes| notes.is_backup()) {
        println!("{}: this backup cannot be restored alone. If it is a copy, copy it again", path.display());
    }
    FAILED
}

fn check_records(path: &Path) -> Result<u8, String> {
    let end_before = backup::acknowledged_end(path);
    let store = open(path, None)?;
    let has_lost_end = report_lost_end(path, end_before);
    let lost_writes = match store.health() {
        Health::ReadOnly { reason } => Some(reason),
        _ => None,
    };
    let broken = find(&store)?;
    if let Some(reason) = &lost_writes {
        println!("{}: the disk has lost writes that it had confirmed: {reason}", path.display());
        println!("A broker can only read from this folder. `ottla store repair` removes the lost writes.");
    } else {
        close(&store)?;
    }
    if !broken.is_empty() || !has_lost_end {
        show(path, &broken, &store.partitions().map_err(|error| error.to_string())?);
    }
    Ok(if broken.is_empty() && lost_writes.is_none() && !has_lost_end { 0 } else { FAILED })
}

fn find(store: &DiskStore) -> Result<Vec<Broken>, String> {
    let mut progress = Progress::new(false);
    let mib = |bytes: u64| bytes / (1024 * 1024);
    store
        .check(|read, all| progress.show(|| format!("{} of {} MiB read", mib(read), mib(all))))
        .map_err(|error| error.to_string())
}

fn show(path: &Path, broken: &[Broken], partitions: &[PartitionRow]) {
    if broken.is_empty() {
        let bytes: u64 = partitions.iter().map(|row| row.size_bytes).sum();
        println!("{}: all records of {} partitions are intact ({bytes} bytes)", path.display(), partitions.len());
        return;
    }
    println!("{}: {} damaged parts", path.display(), broken.len());
    for found in broken {
        let what = match &found.error {
            StoreError::BrokenRun { file, position, what, .. } => format!("{file}, byte {position}: {what}"),
            error => error.to_string(),
        };
        let (topic, partition) = (found.id.topic_id, found.id.partition);
        println!(
            "  topic id {topic} partition {partition}, offsets {} to {}, {} bytes ({what})",
            found.base_offset, found.last_offset, found.length_bytes
        );
    }
}

fn repair(path: &Path, options: RepairOptions) -> Result<u8, String> {
    let end_before = backup::acknowledged_end(path);
    // A repair gives records up, and fences producers. One failed call is no reason for that.
    let opened = match try_open(path, None)? {
        Err(_) => try_open(path, None)?,
        opened => opened,
    };
    let store = match opened {
        Ok(store) => store,
        Err(error) => return go_on_without(path, options, &error.to_string()),
    };
    let has_lost_end = report_lost_end(path, end_before);
    let lost_writes = matches!(store.health(), Health::ReadOnly { .. });
    let before = store.partitions().map_err(|error| error.to_string())?;
    let broken = find(&store)?;
    if broken.is_empty() && !lost_writes {
        if !has_lost_end {
            show(path, &broken, &before);
        }
        close(&store)?;
        return Ok(0);
    }
    let dead = find_dead_runs(&store, &broken, options)?;
    if !broken.is_empty() {
        show(path, &broken, &before);
        println!(
            "This folder has lost these records already; other replicas may have them. If you remove them, consumers can continue with the records behind them."
        );
        // Only the metadata know which topic id that is.
        println!(
            "If they are in __consumer_offsets and have no other copy, groups lose offsets and read their topics again from the start. If that topic has several replicas and one runs 0.2.0, they may follow auto.offset.reset instead. So keep their consumers stopped until you have checked `ottla consumer-groups --describe --all-groups`."
        );
    }
    if lost_writes {
        println!(
            "{}: the disk has lost writes that it had confirmed. Later records stay where that is safe, and the others go to truncated/. Both need twice their size in free space.",
            path.display()
        );
        println!("Each partition is complete up to its last record before the loss:");
        for row in &before {
            println!(
                "  topic id {} partition {}: below offset {}",
                row.id.topic_id, row.id.partition, row.log_end_offset
            );
        }
        println!("If other disks or brokers have a copy, restore from there instead.");
    }
    if !options.yes && !is_confirmed()? {
        println!("Nothing was changed.");
        return Ok(REFUSED);
    }
    let store = match lost_writes {
        true => {
            drop(store);
            cut_at_loss(path, options)?
        }
        false => Arc::new(store),
    };
    finish(path, store, &broken, &dead, lost_writes, options)
}

/// Repairs a log directory that does not open, because something is missing that cannot be made again.
fn go_on_without(path: &Path, options: RepairOptions, error: &str) -> Result<u8, String> {
    println!("{error}");
    println!(
        "If you have a backup, or can put back what is missing, do that instead. A repair goes on with what is there."
    );
    if !options.yes && !is_confirmed()? {
        println!("Nothing was changed.");
        return Ok(REFUSED);
    }
    keep_closed(path)?;
    let store = cut_at_loss(path, options)?;
    let broken = find(&store)?;
    show(path, &broken, &store.partitions().map_err(|error| error.to_string())?);
    let dead = find_dead_runs(&store, &broken, options)?;
    finish(path, store, &broken, &dead, true, options)
}

/// Opens the store without what follows a loss. That removes the signs of the loss, and the repair may be interrupted
/// afterwards. So the notes come first.
fn cut_at_loss(path: &Path, options: RepairOptions) -> Result<Arc<DiskStore>, String> {
    spare::prepare_start(path);
    directory_history::Mark::LostWrites.put(path, true).map_err(|error| {
        let path = path.display();
        format!("cannot note the loss in {path}: {error}. No record was removed. Make that folder writable, with some free space, and repeat the command")
    })?;
    remove_manifest(path)?;

    // The mark stays if this fails, because a part may be cut already.
    let store = Arc::new(open(path, Some(options))?);
    store.mark_repaired().map_err(|error| error.to_string())?;
    block_on(store.note_lost_ends())?.map_err(|error| error.to_string())?;

    if let Err(error) = keep_later_records(&store) {
        // They are still in their files, and the logs have their notes.
        eprintln!("ottla: {}: cannot keep all records that were written after the loss: {error}", path.display());
    }
    store.end_cut().map_err(|error| error.to_string())?;
    Ok(store)
}

/// Appends the records behind a lost write to their logs again.
fn keep_later_records(store: &Arc<DiskStore>) -> Result<(), Box<dyn std::error::Error>> {
    let path = store.path();
    if store.saved_runs().is_empty() {
        return Ok(());
    }
    // A group's later commit may be beyond the end of a log, and it would skip the next records there.
    if !directory_history::Mark::NotesLostTails.is_in(path) {
        println!(
            "{}: this is a backup, or its upgrade is not finalised, so all partitions end at the loss.",
            path.display()
        );
        return Ok(());
    }
    let mut logs = SavedLogs::open(store.clone(), store.saved_runs())?;
    if logs.have_transactions()? {
        println!(
            "{}: the lost writes may have had parts of transactions, so all partitions end at the loss.",
            path.display()
        );
        return Ok(());
    }

    directory_history::Mark::KeptLaterWrites.put(path, true)?;
    let is_only_directory = meta_properties::try_siblings(path).is_ok_and(|all| all.len() <= 1);
    let kept = block_on(logs.append_again(is_only_directory))??;
    println!("{}: kept {} records that were written after the loss.", path.display(), kept.record_count);
    store.end_cut()?;
    Ok(kept.remove_files()?)
}

fn find_dead_runs(store: &DiskStore, broken: &[Broken], options: RepairOptions) -> Result<DeadRuns, String> {
    let wanted = if options.ignore_old_copies { &[] } else { broken };
    DeadRuns::find(store, wanted).map_err(without_old_copies)
}

/// Returns the runs that are still damaged.
fn use_dead_runs(store: &DiskStore, broken: &[Broken], dead: &DeadRuns) -> Result<Vec<Broken>, String> {
    let left = block_on(dead.put_back(store, broken))?.map_err(|error| error.to_string())?;
    if left.len() < broken.len() {
        println!("{}: replaced {} damaged parts with old copies.", store.path().display(), broken.len() - left.len());
    }
    for file in dead.save(store.path(), &left).map_err(|error| error.to_string())? {
        println!("Saved old copies of damaged records. To get them, run: ottla store salvage {}", file.display());
    }
    Ok(left)
}

fn save_unplaced(store: &Arc<DiskStore>, broken: &[Broken]) -> Result<(), Box<dyn std::error::Error>> {
    for row in store.partitions()? {
        for one in broken.iter().filter(|one| one.local_id == row.local_id) {
            let batches = block_on(unplaced_batches(store.clone(), &row, one))??;
            if !batches.is_empty() {
                let file = dead_runs::save_batches(store.path(), one, batches.concat().into())?;
                println!(
                    "Saved records whose offsets may be damaged. To get them, run: ottla store salvage {}",
                    file.display()
                );
            }
        }
    }
    Ok(())
}

fn without_old_copies(error: impl std::fmt::Display) -> String {
    format!(
        "cannot save old copies of the damaged records: {error}. Remove the cause and repeat the command, or give them up with --ignore-old-copies"
    )
}

/// Removes what is broken, and notes what is missing.
fn finish(
    path: &Path,
    store: Arc<DiskStore>,
    broken: &[Broken],
    dead: &DeadRuns,
    lost_writes: bool,
    options: RepairOptions,
) -> Result<u8, String> {
    let broken = &use_dead_runs(&store, broken, dead).map_err(without_old_copies)?;
    match save_unplaced(&store, broken) {
        Ok(()) => {}
        Err(error) if options.ignore_old_copies => {
            eprintln!("ottla: {}: gave up intact records whose offsets may be damaged: {error}", path.display());
        }
        Err(error) => return Err(without_old_copies(error)),
    }

    store.mark_repaired().map_err(|error| error.to_string())?;
    crate::adopt::records::note_repair(path, broken).map_err(|error| error.to_string())?;
    let places: Vec<_> = broken.iter().map(|found| (found.local_id, found.base_offset)).collect();
    let removed = block_on(remove_damaged(store.clone(), &places))?.map_err(|error| {
        format!(
            "cannot remove the damaged records: {error}. Repeat the command. If the disk is full, free some space first"
        )
    })?;
    block_on(store.close())?.map_err(|error| error.to_string())?;
    let records: i64 = broken.iter().map(|found| found.last_offset - found.base_offset + 1).sum();
    if removed > 0 {
        println!("{}: removed {removed} damaged parts with up to {records} records.", path.display());
    }
    if lost_writes {
        println!("{}: removed the lost writes.", path.display());
    }
    let left = store.saved_runs().iter().filter(|saved| saved.path.is_there()).count();
    if left > 0 {
        println!(
            "{left} files in {} have later records that the topics lack now. `ottla store salvage FOLDER` reads them.",
            path.join(crate::store::TRUNCATED).display()
        );
    }
    let unindexed = path.join(crate::store::TRUNCATED).join(crate::store::check::UNINDEXED);
    if unindexed.is_there() {
        println!(
            "The files in {} may have records that the topics lack now. `ottla store salvage FOLDER` reads them.",
            unindexed.display()
        );
    }
    println!(
        "Start the broker now. If other brokers have replicas of these partitions, it copies the missing records from them."
    );
    if removed > 0 || lost_writes {
        // Only the metadata know which topic id is that of `__transaction_state`.
        println!(
            "If they have none and you use transactions, the broker fences the producers that their coordinator has forgotten: restart these. Its log names each open transaction that may have been committed, for you to decide."
        );
    }
    Ok(0)
}

fn is_confirmed() -> Result<bool, String> {
    if !std::io::stdin().is_terminal() {
        return Err("cannot ask for a confirmation here: use --yes to remove the damaged records".to_owned());
    }
    print!("Remove the damaged records? [y/N] ");
    std::io::stdout().flush().map_err(|error| error.to_string())?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer).map_err(|error| error.to_string())?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}
