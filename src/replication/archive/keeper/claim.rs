//! `ottla bucket claim`: a base of a higher generation makes this cluster the only owner. It changes no archive: this
//! node's URL may be the wrong one. Afterwards each leader compares its archives with the bucket (`../repair.rs`).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;
use tracing::warn;

use super::bases::Bases;
use super::check::MAX_SHOWN;
use super::fate::{Amount, Rest, Survey};
use super::{Keeper, KeeperError};
use crate::bucket::segment::{self, SegmentName};
use crate::cluster::metadata::archive::Archive;
use crate::cluster::metadata::doubted_numbers::{self, Doubted};
use crate::cluster::metadata::owner::{OwnerChange, Standing};
use crate::cluster::metadata::record::Record;
use crate::cluster::{Decision, MetadataImage};
use crate::types::TopicIdPartition;
use crate::types::id::uuid_text;

/// A claim may concern every partition, and other changes must not wait behind one huge commit.
const NOTES_PER_COMMIT: usize = 1000;

/// What becomes of foreign objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    /// People must claim to go on after a restore. The bucket may have the only copy of what the backup lacks.
    KeepsRecords,
    LosesRecords,
}

impl Claim {
    /// Before the upgrade is finalised, nothing could note which objects must stay.
    pub fn gives_up(self, image: &MetadataImage) -> bool {
        self == Self::LosesRecords || !image.verifies_drops()
    }
}

/// A claim that a person has made in this keeper's term.
pub(super) struct Claimed {
    claim: Claim,
    /// The objects outside the chains that its report has counted.
    reported: BTreeMap<TopicIdPartition, Doubted>,
}

impl Claimed {
    /// A term can last for months. Nobody has agreed to lose an object that becomes foreign later, as in a rebuild.
    pub fn gives_up(&self, image: &MetadataImage, name: &SegmentName) -> bool {
        self.has_reported(name) && self.claim.gives_up(image)
    }

    pub fn has_reported(&self, name: &SegmentName) -> bool {
        self.reported.get(&name.id).is_some_and(|one| one.has(name.number, name.leader_epoch))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClaimReport {
    pub claimed: bool,
    /// Before the claim.
    pub standing: Standing,
    pub generation: u64,
    pub deletes_after_seconds: u64,
    #[serde(flatten)]
    pub rest: Rest,
    /// Archives of which the bucket has no segment.
    pub lost_archive_count: usize,
    /// The first of them, with their offsets.
    pub lost_archives: Vec<String>,
    /// Partitions with objects whose records this cluster may never have had.
    #[serde(default)]
    pub at_risk_count: usize,
    /// The first of them.
    #[serde(default)]
    pub at_risk: Vec<AtRisk>,
    #[serde(skip)]
    doubted: BTreeMap<TopicIdPartition, Doubted>,
}

/// The objects of one partition whose records this cluster may never have had.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AtRisk {
    /// `None` if the metadata does not know the topic.
    pub topic: Option<String>,
    pub topic_id: String,
    pub partition: i32,
    /// Whether the metadata has such a partition. It may have been added again since a restore.
    pub exists: bool,
    /// Where the objects are in the bucket.
    pub folder: String,
    pub objects: u64,
    pub bytes: u64,
    /// If not, the claim gives them up, at once or when the cluster uploads their offsets.
    #[serde(default)]
    pub is_kept: bool,
}

/// Known topics come first.
fn first_at_risk(image: &MetadataImage, claim: Claim, amounts: &BTreeMap<TopicIdPartition, Amount>) -> Vec<AtRisk> {
    let mut amounts = Vec::from_iter(amounts);
    amounts.sort_by_key(|(id, _)| image.topic_name(&id.topic_id).is_none());

    let described = amounts.into_iter().take(MAX_SHOWN).map(|(id, amount)| AtRisk {
        topic: image.topic_name(&id.topic_id).map(ToString::to_string),
        topic_id: uuid_text(id.topic_id),
        partition: id.partition,
        exists: image.partition(id).is_some(),
        folder: segment::folder(*id),
        objects: amount.objects,
        bytes: amount.bytes,
        is_kept: !claim.gives_up(image),
    });
    described.collect()
}

fn next_generation(bases: &Bases) -> u64 {
    bases.listed.iter().map(|base| base.generation).fold(bases.generation(), u64::max).saturating_add(1)
}

impl Keeper {
    /// Only for the quorum's leader.
    pub async fn claim(&self) -> Result<ClaimReport, KeeperError> {
        let claim = Claim::KeepsRecords;
        self.claim_as_previewed(claim, self.preview_claim(claim).await?).await
    }

