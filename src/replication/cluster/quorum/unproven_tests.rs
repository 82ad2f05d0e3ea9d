//! When the schema ids jump, because a voter's disk may have gone back.

use std::time::Duration;
use tokio::time::sleep;

use super::quorum_world::Quorum;
use crate::cluster::metadata::schema_ids::SchemaIds;

const SETTLED: Duration = Duration::from_secs(20);

async fn next_id(quorum: &Quorum) -> i32 {
    sleep(SETTLED).await;
    SchemaIds::of(&*quorum.agree().await).next("", 0).unwrap().id
}

async fn new_cluster() -> Quorum {
    let mut quorum = Quorum::new(3, 1);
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
    }
}
