//! What a compacted log means: the newest committed value of each key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use super::super::now;
use crate::log::read::ReadRange;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{BatchView, Batches};
use crate::protocol::records::RecordReader;
use crate::replica::Partition;

pub type Table = BTreeMap<String, String>;

#[derive(Clone, Debug)]
pub struct Entry {
    pub key: String,
    /// `None` is a tombstone.
    pub value: Option<String>,
    /// The producer, while its transaction is open.
    pub open_in: Option<i64>,
}

/// The records of a log in their order, without the aborted ones.
#[derive(Clone, Default)]
pub struct Entries(pub Vec<Entry>);

impl Entries {
    pub fn end_transaction(&mut self, producer_id: i64, committed: bool) {
        self.0.retain_mut(|entry| entry.open_in.take_if(|id| *id == producer_id).is_none() || committed);
    }

    pub fn open_producers(&self) -> BTreeSet<i64> {
        self.0.iter().filter_map(|entry| entry.open_in).collect()
    }

    pub fn table(&self) -> Table {
        let committed = self.0.iter().filter(|entry| entry.open_in.is_none());
        let newest: BTreeMap<_, _> = committed.map(|entry| (entry.key.clone(), entry.value.clone())).collect();
        newest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }
}

/// A replica as its two kinds of readers see it.
#[derive(Default)]
pub struct Reading {
    /// Coordinators and followers go by the markers.
    pub by_markers: Entries,
    /// Consumers go by the list of aborted transactions.
    pub by_list: Entries,
    /// The batches, for a report.
    pub text: String,
}

impl Reading {
    /// `None` if the log is damaged or deleted. The replica does not hear of that.
    pub fn of(replica: &Partition) -> Option<Self> {
        let log = replica.log();
        let end_offset = log.end_offset();
        let mut later_aborts = log.aborted_between(0, end_offset).ok()?;
        let mut aborting = BTreeSet::new();

        let mut reading = Self::default();
        let mut from_offset = log.start_offset();
        while from_offset < end_offset {
            let range =
                ReadRange { from_offset, end_offset, max_bytes: 1 << 30, at_least_one: true, most_bytes: 1 << 30 };
            let bytes = now(log.read(&range)).ok()?.pieces.concat();
            if bytes.is_empty() {
                break;
            }

            for batch in Batches::new(&bytes) {
                let batch = batch.expect("a batch");
                from_offset = batch.header.last_offset() + 1;
                let begun = later_aborts.extract_if(.., |one| one.first_offset < from_offset);
                aborting.extend(begun.map(|one| one.producer_id));
                reading.take(&batch, &mut aborting);
            }
        }
        Some(reading)
    }

    fn take(&mut self, batch: &BatchView<'_>, aborting: &mut BTreeSet<i64>) {
        let header = batch.header;
        let producer_id = header.producer_id;
        let kind = if header.attributes.is_control() { "marker" } else { "data" };
        write!(
            self.text,
            "\n{}-{} epoch {} {kind} of {producer_id}:",
            header.base_offset,
            header.last_offset(),
            header.leader_epoch
        )
        .expect("in memory");

        if let Some(marker) = EndMarker::parse(batch) {
            self.text.push_str(if marker.committed { " commit" } else { " abort" });
            self.by_markers.end_transaction(producer_id, marker.committed);
            if !marker.committed {
                aborting.remove(&producer_id);
            }
            return;
        }

        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut records = RecordReader::new(batch, 1 << 20).expect("records");
        while let Some(record) = records.next() {
            let record = record.expect("a record");
            let entry = Entry { key: text(record.key.expect("a key")), value: record.value.map(text), open_in: None };
            write!(self.text, " {}={}", entry.key, entry.value.as_deref().unwrap_or("null")).expect("in memory");

            let open_in = header.attributes.is_transactional().then_some(producer_id);
            self.by_markers.0.push(Entry { open_in, ..entry.clone() });
            if !aborting.contains(&producer_id) {
                self.by_list.0.push(entry);
            }
        }
    }
}
