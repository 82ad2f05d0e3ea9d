//! Sends all dead letters that a search finds back to their topics: in order, in slices, and each once.
//!
//! ```text
//! note a round as pending -> write it as an idempotent producer -> note it as sent, with the next pending one
//! ```
//!
//! Whoever finds a pending round in the [`Ledger`] first writes what the logs lack of it. All slices run on the
//! coordinator of the ledger's group, one at a time, so two people can press the button at once.
//!
//! Any producer can forge the header that names a letter's topic. So it writes only to the targets that the request names.

use kafka_protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

use super::command::Command;
use super::ledger::{Check, Ledger, Pending, foreign, group_of};
use super::produce::{Append, BATCH_BYTES};
use super::{Change, Outcome, Plan};
use crate::api::request::access::Resource;
use crate::client::admin::text;
use crate::cluster::Topic;
use crate::fault::check;
use crate::nodes::Task;
use crate::protocol::batch_builder::BatchBuilder;
use crate::search::count::Spans;
use crate::search::letters::{
    Decoding, Filter, FindLetters, FirstPartitions, Found, Letter, Rules, Scope, Selection, Skipped, Targets,
};
use crate::search::written::{FindBatch, Presence};
use crate::search::{self, Blob, cursor};
use crate::security::acl::Operation;
use crate::topics::{self, Logs};
use crate::types::BrokerId;
use crate::types::topic_name::GROUP_METADATA_TOPIC;
use crate::{Fault, FaultKind, Visit, counted};

const SLICE_TIME: Duration = Duration::from_secs(1);
/// For a coordinator that is new or loads its groups, and for another slice.
const PATIENCE: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Each can need a write of its own, and a slice ends only between rounds.
const ROUND_LETTERS: usize = 200;
/// A partition with very many producers forgets the oldest after five minutes, whatever their expiration is.
const SURELY_REMEMBERED_MS: i64 = 240_000;

/// Forged letters can name any number of topics.
const MAX_SKIPPED_TOPICS: usize = 20;

/// What the user wants for the letters of an interrupted round, if nothing shows whether they have arrived.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Unconfirmed {
    Send,
    Skip,
}

/// A misspelled `q` must not send everything.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SendBack {
    q: String,
    case: search::Case,
    key_format: search::Format,
    value_format: search::Format,
    readable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    unconfirmed: Option<Unconfirmed>,
    /// The topics that the user has confirmed. Only a dry run may lack them: it finds them.
    #[serde(skip_serializing_if = "Option::is_none")]
    targets: Option<Targets>,
    #[serde(skip_serializing)]
    cursor: Option<String>,
}

/// What one slice has done.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    sent: usize,
    sent_before: usize,
    left_out: usize,
    /// Letters for a topic that is not confirmed, or that the user cannot write to.
    skipped: usize,
    skipped_topics: BTreeSet<String>,
    /// After a dry run, the topics that its preview shows.
    targets: Targets,
    /// Offsets.
    remaining: i64,
    cursor: Option<String>,
}

