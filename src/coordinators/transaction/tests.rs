//! What happens when `__transaction_state` refuses the end of a transaction, or a log loses records.

use bytes::Bytes;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::state::Phase;
use super::survey::{Behind, Findings, Survey};
use super::*;
use crate::coordinator::log::AppendError;
use crate::coordinator::memory_log::{Fault, MemoryLog};
use crate::coordinator::records::CoordinatorRecord;
use crate::coordinator::runtime::{Shard, Turn};
use crate::types::SystemClock;

const HOUR: Duration = Duration::from_secs(3600);

/// A shard whose end markers the test writes.
pub(super) struct World {
    log: Arc<MemoryLog>,
    pub(super) runtime: Runtime<TransactionShard>,
    pub(super) endings: UnboundedReceiver<Ending>,
    id: Arc<str>,
}

impl World {
    pub(super) async fn new() -> Self {
        Self::with_surveys(Arc::default(), Box::new(drop)).await
    }

    async fn with_surveys(can_logs_diverge: Arc<AtomicBool>, survey: Box<dyn Fn(Survey) + Send + Sync>) -> Self {
        let log = MemoryLog::new(1, 2 << 20);
        let (sender, endings) = unbounded_channel();
        let around = Arc::new(Surroundings {
            image: Box::new(Arc::default),
            syncs_single_replica: true,
            feature_level: Box::new(|| 2),
            share_fate: Box::new(|_, _| false),
            write_markers: Box::new(move |ending| sender.send(ending).unwrap()),
            can_logs_diverge: Box::new(move || can_logs_diverge.load(Ordering::Relaxed)),
            survey,
            sweep_interval: HOUR,
            expiry_interval: HOUR,
            expiration_ms: i64::MAX,
            without_jumps: Box::new(|wall_ms, _| wall_ms),
            endings: AtomicU64::new(0),
            lost_records: Arc::default(),
            rewound: Arc::default(),
            restored_to: Box::new(|_| None),
        });
        let make = move |partition, epoch| TransactionShard::new(partition, epoch, Arc::clone(&around));
        let as_log: Arc<dyn CoordinatorLog> = Arc::<MemoryLog>::clone(&log);
        let runtime = Runtime::new(as_log, Arc::new(SystemClock), Compression::None, make);
        runtime.lead(0, 1);
        while runtime.submit(0, |_| {}).await.is_err() {
            sleep(Duration::from_millis(1)).await;
        }
        Self { log, runtime, endings, id: "shop".into() }
    }

