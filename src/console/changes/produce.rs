//! Produces new records, and sends old ones again. It writes with `acks=all`, and never repeats a write.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::command::Command;
use super::topic_id::{TopicId, check_previewed};
use super::{Change, Outcome, Plan, dead_letters};
use crate::client::admin::topic_name;
use crate::client::producer::partitioner;
use crate::cluster::Topic;
use crate::fault::{check, only};
use crate::nodes::{REQUEST_TIMEOUT_MS, Task};
use crate::protocol::batch_builder::{BatchBuilder, rebuild};
use crate::protocol::compression::Compression;
use crate::protocol::record_batch::BatchView;
use crate::schemas::Draft;
use crate::search::{self, Blob, Data, Decoder, Part, Position, RawRecord, Style, Transaction};
use crate::security::acl::Operation;
use crate::types::blocking::may_block;
use crate::types::randomness::{Randomness, SystemRandomness};
use crate::{Fault, FaultKind, Visit, counted, topics};

const MAX_NEW_RECORDS: usize = 10_000;
const MAX_RESENT_RECORDS: usize = 100;
/// Of all records in one change.
const MAX_BYTES: usize = 16 * 1024 * 1024;
/// Far below the usual `max.message.bytes`. A larger record is a batch of its own.
pub(super) const BATCH_BYTES: usize = 64 * 1024;
/// Larger records are not spelled out in a command line.
const MAX_COMMAND_BYTES: usize = 32 * 1024;
const READ_BACK_RECORDS: usize = 3;
const READ_BACK_BYTES: usize = 16 * 1024;
const LOST_FIELDS: &str =
    "The original has bytes that its schema does not show, such as newer fields. The copy lacks them.";

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "expected a string, null, or an object with either text or base64")]
enum Input {
    Plain(String),
    Text { text: String, schema_id: Option<i32>, message: Option<String>, original: Option<Blob> },
    Bytes { base64: Blob },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    name: String,
    value: Option<Input>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRecord {
    key: Option<Input>,
    value: Option<Input>,
    #[serde(default)]
    headers: Vec<NewHeader>,
    partition: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewRecords {
    records: Vec<NewRecord>,
}

/// What a consumer will read.
#[derive(Serialize)]
pub struct ReadBack {
    key: Option<Data>,
    value: Option<Data>,
}

/// Its methods may block.
struct Encoder {
    decoder: Decoder,
    warnings: BTreeSet<String>,
}

impl Encoder {
    fn record(&mut self, new: NewRecord) -> Result<RawRecord, Fault> {
        let mut record = RawRecord::default();
        for header in new.headers {
            record.headers.push((Blob(header.name.into_bytes()), self.bytes(Part::Value, header.value, None)?));
        }
        record.key = self.bytes(Part::Key, new.key, Part::Key.schema_header(record.headers()))?;
        record.value = self.bytes(Part::Value, new.value, Part::Value.schema_header(record.headers()))?;
        Ok(record)
    }

    fn bytes(&mut self, part: Part, input: Option<Input>, header: Option<&[u8]>) -> Result<Option<Blob>, Fault> {
        let Some(input) = input else { return Ok(None) };
        let bytes = match input {
            Input::Bytes { base64 } => base64.0,
            Input::Plain(text) | Input::Text { text, schema_id: None, message: None, .. } => text.into_bytes(),
            Input::Text { text, schema_id: None, message: Some(name), original } => {
                self.by_file(&name, &text, original).map_err(|why| FaultKind::Invalid.because(why))?
            }
            Input::Text { text, schema_id: Some(id), message, original } => {
                let original = original.as_ref().map(|blob| &*blob.0);
                let draft = Draft { part, id, json: &text, message: message.as_deref(), header, original };
                if self.decoder.schemas.loses_fields(draft) {
                    self.warnings.insert(LOST_FIELDS.to_owned());
                }
                self.decoder.schemas.encode(draft).map_err(|why| FaultKind::Invalid.because(why))?
            }
        };
        Ok(Some(Blob(bytes)))
    }

    fn by_file(&mut self, name: &str, json: &str, original: Option<Blob>) -> Result<Vec<u8>, String> {
        let mut messages = [Part::Value, Part::Key].into_iter().filter_map(|part| self.decoder.message(part));
        let unknown = || {
            format!("ottla.console.protobuf.topics does not name {name} for this topic: add it, or send a schema_id")
        };
        let message =
            messages.find(|message| message.ok().is_none_or(|one| one.name == name)).ok_or_else(unknown)??;

        if original.is_some_and(|old| message.has_unknown_fields(&old.0)) {
            self.warnings.insert(LOST_FIELDS.to_owned());
        }
        message.encode(json)
    }

    fn read_back(&mut self, record: &RawRecord) -> ReadBack {
        let mut read = |part: Part, bytes| self.decoder.part(part, bytes, part.schema_header(record.headers()));
        ReadBack {
            key: record.key().map(|bytes| read(Part::Key, bytes)),
            value: record.value().map(|bytes| read(Part::Value, bytes)),
        }
    }
}

struct Outgoing {
    topic: Arc<Topic>,
    /// `None` leaves the choice to the producer.
    partition: Option<i32>,
    record: RawRecord,
}

impl Outgoing {
    fn partition_by_key(&self) -> Option<i32> {
        let count = self.topic.partitions.len();
        if count == 1 { Some(0) } else { self.record.key().map(|key| partitioner::of_key(key, count) as i32) }
    }
}

fn check_size(records: usize, max_records: usize, bytes: usize) -> Result<(), Fault> {
    match (1..=max_records).contains(&records) && bytes <= MAX_BYTES {
        true => Ok(()),
        false => {
            Err(FaultKind::Invalid.because(format!("send 1 to {max_records} records, with {MAX_BYTES} bytes at most")))
        }
    }
}

pub async fn produce(visit: &Visit, name: String, new: NewRecords, is_dry_run: bool) -> Result<Plan, Fault> {
    let (topic, visit, count) = (visit.topic(Operation::Write, &name)?, visit.clone(), new.records.len());
    check_size(count, MAX_NEW_RECORDS, 0)?;
    let planned = move || {
        let style = Style { max_bytes: READ_BACK_BYTES, readable: true, ..Style::default() };
        let mut encoder = Encoder { decoder: Decoder::new(&visit, &name, style), warnings: BTreeSet::new() };
        let (mut all, mut bytes) = (Vec::new(), 0);
        for new in new.records {
            let partition = new.partition;
            let record = encoder.record(new)?;
            bytes += record.size_bytes();
            check_size(count, MAX_NEW_RECORDS, bytes)?;
            all.push(Outgoing { topic: Arc::clone(&topic), partition, record });
        }
        let mut change = Change::new(format!("Send {} to topic {name}", counted(count, "record")));
        if is_dry_run {
            change.read_back = all.iter().take(READ_BACK_RECORDS).map(|one| encoder.read_back(&one.record)).collect();
        }
        change.warnings.extend(encoder.warnings);
        let from_file = || Command::curl(&visit, &format!("/api/topics/{name}/records"), "@records.json").text();
        change.command = commands(&visit, &all).unwrap_or_else(from_file);
        plan(&visit, change, all)
    };
    tokio::task::spawn_blocking(planned).await?
}

#[derive(Serialize, Deserialize)]
struct Place {
    partition: i32,
    offset: i64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resend {
    records: Vec<Place>,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    #[serde(default)]
    to_original: bool,
}

pub async fn resend(visit: &Visit, name: String, previewed: Option<TopicId>, wanted: Resend) -> Result<Plan, Fault> {
    let (mut change, mut all, mut bytes, count) = (Change::default(), Vec::new(), 0, wanted.records.len());
    check_size(count, MAX_RESENT_RECORDS, 0)?;
    let source = visit.topic(Operation::Read, &name)?;
    check_previewed(&source, previewed)?;
    change.bind_to(&source);

    for &Place { partition, offset } in &wanted.records {
        let (mut record, transaction) =
            search::raw_record(visit, Position { topic: name.as_str().into(), partition, offset }).await?;
        bytes += record.size_bytes();
        check_size(count, MAX_RESENT_RECORDS, bytes)?;
        let which = format!("offset {offset} of {name}-{partition}");
        if transaction.is_some_and(|transaction| transaction != Transaction::Committed) {
            change.warnings.push(format!("The record at {which} is not committed. All consumers will get its copy."));
        }
        // A copy keeps its partition, because clients differ in how they choose one for a key.
        let (to, partition) = match (&wanted.to, wanted.to_original) {
            (Some(_), true) => return Err(FaultKind::Invalid.because("use either to or to_original")),
            (None, true) => {
                let origin = dead_letters::origin(record.headers());
                dead_letters::forget_failure(&mut record);
                // Share groups copy the content only if they are told so.
                if record.key.is_none() && record.value.is_none() {
                    change.blocked =
                        Some(format!("the dead letter at {which} has no content: send its original again"));
                }
                origin.ok_or_else(|| FaultKind::Invalid.because(format!("no header at {which} names a topic")))?
            }
            (Some(to), false) if *to != name => (to.clone(), None),
            (_, false) => (name.clone(), Some(partition)),
        };
        let topic = visit.topic(Operation::Write, &to)?;
        all.push(Outgoing { partition: partition.filter(|index| topic.partition(*index).is_some()), topic, record });
    }
    let targets = Vec::from_iter(all.iter().map(|one| &*one.topic.name).collect::<BTreeSet<_>>()).join(", ");
    change.summary = format!("Send {} of topic {name} again, to {targets}", counted(count, "record"));
    let by_offset = || Command::curl(visit, &format!("/api/topics/{name}/resend"), &json!(wanted).to_string()).text();
    change.command = commands(visit, &all).unwrap_or_else(by_offset);
    may_block(|| plan(visit, change, all))
}

fn plan(visit: &Visit, mut change: Change, all: Vec<Outgoing>) -> Result<Plan, Fault> {
    let (now_ms, image) = (visit.broker().record_time_ms(), visit.broker().cluster.image());
    // Records without a key stay together, and so in order.
    let (random, mut warnings) = (SystemRandomness.below(1 << 30), BTreeSet::new());
    // Each batch knows the places of its records in the request.
    let mut partitions: BTreeMap<_, Vec<(BatchBuilder, Vec<usize>)>> = BTreeMap::new();
    for (place, one) in all.iter().enumerate() {
        let Outgoing { topic, record, .. } = one;
        let partition = one.partition.or_else(|| one.partition_by_key()).unwrap_or_else(|| with_leader(topic, random));
        let batches = partitions.entry((&topic.name, partition, topics::leader(topic, partition)?)).or_default();
        let open = batches.pop_if(|(batch, _)| batch.uncompressed_bytes() + record.size_bytes() <= BATCH_BYTES);
        let (mut batch, mut places) = open.unwrap_or_default();
        batch.add(now_ms, record.key(), record.value(), &record.headers().collect::<Vec<_>>());
        places.push(place);
        batches.push((batch, places));
        if record.value.is_none() && topics::cleanup(visit, &image, topic).0 {
            warnings.insert(format!("A null value deletes its key from the compacted topic {}.", topic.name));
        }
        if topics::is_internal(&topic.name) {
            change.blocked = Some(format!("the broker keeps its own state in {}", topic.name));
        }
    }
    change.warnings.extend(warnings);
    let mut appends = Vec::new();
    for ((topic, partition, leader), batches) in partitions {
        let count: usize = batches.iter().map(|(_, places)| places.len()).sum();
        let is_chosen =
            |place: &usize| all.get(*place).is_some_and(|one| one.partition.or(one.partition_by_key()).is_some());
        let is_chosen = batches.iter().flat_map(|(_, places)| places).all(is_chosen);
        let note = if is_chosen { "" } else { "records without a key go to any partition" };
        change.effect(format!("{topic}-{partition}"), None, Some(counted(count, "new record")), note);
        for (batch, places) in batches {
            let batch = Blob(batch.build().map_err(|error| FaultKind::Invalid.because(error))?.into());
            appends.push((leader, Append { topic: Arc::clone(topic), partition, batch }, places));
        }
    }
    Ok(Plan { change, work: Box::pin(write(visit.clone(), appends)) })
}

fn with_leader(topic: &Topic, random: usize) -> i32 {
    let count = topic.partitions.len();
    let mut all = (0..count).map(|step| (random + step) % count);
    all.find(|index| topic.partitions.get(*index).is_some_and(|state| state.has_leader())).unwrap_or(0) as i32
}

async fn write(visit: Visit, appends: Vec<(i32, Append, Vec<usize>)>) -> Result<Outcome, Fault> {
    let mut written = BTreeMap::new();
    for (leader, append, places) in appends {
        let (topic, partition) = (Arc::clone(&append.topic), append.partition);
        let base_offset = visit.ask(leader, append).await.map_err(|Fault { kind, message }| {
            let done = match written.is_empty() {
                true => String::new(),
                false => format!("; the records with the indexes {:?} are written", written.keys()),
            };
            kind.because(format!("writing to {topic}-{partition} failed: {message}{done}"))
        })?;
        for (place, offset) in places.into_iter().zip(base_offset..) {
            written.insert(place, Position { topic: Arc::clone(&topic), partition, offset });
        }
    }
    Ok(Outcome::Written(written.into_values().collect()))
}

#[derive(Serialize, Deserialize)]
pub struct Append {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    pub(super) batch: Blob,
}

impl Append {
    async fn produce(&self, visit: &Visit, batch: Vec<u8>) -> Result<PartitionProduceResponse, Fault> {
        let data = PartitionProduceData::default().with_index(self.partition).with_records(Some(batch.into()));
        let topic = TopicProduceData::default().with_name(topic_name(&*self.topic)).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(REQUEST_TIMEOUT_MS);
        let response = visit.client.call(9, &request.with_topic_data(vec![topic])).await?;
        only(only(response.responses)?.partition_responses)
    }
}

impl Task for Append {
    const NAME: &'static str = "append";
    /// The offset of the first record.
    type Answer = i64;

    async fn run(self, visit: Visit) -> Result<i64, Fault> {
        let mut result = self.produce(&visit, self.batch.0.clone()).await?;
        // A record may have fitted its topic only because its producer has compressed it. Every client reads gzip.
        for codec in [Compression::Gzip, Compression::Zstd] {
            if result.error_code == ResponseError::MessageTooLarge.code() {
                let compressed = may_block(|| rebuild(&BatchView::parse(&self.batch.0)?, codec, None, usize::MAX));
                let compressed = compressed.map_err(|error| FaultKind::Invalid.because(error))?;
                result = self.produce(&visit, compressed.into()).await?;
            }
        }

        let of_record = result.record_errors.first().and_then(|one| one.batch_index_error_message.as_deref());
        check(result.error_code, of_record.or(result.error_message.as_deref()))?;
        Ok(result.base_offset)
    }
}

/// `None` if the records are too large for that.
fn commands(visit: &Visit, all: &[Outgoing]) -> Option<String> {
    if all.len() > MAX_RESENT_RECORDS
        || all.iter().map(|one| one.record.size_bytes()).sum::<usize>() > MAX_COMMAND_BYTES
    {
        return None;
    }
    let shape = |one: &Outgoing| (one.topic.id, one.record.key.is_some(), !one.record.headers.is_empty());
    let commands = all.chunk_by(|a, b| shape(a) == shape(b)).filter_map(|same| {
        let (topic, (_, has_key, has_headers)) = same.first().map(|first| (&first.topic.name, shape(first)))?;
        let Some(lines) = same.iter().map(line).collect::<Option<Vec<String>>>() else {
            let body = json!({ "records": same.iter().map(as_json).collect::<Vec<_>>() }).to_string();
            return Some(Command::curl(visit, &format!("/api/topics/{topic}/records"), &body).text());
        };
        let command = Command::tool(visit, "console-producer")
            .option("topic", topic)
            .options("reader-property", has_key.then_some("parse.key=true"))
            .options("reader-property", has_headers.then_some("parse.headers=true"));
        Some(command.input(lines).text())
    });
    Some(commands.collect::<Vec<_>>().join("\n"))
}

/// The record for the console producer. `None` if that cannot send it exactly so.
fn line(one: &Outgoing) -> Option<String> {
    fn plain<'a>(bytes: &'a [u8], separators: &[char]) -> Option<&'a str> {
        str::from_utf8(bytes).ok().filter(|text| !text.contains(char::is_control) && !text.contains(separators))
    }
    if one.partition.is_some() && one.partition != one.partition_by_key() {
        return None;
    }
    let mut line = String::new();
    for (index, (name, value)) in one.record.headers().enumerate() {
        let end = if index + 1 == one.record.headers.len() { '\t' } else { ',' };
        line += &format!("{}:{}{end}", plain(name, &[',', ':'])?, plain(value?, &[','])?);
    }
    if let Some(key) = one.record.key() {
        line += &format!("{}\t", plain(key, &[])?);
    }
    Some(line + plain(one.record.value()?, &[])?)
}

fn as_json(Outgoing { record, partition, .. }: &Outgoing) -> Value {
    let input = |blob: &Option<Blob>| match blob.as_ref().map(|blob| str::from_utf8(&blob.0)) {
        None => Value::Null,
        Some(Ok(text)) if !text.contains('\0') => text.into(),
        Some(_) => json!({ "base64": blob }),
    };
    let headers = record.headers.iter();
    let headers: Vec<_> = headers
        .map(|(name, value)| json!({ "name": String::from_utf8_lossy(&name.0), "value": input(value) }))
        .collect();
    json!({ "key": input(&record.key), "value": input(&record.value), "headers": headers, "partition": partition })
}
