//! Compares two definitions of one name. Different references can bring them.

use std::collections::HashSet;

use super::{Avro, Kind, TypeId};
use crate::SchemaError;
use crate::limits::Budget;

impl Avro {
    /// Whether the same bytes mean the same value for both types. `seen` has the pairs that are known to be alike, and
    /// is of no use after a `false`.
    pub(super) fn has_same_shape(
        &self,
        pair: (TypeId, TypeId),
        seen: &mut HashSet<(TypeId, TypeId)>,
        budget: &mut Budget,
    ) -> Result<bool, SchemaError> {
        let mut pairs = vec![pair];
        while let Some(pair) = pairs.pop() {
            budget.spend(1)?;
            if pair.0 == pair.1 || !seen.insert(pair) {
                continue;
            }

            let (one, other) = (&self.types[pair.0], &self.types[pair.1]);
            let is_alike = match (&one.kind, &other.kind) {
                (Kind::Array(one), Kind::Array(other)) | (Kind::Map(one), Kind::Map(other)) => {
                    pairs.push((*one, *other));
                    true
                }
                (Kind::Union(one), Kind::Union(other)) => {
                    pairs.extend(one.iter().copied().zip(other.iter().copied()));
                    one.len() == other.len()
                }
                (Kind::Record { fields: one, .. }, Kind::Record { fields: other, .. }) => {
                    pairs.extend(one.values().zip(other.values()).map(|(one, other)| (one.type_id, other.type_id)));
                    one.keys().eq(other.keys())
                }
                (Kind::Enum { symbols: one, .. }, Kind::Enum { symbols: other, .. }) => one.iter().eq(other),
                (one, other) => one == other,
            };
            let means_alike =
                ["logicalType", "scale"].iter().all(|key| one.properties.get(*key) == other.properties.get(*key));
            if !is_alike || !means_alike || one.name() != other.name() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
