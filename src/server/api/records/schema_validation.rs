//! Checks a produced batch against the schema registry, for topics with `confluent.*.schema.validation`.

use bytes::Bytes;
use std::collections::HashMap;
use std::sync::Arc;
use uuid::Uuid;

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::subject_rights::SubjectRights;
use crate::config::schema_validation::{SchemaValidation, SubjectStrategy};
use crate::protocol::batch_error::{BatchError, RecordError, RecordsRefused};
use crate::protocol::record_batch::BatchView;
use crate::protocol::records::{Record, RecordReader};
use crate::registry::{Found, RegistryError, SchemaId, SchemaRegistry};
use crate::schema::{self, Format, Schema};
use crate::types::limits::DECOMPRESSED_BATCH_MAX_BYTES;

/// The response names at most so many records of a batch.
const MAX_RECORD_ERRORS: usize = 100;

const NO_DETAILS: &str =
    "the record fails the topic's schema validation; for the details, you need the right to read its schema";

/// The outer error says that the registry cannot tell now. Then the producer should try again.
pub async fn check(
    broker: &Broker,
    context: &RequestContext,
    rules: SchemaValidation,
    topic: &str,
    batch: &[u8],
) -> Result<Result<(), BatchError>, RegistryError> {
    let registry = &broker.schemas;
    let mut verdict = attempt(registry, rules, topic, batch).await?;
    if verdict.has_unknown_schema {
        // The producer may have registered the schema through another node a moment ago.
        registry.catch_up().await?;
        verdict = attempt(registry, rules, topic, batch).await?;
    }

    if let Err(BatchError::Refused { errors, .. }) = &mut verdict.result
        && !may_read_all(broker, context, &verdict.quoted)
    {
        errors.iter_mut().for_each(|error| NO_DETAILS.clone_into(&mut error.message));
    }
    Ok(verdict.result)
}

/// A record can name any schema, also one that its producer may not read.
fn may_read_all(broker: &Broker, context: &RequestContext, schemas: &[Found]) -> bool {
    let rights = SubjectRights::of(broker, context);
    let state = broker.schemas.state();

    schemas.iter().all(|found| {
        let is_readable = broker.schemas.subjects_of(found).iter().any(|subject| rights.may_read(subject));
        is_readable && !rights.has_denied_reference(&state, found.version())
    })
}

struct Verdict {
    result: Result<(), BatchError>,
    has_unknown_schema: bool,
    /// The schemas whose names and fields the errors may show.
    quoted: Vec<Found>,
}

async fn attempt(
    registry: &Arc<SchemaRegistry>,
    rules: SchemaValidation,
    topic: &str,
    batch: &[u8],
) -> Result<Verdict, RegistryError> {
    let is_by_topic = [rules.key, rules.value].into_iter().flatten().all(|one| one == SubjectStrategy::Topic);
    if is_by_topic && !rules.checks_data {
        return Ok(judge(registry, rules, topic, batch));
    }
    // A schema may take long to parse or to apply, and this thread serves other clients too.
    let (topic, batch) = (topic.to_owned(), Bytes::copy_from_slice(batch));
    registry.work_on_records(move |registry| Ok(judge(registry, rules, &topic, &batch))).await
}

fn judge(registry: &SchemaRegistry, rules: SchemaValidation, topic: &str, batch: &[u8]) -> Verdict {
    let checker = |part, strategy: Option<_>| {
        let (strategy, checks_data) = (strategy?, rules.checks_data);
        Some(Checker {
            registry,
            topic,
            part,
            strategy,
            checks_data,
            last: None,
            has_unknown_schema: false,
            parsed: HashMap::new(),
        })
    };
    let mut checkers = [checker(Part::Key, rules.key), checker(Part::Value, rules.value)];
    let result = check_records(batch, &mut checkers);

    let has_unknown_schema = checkers.iter().flatten().any(|checker| checker.has_unknown_schema);
    let quoted = checkers.into_iter().flatten().flat_map(|checker| checker.parsed.into_values()).collect();
    Verdict { result, has_unknown_schema, quoted }
}

