//! Decodes and encodes with the registry's schemas. A schema that the user may not read looks like a missing one, or a
//! record with its id would show its fields.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use tokio::runtime::Handle;
use uuid::Uuid;

use super::Visit;
use crate::api::subject_rights::SubjectRights;
use crate::registry::state::Filter;
use crate::registry::{Found, SchemaId, subject};
use crate::schema::{self, Format, Notation, Schema};
use crate::search::Part;

/// Any bytes that begin with a zero look like an id.
const MAX_REMEMBERED: usize = 256;
/// A group's offset metadata must have room for them.
const MAX_UNKNOWN_IDS: usize = 12;

pub struct BySchema {
    pub format: &'static str,
    pub id: i32,
    pub json: String,
    /// The full name of a Protobuf message.
    pub message: Option<String>,
}

/// A key or value that is to be encoded.
#[derive(Clone, Copy)]
pub struct Draft<'a> {
    pub part: Part,
    pub id: i32,
    pub json: &'a str,
    pub message: Option<&'a str>,
    /// The record's header that names the schema. With it, nothing stands before the payload.
    pub header: Option<&'a [u8]>,
    /// The bytes of which this is an edited copy.
    pub original: Option<&'a [u8]>,
}

/// The bytes that name a record's schema.
struct Frame<'a> {
    bytes: &'a [u8],
    schema: Arc<Schema>,
    /// The Protobuf message that follows them.
    message: Option<String>,
}

fn unframe(framed: &[u8]) -> Result<(SchemaId, &[u8]), String> {
    match framed.split_first_chunk::<17>() {
        Some(([1, guid @ ..], payload)) => Ok((SchemaId::Guid(Uuid::from_bytes(*guid)), payload)),
        _ => schema::unframe(framed).map(|(id, rest)| (SchemaId::Number(id), rest)).map_err(|why| why.to_string()),
    }
}

/// A schema with its id, or why there is none.
type Lookup = Result<(i32, Arc<Schema>), String>;

/// For one request about one topic. Use it only on a thread that may block.
pub struct Schemas {
    visit: Visit,
    topic: String,
    known: HashMap<(Part, SchemaId), Lookup>,
    /// The registry's leader is asked once at most.
    caught_up: Option<Result<(), String>>,
    /// Only for a search that must find the same records when it is repeated.
    pub gaps: Option<Gaps>,
}

/// The schemas that a search had to do without.
#[derive(Default)]
pub struct Gaps {
    /// No schema ever had these. For this search they stay unknown, also after an import.
    pub unknown_ids: BTreeSet<i32>,
    /// Why a record stayed undecoded that another user or an earlier search may have decoded.
    pub obstacle: Option<String>,
    /// How often imports had replaced an id's schema when the search began.
    pub replacements: u32,
    /// An id that it has met, and that has got another schema since then.
    pub replaced_id: Option<i32>,
    /// As they were when the search met its first id. `None` before that.
    pub contexts: Option<Contexts>,
}

/// The ids that a topic's subjects take from other contexts than the default one. A new subject or alias changes them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Contexts {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    key: IdsByContext,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    value: IdsByContext,
}

type IdsByContext = BTreeMap<String, BTreeSet<i32>>;

impl Contexts {
    fn of(&self, part: Part, id: i32) -> &str {
        let contexts = if part == Part::Key { &self.key } else { &self.value };
        contexts.iter().find(|(_, ids)| ids.contains(&id)).map_or("", |(context, _)| context)
    }
}

impl Gaps {
    fn note_replacement(&mut self, visit: &Visit, found: &Found) {
        let context = subject::context(&found.version.subject);
        if visit.broker().schemas.used_ids().is_replaced_since(context, found.id, self.replacements) {
            self.replaced_id = Some(found.id);
        }
    }
}

impl Schemas {
    pub fn new(visit: &Visit, topic: &str) -> Self {
        Self { visit: visit.clone(), topic: topic.to_owned(), known: HashMap::new(), caught_up: None, gaps: None }
    }

