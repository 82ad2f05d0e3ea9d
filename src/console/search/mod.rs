//! Reads and searches a topic in slices of about a second. Each leader searches its own partitions, and sends only hits.
//!
//! Within a partition, records come in the order of their offsets. Partitions are merged by the records' times. Whatever
//! these times are, the slices of a search have each hit exactly once.

pub mod count;
pub(super) mod cursor;
mod decimals;
mod decode;
pub mod download;
mod fallback;
mod fields;
pub(super) mod letters;
mod needle;
mod pace;
mod query;
mod read;
mod scan;
mod words;
pub(super) mod written;

pub use decode::Part;
pub(super) use decode::{Data, Decoder, Format, Style, Transaction};
pub(super) use needle::Case;
pub(super) use pace::Pace;
pub(super) use read::{Blob, RawRecord, ReadRecord, offset_at};
pub(super) use scan::Scan;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use super::{Fault, FaultKind, Visit, nodes, topics};
use crate::cluster::Topic;
use crate::security::acl::Operation;
use crate::types::BrokerId;
use cursor::{Lane, Order, UNKNOWN, UNREAD};
use decode::Shown;
use fallback::slice;
use query::{Query, Understood};
use read::MAX_RECORD_BYTES;
use scan::Scanned;

const DEFAULT_RECORDS: usize = 50;
const MAX_RECORDS: usize = 1000;
const MAX_COLUMNS: usize = 12;
/// Where texts are cut by default: in a list, and for one record.
const LISTED_BYTES: usize = 4096;
const OPENED_BYTES: usize = 100 * 1024;
const MAX_WAIT_MS: u64 = 10_000;
/// How often a live view looks for new records.
const LIVE_INTERVAL: Duration = Duration::from_millis(250);
/// A slice that gets no turn for so long ends without progress.
const TURN_WAIT: Duration = Duration::from_secs(4);

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub struct Search {
    q: String,
    order: Order,
    limit: Option<usize>,
    cursor: Option<String>,
    after: Option<String>,
    wait_ms: u64,
    key_format: Format,
    value_format: Format,
    max_bytes: Option<usize>,
    case: Option<Case>,
    #[serde(skip)]
    tries_other_case: bool,
    readable: bool,
    times_in_order: bool,
    /// Fields, with commas between them.
    columns: String,
    /// Of a download.
    format: download::Format,
}

impl Search {
    fn style(&self, default_bytes: usize, with_bytes: bool) -> Style {
        let max_bytes = self.max_bytes.unwrap_or(default_bytes).min(MAX_RECORD_BYTES);
        Style { key: self.key_format, value: self.value_format, max_bytes, with_bytes, readable: self.readable }
    }

    fn scan(&self, topic: &str, now_ms: i64, style: Style) -> Result<Scan, Fault> {
        let columns = self.columns.split(',').map(str::trim).filter(|name| !name.is_empty());
        if columns.clone().count() > MAX_COLUMNS || self.columns.len() > LISTED_BYTES {
            return Err(FaultKind::Invalid.because(format!("choose at most {MAX_COLUMNS} columns, with short names")));
        }

        Ok(Scan {
            topic: topic.into(),
            line: self.q.clone(),
            now_ms,
            order: self.order,
            limit: self.limit.unwrap_or(DEFAULT_RECORDS).clamp(1, MAX_RECORDS),
            style,
            lanes: Vec::new(),
            case: self.case.unwrap_or_default(),
            tries_other_case: self.tries_other_case,
            times_in_order: self.times_in_order,
            columns: columns.map(str::to_owned).collect(),
        })
    }
}

#[derive(Serialize)]
struct Unavailable {
    partition: i32,
    why: String,
    /// The search has gone on behind some records, so no later slice has them or says so.
    skipped: bool,
}

#[derive(Serialize)]
pub struct Slice {
    records: Vec<Shown>,
    cursor: Option<String>,
    end: String,
    total: i64,
    remaining: i64,
    scanned_bytes: u64,
    reached_ms: Option<i64>,
    unavailable: Vec<Unavailable>,
    understood: Understood,
    #[serde(skip)]
    has_other_case: bool,
}

async fn reader_turn(visit: &Visit) -> Option<OwnedSemaphorePermit> {
    timeout(TURN_WAIT, Arc::clone(&visit.console.readers).acquire_owned()).await.ok()?.ok()
}

pub async fn search(visit: &Visit, topic: String, mut search: Search) -> Result<Slice, Fault> {
    let until = Instant::now() + Duration::from_millis(search.wait_ms.min(MAX_WAIT_MS));
    loop {
        let slice = slice(visit, &topic, &search, search.style(LISTED_BYTES, false)).await?;
        let is_live = search.after.is_some() && search.cursor.is_none();
        let has_news = !slice.records.is_empty() || slice.unavailable.iter().any(|one| one.skipped);
        if !is_live || has_news || slice.cursor.is_some() || Instant::now() >= until {
            return Ok(slice);
        }
        search.after = Some(slice.end);
        sleep(LIVE_INTERVAL).await;
    }
}

