//! Keeps a rebuild from mixing two uploads of a compacted log. One may have a value whose tombstone the other lacks.

use std::collections::BTreeSet;

use super::{Orphan, Orphans, Search, has_same_contents, overlaps, with_ancestors};
use crate::bucket::segment::Segment;

impl Search<'_> {
    /// A compacted log is uploaded anew before it evicts. The objects of earlier chains are **outdated**: they may have
    /// values whose tombstones that upload lacks.
    pub(super) fn refuse_outdated(&self, orphans: &[Orphan], found: &mut Orphans) {
        let Some(&latest) = found.usable.iter().max_by_key(|one| (one.number, one.end_offset)) else { return };
        let latest_chain = with_ancestors(orphans, &[latest]);
        let members = orphans.iter().filter(|orphan| latest_chain.contains(&orphan.segment.random));
        let first_number = members.clone().map(|orphan| orphan.lowest_number).fold(latest.number, u64::min);

        let is_old_chain = self.chain.is_some_and(|chain| first_number <= chain.newest.segment.number);
        if !is_old_chain {
            found.refused.extend(found.usable.extract_if(.., |segment| segment.number < first_number));
            // If the latest is of an interrupted rebuild, it may not lead to the other objects of its chain.
            let usable: BTreeSet<u64> = found.usable.iter().map(|segment| segment.random).collect();
            let others = orphans.iter().filter(|orphan| usable.contains(&orphan.segment.random));
            let previous = others.chain(members).filter_map(|orphan| orphan.previous);
            found.awaited.extend(previous.filter(|one| !one.is_hole() && one.number >= first_number));
            found.ended_first_number = (self.chain.is_none() && first_number < self.number).then_some(first_number);
        } else if self.purged_end > latest.end_offset {
            // All of the later upload is lost. But a replica may have its records, or a part of it may return.
            found.refused.append(&mut found.usable);
        } else if let Some(gap_end) = self.last_gap_among_tombstones(&found.usable) {
            found.refused.extend(found.usable.extract_if(.., |segment| segment.base_offset < gap_end));
        }
    }

    /// The end of the last offsets that these segments lack, of those where only the old chain had tombstones.
    fn last_gap_among_tombstones(&self, segments: &[Segment]) -> Option<i64> {
        let clean_end = self.chain?.whole?.clean_end;
        let mut offset = self.purged_end;
        while let Some(before) = segments.iter().find(|segment| segment.offsets().contains(&(offset - 1))) {
            offset = before.base_offset;
        }
        (offset > clean_end.max(self.offsets.start)).then_some(offset)
    }

    /// Outdated objects outlive the rebuild that has kept them out, and their numbers do not give them away any more. So
    /// an orphan replaces a segment of a tiered chain only if it has the same contents, or footers link it to that chain.
    pub(super) fn refuse_other_uploads(&self, orphans: &[Orphan], holes: &[Segment], found: &mut Orphans) {
        let Some(chain) = self.chain else { return };
        let mut named = [&self.inventory.intact[..], &found.awaited, &[chain.oldest]].concat();
        let mut linked = with_ancestors(orphans, &named);
        for orphan in orphans.iter().filter(|orphan| orphan.is_candidate()) {
            if linked.contains(&orphan.segment.random) || orphan.follows(&linked) {
                linked.insert(orphan.segment.random);
                linked.extend(&orphan.ancestors);
                linked.extend(orphan.original);
                named.extend(orphan.previous);
            }
        }

        let may_be_outdated = |orphan: &mut Segment| {
            // A hole that has outdated objects is reserved, and has its own guard.
            let replaces_segment =
                orphan.base_offset < chain.end_offset() && !holes.iter().any(|hole| overlaps(hole, &orphan.offsets()));
            replaces_segment
                && !linked.contains(&orphan.random)
                && !named.iter().any(|one| has_same_contents(one, orphan))
        };
        found.refused.extend(found.usable.extract_if(.., may_be_outdated));
        found.awaited.extend(named.into_iter().filter(|one| !one.is_hole()));
    }
}

