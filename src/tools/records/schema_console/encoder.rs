//! Turns the JSON of a line into the key and value of a record, as Confluent's message readers do.

use std::collections::BTreeMap;

use ottla_schema::{Format, Schema};
use serde_json::{Value, json};

use super::Properties;
use super::registry::{Registry, escaped};
use crate::client::ClientProperties;
use crate::records::line_reader::LineRecord;

pub struct Encoder {
    key: Serializer,
    value: Serializer,
}

enum Serializer {
    Text,
    Short,
    Integer,
    Long,
    Schema { id: i32, schema: Box<Schema>, message: Option<String> },
}

impl Encoder {
    /// Registers the schemas, or looks them up.
    pub fn new(
        format: Format,
        topic: &str,
        properties: &BTreeMap<String, String>,
        client: &ClientProperties,
    ) -> Result<Self, String> {
        let given = Properties(properties);
        let registry = Registry::new(given, client)?;
        let side = |name| Side { name, format, topic, given, registry: &registry };
        let key = match given
            .get("key.serializer")
            .map(|class| class.trim_start_matches("org.apache.kafka.common.serialization."))
        {
            None if given.flag("parse.key") == Some(true) => side("key").serializer()?,
            None | Some("StringSerializer") => Serializer::Text,
            Some("ShortSerializer") => Serializer::Short,
            Some("IntegerSerializer") => Serializer::Integer,
            Some("LongSerializer") => Serializer::Long,
            Some(other) => {
                return Err(format!("key.serializer is {other}: use Kafka's for String, Short, Integer or Long"));
            }
        };
        Ok(Self { key, value: side("value").serializer()? })
    }

    pub fn encode(&self, record: &mut LineRecord, line_number: u64) -> Result<(), String> {
        for (name, serializer, bytes) in
            [("key", &self.key, &mut record.key), ("value", &self.value, &mut record.value)]
        {
            if let Some(text) = bytes.take() {
                let encoded = serializer.encode(&String::from_utf8_lossy(&text));
                *bytes = encoded
                    .map_err(|why| format!("Error serializing the {name} on line number {line_number}: {why}"))?;
            }
        }
        Ok(())
    }
}

impl Serializer {
    fn encode(&self, text: &str) -> Result<Option<Vec<u8>>, Box<dyn std::error::Error>> {
        Ok(Some(match self {
            Self::Text => text.into(),
            Self::Short => text.parse::<i16>()?.to_be_bytes().into(),
            Self::Integer => text.parse::<i32>()?.to_be_bytes().into(),
            Self::Long => text.parse::<i64>()?.to_be_bytes().into(),
            Self::Schema { id, schema, message } => {
                let payload = schema.encode(text, message.as_deref())?;
                // Confluent's serializer writes Avro's null as a tombstone.
                if schema.format() == Format::Avro && text.trim() == "null" {
                    return Ok(None);
                }
                ottla_schema::frame(*id, &payload)
            }
        }))
    }
}

/// The key or the value.
struct Side<'a> {
    name: &'a str,
    format: Format,
    topic: &'a str,
    given: Properties<'a>,
    registry: &'a Registry,
}

