//! `ottla store salvage`: copies the records of files that no log uses any more into a new topic.

use clap::Args;
use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use super::disk_policy::DiskPolicy;
use super::stored::{Stored, StoredPartition};
use super::target::{Layout, Target};
use super::{Connection, LEADER_EPOCH_HEADER, SalvageError, run_to_end};
use crate::cli::{FAILED, print};
use crate::tools::progress::Progress;
use crate::types::id::uuid_text;

/// Marks a record whose transaction has no known outcome.
const UNDECIDED_HEADER: &[u8] = b"ottla.undecided";
/// So much of a record helps people to recognise its topic.
const SAMPLE_BYTES: usize = 40;

#[derive(Args, Debug)]
pub(in crate::cli) struct SalvageFiles {
    /// Files (*.log, *.rec, *.moved, *.kafka), or folders that have them. They are only read.
    #[arg(value_name = "FILE", required = true)]
    paths: Vec<PathBuf>,
    /// The topic to create for the records. Without this, the command lists the partitions that the files have.
    #[arg(long, value_name = "NEW_TOPIC")]
    to: Option<String>,
    /// Numbers from that list, if it has several. They become the partitions of the new topic, in this order.
    #[arg(long, value_name = "N,...", value_delimiter = ',', requires = "to")]
    only: Vec<usize>,
    /// Also take records of transactions whose outcome the files do not show.
    #[arg(long, requires = "to")]
    undecided: bool,
    #[command(flatten)]
    disk_policy: DiskPolicy,
    #[command(flatten)]
    connection: Connection,
}

impl SalvageFiles {
    pub fn run(&self) -> ExitCode {
        run_to_end(self.list_or_copy())
    }

    async fn list_or_copy(&self) -> Result<ExitCode, SalvageError> {
        let stored = Stored::find(&self.paths)?;
        stored.notes.iter().chain(&stored.losses).for_each(|sentence| eprintln!("ottla: {sentence}"));
        if stored.partitions.is_empty() {
            let advice = "found no records. Name truncated/, or a folder with *.log or *.rec files";
            return Err(SalvageError::Refused(advice.into()));
        }

        let code = match &self.to {
            Some(name) => self.copy(&self.chosen(&stored)?, name).await?,
            None => print(&overview(&stored)?),
        };
        Ok(if stored.losses.is_empty() { code } else { ExitCode::from(FAILED) })
    }

    fn chosen<'a>(&self, stored: &'a Stored) -> Result<Vec<&'a StoredPartition>, SalvageError> {
        let all: Vec<_> = stored.partitions.values().collect();
        let count = all.len();
        // Topics with different readers must not end up in one by accident.
        let chosen = match self.only.is_empty() {
            true => (count == 1).then_some(all),
            false => self.only.iter().map(|number| all.get(number.checked_sub(1)?).copied()).collect(),
        };
        chosen.ok_or_else(|| {
            SalvageError::Refused(format!(
                "give --only numbers from 1 to {count}. Without --to, the command lists them"
            ))
        })
    }

    async fn copy(&self, partitions: &[&StoredPartition], name: &str) -> Result<ExitCode, SalvageError> {
        let (properties, client) = self.connection.open("ottla-store")?;
        self.disk_policy.check(&client).await?;
        let layout = Layout::of(&client, None, i32::try_from(partitions.len()).unwrap_or(i32::MAX)).await?;
        let target = Target::create(&client, &properties, name, layout).await?;
        eprintln!("ottla: created {name}. If the copying is interrupted, delete it and begin again");

        let mut progress = Progress::new(false);
        let mut copied = 0_u64;
        let mut left_out = 0_u64;
        let mut forked = Vec::new();
        for (index, partition) in (0..).zip(partitions) {
            let mut records = partition.records();
            while let Some((mut record, is_committed)) = records.next()? {
                progress.show(|| format!("partition {index}, offset {}", record.offset));
                if !is_committed && !self.undecided {
                    left_out += 1;
                    continue;
                }
                record.headers.extend((!is_committed).then(|| (UNDECIDED_HEADER.to_vec(), Some(b"true".to_vec()))));
                target.send(index, &record)?;
                copied += 1;
            }
            forked.extend(records.has_two_histories.then_some(index));
        }
        target.flush()?;
        drop(progress);

        let printed = print(&format!("Copied {copied} records to {name}.\n"));
        let mut is_complete = left_out == 0;
        if !is_complete {
            eprintln!(
                "ottla: {left_out} records are left out, because the files do not show how their transactions ended. --undecided takes them too"
            );
        }
        for index in forked {
            eprintln!(
                "ottla: partition {index} has two histories, and both count. So deleted keys can come back. The header {LEADER_EPOCH_HEADER} tells them apart, unless their epochs are equal"
            );
            is_complete = false;
        }
        for (index, partition) in partitions.iter().enumerate() {
            if let Some(missing) = partition.missing() {
                eprintln!("ottla: partition {index}: {missing}. That is normal only in a compacted topic");
                is_complete = false;
            }
        }
        Ok(if is_complete { printed } else { ExitCode::from(FAILED) })
    }
}

fn overview(stored: &Stored) -> Result<String, SalvageError> {
    let mut out = String::new();
    for (number, (name, partition)) in (1..).zip(&stored.partitions) {
        let _ = write!(out, "{number}: {name}, offsets {} to {}", partition.start_offset(), partition.end_offset - 1);
        out.extend(partition.missing().map(|missing| format!(" ({missing})")));
        out.extend(partition.records().has_two_histories.then_some(", two histories"));
        if let Some(id) = partition.id {
            let _ = write!(out, ", topic id {} partition {}", uuid_text(id.topic_id), id.partition);
        }
        if let Some((first, _)) = partition.records().next()? {
            let _ = write!(out, ", first key {}, value {}", sample(first.key), sample(first.value));
        }
        out.push('\n');
    }

    let only = if stored.partitions.len() > 1 { " --only N,..." } else { "" };
    Ok(format!("{out}To copy the records, add --to NEW_TOPIC{only}\n"))
}

fn sample(bytes: Option<Vec<u8>>) -> String {
    let Some(mut bytes) = bytes else { return "null".to_owned() };
    bytes.truncate(SAMPLE_BYTES);
    format!("\"{}\"", bytes.escape_ascii())
}
