//! What has changed in the metadata since the swap, and the commands that repeat it in Kafka.

use std::collections::{BTreeMap, BTreeSet};

use super::export::{owner, setting};
use crate::cluster::{ConfigResource, ResourceKind};
use crate::config::dynamic::key_of;
use crate::config::key::ConfigKey;
use crate::metadata::Metadata;
use crate::security::acl::{Acl, ResourceType};

const AT: &str = "--bootstrap-server BROKER";

pub(super) struct Change {
    pub what: String,
    /// Whether a Kafka without it loses records, or lets somebody in.
    pub is_vital: bool,
    pub command: String,
}

pub(super) fn between(old: &Metadata, new: &Metadata) -> Vec<Change> {
    [topics(old, new), settings(old, new), access(old, new), quotas(old, new)].into_iter().flatten().collect()
}

fn quoted(text: impl ToString) -> String {
    format!("'{}'", text.to_string().replace('\'', r"'\''"))
}

/// Quotes only what a shell would read. A listener's name in a key can be any text.
pub(super) fn word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || ".,-_".contains(c));
    if is_plain { text.to_owned() } else { quoted(text) }
}

/// `kafka-topics --delete` and `--alter` take a regular expression. `orders.eu` would match `orders-eu` too.
fn only_topic(name: &str) -> String {
    if name.contains('.') { quoted(name.replace('.', r"\.")) } else { name.to_owned() }
}

/// The keys whose values differ.
fn changed<'a, K: Ord, V: PartialEq>(old: &'a BTreeMap<K, V>, new: &'a BTreeMap<K, V>) -> BTreeSet<&'a K> {
    old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect()
}

fn topics(old: &Metadata, new: &Metadata) -> Vec<Change> {
    let mut changes = Vec::new();
    for (name, topic) in &old.topics {
        if new.topics.get(name).is_none_or(|now| now.id != topic.id) {
            let command = format!("kafka-topics {AT} --delete --topic {}", only_topic(name));
            changes.push(Change { what: format!("the deletion of topic {name}"), is_vital: false, command });
        }
    }

    for (name, topic) in &new.topics {
        let count = topic.partitions.len();
        let replicas = topic.partitions.get(&0).map_or(1, |first| first.replicas.len());
        let (what, action) = match old.topics.get(name).filter(|then| then.id == topic.id) {
            None => {
                (format!("the new topic {name}"), format!("--create --replication-factor {replicas} --topic {name}"))
            }
            Some(then) if then.partitions.len() < count => {
                (format!("the new partitions of {name}"), format!("--alter --topic {}", only_topic(name)))
            }
            Some(_) => continue,
        };
        let command = format!("kafka-topics {AT} {action} --partitions {count}");
        changes.push(Change { what, is_vital: true, command });
    }
    changes
}

fn settings(old: &Metadata, new: &Metadata) -> Vec<Change> {
    let none = BTreeMap::new();
    let mut changes = Vec::new();
    for resource in changed(&old.configs, &new.configs) {
        if resource.kind == ResourceKind::Topic && !new.topics.contains_key(&*resource.name) {
            continue;
        }

        for key in changed(old.configs.get(resource).unwrap_or(&none), new.configs.get(resource).unwrap_or(&none)) {
            let action = match setting(new, resource, key) {
                None => format!("--delete-config {}", word(key)),
                Some(_) if key_of(key).is_some_and(ConfigKey::is_sensitive) => {
                    format!("--add-config {}=SECRET", word(key))
                }
                Some(value) if value.contains(',') => format!("--add-config {}", quoted(format!("{key}=[{value}]"))),
                Some(value) => format!("--add-config {}", quoted(format!("{key}={value}"))),
            };
            changes.push(Change {
                what: format!("the change of {key} of {}", owner(resource)),
                is_vital: ["retention", "cleanup.policy", "compaction.lag"].iter().any(|part| key.contains(part)),
                command: format!("kafka-configs {AT} --alter {} {action}", resource_options(resource)),
            });
        }
    }
    changes
}

fn resource_options(resource: &ConfigResource) -> String {
    let kind = match resource.kind {
        ResourceKind::Topic => "topics",
        ResourceKind::Broker => "brokers",
        ResourceKind::ClientMetrics => "client-metrics",
        ResourceKind::Group => "groups",
    };
    entity_options(kind, Some(&*resource.name).filter(|name| !name.is_empty()))
}

fn entity_options(kind: &str, name: Option<&str>) -> String {
    match name {
        Some(name) => format!("--entity-type {kind} --entity-name {}", quoted(name)),
        None => format!("--entity-type {kind} --entity-default"),
    }
}

