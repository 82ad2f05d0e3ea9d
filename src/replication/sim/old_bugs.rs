//! Bugs that Ottla or others once had. A test puts each of them back, and expects that the simulated cluster fails.

use std::cell::Cell;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldBug {
    /// After an unclean election, leaders never told the quorum that they had recovered.
    NeverRecovers,
    /// A log directory that says nothing of its last run, because it is new, counted as one that lacks nothing.
    EmptyIsWhole,
    /// A copied machine fetched in the name of the original, and leaders counted on what only the copy had.
    CopiesCount,
    /// After a power failure of all machines, the last leader led, even if another replica had more on its disk.
    LastLeaderLeads,
    /// Records with the same offset and leader epoch counted as equal, even after a machine had gone back in time.
    EpochsProveEquality,
    /// Compaction removed the first batch of a leader epoch, so a copy of the log did not know where the epoch began.
    LateEpochStarts,
    /// Compaction removed tombstones and markers that an offline replica did not have.
    EarlyTombstoneRemoval,
    /// A replica from an old backup kept records whose tombstones the others had removed since.
    MissedTombstones,
    /// After an unclean election, the leader forgot the hole of a repair, although offline replicas had the records.
    ForgottenHoles,
    /// Readers skipped the hole of a repair while a replica that had the records did not answer.
    SkippedHoles,
    /// A mended replica keeps records without their commit marker, which the others have compacted away.
    PurgedCommitMarker,
    /// A mended replica kept values whose tombstones were damaged there, and removed everywhere else.
    DeletedValuesStay,
    /// A mended replica dropped a value before it had copied the record that replaced it.
    DroppedBeforeSuccessor,
    /// A mended replica kept a deleted value if the others had both the value and its tombstone.
    ComparedOnlyValues,
    /// A refill took a deleted value from a replica whose tombstone was damaged, and kept it.
    UncomparedRefill,
    /// A replica took deleted values from one that had gone back, because its metadata still had that one in the ISR.
    /// It includes the next one, which would hide most of its harm.
    IsrIsUpToDate,
    /// A mended log took aborted records for committed ones, because their transaction was still open at the source.
    OpenIsCommitted,
    /// A mended log took deleted values from a replica that had gone back, because their batches had tombstones too.
    ValuesBesideTombstones,
    /// After `ottla.recovery.wait.ms`, a short log was elected although a damaged one that went further was there.
    OverdueBesideLongerLog,
    /// A follower that had dropped committed records stayed in the ISR, and could be elected.
    TruncatedInIsr,
    /// A replica lacked the values that it had compacted in favour of records which an unclean election then lost.
    CompactedBeforeRewind,
    /// Between two truncations, a follower had transactions open whose records only its leader had.
    TruncatedInRounds,
    /// A batch that came after the end of its transaction was taken, and opened one that nobody ended (KAFKA-14884).
    LateBatches,
    /// A marker that was sent again was refused, so its transaction was never complete (KAFKA-19999).
    RefusedRepetitions,
    /// The end of a transaction came late, and ended the producer's next one.
    LateEnds,
    /// Markers that were still to be written were forgotten, so their transaction was never complete (as in KAFKA-16352).
    ForgottenMarkers,
    /// Transaction coordinators and partitions relied on each other's logs, although one had lost its end.
    LogsNeverCompared,
    /// A transactional id's next record ended the doubt about its lost ones.
    ForgottenDoubt,
    /// Records on both the disk and the bucket counted twice for `retention.bytes` (as in KAFKA-20732).
    SizeCountedTwice,
    /// A segment did not name the aborted transactions whose markers came after it (as in Redpanda's issue 7819).
    AbortedAtTheSeam,
    /// An object was deleted between its upload and its commit, because no metadata named it (SlateDB's RFC 29).
    DeletedBeforeCommit,
    /// A replica evicted records because they had been uploaded once, although their object was lost.
    EvictedUnseen,
    /// A returning or new replica started at the archive's end, although only disks had some earlier records.
    SkippedUnseen,
    /// When a topic left the bucket, the leader's local start became the log start of all replicas.
    StartFromOneDisk,
    /// A replica gave damaged records up, although the bucket had them.
    MendedWithoutBucket,
    /// A log that had taken values from the archive counted on their tombstones, whatever became of the bucket.
    ArchiveTakenForStable,
    /// The garbage collector deleted objects that the metadata did not name, although no other object had their records.
    OrphansDeleted,
    /// A reassignment removed replicas, although nobody had read the copies that stayed.
    RemovedUnverified,
    /// A leader that stopped left its partition to a replica that lacked its newest `acks=1` writes.
    LaggingSuccessor,
}

thread_local!(static PRESENT: Cell<Option<OldBug>> = const { Cell::new(None) });

impl OldBug {
    /// Whether it is back in this test.
    pub fn is_back(self) -> bool {
        PRESENT.get() == Some(self)
    }

    /// It is back for all tasks of this thread meanwhile.
    pub async fn put_back_during<T>(self, work: impl Future<Output = T>) -> T {
        let before = PRESENT.replace(Some(self));
        let result = work.await;
        PRESENT.set(before);
        result
    }

    pub fn put_back<T>(self, run: impl FnOnce() -> T) -> T {
        PRESENT.set(Some(self));
        let result = run();
        PRESENT.set(None);
        result
    }
}
