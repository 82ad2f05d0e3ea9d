//! The format of a record file: headers, checksums and positions. Uses no file system and no index.
//!
//! ```text
//! file    [file header 4 KiB] [group] [group] ... zeros where nothing was written yet
//! group   [group header 64 B] [directory] [run] [run] ... padding to 4 KiB; one write, never written again
//! directory   [entry header 56 B] [state rows] for each change; a run follows later for each append, in the same order
//! ```
//!
//! The directory comes before the runs, so that a start can skip runs that were synced.
//!
//! Every checksum is CRC-32C over the bytes, and begins with the file's salt and the position. So old bytes, moved bytes and bytes that a client made do not
//! match.
//! A group repeats the checksum of the group before it and has the next sequence number, also from file to file. So a missing group is noticed.

use uuid::Uuid;

use crate::io::BLOCK_BYTES;
use crate::types::LeaderEpoch;
use crate::types::crc::{crc32c, crc32c_append};
use crate::{LocalId, StateKind, StateRow};
use bytes::Bytes;

pub(crate) const FILE_HEADER_BYTES: usize = BLOCK_BYTES;
pub(crate) const GROUP_HEADER_BYTES: usize = 64;
pub(crate) const ENTRY_HEADER_BYTES: usize = 56;

const FILE_MAGIC: &[u8; 8] = b"OTTLAREC";
const FILE_VERSION: u32 = 1;
const GROUP_MAGIC: [u8; 4] = *b"oGRP";
/// Where a group's header has its own position.
const GROUP_POSITION_AT: usize = 48;
/// Fills the last block of a group. Not zero, because zeros mean that nothing was written.
pub(crate) const PADDING: u8 = 0xA5;
const FILE_HEADER_USED_BYTES: usize = 48;
/// The bytes of a row before its key: kind, key length, whether it has a value, value length.
const ROW_HEADER_BYTES: usize = 8;

const _: () = assert!(FILE_HEADER_USED_BYTES <= FILE_HEADER_BYTES);
const _: () = assert!(GROUP_HEADER_BYTES < BLOCK_BYTES);

/// Where the checksums of a file begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Seed {
    pub file_id: u64,
    pub salt: u64,
}

impl Seed {
    /// The checksum for `position` before any bytes are added.
    pub(crate) fn start(self, position: u64) -> u32 {
        let mut place = [0; 24];
        let (file_id, rest) = place.split_at_mut(8);
        let (salt, at) = rest.split_at_mut(8);
        file_id.copy_from_slice(&self.file_id.to_le_bytes());
        salt.copy_from_slice(&self.salt.to_le_bytes());
        at.copy_from_slice(&position.to_le_bytes());
        crc32c(&place)
    }

    pub(crate) fn checksum(self, position: u64, bytes: &[u8]) -> u32 {
        crc32c_append(self.start(position), bytes)
    }

    /// A seed for which this group header is intact. If the header is, it gives the same checksums as its file's seed.
    ///
    /// A CRC is linear. So the error that the salt 0 leaves can be run backwards, to the place of the salt.
    pub(crate) fn fitting(file_id: u64, position: u64, header: &[u8]) -> Option<Self> {
        const SALT_AND_POSITION_BYTES: usize = 16;

        let (crc, covered) = header.get(..GROUP_HEADER_BYTES)?.strip_prefix(&GROUP_MAGIC)?.split_first_chunk()?;
        let mut error = u32::from_le_bytes(*crc) ^ Self { file_id, salt: 0 }.checksum(position, covered);
        for _ in 0..SALT_AND_POSITION_BYTES + covered.len() {
            error = one_byte_earlier(error);
        }
        Some(Self { file_id, salt: error.into() })
    }

    /// Whether both give the same checksums, as a file's seed and the one from [`Self::fitting`] do.
    pub(crate) fn is_like(self, other: Self) -> bool {
        self.start(0) == other.start(0)
    }
}

/// Takes the difference of two CRC-32C. Returns what it was one byte earlier, if that byte was the same in both.
pub(crate) fn one_byte_earlier(difference: u32) -> u32 {
    const POLYNOMIAL: u32 = 0x82F6_3B78;
    (0..8).fold(difference, |bits, _| if bits >> 31 == 1 { (bits ^ POLYNOMIAL) << 1 | 1 } else { bits << 1 })
}

