//! Disks lose records: archived ones, all of one machine, and so many that the archive has more than any replica.

use super::super::divergence::{replica, roles, until};
use super::clients::{batch_of, marker_of};
use super::*;
use crate::archive::delete_records;
use crate::cluster::ConfigResource;
use crate::cluster::metadata::record::Record;
use crate::protocol::batch_builder::BatchBuilder;
use crate::sim::memory_store::Fault;
use crate::store::{LogStore, RunInfo};

impl History {
    pub(super) fn empty(&mut self, id: BrokerId) {
        self.world.note(format!("{id} gets new disks"));
        self.world.machines.lock().get_mut(&id).expect("a machine").empty(&mut self.world.random);
    }

    /// A repair cuts archived records out of one machine's logs, and no other disk has them.
    pub(super) async fn repair_archived(&mut self) {
        let id = self.world.in_any_order()[0];
        self.world.stop(id).await;
        for (.., replica) in self.world.hosted() {
            while replica.evict_below(i64::MAX).await.is_err() {
                sleep(Duration::from_secs(1)).await;
            }
        }
        self.cut_out(id, |run, archive_end| run.base_offset < archive_end).await;
        self.world.heal().await;
        self.check_replicas().await;
    }

    /// A repair removes the last run of each log that is chosen. The second argument is the archive's end.
    pub(super) async fn cut_out(&mut self, id: BrokerId, is_chosen: fn(&RunInfo, i64) -> bool) {
        let disks = self.world.machines.lock()[&id].disks();
        for disk in disks {
            for row in disk.partitions().expect("rows") {
                let (runs, archive) =
                    (now(disk.list_runs(row.local_id, 0, usize::MAX)).expect("runs"), self.archive(row.id.partition));
                if let Some(run) = runs.iter().rfind(|run| is_chosen(run, archive.end_offset())) {
                    self.world.note(format!("{id} lacks a file of partition {}: {run:?}", row.id.partition));
                    disk.spoil(row.local_id, run.base_offset, Fault::MissingFile);
                }
            }
        }
        self.world.repair(id).await;
    }

    /// Its replicas copy only the tails, and still know all producers.
    pub(super) async fn empty_one_machine(&mut self) {
        let id = self.world.in_any_order()[0];
        self.world.stop(id).await;
        self.empty(id);
        let ends: Vec<i64> = (0..PARTITIONS).map(|number| self.archive(number).end_offset()).collect();
        self.world.processes.lock().values().for_each(|process| process.sent_from.lock().clear());
        self.world.heal().await;
        for process in self.world.processes.lock().values().filter(|_| self.remote.policy != Policy::Compacted) {
            for (number, offset) in process.sent_from.lock().iter() {
                assert!(*offset >= ends[*number as usize], "{id} has copied {number}/{offset}, below {ends:?}");
            }
        }
        self.check_replicas().await;
        let mut known = BTreeMap::new();
        for (id, number, replica) in self.world.hosted().into_iter().filter(|_| self.remote.policy == Policy::Kept) {
            let producers = replica.log().producers().expect("producers").into_iter();
            let own: BTreeMap<_, _> =
                producers.map(|(id, one)| (id, (one.producer_epoch, one.last_sequence()))).collect();
            assert_eq!(known.entry(number).or_insert_with(|| own.clone()), &own, "producers of {number} on {id}");
        }
    }

    /// One machine falls behind, and all others lose their disks, or their newest records in a power failure. The tails
    /// are lost, but the archive wins.
    pub(super) async fn lose_tails(&mut self) {
        self.allow_unclean_elections().await;
        self.world.heal().await;
        let mut synced: BTreeMap<_, _> =
            self.world.machines.lock().iter().map(|(id, one)| (*id, one.copy_of_running())).collect();
        let survivor = self.image().partition(&self.id(0)).expect("a partition").leader;
        self.world.note(format!("{survivor} is cut off"));
        self.world.quorum.isolate(survivor);
        let own_batches = [0, 3, 100][self.world.random.below(3) as usize];
        self.diverge(survivor, own_batches);
        // A process that lives on loses its lease, and may take the producers' batches until then.
        match self.world.random.below(4) {
            0 => {}
            1 => self.world.quorum.wires.process(survivor).stand_still(),
            _ => self.world.kill(survivor).await,
        }
        self.clients.start(&mut self.world.random);
        self.grow(20).await;
        self.clients.kill();
        let mut lost = self.world.in_any_order();
        if !self.world.random.once_in(4) {
            lost.retain(|id| *id != survivor);
        }
        for id in lost {
            self.world.kill(id).await;
            if self.world.random.once_in(2) {
                self.empty(id);
            } else {
                self.world.note(format!("{id} loses its newest records"));
                self.world.machines.lock().extend(synced.remove_entry(&id));
            }
        }
        self.forget_tails();
        self.world.heal().await;
        self.clients.start(&mut self.world.random);
        self.grow(20).await;
        self.calm_down().await;
        self.check_rest().await;
    }

    async fn allow_unclean_elections(&mut self) {
        self.decide(|_| {
            let (key, value) = ("unclean.leader.election.enable".into(), Some("true".into()));
            Some(Record::ConfigChanged { resource: ConfigResource::topic(TOPIC), key, value })
        })
        .await;
    }

