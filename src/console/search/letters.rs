//! Finds the next dead letters of a partition that match a search, and that no earlier search has sent back.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use tokio::task::spawn_blocking;

use super::decode::{Decoder, Format, Style, Transaction};
use super::needle::Case;
use super::pace::SMALL_READ_BYTES;
use super::query::Query;
pub use super::query::Rules;
use super::read::{Chunk, Patience, RawRecord, charge, failed, led};
use crate::changes::dead_letters;
use crate::changes::ledger::group_of;
use crate::client::producer::partitioner;
use crate::nodes::Task;
use crate::protocol::records::Record;
use crate::schemas::{Contexts, Gaps};
use crate::security::acl::Operation;
use crate::{Fault, FaultKind, Visit};

/// An answer ends with the letter that passes one of these.
const MAX_LETTERS: usize = 2000;
const MAX_BYTES: usize = 1024 * 1024;

/// All that decides which records a search finds. It is stored, so a new field needs a default.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Filter {
    pub q: String,
    /// For terms such as `from:2h`.
    pub now_ms: i64,
    pub case: Case,
    pub key: Format,
    pub value: Format,
    pub readable: bool,
    #[serde(default)]
    pub rules: Rules,
}

/// What a search covers.
pub struct Scope {
    pub partitions: Option<Vec<i32>>,
    pub offsets: Range<i64>,
    pub filter: Option<Filter>,
}

impl Scope {
    pub fn of(filter: Filter) -> Result<Self, Fault> {
        let query = Query::parse_by(filter.rules, &filter.q, filter.now_ms, filter.case)
            .map_err(|why| FaultKind::Invalid.because(why))?;
        // So the same search is the same filter on another day.
        let now_ms = if query.has_times() { filter.now_ms } else { 0 };
        let filter = (!query.matches_all()).then_some(Filter { now_ms, ..filter });
        Ok(Self { partitions: query.partitions.map(Vec::from_iter), offsets: query.offsets, filter })
    }
}

/// Topics that letters go back to.
pub type Targets = BTreeSet<Arc<str>>;

/// For each topic, the offset from which its letters were skipped.
pub type Skipped = BTreeMap<String, i64>;

/// The records of a partition that have one of these offsets, and match the filter.
#[derive(Clone, Serialize, Deserialize)]
pub struct Selection {
    pub offsets: Range<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<Filter>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<FirstPartitions>,
    /// These letters do not belong to it, so they can still be sent.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub skipped: Skipped,
    /// See [`Gaps::unknown_ids`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unknown_ids: BTreeSet<i32>,
    /// `None` without a filter, and before its first read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decoding: Option<Decoding>,
}

/// What can change the text of a record, and with it the hits of a filter.
#[derive(Clone, Serialize, Deserialize)]
pub struct Decoding {
    /// The checksum of the topic's `.proto` files.
    files: u32,
    /// See [`Gaps::replacements`].
    replacements: u32,
    /// See [`Gaps::contexts`].
    #[serde(skip_serializing_if = "Option::is_none")]
    contexts: Option<Contexts>,
}

impl Selection {
    /// After an import, or with other files or contexts, the same search finds other letters.
    pub fn decodes_like(&self, earlier: &Self) -> bool {
        let is_alike = match (&self.decoding, &earlier.decoding) {
            (Some(now), Some(then)) => {
                let keeps_contexts = then.contexts.is_none() || then.contexts == now.contexts;
                keeps_contexts && then.files == now.files && then.replacements == now.replacements
            }
            (now, then) => now.is_none() && then.is_none(),
        };
        is_alike && earlier.unknown_ids.is_subset(&self.unknown_ids)
    }
}

/// The letters for the partitions before the one that has refused its batch.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct FirstPartitions {
    pub below: i32,
    pub partition_count: i32,
}

struct Matcher {
    offsets: Range<i64>,
    only: Option<FirstPartitions>,
    skipped: Skipped,
    filter: Option<(Query, Decoder)>,
    decoding: Option<Decoding>,
}