#[cfg(test)]
mod tests {
    use arc_swap::ArcSwap;
    use std::sync::Arc;
    use uuid::Uuid;

    use super::*;
    use crate::archive::orphans::note_original;
    use crate::archive::recovery::epochs_of;
    use crate::bucket::Bucket;
    use crate::bucket::inventory::Inventory;
    use crate::bucket::segment::{Earlier, Footer, Link};
    use crate::cluster::metadata::archive::Chain;
    use crate::config::{BrokerConfig, Settings};
    use crate::sim::bucket::MemoryBucket;
    use crate::types::TopicIdPartition;

    const ID: TopicIdPartition = TopicIdPartition { topic_id: Uuid::from_u128(7), partition: 0 };

    /// Segments with the same offset have the same contents.
    fn segment(number: u64, offset: i64) -> Segment {
        let random = number * 100 + offset as u64;
        Segment { number, base_offset: offset, end_offset: offset + 1, random, footer_bytes: 1, ..Segment::default() }
    }

    fn list(segments: &[Segment]) -> Earlier {
        Orphans::default().earlier(segments)
    }

    /// Lets `refuse` judge these objects of a log that was compacted. They are sorted by offset.
    fn judge(
        chain: Option<Chain>,
        objects: Vec<(Segment, Earlier)>,
        refuse: impl Fn(&Search<'_>, &[Orphan], &mut Orphans),
    ) -> Orphans {
        let config = Arc::new(ArcSwap::from_pointee(BrokerConfig::new(Settings::default()).unwrap()));
        let bucket = Bucket::new(Arc::new(MemoryBucket::default()), "c".into(), config);
        let search = Search {
            bucket: &bucket,
            id: ID,
            chain,
            number: 9,
            rebuilt_number: 0,
            inventory: &Inventory::default(),
            offsets: 0..5,
            is_vouched_for: false,
            was_compacted: true,
            purged_end: 0,
        };

        let describe = |(segment, earlier): (Segment, Earlier)| {
            let footer = Footer {
                cluster_id: "c".into(),
                id: ID,
                blocks: vec![],
                aborted: vec![],
                epochs: vec![(0, 0)],
                producers: vec![],
                earlier,
            };
            search.judge_footer(segment, &footer, &[], &epochs_of(&footer))
        };
        let orphans: Vec<Orphan> = objects.into_iter().map(describe).collect();
        let mut found = Orphans { usable: orphans.iter().map(|one| one.segment).collect(), ..Orphans::default() };
        refuse(&search, &orphans, &mut found);
        found
    }

    #[test]
    fn a_copy_links_what_follows_its_original_but_not_what_follows_equal_contents() {
        let original = segment(3, 0);
        let kept = segment(5, 1);
        let outdated = Segment { bytes: 1, ..segment(1, 1) };
        let copy = segment(8, 0);
        let mut in_copy = list(&[]);
        note_original(&mut in_copy, &original, copy.number);

        let chain = Chain { oldest: copy, newest: Link { segment: segment(8, 4), previous: None }, ..Chain::default() };
        let objects = vec![(copy, in_copy), (outdated, list(&[segment(1, 0)])), (kept, list(&[original]))];
        let found = judge(Some(chain), objects, |search, all, found| search.refuse_other_uploads(all, &[], found));
        assert_eq!(found.usable, [copy, kept]);
        assert_eq!(found.refused, [outdated]);
    }

    #[test]
    fn a_hole_is_reserved_for_its_lost_object_after_an_interrupted_rebuild() {
        let [first, lost, last] = [0, 1, 2].map(|offset| segment(3, offset));
        let interrupted = Orphans { ended_first_number: Some(3), ..Orphans::default() };
        let objects = vec![
            (segment(9, 0), interrupted.earlier(&[])),
            (first, list(&[])),
            (segment(1, 1), list(&[segment(1, 0)])),
            (last, list(&[first, lost])),
        ];
        let found = judge(None, objects, |search, all, found| search.refuse_outdated(all, found));
        assert_eq!(found.reservation(&lost.offsets()), Some(lost.random));
    }
}
