//! Changes. Each is first planned, which changes nothing, and gives a preview and the command line that does the same.

pub mod access;
mod command;
pub mod configs;
pub mod connectors;
pub(super) mod dead_letters;
pub mod groups;
pub(super) mod ledger;
pub mod nodes;
pub mod produce;
pub mod send_back;
mod topic_id;
pub mod topics;

pub use topic_id::TopicId;

use futures_util::future::BoxFuture;
use serde::Serialize;
use std::collections::BTreeMap;

use super::search::Position;
use super::{Fault, FaultKind, Visit};
use crate::api::request::audit;
use crate::cluster::Topic;

#[derive(Serialize)]
struct Effect {
    what: String,
    before: Option<String>,
    after: Option<String>,
    note: String,
}

#[derive(Default, Serialize)]
pub struct Change {
    done: bool,
    /// It goes to the audit log, so it has no secret and no record's content.
    summary: String,
    warnings: Vec<String>,
    /// People must see the preview first: it deletes or skips something, or has a warning.
    dangerous: bool,
    effects: Vec<Effect>,
    command: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    blocked: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    positions: Option<Vec<Position>>,
    /// By name. A request that sends them back cannot change a newer topic of the same name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    topic_ids: BTreeMap<String, TopicId>,
    /// The first new records, decoded again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    read_back: Vec<produce::ReadBack>,
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<send_back::Progress>,
}

/// What is known only after a change.
enum Outcome {
    AsPlanned,
    Written(Vec<Position>),
    SentBack(send_back::Progress),
}

/// A change that is checked, but not made.
pub struct Plan {
    change: Change,
    work: BoxFuture<'static, Result<Outcome, Fault>>,
}

impl Plan {
    pub fn is_bound_to_topics(&self) -> bool {
        !self.change.topic_ids.is_empty()
    }
}

impl Change {
    fn new(summary: String) -> Self {
        Self { summary, ..Self::default() }
    }

    fn dangerous(summary: String) -> Self {
        Self { dangerous: true, ..Self::new(summary) }
    }

    fn bind_to(&mut self, topic: &Topic) {
        self.topic_ids.insert(topic.name.to_string(), TopicId::of(topic));
    }

    fn effect(&mut self, what: impl ToString, before: Option<String>, after: Option<String>, note: impl ToString) {
        self.effects.push(Effect { what: what.to_string(), before, after, note: note.to_string() });
    }

    fn by<F: Future<Output = Result<(), Fault>> + Send + 'static>(
        self,
        visit: &Visit,
        work: impl FnOnce(Visit) -> F,
    ) -> Plan {
        let work = work(visit.clone());
        Plan { change: self, work: Box::pin(async move { work.await.map(|()| Outcome::AsPlanned) }) }
    }
}

/// Ends when the user leaves. A change that still waits for the quorum is then not tried again, because the user may
/// undo it through another node.
struct WaitingUser<'a>(&'a Visit);

impl Drop for WaitingUser<'_> {
    fn drop(&mut self) {
        self.0.context.connection.note_end();
    }
}

/// The only way to make a change. A read-only console still shows previews, for their command lines.
pub async fn make(visit: &Visit, plan: BoxFuture<'_, Result<Plan, Fault>>, is_dry_run: bool) -> Result<Change, Fault> {
    let read_only = "the console is read-only: use the command line, or set ottla.console=write";
    if !visit.console.is_writable() && !is_dry_run {
        return Err(FaultKind::Forbidden.because(read_only));
    }
    let Plan { mut change, work } = plan.await?;
    change.dangerous |= !change.warnings.is_empty();
    if !visit.console.is_writable() {
        change.blocked.get_or_insert_with(|| read_only.to_owned());
    }
    if is_dry_run {
        return Ok(change);
    }
    if let Some(why) = change.blocked {
        return Err(FaultKind::Conflict.because(why));
    }
    // Planning can take seconds, and most of Kafka's requests have only the topic's name.
    change.topic_ids.iter().try_for_each(|(name, id)| id.check_has_name(visit, name))?;

    let context = visit.context.clone();
    let _user = WaitingUser(visit);
    // In a task of its own: a user who leaves must not leave half a change, or one that the log lacks.
    let made = tokio::spawn(async move {
        let result = work.await;
        audit::changed_in_console(&context, &change.summary, result.as_ref().err().map(|fault| &*fault.message));
        match result? {
            Outcome::AsPlanned => {}
            Outcome::Written(positions) => change.positions = Some(positions),
            Outcome::SentBack(progress) => change.progress = Some(progress),
        }
        Ok(Change { done: true, ..change })
    });
    made.await?
}