/// What a record file is for. Each kind has its own range of ids, so the id tells the kind.
///
/// Code that treats kinds differently uses a `match` without a wildcard. Then the compiler shows each place that has to
/// decide about a new kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    /// `N.rec`: a part of the log of writes. Each continues the one before it, and recovery reads through them.
    Log,
    /// `N.moved`: runs that were moved or compacted. Only the index knows which of them count.
    Moved,
    /// `N.kafka`: a segment that Kafka wrote ([`super::segment`]). It is never written to, and may be borrowed.
    Segment,
}

impl FileKind {
    const ALL: [Self; 3] = [Self::Log, Self::Moved, Self::Segment];

    pub(crate) fn of(file_id: u64) -> Self {
        Self::ALL.into_iter().rfind(|kind| file_id >= kind.first_id()).unwrap_or(Self::Log)
    }

    /// The id of the file with the number 0 in its name. A part of the format.
    pub(crate) const fn first_id(self) -> u64 {
        match self {
            Self::Log => 0,
            Self::Moved => 1 << 32,
            Self::Segment => 1 << 48,
        }
    }

    /// Whether the writer fills such files, one after the other.
    pub(crate) fn is_in_log(self) -> bool {
        match self {
            Self::Log => true,
            Self::Moved | Self::Segment => false,
        }
    }

    fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".rec",
            Self::Moved => ".moved",
            Self::Segment => ".kafka",
        }
    }
}

/// The name of a record file.
pub(crate) fn file_name(file_id: u64) -> String {
    let kind = FileKind::of(file_id);
    format!("{}{}", file_id - kind.first_id(), kind.suffix())
}

const INDEX_SUFFIXES: [&str; 2] = ["-offsets", "-times"];

/// The names of a segment's offset index and time index.
pub(crate) fn index_names(file_id: u64) -> [String; 2] {
    INDEX_SUFFIXES.map(|suffix| file_name(file_id) + suffix)
}

/// Like [`file_id_of`], but an index of a segment has the id of the segment.
pub(crate) fn owner_of(name: &str) -> Option<u64> {
    file_id_of(INDEX_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name))
}

/// The id in the name of a record file; `None` for other names.
pub(crate) fn file_id_of(name: &str) -> Option<u64> {
    let id_as = |kind: FileKind| name.strip_suffix(kind.suffix())?.parse::<u64>().ok()?.checked_add(kind.first_id());
    FileKind::ALL.into_iter().find_map(id_as).filter(|id| file_name(*id) == name)
}

/// Rounds up to whole blocks.
pub(crate) fn padded(bytes: u64) -> u64 {
    bytes.next_multiple_of(BLOCK_BYTES as u64)
}

/// The first block of a record file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FileHeader {
    pub store_id: Uuid,
    pub seed: Seed,
}

impl FileHeader {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(FILE_HEADER_BYTES);
        out.extend_from_slice(FILE_MAGIC);
        out.extend_from_slice(&FILE_VERSION.to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(self.store_id.as_bytes());
        out.extend_from_slice(&self.seed.file_id.to_le_bytes());
        out.extend_from_slice(&self.seed.salt.to_le_bytes());
        out.resize(FILE_HEADER_BYTES - 4, PADDING);
        let crc = crc32c(&out);
        out.extend_from_slice(&crc.to_le_bytes());
        out
    }

    /// The error says what is wrong with the header.
    pub(crate) fn decode(block: &[u8]) -> Result<Self, String> {
        let mut fields = Fields(block);
        if block.len() != FILE_HEADER_BYTES || fields.take() != Some(*FILE_MAGIC) {
            return Err("no record file header".into());
        }
        let version = fields.u32();
        let (body, crc) = block.split_at(FILE_HEADER_BYTES - 4);
        if crc32c(body).to_le_bytes() != crc {
            return Err("the file header's checksum is wrong".into());
        }
        if version != Some(FILE_VERSION) {
            return Err(format!("record file format {version:?}, this version reads {FILE_VERSION}"));
        }
        fields.u32();
        match (fields.take(), fields.u64(), fields.u64()) {
            (Some(store_id), Some(file_id), Some(salt)) => {
                Ok(FileHeader { store_id: Uuid::from_bytes(store_id), seed: Seed { file_id, salt } })
            }
            _ => Err("a short file header".into()),
        }
    }
}