pub async fn send_back(visit: &Visit, name: String, wanted: SendBack, is_dry_run: bool) -> Result<Plan, Fault> {
    let topic = visit.topic(Operation::Read, &name)?;
    visit.require(Operation::Read, Resource::Group(&group_of(&name)))?;
    if wanted.targets.is_none() && !is_dry_run {
        return Err(FaultKind::Invalid
            .because("name the topics that may get letters in targets. A dry run lists them in progress.targets"));
    }
    let mut change = Change::dangerous(format!("Send dead letters of topic {name} back"));
    change.command = command(visit, &name, &wanted);

    let SendBack { q, case, key_format, value_format, readable, unconfirmed, targets, cursor } = wanted.clone();
    let (began_ms, rows) = cursor.map(|text| search::decoded::<3>(&topic, &text)).transpose()?.unzip();
    let began_ms = began_ms.unwrap_or_else(|| visit.broker().clock.wall_ms());
    let filter =
        Filter { q, now_ms: began_ms, case, key: key_format, value: value_format, readable, rules: Rules::NEWEST };
    let scope = Scope::of(filter)?;
    let spans = match rows {
        Some(rows) => {
            rows.into_iter().map(|[partition, from, to]| (partition as i32, from.max(0)..to.max(0))).collect()
        }
        None => first_spans(visit, &topic, &scope).await?,
    };
    let task = Drain { topic: Arc::clone(&topic.name), filter: scope.filter, spans, unconfirmed, targets, is_dry_run };

    if is_dry_run {
        let drained = task.clone().at_coordinator(visit).await?;
        describe(&mut change, &name, &drained);
        change.command = command(visit, &name, &SendBack { targets: Some(drained.progress.targets.clone()), ..wanted });
        if matches!(unconfirmed, Some(Unconfirmed::Skip)) {
            change.warnings.push("These numbers include the unconfirmed letters, which will be skipped.".to_owned());
        }
        // With this cursor, the change ends where its preview did.
        change.progress = Some(drained.progress.before(&task.spans, &topic, began_ms));
    }
    let visit = visit.clone();
    let work = async move {
        let Drained { progress, rest, .. } = task.at_coordinator(&visit).await?;
        Ok(Outcome::SentBack(progress.before(&rest, &topic, began_ms)))
    };
    Ok(Plan { change, work: Box::pin(work) })
}

fn command(visit: &Visit, name: &str, wanted: &SendBack) -> String {
    let curl = Command::curl(visit, &format!("/api/topics/{name}/send-back"), &json!(wanted).to_string()).text();
    curl + "\n# This sends for a second. Repeat it with progress.cursor as cursor, until that is null."
}

impl Progress {
    fn note_skipped(&mut self, topic: &str, count: usize) {
        self.skipped += count;
        if self.skipped_topics.len() < MAX_SKIPPED_TOPICS {
            self.skipped_topics.insert(topic.to_owned());
        }
    }

    fn before(self, rest: &Spans, topic: &Topic, began_ms: i64) -> Self {
        let rows = rest.iter().map(|(partition, span)| [i64::from(*partition), span.start, span.end]);
        let cursor = (!rest.is_empty()).then(|| cursor::encode(topic.id, began_ms, rows));
        let remaining = rest.values().map(|span| span.end - span.start).fold(0, i64::saturating_add);
        Self { cursor, remaining, ..self }
    }
}

/// They end where the topic ends now. Otherwise letters that fail again would circle forever.
async fn first_spans(visit: &Visit, topic: &Arc<Topic>, scope: &Scope) -> Result<Spans, Fault> {
    let logs = Logs::of(visit, topic, None).await;
    let mut spans = Spans::new();
    for partition in scope.partitions.clone().unwrap_or_else(|| (0..topic.partition_count()).collect()) {
        spans.insert(partition, scope.offsets.start.max(0)..scope.offsets.end.min(logs.get(partition)?.stable_offset));
    }

    spans.retain(|_, span| !span.is_empty());
    Ok(spans)
}

fn describe(change: &mut Change, name: &str, Drained { progress, rest, targets, deletes_keys }: &Drained) {
    let bound = if rest.is_empty() { "" } else { "at least " };
    change.summary = format!("Send {bound}{} of topic {name} back", counted(progress.sent, "dead letter"));
    for (target, count) in targets {
        change.effect(target, None, Some(format!("{bound}{}", counted(*count, "new record"))), "");
    }

    if progress.sent_before > 0 {
        change.summary += &format!(", without the {} sent before", progress.sent_before);
    }
    if progress.left_out > 0 {
        let records = counted(progress.left_out, "record");
        change.warnings.push(format!("It leaves out {records} with no original topic, no content, or over 32 MiB."));
    }
    let skipped = format!(
        "{bound}{} for {}. A topic must exist, be yours to write to, and be among the targets if you name some",
        counted(progress.skipped, "dead letter"),
        Vec::from_iter(progress.skipped_topics.iter().map(String::as_str)).join(", ")
    );
    if progress.skipped > 0 {
        change.warnings.push(format!("It skips {skipped}."));
    }
    if !rest.is_empty() {
        let warning = "The preview has not read all letters. Those for topics that it does not list will be skipped.";
        change.warnings.push(warning.to_owned());
    }
    if *deletes_keys {
        change.warnings.push("A null value deletes its key from a compacted topic.".to_owned());
    }
    if progress.sent == 0 && rest.is_empty() {
        let group = group_of(name);
        change.blocked = Some(match progress.skipped {
            0 => format!(
                "no dead letter of this search is left to send. Group {group} notes those that were sent: reset it to send them again"
            ),
            _ => "all dead letters that are left would be skipped".to_owned(),
        });
    } else if targets.is_empty() {
        let why = "the preview has found no topic to send to, so all letters would be skipped. \
                   Name the topics that may get letters. They must exist, and be yours to write to";
        change.blocked = Some(why.to_owned());
    }
}

