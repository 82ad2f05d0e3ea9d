//! Prints all configuration keys as Markdown, from the tables.

use super::key::{ConfigKey, DefaultValue};
use super::{broker, client_metrics, group, topic};
use std::fmt::Write;

pub fn markdown() -> String {
    let mut page = String::from(
        "# Configuration\n\nNames, types and defaults are those of Apache Kafka 4.4. `metrics.address` and keys that begin with `ottla.` are Ottla's own.\n\
         A key without effect in Ottla says so.\n",
    );
    section(&mut page, "Broker", broker::broker_keys().iter().copied(), true);
    section(&mut page, "Topic", topic::topic_keys().iter(), false);
    section(&mut page, "Group", group::group_keys().iter(), false);
    section(&mut page, "Client metrics subscription", client_metrics::client_metrics_keys().iter(), false);
    page
}

fn section<'a>(page: &mut String, title: &str, keys: impl Iterator<Item = &'a ConfigKey>, has_scope: bool) {
    let scope = |text: &str| if has_scope { format!(" {text} |") } else { String::new() };
    let _ = writeln!(page, "\n## {title}\n\n| name | type | default | allowed |{} meaning |", scope("change"));
    let _ = writeln!(page, "|---|---|---|---|{}---|", if has_scope { "---|" } else { "" });
    for key in keys.filter(|key| !key.internal) {
        let default = match key.default {
            DefaultValue::Null => "",
            DefaultValue::Is(text) => text,
        };
        let (name, kind, allowed) = (key.name, key.kind.name().to_lowercase(), key.allowed().replace('|', "\\|"));
        let update = scope(&key.update.to_string());
        let _ = writeln!(page, "| {name} | {kind} | {default} | {allowed} |{update} {} |", key.documentation());
    }
}
