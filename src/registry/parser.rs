//! Parses a schema together with those that it refers to, and keeps the latest results. Parsing blocks.

use parking_lot::Mutex;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use super::content::Content;
use super::error::{RegistryError, Result, code};
use super::state::{Filter, State, Version};
use super::subject;
use crate::schema::limits::{MAX_REFERENCES, MAX_TOTAL_BYTES};
use crate::schema::{self, Origin, Schema};

/// The text of all cached schemas. Parsed, they take several times as much.
const CACHE_BYTES: usize = 8 * 1024 * 1024;

/// A small schema counts as so many bytes.
const CACHE_ENTRY_MIN_BYTES: usize = 1024;

/// The longest chain of references.
const MAX_DEPTH: usize = 100;

#[derive(Default)]
pub struct Parser {
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    schemas: VecDeque<(Arc<Schema>, usize)>,
    bytes: usize,
}

impl Parser {
    pub fn stored(&self, state: &State, version: &Version) -> Result<Arc<Schema>> {
        if let Some(parsed) = version.schema.parsed.lock().upgrade() {
            return Ok(parsed);
        }
        let (parsed, bytes) = parse(state, &version.subject, &version.schema.content, Origin::Stored)?;
        let (parsed, bytes) = (Arc::new(parsed), bytes.max(CACHE_ENTRY_MIN_BYTES));
        *version.schema.parsed.lock() = Arc::downgrade(&parsed);
        let mut cache = self.cache.lock();
        cache.bytes += bytes;
        while cache.bytes > CACHE_BYTES
            && let Some((_, freed)) = cache.schemas.pop_front()
        {
            cache.bytes -= freed;
        }
        cache.schemas.push_back((Arc::clone(&parsed), bytes));
        Ok(parsed)
    }
}

/// A schema from a request, in the form in which it is stored and compared.
pub struct Candidate {
    pub content: Content,
    /// The text as it was sent.
    pub parsed: Schema,
    pub is_normalized: bool,
}

impl Candidate {
    pub fn new(state: &State, subject: &str, mut content: Content, origin: Origin, normalize: bool) -> Result<Self> {
        if content.text.trim().is_empty() {
            return Err(RegistryError::new(code::INVALID_SCHEMA, "Empty schema"));
        }
        let filter = if origin == Origin::New { Filter::Live } else { Filter::All };
        for reference in &mut content.references {
            let version = target(state, subject, reference, filter)?;
            let (own, other) = (content.format.name(), version.schema.content.format.name());
            if origin == Origin::New && own != other {
                let why = format!("it is {own}, but its reference '{}' is {other}", reference.name);
                return Err(RegistryError::invalid_schema(why));
            }
            reference.version = version.number;
        }
        let (parsed, _) = parse(state, subject, &content, origin)?;
        if normalize {
            content.text = parsed.normalized()?;
            content.references.sort_by(|a, b| (&a.subject, a.version).cmp(&(&b.subject, b.version)));
            content.references.dedup();
        } else {
            parsed.canonical().clone_into(&mut content.text);
        }
        Ok(Self { content, parsed, is_normalized: normalize })
    }
}

/// Also returns the size of all texts.
fn parse(state: &State, subject: &str, content: &Content, origin: Origin) -> Result<(Schema, usize)> {
    let mut walk = Walk { state, path: Vec::new(), names: HashSet::new(), found: Vec::new(), bytes: 0 };
    walk.visit(subject, content)?;
    Ok((Schema::parse(content.format, &content.text, &walk.found, origin)?, walk.bytes + content.text.len()))
}

fn target<'a>(state: &'a State, from: &str, to: &super::content::Reference, filter: Filter) -> Result<&'a Version> {
    let subject = subject::beside(from, &to.subject);
    state.version(&subject, to.version, filter).ok_or_else(|| {
        let (name, version) = (&to.name, to.version);
        RegistryError::invalid_schema(format!(
            "the reference '{name}' needs version {version} of the subject '{subject}', which does not exist"
        ))
    })
}

/// Collects references, each after those that it needs.
struct Walk<'a> {
    state: &'a State,
    path: Vec<&'a Version>,
    names: HashSet<&'a str>,
    found: Vec<schema::Reference>,
    bytes: usize,
}

impl<'a> Walk<'a> {
    fn visit(&mut self, subject: &str, content: &'a Content) -> Result<()> {
        for reference in &content.references {
            let version = target(self.state, subject, reference, Filter::All)?;
            if self.path.iter().any(|above| std::ptr::eq(*above, version)) {
                return Err(RegistryError::invalid_schema(format!(
                    "the reference '{}' leads in a circle",
                    reference.name
                )));
            }
            if !self.names.insert(&reference.name) {
                continue;
            }
            let content = &version.schema.content;
            self.bytes += content.text.len();
            self.path.push(version);
            if self.names.len() > MAX_REFERENCES || self.path.len() > MAX_DEPTH || self.bytes > MAX_TOTAL_BYTES {
                let message = format!(
                    "A schema may refer to at most {MAX_REFERENCES} others, with {MAX_TOTAL_BYTES} bytes in all, \
                     through at most {MAX_DEPTH} levels"
                );
                return Err(RegistryError::new(code::TOO_LARGE, message));
            }
            self.visit(&version.subject, content)?;
            self.path.pop();
            self.found.push(schema::Reference { name: reference.name.clone(), text: content.text.clone() });
        }
        Ok(())
    }
}
