//! Chooses how a consumer's or a follower's runs come out of a record file. The reader collects the [`Facts`], and does
//! what [`choose`] says.
//!
//! The newest runs need no choice: they are in memory. Other readers take [`Way::ReadAhead`], or see [`super::once`].

use super::shape::Shape;

/// A read is **dense** if it wants at least an eighth of its span. Then the whole span is read, because the neighbours
/// will want the rest soon. An eighth, so that it works for eight partitions that share a file evenly.
pub(super) const DENSE_SHARE: u64 = 8;
/// The same for a load, if readers have wanted most of the last files.
const DENSE_SHARE_AMONG_NEIGHBOURS: u64 = 64;
/// A read that wants less than this share of its span is never a scan: the memory would not hold all its neighbours.
const THIN_SHARE: u64 = 256;
/// `sendfile` sends longer runs of a dense read more cheaply than a scan, because it copies nothing.
const SHORT_RUN_BYTES: u64 = 32 * 1024;
/// To read a gap of up to this length costs a device less than a second request.
pub(super) const JOINED_GAP_BYTES: u64 = 64 * 1024;

/// How runs come out of their file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// From chunks in the memory for scans. With `goes_on`, missing chunks are read, and the next ones after the
    /// answer. Without it, the read only uses what other scans have left.
    Scan { goes_on: bool },
    /// The whole span is loaded into the page cache at once, and the next one after the answer.
    Load,
    /// Run by run through the page cache, after hints to the kernel. This always works.
    ReadAhead,
}

/// What the way of a read depends on.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub shape: Shape,
    /// `None` while scans pause, and after a scan of these runs has failed.
    pub scans: Option<ScanFacts>,
    /// Whether the memory for scans has the whole span already.
    pub is_in_scan_memory: bool,
    /// False for the file that is being written: the system would read zeros ahead of the writer, and keep them. Also
    /// false after a load has failed.
    pub may_load: bool,
    /// Whether readers have wanted most of the last files.
    pub neighbours_follow: bool,
}

/// What scans can do now.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScanFacts {
    pub chunk_bytes: u64,
    pub most_chunks: u64,
    /// False for a while after readers have wanted little of many chunks.
    pub expect_neighbours: bool,
}

pub(super) fn choose(facts: &Facts) -> Way {
    let Facts { shape, scans, is_in_scan_memory, may_load, neighbours_follow } = facts;
    if let Some(scans) = scans {
        let goes_on = is_worth_a_scan(shape, scans);
        if goes_on || *is_in_scan_memory {
            return Way::Scan { goes_on };
        }
    }
    let share = if *neighbours_follow { DENSE_SHARE_AMONG_NEIGHBOURS } else { DENSE_SHARE };
    if *may_load && shape.bytes * share >= shape.span_bytes() { Way::Load } else { Way::ReadAhead }
}

/// Whether chunks should be read for these runs.
pub(super) fn is_worth_a_scan(shape: &Shape, scans: &ScanFacts) -> bool {
    let span_bytes = shape.span_bytes();
    // A short read says too little about the next ones to be worth a chunk. A long one leaves no room to read ahead.
    if span_bytes < scans.chunk_bytes / 4 || span_bytes >= scans.most_chunks / 2 * scans.chunk_bytes {
        return false;
    }
    if shape.bytes * DENSE_SHARE >= span_bytes {
        return shape.bytes < shape.runs * SHORT_RUN_BYTES;
    }
    // With short gaps, the page cache would read the whole span, too.
    let has_short_gaps = shape.runs * JOINED_GAP_BYTES >= span_bytes;
    has_short_gaps || (scans.expect_neighbours && shape.bytes * THIN_SHARE >= span_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;
    const SCANS: ScanFacts = ScanFacts { chunk_bytes: 2 * MIB, most_chunks: 64, expect_neighbours: true };

    fn read(partitions: u64, run_bytes: u64, span_bytes: u64) -> Facts {
        let shape = Shape::among(partitions, run_bytes, 0..span_bytes);
        Facts { shape, scans: Some(SCANS), is_in_scan_memory: false, may_load: true, neighbours_follow: false }
    }

    #[test]
    fn each_read_takes_its_way() {
        use Way::{Load, ReadAhead};
        const SCAN: Way = Way::Scan { goes_on: true };
        let of = |partitions, run_bytes| read(partitions, run_bytes, 16 * MIB);
        let alone = |facts| Facts { scans: Some(ScanFacts { expect_neighbours: false, ..SCANS }), ..facts };
        let paused = |facts| Facts { scans: None, ..facts };
        let followed = |facts| Facts { neighbours_follow: true, ..facts };
        let in_memory = |facts| Facts { is_in_scan_memory: true, ..facts };
        let table = [
            ("short runs", alone(of(1, 16_000)), SCAN),
            ("short runs of a few partitions", alone(of(6, 16_000)), SCAN),
            ("short gaps", alone(of(50, 1_000)), SCAN),
            ("long runs", of(1, SHORT_RUN_BYTES), Load),
            ("long runs of eight partitions", of(8, 100_000), Load),
            ("long runs in the newest file", Facts { may_load: false, ..of(1, 100_000) }, ReadAhead),
            ("long runs that a scan has read", in_memory(of(1, 100_000)), Way::Scan { goes_on: false }),
            ("many partitions", of(200, 1_000), SCAN),
            ("many partitions with long runs", of(100, 100_000), SCAN),
            ("one of many partitions", alone(of(16, 16_000)), ReadAhead),
            ("too many partitions", followed(of(1_000, 1_000)), ReadAhead),
            ("less than a quarter of a chunk", read(1, 1_000, MIB / 2 - 1), Load),
            ("a quarter of a chunk", read(1, 1_000, MIB / 2), SCAN),
            ("half of the memory", read(1, 1_000, 64 * MIB), Load),
            ("dense, without scans", paused(in_memory(of(8, 1_000))), Load),
            ("sparse, without scans", paused(of(9, 1_000)), ReadAhead),
            ("sparse among neighbours", paused(followed(of(64, 1_000))), Load),
            ("too sparse even so", paused(followed(of(65, 1_000))), ReadAhead),
        ];
        for (name, facts, way) in table {
            assert_eq!(choose(&facts), way, "{name}");
        }
    }
}
