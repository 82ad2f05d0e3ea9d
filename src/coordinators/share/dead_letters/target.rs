//! The dead letter topic of a group: whether it may be used, and which partition takes the group's records.

use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use uuid::Uuid;

use super::{DeadLetters, Fault};
use crate::cluster::{ConfigResource, MetadataImage, ResourceKind};
use crate::config::key::Value;
use crate::config::{BrokerConfig, TopicConfig};
use crate::coordinator::internal_topic;
use crate::group::environment::own;
use crate::types::BrokerId;
use crate::types::share_partition::SharePartitionId;
use crate::types::topic_name::validate_topic_name;

pub const TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";
pub const COPY_KEY: &str = "errors.deadletterqueue.copy.record.enable";
/// The topic's own key that allows it.
const ENABLE: &str = "errors.deadletterqueue.group.enable";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub topic_id: Uuid,
    pub partition: i32,
    pub leader: BrokerId,
}

/// Where the dead letters of a group go, and whether they contain its records.
#[derive(Clone, Copy)]
pub struct Route<'a> {
    pub topic: Option<&'a Arc<str>>,
    pub copies: bool,
}

impl<'a> Route<'a> {
    /// `value` returns the group's own value of a key.
    pub fn of(value: impl Fn(&str) -> Option<&'a Arc<str>>) -> Self {
        Self {
            topic: value(TOPIC_KEY).filter(|name| !name.is_empty()),
            copies: value(COPY_KEY).is_some_and(|text| text.trim().eq_ignore_ascii_case("true")),
        }
    }

    pub(super) fn of_group(image: &'a MetadataImage, group_id: &Arc<str>) -> Self {
        let configs = own(group_id, image);
        Self::of(|key| configs?.get(key))
    }

    /// The topic for letters that were made under an `earlier` route. Their copies must not follow the group to a topic
    /// that is only for descriptions: whoever has chosen that one needed no right to read the records.
    pub(super) fn topic_for(self, earlier: Self) -> Option<&'a Arc<str>> {
        let topic = self.topic?;
        if earlier.copies && !self.copies { earlier.topic } else { Some(topic) }
    }
}

/// The configuration of the group's topic, or that of a new topic.
fn topic_config(image: &MetadataImage, config: &BrokerConfig, name: &Arc<str>) -> Arc<TopicConfig> {
    let own = image.configs(&ConfigResource::new(ResourceKind::Topic, Arc::clone(name)));
    let resolved = own.and_then(|own| TopicConfig::resolve(config, own).ok());
    resolved.unwrap_or_else(|| Arc::clone(&config.topic_defaults))
}

/// `None`: the topic does not exist, and may be created.
fn find(
    image: &MetadataImage,
    config: &BrokerConfig,
    name: &Arc<str>,
    source_partition: i32,
) -> Result<Option<Target>, Fault> {
    let unusable = |why: String| Err(Fault::Unusable(format!("topic {name} {why}")));
    let is_on = |key: &str| config.value(key) == Some(&Value::Boolean(true));
    if name.starts_with("__") {
        return unusable("may not begin with __".to_owned());
    }
    if let Err(error) = validate_topic_name(name) {
        return unusable(format!("has an invalid name: {error}"));
    }
    if let Some(Value::Text(prefix)) = config.value("errors.deadletterqueue.topic.name.prefix")
        && !name.starts_with(prefix.as_str())
    {
        return unusable(format!("does not begin with {prefix:?} (errors.deadletterqueue.topic.name.prefix)"));
    }
    let Some(topic) = image.topic(name) else {
        if is_on("errors.deadletterqueue.auto.create.topics.enable") {
            return Ok(None);
        }
        return unusable(format!(
            "does not exist; create it with {ENABLE}=true, or set errors.deadletterqueue.auto.create.topics.enable=true"
        ));
    };
    if topic_config(image, config, name).value(ENABLE) != Some(&Value::Boolean(true)) {
        return unusable(format!("does not allow it; set {ENABLE}=true for the topic"));
    }
    let partition = source_partition.checked_rem(topic.partition_count()).unwrap_or(0);
    match topic.partition(partition).filter(|state| state.has_leader()) {
        Some(state) => Ok(Some(Target { topic_id: topic.id, partition, leader: state.leader })),
        None => Err(Fault::Passing(format!("partition {name}-{partition} has no leader"))),
    }
}

