//! The bases in the bucket: their names and bytes, and what a list of them means.

use bytes::{BufMut, Bytes};
use futures_util::TryStreamExt;
use std::cmp::Reverse;
use std::sync::Arc;
use uuid::Uuid;

use super::{Keeper, KeeperError};
use crate::bucket::segment::{SEGMENTS, SegmentName};
use crate::bucket::{Bucket, BucketError};
use crate::cluster::metadata::owner::{BaseName, Owner, OwnerChange, Standing};
use crate::cluster::metadata::record::Record;
use crate::cluster::{ClusterError, Decision, MetadataImage};
use crate::types::crc::crc32c;

const BASES: &str = "bases/";
const MAGIC: &[u8] = b"OTTLA\0B";

/// Of this version, only the name counts. A later one can hold what a restore needs.
const VERSION: u8 = 1;

pub(super) const FIRST_GENERATION: u64 = 1;

/// A PUT that arrives after so many other keepers looks like that of a copy, which errs on the safe side.
const REMEMBERED_WRITERS: usize = 64;

pub(super) fn key(base: &BaseName) -> String {
    format!("{BASES}{:010}/{:020}-{}", base.generation, base.round, base.writer.simple())
}

fn parse(text: &str) -> Option<BaseName> {
    let (generation, rest) = text.strip_prefix(BASES)?.split_once('/')?;
    let (round, writer) = rest.split_once('-')?;
    let base =
        BaseName { generation: generation.parse().ok()?, round: round.parse().ok()?, writer: writer.parse().ok()? };
    (key(&base) == text).then_some(base)
}

pub(super) async fn list(bucket: &Bucket) -> Result<Vec<BaseName>, BucketError> {
    let listed = bucket.objects().list(BASES).await?;
    Ok(listed.iter().filter_map(|object| parse(&object.key)).collect())
}

/// Magic word, version, cluster id, CRC-32C.
fn content(cluster_id: &str) -> Bytes {
    let mut bytes = [MAGIC, &[VERSION], cluster_id.as_bytes()].concat();
    let checksum = crc32c(&bytes);
    bytes.put_u32(checksum);
    bytes.into()
}

fn has_segments(image: &MetadataImage) -> bool {
    image.archives().any(|(_, archive)| archive.chain.is_some())
}

/// A list of the bases, with the metadata from before it.
pub(super) struct Bases {
    pub owner: Owner,
    pub listed: Vec<BaseName>,
    pub standing: Standing,
}

impl Bases {
    fn new(owner: Owner, listed: Vec<BaseName>, has_segments: bool) -> Self {
        let others = listed.iter().filter(|base| !owner.knows(base)).map(|base| base.generation).max();
        let standing = match (owner.confirmed, others) {
            (Some(own), Some(others)) if others > own.generation => Standing::Ousted,
            (Some(own), _) if listed.contains(&own) && others == Some(own.generation) => Standing::Shared,
            (Some(own), _) if listed.contains(&own) && owner.is_restored => Standing::Restored,
            (Some(own), _) if listed.contains(&own) => Standing::Own,
            (_, Some(_)) => Standing::Foreign,
            (_, None) if has_segments => Standing::Missing,
            (_, None) => Standing::Own,
        };
        Self { owner, listed, standing }
    }

    pub fn has_own(&self) -> bool {
        self.owner.confirmed.is_some_and(|own| self.listed.contains(&own))
    }

    pub fn generation(&self) -> u64 {
        self.owner.confirmed.map_or(FIRST_GENERATION, |own| own.generation)
    }

    /// The keys of bases that can never be the confirmed one again.
    pub fn outdated(&self) -> Vec<String> {
        let Some(own) = self.owner.confirmed else { return Vec::new() };
        let is_outdated = |base: &&BaseName| match self.owner.knows(base) {
            true => base.round < own.round,
            false => base.generation < own.generation,
        };
        self.listed.iter().filter(is_outdated).map(key).collect()
    }

    fn writers_to_forget(&self) -> Vec<Uuid> {
        let mut writers: Vec<_> = self.owner.writers.iter().collect();
        writers.sort_by_key(|(_, round)| Reverse(**round));
        let old = writers.into_iter().skip(REMEMBERED_WRITERS).map(|(writer, _)| *writer);
        old.filter(|writer| self.listed.iter().all(|base| base.writer != *writer)).collect()
    }
}

impl Keeper {
    /// The caller holds `self.turn`, or the list could show a base that the metadata did not know yet.
    pub(super) async fn list_bases(&self) -> Result<Bases, KeeperError> {
        let image = self.cluster.image();
        let listed = list(&self.bucket).await?;
        let mut bases = Bases::new(image.owner().clone(), listed, has_segments(&image));
        // Segments without a base are not ours to delete: somebody may be copying a bucket here.
        if bases.standing == Standing::Own && !bases.has_own() && self.finds_segment().await? {
            bases.standing = Standing::Foreign;
        }
        Ok(bases)
    }

