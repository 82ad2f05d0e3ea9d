//! What the quorum decides for the schema registry.

use super::Decision;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::schema_ids::{SchemaIds, UsedId};

/// The ids must be of different contexts.
pub fn use_ids(image: &MetadataImage, ids: &[UsedId]) -> Decision<()> {
    let known = SchemaIds::of(image);
    Decision { records: ids.iter().flat_map(|used| known.records_for(used)).collect(), reply: () }
}
