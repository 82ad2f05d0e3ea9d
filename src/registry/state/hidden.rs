//! Keeps a schema **hidden** whose id another one had first, also when compaction has removed that one.
//!
//! Its record stays in the topic, because nobody has asked to delete it. Instead, the leader lists it in the NOOP record.
//! That list holds only for the records before it, so an import can still give the id to this schema.

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{Place, State};
use crate::content::Content;
use crate::coordinator::records::CoordinatorRecord;
use crate::record;

/// The format version whose nodes read the list.
pub const LISTED_SINCE: u8 = 7;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HiddenSchema {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    context: String,
    id: i32,
    checksum: u32,
}

impl HiddenSchema {
    pub(super) fn new(context: &str, id: i32, content: &Content) -> Self {
        Self { context: context.to_owned(), id, checksum: content.checksum() }
    }
}

#[derive(Clone, Default)]
pub(super) struct Hidden {
    /// Those of which a record was skipped. Some may have got their id since.
    pub schemas: OrdSet<HiddenSchema>,
    /// The offset of a list that has named a schema which counted until then.
    listed_at: OrdMap<HiddenSchema, i64>,
    /// Cleared versions whose id a hidden schema has too. For nodes that ignore the list, only their records hide it.
    pub cleared_owners: OrdSet<Place>,
    /// Such a list was found in this reading.
    pub is_outdated: bool,
}

impl Hidden {
    /// For reading the same records again.
    pub fn rewound(&self) -> Self {
        Self { listed_at: self.listed_at.clone(), ..Self::default() }
    }

    pub fn has_id(&self, context: &str, id: i32) -> bool {
        let with = |checksum| HiddenSchema { context: context.to_owned(), id, checksum };
        self.schemas.range(with(0)..=with(u32::MAX)).next().is_some()
    }

    pub fn is_listed_after(&self, schema: &HiddenSchema, offset: i64) -> bool {
        self.listed_at.get(schema).is_some_and(|listed_at| offset < *listed_at)
    }
}

impl State {
    fn serves(&self, schema: &HiddenSchema) -> bool {
        let served = self.uses(&schema.context, schema.id).next();
        served.is_some_and(|version| version.schema.content.checksum() == schema.checksum)
    }

    /// Takes an entry of the list at this offset.
    pub(super) fn note_listed(&mut self, schema: HiddenSchema, offset: i64) {
        if self.serves(&schema) && self.hidden.listed_at.get(&schema) < Some(&offset) {
            self.hidden.listed_at.insert(schema, offset);
            self.hidden.is_outdated = true;
        }
    }

    /// What no other record shows after a hard deletion and compaction. Write it before the tombstones.
    pub fn noop_record(&self) -> CoordinatorRecord {
        let hidden: Vec<_> = self.hidden.schemas.iter().filter(|schema| !self.serves(schema)).collect();
        record::noop(&self.highest_ids(), &hidden)
    }
}
