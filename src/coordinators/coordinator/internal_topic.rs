//! The settings of internal topics: partitions, replicas and configuration, from the broker's configuration.

use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::protocol::StrBytes;

use crate::cluster::Cluster;
use crate::cluster::decide::growth::Target;
use crate::config::BrokerConfig;
use crate::config::key::Value;
use crate::types::topic_name::{GROUP_METADATA_TOPIC, SCHEMAS_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC};

/// The request that creates the topic. `most_replicas` comes from [`most_replicas`]. A user's topic gets the size that this broker's configuration sets. What
/// that does not set, the quorum's leader takes from its own, as in Kafka.
pub fn creatable(config: &BrokerConfig, name: TopicName, most_replicas: i16) -> CreatableTopic {
    let if_set = |key: &str, value: i32| if config.origin(key).is_some() { value } else { -1 };
    let replicas = if_set("default.replication.factor", config.default_replication_factor);
    let topic = CreatableTopic::default()
        .with_name(name)
        .with_num_partitions(if_set("num.partitions", config.num_partitions))
        .with_replication_factor(i16::try_from(replicas).unwrap_or(i16::MAX));
    let Some(internal) = internal_topic(topic.name.as_str()) else { return topic };
    let text = |key: &str| config.value(key).and_then(Value::to_text).unwrap_or_default();
    let replicas = text(internal.replication_factor).parse().unwrap_or(-1).min(most_replicas);
    let set = internal.settings.iter().map(|(key, setting)| {
        let value = match setting {
            Setting::Is(value) => StrBytes::from_static_str(value),
            Setting::As(broker_key) => StrBytes::from_string(text(broker_key)),
            // With more than there are, nobody could ever write.
            Setting::InSync(broker_key) => {
                let in_sync: i16 = text(broker_key).parse().unwrap_or(1);
                StrBytes::from_string(in_sync.min(replicas.max(1)).to_string())
            }
        };
        CreatableTopicConfig::default().with_name(StrBytes::from_static_str(key)).with_value(Some(value))
    });
    topic
        .with_num_partitions(internal.partitions.map_or(1, |key| text(key).parse().unwrap_or(-1)))
        .with_replication_factor(replicas)
        .with_configs(set.collect())
}

/// The number of partitions of a new internal topic.
pub fn partition_count(config: &BrokerConfig, name: &str) -> i32 {
    let value = internal_topic(name).and_then(|internal| config.value(internal.partitions?)).and_then(Value::to_text);
    value.and_then(|text| text.parse().ok()).unwrap_or(1)
}

/// Each internal topic's name, the broker key for its number of replicas, and what it grows to when brokers come.
pub fn targets(config: &BrokerConfig) -> impl Iterator<Item = (&'static str, &'static str, Target)> + '_ {
    let count = move |key: &str| config.value(key).and_then(Value::to_text).and_then(|text| text.parse::<usize>().ok());
    TOPICS.iter().filter(|topic| topic.name != SCHEMAS_TOPIC || config.registry_enable).map(move |topic| {
        let min_in_sync = topic.settings.iter().find_map(|(_, setting)| match setting {
            Setting::InSync(broker_key) => count(broker_key),
            Setting::Is(_) | Setting::As(_) => None,
        });
        let target = Target { replicas: count(topic.replication_factor).unwrap_or(1), min_in_sync };
        (topic.name, topic.replication_factor, target)
    })
}

/// An internal topic: the broker keys for its size, and its configuration.
struct InternalTopic {
    name: &'static str,
    /// `None`: it has one partition.
    partitions: Option<&'static str>,
    replication_factor: &'static str,
    settings: &'static [(&'static str, Setting)],
}

