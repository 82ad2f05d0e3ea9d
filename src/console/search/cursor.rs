//! Where a search is. The client keeps that between two slices, so a search that is given up leaves nothing behind.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::protocol::varint;

/// The rank of a partition of which nothing was read yet. It comes before all records.
pub const UNREAD: i64 = i64::MAX;
/// The end of a partition whose leader has not answered yet.
pub const UNKNOWN: i64 = -1;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    #[default]
    Newest,
    Oldest,
}

impl Order {
    /// The higher rank comes first.
    pub fn rank(self, timestamp_ms: i64) -> i64 {
        self.timestamp_ms(timestamp_ms).min(UNREAD - 1)
    }

    /// The time that comes first.
    pub fn first_ms(self, one_ms: i64, other_ms: i64) -> i64 {
        if self == Self::Newest { one_ms.max(other_ms) } else { one_ms.min(other_ms) }
    }

    pub fn timestamp_ms(self, rank: i64) -> i64 {
        if self == Self::Newest { rank } else { rank.saturating_neg() }
    }
}

/// The search in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lane {
    pub partition: i32,
    /// The offsets `from..to` are still to be searched.
    pub from: i64,
    pub to: i64,
    /// The high watermark when the search began.
    pub end: i64,
    /// The number of offsets at that time.
    pub total: i64,
    /// That of the last record that was looked at. The next one is taken to have none higher.
    pub rank: i64,
    /// The offsets from here on are after `to:`, unless times are out of order. They are searched last.
    #[serde(default)]
    pub late_from: Option<i64>,
}

impl Lane {
    pub fn new(partition: i32, from: i64, to: i64) -> Self {
        Self { partition, from, to, end: UNKNOWN, total: 0, rank: UNREAD, late_from: None }
    }

    pub fn remaining(&self) -> i64 {
        if self.end == UNKNOWN { 0 } else { self.to.saturating_sub(self.from).max(0) }
    }

    /// This record comes next.
    pub fn go_to(&mut self, order: Order, offset: i64, timestamp_ms: i64) {
        match order {
            Order::Newest => self.to = offset.saturating_add(1),
            Order::Oldest => self.from = offset,
        }
        self.rank = order.rank(timestamp_ms);
    }

    pub fn to_row(self) -> [i64; 6] {
        [self.partition.into(), self.from, self.to, self.end, self.total, self.rank]
    }

    pub fn from_row([partition, from, to, end, total, rank]: [i64; 6]) -> Self {
        Self { partition: partition as i32, from, to, end, total, rank, late_from: None }
    }

    pub fn to_long_row(self) -> [i64; 7] {
        [self.partition.into(), self.from, self.to, self.end, self.total, self.rank, self.late_from.unwrap_or(UNKNOWN)]
    }

    pub fn from_long_row([row @ .., late_from]: [i64; 7]) -> Self {
        Self { late_from: Some(late_from).filter(|offset| *offset != UNKNOWN), ..Self::from_row(row) }
    }

    /// The search in the offsets that were put off, below `end_offset`.
    pub fn late_part(&self, end_offset: i64) -> Option<Self> {
        Some(Self { from: self.late_from?, to: self.end.min(end_offset), rank: UNREAD - 1, late_from: None, ..*self })
    }
}

/// Each row begins with its partition, in ascending order.
pub fn encode<const N: usize>(topic_id: Uuid, began_ms: i64, rows: impl IntoIterator<Item = [i64; N]>) -> String {
    let mut bytes = head::<N>(topic_id);
    varint::put_i64(&mut bytes, began_ms);
    rows.into_iter().flatten().for_each(|number| varint::put_i64(&mut bytes, number));
    URL_SAFE_NO_PAD.encode(bytes)
}

/// `None` if the text is damaged, or belongs to another topic.
pub fn decode<const N: usize>(topic_id: Uuid, partitions: i32, text: &str) -> Option<(i64, Vec<[i64; N]>)> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let body = bytes.strip_prefix(&*head::<N>(topic_id))?;
    let (began_ms, length) = varint::read_i64(body)?;
    let (mut rest, mut rows, mut lowest) = (body.get(length..)?, Vec::new(), 0);
    while !rest.is_empty() {
        let mut row = [0; N];
        for place in &mut row {
            let (number, length) = varint::read_i64(rest)?;
            (*place, rest) = (number, rest.get(length..)?);
        }
        lowest = row.first().filter(|partition| (lowest..i64::from(partitions)).contains(*partition))? + 1;
        rows.push(row);
    }
    Some((began_ms, rows))
}

fn head<const N: usize>(topic_id: Uuid) -> Vec<u8> {
    [N as u8].into_iter().chain(topic_id.into_bytes().into_iter().take(5)).collect()
}
