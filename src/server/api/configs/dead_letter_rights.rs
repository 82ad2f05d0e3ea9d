//! The rights that a caller needs to say where a share group's dead letters go, and what they contain.
//!
//! The broker writes the letters with its own rights. Kafka (KIP-1191) asks only for AlterConfigs on the group.

use kafka_protocol::ResponseError;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::request::access::{Access, Resource};
use crate::cluster::decide::configs::{ConfigChanges, ConfigOp};
use crate::cluster::{ApiError, ConfigResource, MetadataImage, ResourceKind};
use crate::security::acl::Operation;
use crate::share::dead_letters::{COPY_KEY, Route, TOPIC_KEY};

/// What a request does to the keys of one resource.
pub trait KeyChanges {
    fn value_after<'a>(&'a self, key: &str, before: Option<&'a Arc<str>>) -> Option<&'a Arc<str>>;
}

/// IncrementalAlterConfigs.
impl KeyChanges for ConfigChanges {
    fn value_after<'a>(&'a self, key: &str, before: Option<&'a Arc<str>>) -> Option<&'a Arc<str>> {
        let Some(change) = self.get(key) else { return before };
        match change.op {
            ConfigOp::Set => change.value.as_ref(),
            ConfigOp::Delete => None,
            // The quorum refuses these, because the keys of dead letters are not lists.
            ConfigOp::Append | ConfigOp::Subtract => before,
        }
    }
}

/// AlterConfigs, which removes the keys that it does not name.
impl KeyChanges for BTreeMap<Arc<str>, Option<Arc<str>>> {
    fn value_after<'a>(&'a self, key: &str, _before: Option<&'a Arc<str>>) -> Option<&'a Arc<str>> {
        self.get(key)?.as_ref()
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Needs<'a> {
    write_to: Option<&'a str>,
    read_all_topics: bool,
}

impl<'a> Needs<'a> {
    /// A change that leaves the route as it is, or only turns something off, needs nothing.
    fn of(before: Route<'_>, after: Route<'a>) -> Self {
        let has_new_topic = after.topic.is_some() && after.topic != before.topic;
        let begins_to_copy = after.copies && !before.copies;
        let sends_more = has_new_topic || begins_to_copy;
        Self {
            write_to: after.topic.map(|name| &**name).filter(|_| sends_more),
            read_all_topics: sends_more && after.copies,
        }
    }
}

/// Checks the changes of one request.
pub struct DeadLetterRights<'a> {
    access: &'a Access<'a>,
    image: &'a MetadataImage,
    /// A request may name many groups, and the quorum waits meanwhile.
    reads_all_topics: OnceCell<bool>,
}

impl<'a> DeadLetterRights<'a> {
    /// `image` must be the one on which the quorum decides. With an older one, two requests could each pass, and
    /// together make a route that neither may.
    pub fn new(access: &'a Access<'a>, image: &'a MetadataImage) -> Self {
        Self { access, image, reads_all_topics: OnceCell::new() }
    }

    /// # Errors
    /// TOPIC_AUTHORIZATION_FAILED, with the right that is missing.
    pub fn check(&self, resource: &ConfigResource, changes: &impl KeyChanges) -> Result<(), ApiError> {
        if resource.kind != ResourceKind::Group || self.access.is_unlimited() {
            return Ok(());
        }

        let stored = |key: &str| self.image.configs(resource)?.get(key);
        let needs = Needs::of(Route::of(stored), Route::of(|key| changes.value_after(key, stored(key))));
        if let Some(topic) = needs.write_to {
            self.check_topic(topic)?;
        }
        if needs.read_all_topics && !self.reads_all_topics() {
            return Err(refusal(format!(
                "With {COPY_KEY}=true, dead letters contain records of any topic that the group reads. \
                 So you need Read on all topics (*), and no ACL that denies you one, to turn it on, \
                 or to change {TOPIC_KEY} while it is on."
            )));
        }
        Ok(())
    }

    fn check_topic(&self, name: &str) -> Result<(), ApiError> {
        let topic = Resource::Topic(name);
        if !self.access.allows(Operation::Write, topic) {
            return Err(refusal(format!("You need Write on topic {name} to send dead letters to it.")));
        }

        // A controller cannot tell whether a broker will create the topic: each has its own settings, which can change.
        let may_create =
            || self.access.shows(Operation::Create, Resource::Cluster) || self.access.allows(Operation::Create, topic);
        if self.image.topic(name).is_none() && !may_create() {
            return Err(refusal(format!(
                "The dead letter topic {name} does not exist. Have it created first, or get Create on it."
            )));
        }
        Ok(())
    }

    /// Members can subscribe to any topic later, so the group's present topics would prove nothing.
    fn reads_all_topics(&self) -> bool {
        *self.reads_all_topics.get_or_init(|| self.access.allows_all_topics(Operation::Read))
    }
}

fn refusal(message: String) -> ApiError {
    ApiError::new(ResponseError::TopicAuthorizationFailed, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::decide::configs::ConfigChange;

    #[test]
    fn only_a_change_that_sends_more_needs_rights() {
        let names: [Arc<str>; 2] = ["a".into(), "b".into()];
        let [a, b] = names.each_ref().map(Some);
        let route = |(topic, copies)| Route { topic, copies };
        for (before, after, write_to, read_all_topics) in [
            ((None, false), (a, false), Some("a"), false),
            ((a, false), (b, false), Some("b"), false),
            ((a, true), (b, false), Some("b"), false),
            ((a, false), (a, true), Some("a"), true),
            ((a, true), (b, true), Some("b"), true),
            ((None, true), (a, true), Some("a"), true),
            ((None, false), (None, true), None, true),
            ((a, true), (a, true), None, false),
            ((a, true), (a, false), None, false),
            ((a, true), (None, true), None, false),
        ] {
            let needs = Needs::of(route(before), route(after));
            assert_eq!(needs, Needs { write_to, read_all_topics }, "from {before:?} to {after:?}");
        }
    }

    #[test]
    fn only_the_old_api_removes_a_key_that_it_does_not_name() {
        let stored: Arc<str> = "a".into();
        let whole: BTreeMap<Arc<str>, Option<Arc<str>>> = BTreeMap::new();
        assert_eq!(whole.value_after(TOPIC_KEY, Some(&stored)), None);
        assert_eq!(ConfigChanges::new().value_after(TOPIC_KEY, Some(&stored)), Some(&stored));

        let delete = ConfigChange { op: ConfigOp::Delete, value: Some("b".into()) };
        assert_eq!(ConfigChanges::from([(TOPIC_KEY.into(), delete)]).value_after(TOPIC_KEY, Some(&stored)), None);
    }
}