impl DeadLetters {
    /// The partition for the records of a share partition. Creates the topic if that is allowed.
    pub(super) async fn target(&self, id: &SharePartitionId, name: &Arc<str>) -> Result<Target, Fault> {
        let config = self.config.load_full();
        let image = self.quorum_leader.cluster.image();
        if let Some(target) = find(&image, &config, name, id.partition)? {
            return Ok(target);
        }
        self.quorum_leader.ensure_topic(creatable(&config, name), Arc::clone(&config)).await.map_err(Fault::Passing)?;
        let created = find(&self.quorum_leader.cluster.image(), &config, name, id.partition)?;
        created.ok_or_else(|| Fault::Passing(format!("topic {name} is being created")))
    }

    pub(super) fn validates_schemas(&self, name: Option<&Arc<str>>) -> bool {
        let image = self.quorum_leader.cluster.image();
        let of_topic = name.map(|name| topic_config(&image, &self.config.load(), name));
        of_topic.is_some_and(|config| config.schema_validation.is_some())
    }

    /// `max.message.bytes` of the group's topic.
    pub(super) fn max_batch_bytes(&self, name: Option<&Arc<str>>) -> usize {
        let (image, config) = (self.quorum_leader.cluster.image(), self.config.load());
        let of_topic = name.map(|name| topic_config(&image, &config, name));
        let most = of_topic.map_or(config.topic_defaults.max_message_bytes, |of_topic| of_topic.max_message_bytes);
        usize::try_from(most).unwrap_or(0)
    }
}

/// Partitions and replicas are the broker's defaults.
fn creatable(config: &BrokerConfig, name: &Arc<str>) -> CreatableTopic {
    let configs = [(ENABLE, "true"), ("message.timestamp.type", "CreateTime")].map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str(key))
            .with_value(Some(StrBytes::from_static_str(value)))
    });
    let name = TopicName(StrBytes::from_string(name.to_string()));
    internal_topic::creatable(config, name, i16::MAX).with_configs(configs.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fixtures::broker;
    use crate::group::test_topics::TestTopics;

    #[test]
    fn copies_on_their_way_do_not_go_to_a_topic_for_descriptions() {
        let names: [Arc<str>; 2] = ["dlq.old".into(), "dlq.new".into()];
        let [old, new] = names.each_ref().map(Some);
        let route = |topic, copies| Route { topic, copies };
        assert_eq!(route(new, false).topic_for(route(old, true)), old);
        assert_eq!(route(new, true).topic_for(route(old, true)), new);
        assert_eq!(route(new, false).topic_for(route(old, false)), new);
        assert_eq!(route(None, false).topic_for(route(old, true)), None);
    }

    #[test]
    fn only_topics_that_allow_it_are_used() {
        let mut topics = TestTopics::with(&[("dlq.a", 2), ("dlq.closed", 1), ("other", 1)]);
        topics.configure_topic("dlq.a", ENABLE, "true");
        topics.configure_topic("other", ENABLE, "true");
        let find = |pairs: &[(&str, &str)], name: &str, partition| {
            find(&topics.image, &broker(pairs).unwrap(), &name.into(), partition)
        };
        let target = |partition| Target { topic_id: topics.id("dlq.a"), partition, leader: 1 };
        assert_eq!(find(&[], "dlq.a", 0), Ok(Some(target(0))));
        assert_eq!(find(&[], "dlq.a", 5), Ok(Some(target(1))));
        for name in ["dlq.closed", "other", "dlq.missing", "__consumer_offsets"] {
            assert!(matches!(find(&[], name, 0), Err(Fault::Unusable(_))), "{name}");
        }
        assert!(find(&[("errors.deadletterqueue.topic.name.prefix", "")], "other", 0).unwrap().is_some());
        assert_eq!(find(&[("errors.deadletterqueue.auto.create.topics.enable", "true")], "dlq.missing", 0), Ok(None));
    }
}
