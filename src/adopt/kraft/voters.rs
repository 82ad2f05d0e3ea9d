//! The voters of KRaft's quorum.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use uuid::Uuid;

use super::{Fault, LOG};
use crate::folder::{Folder, if_there};
use crate::metadata::Metadata;
use crate::protocol::wire::Reader;
use crate::types::BrokerId;
use crate::{AdoptError, at, failed, some_of};

pub(super) const QUORUM_STATE: &str = "quorum-state";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Voters {
    /// Sorted. Empty if no file names them.
    pub(super) ids: Vec<BrokerId>,
    /// The last `VotersRecord` of a dynamic quorum (KIP-853).
    pub(super) record: Option<Vec<u8>>,
}

impl Voters {
    pub(crate) fn read(folders: &[Folder], metadata: &Metadata) -> Result<Self, AdoptError> {
        let mut ids = match &metadata.voters_record {
            Some(record) => directories(record).map_err(failed)?.into_iter().map(|(id, _)| id).collect(),
            None => static_ids(folders)?,
        };
        ids.sort_unstable();
        Ok(Self { ids, record: metadata.voters_record.clone() })
    }

    /// Each majority of Kafka's voters must share a node with each majority of Ottla's, or it can elect outdated metadata.
    pub(crate) fn objection_to(&self, ours: &BTreeSet<BrokerId>) -> Option<String> {
        let minority = |voters: usize| voters.saturating_sub(1) / 2;
        let shared = self.ids.iter().filter(|id| ours.contains(*id)).count();
        let is_safe = shared > minority(self.ids.len()) + minority(ours.len());
        let are_known = !self.ids.is_empty() && !ours.is_empty();

        (are_known && !is_safe).then(|| {
            format!(
                "Kafka's voters are {}, but Ottla's are {}. Kafka may elect a controller with outdated metadata, and delete what that does not know. Make Kafka's voters Ottla's again, with `ottla metadata-quorum add-controller` and `remove-controller`",
                some_of(&self.ids),
                some_of(ours)
            )
        })
    }

    pub(crate) fn directory_of(&self, node_id: BrokerId) -> Option<Uuid> {
        let all = directories(self.record.as_ref()?).ok()?;
        all.into_iter().find(|(id, _)| *id == node_id).map(|(_, directory)| directory)
    }
}

fn static_ids(folders: &[Folder]) -> Result<Vec<BrokerId>, AdoptError> {
    for path in folders.iter().map(|folder| folder.path.join(LOG).join(QUORUM_STATE)) {
        let Some(bytes) = if_there(fs::read(&path)).map_err(at(&path))? else { continue };
        let state: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let voters = state["currentVoters"].as_array().into_iter().flatten();
        return Ok(voters.filter_map(|voter| BrokerId::try_from(voter["voterId"].as_i64()?).ok()).collect());
    }
    Ok(Vec::new())
}

fn directories(record: &[u8]) -> Result<Vec<(BrokerId, Uuid)>, Fault> {
    let mut fields = Reader::new(record, true);
    fields.i16("version")?;

    let mut all = Vec::new();
    for _ in 0..fields.array("voters")? {
        all.push((fields.i32("voter")?, fields.uuid("directory")?));
        for _ in 0..fields.array("endpoints")? {
            fields.nullable_string("name")?;
            fields.nullable_string("host")?;
            fields.i16("port")?;
            fields.skip_tagged_fields("endpoint")?;
        }
        fields.skip(2 + 2, "versions")?;
        fields.skip_tagged_fields("versions")?;
        fields.skip_tagged_fields("voter")?;
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_majorities_of_both_quorums_must_overlap() {
        let is_safe = |kafkas: &[BrokerId], ours: &[BrokerId]| {
            Voters { ids: kafkas.to_vec(), record: None }.objection_to(&ours.iter().copied().collect()).is_none()
        };
        assert!(is_safe(&[1], &[1]) && is_safe(&[1, 2, 3], &[1, 2, 3]) && is_safe(&[1, 2, 3], &[1, 2]));
        assert!(!is_safe(&[1], &[1, 2, 3]) && !is_safe(&[1, 2, 3], &[1]) && !is_safe(&[1, 2, 3], &[1, 2, 4]));
    }
}
