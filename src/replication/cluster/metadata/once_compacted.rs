//! The topics whose `cleanup.policy` had `compact` earlier. A replica that copies such a log cannot tell its gaps
//! from those of a repair. As a leader it must know that they may have been tombstones.

use uuid::Uuid;

use super::image::MetadataImage;
use super::record::Record;
use crate::cluster::{ConfigResource, Delta};

/// No topic can have this name, so no client reaches its configuration. The keys are topic ids, or [`DEFAULT`].
const RESOURCE_NAME: &str = "once compacted";
const POLICY: &str = "cleanup.policy";
const DEFAULT_POLICY: &str = "log.cleanup.policy";
/// Stands for all topics without a policy of their own.
const DEFAULT: Uuid = Uuid::nil();

pub fn contains(image: &MetadataImage, topic_id: Uuid) -> bool {
    let takes_default = || image.topic_name(&topic_id).is_none_or(|topic| own_policy(image, topic).is_none());
    is_listed(image, topic_id) || (has_default(image) && takes_default())
}

/// Between two whole images, a topic's own configuration may look unchanged.
pub fn has_changed(delta: &Delta) -> bool {
    delta.configs.iter().any(|resource| &*resource.name == RESOURCE_NAME)
}

fn own_policy<'a>(image: &'a MetadataImage, topic: &str) -> Option<&'a str> {
    image.configs(&ConfigResource::topic(topic))?.get(POLICY).map(|policy| &**policy)
}

/// Whether a change of the topic's own policy has ended its compaction.
pub(crate) fn is_listed(image: &MetadataImage, topic_id: Uuid) -> bool {
    let topics = image.configs(&ConfigResource::topic(RESOURCE_NAME));
    topics.is_some_and(|topics| topics.get(topic_id.to_string().as_str()).is_some())
}

/// What must be committed together with `record`.
pub(crate) fn follow(image: &MetadataImage, record: &Record) -> Option<Record> {
    match record {
        Record::ConfigChanged { resource, key, value } if **key == *POLICY => {
            let topic_id = image.topic_id(&resource.name)?;
            let was_compacted =
                own_policy(image, &resource.name).map_or(has_default(image), |own| own.contains("compact"));
            let is_compacted = value.as_ref().is_some_and(|policy| policy.contains("compact"));
            (was_compacted && !is_compacted).then(|| set(topic_id, true))
        }
        Record::ConfigChanged { resource, key, value } if **key == *DEFAULT_POLICY => {
            let before = image.configs(resource).and_then(|configs| configs.get(DEFAULT_POLICY));
            before.into_iter().chain(value).find_map(|policy| follow_default(image, policy))
        }
        Record::TopicDeleted { id } => is_listed(image, *id).then(|| set(*id, false)),
        _ => None,
    }
}

/// What must be committed if a broker has this default policy.
pub(crate) fn follow_default(image: &MetadataImage, policy: &str) -> Option<Record> {
    (policy.contains("compact") && !has_default(image)).then(|| set(DEFAULT, true))
}

/// Whether the default of a broker has had `compact`.
pub fn has_default(image: &MetadataImage) -> bool {
    is_listed(image, DEFAULT)
}

fn set(topic_id: Uuid, is_listed: bool) -> Record {
    let resource = ConfigResource::topic(RESOURCE_NAME);
    Record::ConfigChanged { resource, key: topic_id.to_string().into(), value: is_listed.then(|| "true".into()) }
}

#[cfg(test)]
mod tests {
    use super::super::apply::apply;
    use super::*;
    use crate::cluster::static_retention;

    #[test]
    fn a_default_that_compacts_counts_for_topics_without_a_policy() {
        for (policy, is_noted) in [("delete", false), ("compact,delete", true)] {
            let empty = MetadataImage::default();
            let resource = ConfigResource::all_brokers();
            let dynamic = Record::ConfigChanged { resource, key: DEFAULT_POLICY.into(), value: Some(policy.into()) };
            let of_properties = static_retention::note(&empty, 1, &format!(r#"{{"{POLICY}": "{policy}"}}"#));

            for records in [Vec::from_iter(follow(&empty, &dynamic)), of_properties.records] {
                let mut image = empty.clone();
                apply(&mut image, &records, &mut Delta::default()).unwrap();
                assert_eq!(contains(&image, Uuid::from_u128(7)), is_noted);
            }
        }
    }
}
