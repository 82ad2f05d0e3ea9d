//! `ottla.restore.partial` and `ottla.restore.alone` hold for one start, even if they stay in the configuration.
//!
//! A start that succeeds with such a key leaves a mark in each directory, which backups take along. A start without the
//! key removes it.

use std::path::{Path, PathBuf};
use tracing::warn;

use super::last_run;
use crate::config::directory_history::Mark;
use crate::config::{BrokerConfig, Origin};

#[derive(Clone, Copy)]
pub(super) enum Overrule {
    Partial,
    Alone,
}

impl Overrule {
    const ALL: [Self; 2] = [Self::Partial, Self::Alone];

    fn key(self) -> &'static str {
        match self {
            Self::Partial => "ottla.restore.partial",
            Self::Alone => "ottla.restore.alone",
        }
    }

    fn mark(self) -> Mark {
        match self {
            Self::Partial => Mark::UsedRestorePartial,
            Self::Alone => Mark::UsedRestoreAlone,
        }
    }

    fn is_set(self, config: &BrokerConfig) -> bool {
        match self {
            Self::Partial => config.restore_partial,
            Self::Alone => config.restore_alone,
        }
    }

    /// What Ottla sets itself, it has decided for this start.
    fn is_set_by_user(self, config: &BrokerConfig) -> bool {
        self.is_set(config) && config.origin(self.key()) != Some(Origin::Ottla)
    }

    fn is_used_up(self, config: &BrokerConfig) -> bool {
        self.is_set_by_user(config) && last_run::directories(config).iter().any(|path| self.mark().is_in(path))
    }

    pub(super) fn holds(self, config: &BrokerConfig) -> bool {
        self.is_set(config) && !self.is_used_up(config)
    }

    /// A sentence for people, if the key is set and does not hold.
    pub(super) fn why_not(self, config: &BrokerConfig) -> Option<String> {
        let key = self.key();
        self.is_used_up(config).then(|| {
            format!("{key} is left from an earlier start, and has no effect: remove it. To use it again, try one start without it first")
        })
    }
}

/// Runs at the beginning of a start, so that a refused one counts too.
pub(super) fn renew(config: &BrokerConfig, directories: &[PathBuf]) {
    for overrule in Overrule::ALL {
        if let Some(sentence) = overrule.why_not(config) {
            warn!("{sentence}");
        } else if !overrule.is_set_by_user(config) {
            directories.iter().for_each(|path| put(overrule.mark(), path, false));
        }
    }
}

/// The node has joined its quorum.
pub(super) fn use_up(config: &BrokerConfig) {
    for overrule in Overrule::ALL.into_iter().filter(|overrule| overrule.is_set_by_user(config)) {
        last_run::directories(config).iter().for_each(|path| put(overrule.mark(), path, true));
    }
}

pub(super) fn put(mark: Mark, directory: &Path, is_there: bool) {
    if let Err(error) = mark.put(directory, is_there) {
        warn!(path = %directory.display(), ?mark, %error, "cannot note how this node has started");
    }
}
