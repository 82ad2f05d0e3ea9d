//! `/subjects` and `/compatibility`: a subject's versions, and new schemas for it.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::call::{Call, json};
use super::{Answer, shape};
use crate::api::subject_rights::READ;
use crate::registry::content::SchemaJson;
use crate::registry::error::{RegistryError, Result, code};
use crate::registry::rules::{Change, Offer, Rules};
use crate::registry::state::{Filter, State, Version};
use crate::registry::subject::{self, ANY_CONTEXT};
use crate::security::acl::Operation;

pub async fn list(call: Arc<Call>) -> Answer {
    let listed = call.work(|call, Rules { state, .. }| {
        let (prefix, filter) = (call.subject_prefix(ANY_CONTEXT), call.list_filter());
        let wanted = state.subjects(&prefix).filter(|name| filter.takes(!state.has_subject(name, Filter::Live)));
        call.list(wanted.filter(|name| call.may_read(name)))
    });
    call.fresh(listed).await
}

pub async fn versions(call: Arc<Call>) -> Answer {
    call.look(|state| {
        let (subject, filter) = (call.subject(state, READ)?, call.list_filter());
        if !state.has_subject(&subject, if filter == Filter::Live { filter } else { Filter::All }) {
            return Err(RegistryError::no_subject(&subject));
        }
        call.list(state.versions(&subject, filter).map(|version| version.number))
    })
    .await
}

pub async fn version(call: Arc<Call>) -> Answer {
    let version = call.look(|state| named_version(&call, state, call.filter())).await?;
    json(&shape::formatted(&call, version).await?)
}

pub async fn text(call: Arc<Call>) -> Answer {
    let version = call.look(|state| named_version(&call, state, call.filter())).await?;
    Ok(shape::formatted(&call, version).await?.schema.unwrap_or_default())
}

pub async fn referenced_by(call: Arc<Call>) -> Answer {
    let listed = call.work(|call, Rules { state, .. }| {
        let referrers = state.referrers(&named_version(call, state, Filter::All)?);
        let ids: BTreeSet<i32> = referrers.filter(|from| call.may_read(&from.subject)).map(|from| from.id).collect();
        call.list(ids.iter())
    });
    call.fresh(listed).await
}

/// The latest version whose metadata has all these properties.
pub async fn with_metadata(call: Arc<Call>) -> Answer {
    let found = call.work(|call, Rules { state, .. }| {
        let (subject, filter) = (call.subject(state, READ)?, call.filter());
        let found = state.versions(&subject, filter).rfind(|version| {
            let (content, mut wanted) = (&version.schema.content, call.parameters("key").zip(call.parameters("value")));
            content.metadata.is_some() && wanted.all(|(key, value)| content.property(key) == Some(value))
        });
        found.cloned().ok_or_else(|| state.not_found(&subject, filter, RegistryError::no_schema()))
    });
    json(&shape::formatted(&call, call.fresh(found).await?).await?)
}

pub async fn lookup(call: Arc<Call>) -> Answer {
    let found = call.work(|call, rules| rules.lookup(&offer(call, rules.state, READ)?, call.filter()).cloned());
    json(&shape::formatted(&call, call.fresh(found).await?).await?)
}

pub async fn register(call: Arc<Call>) -> Answer {
    let caught_up = call.registry().catch_up().await;
    let checked = call.work(|call, rules| {
        let offer = offer(call, rules.state, Operation::Write)?;
        call.body::<TagEdits>()?.check()?;
        Ok((rules.registered(&offer).map(|version| (version.id, version.number)), offer))
    });
    let (known, offer) = checked.await?;
    let subject = offer.subject.clone();
    let (id, number) = match known {
        Some(known) => known,
        None => {
            // The ids of a context belong to all its subjects.
            if offer.schema.wanted_id().is_some() {
                call.check(Operation::AlterConfigs, subject::context(&subject))?;
            }
            caught_up?;
            let answer = call.registry().change(Change::Register(Box::new(offer))).await?;
            serde_json::from_value(answer).map_err(RegistryError::store)?
        }
    };
    let version =
        call.registry().state().version(&subject, number, Filter::All).filter(|found| found.id == id).cloned();
    // Clients that know data contracts run the rules that the schema has inherited.
    let has_contract =
        |version: &Version| version.schema.content.metadata.is_some() || version.schema.content.rule_set.is_some();
    match version.filter(|version| call.takes_new_fields || has_contract(version)) {
        Some(version) => {
            json(&SchemaJson { subject: None, ts: None, deleted: None, ..shape::formatted(&call, version).await? })
        }
        None => json(&json!({ "id": id })),
    }
}

pub async fn test(call: Arc<Call>) -> Answer {
    let number = call.segment("version").map(|_| call.version()).transpose()?;
    // An old state could call a schema compatible that is not.
    call.registry().catch_up().await?;
    let tested = call.work(move |call, rules| rules.test(&offer(call, rules.state, READ)?, number)).await;
    json(&match (tested, call.flag("verbose")) {
        (Ok(breaks), true) => json!({ "is_compatible": breaks.is_empty(), "messages": breaks }),
        (Ok(breaks), false) => json!({ "is_compatible": breaks.is_empty() }),
        (Err(error), true) if error.error_code == code::INVALID_SCHEMA => {
            json!({ "is_compatible": false, "messages": [error.message] })
        }
        (Err(error), _) => return Err(error),
    })
}

pub async fn delete(call: Arc<Call>) -> Answer {
    call.registry().catch_up().await?;
    let subject = call.subject(&call.registry().state(), Operation::Delete)?;
    json(&call.registry().change(Change::DeleteSubject { subject, permanent: call.flag("permanent") }).await?)
}

pub async fn delete_version(call: Arc<Call>) -> Answer {
    call.registry().catch_up().await?;
    let state = call.registry().state();
    let subject = call.subject(&state, Operation::Delete)?;
    let version = state.require(&subject, call.version()?, Filter::All)?.number;
    json(&call.registry().change(Change::DeleteVersion { subject, version, permanent: call.flag("permanent") }).await?)
}

fn named_version(call: &Call, state: &State, filter: Filter) -> Result<Version> {
    let (subject, number) = (call.subject(state, READ)?, call.version()?);
    let found = state.candidates(&subject).find_map(|subject| state.version(&subject, number, filter));
    found.cloned().ok_or_else(|| state.not_found(&subject, filter, RegistryError::no_version(number)))
}

fn offer(call: &Call, state: &State, operation: Operation) -> Result<Offer> {
    let (subject, schema) = (call.subject(state, operation)?, call.body::<SchemaJson>()?);
    // `format=resolved` and error messages show what a schema refers to.
    schema.references.iter().try_for_each(|to| call.check(READ, &subject::beside(&subject, &to.subject)))?;
    Ok(Offer { subject, schema, normalize: call.flag("normalize") })
}

/// Tags say which fields clients encrypt. So a request to change them must not be ignored.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TagEdits {
    schema_tags_to_add: Option<Vec<IgnoredAny>>,
    schema_tags_to_remove: Option<Vec<IgnoredAny>>,
    propagate_schema_tags: Option<bool>,
}

impl TagEdits {
    fn check(self) -> Result<()> {
        let has_edits = self.schema_tags_to_add.iter().chain(&self.schema_tags_to_remove).any(|tags| !tags.is_empty());
        if has_edits || self.propagate_schema_tags == Some(true) {
            let message = "This registry does not edit the tags in a schema. Write them into its text or its metadata";
            return Err(RegistryError::not_permitted(message));
        }
        Ok(())
    }
}
