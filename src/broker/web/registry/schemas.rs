//! `/schemas`: schemas by their id or guid, and the list of all.

use axum::http::StatusCode;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use uuid::Uuid;

use super::call::{Call, json, refusal};
use super::{Answer, shape};
use crate::api::subject_rights::READ;
use crate::registry::content::SchemaJson;
use crate::registry::error::{RegistryError, Result, code};
use crate::registry::ids::check_not_replaced;
use crate::registry::rules::Rules;
use crate::registry::state::{State, Version};
use crate::registry::subject;
use crate::schema::Format;

/// The longest page of `/schemas`, as in Confluent's registry.
const LIST_MAX: usize = 1000;

/// For the texts of one page. Many versions can share one large schema.
const LIST_MAX_BYTES: usize = 64 * 1024 * 1024;

pub async fn types(_: Arc<Call>) -> Answer {
    json(&Format::ALL.map(Format::name))
}

pub async fn by_id(call: Arc<Call>) -> Answer {
    let version = known_or_fresh(&call, with_id).await?;
    let max_id =
        call.flag("fetchMaxId").then(|| call.registry().state().highest_id(subject::context(&version.subject)));
    let shown = SchemaJson { id: None, max_id, ..shape::formatted(&call, version).await? };
    json(&if call.takes_new_fields { shown } else { SchemaJson { subject: None, version: None, ..shown } })
}

pub async fn text(call: Arc<Call>) -> Answer {
    let version = known_or_fresh(&call, with_id).await?;
    Ok(shape::formatted(&call, version).await?.schema.unwrap_or_default())
}

pub async fn by_guid(call: Arc<Call>) -> Answer {
    let version = known_or_fresh(&call, with_guid).await?;
    let guid = Some(version.schema.guid);
    json(&SchemaJson { subject: None, version: None, id: None, guid, ..shape::formatted(&call, version).await? })
}

pub async fn ids_of_guid(call: Arc<Call>) -> Answer {
    let listed = call.work(|call, Rules { state, .. }| {
        let uses = guid(call).into_iter().flat_map(|guid| state.uses_of_guid(guid));
        let readable = uses.filter(|version| call.may_read(&version.subject));
        let ids: BTreeSet<_> = readable.map(|version| (subject::context(&version.subject), version.id)).collect();
        call.list(ids.iter().map(|(context, id)| json!({ "context": subject::context_name(context), "id": id })))
    });
    call.fresh(listed).await
}

pub async fn subjects(call: Arc<Call>) -> Answer {
    call.fresh(call.work(|call, rules| call.list(uses(call, rules.state)?.keys()))).await
}

pub async fn versions(call: Arc<Call>) -> Answer {
    let listed = call.work(|call, rules| {
        call.list(
            uses(call, rules.state)?.iter().map(|(subject, number)| json!({ "subject": subject, "version": number })),
        )
    });
    call.fresh(listed).await
}

pub async fn list(call: Arc<Call>) -> Answer {
    call.fresh(call.work(|call, rules| listed(call, rules.state))).await
}

fn listed(call: &Call, state: &State) -> Answer {
    let prefix = call.subject_prefix("");
    let mut subjects: BTreeMap<Arc<str>, Vec<Arc<str>>> =
        state.subjects(&prefix).map(|name| (Arc::clone(name), Vec::new())).collect();
    if call.flag("aliases") {
        for (alias, target) in
            state.aliases().filter(|(alias, _)| subject::has_prefix(alias, &prefix) && call.may_read(alias))
        {
            subjects.entry(target.into()).or_default().push(Arc::clone(alias));
        }
    }
    let (filter, is_latest_only) = (call.filter(), call.flag("latestOnly"));
    let versions = subjects.keys().filter(|name| call.may_read(name)).flat_map(|name| {
        let older = if is_latest_only { state.versions(name, filter).count().saturating_sub(1) } else { 0 };
        state.versions(name, filter).skip(older)
    });
    let rule_type = call.parameter("ruleType").filter(|name| !name.is_empty());
    let versions = versions.filter(|version| {
        rule_type.is_none_or(|name| version.schema.content.rule_set.as_ref().is_some_and(|rules| rules.has_type(name)))
    });
    let used_ids = call.registry().used_ids();
    let versions = versions.filter(|version| check_not_replaced(&used_ids, version).is_ok());
    let (mut items, mut bytes) = (Vec::new(), 0);
    for version in call.page(versions).take(LIST_MAX) {
        let aliases = subjects.get(&version.subject).cloned().unwrap_or_default();
        let item = json(&SchemaJson { aliases, ..shape::plain(call, version) })?;
        bytes += item.len();
        if bytes > LIST_MAX_BYTES {
            let message =
                format!("The list has over {LIST_MAX_BYTES} bytes. Ask for it in pages, with limit={}", items.len());
            return Err(RegistryError::new(code::TOO_LARGE, message));
        }
        items.push(item);
    }
    Ok(format!("[{}]", items.join(",")))
}

