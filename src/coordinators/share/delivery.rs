//! The records of one partition that a share group has not finished yet, as the partition's leader knows them
//! (KIP-932).
//!
//! ```text
//!        start                                        end
//!   done | locked  available  locked by another  done | never delivered
//! ```
//!
//! Records that the group gives up may have to be written to its dead letter topic (KIP-1191). Until then they are
//! [`Lot::Archiving`], and the start does not move past them.
//!
//! Adjacent records with the same state are one run. The start moves when the first records are done. A member's
//! records are unlocked when it releases them, when their time is over, or when the member leaves.
//!
//! Reads no clock and does no IO.

use std::collections::BTreeMap;
use std::sync::Arc;
use thiserror::Error;

use super::state::{Fate, StateBatch};
use crate::group::config::Limits;

impl Limits {
    /// The state of a record that is given up.
    fn given_up(&self) -> Fate {
        if self.dead_letters { Fate::Archiving } else { Fate::Archived }
    }

    /// The state of a record after it is unlocked.
    fn unlocked(&self, deliveries: i16) -> Fate {
        if deliveries >= self.deliveries { self.given_up() } else { Fate::Available }
    }
}

/// What a member asks for.
#[derive(Clone, Copy, Debug)]
pub struct Wish {
    pub max_records: i64,
    /// The preferred number of records that are acknowledged together.
    pub batch_size: i64,
    /// Never more than `max_records`, even if that splits a batch (KIP-1206).
    pub exactly: bool,
}

/// The first and the last offset of a record batch in the log.
pub type Span = (i64, i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub first_offset: i64,
    pub last_offset: i64,
    pub delivery_count: i16,
}

/// A member's acknowledgement of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// There is no such record: it was compacted away, or it is a marker.
    Gap,
    Accept,
    Release,
    Reject,
    /// The member needs more time.
    Renew,
}

impl Answer {
    pub fn from_code(code: i8) -> Option<Self> {
        Some(match code {
            0 => Self::Gap,
            1 => Self::Accept,
            2 => Self::Release,
            3 => Self::Reject,
            4 => Self::Renew,
            _ => return None,
        })
    }
}

/// One acknowledgement for all records, or one for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub first_offset: i64,
    pub last_offset: i64,
    pub answers: Vec<Answer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AcknowledgeError {
    #[error("the records were never delivered")]
    NotDelivered,
    #[error("the records are not held by the member")]
    NotHeld,
}

/// A change that must be stored before it takes effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    id: u64,
    pub batches: Vec<StateBatch>,
}

/// Why a record goes to the dead letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected,
    DeliveredTooOften,
}

