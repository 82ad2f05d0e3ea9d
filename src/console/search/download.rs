//! Records as files.

use chrono::{DateTime, SecondsFormat};
use serde::Deserialize;
use std::time::{Duration, Instant};

use super::decode::{Data, Shown};
use super::read::{MAX_RECORD_BYTES, failed};
use super::{Part, Position, Search};
use crate::types::blocking::may_block;
use crate::{Fault, FaultKind, Visit, access};

const MAX_RECORDS: usize = 100_000;
/// A file ends with the slice that passes one of these.
const MAX_BYTES: usize = 32 * 1024 * 1024;
const MAX_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    #[default]
    Jsonl,
    Csv,
}

pub struct File {
    /// Made of a topic's name, so it has only harmless letters.
    pub name: String,
    pub content_type: &'static str,
    pub bytes: Vec<u8>,
    /// If the search has not ended.
    pub cursor: Option<String>,
}

pub async fn part(visit: &Visit, at: Position, part: Part) -> Result<File, Fault> {
    let _turn = visit.console.downloads.acquire().await;
    let name = format!("{}-{}-{}-{}.bin", at.topic, at.partition, at.offset, access::word(&part));
    let (record, _) = super::raw_record(visit, at).await?;
    let null = || FaultKind::NotFound.because(format!("the record's {} is null", access::word(&part)));
    let bytes = (if part == Part::Key { record.key } else { record.value }).ok_or_else(null)?.0;
    Ok(File { name, content_type: "application/octet-stream", bytes, cursor: None })
}

pub async fn records(visit: &Visit, topic: String, mut search: Search) -> Result<File, Fault> {
    let _turn = visit.console.downloads.acquire().await;
    let (ending, content_type, head) = match search.format {
        Format::Jsonl => ("jsonl", "application/x-ndjson", ""),
        Format::Csv => ("csv", "text/csv; charset=utf-8", "partition,offset,time,key,value,headers,transaction\r\n"),
    };
    let style = search.style(MAX_RECORD_BYTES, search.format == Format::Jsonl);
    let mut wanted = search.limit.unwrap_or(MAX_RECORDS).min(MAX_RECORDS);
    let (began, mut bytes) = (Instant::now(), head.as_bytes().to_vec());
    loop {
        search.limit = Some(wanted);
        let slice = super::slice(visit, &topic, &search, style).await?;
        // A file cannot say what it lacks.
        if let Some(super::Unavailable { partition, why, .. }) = slice.unavailable.first() {
            return Err(failed(format!(
                "cannot read partition {partition} ({why}): narrow the search with partition: or offset:"
            )));
        }
        may_block(|| slice.records.iter().try_for_each(|record| write(&mut bytes, record, search.format)))
            .map_err(failed)?;
        wanted = wanted.saturating_sub(slice.records.len());
        search.cursor = slice.cursor;
        if search.cursor.is_none() || wanted == 0 || bytes.len() >= MAX_BYTES || began.elapsed() >= MAX_TIME {
            let name = format!("{topic}{}.{ending}", if search.cursor.is_some() { "-partial" } else { "" });
            return Ok(File { name, content_type, bytes, cursor: search.cursor });
        }
    }
}

fn text(data: &Option<Data>) -> Option<&str> {
    data.as_ref().map(|data| data.text.as_str())
}

fn write(out: &mut Vec<u8>, record: &Shown, format: Format) -> serde_json::Result<()> {
    if format == Format::Jsonl {
        serde_json::to_writer(&mut *out, record)?;
        out.push(b'\n');
        return Ok(());
    }
    let time = DateTime::from_timestamp_millis(record.timestamp_ms);
    let time = time.map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true));
    let headers: Vec<_> = record.headers.iter().map(|header| (&header.name, text(&header.value))).collect();
    let (headers, transaction) = (serde_json::to_string(&headers)?, record.transaction.as_ref().map(access::word));
    let cells = [time.as_deref(), text(&record.key), text(&record.value), Some(&*headers), transaction.as_deref()];
    let cells = cells.map(|text| text.map(cell).unwrap_or_default()).join(",");
    out.extend_from_slice(format!("{},{},{cells}\r\n", record.partition, record.offset).as_bytes());
    Ok(())
}

/// A spreadsheet would run a cell that begins like a formula.
fn cell(text: &str) -> String {
    let is_formula = text.starts_with(['\t', '\r', '\n']) || text.trim_start().starts_with(['=', '+', '-', '@']);
    format!("\"{}{}\"", if is_formula { "'" } else { "" }, text.replace('"', "\"\""))
}
