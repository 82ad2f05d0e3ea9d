//! Finds the version of a subject that has a client's schema.

use serde_json::Value;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use super::register::inherit;
use super::{Offer, Rules};
use crate::content::{Content, LATEST};
use crate::contract::VERSION_PROPERTY;
use crate::error::{RegistryError, Result};
use crate::parser::Candidate;
use crate::schema::{Format, Origin, Schema};
use crate::state::{Filter, Version};

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

impl<'a> Rules<'a> {
    pub fn lookup(self, offer: &Offer, filter: Filter) -> Result<&'a Version> {
        let content = offer.schema.clone().into_content()?;
        let mut error = self.state.not_found(&offer.subject, filter, RegistryError::no_schema());
        if content.text.trim().is_empty() {
            return Err(error);
        }
        for subject in self.state.candidates(&offer.subject).filter(|name| self.state.has_subject(name, filter)) {
            match self.lookup_in(&subject, content.clone(), offer.normalize, filter) {
                Ok(Some(version)) => return Ok(version),
                Err(invalid) if subject == offer.subject => error = invalid,
                Ok(None) | Err(_) => {}
            }
        }
        Err(error)
    }

    fn lookup_in(
        self,
        subject: &str,
        content: Content,
        normalize: bool,
        filter: Filter,
    ) -> Result<Option<&'a Version>> {
        let mut candidate = self.candidate(subject, content, Origin::Stored, normalize)?;
        let versions: Vec<_> = self.state.versions(subject, filter).collect();
        Ok(self.matching(&candidate, &versions).or_else(|| {
            // Its registration may have added metadata and rules.
            let latest = self.state.version(subject, LATEST, Filter::Live);
            inherit(&mut candidate.content, latest, &self.state.config(subject));
            self.matching(&candidate, &versions)
        }))
    }

    pub(super) fn candidate(
        self,
        subject: &str,
        content: Content,
        origin: Origin,
        normalize: bool,
    ) -> Result<Candidate> {
        let normalize = normalize || self.state.config(subject).normalize == Some(true);
        Candidate::new(self.state, subject, content, origin, normalize)
    }

    /// The last of the versions with exactly this schema, or else the last one with the same meaning.
    pub(super) fn matching(self, candidate: &Candidate, versions: &[&'a Version]) -> Option<&'a Version> {
        let new = &candidate.content;
        let latest_first = || versions.iter().rev().copied();
        latest_first().find(|version| version.schema.content == *new).or_else(|| {
            let mut similar = latest_first().filter(|version| differs_only_in_text(new, version)).peekable();
            similar.peek()?;
            let wanted = fingerprint(&candidate.parsed, &new.text);
            let same = similar.clone().find(|version| self.fingerprint_of(version) == Some(wanted));
            same.or_else(|| self.matching_rewritten(candidate, similar))
        })
    }

    /// Clients go on sending the text that Karapace or Redpanda has rewritten, and expect its id.
    fn matching_rewritten(
        self,
        candidate: &Candidate,
        versions: impl Iterator<Item = &'a Version>,
    ) -> Option<&'a Version> {
        let mut rewritten = versions.filter(|version| version.is_rewritten).peekable();
        rewritten.peek()?;

        let wanted = loose_fingerprint(&candidate.parsed, candidate.is_normalized)?;
        rewritten.find(|version| {
            let compute = || loose_fingerprint(&*self.parser.stored(self.state, version).ok()?, false);
            *version.schema.loose_fingerprint.get_or_init(compute) == Some(wanted)
        })
    }

    fn fingerprint_of(self, version: &Version) -> Option<u64> {
        *version.schema.fingerprint.get_or_init(|| {
            let parsed = self.parser.stored(self.state, version).ok()?;
            Some(fingerprint(&parsed, parsed.canonical()))
        })
    }
}

/// Equal for texts that count as one schema. Another registry may have stored a text that is not canonical. And an
/// Avro schema is the same with its references inlined, or with its properties in another order.
fn fingerprint(parsed: &Schema, text: &str) -> u64 {
    if parsed.format() != Format::Avro {
        return HASHER.hash_one(text);
    }
    // Ottla 0.2.0 accepted references that define a type in two ways. Such a schema has no resolved form.
    let resolved = parsed.formatted("resolved").unwrap_or_else(|_| parsed.canonical().to_owned());
    HASHER.hash_one(serde_json::from_str::<Value>(&resolved).map_or(resolved, |sorted| sorted.to_string()))
}

/// Equal for texts that `normalize=true` makes equal, if their Protobuf messages have the same indexes. In JSON, `1.50`
/// is also `1.5`, as Karapace stores it.
fn loose_fingerprint(parsed: &Schema, is_normalized: bool) -> Option<u64> {
    let normalized = parsed.normalized().ok()?;
    let text = serde_json::from_str::<Value>(&normalized).map_or(normalized, |json| json.to_string());
    Some(HASHER.hash_one((text, parsed.message_positions(is_normalized))))
}

fn differs_only_in_text(new: &Content, version: &Version) -> bool {
    let old = &version.schema.content;
    let without_version = |content: &Content| {
        let mut metadata = content.metadata.clone().unwrap_or_default();
        metadata.properties.remove(VERSION_PROPERTY);
        metadata
    };
    let has_same_metadata = match (new.property(VERSION_PROPERTY), old.property(VERSION_PROPERTY)) {
        (Some(wanted), None) if wanted.parse() != Ok(version.number) => false,
        (Some(_), None) | (None, Some(_)) => without_version(new) == without_version(old),
        _ => new.metadata == old.metadata,
    };
    let has_same_references = new.references.is_empty() || new.references == old.references;
    new.format == old.format && new.rule_set == old.rule_set && has_same_metadata && has_same_references
}