    /// If a `header` names the schema, it has what otherwise stands before the payload.
    pub fn decode(
        &mut self,
        part: Part,
        bytes: &[u8],
        header: Option<&[u8]>,
        notation: Notation,
    ) -> Result<BySchema, String> {
        let joined = header.map(|header| [header, bytes].concat());
        let framed = joined.as_deref().unwrap_or(bytes);
        let (id, payload) = unframe(framed)?;
        let (id, schema) = self.get(part, id).inspect_err(|why| self.note_gap(id, framed, why))?;
        let format = match schema.format() {
            Format::Avro => "avro",
            Format::Json => "json_schema",
            Format::Protobuf => "protobuf",
        };
        let json = schema.decode_as(payload, notation).map_err(|why| format!("it does not fit schema {id}: {why}"))?;
        let message = schema.split_message(payload).ok().and_then(|(name, _)| name);
        Ok(BySchema { format, id, json, message })
    }

    /// The inverse of [`Self::decode`].
    pub fn encode(&mut self, draft: Draft<'_>) -> Result<Vec<u8>, String> {
        let Draft { part, id, json, header, original, .. } = draft;
        // A guid can name a schema of another context than the number does.
        let (schema, frame, old_message) = match header.or(original).and_then(|bytes| self.frame_of(part, id, bytes)) {
            Some(Frame { bytes, schema, message }) => (schema, Some(bytes), message),
            None => (self.get(part, SchemaId::Number(id))?.1, None, None),
        };

        let misfit = |why| format!("the text does not fit schema {id}: {why}");
        let message = draft.message.or(old_message.as_deref());
        let payload = schema.encode_as(json, message, Notation::Readable).map_err(misfit)?;
        if header.is_none() {
            return Ok(frame.map_or_else(|| schema::frame(id, &payload), |frame| [frame, &payload].concat()));
        }

        let (message, bare) = schema.split_message(&payload).map_err(misfit)?;
        if frame.is_none() || message != old_message {
            return Err("a header of the record names another schema or message: remove that header".to_owned());
        }
        Ok(bare.to_vec())
    }

    /// Whether the original has Protobuf fields that its JSON lacks, because the schema does not know them.
    pub fn loses_fields(&mut self, draft: Draft<'_>) -> bool {
        let Some(original) = draft.original else { return false };
        let framed = [draft.header.unwrap_or_default(), original].concat();
        let Ok((id, payload)) = unframe(&framed) else { return false };
        self.get(draft.part, id).is_ok_and(|(_, schema)| schema.has_unknown_fields(payload))
    }

    /// Why records may have stayed undecoded although their schema exists.
    pub fn outage(&self) -> Option<&String> {
        self.caught_up.as_ref()?.as_ref().err()
    }

    /// Whether these bytes, which were not decoded because of `why`, may be decoded when the registry is back.
    pub fn is_due_to_outage(&self, why: &str, bytes: &[u8]) -> bool {
        // Large Longs begin like ever new ids.
        let is_long =
            || bytes.len() == size_of::<i64>() && schema::unframe(bytes).is_ok_and(|(id, _)| self.is_unused(id));
        self.outage().is_some_and(|outage| outage == why) && self.visit.broker().config().registry_enable && !is_long()
    }

    /// Whether no schema has or had this id.
    pub fn is_unused(&self, id: i32) -> bool {
        let registry = &self.visit.broker().schemas;
        let is_missing = |part| registry.find(SchemaId::Number(id), &self.subject(part)).is_none();
        is_missing(Part::Key) && is_missing(Part::Value) && !registry.was_given(id)
    }

    /// It decides in which context an id counts.
    fn subject(&self, part: Part) -> String {
        match part {
            Part::Key => format!("{}-key", self.topic),
            Part::Value => format!("{}-value", self.topic),
        }
    }

    fn note_gap(&mut self, id: SchemaId, framed: &[u8], why: &str) {
        let Some(mut gaps) = self.gaps.take() else { return };
        let has_room = gaps.unknown_ids.len() < MAX_UNKNOWN_IDS;
        match id {
            SchemaId::Number(id) if gaps.unknown_ids.contains(&id) => {}
            SchemaId::Number(id) if has_room && self.is_unused(id) => _ = gaps.unknown_ids.insert(id),
            // Large Longs begin like ever new ids.
            SchemaId::Number(id) if framed.len() == size_of::<i64>() && self.is_unused(id) => {}
            _ => gaps.obstacle = Some(why.to_owned()),
        }
        self.gaps = Some(gaps);
    }

