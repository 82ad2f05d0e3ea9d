//! Subscriptions by regular expression: finds their topics, and decides when to search again.

use kafka_protocol::ResponseError;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::heartbeat::Job;
use super::{Change, ConsumerGroup, Draft, GroupError, ResolvedRegex, Surroundings};
use crate::cluster::MetadataImage;
use crate::group::elapsed::is_over;
use crate::group::re2;

/// The minimum time between two searches for new topics.
const MIN_REFRESH_INTERVAL_MS: i64 = 10_000;
/// Maximum number of topics times expressions that are matched within a heartbeat. That takes about a millisecond.
const MAX_AT_ONCE: usize = 10_000;

/// Says whether the member that asks may know of a topic.
#[derive(Clone)]
pub struct Shown(pub Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl fmt::Debug for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Shown")
    }
}

/// Regular expressions to match against all topics.
#[derive(Clone, Debug)]
pub struct RegexJob {
    regexes: Vec<Arc<str>>,
    /// `None`: all topics.
    shown: Option<Shown>,
    image: Arc<MetadataImage>,
    version: i64,
    timestamp_ms: i64,
}

/// The result of a [`RegexJob`].
pub type RegexesResolved = Vec<(Arc<str>, ResolvedRegex)>;

impl RegexJob {
    pub fn run(self) -> RegexesResolved {
        let resolve = |regex: Arc<str>| {
            let compiled = re2::compile(&regex);
            // Expressions are checked when members send them. An invalid one from an older build matches nothing.
            let is_shown = |name: &&Arc<str>| self.shown.as_ref().is_none_or(|shown| (shown.0)(name));
            let names = self.image.topics().map(|topic| &topic.name);
            let topics: BTreeSet<Arc<str>> = compiled.map_or_else(
                |_| BTreeSet::new(),
                |regex| names.filter(|name| regex.is_match(name)).filter(is_shown).cloned().collect(),
            );
            (regex, ResolvedRegex { topics, version: self.version, timestamp_ms: self.timestamp_ms })
        };
        self.regexes.into_iter().map(resolve).collect()
    }
}

impl ConsumerGroup {
    /// When the expressions were last matched, and against which metadata. They are matched together, so one has the
    /// time for all.
    fn last_look(&self) -> Option<(i64, i64)> {
        self.regexes.values().next().map(|regex| (regex.version, regex.timestamp_ms))
    }

    pub fn regexes_are_due(&self, around: &Surroundings<'_>) -> bool {
        if self.regexes_in_work || self.regex_members.is_empty() {
            return false;
        }
        self.regex_members.len() != self.regexes.len() || self.topics_may_be_new(around)
    }

    fn topics_may_be_new(&self, around: &Surroundings<'_>) -> bool {
        let refresh_ms = i64::from(around.config.consumer.regex_refresh_interval_ms);
        self.last_look().is_some_and(|(version, timestamp_ms)| {
            let is_older_than = |age_ms: i64| is_over(timestamp_ms, age_ms.saturating_add(1), around.now_ms);
            is_older_than(MIN_REFRESH_INTERVAL_MS)
                && (version < around.topics.last_creation || is_older_than(refresh_ms))
        })
    }
}

impl Draft<'_> {
    /// Called after a member's data have changed. Returns whether the group's expressions match other topics than
    /// before, as far as this is known.
    ///
    /// # Errors
    /// `InvalidRegularExpression`.
    pub fn look_at_regexes(
        &mut self,
        before: &Arc<str>,
        now: &Arc<str>,
        around: &Surroundings<'_>,
        jobs: &mut Vec<Job>,
    ) -> Result<bool, GroupError> {
        let changed = before != now;
        if changed && !now.is_empty() && !self.regexes.contains_key(now) {
            re2::compile(now).map_err(|error| {
                let message = format!("SubscribedTopicRegex `{now}` is not a valid regular expression: {error}.");
                GroupError::new(ResponseError::InvalidRegularExpression, message)
            })?;
        }
        if changed {
            self.forget_regex(before);
        }
        let mut mean_others = false;
        if self.regexes_are_due(around) {
            let job = self.regex_job(around);
            if job.regexes.len() * job.image.topic_count() <= MAX_AT_ONCE {
                mean_others = self.take_regexes(job.run());
            } else {
                self.soft().regexes_in_work = true;
                jobs.push(Job::Regexes(job));
            }
        }
        Ok(mean_others || (changed && (now.is_empty() || self.regexes.contains_key(now))))
    }

    /// Removes an expression that has no members any more.
    pub fn forget_regex(&mut self, regex: &Arc<str>) {
        if self.regexes.contains_key(regex) && !self.regex_members.contains_key(regex) {
            self.make(Change::Regex(regex.clone(), None));
        }
    }

    fn regex_job(&self, around: &Surroundings<'_>) -> RegexJob {
        let refresh = self.topics_may_be_new(around);
        let regexes = self.regex_members.keys().filter(|regex| refresh || !self.regexes.contains_key(*regex));
        // A new expression gets the time of the others, so that the next search does not leave one out.
        let (version, timestamp_ms) =
            self.last_look().filter(|_| !refresh).unwrap_or((around.topics.image.offset(), around.now_ms));
        let shown = around.shown.clone();
        RegexJob {
            regexes: regexes.cloned().collect(),
            shown,
            image: around.topics.image.clone(),
            version,
            timestamp_ms,
        }
    }

    /// Stores the topics of expressions. Returns whether they have changed.
    pub fn take_regexes(&mut self, resolved: RegexesResolved) -> bool {
        let mut mean_others = false;
        for (regex, resolved) in resolved {
            if !self.regex_members.contains_key(&regex) {
                continue;
            }
            mean_others |= match self.regexes.get(&regex) {
                Some(before) => before.topics != resolved.topics,
                None => !resolved.topics.is_empty(),
            };
            self.make(Change::Regex(regex, Some(resolved)));
        }
        mean_others
    }
}