pub(super) fn decoded<const N: usize>(topic: &Topic, text: &str) -> Result<(i64, Vec<[i64; N]>), Fault> {
    let stale = || FaultKind::Invalid.because("the cursor is damaged, or of another or a deleted topic: search again");
    cursor::decode(topic.id, topic.partition_count(), text).ok_or_else(stale)
}

/// When the search began, and where it is.
fn lanes_in(topic: &Topic, text: &str) -> Result<(i64, Vec<Lane>), Fault> {
    let long = decoded(topic, text).map(|(at, rows)| (at, rows.into_iter().map(Lane::from_long_row).collect()));
    long.or_else(|_| decoded(topic, text).map(|(at, rows)| (at, rows.into_iter().map(Lane::from_row).collect())))
}

/// Ottla 0.2 reads only the short form.
fn cursor_of(topic: &Topic, now_ms: i64, lanes: &BTreeMap<i32, Lane>) -> String {
    match lanes.values().any(|lane| lane.late_from.is_some()) {
        true => cursor::encode(topic.id, now_ms, lanes.values().map(|lane| lane.to_long_row())),
        false => cursor::encode(topic.id, now_ms, lanes.values().map(|lane| lane.to_row())),
    }
}

/// `after` has the ends of an earlier search.
fn first_lanes(topic: &Topic, query: &Query, after: &BTreeMap<i64, i64>) -> Vec<Lane> {
    let partitions = query.partitions.clone().unwrap_or_else(|| (0..topic.partition_count()).collect());
    let lane = |partition: i32| {
        // If the end was not known then, nobody can tell which records are new.
        let from = after.get(&partition.into()).map_or(0, |end| if *end == UNKNOWN { i64::MAX } else { *end });
        Lane::new(partition, from.max(query.offsets.start), query.offsets.end)
    };
    partitions.into_iter().map(lane).collect()
}

/// Names the records that [`first_lanes`] has left out of a lane.
fn backlog(lane: &Lane, query: &Query, after: &BTreeMap<i64, i64>) -> Option<(i32, String)> {
    let Lane { partition, end, .. } = *lane;
    let was_unknown = after.get(&i64::from(partition)) == Some(&UNKNOWN);
    let why = || format!("it was not available at first, so its offsets below {end} were not searched: search again");
    (was_unknown && end > query.offsets.start).then(|| (partition, why()))
}

async fn slice_in_case(visit: &Visit, name: &str, search: &Search, style: Style) -> Result<Slice, Fault> {
    let (topic, now_ms) = (visit.topic(Operation::Read, name)?, visit.broker().clock.wall_ms());
    let query = Query::parse(&search.q, now_ms, search.case.unwrap_or_default())
        .map_err(|why| FaultKind::Invalid.because(why))?;
    let after = search.after.as_deref().map(|text| decoded::<2>(&topic, text)).transpose()?.unwrap_or_default();
    let after: BTreeMap<i64, i64> = after.1.into_iter().map(|[partition, end]| (partition, end)).collect();
    let (now_ms, lanes) = match &search.cursor {
        Some(text) => lanes_in(&topic, text)?,
        None => (now_ms, first_lanes(&topic, &query, &after)),
    };
    let scan = search.scan(name, now_ms, style)?;
    let Scan { order, limit, .. } = scan;
    let mut parts = scan_at_leaders(visit, &topic, &scan, &query, &lanes).await?;
    let has_other_case = parts.iter().any(|part| part.has_other_case);

    let mut records = merge(&mut parts, order, limit);
    records.iter_mut().for_each(|record| record.merged_at_ms = None);
    let mut lanes: BTreeMap<i32, Lane> = lanes.into_iter().map(|lane| (lane.partition, lane)).collect();
    let (mut failed, mut skipped, mut scanned_bytes) = (BTreeMap::new(), Vec::<(i32, String)>::new(), 0);
    for part in parts {
        skipped.extend(part.lanes.iter().filter_map(|lane| backlog(lane, &query, &after)));
        lanes.extend(part.lanes.into_iter().map(|lane| (lane.partition, lane)));
        // The next slice finds these again.
        for record in part.records.iter().rev() {
            lanes.entry(record.partition).and_modify(|lane| lane.go_to(order, record.offset, record.merge_time_ms()));
        }
        failed.extend(part.failed);
        skipped.extend(part.skipped);
        scanned_bytes += part.bytes;
    }

    let late_part = |lane: &Lane| lane.late_part(query.offsets.end);
    if lanes.values().all(|lane| lane.remaining() == 0 || failed.contains_key(&lane.partition)) {
        for lane in lanes.values_mut().filter(|lane| lane.remaining() == 0) {
            *lane = late_part(lane).unwrap_or(*lane);
        }
    }
    let unsearched = lanes.values().copied().chain(lanes.values().filter_map(late_part));

    let next_rank = next_rank(lanes.values().filter(|lane| !failed.contains_key(&lane.partition)));
    let ends = lanes.values().map(|lane| {
        let before = after.get(&lane.partition.into()).copied().unwrap_or(UNKNOWN);
        // A new leader may not know the whole end yet.
        [i64::from(lane.partition), lane.end.max(before)]
    });
    let failed = failed.into_iter().map(|(partition, why)| Unavailable { partition, why, skipped: false });
    let skipped = skipped.into_iter().map(|(partition, why)| Unavailable { partition, why, skipped: true });
    Ok(Slice {
        records,
        cursor: next_rank.map(|_| cursor_of(&topic, now_ms, &lanes)),
        end: cursor::encode(topic.id, 0, ends),
        total: lanes.values().map(|lane| lane.total).fold(0, i64::saturating_add),
        remaining: unsearched.map(|lane| lane.remaining()).fold(0, i64::saturating_add),
        scanned_bytes,
        understood: query.understood(),
        has_other_case,
        reached_ms: next_rank.filter(|rank| *rank < UNREAD - 1).map(|rank| order.timestamp_ms(rank)),
        unavailable: failed.chain(skipped).collect(),
    })
}