/// Adjacent records that go to the dead letter topic. The last offset is inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Letters {
    pub first_offset: i64,
    pub last_offset: i64,
    pub deliveries: i16,
    pub cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Hold {
    by: Arc<str>,
    until_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Lot {
    Available,
    Held(Hold),
    /// The new state is being stored.
    Changing {
        to: Fate,
        cause: Cause,
        hold: Hold,
        change: u64,
    },
    /// Given up, and not in the dead letter topic yet. The cause is not stored, so a new leader does not know it.
    Archiving(Option<Cause>),
    Done(Fate),
}

impl Lot {
    fn of(fate: Fate, cause: Option<Cause>) -> Self {
        match fate {
            Fate::Available => Self::Available,
            Fate::Archiving => Self::Archiving(cause),
            Fate::Acknowledged | Fate::Archived => Self::Done(fate),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Run {
    last: i64,
    deliveries: i16,
    lot: Lot,
}

#[derive(Clone, Debug)]
pub struct Delivery {
    start: i64,
    end: i64,
    /// By first offset. Covers everything between start and end.
    runs: BTreeMap<i64, Run>,
    /// No record before this offset is available.
    look_from: i64,
    /// No lock ends before this time.
    expires_ms: i64,
    changes: u64,
}

/// A run whose delivery has failed this often is delivered in smaller parts, to find the bad record.
fn suspicious_from(deliveries: i16) -> i16 {
    (deliveries / 2 + deliveries % 2).max(2)
}

impl Delivery {
    /// Continues from the stored state. Records in between without a state were locked, so they are available.
    pub fn load(batches: &[StateBatch], start: i64) -> Self {
        let start = start.max(0);
        let mut delivery =
            Self { start, end: start, runs: BTreeMap::new(), look_from: start, expires_ms: i64::MAX, changes: 0 };
        // Another broker has sent the state, so it may be anything.
        for batch in batches.iter().filter(|batch| batch.last_offset >= batch.first_offset.max(start)) {
            let first = batch.first_offset.max(start);
            delivery.reach(first, Lot::Available, 0);
            delivery.reach(batch.last_offset.saturating_add(1), Lot::of(batch.fate, None), batch.delivery_count.max(0));
        }
        delivery.advance();
        delivery
    }

    pub fn start(&self) -> i64 {
        self.start
    }

    /// Where to read next: at the first available record, or after the end.
    pub fn next_offset(&mut self) -> i64 {
        self.split(self.look_from);
        let available = self.runs.range(self.look_from..).find(|(_, run)| run.lot == Lot::Available);
        self.look_from = available.map_or(self.end, |(first, _)| *first);
        self.look_from
    }

    /// Whether a member may get something.
    pub fn has_room(&mut self, limits: &Limits) -> bool {
        self.next_offset() < self.end || self.end - self.start < limits.window
    }

    /// When the next lock may end.
    pub fn expires_ms(&self) -> i64 {
        self.expires_ms
    }

    /// The number of finished records after the start.
    pub fn complete(&self) -> i32 {
        let done = self.runs.iter().filter(|(_, run)| match &run.lot {
            Lot::Done(_) => true,
            Lot::Changing { to, .. } => to.is_final(),
            Lot::Available | Lot::Held(_) | Lot::Archiving(_) => false,
        });
        done.map(|(first, run)| run.last - first + 1).sum::<i64>().try_into().unwrap_or(i32::MAX)
    }

    /// Locks records for a member. `batches` were read from `read_from` on.
    pub fn acquire(
        &mut self,
        by: &Arc<str>,
        read_from: i64,
        read: &[Span],
        wish: &Wish,
        limits: &Limits,
        now_ms: i64,
    ) -> Vec<Acquired> {
        let (Some((first, _)), Some((_, last))) = (read.first(), read.last()) else { return Vec::new() };
        // Available records that were not read have been compacted away.
        self.give_up(read_from.max(self.start), *first - 1);
        if self.runs.is_empty() && *first > self.end {
            (self.start, self.end, self.look_from) = (*first, *first, *first);
        }
        let hold = Hold { by: Arc::clone(by), until_ms: now_ms.saturating_add(limits.lock_ms) };
        let from = read_from.max(*first).max(self.start);
        let (mut acquired, alone) = self.acquire_again(from, *last, read, wish, limits, &hold);
        let count: i64 = acquired.iter().map(|part| part.last_offset - part.first_offset + 1).sum();
        let room = limits.window - (self.end - self.start);
        let wanted = (wish.max_records - count).min(room);
        if !alone && wanted > 0 && *last >= self.end {
            // There are no records in a gap of the log.
            let begin = self.end.max(*first);
            self.reach(begin, Lot::Done(Fate::Archived), 0);
            let through = up_to(begin + wanted - 1, *last, read, wish);
            self.reach(through + 1, Lot::Held(hold.clone()), 1);
            acquired.extend(parts(begin, through, read, wish));
        }
        if !acquired.is_empty() {
            self.expires_ms = self.expires_ms.min(hold.until_ms);
        }
        acquired
    }

    /// Takes records that were delivered before. Also returns whether they must come alone, because one of them may
    /// make members fail.
    fn acquire_again(
        &mut self,
        from: i64,
        last: i64,
        read: &[Span],
        wish: &Wish,
        limits: &Limits,
        hold: &Hold,
    ) -> (Vec<Acquired>, bool) {
        let mut acquired: Vec<Acquired> = Vec::new();
        let (mut count, mut alone) = (0, false);
        let suspicious = suspicious_from(limits.deliveries);
        let mut at = from;
        while at <= last && at < self.end && count < wish.max_records && !alone {
            self.split(at);
            let Some(run) = self.runs.get(&at).cloned() else { break };
            let (length, next) = (run.last.min(last) - at + 1, run.last + 1);
            if run.lot != Lot::Available {
                at = next;
                continue;
            }
            let mut through = up_to(at + (wish.max_records - count).min(length) - 1, run.last.min(last), read, wish);
            if run.deliveries >= suspicious {
                if count > 0 {
                    return (acquired, true);
                }
                alone = true;
                let is_last = run.deliveries.saturating_add(1) >= limits.deliveries && limits.deliveries > 2;
                let part = if is_last { 1 } else { length >> (run.deliveries - suspicious + 1).clamp(0, 62) };
                through = through.min(at + part.max(1) - 1);
            }
            let delivery_count = run.deliveries.saturating_add(1);
            self.set(at, through, |run| (run.deliveries, run.lot) = (delivery_count, Lot::Held(hold.clone())));
            match acquired.last_mut() {
                Some(before) if before.last_offset + 1 == at && before.delivery_count == delivery_count => {
                    before.last_offset = through;
                }
                _ => acquired.push(Acquired { first_offset: at, last_offset: through, delivery_count }),
            }
            count += through - at + 1;
            at = through + 1;
        }
        (acquired, alone)
    }

    /// Takes back records of aborted transactions. They are done, and need no acknowledgement. Returns what is left, and
    /// whether something was taken back.
    pub fn leave_out(&mut self, acquired: Vec<Acquired>, aborted: &[Span]) -> (Vec<Acquired>, bool) {
        if aborted.is_empty() {
            return (acquired, false);
        }
        let (mut left, mut any) = (Vec::with_capacity(acquired.len()), false);
        for part in acquired {
            let mut at = part.first_offset;
            for (first, last) in aborted {
                let (first, last) = ((*first).max(part.first_offset), (*last).min(part.last_offset));
                if first > last {
                    continue;
                }
                self.set(first, last, |run| run.lot = Lot::Done(Fate::Archived));
                any = true;
                if at < first {
                    left.push(Acquired { first_offset: at, last_offset: first - 1, ..part });
                }
                at = last + 1;
            }
            if at <= part.last_offset {
                left.push(Acquired { first_offset: at, ..part });
            }
        }
        self.advance();
        (left, any)
    }

    /// The number of records between start and end, and of ranges with the same state.
    pub fn in_flight(&self) -> (i64, usize) {
        (self.end - self.start, self.runs.len())
    }

    /// Applies a member's acknowledgements, all or none. Returns what must be stored, or nothing if the member only
    /// asks for more time.
    ///
    /// # Errors
    /// A record was never delivered, or is not locked by the member.
    pub fn acknowledge(
        &mut self,
        by: &str,
        said: &[Acknowledgement],
        limits: &Limits,
        now_ms: i64,
    ) -> Result<Option<Change>, AcknowledgeError> {
        for batch in said {
            self.check_held(by, batch)?;
        }
        let mut change = self.begin_change();
        for batch in said {
            for (first, last, answer) in lots(batch, self.start) {
                let to = match answer {
                    Answer::Renew => {
                        let until_ms = now_ms.saturating_add(limits.lock_ms);
                        self.set(first, last, |run| {
                            if let Lot::Held(hold) = &mut run.lot {
                                hold.until_ms = until_ms;
                            }
                        });
                        continue;
                    }
                    Answer::Accept => Fate::Acknowledged,
                    Answer::Release => Fate::Available,
                    Answer::Reject => limits.given_up(),
                    Answer::Gap => Fate::Archived,
                };
                self.decide(first, last, to, limits, &mut change);
            }
        }
        Ok(Some(change).filter(|change| !change.batches.is_empty()))
    }

    fn check_held(&self, by: &str, batch: &Acknowledgement) -> Result<(), AcknowledgeError> {
        // Records that were deleted from the log need no acknowledgement.
        if batch.last_offset < self.start {
            return Ok(());
        }
        if batch.last_offset >= self.end || batch.first_offset > batch.last_offset {
            return Err(AcknowledgeError::NotDelivered);
        }
        let first = batch.first_offset.max(self.start);
        let mut among = self.runs.range(..=batch.last_offset).rev().take_while(|(_, run)| run.last >= first);
        let all_held = among.all(|(_, run)| matches!(&run.lot, Lot::Held(hold) if *hold.by == *by));
        if all_held { Ok(()) } else { Err(AcknowledgeError::NotHeld) }
    }

    /// The member has left. Unlocks its records. Their delivery counts, because one of them may have crashed it
    /// (KAFKA-19972).
    pub fn release(&mut self, by: &str, limits: &Limits) -> Option<Change> {
        let theirs = self.runs.iter().filter(|(_, run)| matches!(&run.lot, Lot::Held(hold) if *hold.by == *by));
        let theirs: Vec<Span> = theirs.map(|(first, run)| (*first, run.last)).collect();
        let mut change = self.begin_change();
        for (first, last) in theirs {
            self.decide(first, last, Fate::Available, limits, &mut change);
        }
        Some(change).filter(|change| !change.batches.is_empty())
    }

    fn begin_change(&mut self) -> Change {
        self.changes += 1;
        Change { id: self.changes, batches: Vec::new() }
    }

    /// Locked records get this state when it is stored.
    fn decide(&mut self, first: i64, last: i64, to: Fate, limits: &Limits, change: &mut Change) {
        let Change { id, batches } = change;
        let cause = if to == Fate::Available { Cause::DeliveredTooOften } else { Cause::Rejected };
        let mut at = first;
        self.set(first, last, |run| {
            if let Lot::Held(hold) = &run.lot {
                let to = if to == Fate::Available { limits.unlocked(run.deliveries) } else { to };
                let delivery_count = run.deliveries;
                batches.push(StateBatch { first_offset: at, last_offset: run.last, fate: to, delivery_count });
                run.lot = Lot::Changing { to, cause, hold: hold.clone(), change: *id };
            }
            at = run.last + 1;
        });
    }

    /// A change was stored, or could not be stored. In the second case the records stay locked, if there is time left.
    pub fn settle(&mut self, change: &Change, written: bool, limits: &Limits, now_ms: i64) {
        for batch in &change.batches {
            self.set(batch.first_offset, batch.last_offset, |run| {
                let Lot::Changing { to, cause, hold, change: by } = &run.lot else { return };
                if *by == change.id {
                    let unlocked = limits.unlocked(run.deliveries);
                    run.lot = match written {
                        true => Lot::of(*to, Some(*cause)),
                        // `expire` gives up what was held for too long, so that this is stored.
                        false if hold.until_ms > now_ms || unlocked == Fate::Archiving => Lot::Held(hold.clone()),
                        false => Lot::of(unlocked, None),
                    };
                }
            });
            self.look_from = self.look_from.min(batch.first_offset.max(self.start));
        }
        if !written {
            self.expires_ms = self.earliest_expiry();
        }
        self.advance();
    }

    /// Unlocks records whose time is over. They are available at once. The result should be stored when possible.
    pub fn expire(&mut self, limits: &Limits, now_ms: i64) -> Vec<StateBatch> {
        let late = self.runs.iter().filter(|(_, run)| matches!(&run.lot, Lot::Held(hold) if hold.until_ms <= now_ms));
        let late: Vec<Span> = late.map(|(first, run)| (*first, run.last)).collect();
        let mut changed = Vec::with_capacity(late.len());
        for (first, last) in late {
            self.set(first, last, |run| {
                let (fate, delivery_count) = (limits.unlocked(run.deliveries), run.deliveries);
                run.lot = Lot::of(fate, Some(Cause::DeliveredTooOften));
                changed.push(StateBatch { first_offset: first, last_offset: last, fate, delivery_count });
            });
            self.look_from = self.look_from.min(first);
        }
        self.expires_ms = self.earliest_expiry();
        changed
    }

    pub fn has_letters(&self) -> bool {
        self.runs.values().any(|run| matches!(run.lot, Lot::Archiving(_)))
    }

    /// What is not in the dead letter topic yet.
    pub fn letters(&self, limits: &Limits) -> Vec<Letters> {
        let letter = |(first, run): (&i64, &Run)| {
            let Lot::Archiving(cause) = run.lot else { return None };
            let probable = if run.deliveries >= limits.deliveries { Cause::DeliveredTooOften } else { Cause::Rejected };
            let cause = cause.unwrap_or(probable);
            Some(Letters { first_offset: *first, last_offset: run.last, deliveries: run.deliveries, cause })
        };
        self.runs.iter().filter_map(letter).collect()
    }

    /// These records are in the dead letter topic, or cannot be written there. Returns what should be stored. Call
    /// [`Self::advance`] after that.
    pub fn archive(&mut self, letters: &Letters) -> Vec<StateBatch> {
        let mut changed = Vec::new();
        let mut at = letters.first_offset.max(self.start);
        self.set(at, letters.last_offset, |run| {
            if let Lot::Archiving(_) = run.lot {
                run.lot = Lot::Done(Fate::Archived);
                let (last_offset, delivery_count) = (run.last, run.deliveries);
                changed.push(StateBatch { first_offset: at, last_offset, fate: Fate::Archived, delivery_count });
            }
            at = run.last + 1;
        });
        changed
    }

    fn earliest_expiry(&self) -> i64 {
        let holds = self.runs.values().filter_map(|run| match &run.lot {
            Lot::Held(hold) => Some(hold.until_ms),
            _ => None,
        });
        holds.min().unwrap_or(i64::MAX)
    }

    /// The log was truncated at its start.
    pub fn begin_at(&mut self, log_start: i64) {
        if log_start <= self.start {
            return;
        }
        self.split(log_start);
        self.runs = self.runs.split_off(&log_start);
        self.start = log_start;
        self.end = self.end.max(log_start);
        self.look_from = self.look_from.max(log_start);
        self.advance();
    }

    /// Moves the start past finished records.
    pub fn advance(&mut self) {
        while let Some(first) = self.runs.first_entry().filter(|first| matches!(first.get().lot, Lot::Done(_))) {
            self.start = first.remove().last + 1;
        }
        if self.runs.is_empty() {
            self.start = self.end;
        }
        self.look_from = self.look_from.max(self.start);
    }

    fn give_up(&mut self, first: i64, last: i64) {
        if first <= last.min(self.end - 1) {
            self.set(first, last, |run| {
                if run.lot == Lot::Available {
                    run.lot = Lot::Done(Fate::Archived);
                }
            });
            self.advance();
        }
    }

    /// Adds a run from the end up to `end`.
    fn reach(&mut self, end: i64, lot: Lot, deliveries: i16) {
        if end > self.end {
            let first = self.end;
            self.runs.insert(first, Run { last: end - 1, deliveries, lot });
            self.end = end;
            self.join(first, first);
        }
    }

    /// Changes all runs between the two offsets, and splits those that reach beyond.
    fn set(&mut self, first: i64, last: i64, change: impl FnMut(&mut Run)) {
        if first > last {
            return;
        }
        self.split(first);
        self.split(last + 1);
        self.runs.range_mut(first..=last).map(|(_, run)| run).for_each(change);
        self.join(first, last + 1);
    }

    /// Splits a run at this offset.
    fn split(&mut self, at: i64) {
        if let Some((first, run)) = self.runs.range_mut(..at).next_back()
            && run.last >= at
        {
            let rest = run.clone();
            debug_assert!(*first < at);
            run.last = at - 1;
            self.runs.insert(at, rest);
        }
    }

    /// Merges adjacent runs with the same state that begin between the two offsets.
    fn join(&mut self, from: i64, to: i64) {
        let begin = self.runs.range(..from).next_back().map_or(from, |(first, _)| *first);
        let mut gone: Vec<i64> = Vec::new();
        let mut kept: Option<(i64, Run)> = None;
        let mut grown: Vec<(i64, i64)> = Vec::new();
        for (first, run) in self.runs.range(begin..=to) {
            match &mut kept {
                Some((_, before)) if before.lot == run.lot && before.deliveries == run.deliveries => {
                    before.last = run.last;
                    gone.push(*first);
                }
                _ => {
                    grown.extend(kept.take().map(|(first, run)| (first, run.last)));
                    kept = Some((*first, run.clone()));
                }
            }
        }
        if gone.is_empty() {
            return;
        }
        grown.extend(kept.map(|(first, run)| (first, run.last)));
        gone.iter().for_each(|first| drop(self.runs.remove(first)));
        for (first, last) in grown {
            if let Some(run) = self.runs.get_mut(&first) {
                run.last = last;
            }
        }
    }
}

/// Where to stop: at the offset, or at the end of its batch if batches must stay whole.
fn up_to(offset: i64, most: i64, read: &[Span], wish: &Wish) -> i64 {
    let whole = read.iter().find(|(first, last)| (*first..=*last).contains(&offset)).filter(|_| !wish.exactly);
    whole.map_or(offset, |(_, last)| *last).min(most)
}

/// Splits new records into parts of the preferred size, each with whole record batches.
fn parts(first: i64, last: i64, read: &[Span], wish: &Wish) -> Vec<Acquired> {
    let mut parts = Vec::new();
    let mut begin = first;
    if !wish.exactly {
        for (base, _) in read.iter().filter(|(base, _)| *base <= last) {
            if base - begin >= wish.batch_size {
                parts.push(Acquired { first_offset: begin, last_offset: base - 1, delivery_count: 1 });
                begin = *base;
            }
        }
    }
    parts.push(Acquired { first_offset: begin, last_offset: last, delivery_count: 1 });
    parts
}

/// Merges adjacent records with the same acknowledgement, from `start` on.
fn lots(batch: &Acknowledgement, start: i64) -> Vec<(i64, i64, Answer)> {
    let [only] = batch.answers.as_slice() else {
        let mut lots: Vec<(i64, i64, Answer)> = Vec::new();
        for (offset, answer) in
            (batch.first_offset..=batch.last_offset).zip(&batch.answers).filter(|(offset, _)| *offset >= start)
        {
            match lots.last_mut() {
                Some((_, last, same)) if same == answer => *last = offset,
                _ => lots.push((offset, offset, *answer)),
            }
        }
        return lots;
    };
    let first = batch.first_offset.max(start);
    if first <= batch.last_offset { vec![(first, batch.last_offset, *only)] } else { Vec::new() }
}

#[cfg(test)]
mod tests;
