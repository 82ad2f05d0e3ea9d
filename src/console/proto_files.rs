//! Protobuf without a registry: the configuration names `.proto` files, and the message of each topic.
//!
//! The files are read when a message is first needed. No request can name a file.

use parking_lot::Mutex;
use regex::Regex;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use super::search::Part;
use crate::config::BrokerConfig;
use crate::schema::{Format, Origin, Reference, Schema};
use crate::types::crc::{crc32c, crc32c_append};

/// Of directories, and of imports. Links can form a circle.
const MAX_DEPTH: usize = 32;
const MAX_ENTRIES: usize = 100_000;

/// Texts by the name under which other files import them.
type Files = BTreeMap<String, String>;

pub struct Message {
    pub name: String,
    /// Of its name, its file and all that this imports.
    pub checksum: u32,
    schema: Schema,
    indexes: Vec<u8>,
}

impl Message {
    pub fn decode(&self, bytes: &[u8]) -> Result<String, String> {
        let payload = [self.indexes.as_slice(), bytes].concat();
        self.schema.decode(&payload).map_err(|why| format!("it is no {}: {why}", self.name))
    }

    pub fn has_unknown_fields(&self, bytes: &[u8]) -> bool {
        self.schema.has_unknown_fields(&[self.indexes.as_slice(), bytes].concat())
    }

    pub fn encode(&self, json: &str) -> Result<Vec<u8>, String> {
        let payload = self.schema.encode(json, Some(&self.name));
        let payload = payload.map_err(|why| format!("the text is no {}: {why}", self.name))?;
        Ok(payload.into_iter().skip(self.indexes.len()).collect())
    }
}

pub struct ProtoFiles {
    paths: Vec<String>,
    /// A topic or a prefix with `*`, the part, and the message's full name.
    rules: Vec<(String, Part, String)>,
    loaded: Mutex<HashMap<String, Arc<Message>>>,
}

impl ProtoFiles {
    pub fn new(config: &BrokerConfig) -> Self {
        let mut rules = Vec::new();
        for entry in &config.console_protobuf_topics {
            let Some((place, message)) = entry.split_once('=') else {
                tracing::warn!(entry, "ottla.console.protobuf.topics ignores an entry: write it as TOPIC=MESSAGE");
                continue;
            };
            let (topic, part) = match place.trim().strip_suffix(":key") {
                Some(topic) => (topic, Part::Key),
                None => (place.trim().trim_end_matches(":value"), Part::Value),
            };
            rules.push((topic.to_owned(), part, message.trim().to_owned()));
        }
        Self { paths: config.console_protobuf_paths.clone(), rules, loaded: Mutex::default() }
    }

    /// The first rule that fits decides.
    pub fn name_for(&self, topic: &str, part: Part) -> Option<&str> {
        let fits = |pattern: &str| pattern.strip_suffix('*').map_or(pattern == topic, |start| topic.starts_with(start));
        self.rules.iter().find(|(pattern, of, _)| *of == part && fits(pattern)).map(|(.., name)| name.as_str())
    }

    /// Blocks. It does not remember a failure, so a repaired file needs no restart.
    pub fn message_for(&self, topic: &str, part: Part) -> Option<Result<Arc<Message>, String>> {
        let name = self.name_for(topic, part)?;
        if let Some(known) = self.loaded.lock().get(name) {
            return Some(Ok(Arc::clone(known)));
        }

        let message = self.load(name).map(Arc::new);
        if let Ok(message) = &message {
            self.loaded.lock().insert(name.to_owned(), Arc::clone(message));
        }
        Some(message.map_err(|why| format!("cannot load {name} from ottla.console.protobuf.paths: {why}")))
    }

    fn load(&self, name: &str) -> Result<Message, String> {
        let mut files = Files::new();
        for path in &self.paths {
            read_all(Path::new(path), &mut files).map_err(|error| format!("{path}: {error}"))?;
        }

        let short_name = regex::escape(name.rsplit('.').next().unwrap_or(name));
        let definition = Regex::new(&format!(r"\bmessage\s+{short_name}\b")).map_err(|error| error.to_string())?;
        let import = Regex::new(r#"\bimport\s*(?:public|weak)?\s*["']([^"']+)"#).map_err(|error| error.to_string())?;

        let mut problem = "no file defines it".to_owned();
        for (file, text) in files.iter().filter(|(_, text)| definition.is_match(text)) {
            let mut references = Vec::new();
            add_imports(text, &import, &mut files.clone(), &mut references, 0);
            match compile(name, text, &references) {
                Ok(message) => return Ok(message),
                Err(why) => problem = format!("{file}: {why}"),
            }
        }
        Err(problem)
    }
}

fn compile(name: &str, text: &str, references: &[Reference]) -> Result<Message, Box<dyn std::error::Error>> {
    let schema = Schema::parse(Format::Protobuf, text, references, Origin::Stored)?;
    let texts = references.iter().map(|file| file.text.as_str()).chain([text]);
    let checksum = texts.fold(crc32c(name.as_bytes()), |before, text| crc32c_append(before, text.as_bytes()));
    Ok(Message { name: name.to_owned(), checksum, indexes: schema.message_indexes(name)?, schema })
}

/// Moves each imported file from `unused` to `references`, after those that it needs.
fn add_imports(text: &str, import: &Regex, unused: &mut Files, references: &mut Vec<Reference>, depth: usize) {
    for name in import.captures_iter(text).filter_map(|found| found.get(1)) {
        if depth < MAX_DEPTH
            && let Some((name, text)) = unused.remove_entry(name.as_str())
        {
            add_imports(&text, import, unused, references, depth + 1);
            references.push(Reference { name, text });
        }
    }
}

fn read_all(root: &Path, files: &mut Files) -> io::Result<()> {
    let base = if fs::metadata(root)?.is_dir() { root } else { root.parent().unwrap_or(root) };
    let mut waiting = vec![root.to_owned()];

    for _ in 0..MAX_ENTRIES {
        let Some(path) = waiting.pop() else { return Ok(()) };
        let name = path.strip_prefix(base).unwrap_or(&path);
        if path.is_dir() && name.components().count() < MAX_DEPTH {
            for entry in fs::read_dir(&path)? {
                let entry = entry?;
                // Kubernetes keeps each file of a ConfigMap once more, below `..data`.
                if !entry.file_name().to_string_lossy().starts_with('.') {
                    waiting.push(entry.path());
                }
            }
        } else if path.is_file() && path.extension().is_some_and(|ending| ending == "proto") {
            let text = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
            files.entry(name.to_string_lossy().into_owned()).or_insert(text);
        }
    }
    Err(io::Error::other(format!("it has more than {MAX_ENTRIES} entries")))
}