impl Matcher {
    fn new(visit: &Visit, topic: &str, selection: Selection) -> Result<Self, Fault> {
        let Selection { offsets, filter, only, skipped, unknown_ids, decoding } = selection;
        let Some(Filter { q, now_ms, case, key, value, readable, rules }) = filter else {
            return Ok(Self { offsets, only, skipped, filter: None, decoding: None });
        };
        let query = Query::parse_by(rules, &q, now_ms, case).map_err(|why| FaultKind::Invalid.because(why))?;
        let mut decoder = Decoder::new(visit, topic, Style { key, value, readable, ..Style::default() });

        let replacements = visit.broker().schemas.used_ids().replacements();
        let decoding = decoding.unwrap_or(Decoding { files: decoder.files_checksum(), replacements, contexts: None });
        let Decoding { replacements, contexts, .. } = decoding.clone();
        decoder.schemas.gaps = Some(Gaps { unknown_ids, replacements, contexts, ..Gaps::default() });
        Ok(Self { offsets, only, skipped, filter: Some((query, decoder)), decoding: Some(decoding) })
    }

    fn has(&mut self, record: &Record<'_>, transaction: Option<Transaction>) -> bool {
        self.offsets.contains(&record.offset)
            && self.filter.as_mut().is_none_or(|(query, decoder)| query.matches(record, transaction, decoder))
    }

    fn covers(&self, letter: &Letter) -> bool {
        self.only.is_none_or(|only| letter.partition_among(only.partition_count) < only.below)
            && self.skipped.get(&letter.topic).is_none_or(|from| letter.offset < *from)
    }

    /// Takes over those ids of an earlier slice that are still unknown, so that the two can be noted as one.
    fn inherit(&mut self, mut ids: BTreeSet<i32>) {
        let Some((_, decoder)) = &mut self.filter else { return };
        ids.retain(|id| decoder.schemas.is_unused(*id));
        decoder.schemas.gaps.get_or_insert_default().unknown_ids.extend(ids);
    }

    /// With the contexts that this read may have pinned.
    fn decoding(&self) -> Option<Decoding> {
        let (_, decoder) = self.filter.as_ref()?;
        let contexts = decoder.schemas.gaps.as_ref()?.contexts.clone();
        Some(Decoding { contexts, ..self.decoding.clone()? })
    }

    /// Returns the unknown ids. It fails if a record could not be judged, which would be skipped or sent twice.
    fn finish(self, search: &str, way_out: &str, reset: &str) -> Result<BTreeSet<i32>, Fault> {
        let Some((_, decoder)) = self.filter else { return Ok(BTreeSet::new()) };
        if let Some(why) = decoder.outage() {
            return Err(failed(why));
        }

        if decoder.depends_on_files && self.decoding.is_some_and(|then| then.files != decoder.files_checksum()) {
            return Err(FaultKind::Conflict.because(format!(
                "cannot tell which dead letters {search}: the topic's .proto files have changed, or differ between \
                 brokers. Restart with the earlier files and ottla.console.protobuf.topics, search only for later \
                 offsets, or {reset}"
            )));
        }

        let Gaps { unknown_ids, obstacle, replaced_id, .. } = decoder.schemas.gaps.unwrap_or_default();
        if let Some(id) = replaced_id {
            return Err(FaultKind::Conflict.because(format!(
                "cannot tell which dead letters {search}: an import has given the id {id} to another schema. \
                 Search only for later offsets, or {reset}"
            )));
        }

        let Some(why) = obstacle else { return Ok(unknown_ids) };
        Err(FaultKind::Conflict.because(format!(
            "cannot tell which dead letters {search}: {why}. Get the right to read that schema, import it, or {way_out}"
        )))
    }
}

#[derive(Serialize, Deserialize)]
pub struct Letter {
    pub offset: i64,
    pub topic: String,
    partition: Option<i32>,
    /// In the dead-letter topic.
    own_partition: i32,
    /// Without the headers about its failure.
    pub record: RawRecord,
}

impl Letter {
    /// `None` if it names no topic, is too large, or has no content. Share groups copy that only if they are told so.
    fn of(found: &Record<'_>, own_partition: i32) -> Option<Self> {
        let (topic, partition) = dead_letters::origin(found.headers.iter())?;
        let mut record = RawRecord::of(found).filter(|record| record.key.is_some() || record.value.is_some())?;
        dead_letters::forget_failure(&mut record);
        Some(Self { offset: found.offset, topic, partition, own_partition, record })
    }