    pub(super) async fn load_again(&self) {
        self.runtime.resign(0, None);
        self.runtime.lead(0, 2);
        while self.runtime.submit(0, |_| {}).await.is_err() {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Decides how a transaction ends.
    async fn end(&mut self) -> Ending {
        let id = Arc::clone(&self.id);
        let ended = self.runtime.decide(0, move |shard, effects| {
            let producer = shard.begin(&id, None, 60_000, Some(7), effects)?;
            let partitions = [("orders".into(), [0].into())].into();
            shard.add(&id, producer, &partitions, 2, effects)?;
            shard.end(&id, &End { producer, commit: true, version: 2 }, Some(8), effects)
        });
        ended.await.unwrap();
        self.endings.recv().await.unwrap()
    }

    async fn phase(&self) -> Phase {
        let id = Arc::clone(&self.id);
        let described = self.runtime.decide(0, move |shard, _| Ok::<_, ResponseError>(shard.describe(&id)));
        described.await.unwrap().unwrap().phase
    }
}

type Decide = fn(&mut TransactionShard, &Arc<str>, u64, &mut Effects<TransactionShard>) -> Result<(), ResponseError>;

const COMPLETE: Decide = |shard, id, number, effects| {
    shard.completed(id, number, Arc::default(), effects);
    Ok(())
};

fn too_few_replicas() -> Fault {
    Fault::Fail(AppendError::NotEnoughReplicas(String::new()))
}

#[tokio::test(start_paused = true)]
async fn markers_are_written_again_after_growing_pauses() {
    let mut world = World::new().await;
    let mut ending = world.end().await;
    let mut pauses = Vec::new();
    for _ in 0..12 {
        world.log.inject(0, too_few_replicas());
        let (began, id) = (Instant::now(), Arc::clone(&world.id));
        let completed = world.runtime.decide(0, move |shard, effects| COMPLETE(shard, &id, ending.number, effects));
        assert_eq!(completed.await, Err(ResponseError::CoordinatorNotAvailable));
        ending = world.endings.recv().await.unwrap();
        pauses.push(began.elapsed());
    }
    assert!(pauses.is_sorted() && pauses[0] < Duration::from_millis(10), "{pauses:?}");
    assert!(pauses[11] >= Duration::from_secs(1) && pauses[11] < Duration::from_millis(1010), "{pauses:?}");
    assert_eq!(decide_in_the_end(&world.runtime, &ending, COMPLETE).await, Some(()));
    assert_eq!(world.phase().await, Phase::Complete(true));
}

#[tokio::test(start_paused = true)]
async fn an_end_that_the_shard_refuses_is_decided_again() {
    let mut world = World::new().await;
    let ending = world.end().await;
    world.log.inject(0, too_few_replicas());
    let confirmed =
        decide_in_the_end(&world.runtime, &ending, |shard, id, number, effects| shard.confirm(id, number, effects));
    assert_eq!(confirmed.await, Some(true));

    // More records than a shard lets wait for its log.
    world.log.inject(0, Fault::Slow(Duration::from_secs(5)));
    let fill = |turn: Turn<'_, TransactionShard>| {
        let Turn::Run(_, effects) = turn else { panic!("refused") };
        for _ in 0..20 {
            effects.append(CoordinatorRecord { key: Bytes::from_static(b"?"), value: Some(vec![0; 1 << 20].into()) });
            effects.cut();
        }
    };
    world.runtime.submit(0, fill).await.unwrap();
    let refused = world.runtime.decide(0, |_, _| Ok::<_, ResponseError>(())).await;
    assert_eq!(refused, Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(decide_in_the_end(&world.runtime, &ending, COMPLETE).await, Some(()));
    assert_eq!(world.phase().await, Phase::Complete(true));
}

#[tokio::test(start_paused = true)]
async fn an_ending_is_left_to_the_next_coordinator() {
    let mut world = World::new().await;
    let ending = world.end().await;
    world.runtime.resign(0, None);
    assert_eq!(decide_in_the_end(&world.runtime, &ending, COMPLETE).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_next_coordinator_knows_which_earlier_epochs_were_committed() {
    let mut world = World::new().await;
    // They write with the epochs 0, 2 and 4.
    for _ in 0..3 {
        let ending = world.end().await;
        decide_in_the_end(&world.runtime, &ending, COMPLETE).await.unwrap();
    }
    world.load_again().await;

    let committed = world.runtime.decide(0, |shard, _| {
        let epochs =
            (-1..7).filter(|epoch| shard.is_committed("shop", Producer { id: 7, epoch: *epoch }) == Some(true));
        Ok::<Vec<i16>, ResponseError>(epochs.collect())
    });
    assert_eq!(committed.await, Ok(vec![0, 2, 4]));
}

/// A second repair can remove all records since the first. A fixed step would then lead to an epoch that is in use.
#[tokio::test(start_paused = true)]
async fn a_producer_id_is_not_used_again_after_a_repair() {
    let mut world = World::new().await;
    let ending = world.end().await;
    decide_in_the_end(&world.runtime, &ending, COMPLETE).await.unwrap();
    world.load_again().await;

    let begin = |shard: &mut TransactionShard, effects: &mut Effects<TransactionShard>| {
        shard.lost_records(100);
        shard.settled_records(100);
        Ok::<_, ResponseError>(shard.begin(&"shop".into(), None, 60_000, Some(8), effects).ok())
    };
    assert_eq!(world.runtime.decide(0, begin).await, Ok(None));
    let ending = world.endings.recv().await.unwrap();
    decide_in_the_end(&world.runtime, &ending, COMPLETE).await.unwrap();
    assert_eq!(world.runtime.decide(0, begin).await, Ok(Some(Producer { id: 8, epoch: 0 })));
}

#[tokio::test(start_paused = true)]
async fn a_producer_is_fenced_if_the_records_after_its_last_decision_are_lost() {
    let mut world = World::new().await;
    world.end().await;
    world.load_again().await;
    let lost = world.runtime.decide(0, |shard, _| {
        shard.lost_records(i64::MAX);
        Ok::<_, ResponseError>(())
    });
    lost.await.unwrap();

    for commit in [true, false] {
        let ending = tokio::time::timeout(HOUR, world.endings.recv()).await.expect("not fenced").unwrap();
        assert_eq!(ending.commit, commit);
        decide_in_the_end(&world.runtime, &ending, COMPLETE).await.unwrap();
    }
    assert_eq!(world.phase().await, Phase::Complete(false));

    // Lost commits may have given it any of these epochs.
    for epoch in 1..5 {
        let verified = world.runtime.decide(0, move |shard, _| shard.verify("shop", Producer { id: 7, epoch }));
        assert!(matches!(verified.await, Err(Delay::Error(ResponseError::ProducerFenced))));
    }
}

#[tokio::test(start_paused = true)]
async fn the_partitions_are_asked_about_the_next_producer_id_of_an_exhausted_one() {
    let (can_logs_diverge, (sender, mut surveys)) = (Arc::new(AtomicBool::new(false)), unbounded_channel());
    let begin_survey = Box::new(move |survey| drop(sender.send(survey)));
    let mut world = World::with_surveys(Arc::clone(&can_logs_diverge), begin_survey).await;
    // Uses the epochs 0 to 32,765.
    for _ in 0..43 {
        let id = Arc::clone(&world.id);
        let begun = world.runtime.decide(0, move |shard, effects| {
            (0..762).try_for_each(|_| shard.begin(&id, None, 60_000, Some(7), effects).map(drop))
        });
        begun.await.unwrap();
    }
    assert_eq!(world.end().await.transaction.next_producer_id, 8);

    can_logs_diverge.store(true, Ordering::Relaxed);
    world.load_again().await;
    let survey = surveys.recv().await.unwrap();
    let (id, loaded) = survey.loaded[&8].clone();
    let findings = Findings { behind: [(id, Behind { loaded, is_committed: None })].into(), ..Findings::default() };
    world.runtime.decide(0, move |shard, effects| shard.surveyed(&survey.is_ours, findings, effects)).await.unwrap();
    let ending = world.endings.recv().await.unwrap();
    decide_in_the_end(&world.runtime, &ending, COMPLETE).await.unwrap();

    let id = Arc::clone(&world.id);
    let described = world.runtime.decide(0, move |shard, _| Ok::<_, ResponseError>(shard.describe(&id)));
    assert_eq!(described.await.unwrap().unwrap().producer.epoch, i16::MAX, "its epochs could be given out again");
}