enum Setting {
    Is(&'static str),
    /// The value of this broker key.
    As(&'static str),
    /// The same, but at most the number of replicas.
    InSync(&'static str),
}

fn internal_topic(name: &str) -> Option<&'static InternalTopic> {
    TOPICS.iter().find(|topic| topic.name == name)
}

/// A topic in this list is created with these settings, and gets more replicas when brokers come.
const TOPICS: &[InternalTopic] = {
    use Setting::{As, InSync, Is};
    &[
        InternalTopic {
            name: GROUP_METADATA_TOPIC,
            partitions: Some("offsets.topic.num.partitions"),
            replication_factor: "offsets.topic.replication.factor",
            settings: &[
                ("cleanup.policy", Is("compact")),
                ("compression.type", Is("producer")),
                ("segment.bytes", As("offsets.topic.segment.bytes")),
            ],
        },
        InternalTopic {
            name: TRANSACTION_STATE_TOPIC,
            partitions: Some("transaction.state.log.num.partitions"),
            replication_factor: "transaction.state.log.replication.factor",
            settings: &[
                ("unclean.leader.election.enable", Is("false")),
                ("compression.type", Is("uncompressed")),
                ("cleanup.policy", Is("compact")),
                ("min.insync.replicas", InSync("transaction.state.log.min.isr")),
                ("segment.bytes", As("transaction.state.log.segment.bytes")),
            ],
        },
        InternalTopic {
            name: SHARE_GROUP_STATE_TOPIC,
            partitions: Some("share.coordinator.state.topic.num.partitions"),
            replication_factor: "share.coordinator.state.topic.replication.factor",
            settings: &[
                ("cleanup.policy", Is("delete")),
                ("compression.type", Is("producer")),
                ("min.insync.replicas", InSync("share.coordinator.state.topic.min.isr")),
                ("segment.bytes", As("share.coordinator.state.topic.segment.bytes")),
                ("retention.ms", Is("-1")),
            ],
        },
        // Clients may write to this one, as they do in Kafka.
        InternalTopic {
            name: SCHEMAS_TOPIC,
            partitions: None,
            replication_factor: "offsets.topic.replication.factor",
            settings: &[("cleanup.policy", Is("compact")), ("unclean.leader.election.enable", Is("false"))],
        },
    ]
};

/// The maximum number of replicas: the number of brokers. When nodes that are voters and brokers start together, those that are not registered yet count, too. A
/// single node can only have one replica. Kafka would refuse to create the topic then, and the node would never have a group coordinator.
pub fn most_replicas(cluster: &Cluster, config: &BrokerConfig) -> i16 {
    let image = cluster.image();
    let stays = |id| image.node_mark(id).is_none();
    let voters = if config.is_controller() { cluster.quorum_status().voters } else { Vec::new() };
    let voters = voters.iter().filter(|voter| stays(voter.id)).count();
    let brokers = image.brokers().filter(|broker| stays(broker.id)).count();
    i16::try_from(brokers.max(voters).max(1)).unwrap_or(i16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fixtures::broker;

    #[test]
    fn a_topic_has_the_size_that_this_broker_is_configured_for() {
        let config = broker(&[
            ("num.partitions", "6"),
            ("default.replication.factor", "3"),
            ("offsets.topic.num.partitions", "5"),
            ("offsets.topic.replication.factor", "3"),
        ])
        .unwrap();
        let size = |name| {
            let topic = creatable(&config, TopicName(StrBytes::from_static_str(name)), 2);
            (topic.num_partitions, topic.replication_factor)
        };
        assert_eq!(size("orders"), (6, 3), "as in Kafka, too few brokers are an error");
        assert_eq!(size(GROUP_METADATA_TOPIC), (5, 2));
    }

    #[test]
    fn each_topic_grows_to_what_its_keys_say() {
        let config = broker(&[("offsets.topic.replication.factor", "4")]).unwrap();
        let found: Vec<_> = targets(&config).map(|(name, _, one)| (name, one.replicas, one.min_in_sync)).collect();
        let expected = [
            (GROUP_METADATA_TOPIC, 4, None),
            (TRANSACTION_STATE_TOPIC, 3, Some(2)),
            (SHARE_GROUP_STATE_TOPIC, 3, Some(2)),
            (SCHEMAS_TOPIC, 4, None),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn the_quorums_leader_chooses_what_this_broker_does_not_set() {
        for (key, size) in [("num.partitions", (1, -1)), ("default.replication.factor", (-1, 1))] {
            let topic = creatable(&broker(&[(key, "1")]).unwrap(), TopicName(StrBytes::from_static_str("orders")), 3);
            assert_eq!((topic.num_partitions, topic.replication_factor), size, "{key}");
        }
    }
}