    /// The partition in its headers comes first, because clients differ in how they choose one for a key.
    pub fn partition_among(&self, partition_count: i32) -> i32 {
        let count = partition_count.max(1);
        let named = self.partition.filter(|index| (0..count).contains(index));
        let by_key = || Some(partitioner::of_key(self.record.key()?, count as usize) as i32);
        named.or_else(by_key).unwrap_or(self.own_partition % count)
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Found {
    pub letters: Vec<Letter>,
    /// The offsets of the other hits.
    pub sent_before: Vec<i64>,
    pub left_out: Vec<i64>,
    /// Where to go on.
    pub end_offset: i64,
    /// Of the wanted selection, with those that this read has met.
    pub unknown_ids: BTreeSet<i32>,
    /// See [`Selection::decoding`].
    pub decoding: Option<Decoding>,
}

#[derive(Serialize, Deserialize)]
pub struct FindLetters {
    pub topic: Arc<str>,
    pub partition: i32,
    pub wanted: Selection,
    pub sent: Vec<Selection>,
}

impl Task for FindLetters {
    const NAME: &'static str = "find_letters";
    type Answer = Found;

    async fn run(self, visit: Visit) -> Result<Found, Fault> {
        tokio::time::sleep(charge(&visit, 0)).await;
        let turn = super::reader_turn(&visit).await.ok_or_else(|| failed("other searches keep the broker busy"))?;
        let find = move || {
            let _turn = turn;
            self.find(&visit)
        };
        spawn_blocking(find).await?
    }
}

impl FindLetters {
    /// Reads once. Blocks.
    fn find(self, visit: &Visit) -> Result<Found, Fault> {
        let partition = led(visit, &*visit.topic(Operation::Read, &self.topic)?, self.partition)?;
        let offsets = self.wanted.offsets.clone();
        if offsets.end <= partition.start_offset() {
            return Ok(Found { end_offset: offsets.end, decoding: self.wanted.decoding, ..Found::default() });
        }
        let chunk = Chunk::read(&partition, offsets, SMALL_READ_BYTES, Patience::from_now())?;
        charge(visit, chunk.records.bytes);

        let matcher = |selection| Matcher::new(visit, &self.topic, selection);
        let earlier = self.sent.iter().rfind(|one| one.filter == self.wanted.filter);
        let mut wanted = matcher(self.wanted)?;
        wanted.inherit(earlier.map(|one| one.unknown_ids.clone()).unwrap_or_default());
        let mut sent = self.sent.into_iter().map(matcher).collect::<Result<Vec<_>, _>>()?;
        let mut found = Found { end_offset: chunk.offsets.end, ..Found::default() };
        let mut bytes = 0;
        let mut is_undecided = false;

        chunk.walk(|_, record, transaction| {
            is_undecided |= transaction == Some(Transaction::Open);
            let hits = found.letters.len() + found.sent_before.len() + found.left_out.len();
            if hits >= MAX_LETTERS || bytes >= MAX_BYTES {
                found.end_offset = found.end_offset.min(record.offset);
                return;
            }
            if transaction == Some(Transaction::Aborted) || !wanted.has(record, transaction) {
                return;
            }
            match Letter::of(record, self.partition) {
                None => found.left_out.push(record.offset),
                Some(letter) if sent.iter_mut().any(|one| one.covers(&letter) && one.has(record, transaction)) => {
                    found.sent_before.push(record.offset)
                }
                Some(letter) => {
                    bytes += letter.record.size_bytes();
                    found.letters.push(letter);
                }
            }
        })?;

        let reset = format!("reset group {}, which forgets what was sent", group_of(&self.topic));
        found.decoding = wanted.decoding();
        found.unknown_ids = wanted.finish("match", "choose text as the format of keys and values", &reset)?;
        for one in sent {
            one.finish("an earlier search has sent", &reset, &reset)?;
        }
        if is_undecided {
            return Err(failed("a transaction with dead letters is still open: try again"));
        }
        Ok(found)
    }
}