fn access(old: &Metadata, new: &Metadata) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut add = |what: String, command: String| changes.push(Change { what, is_vital: true, command });

    for key in changed(&old.users, &new.users) {
        let (user, hash) = key;
        let mechanism = hash.mechanism().name();
        let (what, action) = match new.users.contains_key(key) {
            true => ("new password", format!("--add-config '{mechanism}=[password=PASSWORD]'")),
            false => ("deletion", format!("--delete-config {mechanism}")),
        };
        let entity = entity_options("users", Some(user.as_str()));
        add(
            format!("the {what} of user {user} ({mechanism})"),
            format!("kafka-configs {AT} --alter {entity} {action}"),
        );
    }

    for acl in new.acls.difference(&old.acls) {
        add(format!("the new ACL `{acl}`"), format!("kafka-acls {AT} --add {}", acl_options(acl)));
    }
    for acl in old.acls.difference(&new.acls) {
        add(format!("the removal of the ACL `{acl}`"), format!("kafka-acls {AT} --remove {}", acl_options(acl)));
    }

    for id in changed(&old.tokens, &new.tokens) {
        let (action, is_vital) = match (old.tokens.get(id), new.tokens.get(id)) {
            (None, _) => ("--create --max-life-time-period -1", false),
            (Some(then), Some(now)) if now.expires_at_ms >= then.expires_at_ms => {
                ("--renew --renew-time-period -1 --hmac HMAC", false)
            }
            (Some(then), _) => ("--expire --expiry-time-period -1 --hmac HMAC", then.expires_at_ms > crate::now_ms()),
        };
        let command = format!("kafka-delegation-tokens {AT} --command-config FILE {action}");
        changes.push(Change { what: format!("the change of the delegation token {id}"), is_vital, command });
    }
    changes
}

fn acl_options(acl: &Acl) -> String {
    let name = quoted(&acl.resource);
    let resource = match acl.resource_type {
        ResourceType::Topic => format!("--topic {name}"),
        ResourceType::Group => format!("--group {name}"),
        ResourceType::Cluster => "--cluster".to_owned(),
        ResourceType::TransactionalId => format!("--transactional-id {name}"),
        ResourceType::DelegationToken => format!("--delegation-token {name}"),
        ResourceType::User => format!("--user-principal {name}"),
    };
    let permission = format!("{:?}", acl.permission).to_lowercase();
    format!(
        "--{permission}-principal {} --{permission}-host {} --operation {:?} {resource} --resource-pattern-type {:?}",
        quoted(&acl.principal),
        quoted(&acl.host),
        acl.operation,
        acl.pattern_type
    )
}

fn quotas(old: &Metadata, new: &Metadata) -> Vec<Change> {
    let mut changes = Vec::new();
    for place in changed(&old.quotas, &new.quotas) {
        let (entity, key) = place;
        let mut owners = Vec::new();
        let mut options = Vec::new();
        for (kind, name) in entity.parts() {
            owners.push(format!("{kind} {}", name.as_option().unwrap_or("<default>")));
            options.push(entity_options(&format!("{}s", kind.trim_end_matches("-id")), name.as_option()));
        }

        options.push(match new.quotas.get(place) {
            Some(limit) => format!("--add-config {}={limit}", key.name()),
            None => format!("--delete-config {}", key.name()),
        });
        changes.push(Change {
            what: format!("the change of {} of {}", key.name(), owners.join(" and ")),
            is_vital: false,
            command: format!("kafka-configs {AT} --alter {}", options.join(" ")),
        });
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Partition, Topic};

    fn with_topics(topics: &[(&str, i32)]) -> Metadata {
        let topic = |count: i32| Topic {
            id: uuid::Uuid::from_u128(7),
            partitions: (0..count).map(|index| (index, Partition::default())).collect(),
        };
        let topics = topics.iter().map(|(name, count)| ((*name).to_owned(), topic(*count))).collect();
        Metadata { topics, ..Metadata::default() }
    }

    #[test]
    fn a_shell_runs_no_part_of_a_key() {
        let mut new = with_topics(&[]);
        let key = "listener.name.$(id).ssl.key.password";
        new.configs.insert(ConfigResource::all_brokers(), [(key.into(), "secret".into())].into());

        for changes in [between(&with_topics(&[]), &new), between(&new, &with_topics(&[]))] {
            assert!(changes[0].command.contains(&format!("'{key}'")), "{}", changes[0].command);
        }
    }

    #[test]
    fn a_command_matches_only_its_own_topic() {
        let (old, new) = (with_topics(&[("gone.eu", 1), ("pay.eu", 1)]), with_topics(&[("new.eu", 1), ("pay.eu", 2)]));
        let commands: Vec<String> = between(&old, &new).into_iter().map(|change| change.command).collect();

        let expected = [r"--delete --topic 'gone\.eu'", " --topic new.eu ", r"--alter --topic 'pay\.eu' "];
        assert_eq!(commands.len(), expected.len());
        for (command, part) in commands.iter().zip(expected) {
            assert!(command.contains(part), "{command}");
        }
    }
}
