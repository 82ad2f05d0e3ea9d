//! Values of the index: a version byte, then variable-length integers. Unknown bytes are an error, never a guess.

pub(crate) mod pack;
mod segment;

use uuid::Uuid;

use crate::types::TopicIdPartition;
use crate::{LocalId, RunInfo};

/// Stored bytes that this version cannot read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{what} in the index: {bytes}{advice}")]
pub(crate) struct Malformed {
    what: &'static str,
    bytes: String,
    advice: &'static str,
}

impl Malformed {
    pub(crate) fn key(bytes: &[u8]) -> Self {
        Malformed { what: "unknown key", bytes: hex(bytes), advice: "" }
    }

    pub(crate) fn value(what: &'static str, bytes: &[u8]) -> Self {
        Malformed { what, bytes: hex(bytes), advice: "" }
    }

    /// For a value of a version above `newest`.
    fn version(what: &'static str, bytes: &[u8], newest: u8) -> Self {
        let is_newer = bytes.first().is_some_and(|version| *version > newest);
        let advice = if is_newer { "; a newer version of ottla wrote it: run that version" } else { "" };
        Malformed { advice, ..Self::value(what, bytes) }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().take(80).map(|byte| format!("{byte:02x}")).collect()
}

/// The first byte of every value. A new format gets the next number. Old formats stay readable.
const VERSION: u8 = 1;
/// Run and partition rows with the largest timestamp so far. Rows of version 1 do not have it and are read as [`UNKNOWN_TIMESTAMP`].
const TIMED_VERSION: u8 = 2;
/// Run and partition rows without the sum of all bytes before a run. A partition's row has its size instead, because compaction makes runs smaller.
const SIZED_VERSION: u8 = 3;
/// Rows of record files with the file's length. Version 1 had the bytes of all runs ever written to the file.
const LENGTH_VERSION: u8 = 2;

/// For rows of old versions that have no largest timestamp. Larger than every timestamp, so that searches read such runs one by one.
pub(crate) const UNKNOWN_TIMESTAMP: i64 = i64::MAX;
/// The largest timestamp of a partition without runs. Smaller than every timestamp.
pub(crate) const NO_TIMESTAMP: i64 = i64::MIN;

/// Up to which position the index knows the record files. [`crate::recovery`] begins there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Position {
    pub file_id: u64,
    /// Where the next group begins in that file.
    pub position: u64,
    /// The sequence number of the next group.
    pub sequence: u64,
    /// The header checksum of the last group. The next group repeats it.
    pub group_crc: u32,
    /// This id and all above it are unused.
    pub next_local_id: u64,
}

/// A record file's row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FileValue {
    /// Same as in the file's header. The header is read only for files without a row. For a segment: its partition.
    pub salt: u64,
    /// Bytes of the runs that have an index row.
    pub live_bytes: u64,
    /// How much disk space the file takes. 0 for the file that is being written.
    pub length_bytes: u64,
}

/// A partition's offsets and counters. Small, so it is copied. Only the writer changes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PartitionValue {
    pub id: TopicIdPartition,
    pub log_start_offset: i64,
    pub log_end_offset: i64,
    /// Bytes of the partition's runs in the index. Dead runs count until their rows are removed.
    pub size_bytes: u64,
    /// No run below this offset has a row in the index.
    pub reaped_offset: i64,
    /// [`RunValue::max_timestamp_so_far_ms`] of the last run.
    pub max_timestamp_so_far_ms: i64,
}

impl PartitionValue {
    pub(crate) fn new(id: TopicIdPartition) -> Self {
        PartitionValue {
            id,
            log_start_offset: 0,
            log_end_offset: 0,
            size_bytes: 0,
            reaped_offset: 0,
            max_timestamp_so_far_ms: NO_TIMESTAMP,
        }
    }

    /// Checked after each applied group in debug builds.
    pub(crate) fn invariants(&self) {
        debug_assert!(0 <= self.log_start_offset && self.log_start_offset <= self.log_end_offset, "{self:?}");
        debug_assert!(self.reaped_offset <= self.log_end_offset, "{self:?}");
    }
}

