//! `/subjects` and `/compatibility`: a subject's versions, and new schemas for it.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::call::{Call, json};
use super::{Answer, shape};
use crate::api::subject_rights::READ;
use crate::registry::content::{LATEST, SchemaJson};
use crate::registry::error::{RegistryError, Result, code};
use crate::registry::ids::check_not_replaced;
use crate::registry::rules::{Change, Offer, Rules};
use crate::registry::state::{Filter, State, Version};
use crate::registry::subject::{self, ANY_CONTEXT};
use crate::security::acl::Operation;

const NO_DETAILS: &str = "For the details, you need Describe on the topics of this subject and of its references";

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
    let found = call.work(|call, rules| match looked_up_as_reference(call, rules) {
        Some(version) => Ok(version),
        None => rules.lookup(&offer(call, rules.state, READ)?, call.filter()).cloned(),
    });
    json(&shape::formatted(&call, call.fresh(found).await?).await?)
}

/// Protobuf serializers look up each import of their schema.
fn looked_up_as_reference(call: &Call, rules: Rules<'_>) -> Option<Version> {
    let subject = call.unchecked_subject(rules.state);
    if call.may_read(&subject) {
        return None;
    }

    let found = rules.lookup(&offer_for(call, rules.state, subject).ok()?, call.filter()).ok()?;
    call.reads_as_reference(rules.state, found).then(|| found.clone())
}

pub async fn register(call: Arc<Call>) -> Answer {
    let caught_up = call.registry().catch_up().await;
    let has_leader = caught_up.is_ok();
    let checked = call.work(move |call, rules| {
        let offer = offer(call, rules.state, Operation::Write)?;
        call.body::<TagEdits>()?.check()?;

        // A deletion that has timed out can still commit. The leader decides after it.
        let must_wait = has_leader && rules.state.is_being_deleted(&offer.subject);
        let known = if must_wait { None } else { rules.registered(&offer) };
        Ok((known.map(|version| (version.id, version.number)), offer))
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
            if replaces_a_version(&call.registry().state(), &offer) {
                call.check(Operation::Delete, &subject)?;
            }
            caught_up?;
            let answer = match call.change(Change::Register(Box::new(offer))).await {
                Ok(answer) => answer,
                Err(error) => return call.work(|call, rules| Err(without_secrets(call, rules.state, error))).await,
            };
            serde_json::from_value(answer).map_err(RegistryError::store)?
        }
    };
    let version =
        call.registry().state().version(&subject, number, Filter::All).filter(|found| found.id == id).cloned();
    version.iter().try_for_each(|version| check_not_replaced(&call.registry().used_ids(), version))?;

    // Clients that know data contracts run the rules that the schema has inherited.
    let has_contract =
        |version: &Version| version.schema.content.metadata.is_some() || version.schema.content.rule_set.is_some();
    let guid = version.as_ref().filter(|_| call.takes_guid).map(|version| version.schema.guid);
    // A request without a text would get that of the latest version.
    let version = version.filter(|_| call.may_read(&subject));
    match version.filter(|version| call.takes_new_fields || has_contract(version)) {
        Some(version) => {
            json(&SchemaJson { subject: None, ts: None, deleted: None, ..shape::formatted(&call, version).await? })
        }
        None => json(&SchemaJson { id: Some(id), guid, ..SchemaJson::default() }),
    }
}

fn replaces_a_version(state: &State, Offer { subject, schema, .. }: &Offer) -> bool {
    let number = schema.wanted_version().filter(|number| *number > 0);
    let old = number.and_then(|number| state.version(subject, number, Filter::All));
    state.mode(subject).imports() && old.zip(schema.wanted_id()).is_some_and(|(old, id)| old.id != id)
}

/// A comparison quotes the subject's versions, and what they refer to.
fn may_see_details(call: &Call, state: &State) -> bool {
    let subject = call.unchecked_subject(state);
    let rights = call.rights();
    rights.may_read(&subject)
        && !state.versions(&subject, Filter::Live).any(|old| rights.has_denied_reference(state, old))
}

fn without_secrets(call: &Call, state: &State, error: RegistryError) -> RegistryError {
    let what = match error.error_code {
        code::INCOMPATIBLE => "Schema being registered is incompatible with an earlier schema",
        code::INVALID_SCHEMA => "Invalid schema",
        code::TOO_LARGE => "The schema is too large",
        _ => return error,
    };
    if may_see_details(call, state) {
        error
    } else {
        RegistryError::new(error.error_code, format!("{what}. {NO_DETAILS}"))
    }
}

pub async fn test(call: Arc<Call>) -> Answer {
    let number = call.segment("version").map(|_| call.version()).transpose()?;
    // An old state could call a schema compatible that is not.
    call.registry().catch_up().await?;
    let tested = call.work(move |call, rules| {
        let tested = rules.test(&offer(call, rules.state, READ)?, number);
        let breaks = tested.map_err(|error| without_secrets(call, rules.state, error))?;
        Ok(if breaks.is_empty() || may_see_details(call, rules.state) { breaks } else { vec![NO_DETAILS.to_owned()] })
    });
    json(&match (tested.await, call.flag("verbose")) {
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
    json(&call.change(Change::DeleteSubject { subject, permanent: call.flag("permanent") }).await?)
}

pub async fn delete_version(call: Arc<Call>) -> Answer {
    call.registry().catch_up().await?;
    let state = call.registry().state();
    let subject = call.subject(&state, Operation::Delete)?;
    let version = state.require(&subject, call.version()?, Filter::All)?.number;
    json(&call.change(Change::DeleteVersion { subject, version, permanent: call.flag("permanent") }).await?)
}

fn named_version(call: &Call, state: &State, filter: Filter) -> Result<Version> {
    if let Ok(number @ 1..) = call.version() {
        let subject = call.unchecked_subject(state);
        let found = state.candidates(&subject).find_map(|subject| state.version(&subject, number, filter));
        if let Some(version) = found.filter(|version| call.reads_as_reference(state, version)) {
            return Ok(version.clone());
        }
    }

    let (subject, number) = (call.subject(state, READ)?, call.version()?);
    let found = state.candidates(&subject).find_map(|subject| state.version(&subject, number, filter));
    found.cloned().ok_or_else(|| state.not_found(&subject, filter, RegistryError::no_version(number)))
}

fn offer(call: &Call, state: &State, operation: Operation) -> Result<Offer> {
    offer_for(call, state, call.subject(state, operation)?)
}

fn offer_for(call: &Call, state: &State, subject: String) -> Result<Offer> {
    let schema: SchemaJson = call.body()?;

    // Who may read a schema may read its references. So nobody may refer to more than they can read already.
    let mut checked = BTreeSet::new();
    for to in schema.references.iter().filter(|to| checked.insert((&to.subject, to.version))) {
        let name = subject::beside(&subject, &to.subject);
        let target = state.version(&name, to.version, Filter::All);
        // The leader may know a later version than this node.
        let is_known = to.version != LATEST && target.is_some_and(|target| call.reads_as_reference(state, target));
        if !is_known {
            call.check(READ, &name)?;
        }
        target.map_or(Ok(()), |target| call.check_references(state, target))?;
    }

    Ok(Offer { subject, schema, normalize: call.flag("normalize"), force: call.flag("force") })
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
