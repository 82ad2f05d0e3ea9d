//! The keys `ottla.restore.*` overrule one refusal, even if they stay in the configuration.
//!
//! A start without the key leaves a mark in the directories that it refuses. The key counts only while all have that
//! mark. No backup has it, and a start that succeeds removes it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use tracing::warn;

use super::last_run;
use crate::config::directory_history::Mark;
use crate::config::directory_notes::DirectoryNotes;
use crate::config::{BrokerConfig, Origin, backup_manifest};

#[derive(Clone, Copy)]
pub(super) enum Overrule {
    Partial,
    Alone,
    WithoutNodes,
}

impl Overrule {
    const ALL: [Self; 3] = [Self::Partial, Self::Alone, Self::WithoutNodes];

    fn key(self) -> &'static str {
        match self {
            Self::Partial => "ottla.restore.partial",
            Self::Alone => "ottla.restore.alone",
            Self::WithoutNodes => "ottla.restore.without.nodes",
        }
    }

    fn mark(self) -> Mark {
        match self {
            Self::Partial => Mark::AskedPartial,
            Self::Alone => Mark::AskedAlone,
            Self::WithoutNodes => Mark::AskedWithoutNodes,
        }
    }

    fn is_set(self, config: &BrokerConfig) -> bool {
        match self {
            Self::Partial => config.restore_partial,
            Self::Alone => config.restore_alone,
            Self::WithoutNodes => !config.restore_without_nodes.is_empty(),
        }
    }

    fn directories(self, config: &BrokerConfig) -> Vec<PathBuf> {
        match self {
            Self::Partial => with_records(config),
            Self::Alone | Self::WithoutNodes => vec![config.metadata_log_dir()],
        }
    }

    /// Whether the key overrules what this start has found. If it is not set, it may do so at the next start.
    pub(super) fn ask(self, config: &BrokerConfig) -> bool {
        let directories = self.directories(config);
        if !self.is_set(config) {
            directories.iter().for_each(|path| put(self.mark(), path, true));
            return false;
        }

        // What Ottla sets itself, it has decided for this start.
        let is_own = config.origin(self.key()) == Some(Origin::Ottla);
        let holds = is_own || directories.iter().all(|path| self.may_have_asked_in(path));
        if !holds {
            warn!(
                "{} has no effect, because it may be left from an earlier restore: remove it. If the next start asks for it, set it again",
                self.key()
            );
        }
        holds
    }

    /// A full or failed disk cannot take the mark, and must not block the way out.
    fn may_have_asked_in(self, directory: &Path) -> bool {
        if self.mark().is_in(directory) {
            return true;
        }

        let is_writable = self.mark().put(directory, true).is_ok();
        put(self.mark(), directory, false);
        !is_writable
    }
}

/// The directories that a broker has used, or that have a part of a backup. An empty one may not be mounted.
fn with_records(config: &BrokerConfig) -> Vec<PathBuf> {
    let mut directories = last_run::directories(config);
    for directory in config.log_dirs().into_iter().chain([config.metadata_log_dir()]) {
        if backup_manifest::may_be_in(&directory) && !directories.contains(&directory) {
            directories.push(directory);
        }
    }
    directories
}

/// 0.2.0 takes `ottla.restore.without.nodes` at the first start of a backup. That still works, unless an earlier start
/// is known to have had the key.
pub(super) fn are_nodes_named_for_backup(config: &BrokerConfig, notes: &DirectoryNotes) -> bool {
    let is_file_used =
        receipt(config).is_some_and(|(path, text)| fs::read_to_string(path).is_ok_and(|old| old == text));
    let is_used = is_file_used || notes.has_mark(Mark::UsedWithoutNodes);
    Overrule::WithoutNodes.is_set(config) && !is_used
}

/// The path and text of a file which says that this version of the properties file has been used. It is beside that
/// one, where no restore takes it back.
fn receipt(config: &BrokerConfig) -> Option<(PathBuf, String)> {
    let key = Overrule::WithoutNodes.key();
    let Origin::File(file) = config.origin(key)? else { return None };
    let saved_ns = fs::metadata(&file).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos();

    let path = Path::new(&file).with_file_name(format!(".ottla-restored-{}", config.node_id));
    Some((path, format!("{key} is used up in the file that was saved at {saved_ns}\n")))
}

/// The node has joined its quorum.
pub(super) fn use_up(config: &BrokerConfig) {
    for overrule in Overrule::ALL {
        overrule.directories(config).iter().for_each(|path| put(overrule.mark(), path, false));
    }

    let names_nodes = Overrule::WithoutNodes.is_set(config);
    put(Mark::UsedWithoutNodes, &config.metadata_log_dir(), names_nodes);
    if names_nodes && receipt(config).is_none_or(|(path, text)| fs::write(path, text).is_err()) {
        warn!("remove ottla.restore.without.nodes now: it would count again if you restore an older backup");
    }
}

pub(super) fn put(mark: Mark, directory: &Path, is_there: bool) {
    if let Err(error) = mark.put(directory, is_there) {
        warn!(path = %directory.display(), ?mark, %error, "cannot note how this node has started");
    }
}
