//! The reference of all configuration keys as Markdown, from the tables. `ottla config-docs` prints it, and
//! docs/configuration.md is a copy.

use super::key::{ConfigKey, DefaultValue, Effect, Update};
use super::{broker, client_metrics, dynamic, group, topic};
use std::fmt::Write;

const INTRODUCTION: &str = "\
# Configuration

[Broker](#broker) · [Topic](#topic) · [Group](#group) · [Client metrics subscription](#client-metrics-subscription)

`ottla config-docs` prints this page from the program's tables. Names, types and defaults are those of Apache Kafka 4.4.
`metrics.address` and keys that begin with `ottla.` are Ottla's own. A key without a default is not set.
`[1,...]` allows 1 or more. [Operating](operating.md#configuration) tells where to set keys.

| in Ottla | what the key does |
|---|---|
| works | what its meaning says |
| not needed | nothing, because Ottla works in another way. It is accepted, so that Kafka's files need no change |
| missing | nothing yet. It is accepted, too |
| Kafka's class only | it names a Java class that protects something. Ottla loads none, and does not start with another one than Kafka's own |
";

const OF_BROKERS: &str = "\
Without a properties file, data goes to `~/.local/share/ottla`, and `group.initial.rebalance.delay.ms` is 0.

| change | how to change the key |
|---|---|
| restart | in the properties file or the environment, for the next start |
| per-broker | also while the broker runs: `kafka-configs --entity-type brokers --entity-name ID` |
| per-listener | the same, but only as `listener.name.NAME.KEY` |
| cluster-wide | as per-broker, or for all brokers with `--entity-default` |
| dynamic only | as cluster-wide, but not in the properties file |";

pub fn markdown() -> String {
    let mut page = String::from(INTRODUCTION);
    let dynamic = |entity_type: &str| {
        format!("All of these keys can change while the broker runs: `kafka-configs --entity-type {entity_type}`.")
    };
    section(&mut page, "Broker", OF_BROKERS, broker::broker_keys().iter().copied(), true);
    section(&mut page, "Topic", &dynamic("topics"), topic::topic_keys().iter(), false);
    section(&mut page, "Group", &dynamic("groups"), group::group_keys().iter(), false);
    let subscription_keys = client_metrics::client_metrics_keys().iter();
    section(&mut page, "Client metrics subscription", &dynamic("client-metrics"), subscription_keys, false);
    page
}

fn section<'a>(page: &mut String, title: &str, text: &str, keys: impl Iterator<Item = &'a ConfigKey>, of_broker: bool) {
    let broker_cell = |text: &str| if of_broker { format!(" {text} |") } else { String::new() };
    let _ = writeln!(page, "\n## {title}\n\n{text}\n");
    let _ = writeln!(page, "| name | type | default | allowed |{} in Ottla | meaning |", broker_cell("change"));
    let _ = writeln!(page, "|---|---|---|---|{}---|---|", if of_broker { "---|" } else { "" });
    let is_extension = |name: &str| super::schema_validation::is_key(name) || name.starts_with("ottla.");
    for key in keys.filter(|key| !key.internal || is_extension(key.name)) {
        let default = match key.default {
            DefaultValue::Null => "",
            DefaultValue::Is("") => "(empty)",
            DefaultValue::Is(text) => text,
        };
        let (name, kind, allowed) = (key.name, key.kind.name().to_lowercase(), key.allowed().replace('|', "\\|"));
        let (change, effect, meaning) = (broker_cell(change(key)), effect(key), key.doc.replace('|', "\\|"));
        let _ = writeln!(page, "| {name} | {kind} | {default} | {allowed} |{change} {effect} | {meaning} |");
    }
}

/// How a change of a broker key takes effect. That is not always what `update` allows: as Kafka does, Ottla stores
/// most keys of TLS and SASL without using them.
fn change(key: &ConfigKey) -> &'static str {
    match key.update {
        Update::ReadOnly => "restart",
        _ if dynamic::is_fixed_security_key(key.name) => "restart",
        _ if dynamic::is_of_key_stores(key.name) => "per-listener",
        _ if broker::DYNAMIC_ONLY.contains(&key.name) => "dynamic only",
        Update::PerBroker => "per-broker",
        Update::ClusterWide => "cluster-wide",
    }
}

fn effect(key: &ConfigKey) -> &'static str {
    match key.effect {
        Effect::Works => "works",
        Effect::Moot => "not needed",
        Effect::Clustered | Effect::Missing => "missing",
        Effect::Guard => "Kafka's class only",
    }
}

#[cfg(test)]
mod tests {
    /// To renew the page: `OTTLA_RENEW_DOCS=1 scripts/cargo.sh test -p ottla-base --lib reference_is_current`
    #[test]
    fn the_reference_is_current() {
        crate::types::generated_page::check_or_renew("docs/configuration.md", |_| super::markdown());
    }
}
