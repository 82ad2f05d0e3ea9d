//! Objects that have their size, but other bytes. Only a download finds them.

use super::last_copies::LARGEST;
use super::*;
use crate::cluster::metadata::format::{FEATURE, VERIFIED_DROPS_SINCE};
use crate::cluster::metadata::record::Record;

const DAMAGED_OBJECTS: usize = 12;
const RETENTION_CHECK: Duration = Duration::from_secs(300);

/// The largest disk has all records. The others have evicted most of them.
async fn with_objects() -> History {
    let remote = Remote { policy: Policy::Kept, loses_objects: true, ..Remote::new(1) };
    let mut history = History::of(World { remote: Some(remote), ..World::switched_off(1) }.switch_on().await);
    history.produce(300).await;
    history.calm_down().await;
    // The last uploads and evictions.
    sleep(Duration::from_secs(10)).await;
    history
}

/// A partition that the largest disk follows, and its replica there.
fn follower(history: &History) -> (i32, Arc<Partition>) {
    let mut hosted = history.world.hosted().into_iter();
    let found = hosted.find(|(id, _, replica)| *id == LARGEST && replica.leadership().leader != LARGEST);
    found.map(|(_, number, replica)| (number, replica)).expect("a follower")
}

async fn stop_all(mut history: History) {
    for id in BROKERS {
        history.world.kill(id).await;
    }
}

async fn replace_many(is_found_by_leader: bool) {
    let mut history = with_objects().await;
    let (number, _) = follower(&history);
    if is_found_by_leader {
        history.world.reassign_to(&[LARGEST]).await;
    }
    for (key, _) in &history.objects_of(number)[..DAMAGED_OBJECTS] {
        history.remote.objects.damage(key);
    }

    let before = history.archive(number).number;
    history.empty_largest_disk().await;
    let rebuilds = history.archive(number).number - before;
    assert!(rebuilds <= 2, "{DAMAGED_OBJECTS} objects have needed {rebuilds} rebuilds");

    history.audit_archive(number).await;
    stop_all(history).await;
}

#[test]
fn one_rebuild_replaces_many_damaged_objects() {
    let findings = [true, false].map(|is_found_by_leader| finding_in(1, replace_many(is_found_by_leader)));
    assert_eq!(findings, [None, None]);
}

/// Why a follower cannot count on its leader's download.
#[derive(Clone, Copy, Debug)]
enum Leader {
    MayRunOldVersion,
    DoesNotAnswer,
}

async fn evict_as_follower(leader: Leader) {
    let mut history = with_objects().await;
    let (number, replica) = follower(&history);
    match leader {
        Leader::MayRunOldVersion => {
            let level = (VERIFIED_DROPS_SINCE - 1).into();
            history.decide(move |_| Some(Record::FeatureLevelChanged { name: FEATURE.into(), level })).await;
            sleep(Duration::from_secs(1)).await;
        }
        Leader::DoesNotAnswer => {
            history.world.quorum.isolate(LARGEST);
            for _ in 0..2 {
                tokio::time::advance(RETENTION_CHECK).await;
                sleep(Duration::from_secs(15)).await;
            }
        }
    }

    let (key, offsets) = history.objects_of(number).remove(1);
    history.remote.objects.damage_range(&key, 40..41);
    replica.evict_below(offsets.end).await.expect("an answer");
    assert_eq!(replica.log().start_offset(), offsets.start, "it must keep only the last copy");
    stop_all(history).await;
}

#[test]
fn a_follower_downloads_an_object_if_it_cannot_count_on_its_leader() {
    let findings = [Leader::MayRunOldVersion, Leader::DoesNotAnswer].map(|one| finding_in(1, evict_as_follower(one)));
    assert_eq!(findings, [None, None]);
}