    /// The beginning of `bytes` if it names schema `id`.
    fn frame_of<'a>(&mut self, part: Part, id: i32, bytes: &'a [u8]) -> Option<Frame<'a>> {
        let (named, payload) = unframe(bytes).ok()?;
        let (_, schema) = self.get(part, named).ok().filter(|(found, _)| *found == id)?;
        let (message, _) = schema.split_message(payload).ok()?;
        Some(Frame { bytes: bytes.strip_suffix(payload)?, schema, message })
    }

    fn get(&mut self, part: Part, id: SchemaId) -> Lookup {
        if let (SchemaId::Number(id), Some(gaps)) = (id, &self.gaps)
            && gaps.unknown_ids.contains(&id)
        {
            return Err(format!("the registry had no schema {id}"));
        }
        if let Some(known) = self.known.get(&(part, id)) {
            return known.clone();
        }
        if self.known.len() >= MAX_REMEMBERED {
            self.known.clear();
        }
        let found = self.look_up(part, id);
        self.known.insert((part, id), found.clone());
        found
    }

    fn catch_up(&mut self) -> Result<(), String> {
        let registry = &self.visit.broker().schemas;
        let catch_up = || Handle::current().block_on(registry.catch_up()).map_err(|why| why.to_string());
        self.caught_up.get_or_insert_with(catch_up).clone()
    }

    fn ids_in_other_contexts(&self, part: Part) -> IdsByContext {
        let state = self.visit.broker().schemas.state();
        let own = self.subject(part);
        let target = state.alias_target(&own).unwrap_or(own);

        let mut ids = IdsByContext::new();
        for candidate in state.candidates(&target) {
            for chosen in state.versions(&candidate, Filter::All).filter_map(|one| state.by_id(one.id, &target)) {
                ids.entry(subject::context(&chosen.subject).to_owned()).or_default().insert(chosen.id);
            }
        }
        ids.remove("");
        ids
    }

    /// The context from which a search with [`Gaps`] takes this id, whenever it is repeated.
    fn pinned_context(&mut self, part: Part, id: SchemaId) -> Result<Option<String>, String> {
        let SchemaId::Number(id) = id else { return Ok(None) };
        if self.gaps.as_ref().is_some_and(|gaps| gaps.contexts.is_none()) {
            // The metadata have an id before the topic has. So with one context, no unread record changes the result.
            let registry = &self.visit.broker().schemas;
            let has_other_contexts =
                registry.used_ids().has_other_contexts() || registry.state().contexts().count() > 1;
            if has_other_contexts {
                self.catch_up()?;
            }

            let [key, value] = [Part::Key, Part::Value].map(|part| self.ids_in_other_contexts(part));
            self.gaps.get_or_insert_default().contexts = Some(Contexts { key, value });
        }

        let contexts = self.gaps.as_ref().and_then(|gaps| gaps.contexts.as_ref());
        Ok(contexts.map(|contexts| contexts.of(part, id).to_owned()))
    }

    fn look_up(&mut self, part: Part, id: SchemaId) -> Lookup {
        let pinned_context = self.pinned_context(part, id)?;
        let visit = self.visit.clone();
        let (registry, client, subject) = (&visit.broker().schemas, &visit.client, &self.subject(part));
        let find = || {
            // The subject comes first, because an alias can hide the ids of the default context.
            let mut found = registry.find(id, subject)?;
            if let Some(context) = &pinned_context {
                found = registry.find(id, context)?;
            }

            let context = client.context();
            let rights = SubjectRights::of(client.broker(), &context);
            let may_read = registry.subjects_of(&found).iter().any(|one| rights.may_read(one));
            // Decoded records show the fields of referenced schemas.
            (may_read && !rights.has_denied_reference(&registry.state(), &found.version)).then_some(found)
        };
        let state = registry.state();
        if find().is_none_or(|found| {
            state.falls_back(found.id, subject) && registry.may_mean_other_schema(found.id, subject)
        }) {
            self.catch_up()?;
        }
        let found = find().ok_or_else(|| match id {
            SchemaId::Number(id) => format!("the registry has no schema {id} that you may read"),
            SchemaId::Guid(guid) => format!("the registry has no schema {guid} that you may read"),
        })?;
        if let Some(gaps) = &mut self.gaps {
            gaps.note_replacement(&self.visit, &found);
        }
        Ok((found.id, registry.parse(&found).map_err(|why| why.to_string())?))
    }
}