/// The header of a write group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct GroupHeader {
    /// One more than in the group before, even if that is in another file.
    pub sequence: u64,
    /// Groups up to this sequence number were on stable storage when this group was made. If such a group is broken, it is damage and not an incomplete write.
    pub synced_through: u64,
    pub directory_bytes: u32,
    /// Checksum of the directory, from its own position.
    pub directory_crc: u32,
    /// Length of all runs together.
    pub runs_bytes: u64,
    pub entry_count: u32,
    /// Header checksum of the group before.
    pub previous_crc: u32,
}

impl GroupHeader {
    pub(crate) fn encode(&self, seed: Seed, position: u64) -> [u8; GROUP_HEADER_BYTES] {
        let mut out = [0; GROUP_HEADER_BYTES];
        let mut fields = FieldsMut { out: &mut out, at: 0 };
        fields.put(&GROUP_MAGIC);
        fields.put(&[0; 4]);
        fields.put(&self.sequence.to_le_bytes());
        fields.put(&self.synced_through.to_le_bytes());
        fields.put(&self.directory_bytes.to_le_bytes());
        fields.put(&self.directory_crc.to_le_bytes());
        fields.put(&self.runs_bytes.to_le_bytes());
        fields.put(&self.entry_count.to_le_bytes());
        fields.put(&self.previous_crc.to_le_bytes());
        debug_assert_eq!(fields.at, GROUP_POSITION_AT);
        fields.put(&position.to_le_bytes());
        let crc = seed.checksum(position, &out[8..]);
        out[4..8].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Returns the header at the beginning of `bytes` and its checksum; `None` if no header of this file and position is there.
    pub(crate) fn decode(bytes: &[u8], seed: Seed, position: u64) -> Option<(Self, u32)> {
        let bytes = bytes.get(..GROUP_HEADER_BYTES)?;
        let mut fields = Fields(bytes);
        if fields.take() != Some(GROUP_MAGIC) {
            return None;
        }
        let crc = fields.u32()?;
        if seed.checksum(position, bytes.get(8..)?) != crc {
            return None;
        }
        let header = GroupHeader {
            sequence: fields.u64()?,
            synced_through: fields.u64()?,
            directory_bytes: fields.u32()?,
            directory_crc: fields.u32()?,
            runs_bytes: fields.u64()?,
            entry_count: fields.u32()?,
            previous_crc: fields.u32()?,
        };
        (fields.u64()? == position).then_some((header, crc))
    }

    /// The position that these bytes name, if they begin like a header. Only [`Self::decode`] confirms it.
    pub(crate) fn claimed_position(bytes: &[u8]) -> Option<u64> {
        Fields(bytes.get(GROUP_POSITION_AT..)?).u64().filter(|_| bytes.starts_with(&GROUP_MAGIC))
    }

    /// Whether these bytes may be a header in which at most one byte is wrong.
    pub(crate) fn may_begin(bytes: &[u8], position: u64) -> bool {
        Self::claimed_position(bytes).is_some() || Self::has_position(bytes, position)
    }

    /// Whether these bytes have this position in the place where a header has its own.
    pub(crate) fn has_position(bytes: &[u8], position: u64) -> bool {
        bytes.get(GROUP_POSITION_AT..).is_some_and(|field| field.starts_with(&position.to_le_bytes()))
    }

    /// Where the directory of a group at `position` begins.
    pub(crate) fn directory_position(position: u64) -> u64 {
        position + GROUP_HEADER_BYTES as u64
    }

    /// Where the first run of a group at `position` begins.
    pub(crate) fn runs_position(&self, position: u64) -> u64 {
        Self::directory_position(position) + u64::from(self.directory_bytes)
    }

    /// Where the padding of a group at `position` begins; `None` if the number is too large.
    pub(crate) fn used_end(&self, position: u64) -> Option<u64> {
        self.runs_position(position).checked_add(self.runs_bytes).filter(|end| *end < u64::MAX / 2)
    }
}

/// What an entry does. The byte is stored: add new ones, never change old ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum EntryKind {
    Append = 1,
    Create = 2,
    Truncate = 3,
    SetLogStart = 4,
    State = 5,
    Delete = 6,
    /// An append with a gap before it.
    AppendAfterGap = 7,
}

