//! A broker gets a partition back, and still has its former log. That log has evicted records which the bucket has given
//! up since. Only the largest disk has them.

use super::last_copies::{CLEANUP_POLICY, COPY_DISABLE, DELETE_ON_DISABLE, ENABLE, LARGEST};
use super::*;
use crate::cluster::Decision;
use crate::cluster::metadata::record::Record;

const FORMER: BrokerId = 3;

/// What the topic has done while the former replica was away.
#[derive(Clone, Copy, Debug)]
enum Meanwhile {
    LeftTheBucket,
    /// The bucket does not answer, so nothing is uploaded yet.
    LeftAndJoined,
    /// As if it had left and joined, and had stopped its uploads after the first ones.
    UploadedSome,
    BecameCompacted,
}

impl History {
    /// Nobody removes the strays of the other brokers.
    async fn with_former_log(staying: &[BrokerId], meanwhile: Meanwhile) -> Self {
        let remote = Remote { policy: Policy::Kept, loses_objects: true, ..Remote::new(1) };
        let mut history = Self::of(World { remote: Some(remote), ..World::switched_off(1) }.switch_on().await);
        history.produce(30).await;
        let first_uploads =
            |number| Record::ArchiveChanged { id: history.id(number), archive: history.archive(number) };
        let records: Vec<Record> = (0..PARTITIONS).map(first_uploads).collect();
        history.produce(120).await;
        history.calm_down().await;
        let former: Vec<_> = history.world.hosted().into_iter().filter(|(id, ..)| *id == FORMER).collect();
        history.world.reassign_to(staying).await;

        match meanwhile {
            Meanwhile::LeftTheBucket => history.leave_and_keep_records().await,
            Meanwhile::LeftAndJoined => {
                history.leave_and_keep_records().await;
                history.remote.set_faults(Faults::OUTAGE);
                history.configure(ENABLE, "true").await;
            }
            Meanwhile::UploadedSome => {
                history.configure(COPY_DISABLE, "true").await;
                sleep(Duration::from_secs(2)).await;
                let controller = history.world.quorum.leader().await;
                controller.propose(move |_| Decision { records, reply: () }).await.expect("a quorum");
            }
            Meanwhile::BecameCompacted => {
                history.configure(CLEANUP_POLICY, "compact").await;
                history.await_untiered().await;
            }
        }
        sleep(Duration::from_secs(5)).await;

        for number in 0..PARTITIONS {
            let tiered_end = history.archive(number).tiered().map_or(0, |chain| chain.end_offset());
            assert!(tiered_end < history.offsets_on(FORMER, number).start, "the former log lacks nothing");
            if !matches!(meanwhile, Meanwhile::BecameCompacted) {
                history.delete_objects_from(number, tiered_end);
            }
        }

        // The backfills are slower than a reassignment that does not wait for them.
        let delays: Vec<_> = former.iter().map(|(.., one)| one.log().keep_content().expect("it is idle")).collect();
        tokio::spawn(async move {
            sleep(Duration::from_secs(10)).await;
            drop(delays);
        });
        history
    }

    async fn leave_and_keep_records(&mut self) {
        self.configure(ENABLE, "false").await;
        self.configure(DELETE_ON_DISABLE, "true").await;
        self.await_untiered().await;
        self.configure(DELETE_ON_DISABLE, "false").await;
    }

    fn delete_objects_from(&mut self, number: i32, offset: i64) {
        for (key, _) in self.objects_of(number).into_iter().filter(|(_, offsets)| offsets.end > offset) {
            self.remote.objects.remove(&key);
        }
    }

    /// 0.2.0 does not store which offsets a log has evicted.
    async fn stop_as_last_release(&mut self) {
        self.world.stop(FORMER).await;
        self.world.delete_row(FORMER, b"evicted");
    }

    /// Each move must end by itself, and the last replicas must deliver all records.
    async fn move_through(mut self, moves: &[&[BrokerId]]) {
        for replicas in moves {
            self.world.reassign_to(replicas).await;
        }
        self.check_replicas().await;
        for id in BROKERS {
            self.world.kill(id).await;
        }
    }
}

#[test]
fn a_former_log_gets_its_evicted_records_back_before_it_replaces_their_last_copy() {
    use Meanwhile::{BecameCompacted, LeftAndJoined, LeftTheBucket, UploadedSome};
    let finding = |meanwhile| {
        let history = async { History::with_former_log(&[LARGEST], meanwhile).await.move_through(&[&[FORMER]]).await };
        Some((meanwhile, finding_in(1, history)?))
    };

    let found: Vec<_> =
        [LeftTheBucket, LeftAndJoined, UploadedSome, BecameCompacted].into_iter().filter_map(finding).collect();
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn a_former_log_that_is_in_sync_replaces_the_last_copy_without_an_upload() {
    let history = async {
        let history = History::with_former_log(&[LARGEST], Meanwhile::UploadedSome).await;
        history.move_through(&[&[LARGEST, FORMER], &[FORMER]]).await;
    };
    assert_eq!(finding_in(1, history), None);
}

#[test]
fn a_former_log_does_not_wait_for_the_dead_broker_that_it_replaces() {
    let history = async {
        let mut history = History::with_former_log(&[LARGEST, 1], Meanwhile::LeftAndJoined).await;
        history.world.stop(1).await;
        history.move_through(&[&[LARGEST, FORMER], &[FORMER]]).await;
    };
    assert_eq!(finding_in(1, history), None);
}

#[test]
fn a_former_log_of_the_last_release_does_not_take_its_local_start_for_the_log_start() {
    let history = async {
        let mut history = History::with_former_log(&[LARGEST], Meanwhile::LeftTheBucket).await;
        history.stop_as_last_release().await;
        history.world.begin_reassignment(&[FORMER]).await;
        history.world.start(FORMER).await;
        history.world.await_reassignment(&[FORMER]).await;
        history.move_through(&[]).await;
    };
    assert_eq!(finding_in(1, history), None);
}

#[test]
fn a_follower_with_a_log_of_the_last_release_gets_its_evicted_records_back() {
    let history = async {
        let mut history = History::with_former_log(&[LARGEST], Meanwhile::LeftTheBucket).await;
        history.stop_as_last_release().await;
        history.world.begin_reassignment(&[LARGEST, FORMER]).await;
        history.world.start(FORMER).await;
        sleep(Duration::from_secs(5)).await;
        history.move_through(&[&[FORMER]]).await;
    };
    assert_eq!(finding_in(1, history), None);
}