    async fn finds_segment(&self) -> Result<bool, KeeperError> {
        let mut objects = self.bucket.objects().scan(SEGMENTS);
        while let Some(object) = objects.try_next().await? {
            if SegmentName::parse(&object.key).is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Commits the standing. Returns an image with all that the quorum had committed when this was called. A keeper
    /// that was deposed gets an error instead.
    pub(super) async fn commit_standing(&self, bases: &Bases) -> Result<Arc<MetadataImage>, KeeperError> {
        let found = Record::OwnerChanged(OwnerChange::Found(bases.standing));
        self.decide(&bases.owner, |_| Some(Decision { records: vec![found], reply: () })).await?;
        Ok(self.cluster.image())
    }

    /// Announces a base and writes it. Returns it with the metadata that knows it.
    pub(super) async fn put_base(&self, bases: &Bases, generation: u64) -> Result<(BaseName, Owner), KeeperError> {
        let (writer, forgotten) = (self.cluster.incarnation_id(), bases.writers_to_forget());
        let announce = move |image: &MetadataImage| {
            let base = BaseName { generation, round: image.offset() + 1, writer };
            let forgotten = forgotten.into_iter().filter(|old| *old != writer).map(OwnerChange::WriterForgotten);
            let changes: Vec<_> = [OwnerChange::Announced(base)].into_iter().chain(forgotten).collect();
            let mut owner = image.owner().clone();
            changes.iter().for_each(|change| owner.apply(change));
            Some(Decision { records: changes.into_iter().map(Record::OwnerChanged).collect(), reply: (base, owner) })
        };
        let (base, owner) = self.decide(&bases.owner, announce).await?;
        let content = content(self.cluster.image().cluster_id());
        self.bucket.objects().put(&key(&base), vec![content]).await?;
        Ok((base, owner))
    }

    /// Writes the next base of this generation, and commits it with the standing.
    pub(super) async fn renew_base(&self, bases: &Bases) -> Result<(), KeeperError> {
        let (base, owner) = self.put_base(bases, bases.generation()).await?;
        let is_first = !bases.has_own();
        let changes = [OwnerChange::Confirmed { base, is_first }, OwnerChange::Found(bases.standing)];
        let records = changes.map(Record::OwnerChanged).into();
        // A broker with the former URL may have committed a segment since the list.
        self.decide(&owner, move |image| (!is_first || !has_segments(image)).then_some(Decision { records, reply: () }))
            .await
    }

    /// Decides, unless another keeper has acted since `expected`.
    pub(super) async fn decide<T: Send + 'static>(
        &self,
        expected: &Owner,
        decide: impl FnOnce(&MetadataImage) -> Option<Decision<T>> + Send + 'static,
    ) -> Result<T, KeeperError> {
        let expected = expected.clone();
        let proposal = self.cluster.propose_at(move |image| match decide(image) {
            Some(Decision { records, reply }) if *image.owner() == expected => Decision { records, reply: Some(reply) },
            _ => Decision::unchanged(None),
        });
        let (reply, offset) = proposal.await?;
        self.cluster.wait_applied(offset).await;
        Ok(reply.ok_or(ClusterError::Superseded)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn base(generation: u64, round: i64, writer: u128) -> BaseName {
        BaseName { generation, round, writer: Uuid::from_u128(writer) }
    }

    /// Writer 1 has confirmed round 20 of generation 2, and announced round 30.
    fn owner() -> Owner {
        Owner { confirmed: Some(base(2, 20, 1)), writers: [(Uuid::from_u128(1), 30)].into(), ..Owner::default() }
    }

    #[test]
    fn only_the_exact_name_is_a_base() {
        let name = key(&base(2, 20, 1));
        assert_eq!(name, "bases/0000000002/00000000000000000020-00000000000000000000000000000001");
        assert_eq!(parse(&name), Some(base(2, 20, 1)));
        for other in [format!("{name}#1"), name.replacen("/0", "/", 1), "bases/.DS_Store".to_owned()] {
            assert_eq!(parse(&other), None, "{other}");
        }
    }

    #[test]
    fn the_list_tells_whose_bucket_it_is() {
        let own = base(2, 20, 1);
        for (listed, standing, why) in [
            (vec![own, base(2, 3, 1), base(2, 30, 1)], Standing::Own, "late PUTs"),
            (vec![own, base(1, 99, 2)], Standing::Own, "we have claimed it"),
            (vec![own, base(2, 5, 2)], Standing::Shared, "a copy"),
            (vec![own, base(2, 31, 1)], Standing::Shared, "we are a backup"),
            (vec![base(2, 31, 1)], Standing::Foreign, "we are an old backup"),
            (vec![base(1, 1, 2)], Standing::Foreign, "the URL of another cluster"),
            (vec![own, base(3, 1, 2)], Standing::Ousted, "their claim"),
            (vec![base(2, 3, 1)], Standing::Missing, "an old copy of the bucket"),
            (vec![], Standing::Missing, "an empty bucket"),
        ] {
            assert_eq!(Bases::new(owner(), listed, true).standing, standing, "{why}");
        }
        assert_eq!(Bases::new(owner(), vec![], false).standing, Standing::Own, "there was nothing to lose");
        assert_eq!(Bases::new(Owner::default(), vec![own], false).standing, Standing::Foreign);
    }

    #[test]
    fn a_base_that_may_still_be_confirmed_stays() {
        let listed = vec![base(1, 99, 2), base(2, 3, 1), base(2, 20, 1), base(2, 30, 1)];
        assert_eq!(Bases::new(owner(), listed.clone(), true).outdated(), [key(&listed[0]), key(&listed[1])]);
    }

    #[test]
    fn an_old_writer_is_forgotten_when_its_bases_are_gone() {
        let writers = (0..REMEMBERED_WRITERS + 2).map(|at| (Uuid::from_u128(at as u128), at as i64)).collect();
        let bases = Bases::new(Owner { writers, ..Owner::default() }, vec![base(1, 0, 0)], false);
        assert_eq!(bases.writers_to_forget(), [Uuid::from_u128(1)]);
    }
}