/// Where a run is stored. Its key is the partition and the base offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RunValue {
    pub last_offset: i64,
    pub max_timestamp_ms: i64,
    pub file_id: u64,
    /// Position of its batches in that file.
    pub position: u64,
    /// Length of the batches.
    pub length_bytes: u32,
    /// Checksum of the batches, made by [`crate::format::record_file::Seed`]. For a run in a segment, see [`segment`].
    pub crc: u32,
    /// The largest timestamp of this run and all runs before it, even deleted ones. It never falls from run to run. So a binary search finds a timestamp even
    /// if the timestamps themselves are in any order.
    pub max_timestamp_so_far_ms: i64,
}

/// A run's base offset and its index row.
pub(crate) type Row = (i64, RunValue);

impl RunValue {
    pub(crate) fn info(&self, base_offset: i64) -> RunInfo {
        RunInfo {
            base_offset,
            last_offset: self.last_offset,
            max_timestamp_ms: self.max_timestamp_ms,
            length_bytes: u64::from(self.length_bytes),
        }
    }
}

fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Reads the fields of a value in order.
struct Reader<'a> {
    what: &'static str,
    whole: &'a [u8],
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn new(what: &'static str, whole: &'a [u8]) -> Result<Self, Malformed> {
        match whole.split_first() {
            Some((&VERSION, rest)) => Ok(Reader { what, whole, rest }),
            _ => Err(Malformed::version(what, whole, VERSION)),
        }
    }

    /// For values with several formats. Also returns the version, which is at most `newest`.
    fn versioned(what: &'static str, whole: &'a [u8], newest: u8) -> Result<(Self, u8), Malformed> {
        match whole.split_first() {
            Some((version, rest)) if (VERSION..=newest).contains(version) => {
                Ok((Reader { what, whole, rest }, *version))
            }
            _ => Err(Malformed::version(what, whole, newest)),
        }
    }

    fn signed(&mut self) -> Result<i64, Malformed> {
        let zigzag = self.varint()?;
        Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
    }

    fn error(&self) -> Malformed {
        Malformed::value(self.what, self.whole)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or_else(|| self.error())?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        self.take(N)?.try_into().map_err(|_| self.error())
    }

    #[inline]
    fn varint(&mut self) -> Result<u64, Malformed> {
        let mut number = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            let bits = u64::from(byte & 0x7F);
            if bits << shift >> shift != bits {
                break;
            }
            number |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(self.error())
    }

    fn offset(&mut self) -> Result<i64, Malformed> {
        i64::try_from(self.varint()?).map_err(|_| self.error())
    }

    fn finish<T>(self, value: T) -> Result<T, Malformed> {
        if self.rest.is_empty() { Ok(value) } else { Err(self.error()) }
    }
}

/// Zigzag encoding, for differences and timestamps (-1 means none).
fn put_signed(out: &mut Vec<u8>, number: i64) {
    put_varint(out, (number << 1 ^ number >> 63) as u64);
}

/// Stored offsets are never negative.
fn put_offset(out: &mut Vec<u8>, offset: i64) {
    put_varint(out, offset.max(0) as u64);
}

impl Position {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        for number in [self.file_id, self.position, self.sequence, u64::from(self.group_crc), self.next_local_id] {
            put_varint(&mut out, number);
        }
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("malformed position", bytes)?;
        let value = Position {
            file_id: reader.varint()?,
            position: reader.varint()?,
            sequence: reader.varint()?,
            group_crc: reader.varint()?.try_into().map_err(|_| reader.error())?,
            next_local_id: reader.varint()?,
        };
        reader.finish(value)
    }
}

impl FileValue {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![LENGTH_VERSION];
        put_varint(&mut out, self.salt);
        put_varint(&mut out, self.live_bytes);
        put_varint(&mut out, self.length_bytes);
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        // Version 1 had the bytes of all runs, which is slightly less than the length.
        let (mut reader, _) = Reader::versioned("malformed record file row", bytes, LENGTH_VERSION)?;
        let value = FileValue { salt: reader.varint()?, live_bytes: reader.varint()?, length_bytes: reader.varint()? };
        reader.finish(value)
    }
}

