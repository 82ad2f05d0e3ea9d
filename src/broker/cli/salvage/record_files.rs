//! The record files and the spool of one folder, and whether each file has its end.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use crate::store::backup::{spool_in, spooled_runs};
use crate::store::loose_file::{self, Contents, LooseFile};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// A `.rec` file, with its number.
    Log(u64),
    /// It has the newest groups of the log.
    Spool,
    /// Each such file counts its groups by itself.
    Moved,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum End {
    Intact,
    /// The log ends with a broken group, as a crash leaves it. Only the end mark knows whether that was acknowledged.
    Torn,
    Lost,
}

pub(super) struct RecordFile {
    pub path: Rc<Path>,
    pub kind: Kind,
    pub contents: Contents,
    /// What was written behind the last readable group.
    pub rest: Option<Range<u64>>,
    length_bytes: u64,
}

impl RecordFile {
    pub fn read(folder: &Path, path: Rc<Path>) -> io::Result<Self> {
        let length_bytes = fs::metadata(&path)?.len();
        if spool_in(folder).is_some_and(|spool| spool == *path) {
            let mut contents = spooled_runs(folder)?;
            contents.sequences.sort_unstable();
            return Ok(Self { path, kind: Kind::Spool, contents, rest: None, length_bytes });
        }

        let file = LooseFile::open(&path).map_err(io::Error::other)?;
        let contents = file.contents().map_err(io::Error::other)?;
        let rest = file.written_from(contents.end_position).map_err(io::Error::other)?;
        let kind = loose_file::place_in_log(&path).map_or(Kind::Moved, Kind::Log);
        Ok(Self { path, kind, contents, rest, length_bytes })
    }

    /// `all` are the files of its folder.
    pub fn end(&self, all: &[Self]) -> End {
        let by_rest = if self.rest.is_some() { End::Lost } else { End::Intact };
        let Kind::Log(number) = self.kind else { return by_rest };

        // After a kill, the groups that a file lacks are in the spool.
        let spool = all.iter().find(|file| file.kind == Kind::Spool);
        let is_spooled =
            |sequence| spool.is_some_and(|spool| spool.contents.sequences.binary_search(&sequence).is_ok());
        let after_file = self.contents.sequences.last().map(|last| last.saturating_add(1));
        let due = after_file.and_then(|first| (first..u64::MAX).find(|sequence| !is_spooled(*sequence)));
        let by_rest = if due == after_file { by_rest } else { End::Intact };

        let Some((next_number, next_sequence)) = all.iter().filter_map(|file| file.start_after(number)).min() else {
            // The newest file has unused space. Full ones, and those of a backup, are cut to their length.
            let is_torn = self.rest.as_ref().is_some_and(|rest| rest.end < self.length_bytes);
            return if is_torn && by_rest == End::Lost { End::Torn } else { by_rest };
        };

        // Retention and the mover remove files from the middle of the log.
        let has_all_between =
            (number + 1..next_number).all(|between| all.iter().any(|file| file.kind == Kind::Log(between)));
        match due {
            Some(due) if due >= next_sequence => End::Intact,
            Some(_) if has_all_between => End::Lost,
            _ => by_rest,
        }
    }

    /// Its number and its first sequence number, if it goes on with the log after the file with this number.
    fn start_after(&self, number: u64) -> Option<(u64, u64)> {
        match self.kind {
            Kind::Log(own) if own > number => Some((own, *self.contents.sequences.first()?)),
            _ => None,
        }
    }
}
