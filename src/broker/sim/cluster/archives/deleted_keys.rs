//! A mended log has taken a deleted value from the bucket. Then the bucket changes, before the tombstone has followed.

use super::super::divergence::{SETTLED, check_all_have, compact_replica, replica, roles, until, write};
use super::*;
use crate::bucket::Objects;
use crate::protocol::batch_builder::BatchBuilder;
use crate::sim::memory_store::Fault;
use crate::types::limits::RUN_TARGET_BYTES;

struct Mending {
    history: History,
    mended: BrokerId,
    tombstone_offset: i64,
}

/// Whether a record has a neighbour in its batch. Only without one does its removal leave a gap in the offsets.
#[derive(Clone, Copy)]
enum Batch {
    Shared,
    Own,
}

/// Writes the key "gone" and another one, far from later records. Returns the offset of "gone".
async fn write_apart(world: &World, value: Option<&[u8]>, neighbour: &str, batch: Batch) -> i64 {
    let mut builder = BatchBuilder::default();
    builder.add(1, Some(b"gone"), value, &[]);
    match batch {
        Batch::Shared => {
            builder.add(1, Some(neighbour.as_bytes()), Some(b"stays"), &[]);
        }
        Batch::Own => write(world, neighbour, Some("stays")).await,
    }
    let batch = builder.build().expect("a batch");
    let info = BatchInfo::new(0, &BatchView::parse(&batch).expect("a batch").header, None);

    let leader = replica(world, roles(world)[0]);
    let offset = leader.log().end_offset();
    let (_, wait) = leader.append(batch, &[info], AppendOrigin::Client, Acks::All, -1, None).expect("appended");
    wait.done().await.expect("acknowledged");

    for number in 0..12 {
        write(world, &format!("{offset}-{number}"), Some(&"x".repeat(RUN_TARGET_BYTES / 4))).await;
    }
    offset
}

impl Mending {
    /// Returns when one replica has the value, and cannot reach the bucket any more.
    async fn begin(of_tombstone: Batch) -> Self {
        let remote = Remote::compacted(1);
        let mut history = History::of(World { remote: Some(remote), ..World::switched_off(1) }.switch_on().await);
        let world = &mut history.world;
        world.heal().await;
        let value_offset = write_apart(world, Some(b"old"), "first", Batch::Shared).await;
        let tombstone_offset = write_apart(world, None, "second", of_tombstone).await;
        sleep(SETTLED).await;
        for id in BROKERS {
            compact_replica(&replica(world, id)).await;
        }

        let [leader, other, mended] = roles(world);
        world.stop(mended).await;
        world.quorum.up(mended).await;
        for id in [other, leader] {
            world.stop(id).await;
            world.quorum.up(id).await;
        }
        world.quorum.down(mended).await;
        world.start(mended).await;
        sleep(SETTLED).await;

        let stored = world.stored(mended, 0).expect("a replica");
        stored.disk.spoil(stored.local_id, value_offset, Fault::BadSector);
        let damaged = replica(world, mended);
        let patch = damaged.log().begin_patch(value_offset..value_offset + 1, 1).await.expect("a patch");
        damaged.read_failed(&patch.damage.expect("damage"));
        until(|| damaged.damage().follows_archive).await;
        history.remote.ways[&mended].set_faults(Faults::OUTAGE);

        for id in [leader, other] {
            world.quorum.down(id).await;
            world.start(id).await;
        }
        sleep(SETTLED).await;
        Self { history, mended, tombstone_offset }
    }

    /// Returns the object's key and contents.
    fn lose_tombstone(&mut self) -> (String, bytes::Bytes) {
        let mut objects = self.history.objects_of(0).into_iter();
        let (key, _) = objects.find(|(_, offsets)| offsets.contains(&self.tombstone_offset)).expect("an object");
        let contents = self.history.remote.objects.remove(&key).expect("an object");
        (key, contents)
    }

    async fn end_outage(&self) {
        self.history.remote.set_faults(delays(10));
        sleep(SETTLED).await;
    }
}

fn check(of_tombstone: Batch, meanwhile: impl AsyncFn(&mut Mending)) {
    let run = async || {
        let mut mending = Mending::begin(of_tombstone).await;
        meanwhile(&mut mending).await;
        mending.end_outage().await;

        let world = &mut mending.history.world;
        check_all_have(world, "gone", None).await;
        for key in ["first", "second"] {
            check_all_have(world, key, Some("stays")).await;
        }
        assert_eq!(replica(world, mending.mended).checked_end(0..1), 1, "readers wait for good");
    };
    assert_eq!(finding_in(1, run()), None);

    let found = OldBug::ArchiveTakenForStable.put_back(|| finding_in(1, run()));
    assert!(found.as_ref().is_some_and(|what| what.contains("replicas differ: gone")), "with the old bug: {found:?}");
}

#[test]
fn a_tombstone_within_a_batch_follows_its_value_after_an_outage() {
    check(Batch::Shared, async |_| {});
}

#[test]
fn a_mending_waits_for_the_lost_object_with_its_tombstone() {
    check(Batch::Own, async |mending| {
        let (key, contents) = mending.lose_tombstone();
        mending.end_outage().await;
        mending.history.remote.objects.put(&key, vec![contents]).await.expect("stored");
    });
}

#[test]
fn a_deleted_value_goes_if_the_chain_is_replaced_during_a_mending() {
    for restarts in [false, true] {
        check(Batch::Own, async |mending| {
            mending.lose_tombstone();
            let history = &mut mending.history;
            let number = history.archive(0).number;
            replica(&history.world, roles(&history.world)[0]).suspect(mending.tombstone_offset);
            until(|| history.archive(0).chain.is_some_and(|chain| chain.first_number >= number)).await;

            if restarts {
                history.world.stop(mending.mended).await;
                history.world.start(mending.mended).await;
            }
        });
    }
}
