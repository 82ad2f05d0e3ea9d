//! `/config`, `/mode` and `/contexts`.

use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

use super::Answer;
use super::call::{Call, json};
use crate::api::subject_rights::READ;
use crate::registry::error::{RegistryError, Result, code};
use crate::registry::rules::{Change, Rules};
use crate::registry::settings::{Mode, from_name};
use crate::registry::state::State;
use crate::registry::subject;
use crate::security::acl::Operation;

pub async fn config(call: Arc<Call>) -> Answer {
    let scope = call.scope(READ)?;
    call.look(|state| {
        let config = if call.flag("defaultToGlobal") { Some(state.config(&scope)) } else { state.shown_config(&scope) };
        json(&config.ok_or_else(|| not_set(code::NO_OWN_CONFIG, &scope, "compatibility"))?.fields())
    })
    .await
}

pub async fn set_config(call: Arc<Call>) -> Answer {
    let scope = call.scope(Operation::AlterConfigs)?;
    let update = call.work(|call, _| call.body()).await?;
    change(&call, Change::SetConfig { scope, update }).await
}

pub async fn delete_config(call: Arc<Call>) -> Answer {
    change(&call, Change::DeleteConfig { scope: call.scope(Operation::AlterConfigs)? }).await
}

pub async fn mode(call: Arc<Call>) -> Answer {
    let scope = call.scope(READ)?;
    call.look(|state| {
        let mode = if call.flag("defaultToGlobal") { Some(state.mode(&scope)) } else { state.shown_mode(&scope) };
        json(&json!({ "mode": mode.ok_or_else(|| not_set(code::NO_OWN_MODE, &scope, "mode"))? }))
    })
    .await
}

pub async fn set_mode(call: Arc<Call>) -> Answer {
    const MODES: &str = "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.";
    let scope = call.scope(Operation::AlterConfigs)?;
    let body: Map<String, Value> = call.work(|call, _| call.body()).await?;
    let name = body.get("mode").filter(|name| !name.is_null());
    let mode =
        name.map(|name| from_name(name).ok_or_else(|| RegistryError::new(code::INVALID_MODE, MODES))).transpose()?;
    let force = call.flag("force");

    if mode == Some(Mode::Import) && !force {
        call.registry().catch_up().await?;
        let scope = scope.clone();
        call.work(move |call, rules| check_clearing(call, rules.state, &scope)).await?;
    }
    change(&call, Change::SetMode { scope, mode, force }).await
}

/// The mode IMPORT removes the scope's soft-deleted versions for good. Live ones may be such by the time of the change.
fn check_clearing(call: &Call, state: &State, scope: &str) -> Result<()> {
    if state.mode(scope) == Mode::Import {
        return Ok(());
    }

    let subjects: BTreeSet<&str> = state.versions_in(scope).map(|version| &*version.subject).collect();
    subjects.into_iter().try_for_each(|subject| call.check(Operation::Delete, subject)).map_err(|_| {
        let message = "The mode IMPORT removes soft-deleted schemas, so you need an ACL that allows Delete on their \
            topics. With force=true it removes nothing";
        RegistryError::new(code::FORBIDDEN, message)
    })
}

pub async fn delete_mode(call: Arc<Call>) -> Answer {
    change(&call, Change::DeleteMode { scope: call.scope(Operation::AlterConfigs)? }).await
}

pub async fn contexts(call: Arc<Call>) -> Answer {
    let listed = call.work(|call, Rules { state, .. }| {
        let is_shown = |prefix: &&str| {
            prefix.is_empty() || call.may_read(prefix) || state.subjects(prefix).any(|name| call.may_read(name))
        };
        call.list(state.contexts().filter(is_shown).map(subject::context_name))
    });
    call.fresh(listed).await
}

pub async fn delete_context(call: Arc<Call>) -> Answer {
    call.check(Operation::AlterConfigs, subject::GLOBAL)?;
    let context = subject::context_prefix(call.segment("context").unwrap_or_default());
    change(&call, Change::DeleteContext { context }).await.map(|_| String::new())
}

async fn change(call: &Call, change: Change) -> Answer {
    call.registry().catch_up().await?;
    json(&call.change(change).await?)
}

fn not_set(code: u32, scope: &str, setting: &str) -> RegistryError {
    RegistryError::new(code, format!("Subject '{scope}' does not have subject-level {setting} configured"))
}
