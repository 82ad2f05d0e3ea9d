//! When the schema ids jump, because a voter's disk may have gone back.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::time::sleep;

use super::quorum_world::Quorum;
use crate::cluster::MetadataImage;
use crate::cluster::decide::{brokers, features};
use crate::cluster::metadata::format::{FEATURE, NEWEST_VERSION};
use crate::cluster::metadata::lineage::Position;
use crate::cluster::metadata::record::BrokerState;
use crate::cluster::metadata::schema_clock::SchemaClock;
use crate::cluster::metadata::schema_ids::SchemaIds;
use crate::types::time::Clock;

const SETTLED: Duration = Duration::from_secs(20);

async fn next_id(quorum: &Quorum) -> i32 {
    sleep(SETTLED).await;
    SchemaIds::of(&*quorum.agree().await).next("", 0).unwrap().id
}

/// It moves only when it is set. The number is the time since the earliest possible one.
#[derive(Default)]
struct SetClock(AtomicI64);

impl Clock for SetClock {
    fn wall_ms(&self) -> i64 {
        SchemaClock::EARLIEST.start_ms + self.0.load(Ordering::SeqCst)
    }

    fn lead_over_monotonic_ms(&self) -> i64 {
        self.wall_ms()
    }
}

async fn new_cluster() -> Quorum {
    cluster_with(Arc::default()).await
}

async fn cluster_with(clock: Arc<SetClock>) -> Quorum {
    let mut quorum = Quorum::new(3, 1);
    quorum.clock = clock;
    quorum.has_unproven_disks = true;
    for node in 1..=3 {
        quorum.up(node).await;
    }

    quorum.register_brokers(&*quorum.leader().await).await;
    assert_eq!(next_id(&quorum).await, 1);
    quorum
}

#[tokio::test(start_paused = true)]
async fn a_quorum_that_keeps_running_needs_no_proven_disk() {
    let quorum = new_cluster().await;
    for node in [1, 2, 3, 1, 2, 3] {
        quorum.down(node).await;
        sleep(SETTLED).await;
        quorum.up(node).await;
        assert_eq!(next_id(&quorum).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn one_unproven_voter_in_an_election_is_enough_even_after_another_restart() {
    for unproven in [None, Some(1), Some(2)] {
        let mut quorum = new_cluster().await;
        for node in 1..=3 {
            quorum.down(node).await;
        }
        if let Some(node) = unproven {
            quorum.up(node).await;
            quorum.down(node).await;
        }

        quorum.has_unproven_disks = false;
        quorum.up(1).await;
        quorum.up(2).await;
        assert_eq!(next_id(&quorum).await > 1, unproven.is_some(), "{unproven:?}");
        assert_eq!(quorum.agree().await.next_producer_id() > 0, unproven.is_some(), "producer ids jump too");
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_set_forward_voids_the_id_that_was_chosen_before() {
    let clock = Arc::new(SetClock::default());
    let quorum = cluster_with(clock.clone()).await;

    for (time_ms, jumps) in [(1000, false), (60_000, true), (60_000, false), (30_000, false)] {
        let chosen = SchemaIds::of(&*quorum.agree().await).next("", 0).unwrap();
        clock.0.store(time_ms, Ordering::SeqCst);
        quorum.leader().await.use_schema_ids(vec![chosen.clone()]).await.unwrap();

        assert_eq!(SchemaIds::of(&*quorum.agree().await).is_outdated(&chosen), jumps, "{time_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn ids_go_on_after_a_restart_with_the_right_time() {
    let clock = Arc::new(SetClock::default());
    let mut quorum = cluster_with(clock.clone()).await;

    for (time_ms, is_wrong) in [(-1000, true), (1000, false)] {
        for node in 1..=3 {
            quorum.down(node).await;
        }
        clock.0.store(time_ms, Ordering::SeqCst);
        quorum.has_unproven_disks = is_wrong;
        for node in 1..=3 {
            quorum.up(node).await;
        }

        sleep(SETTLED).await;
        quorum.leader().await.use_schema_ids(Vec::new()).await.unwrap();
        assert_eq!(SchemaIds::of(&*quorum.agree().await).next("", 0).is_none(), is_wrong);
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_set_forward_begins_another_history() {
    let clock = Arc::new(SetClock::default());
    let mut quorum = Quorum::new(1, 1);
    quorum.clock = clock.clone();
    quorum.features.insert(FEATURE.into(), NEWEST_VERSION.into());
    quorum.up(1).await;
    let broker = BrokerState { features: features::supported(), ..crate::cluster::tests::broker(101) };
    quorum.leader().await.propose(move |image| brokers::register_own(image, &broker)).await.unwrap().unwrap();

    let snapshot = Position::of(&*quorum.agree().await).unwrap();
    let forgotten = Position { offset: snapshot.offset + 1, ..snapshot };

    clock.0.store(60_000, Ordering::SeqCst);
    quorum.leader().await.use_schema_ids(Vec::new()).await.unwrap();
    let image = quorum.agree().await;
    assert!(image.offset() >= forgotten.offset);
    assert!(snapshot.is_within(&image) && !forgotten.is_within(&image));
}

/// Each call has the same process and the same clock, as a machine that resumes from one snapshot.
async fn history_with(broker_ids: [i32; 3]) -> Vec<Arc<MetadataImage>> {
    let mut quorum = Quorum::new(1, 1);
    quorum.clock = Arc::new(SetClock::default());
    quorum.incarnation_id = Some(uuid::Uuid::from_u128(1));
    quorum.features.insert(FEATURE.into(), NEWEST_VERSION.into());
    quorum.up(1).await;

    let mut images = Vec::new();
    for id in broker_ids {
        let incarnation_id = uuid::Uuid::from_u128(2);
        let broker =
            BrokerState { incarnation_id, features: features::supported(), ..crate::cluster::tests::broker(id) };
        quorum.leader().await.propose(move |image| brokers::register_own(image, &broker)).await.unwrap().unwrap();
        images.push(quorum.agree().await);
    }
    quorum.down(1).await;
    images
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_goes_back_with_its_memory_and_clock_begins_another_history() {
    let forgotten = history_with([101, 102, 104]).await;
    let resumed = history_with([101, 103, 104]).await;
    assert_eq!(forgotten[2].offset(), resumed[2].offset());

    let is_known = |image: &Arc<MetadataImage>| Position::of(image).unwrap().is_within(&resumed[2]);
    assert_eq!(forgotten.iter().map(is_known).collect::<Vec<_>>(), [true, false, false]);
    assert!(resumed.iter().all(is_known));
}
