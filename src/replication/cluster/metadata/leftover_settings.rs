//! The dynamic settings that an unregistered broker leaves under its id, and that can delete records.
//!
//! As in Kafka, all settings of an unregistered broker stay. Nobody chose them for the next broker with that id. But to
//! remove them is no safer, because they may keep more than that broker's defaults. So they are only marked here, and
//! the broker uses them where they keep more (`node/leftover_retention.rs`). Older versions ignore the marks.

use super::image::MetadataImage;
use super::record::{ConfigResource, Record, ResourceKind};
use crate::cluster::Delta;
use crate::config::disk_full;
use crate::types::BrokerId;

/// No topic can have this name, so no client reaches its configuration. A key is a broker's id and a setting's name.
/// The value is the setting's: an older controller changes a setting without removing its mark.
const RESOURCE_NAME: &str = "leftover settings";

/// The dynamic keys of a broker that say which records it keeps.
const KEYS: [&str; 7] = [
    "log.cleanup.policy",
    "log.retention.ms",
    "log.retention.bytes",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.compaction.lag.ms",
    "ottla.disk.budget.bytes",
    disk_full::POLICY,
];

/// The names and values of this broker's leftover settings.
pub fn of(image: &MetadataImage, id: BrokerId) -> impl Iterator<Item = (&'static str, &str)> {
    stored(image, id).filter(move |(name, value)| mark(image, id, name) == Some(*value))
}

pub fn have_changed(delta: &Delta) -> bool {
    delta.configs.contains(&ConfigResource::topic(RESOURCE_NAME))
}

/// What must be committed when this broker is unregistered.
pub(crate) fn unregister(image: &MetadataImage, id: BrokerId) -> Vec<Record> {
    stored(image, id).map(|(name, value)| set_mark(id, name, Some(value))).collect()
}

/// What must be committed together with `record`. A person who sets a value means it, also if it is the same.
pub(crate) fn follow(image: &MetadataImage, record: &Record) -> Option<Record> {
    let Record::ConfigChanged { resource, key, .. } = record else { return None };
    let id = resource.name.parse().ok().filter(|_| resource.kind == ResourceKind::Broker)?;
    mark(image, id, key).map(|_| set_mark(id, key, None))
}

fn stored(image: &MetadataImage, id: BrokerId) -> impl Iterator<Item = (&'static str, &str)> {
    let configs = image.configs(&ConfigResource::broker(id));
    KEYS.into_iter().filter_map(move |name| Some((name, &**configs?.get(name)?)))
}

fn mark<'a>(image: &'a MetadataImage, id: BrokerId, name: &str) -> Option<&'a str> {
    image.configs(&ConfigResource::topic(RESOURCE_NAME))?.get(format!("{id} {name}").as_str()).map(|value| &**value)
}

fn set_mark(id: BrokerId, name: &str, value: Option<&str>) -> Record {
    let resource = ConfigResource::topic(RESOURCE_NAME);
    Record::ConfigChanged { resource, key: format!("{id} {name}").into(), value: value.map(Into::into) }
}

#[cfg(test)]
mod tests {
    use super::super::apply::apply;
    use super::*;
    use crate::cluster::decide::brokers;
    use crate::cluster::tests::broker;

    const RETENTION: &str = "log.retention.ms";

    fn commit(image: &mut MetadataImage, records: &[Record]) {
        apply(image, records, &mut Delta::default()).unwrap();
    }

    fn register(image: &mut MetadataImage) {
        let records = brokers::register(image, &broker(1)).records;
        commit(image, &records);
    }

    fn set(key: &str, value: &str) -> Record {
        Record::ConfigChanged { resource: ConfigResource::broker(1), key: key.into(), value: Some(value.into()) }
    }

    fn with_settings() -> MetadataImage {
        let mut image = MetadataImage::default();
        register(&mut image);
        commit(&mut image, &[set(RETENTION, "1000"), set("listener.name.a.ssl.client.auth", "required")]);
        image
    }

    fn unregister(image: &mut MetadataImage) {
        let records = brokers::unregister(image, 1).records;
        commit(image, &records);
    }

    #[test]
    fn only_an_unregistration_marks_settings_and_none_is_removed() {
        let mut image = with_settings();
        register(&mut image);
        assert_eq!(of(&image, 1).count(), 0, "a restart");

        unregister(&mut image);
        register(&mut image);
        assert_eq!(Vec::from_iter(of(&image, 1)), [(RETENTION, "1000")]);
        assert_eq!(image.configs(&ConfigResource::broker(1)).unwrap().len(), 2);

        register(&mut image);
        assert_eq!(of(&image, 1).count(), 1, "a restart of the new broker");
    }

    #[test]
    fn a_broker_owns_what_was_set_before_its_first_start() {
        let mut image = MetadataImage::default();
        commit(&mut image, &[set(RETENTION, "1000")]);

        register(&mut image);
        assert_eq!(of(&image, 1).count(), 0);
    }

    #[test]
    fn a_value_that_a_person_sets_is_no_leftover() {
        let mut image = with_settings();
        unregister(&mut image);
        register(&mut image);

        let mut under_older_controller = image.clone();
        commit(&mut under_older_controller, &[set(RETENTION, "2000")]);
        assert_eq!(of(&under_older_controller, 1).count(), 0);

        let unmarked = follow(&image, &set(RETENTION, "1000")).unwrap();
        commit(&mut image, &[unmarked]);
        assert_eq!(of(&image, 1).count(), 0);
    }
}