    /// The only broker starts again, on these disks.
    async fn restart_alone(&mut self, machine: Machine) {
        self.world.kill(1).await;
        self.world.machines.lock().insert(1, machine);
        self.forget_tails();
        self.start_alone().await;
    }

    pub(super) async fn start_alone(&mut self) {
        self.world.start(1).await;
        self.wait(async |history| {
            let serves = history.world.processes.lock()[&1].serves_clients.load(Ordering::Relaxed);
            (!serves).then(|| "the broker does not register".to_owned())
        })
        .await;
    }

    fn forget_tails(&mut self) {
        self.audit();
        for number in 0..PARTITIONS {
            self.clients.ledger(number).forget_from(self.archive(number).end_offset());
        }
        self.world.seen.lock().is_unclean = true;
    }

    /// A leader takes batches that no other replica gets.
    fn diverge(&self, id: BrokerId, batches: usize) {
        self.world.note(format!("{id} takes {batches} batches alone"));
        for (_, number, replica) in self.world.hosted().into_iter().filter(|(host, ..)| *host == id) {
            for _ in 0..batches {
                let (records, info) = batch_of(BatchBuilder::default(), self.clients.value(false));
                let bytes = records.len();
                if let Ok((appended, _)) =
                    replica.append(records, &[info], AppendOrigin::Client, Acks::Leader, -1, None)
                {
                    self.clients.ledger(number).appended(appended.base_offset, bytes);
                }
            }
        }
    }
}

/// Nobody else can lead, or has a copy. A power failure takes records that were archived before they were synced.
#[tokio::test(start_paused = true)]
async fn a_single_broker_goes_on_after_its_archives() {
    for seed in 0..3 {
        let mut history = History::of_one_node(seed, Remote::new(seed)).await;
        history.clients.start(&mut history.world.random);
        for _ in 0..4 {
            history.grow(20).await;
            history.world.kill(1).await;
            history.world.start(1).await;
        }
        history.finish_clients().await;
        history.check_rest().await;
        if history.remote.policy != Policy::Compacted {
            history.world.kill(1).await;
            history.cut_out(1, |run, archive_end| run.last_offset < archive_end).await;
            history.start_alone().await;
            history.check_replicas().await;
        }

        let synced = history.world.machines.lock()[&1].copy_of_running();
        history.clients.start(&mut history.world.random);
        history.grow(60).await;
        history.clients.kill();
        history.restart_alone(synced).await;
        history.clients.start(&mut history.world.random);
        history.grow(60).await;
        history.finish_clients().await;
        history.check_rest().await;
        history.check_use();
        history.world.kill(1).await;
    }
}

/// The log has all archived records, but lacks the markers behind them.
#[tokio::test(start_paused = true)]
async fn lost_markers_are_written_as_the_archive_says() {
    for seed in 0..3 {
        let mut history = History::of_one_node(seed, Remote::new(seed)).await;
        let clients = Arc::clone(&history.clients);
        let value = |producer_id: i64| clients.value(producer_id == 1);
        let batch =
            |id, sequence| batch_of(BatchBuilder::default().producer(id, 0, sequence).transactional(true), value(id));
        for number in 0..16 {
            clients.send_to_each(batch(i64::from(number % 2), number / 2 * 2)).await;
        }
        let without_markers = history.world.machines.lock()[&1].copy_of_running();
        // A third transaction stays open, and keeps the markers out of the archive.
        for next in [batch(2, 0), marker_of(0, 0, value(0)), marker_of(1, 0, value(1))] {
            clients.send_to_each(next).await;
        }
        history
            .wait(async |history| {
                (0..PARTITIONS).any(|number| history.archive(number).chain.is_none()).then(|| "no archive".to_owned())
            })
            .await;
        history.restart_alone(without_markers).await;
        history.check_replicas().await;
        history.world.kill(1).await;
    }
}

/// The new leader has not committed the records up to the partition's start, so its own log still starts earlier.
#[tokio::test(start_paused = true)]
async fn empty_replicas_follow_a_leader_that_has_missed_the_deletion_of_the_whole_archive() {
    let mut history = History::new(0).await;
    history.allow_unclean_elections().await;
    history.clients.start(&mut history.world.random);
    history.grow(20).await;
    history.calm_down().await;

    let [survivor, others @ ..] = roles(&history.world);
    history.world.quorum.isolate(survivor);
    history.diverge(survivor, 100);
    history.world.kill(survivor).await;
    history.clients.start(&mut history.world.random);
    history.grow(20).await;
    history.clients.kill();

    let leader = roles(&history.world)[0];
    let (cluster, partition) = (history.world.quorum.node(leader), replica(&history.world, leader));
    let start_offset = partition.high_watermark();
    delete_records(&cluster, &partition, start_offset).await.expect("deleted");
    until(|| history.archive(0).chain.is_none()).await;
    drop((cluster, partition));

    for id in others {
        history.world.kill(id).await;
        history.empty(id);
    }
    history.world.seen.lock().is_unclean = true;
    history.world.heal().await;
    assert_eq!(others.map(|id| replica(&history.world, id).start_offset()), [start_offset; 2]);
}