/// Repeats a request that changes nothing, while its coordinator is not ready.
async fn patiently<T, F: Future<Output = Result<T, Fault>>>(ask: impl Fn() -> F) -> Result<T, Fault> {
    let began = Instant::now();
    loop {
        match ask().await {
            Err(fault) if fault.kind == FaultKind::Unavailable && began.elapsed() < PATIENCE => {}
            answer => return answer,
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn coordinator(visit: &Visit, topic: &str) -> Result<BrokerId, Fault> {
    let response = visit.client.call(3, &FindCoordinatorRequest::default().with_key(text(group_of(topic)))).await?;
    check(response.error_code, response.error_message.as_deref()).map(|()| response.node_id.0)
}

async fn new_producer_id(visit: &Visit) -> Result<i64, Fault> {
    let response = visit.client.call(1, &InitProducerIdRequest::default().with_transactional_id(None)).await?;
    check(response.error_code, None).map(|()| response.producer_id.0)
}

/// One slice.
#[derive(Clone, Serialize, Deserialize)]
pub struct Drain {
    topic: Arc<str>,
    filter: Option<Filter>,
    spans: Spans,
    unconfirmed: Option<Unconfirmed>,
    targets: Option<Targets>,
    is_dry_run: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Drained {
    progress: Progress,
    rest: Spans,
    /// The number of letters for each topic.
    targets: BTreeMap<Arc<str>, usize>,
    deletes_keys: bool,
}

impl Drain {
    /// Before the first group, to ask for a coordinator creates a topic. A dry run must not.
    fn needs_no_ledger(&self, visit: &Visit) -> bool {
        self.is_dry_run && visit.broker().cluster.image().topic(GROUP_METADATA_TOPIC).is_none()
    }

    async fn at_coordinator(self, visit: &Visit) -> Result<Drained, Fault> {
        let node_id = match self.needs_no_ledger(visit) {
            true => visit.broker().id,
            false => patiently(|| coordinator(visit, &self.topic)).await?,
        };
        visit.ask(node_id, self).await
    }
}

impl Task for Drain {
    const NAME: &'static str = "drain";
    type Answer = Drained;

    async fn run(self, visit: Visit) -> Result<Drained, Fault> {
        let busy = |_| FaultKind::Unavailable.because("other dead letters are being sent back: try again");
        let _alone = timeout(PATIENCE, visit.console.sending_back.lock()).await.map_err(busy)?;
        let usable = |named: &Targets| named.iter().filter(|name| writable(&visit, name).is_ok()).cloned().collect();
        let targets: Option<Targets> = self.targets.as_ref().map(usable);
        let counts = targets.iter().flatten().map(|name| (Arc::clone(name), 0)).collect();
        let mut sender = Sender {
            visit: &visit,
            source: visit.topic(Operation::Read, &self.topic)?,
            task: &self,
            until: None,
            producer: None,
            unknown_ids: BTreeSet::new(),
            decoding: None,
            targets,
            skipped: Skipped::new(),
            drained: Drained { targets: counts, ..Drained::default() },
        };

        for (partition, mut span) in self.spans.clone() {
            if !sender.is_late() {
                span.start = sender.drain(partition, span.clone()).await?;
            }
            if !span.is_empty() {
                sender.drained.rest.insert(partition, span);
            }
        }

        sender.drained.progress.targets = sender.drained.targets.keys().cloned().collect();
        Ok(sender.drained)
    }
}

fn writable(visit: &Visit, name: &str) -> Result<Arc<Topic>, Fault> {
    if topics::is_internal(name) {
        return Err(FaultKind::Invalid.because(format!("the broker keeps its own state in {name}")));
    }
    visit.topic(Operation::Write, name)
}

struct Sender<'a> {
    visit: &'a Visit,
    source: Arc<Topic>,
    task: &'a Drain,
    /// Set by the first progress, so that each slice makes some.
    until: Option<Instant>,
    /// The id and the epoch of the last round.
    producer: Option<(i64, i16)>,
    /// Of the search in the present partition.
    unknown_ids: BTreeSet<i32>,
    decoding: Option<Decoding>,
    /// Those of the task that the user could write to when the slice began.
    targets: Option<Targets>,
    /// In the present partition.
    skipped: Skipped,
    drained: Drained,
}

impl Sender<'_> {
    fn is_late(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() >= until)
    }

    fn note_progress(&mut self) {
        self.until.get_or_insert_with(|| Instant::now() + SLICE_TIME);
    }

    fn selection(&self, offsets: Range<i64>) -> Selection {
        Selection {
            offsets,
            filter: self.task.filter.clone(),
            only: None,
            skipped: Skipped::new(),
            unknown_ids: self.unknown_ids.clone(),
            decoding: self.decoding.clone(),
        }
    }

    /// What the ledger notes about these offsets. Skipped letters must not pass for sent ones.
    fn sent(&self, offsets: Range<i64>) -> Selection {
        Selection { skipped: self.skipped.clone(), ..self.selection(offsets) }
    }

    fn skips(&self, topic: &str) -> bool {
        match &self.targets {
            Some(targets) => !targets.contains(topic),
            None => writable(self.visit, topic).is_err(),
        }
    }

    /// Returns false, and changes nothing, if the ledger has no room to note that.
    fn skip(&mut self, ledger: &Ledger, first: &Letter, offsets: Range<i64>) -> bool {
        if self.skipped.contains_key(&first.topic) {
            return true;
        }

        let mut sent = self.sent(offsets);
        sent.skipped.insert(first.topic.clone(), first.offset);
        let has_room = ledger.has_room_for(&sent);
        if has_room {
            self.skipped = sent.skipped;
        }
        has_room
    }

    /// It may advise to delete `reached`. So a dry run must not have counted any of these letters as sent.
    fn no_room(&self, partition: i32, ledger: &Ledger, reached: &Selection) -> Fault {
        let group = group_of(&self.task.topic);
        let way_out = match ledger.held_back(reached) {
            Some(Range { start, end }) => format!(
                "Skipped letters keep it from making room, the first at offset {start}. Name their topics as targets, \
                 or give them up: delete the records of that partition before offset {end}. The other letters there \
                 are sent. Then send back all the rest, without a search"
            ),
            None => "Send back all the rest, without a search".to_owned(),
        };
        FaultKind::Conflict.because(format!("group {group} cannot note more about partition {partition}. {way_out}"))
    }

    /// Returns the offset that it has reached.
    async fn drain(&mut self, partition: i32, span: Range<i64>) -> Result<i64, Fault> {
        self.unknown_ids.clear();
        let mut ledger = match self.task.needs_no_ledger(self.visit) {
            true => Ledger::default(),
            false => patiently(|| Ledger::load(self.visit, &self.task.topic, partition)).await?,
        };
        if self.task.is_dry_run {
            self.show_pending(partition, &ledger).await?;
        } else {
            self.repeat_pending(partition, &mut ledger).await?;
            if ledger.pending.is_some() {
                return Ok(span.start);
            }
        }
        self.decoding = ledger.decoding_before(&self.selection(span.clone()));
        // So the slices of a run are noted as one. A topic that gets letters now must not count as skipped.
        let skipped = ledger.skipped_before(&self.selection(span.clone()));
        self.skipped = skipped.into_iter().filter(|(topic, _)| self.skips(topic)).collect();

        let mut offset = span.start.max(ledger.offset);
        let mut has_sent = false;
        while offset < span.end && !self.is_late() {
            let found = self.find(partition, &ledger, self.selection(offset..span.end)).await?;
            self.unknown_ids = found.unknown_ids;
            self.decoding = found.decoding;
            // Each read can add contexts to what must be noted.
            let may_need_room = !has_sent || self.decoding.is_some();
            if may_need_room && !ledger.has_room_for(&self.sent(span.start..offset + 1)) {
                return Err(self.no_room(partition, &ledger, &self.sent(span.start..offset)));
            }

            let mut rest = found.letters.as_slice();
            while !self.is_late()
                && let unread = rest
                && let Some(round) = next_round(&mut rest)
            {
                offset = rest.first().map_or(found.end_offset, |next| next.offset);
                if let Some(first) = round.first().filter(|first| self.skips(&first.topic)) {
                    if self.skip(&ledger, first, span.start..offset) {
                        self.drained.progress.note_skipped(&first.topic, round.len());
                    } else if has_sent {
                        // The next slice refuses. By then, the letters before this one are really sent and noted.
                        rest = unread;
                        self.until = Some(Instant::now());
                    } else {
                        self.skipped.insert(first.topic.clone(), first.offset);
                        return Err(self.no_room(partition, &ledger, &self.sent(span.start..offset)));
                    }
                } else {
                    self.send(partition, &mut ledger, round, offset).await?;
                    ledger.note_sent(self.sent(span.start..offset));
                    has_sent = true;
                }
                self.note_progress();
            }

            offset = rest.first().map_or(found.end_offset, |next| next.offset);
            self.drained.progress.sent_before += found.sent_before.partition_point(|other| *other < offset);
            self.drained.progress.left_out += found.left_out.partition_point(|other| *other < offset);
            self.note_progress();
        }

        // Also without a hit, so that the next slice joins this one.
        if !self.task.is_dry_run && (has_sent || !self.skipped.is_empty() || !ledger.sent.is_empty()) {
            ledger.note_sent(self.sent(span.start..offset));
            ledger.save(self.visit, &self.task.topic, partition).await?;
        }
        Ok(offset)
    }

    async fn find(&self, partition: i32, ledger: &Ledger, wanted: Selection) -> Result<Found, Fault> {
        let task = FindLetters { topic: Arc::clone(&self.task.topic), partition, wanted, sent: ledger.sent.clone() };
        self.visit.ask(topics::leader(&self.source, partition)?, task).await
    }

    async fn letters_of(&self, partition: i32, ledger: &Ledger, pending: &Pending) -> Result<Vec<Letter>, Fault> {
        let mut letters: Vec<Letter> = Vec::new();
        let mut unread = pending.letters.clone();
        while !unread.offsets.is_empty() {
            let found = self.find(partition, ledger, unread.clone()).await?;
            unread.offsets.start = found.end_offset;
            letters.extend(found.letters);

            // Whoever may read the group can store a round. All its letters would go to the topic of the first.
            if letters.len() > ROUND_LETTERS || letters.iter().any(|letter| letter.topic != letters[0].topic) {
                return Err(foreign(&self.task.topic));
            }
        }
        Ok(letters)
    }

    /// A pending round is completed first, even if this search does not find it. So the user must confirm its topic, too.
    async fn show_pending(&mut self, partition: i32, ledger: &Ledger) -> Result<(), Fault> {
        let Some(pending) = &ledger.pending else { return Ok(()) };
        let letters = self.letters_of(partition, ledger, pending).await?;
        if let Some(first) = letters.first().filter(|first| !self.skips(&first.topic)) {
            self.drained.targets.entry(first.topic.as_str().into()).or_default();
        }
        Ok(())
    }

    /// The round stays pending if the slice ends before the logs are checked.
    async fn repeat_pending(&mut self, partition: i32, ledger: &mut Ledger) -> Result<(), Fault> {
        let Some(mut pending) = ledger.pending.clone() else { return Ok(()) };
        let mut letters = self.letters_of(partition, ledger, &pending).await?;

        let checked = self.drop_written(partition, &mut pending, &mut letters).await;
        if !matches!(checked, Ok(true)) {
            ledger.pending = Some(pending);
            ledger.save(self.visit, &self.task.topic, partition).await?;
            return checked.map(drop);
        }

        self.write(partition, ledger, &pending, &letters).await?;
        self.drained.progress.sent += letters.len();
        ledger.note_sent(pending.letters);
        ledger.save(self.visit, &self.task.topic, partition).await
    }

    /// Removes the letters whose batch is in its log. Returns whether it has finished.
    async fn drop_written(
        &mut self,
        source_partition: i32,
        pending: &mut Pending,
        letters: &mut Vec<Letter>,
    ) -> Result<bool, Fault> {
        let Pending { partition_count, producer_id, epoch, began_ms, was_compacted, .. } = *pending;
        let check = &mut pending.check;
        // The write says what is wrong with the topic.
        let Some(Ok(target)) = letters.first().map(|first| self.target(first)) else { return Ok(true) };
        let age_ms = self.visit.broker().clock.wall_ms().saturating_sub(began_ms);
        let expiration_ms = i64::from(self.visit.broker().config().producer_id_expiration_ms);
        let may_be_forgotten = age_ms >= SURELY_REMEMBERED_MS.min(expiration_ms / 2);

        while !self.is_late() {
            letters.retain(|letter| letter.partition_among(partition_count) >= check.partition);
            let next = letters.iter().map(|letter| letter.partition_among(partition_count)).min();
            let Some(partition) = next else { return Ok(true) };

            let topic = Arc::clone(&target.name);
            let task = FindBatch { topic, partition, producer_id, epoch, began_ms, searched: check.searched };
            let presence = match self.visit.ask(topics::leader(&target, partition)?, task).await {
                Err(fault) if fault.kind == FaultKind::TooOld => Presence::Missing { has_gaps: true },
                answer => answer?,
            };
            let next_check = Check { partition: partition + 1, searched: None };
            match presence {
                Presence::Written => *check = next_check,
                Presence::Undecided(searched) => check.searched = Some(searched),
                Presence::Missing { has_gaps } if may_be_forgotten && (has_gaps || was_compacted) => {
                    match self.task.unconfirmed {
                        Some(Unconfirmed::Skip) => *check = next_check,
                        Some(Unconfirmed::Send) => return Ok(true),
                        None => return Err(unconfirmed_round(source_partition, &target.name, letters)),
                    }
                }
                Presence::Missing { .. } => return Ok(true),
            }
            self.note_progress();
        }
        Ok(false)
    }

    /// `letters` are all the unsent hits from the first of them to `end_offset`.
    async fn send(
        &mut self,
        partition: i32,
        ledger: &mut Ledger,
        letters: &[Letter],
        end_offset: i64,
    ) -> Result<(), Fault> {
        let Some(first) = letters.first() else { return Ok(()) };
        let target = self.target(first).map_err(|fault| stopped_at(partition, first, fault))?;
        let is_compacted = topics::cleanup(self.visit, &self.visit.broker().cluster.image(), &target).0;
        self.drained.deletes_keys |= is_compacted && letters.iter().any(|letter| letter.record.value.is_none());
        *self.drained.targets.entry(Arc::clone(&target.name)).or_default() += letters.len();
        self.drained.progress.sent += letters.len();
        if self.task.is_dry_run {
            return Ok(());
        }

        let (producer_id, epoch) = match self.producer {
            Some((id, epoch)) if epoch < i16::MAX => (id, epoch + 1),
            _ => (patiently(|| new_producer_id(self.visit)).await?, 0),
        };
        self.producer = Some((producer_id, epoch));

        let selection = self.selection(first.offset..end_offset);
        let pending = Pending {
            letters: selection,
            partition_count: target.partition_count(),
            producer_id,
            epoch,
            began_ms: self.visit.broker().clock.wall_ms(),
            was_compacted: is_compacted,
            check: Check::default(),
        };
        ledger.pending = Some(pending.clone());
        ledger.save(self.visit, &self.task.topic, partition).await?;
        self.write(partition, ledger, &pending, letters).await
    }

    /// Every write asks here, also that of a round which another user has left pending.
    fn target(&self, letter: &Letter) -> Result<Arc<Topic>, Fault> {
        let topic = writable(self.visit, &letter.topic)?;
        let is_confirmed = self.targets.as_ref().map_or(self.task.is_dry_run, |targets| targets.contains(&topic.name));
        if !is_confirmed {
            let why = "an interrupted request has begun to send them, but that topic is not among your targets";
            return Err(FaultKind::Conflict.because(why));
        }
        Ok(topic)
    }

    /// The round stays pending only if it is unknown whether it is written.
    async fn write(
        &self,
        partition: i32,
        ledger: &mut Ledger,
        pending: &Pending,
        letters: &[Letter],
    ) -> Result<(), Fault> {
        let partition_count = pending.partition_count;
        let mut batches: BTreeMap<i32, Vec<&Letter>> = BTreeMap::new();
        for letter in letters {
            batches.entry(letter.partition_among(partition_count)).or_default().push(letter);
        }

        ledger.pending = None;
        for (to, batch) in batches {
            let Some(&first) = batch.first() else { continue };
            let Err(fault) = self.append(first, pending, &batch).await else { continue };

            let is_deleted = self.visit.broker().cluster.image().topic(&first.topic).is_none();
            if fault.kind == FaultKind::Invalid || is_deleted {
                let only = Some(FirstPartitions { below: to, partition_count });
                ledger.note_sent(Selection { only, ..pending.letters.clone() });
                ledger.save(self.visit, &self.task.topic, partition).await?;
            }
            return Err(stopped_at(partition, first, fault));
        }
        Ok(())
    }

    async fn append(&self, first: &Letter, pending: &Pending, letters: &[&Letter]) -> Result<i64, Fault> {
        let target = self.target(first)?;
        let now_ms = self.visit.broker().record_time_ms();
        let mut batch = BatchBuilder::default().producer(pending.producer_id, pending.epoch, 0);
        for Letter { record, .. } in letters {
            batch.add(now_ms, record.key(), record.value(), &record.headers().collect::<Vec<_>>());
        }

        let batch = Blob(batch.build().map_err(|error| FaultKind::Invalid.because(error))?.into());
        let partition = first.partition_among(pending.partition_count);
        let append = Append { topic: Arc::clone(&target.name), partition, batch };
        self.visit.ask(topics::leader(&target, partition)?, append).await
    }
}

fn unconfirmed_round(partition: i32, target: &str, letters: &[Letter]) -> Fault {
    let count = counted(letters.len(), "dead letter");
    let offset = letters.first().map_or(0, |first| first.offset);
    FaultKind::Conflict.because(format!(
        "sending was interrupted, and topic {target} no longer shows whether {count} from offset {offset} of partition \
         {partition} arrived. Set unconfirmed to send if they may arrive twice, or to skip if they may be missing"
    ))
}

fn stopped_at(partition: i32, Letter { offset, topic, .. }: &Letter, Fault { kind, message }: Fault) -> Fault {
    kind.because(format!(
        "cannot send the dead letters from offset {offset} of partition {partition} to {topic}: {message}. \
         Repair that and send again, or leave them out of the search"
    ))
}

/// Takes the first letters that go to the same topic.
fn next_round<'a>(letters: &mut &'a [Letter]) -> Option<&'a [Letter]> {
    let first = letters.first()?;
    let mut bytes = 0;
    let together = letters.iter().take(ROUND_LETTERS).take_while(|letter| {
        bytes += letter.record.size_bytes();
        bytes <= BATCH_BYTES && letter.topic == first.topic
    });
    let count = together.count().max(1);
    letters.split_off(..count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_preview_is_blocked_until_it_has_a_target() {
        let blocked = |targets| {
            let mut change = Change::dangerous(String::new());
            describe(&mut change, "dead", &Drained { rest: [(0, 5..9)].into(), targets, ..Drained::default() });
            change.blocked
        };
        assert!(blocked(BTreeMap::new()).unwrap().contains("Name the topics"));
        assert_eq!(blocked([("jobs".into(), 0)].into()), None);
    }
}