impl Side<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.given.get(&format!("{}.{key}", self.name))
    }

    fn by_id(&self, id: &str) -> Result<Value, String> {
        let id: i32 = id.trim().parse().map_err(|_| format!("The schema id {id} is not a number"))?;
        let found = self.registry.ask(&format!("/schemas/ids/{id}"), None);
        let mut entry = found.map_err(|why| format!("Error retrieving schema for id {id}: {why}"))?;
        entry["id"] = id.into();
        Ok(entry)
    }

    /// The schema that the properties give, as the body of a request.
    fn given_schema(&self) -> Result<Option<Value>, String> {
        let text = match (self.get("schema.id"), self.get("schema"), self.get("schema.file")) {
            (Some(id), ..) => {
                let entry = self.by_id(id)?;
                let keys = ["schema", "schemaType", "references", "metadata", "ruleSet"];
                return Ok(Some(keys.into_iter().filter_map(|key| Some((key, entry.get(key)?.clone()))).collect()));
            }
            (_, Some(text), _) => text.to_owned(),
            (.., Some(path)) => {
                std::fs::read_to_string(path).map_err(|why| format!("Error reading schema from {path}: {why}"))?
            }
            _ => return Ok(None),
        };
        let mut entry = json!({ "schema": text, "schemaType": self.format.name() });
        for (property, key) in [("refs", "references"), ("metadata", "metadata"), ("rule.set", "ruleSet")] {
            if let Some(text) = self.get(property) {
                entry[key] =
                    serde_json::from_str(text).map_err(|why| format!("{}.{property} is not JSON: {why}", self.name))?;
            }
        }
        Ok(Some(entry))
    }

    fn parse(&self, entry: &Value) -> Result<Schema, String> {
        // A rule may encrypt a field. Without it, the secret would be in the topic.
        if ["domainRules", "encodingRules"].iter().any(|rules| entry["ruleSet"][*rules].get(0).is_some()) {
            return Err(format!("The {} schema has rules, and this tool cannot run them: use a serializer", self.name));
        }
        let schema = self.registry.parse(entry)?;
        if schema.format() != self.format {
            return Err(format!(
                "The {} schema is {}, and this tool writes {}",
                self.name,
                schema.format().name(),
                self.format.name()
            ));
        }
        Ok(schema)
    }

    fn subject(&self, schema: Option<&Schema>) -> Result<String, String> {
        let record = self.get("schema.full.name").map(str::to_owned).or_else(|| schema?.record_name());
        let record = record.ok_or_else(|| format!("{}.subject.name.strategy needs a schema with a name", self.name));
        match self.get("subject.name.strategy").and_then(|class| class.rsplit('.').next()) {
            None | Some("TopicNameStrategy") => Ok(format!("{}-{}", self.topic, self.name)),
            Some("RecordNameStrategy") => record,
            Some("TopicRecordNameStrategy") => Ok(format!("{}-{}", self.topic, record?)),
            Some(other) => {
                Err(format!("{other} is not TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy"))
            }
        }
    }

    fn serializer(&self) -> Result<Serializer, String> {
        let (given, name) = (self.given, self.name);
        let body = self.given_schema()?;
        let subject = self.subject(body.as_ref().map(|body| self.parse(body)).transpose()?.as_ref())?;
        let normalize = given.flag("normalize.schemas").unwrap_or(false);
        let ask = |verb: &str, path: &str, body: Option<&Value>| {
            let answer =
                self.registry.ask(&format!("/subjects/{}{path}?normalize={normalize}", escaped(&subject)), body);
            answer.map_err(|why| format!("Error {verb} the schema of the subject {subject}: {why}"))
        };
        let registers = given.flag("auto.register").or(given.flag("auto.register.schemas")).unwrap_or(true);
        let entry = match (&body, given.get("use.schema.id").filter(|id| *id != "-1")) {
            // The registry may have added rules.
            (Some(body), _) if registers => {
                self.by_id(&ask("registering", "/versions", Some(body))?["id"].to_string())?
            }
            (_, Some(id)) => self.by_id(id)?,
            _ if given.flag("use.latest.version") == Some(true) => ask("retrieving", "/versions/latest", None)?,
            (Some(body), _) => ask("retrieving", "", Some(body))?,
            (None, _) => {
                return Err(format!(
                    "Give the {name} schema with the property {name}.schema, {name}.schema.id or {name}.schema.file"
                ));
            }
        };
        let id = entry["id"].as_i64().and_then(|id| i32::try_from(id).ok()).ok_or("The registry has sent no id")?;
        Ok(Serializer::Schema {
            id,
            schema: Box::new(self.parse(&entry)?),
            message: self.get("schema.full.name").map(str::to_owned),
        })
    }
}