impl EntryKind {
    fn of(byte: u8) -> Option<Self> {
        use EntryKind::*;
        [Append, Create, Truncate, SetLogStart, State, Delete, AppendAfterGap]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// One change of a group. Its state rows follow. The checksum of the directory covers both.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EntryHeader {
    pub kind: EntryKind,
    pub local_id: LocalId,
    /// Append: the base offset. Truncation or move of the log start: the new offset. New partition: the first half of the topic id, and the next field has the
    /// second half.
    pub base_offset: i64,
    pub last_offset: i64,
    pub max_timestamp_ms: i64,
    /// Append: the leader epoch. New partition: its number in the topic.
    pub leader_epoch: LeaderEpoch,
    pub row_count: u32,
    pub rows_bytes: u32,
    pub run_bytes: u32,
    /// Checksum of the run, from its own position.
    pub run_crc: u32,
}

impl EntryHeader {
    pub(crate) fn encode(&self) -> [u8; ENTRY_HEADER_BYTES] {
        let mut out = [0; ENTRY_HEADER_BYTES];
        let mut fields = FieldsMut { out: &mut out, at: 0 };
        fields.put(&[self.kind as u8, 0, 0, 0]);
        fields.put(&self.row_count.to_le_bytes());
        fields.put(&self.local_id.0.to_le_bytes());
        fields.put(&self.base_offset.to_le_bytes());
        fields.put(&self.last_offset.to_le_bytes());
        fields.put(&self.max_timestamp_ms.to_le_bytes());
        fields.put(&self.leader_epoch.to_le_bytes());
        fields.put(&self.rows_bytes.to_le_bytes());
        fields.put(&self.run_bytes.to_le_bytes());
        fields.put(&self.run_crc.to_le_bytes());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes.get(..ENTRY_HEADER_BYTES)?);
        let [kind, 0, 0, 0] = fields.take()? else { return None };
        Some(EntryHeader {
            kind: EntryKind::of(kind)?,
            row_count: fields.u32()?,
            local_id: LocalId(fields.u64()?),
            base_offset: fields.u64()? as i64,
            last_offset: fields.u64()? as i64,
            max_timestamp_ms: fields.u64()? as i64,
            leader_epoch: fields.u32()? as i32,
            rows_bytes: fields.u32()?,
            run_bytes: fields.u32()?,
            run_crc: fields.u32()?,
        })
    }
}

/// The stored length of a row.
pub(crate) fn row_bytes(row: &StateRow) -> usize {
    ROW_HEADER_BYTES + row.key.len() + row.value.as_ref().map_or(0, Bytes::len)
}

pub(crate) fn encode_row(row: &StateRow, out: &mut Vec<u8>) {
    out.extend_from_slice(&[row.kind as u8, u8::from(row.value.is_some())]);
    out.extend_from_slice(&(row.key.len() as u16).to_le_bytes());
    out.extend_from_slice(&(row.value.as_ref().map_or(0, Bytes::len) as u32).to_le_bytes());
    out.extend_from_slice(&row.key);
    if let Some(value) = &row.value {
        out.extend_from_slice(value);
    }
}

/// Reads stored rows; `None` if the bytes are not exactly `count` rows.
pub(crate) fn decode_rows(mut bytes: Bytes, count: u32) -> Option<Vec<StateRow>> {
    let mut rows = Vec::with_capacity((count as usize).min(bytes.len() / ROW_HEADER_BYTES));
    for _ in 0..count {
        let mut fields = Fields(&bytes);
        let [kind, has_value] = fields.take()?;
        let key_bytes = usize::from(u16::from_le_bytes(fields.take()?));
        let value_bytes = fields.u32()? as usize;
        if bytes.len() < ROW_HEADER_BYTES + key_bytes + value_bytes {
            return None;
        }
        let mut row = bytes.split_to(ROW_HEADER_BYTES + key_bytes + value_bytes).split_off(ROW_HEADER_BYTES);
        let key = row.split_to(key_bytes);
        rows.push(StateRow {
            kind: StateKind::from_byte(kind)?,
            key,
            value: match has_value {
                0 if row.is_empty() => None,
                1 => Some(row),
                _ => return None,
            },
        });
    }
    bytes.is_empty().then_some(rows)
}

/// Reads little-endian fields one after the other.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*taken)
    }

    fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }
}

/// Writes fields one after the other.
struct FieldsMut<'a> {
    out: &'a mut [u8],
    at: usize,
}