    pub(super) async fn claim_as_previewed(
        &self,
        claim: Claim,
        report: ClaimReport,
    ) -> Result<ClaimReport, KeeperError> {
        match claim {
            Claim::KeepsRecords => self.note_doubted(&report.doubted).await?,
            Claim::LosesRecords => self.forget_doubted().await?,
        }

        let _turn = self.turn.lock().await;
        let bases = self.list_bases().await?;
        let generation = next_generation(&bases);
        let (base, owner) = self.put_base(&bases, generation).await?;
        // Before the commit, which may take effect although it fails.
        {
            let mut term = self.term.lock();
            (term.deletes_from, term.swept_at) = (Some(Instant::now() + self.grace()), None);
        }
        let changes = [OwnerChange::Confirmed { base, is_first: true }, OwnerChange::Found(Standing::Own)];
        let records = Vec::from(changes.map(Record::OwnerChanged));
        self.decide(&owner, |_| Some(Decision { records, reply: () })).await?;
        self.term.lock().claimed = Some(Arc::new(Claimed { claim, reported: report.doubted.clone() }));
        warn!(
            generation,
            unneeded_objects = report.rest.unneeded_objects,
            lost_archives = report.lost_archive_count,
            "claimed the bucket: the segments that this cluster does not need will be deleted"
        );
        for AtRisk { topic, topic_id, partition, objects, .. } in report.at_risk.iter().filter(|one| !one.is_kept) {
            warn!(
                topic = topic.as_deref(),
                topic_id,
                partition,
                objects,
                "the claim gives up objects whose records this cluster may lack. Until they are deleted, `ottla bucket salvage` can copy them"
            );
        }
        Ok(ClaimReport { claimed: true, generation, ..report })
    }

    async fn note_doubted(&self, doubted: &BTreeMap<TopicIdPartition, Doubted>) -> Result<(), KeeperError> {
        // 0.2.0 does not know these notes.
        if !self.cluster.image().verifies_drops() {
            return Ok(());
        }

        for some in Vec::from_iter(doubted.clone()).chunks(NOTES_PER_COMMIT).map(<[_]>::to_vec) {
            let note = move |image: &MetadataImage| {
                let records = some.iter().filter_map(|(id, doubted)| doubted_numbers::add(image, *id, doubted));
                Decision { records: records.collect(), reply: () }
            };
            self.cluster.propose(note).await?;
        }
        Ok(())
    }

    async fn forget_doubted(&self) -> Result<(), KeeperError> {
        let forget = |image: &MetadataImage| {
            let records: Vec<Record> = doubted_numbers::forget(image, None).take(NOTES_PER_COMMIT).collect();
            Decision { reply: records.len(), records }
        };
        while self.cluster.propose(forget).await? == NOTES_PER_COMMIT {}
        Ok(())
    }

    pub(super) async fn preview_claim(&self, claim: Claim) -> Result<ClaimReport, KeeperError> {
        let bases = self.current_bases().await?;
        let (before, generation) = (self.cluster.image(), next_generation(&bases));
        let Survey { rest, present, at_risk, doubted } = self.survey(generation, Some(claim)).await?;
        let image = self.cluster.image();
        // The list may lack what was committed after it began.
        let is_lost = |id: &TopicIdPartition, archive: &Archive| {
            let is_same = before.archive(id).is_some_and(|before| before.number == archive.number);
            is_same && archive.chain.is_some() && !present.contains(id)
        };
        let lost: Vec<_> = image.archives().filter(|(id, archive)| is_lost(id, archive)).collect();
        let described = lost.iter().take(MAX_SHOWN).map(|(id, archive)| {
            let topic = image.topic_name(&id.topic_id).map_or("", |name| &**name);
            format!("{topic}-{}, offsets {} to {}", id.partition, archive.start_offset, archive.end_offset() - 1)
        });
        Ok(ClaimReport {
            claimed: false,
            standing: bases.standing,
            generation,
            deletes_after_seconds: self.grace().as_secs(),
            rest,
            lost_archive_count: lost.len(),
            lost_archives: described.collect(),
            at_risk_count: at_risk.len(),
            at_risk: first_at_risk(&image, claim, &at_risk),
            doubted,
        })
    }
}