impl PartitionValue {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![SIZED_VERSION];
        out.extend_from_slice(self.id.topic_id.as_bytes());
        out.extend_from_slice(&self.id.partition.to_be_bytes());
        put_offset(&mut out, self.log_start_offset);
        put_offset(&mut out, self.log_end_offset);
        put_varint(&mut out, self.size_bytes);
        put_offset(&mut out, self.reaped_offset);
        put_signed(&mut out, self.max_timestamp_so_far_ms);
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (mut reader, version) = Reader::versioned("malformed partition row", bytes, SIZED_VERSION)?;
        let topic_id = Uuid::from_bytes(reader.array()?);
        let partition = i32::from_be_bytes(reader.array()?);
        let (log_start_offset, log_end_offset) = (reader.offset()?, reader.offset()?);
        let size_bytes = match version {
            SIZED_VERSION => reader.varint()?,
            _ => {
                let (bytes_start, bytes_end) = (reader.varint()?, reader.varint()?);
                bytes_end.saturating_sub(bytes_start)
            }
        };
        let value = PartitionValue {
            id: TopicIdPartition { topic_id, partition },
            log_start_offset,
            log_end_offset,
            size_bytes,
            reaped_offset: reader.offset()?,
            max_timestamp_so_far_ms: if version >= TIMED_VERSION { reader.signed()? } else { UNKNOWN_TIMESTAMP },
        };
        reader.finish(value)
    }
}

impl RunValue {
    /// Appends the encoded value to `out`.
    pub(crate) fn encode_to(&self, base_offset: i64, out: &mut Vec<u8>) {
        out.push(SIZED_VERSION);
        put_varint(out, self.last_offset.wrapping_sub(base_offset) as u64);
        put_signed(out, self.max_timestamp_ms);
        put_varint(out, self.file_id);
        put_varint(out, self.position);
        put_varint(out, u64::from(self.length_bytes));
        out.extend_from_slice(&self.crc.to_be_bytes());
        // This takes one byte if timestamps rise.
        put_varint(out, self.max_timestamp_so_far_ms.wrapping_sub(self.max_timestamp_ms) as u64);
    }

    pub(crate) fn decode(base_offset: i64, bytes: &[u8]) -> Result<Self, Malformed> {
        let (mut reader, version) = Reader::versioned("malformed run row", bytes, SIZED_VERSION)?;
        let last_offset = base_offset.checked_add(reader.offset()?).ok_or_else(|| reader.error())?;
        let (max_timestamp_ms, file_id, position) = (reader.signed()?, reader.varint()?, reader.varint()?);
        let length_bytes = reader.varint()?.try_into().map_err(|_| reader.error())?;
        if version < SIZED_VERSION {
            reader.varint()?;
        }
        let crc = u32::from_be_bytes(reader.array()?);
        let max_timestamp_so_far_ms = match version {
            VERSION => UNKNOWN_TIMESTAMP,
            _ => max_timestamp_ms.wrapping_add(reader.varint()? as i64),
        };
        let value =
            RunValue { last_offset, max_timestamp_ms, file_id, position, length_bytes, crc, max_timestamp_so_far_ms };
        reader.finish(value)
    }
}