impl FieldsMut<'_> {
    fn put(&mut self, bytes: &[u8]) {
        self.out[self.at..self.at + bytes.len()].copy_from_slice(bytes);
        self.at += bytes.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEED: Seed = Seed { file_id: 3, salt: 0x1234_5678_9ABC_DEF0 };

    fn entry() -> EntryHeader {
        EntryHeader {
            kind: EntryKind::Append,
            local_id: LocalId(7),
            base_offset: 10,
            last_offset: 19,
            max_timestamp_ms: -1,
            leader_epoch: 4,
            row_count: 1,
            rows_bytes: 20,
            run_bytes: 100,
            run_crc: 5,
        }
    }

    #[test]
    fn headers_are_read_back_and_any_flipped_bit_is_noticed() {
        let group = GroupHeader {
            sequence: 9,
            synced_through: 7,
            directory_bytes: 120,
            directory_crc: 5,
            runs_bytes: 4000,
            entry_count: 2,
            previous_crc: 0xABCD,
        };
        let bytes = group.encode(SEED, 8192);
        assert_eq!(GroupHeader::decode(&bytes, SEED, 8192).map(|(header, _)| header), Some(group));
        assert_eq!(GroupHeader::decode(&bytes, SEED, 4096), None);
        assert_eq!(GroupHeader::decode(&bytes, Seed { salt: 1, ..SEED }, 8192), None);
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(GroupHeader::decode(&flipped, SEED, 8192), None, "bit {bit}");
        }
        let bytes = entry().encode();
        assert_eq!(EntryHeader::decode(&bytes), Some(entry()));
        assert_eq!(EntryHeader::decode(&bytes[1..]), None);
    }

    #[test]
    fn a_file_header_comes_back_and_damage_is_named() {
        let header = FileHeader { store_id: Uuid::from_u128(5), seed: SEED };
        let block = header.encode();
        assert_eq!(block.len(), FILE_HEADER_BYTES);
        assert_eq!(FileHeader::decode(&block), Ok(header));
        for at in [0, 9, 20, 40, 4000, 4095] {
            let mut damaged = block.clone();
            damaged[at] ^= 1;
            assert!(FileHeader::decode(&damaged).is_err(), "byte {at}");
        }
        assert!(FileHeader::decode(&[0; FILE_HEADER_BYTES]).is_err());
        assert!(FileHeader::decode(&[]).is_err());
    }

    #[test]
    fn rows_are_read_back_and_incomplete_ones_are_refused() {
        let rows = [
            StateRow {
                kind: StateKind::Producer,
                key: Bytes::from_static(b"k"),
                value: Some(Bytes::from_static(b"v")),
            },
            StateRow { kind: StateKind::LeaderEpoch, key: Bytes::new(), value: None },
            StateRow { kind: StateKind::Partition, key: Bytes::from_static(b"e"), value: Some(Bytes::new()) },
        ];
        let mut bytes = Vec::new();
        rows.iter().for_each(|row| encode_row(row, &mut bytes));
        assert_eq!(bytes.len(), rows.iter().map(row_bytes).sum::<usize>());
        assert_eq!(decode_rows(Bytes::from(bytes.clone()), 3).as_deref(), Some(&rows[..]));
        assert_eq!(decode_rows(Bytes::from(bytes.clone()), 2), None);
        for length in 0..bytes.len() {
            assert_eq!(decode_rows(Bytes::copy_from_slice(&bytes[..length]), 3), None);
        }
    }

    #[test]
    fn the_id_of_a_file_tells_its_kind_and_name() {
        for (file_id, kind, name) in [
            (1, FileKind::Log, "1.rec"),
            ((1 << 32) - 1, FileKind::Log, "4294967295.rec"),
            (1 << 32, FileKind::Moved, "0.moved"),
            ((1 << 32) + 12, FileKind::Moved, "12.moved"),
            ((1 << 48) + 3, FileKind::Segment, "3.kafka"),
        ] {
            assert_eq!((FileKind::of(file_id), &*file_name(file_id), file_id_of(name)), (kind, name, Some(file_id)));
        }
    }

    #[test]
    fn other_file_names_are_ignored() {
        for other in ["012.rec", "12.rec.tmp", "-1.rec", "+1.rec", ".rec", "12", "4294967308.rec", "direct-io.probe"] {
            assert_eq!(file_id_of(other), None, "{other}");
        }
    }
}
