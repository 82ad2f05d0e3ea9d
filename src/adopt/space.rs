//! How long a disk lasts while Kafka's files stay on it, and whether it has room for the adoption itself.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::records::{Survey, bytes_per_hour};
use super::{now_ms, some_of};
use crate::types::path_ext::PathExt;

const MIB: u64 = 1 << 20;

/// For the index, the quorum's log and the notes of a new home.
const HOME_BYTES: u64 = 8 * MIB;

fn free_bytes(path: &Path) -> Option<u64> {
    // Some file systems report no size.
    let space = rustix::fs::statvfs(path).ok().filter(|space| space.f_blocks > 0)?;
    Some(space.f_bavail.saturating_mul(space.f_frsize))
}

pub(super) fn shortage(home: &Path, survey: &Survey) -> Option<String> {
    let needed_bytes = HOME_BYTES + survey.partitions.iter().map(|log| log.old_format_bytes).sum::<u64>();
    // The start frees what an interrupted import has left.
    let free_bytes = free_bytes(&survey.path).filter(|free| *free < needed_bytes && !home.is_there())?;
    Some(format!(
        "{} has {} MiB of free space, but the adoption needs at least {} MiB. Enlarge the volume, or let Kafka delete records",
        survey.path.display(),
        free_bytes / MIB,
        needed_bytes.div_ceil(MIB)
    ))
}

/// One for each file system.
pub(super) fn forecasts<'a>(surveys: impl Iterator<Item = &'a Survey>) -> Vec<String> {
    let mut by_device: BTreeMap<Option<u64>, Vec<&Survey>> = BTreeMap::new();
    for survey in surveys {
        by_device.entry(survey.path.metadata().ok().map(|folder| folder.dev())).or_default().push(survey);
    }
    by_device.values().filter_map(|surveys| forecast(surveys)).collect()
}

fn forecast(surveys: &[&Survey]) -> Option<String> {
    let logs = || surveys.iter().flat_map(|survey| &survey.partitions);
    let copied_bytes: u64 = logs().map(|log| log.old_format_bytes).sum();
    let kept_bytes: u64 = logs().map(|log| log.bytes).sum();
    let free_bytes = free_bytes(&surveys.first()?.path)?.saturating_sub(copied_bytes);
    let hourly_bytes: u64 = surveys.iter().map(|survey| bytes_per_hour(survey, now_ms())).sum();

    let pace = match free_bytes.saturating_mul(60).checked_div(hourly_bytes) {
        Some(minutes) => format!(
            "At Kafka's latest rate of {} MiB per hour, that lasts {} if retention deletes nothing",
            hourly_bytes.div_ceil(MIB),
            duration(minutes)
        ),
        None => "Kafka has no records that show how long that lasts".to_owned(),
    };
    let warning = match free_bytes < kept_bytes {
        true => ". As much again does not fit: finish or enlarge the volume before it is full, or producers get errors",
        false => "",
    };
    Some(format!(
        "{}: {} MiB of free space. {pace}. Kafka's {} MiB stay on the disk, also after their retention{warning}",
        some_of(surveys.iter().map(|survey| survey.path.display())),
        free_bytes / MIB,
        kept_bytes.div_ceil(MIB)
    ))
}

fn duration(minutes: u64) -> String {
    let hours = minutes / 60;
    let days = hours / 24;
    match (days, hours, minutes) {
        (366.., _, _) => "more than a year".to_owned(),
        (2.., _, _) => format!("about {days} days"),
        (_, 2.., _) => format!("about {hours} hours"),
        (_, _, 2..) => format!("about {minutes} minutes"),
        _ => "less than 2 minutes".to_owned(),
    }
}
