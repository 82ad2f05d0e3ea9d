//! Histories in which no leader fails: brokers are stopped and started, followers hang, and people elect. Then even the
//! writes with `acks=1` must stay. `HANDOVER_SEEDS` sets the number of histories.

use super::*;
use crate::cluster::decide::elections::{Election, elect};
use crate::cluster::decide::log_ends::LogEnds;

const STEPS: usize = 20;

/// Longer than a stop waits, and shorter than a session.
const LONGEST_HANG_MS: u64 = 6500;

const SETTLES_WITHIN: Duration = Duration::from_secs(3);
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Writes to partition 0 wherever a process takes it.
async fn write_with_acks_1(producer: Producer) {
    for value in 1.. {
        sleep(Duration::from_millis(30)).await;
        let processes: Vec<_> = producer.processes.lock().values().cloned().collect();

        for process in processes.iter().filter(|process| !process.life.stands_still()) {
            let write = async {
                let partition = process.replicas.hosted(producer.topic_id, 0).ok()?;
                let batch = build(&plain(&[value]));
                let info = BatchInfo::new(0, &BatchView::parse(&batch).expect("batch").header, None);
                let (appended, wait) =
                    partition.append(batch, &[info], AppendOrigin::Client, Acks::Leader, -1, None).ok()?;
                wait.done().await.ok()?;
                partition.until_confirmed(&appended).await.ok()?;
                Some(appended.base_offset)
            };

            if let Ok(Some(offset)) = timeout(WRITE_TIMEOUT, process.life.run(write)).await {
                let seen = &mut *producer.seen.lock();
                let other = seen.acknowledged.insert((0, offset), value);
                assert_eq!(other, None, "two records are acknowledged at {offset}: {:#?}", seen.events);
            }
        }
    }
}

impl World {
    fn runs(&self, id: BrokerId) -> bool {
        self.processes.lock().contains_key(&id)
    }

    /// Its voter goes on, as if the controllers had machines of their own.
    async fn stop_broker(&mut self, id: BrokerId) {
        if self.runs(id) {
            self.stop(id).await;
            self.quorum.up(id).await;
        }
    }

    async fn start_broker(&mut self, id: BrokerId) {
        if !self.runs(id) {
            self.quorum.down(id).await;
            self.start(id).await;
        }
    }

    /// One at a time, so that the quorum keeps its majority.
    fn hang_follower(&mut self, id: BrokerId) {
        let processes = self.processes.lock().clone();
        let is_follower = divergence::roles(self)[0] != id;
        let all_run = processes.values().all(|process| !process.life.stands_still());
        let Some(process) = processes.get(&id).filter(|_| is_follower && all_run) else { return };

        let hang = Duration::from_millis(self.random.below(LONGEST_HANG_MS));
        self.note(format!("{id} stands still for {hang:?}"));
        let life = process.life.clone();
        life.stand_still();
        tokio::spawn(async move {
            sleep(hang).await;
            life.go_on();
        });
    }

    /// With their voters, so the last one has no quorum.
    async fn restart_all(&mut self) {
        for id in BROKERS {
            self.start_broker(id).await;
        }
        sleep(Duration::from_millis(LONGEST_HANG_MS) + SETTLES_WITHIN).await;

        for id in self.in_any_order() {
            self.stop(id).await;
            sleep(Duration::from_millis(self.random.below(1000))).await;
        }
        for id in self.in_any_order() {
            self.start(id).await;
            sleep(Duration::from_millis(self.random.below(4000))).await;
        }
    }

    async fn elect_preferred(&self) {
        self.note("a person elects the preferred leaders".to_owned());
        let decide = |image: &MetadataImage| elect(image, Election::Preferred, None, &LogEnds::default());
        let election = async { self.quorum.leader().await.propose_draining(decide).await };
        // It may wait for a follower that hangs.
        let _ = timeout(Duration::from_secs(3), election).await;
    }
}

async fn run(seed: u64) {
    let mut world = World::new(seed).await;
    world.heal().await;
    let producer = Producer {
        processes: Arc::clone(&world.processes),
        seen: Arc::clone(&world.seen),
        began: world.began,
        topic_id: world.topic_id,
    };
    let writer = tokio::spawn(write_with_acks_1(producer));

    for _ in 0..STEPS {
        sleep(Duration::from_millis(100 + world.random.below(1000))).await;
        world.check();
        let id = world.in_any_order()[0];
        match world.random.below(8) {
            0..2 => world.stop_broker(id).await,
            2..5 => world.start_broker(id).await,
            5..7 => world.hang_follower(id),
            _ => world.elect_preferred().await,
        }
    }

    world.restart_all().await;

    writer.abort();
    assert!(writer.await.is_err_and(|error| error.is_cancelled()), "the writer has found an error");
    world.heal().await;
    world.check_acknowledged();
    assert!(!world.seen.lock().acknowledged.is_empty());

    for id in BROKERS {
        world.kill(id).await;
    }
}

fn holds(seed: u64) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| runtime.expect("runtime").block_on(run(seed)))).is_ok()
}

#[test]
fn planned_handovers_keep_the_writes_with_acks_1() {
    let seeds = std::env::var("HANDOVER_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(60);
    let failed: Vec<u64> = (0..seeds).filter(|seed| !holds(*seed)).collect();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

#[test]
fn a_stop_that_hands_over_to_a_lagging_replica_is_found() {
    let shows = |seed: u64| !OldBug::LaggingSuccessor.put_back(|| holds(seed)) && holds(seed);
    assert!((0..60).any(shows));
}
