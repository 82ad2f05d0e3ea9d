//! `--list --state`, as the tools for share groups and streams groups have it.

use super::consumer_groups::cluster::Listing;
use super::consumer_groups::show::{row, widest};
use super::consumer_groups::{Failed, named};
use crate::Terminal;

pub(super) fn parse(wanted: &str, valid: &[&str]) -> Result<Vec<String>, Failed> {
    named(wanted, valid)
        .ok_or_else(|| Failed::Usage(format!("Invalid state list '{wanted}'. Valid states are: {}", valid.join(", "))))
}

pub(super) fn print(groups: &[Listing], terminal: &mut Terminal) {
    let widths = [widest(15, groups.iter().map(|group| group.group_id.as_str()))];
    terminal.line(row(&widths, &["GROUP", "STATE"]));
    groups.iter().for_each(|group| terminal.line(row(&widths, &[&group.group_id, &group.state])));
}