fn check_records(batch: &[u8], checkers: &mut [Option<Checker<'_>>]) -> Result<(), BatchError> {
    let mut records = RecordReader::new(&BatchView::parse(batch)?, DECOMPRESSED_BATCH_MAX_BYTES)?;
    let mut errors = Vec::new();
    while errors.len() < MAX_RECORD_ERRORS
        && let Some(record) = records.next()
    {
        let record = record?;
        let message = checkers.iter_mut().flatten().find_map(|checker| {
            let (why, part) = (checker.check(&record).err()?, checker.part.name());
            Some(format!("the record's {part} fails confluent.{part}.schema.validation: {why}"))
        });
        errors.extend(message.map(|message| RecordError { index: record.index, message }));
    }
    if errors.is_empty() { Ok(()) } else { Err(BatchError::Refused { reason: RecordsRefused::InvalidRecord, errors }) }
}

#[derive(Clone, Copy)]
enum Part {
    Key,
    Value,
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }
}

/// Checks the keys of a batch, or its values.
struct Checker<'a> {
    registry: &'a SchemaRegistry,
    topic: &'a str,
    part: Part,
    strategy: SubjectStrategy,
    checks_data: bool,
    /// The last id that was right, with its schema if the data is checked. Most batches have only one.
    last: Option<(SchemaId, Option<Arc<Schema>>)>,
    has_unknown_schema: bool,
    parsed: HashMap<i32, Found>,
}

impl Checker<'_> {
    fn check(&mut self, record: &Record<'_>) -> Result<(), String> {
        let (bytes, header_name) = match self.part {
            Part::Key => (record.key, "__key_schema_id"),
            Part::Value => (record.value, "__value_schema_id"),
        };
        // Null has no schema, so tombstones pass.
        let Some(bytes) = bytes else { return Ok(()) };
        // Newer serializers can put the framing into a header. For Protobuf, it has the message indexes too.
        let header = record.headers.iter().filter(|(name, _)| *name == header_name.as_bytes()).last();
        let header = header.and_then(|(_, value)| value);
        let (id, rest) = unframe(header.unwrap_or(bytes))?;
        if self.last.as_ref().is_none_or(|(last, _)| *last != id) {
            let found = self.find(id).inspect_err(|_| self.has_unknown_schema = true)?;
            self.last = Some((id, self.checks_data.then(|| self.parse(&found)).transpose()?));
        }
        let Some((_, Some(schema))) = &self.last else { return Ok(()) };
        let checked = if header.is_some() { schema.validate(&[rest, bytes].concat()) } else { schema.validate(rest) };
        checked.map_err(|error| error.to_string())
    }

    fn find(&mut self, id: SchemaId) -> Result<Found, String> {
        let of_topic = format!("{}-{}", self.topic, self.part.name());
        let found = self.registry.find_in_own_context(id, &of_topic).ok_or_else(|| match id {
            SchemaId::Number(number) => format!("the registry has no schema with the id {number}"),
            SchemaId::Guid(guid) => format!("the registry has no schema with the guid {guid}"),
        })?;
        let prefix = match self.strategy {
            SubjectStrategy::Topic if found.is_in_subject => return Ok(found),
            SubjectStrategy::Topic => return Err(format!("schema {} is not in the subject {of_topic}", found.id)),
            SubjectStrategy::Record => String::new(),
            SubjectStrategy::TopicAndRecord => format!("{}-", self.topic),
        };
        let subject = prefix.clone() + &self.parse(&found)?.record_name().unwrap_or_default();
        // A Protobuf file has several messages, and each of them can give a subject its name.
        let is_protobuf = found.schema_type() == Format::Protobuf;
        let fits = |known: &Arc<str>| **known == *subject || (is_protobuf && known.starts_with(&prefix));
        match self.registry.subjects_of(&found).iter().any(fits) {
            true => Ok(found),
            false => Err(format!("schema {} is not in the subject {subject}", found.id)),
        }
    }

    fn parse(&mut self, found: &Found) -> Result<Arc<Schema>, String> {
        self.parsed.entry(found.id).or_insert_with(|| found.clone());
        self.registry.parse(found).map_err(|error| format!("schema {} cannot be used: {error}", found.id))
    }
}

/// The magic byte is 0 before an id, and 1 before a guid.
fn unframe(bytes: &[u8]) -> Result<(SchemaId, &[u8]), String> {
    if let Some(([1, guid @ ..], rest)) = bytes.split_first_chunk::<17>() {
        return Ok((SchemaId::Guid(Uuid::from_bytes(*guid)), rest));
    }
    let (id, rest) = schema::unframe(bytes).map_err(|error| error.to_string())?;
    Ok((SchemaId::Number(id), rest))
}
