//! Decodes and encodes with the registry's schemas. A schema that the user may not read looks like a missing one, or a
//! record with its id would show its fields.

use std::collections::HashMap;
use std::sync::Arc;
use tokio::runtime::Handle;
use uuid::Uuid;

use super::Visit;
use crate::api::subject_rights;
use crate::registry::SchemaId;
use crate::schema::{self, Format, Schema};

/// Any bytes that begin with a zero look like an id.
const MAX_REMEMBERED: usize = 256;

pub struct BySchema {
    pub format: &'static str,
    pub id: i32,
    pub json: String,
}

/// For one request about one topic. Use it only on a thread that may block.
pub struct Schemas {
    visit: Visit,
    subject: String,
    known: HashMap<SchemaId, Result<(i32, Arc<Schema>), String>>,
    /// The registry's leader is asked once at most.
    caught_up: Option<Result<(), String>>,
}

impl Schemas {
    pub fn new(visit: &Visit, topic: &str) -> Self {
        Self { visit: visit.clone(), subject: format!("{topic}-value"), known: HashMap::new(), caught_up: None }
    }

    /// If a `header` names the schema, it has what otherwise stands before the payload.
    pub fn decode(&mut self, bytes: &[u8], header: Option<&[u8]>) -> Result<BySchema, String> {
        let joined = header.map(|header| [header, bytes].concat());
        let framed = joined.as_deref().unwrap_or(bytes);
        let (id, payload) = match framed.split_first_chunk::<17>() {
            Some(([1, guid @ ..], payload)) => (SchemaId::Guid(Uuid::from_bytes(*guid)), payload),
            _ => {
                schema::unframe(framed).map(|(id, rest)| (SchemaId::Number(id), rest)).map_err(|why| why.to_string())?
            }
        };
        let (id, schema) = self.get(id)?;
        let format = match schema.format() {
            Format::Avro => "avro",
            Format::Json => "json_schema",
            Format::Protobuf => "protobuf",
        };
        let json = schema.decode(payload).map_err(|why| format!("it does not fit schema {id}: {why}"))?;
        Ok(BySchema { format, id, json })
    }

    pub fn encode(&mut self, id: i32, json: &str) -> Result<Vec<u8>, String> {
        let payload = self.get(SchemaId::Number(id))?.1.encode(json, None);
        Ok(schema::frame(id, &payload.map_err(|why| format!("the text does not fit schema {id}: {why}"))?))
    }

    fn get(&mut self, id: SchemaId) -> Result<(i32, Arc<Schema>), String> {
        if let Some(known) = self.known.get(&id) {
            return known.clone();
        }
        if self.known.len() >= MAX_REMEMBERED {
            self.known.clear();
        }
        let found = self.look_up(id);
        self.known.insert(id, found.clone());
        found
    }

    fn look_up(&mut self, id: SchemaId) -> Result<(i32, Arc<Schema>), String> {
        let (registry, client, subject) = (&self.visit.broker().schemas, &self.visit.client, &self.subject);
        let find = || {
            let found = registry.find(id, subject)?;
            registry.subjects_of(&found).iter().any(|one| subject_rights::may_read(client, one)).then_some(found)
        };
        if find().is_none() {
            let catch_up = || Handle::current().block_on(registry.catch_up()).map_err(|why| why.to_string());
            self.caught_up.get_or_insert_with(catch_up).clone()?;
        }
        let found = find().ok_or_else(|| match id {
            SchemaId::Number(id) => format!("the registry has no schema {id} that you may read"),
            SchemaId::Guid(guid) => format!("the registry has no schema {guid} that you may read"),
        })?;
        Ok((found.id, registry.parse(&found).map_err(|why| why.to_string())?))
    }
}