async fn scan_at_leaders(
    visit: &Visit,
    topic: &Topic,
    scan: &Scan,
    query: &Query,
    lanes: &[Lane],
) -> Result<Vec<Scanned>, Fault> {
    let mut by_leader: BTreeMap<BrokerId, Vec<Lane>> = BTreeMap::new();
    for lane in lanes.iter().filter(|lane| lane.end == UNKNOWN || lane.remaining() > 0) {
        by_leader.entry(topics::leader(topic, lane.partition)?).or_default().push(*lane);
    }
    let asked: Vec<_> =
        by_leader.iter().map(|(id, lanes)| visit.ask(*id, Scan { lanes: lanes.clone(), ..scan.clone() })).collect();
    let parts = join_all(asked).await.into_iter().zip(&by_leader).map(|(answer, (leader, lanes))| {
        let is_misread = query.has_new_syntax && answer.as_ref().is_ok_and(|part| !part.knows_new_syntax);
        let answer = if is_misread { Err(nodes::too_old(*leader)) } else { answer };
        answer.unwrap_or_else(|fault| Scanned {
            failed: lanes.iter().map(|lane| (lane.partition, fault.message.clone())).collect(),
            ..Scanned::default()
        })
    });
    Ok(parts.collect())
}

/// `None` if all have ended.
fn next_rank<'a>(lanes: impl Iterator<Item = &'a Lane>) -> Option<i64> {
    lanes.filter(|lane| lane.remaining() > 0).map(|lane| lane.rank).max()
}

/// Takes records until it is the turn of a broker that has not searched so far yet.
fn merge(parts: &mut [Scanned], order: Order, limit: usize) -> Vec<Shown> {
    let reached: Vec<_> = parts.iter().map(|part| next_rank(part.lanes.iter())).collect();
    let next = || {
        let turns = parts.iter_mut().zip(&reached).filter_map(|(part, reached)| {
            let hit = part.records.front().map(|record| order.rank(record.merge_time_ms()));
            Some(((hit.or(*reached)?, hit.is_some()), part))
        });
        turns.max_by_key(|(turn, _)| *turn)?.1.records.pop_front()
    };
    std::iter::from_fn(next).take(limit).collect()
}

/// Where a record is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Position {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: i64,
}

async fn read(visit: &Visit, at: Position, style: Style, with_raw: bool) -> Result<(Shown, Option<RawRecord>), Fault> {
    let Position { topic, partition, offset } = at;
    let leader = topics::leader(&*visit.topic(Operation::Read, &topic)?, partition)?;
    visit.ask(leader, ReadRecord { topic, partition, offset, style, with_raw }).await
}

pub async fn record(visit: &Visit, at: Position, search: Search) -> Result<Shown, Fault> {
    Ok(read(visit, at, search.style(OPENED_BYTES, true), false).await?.0)
}

pub(super) async fn raw_record(visit: &Visit, at: Position) -> Result<(RawRecord, Option<Transaction>), Fault> {
    let style = Style { key: Format::Hex, value: Format::Hex, ..Style::default() };
    let (shown, raw) = read(visit, at, style, true).await?;
    let too_large = || FaultKind::Invalid.because("the record is too large for the console: use a Kafka client");
    Ok((raw.ok_or_else(too_large)?, shown.transaction))
}
