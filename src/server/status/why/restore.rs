//! The brokers that partitions wait for after a restore.

use super::Finding;
use crate::cluster::MetadataImage;
use crate::cluster::decide::forgotten_replicas::is_restoring;

pub(super) fn finding(image: &MetadataImage) -> Option<Finding> {
    let absent: Vec<_> = image.absent_since_restore().map(|id| id.to_string()).collect();
    if absent.is_empty() || !is_restoring(image) {
        return None;
    }

    let sentence = format!(
        "partitions have no leader since the restore, because these brokers may have their newest records: {}",
        absent.join(", ")
    );
    let advice =
        "start these brokers. Give up one that is lost for good with `ottla cluster unregister --id ID --force`";
    Some(Finding::new("restore_waits_for_brokers", sentence, advice))
}