/// The value of a [`super::keys::MetaKey::Deleted`] row.
pub(crate) fn encode_deleted(_local_id: LocalId) -> Vec<u8> {
    vec![VERSION]
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn numbers() -> impl Strategy<Value = (u64, u64, i64, i64, u32)> {
        (any::<u64>(), any::<u64>(), 0..=i64::MAX, 0..=i64::MAX, any::<u32>())
    }

    proptest! {
        #[test]
        fn values_come_back(
            (a, b, base, delta, c) in numbers(),
            timestamp in any::<i64>(),
            topic in any::<u128>(),
            partition in any::<i32>(),
        ) {
            let position = Position { file_id: a, position: b, sequence: a ^ b, group_crc: c, next_local_id: b >> 3 };
            prop_assert_eq!(Position::decode(&position.encode()), Ok(position));
            let file = FileValue { salt: a ^ b, live_bytes: a, length_bytes: b };
            prop_assert_eq!(FileValue::decode(&file.encode()), Ok(file));
            let row = PartitionValue {
                id: TopicIdPartition { topic_id: Uuid::from_u128(topic), partition },
                log_start_offset: base,
                log_end_offset: delta,
                size_bytes: a,
                reaped_offset: base / 2,
                max_timestamp_so_far_ms: timestamp,
            };
            prop_assert_eq!(PartitionValue::decode(&row.encode()), Ok(row));
            let base = base / 2;
            let run = RunValue {
                last_offset: base + delta / 2,
                max_timestamp_ms: timestamp,
                file_id: a,
                position: b,
                length_bytes: c,
                crc: c,
                max_timestamp_so_far_ms: base,
            };
            let mut bytes = Vec::new();
            run.encode_to(base, &mut bytes);
            prop_assert_eq!(RunValue::decode(base, &bytes), Ok(run));
        }

        #[test]
        fn any_bytes_as_a_value_are_an_error_or_a_value(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let _ = (Position::decode(&bytes), FileValue::decode(&bytes), PartitionValue::decode(&bytes));
            if let Ok(run) = RunValue::decode(i64::MAX / 2, &bytes) {
                prop_assert!(run.last_offset >= i64::MAX / 2);
            }
        }
    }

    #[test]
    fn trailing_bytes_and_newer_versions_are_errors() {
        let mut bytes = FileValue { salt: 0, live_bytes: 1, length_bytes: 2 }.encode();
        bytes.push(0);
        assert!(FileValue::decode(&bytes).is_err());
        let newer = FileValue::decode(&[LENGTH_VERSION + 1, 0, 1, 2]).expect_err("refused").to_string();
        assert!(newer.contains("run that version"), "{newer}");
        assert!(FileValue::decode(&[]).is_err());
    }

    /// An older program must refuse what it cannot read before it touches anything. So whoever changes one of these bytes also raises the layout's version
    /// (`FORMAT_VERSION` in `folder.rs`), and adds the new bytes here.
    #[test]
    fn the_layouts_version_covers_how_rows_are_written() {
        let position = Position { file_id: 1, position: 2, sequence: 3, group_crc: 4, next_local_id: 5 };
        let file = FileValue { salt: 1, live_bytes: 2, length_bytes: 3 };
        let id = TopicIdPartition { topic_id: Uuid::from_u128(1), partition: 2 };
        let partition =
            PartitionValue { log_end_offset: 3, size_bytes: 4, max_timestamp_so_far_ms: 5, ..PartitionValue::new(id) };
        let run = RunValue {
            last_offset: 1,
            max_timestamp_ms: 2,
            file_id: 3,
            position: 4,
            length_bytes: 5,
            crc: 6,
            max_timestamp_so_far_ms: 7,
        };
        let mut run_bytes = Vec::new();
        run.encode_to(0, &mut run_bytes);
        let written = [position.encode(), file.encode(), partition.encode(), run_bytes].map(|bytes| hex(&bytes));
        let expected = match crate::folder::FORMAT_VERSION {
            1..=3 => [
                "010102030405",
                "02010203",
                "030000000000000000000000000000000100000002000304000a",
                "0301040304050000000605",
            ],
            version => panic!("version {version} of the layout has no examples"),
        };
        assert_eq!(written, expected);
    }

    #[test]
    fn rows_of_older_versions_are_read() {
        let run = RunValue {
            last_offset: 12,
            max_timestamp_ms: 5,
            file_id: 1,
            position: 4096,
            length_bytes: 100,
            crc: 0x0102_0304,
            max_timestamp_so_far_ms: 7,
        };
        // Base offset 10: last offset, timestamp, file, position, length, bytes before, checksum, timestamp so far.
        let fields = [2, 10, 1, 0x80, 32, 100, 77, 1, 2, 3, 4, 2];
        let row = |version: u8, length: usize| [&[version], &fields[..length]].concat();
        assert_eq!(RunValue::decode(10, &row(2, 12)), Ok(run));
        let untimed = RunValue { max_timestamp_so_far_ms: UNKNOWN_TIMESTAMP, ..run };
        assert_eq!(RunValue::decode(10, &row(1, 11)), Ok(untimed));
        let mut partition = vec![2; 1];
        partition.extend_from_slice(&[0; 20]);
        // Start, end, bytes before the start, bytes before the end, removed up to, timestamp.
        partition.extend_from_slice(&[3, 9, 40, 100, 3, 14]);
        let value = PartitionValue::decode(&partition).expect("a row");
        assert_eq!((value.log_start_offset, value.log_end_offset, value.size_bytes), (3, 9, 60));
        assert_eq!((value.reaped_offset, value.max_timestamp_so_far_ms), (3, 7));
    }
}
