//! Why replicas cannot move, in sentences for people.

use std::collections::{BTreeMap, BTreeSet};

use super::FULL_PERCENT;
use crate::cluster::metadata::image::MetadataImage;
use crate::types::{BrokerId, TopicIdPartition};

const MOST_NAMED_TOPICS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    NoLeader,
    Damage,
    TooFewBrokers,
    NoSpace,
    TargetAway,
    OthersLag,
    Reassignment,
    Pinned,
    Outage,
}

/// Partitions by the broker that they cannot leave. `None`: they cannot get another replica.
#[derive(Clone, Debug, Default)]
pub struct Obstacles(BTreeMap<(Option<BrokerId>, Cause), Vec<TopicIdPartition>>);

pub struct Obstacle {
    pub broker: Option<BrokerId>,
    pub cause: Cause,
    pub sentence: String,
}

impl Obstacles {
    pub(super) fn add(&mut self, broker: Option<BrokerId>, cause: Cause, id: TopicIdPartition) {
        self.0.entry((broker, cause)).or_default().push(id);
    }

    pub fn explain(&self, image: &MetadataImage) -> Vec<Obstacle> {
        let mut explained = Vec::new();
        for (&(broker, cause), ids) in &self.0 {
            let what = broker.map_or_else(|| "get more replicas".to_owned(), |id| format!("leave node {id}"));
            let sentence = format!("{} cannot {what}: {}.", name_partitions(image, ids), advice(cause));
            explained.push(Obstacle { broker, cause, sentence });
        }
        explained
    }
}

fn advice(cause: Cause) -> String {
    match cause {
        Cause::NoLeader => "no running broker is known to have all records. Start the brokers that are down. To go on without their records, remove them with `--lose-records`, and run `ottla leader-election --election-type unclean` where another replica runs".into(),
        Cause::Damage => "the leader has damaged records, which another replica may still have. Start the brokers that are down. If one is gone for good, use `ottla cluster unregister --force`".into(),
        Cause::TooFewBrokers => "too few brokers remain that run and are not cordoned. Add or start a node, or remove this one with --fewer-replicas".into(),
        Cause::NoSpace => format!("no other broker would stay below {FULL_PERCENT} % of its disk budget. Add a node or disk space, or lower the retention"),
        Cause::TargetAway => "the brokers that could take a replica are down or restart. Wait for them, or remove them too".into(),
        Cause::OthersLag => "the replicas that stay are not all in the ISR. Wait for them, or start their brokers".into(),
        Cause::Reassignment => "somebody's reassignment is running. Wait for it, or use `ottla reassign-partitions --cancel`".into(),
        Cause::Pinned => "the replicas are pinned. Start the node, or use `ottla nodes unpin` or `ottla nodes remove`".into(),
        Cause::Outage => "more than a third of the brokers are down, which counts as an outage. Start them, or use `ottla nodes remove`".into(),
    }
}

/// For example "12 partitions of orders, payments". A space must follow it, for [`hide_topics`].
pub fn name_partitions(image: &MetadataImage, ids: &[TopicIdPartition]) -> String {
    let topics: BTreeSet<&str> =
        ids.iter().filter_map(|id| image.topic_name(&id.topic_id)).map(|name| &**name).collect();
    let named: Vec<&str> = topics.iter().copied().take(MOST_NAMED_TOPICS).collect();
    let noun = if ids.len() == 1 { "partition" } else { "partitions" };

    let text = format!("{} {noun} of {}", ids.len(), named.join(", "));
    match topics.len() - named.len() {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

/// Takes the topics that a reader may not see out of what [`name_partitions`] has put into a sentence. The balancer
/// makes its sentences before it knows who will ask.
pub fn hide_topics(sentence: &str, is_shown: &dyn Fn(&str) -> bool) -> String {
    let mut said: Vec<String> = Vec::new();
    let mut words = sentence.split(' ');
    while let Some(word) = words.next() {
        let begins_list = matches!(said.as_slice(), [.., count, noun]
            if word == "of" && noun.starts_with("partition") && count.parse::<usize>().is_ok());
        said.push(word.to_owned());
        if !begins_list {
            continue;
        }

        // No topic has a space or a comma in its name.
        let mut names = Vec::new();
        for name in words.by_ref() {
            names.push(name.trim_end_matches(','));
            if !name.ends_with(',') {
                break;
            }
        }

        let count = names.len();
        names.retain(|name| is_shown(name));
        if names.len() < count {
            names.push("topics that you may not describe");
        }
        said.push(names.join(", "));
    }
    said.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_hidden_topics_leave_a_sentence() {
        let sentence = "The copy of 9 partitions of a., mine, of and 2 more to node 1 waits for 1 partition of to now.";
        assert_eq!(hide_topics(sentence, &|_| true), sentence);
        assert_eq!(
            hide_topics(sentence, &|name| name == "mine").replace("topics that you may not describe", "?"),
            "The copy of 9 partitions of mine, ? and 2 more to node 1 waits for 1 partition of ? now."
        );
    }
}
