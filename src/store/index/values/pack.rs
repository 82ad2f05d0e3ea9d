//! The values of the index's family `runs`. A **pack** is one value for runs that follow each other in a partition. Its key has the base offset of the last one.
//!
//! A pack of one run is stored as [`RunValue::encode_to`] does it, which older versions read. In longer ones, most fields are differences from the run before.

use super::{Malformed, Reader, Row, RunValue, SIZED_VERSION, put_signed, put_varint};

const PACKED_VERSION: u8 = SIZED_VERSION + 1;

/// A pack's first run has no run before it. It is compared with this one.
fn before_first(key_offset: i64) -> RunValue {
    RunValue {
        last_offset: key_offset,
        max_timestamp_ms: 0,
        file_id: 0,
        position: 0,
        length_bytes: 0,
        crc: 0,
        max_timestamp_so_far_ms: 0,
    }
}

/// Appends the value for these runs to `out`. Their base offsets must rise.
pub(crate) fn encode(rows: &[Row], out: &mut Vec<u8>) {
    let key_offset = match rows {
        [] => return,
        [(base_offset, run)] => return run.encode_to(*base_offset, out),
        [.., (base_offset, _)] => *base_offset,
    };
    out.push(PACKED_VERSION);
    let mut before = before_first(key_offset);
    for (base_offset, run) in rows {
        put_signed(out, base_offset.wrapping_sub(before.last_offset));
        put_varint(out, run.last_offset.wrapping_sub(*base_offset) as u64);
        put_signed(out, run.max_timestamp_ms.wrapping_sub(before.max_timestamp_ms));
        put_varint(out, run.max_timestamp_so_far_ms.wrapping_sub(run.max_timestamp_ms) as u64);
        put_signed(out, run.file_id.wrapping_sub(before.file_id) as i64);
        put_signed(out, run.position.wrapping_sub(before.position) as i64);
        put_varint(out, u64::from(run.length_bytes));
        out.extend_from_slice(&run.crc.to_be_bytes());
        before = *run;
    }
}

/// Puts a pack's runs in the place of `rows`. There is at least one.
pub(crate) fn decode(key_offset: i64, bytes: &[u8], rows: &mut Vec<Row>) -> Result<(), Malformed> {
    rows.clear();
    let (mut reader, version) = Reader::versioned("malformed run row", bytes, PACKED_VERSION)?;
    if version < PACKED_VERSION {
        rows.push((key_offset, RunValue::decode(key_offset, bytes)?));
        return Ok(());
    }
    let (mut base_before, mut before) = (-1, before_first(key_offset));
    while base_before < key_offset {
        let base_offset = before.last_offset.wrapping_add(reader.signed()?);
        if base_offset <= base_before || base_offset > key_offset {
            return Err(reader.error());
        }
        let last_offset = base_offset.checked_add(reader.offset()?).ok_or_else(|| reader.error())?;
        let max_timestamp_ms = before.max_timestamp_ms.wrapping_add(reader.signed()?);
        let run = RunValue {
            last_offset,
            max_timestamp_ms,
            max_timestamp_so_far_ms: max_timestamp_ms.wrapping_add(reader.varint()? as i64),
            file_id: before.file_id.wrapping_add_signed(reader.signed()?),
            position: before.position.wrapping_add_signed(reader.signed()?),
            length_bytes: reader.varint()?.try_into().map_err(|_| reader.error())?,
            crc: u32::from_be_bytes(reader.array()?),
        };
        rows.push((base_offset, run));
        (base_before, before) = (base_offset, run);
    }
    reader.finish(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decoded(key_offset: i64, bytes: &[u8]) -> Result<Vec<Row>, Malformed> {
        let mut rows = Vec::new();
        decode(key_offset, bytes, &mut rows).map(|()| rows)
    }

    type Fields = (i64, [i64; 2], [u64; 2], [u32; 2]);

    fn rows() -> impl Strategy<Value = Vec<Row>> {
        let fields = (0..1000_i64, any::<[i64; 2]>(), any::<[u64; 2]>(), any::<[u32; 2]>());
        proptest::collection::btree_map(0..i64::MAX - 1000, fields, 1..20).prop_map(|runs| {
            let row = |(base_offset, (more, times, [file_id, position], [length_bytes, crc])): (i64, Fields)| {
                let [max_timestamp_ms, max_timestamp_so_far_ms] = times;
                let last_offset = base_offset + more;
                let run = RunValue {
                    last_offset,
                    max_timestamp_ms,
                    file_id,
                    position,
                    length_bytes,
                    crc,
                    max_timestamp_so_far_ms,
                };
                (base_offset, run)
            };
            runs.into_iter().map(row).collect()
        })
    }

    proptest! {
        #[test]
        fn only_a_whole_pack_is_read(rows in rows()) {
            let (mut bytes, key_offset) = (Vec::new(), rows[rows.len() - 1].0);
            encode(&rows, &mut bytes);
            prop_assert_eq!(decoded(key_offset, &bytes), Ok(rows));
            prop_assert!((0..bytes.len()).all(|length| decoded(key_offset, &bytes[..length]).is_err()));
            bytes.push(0);
            prop_assert!(decoded(key_offset, &bytes).is_err());
        }

        #[test]
        fn any_bytes_are_an_error_or_runs_in_order(key_offset in 0..100_i64, bytes in proptest::collection::vec(0..8_u8, 0..40)) {
            if let Ok(rows) = decoded(key_offset, &[&[PACKED_VERSION], &bytes[..]].concat()) {
                prop_assert!(rows.is_sorted_by(|one, next| one.0 < next.0));
                prop_assert_eq!(rows.last().map(|row| row.0), Some(key_offset));
            }
        }
    }

    /// Later versions must read these bytes.
    #[test]
    fn a_stored_pack_keeps_its_meaning() {
        let bytes = [4, 5, 2, 20, 0, 2, 0x80, 0x40, 100, 0, 0, 0, 7, 2, 0, 1, 1, 0, 0x80, 0x40, 50, 0, 0, 0, 8];
        let first = RunValue {
            last_offset: 12,
            max_timestamp_ms: 10,
            file_id: 1,
            position: 4096,
            length_bytes: 100,
            crc: 7,
            max_timestamp_so_far_ms: 10,
        };
        let second =
            RunValue { last_offset: 13, max_timestamp_ms: 9, position: 8192, length_bytes: 50, crc: 8, ..first };
        assert_eq!(decoded(13, &bytes), Ok(vec![(10, first), (13, second)]));
    }
}