/// Only an import changes the schema of an id, and the metadata tell of that. Otherwise only a miss needs the leader, and a
/// fallback: the subject may just have got this id in another context.
async fn known_or_fresh(call: &Call, find: fn(&Call, &State) -> Result<Version>) -> Result<Version> {
    let state = call.registry().state();
    let Ok(known) = find(call, &state) else { return call.look(|state| find(call, state)).await };
    if check_not_replaced(&call.registry().used_ids(), &known).is_err() {
        call.registry().catch_up().await?;
        return find(call, &call.registry().state());
    }

    let hint = call.hint(&state);
    if !state.falls_back(known.id, &hint) {
        return Ok(known);
    }

    // Consumers of copied topics go on while the leader is down.
    match call.registry().catch_up().await {
        Err(behind) if call.registry().may_mean_other_schema(known.id, &hint) => Err(behind),
        Ok(()) | Err(_) => find(call, &call.registry().state()),
    }
}

fn with_id(call: &Call, state: &State) -> Result<Version> {
    let id: i32 = call.segment("id").and_then(|id| id.parse().ok()).ok_or_else(|| refusal(StatusCode::NOT_FOUND))?;
    let found = state.by_id(id, &call.hint(state));
    let others = found.into_iter().flat_map(|found| state.uses(subject::context(&found.subject), id));
    first_readable(call, state, found.into_iter().chain(others), id)
}

fn guid(call: &Call) -> Option<Uuid> {
    call.segment("guid")?.parse().ok()
}

fn with_guid(call: &Call, state: &State) -> Result<Version> {
    let uses = guid(call).into_iter().flat_map(|guid| state.uses_of_guid(guid));
    first_readable(call, state, uses, call.segment("guid").unwrap_or_default())
}

fn first_readable<'a>(
    call: &Call,
    state: &State,
    uses: impl Iterator<Item = &'a Version>,
    id: impl Display,
) -> Result<Version> {
    let mut uses = uses.peekable();
    let first =
        *uses.peek().ok_or_else(|| RegistryError::new(code::SCHEMA_NOT_FOUND, format!("Schema {id} not found")))?;

    let mut unreadable = Vec::new();
    while let Some(version) = uses.next_if(|version| !call.may_read(&version.subject)) {
        unreadable.push(version);
    }
    let readable = uses.next();
    if readable.is_none()
        && let Some(version) = unreadable.into_iter().find(|version| call.reads_as_reference(state, version))
    {
        return Ok(version.clone());
    }

    let version = readable.unwrap_or(first);
    // The usual message would name the topic.
    call.check(READ, &version.subject).map_err(|_| {
        let message = format!("You need an ACL that allows Describe on a topic whose subject has the schema {id}");
        RegistryError::new(code::FORBIDDEN, message)
    })?;
    Ok(version.clone())
}

/// The subjects with the path's id, each with its last such version.
fn uses<'a>(call: &Call, state: &'a State) -> Result<BTreeMap<&'a str, i32>> {
    let (found, filter) = (with_id(call, state)?, call.filter());
    let uses = state.uses(subject::context(&found.subject), found.id);
    let shown = uses.filter(|version| filter.takes(version.is_deleted) && call.may_read(&version.subject));
    Ok(shown.map(|version| (&*version.subject, version.number)).collect())
}
