//! Chooses the versions with which a new schema must be compatible. The crate `ottla-schema` compares them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::register::inherit;
use super::{Offer, Rules};
use crate::content::{Content, LATEST};
use crate::error::{RegistryError, Result, code};
use crate::parser::Candidate;
use crate::schema::Origin;
use crate::settings::{Config, name_of};
use crate::state::{Filter, Version};

/// Names that no field may have, with commas between them.
const RESERVED_PROPERTY: &str = "confluent:reserved";

/// How much of the old schema a message shows.
const SHOWN_CHARS: usize = 10 * 1024;

/// Each comparison has a limit of steps. This one is for all versions together.
const TIME_LIMIT: Duration = Duration::from_secs(5);

impl Rules<'_> {
    /// What the schema breaks in this version. Without one: in those that a registration would check.
    pub fn test(self, Offer { subject, schema, normalize, .. }: &Offer, number: Option<i32>) -> Result<Vec<String>> {
        let latest = self.state.version(subject, LATEST, Filter::Live);
        let versions: Vec<_> = match number {
            None => self.state.versions(subject, Filter::Live).collect(),
            Some(LATEST) => latest.into_iter().collect(),
            Some(number) => {
                vec![
                    self.state
                        .version(subject, number, Filter::Live)
                        .ok_or_else(|| RegistryError::no_version(number))?,
                ]
            }
        };
        let (config, mut content) = (self.state.config(subject), schema.clone().into_content()?);
        inherit(&mut content, latest, &config);
        self.breaks(&self.candidate(subject, content, Origin::New, *normalize)?, &versions, &config)
    }

    /// Empty if the schema is compatible. `versions` begins with the oldest.
    pub(super) fn breaks(self, new: &Candidate, versions: &[&Version], config: &Config) -> Result<Vec<String>> {
        let (level, checks_fields) =
            (config.compatibility_level.unwrap_or_default(), config.validate_fields == Some(true));
        let mut breaks = if checks_fields { breaks_of_reserved(new, versions.last().copied()) } else { Vec::new() };
        let group = config.compatibility_group.as_deref();
        let in_group = versions
            .iter()
            .rev()
            .filter(|old| group.is_none_or(|key| old.schema.content.property(key) == new.content.property(key)));
        let began = Instant::now();
        for old in in_group.take(level.versions()) {
            if began.elapsed() > TIME_LIMIT {
                let message = "The comparison with all versions takes too long. Delete old versions, or set a \
                    compatibility level that is not transitive";
                return Err(RegistryError::new(code::TOO_LARGE, message));
            }
            breaks.extend(self.breaks_in(new, old, config)?);
            if !breaks.is_empty() {
                break;
            }
        }
        if !breaks.is_empty() {
            breaks.push(format!("{{validateFields: '{checks_fields}', compatibility: '{}'}}", name_of(level)));
        }
        Ok(breaks)
    }

    fn breaks_in(self, new: &Candidate, old: &Version, config: &Config) -> Result<Vec<String>> {
        if new.content.format != old.schema.content.format {
            return Ok(vec!["Incompatible because of different schema type".to_owned()]);
        }
        let parsed = self.parser.stored(self.state, old).map_err(|error| {
            let advice = "Delete it, or set the compatibility level NONE";
            RegistryError::new(
                error.error_code,
                format!("Version {} cannot be compared. {advice}. {error}", old.number),
            )
        })?;
        let mut breaks = Vec::new();
        for direction in config.compatibility_level.unwrap_or_default().directions() {
            breaks.extend(new.parsed.incompatibilities(&parsed, *direction, config.policy())?);
        }
        if !breaks.is_empty() {
            breaks.push(format!("{{oldSchemaVersion: {}}}", old.number));
            breaks.push(format!("{{oldSchema: '{:.SHOWN_CHARS$}'}}", old.schema.content.text));
        }
        Ok(breaks)
    }
}

fn breaks_of_reserved(new: &Candidate, latest: Option<&Version>) -> Vec<String> {
    fn reserved(content: &Content) -> BTreeSet<&str> {
        let names = content.property(RESERVED_PROPERTY).unwrap_or_default().split(',');
        names.map(str::trim).filter(|name| !name.is_empty()).collect()
    }
    let (now, before) = (reserved(&new.content), latest.map(|old| reserved(&old.schema.content)).unwrap_or_default());
    let freed = before
        .difference(&now)
        .map(|name| format!("The new schema has the reserved field {name} removed from {RESERVED_PROPERTY}."));
    let used = now.iter().filter(|name| new.parsed.has_top_level_field(name));
    freed
        .chain(used.map(|name| format!("A field of the new schema conflicts with the reserved field {name}.")))
        .collect()
}
