//! Splits a connection's bytes into frames: `length i32`, then that many bytes.
//!
//! Reads go through a scratch buffer of the thread. An idle connection therefore holds no buffer, and one read can
//! bring many frames. Each frame gets its own buffer of exactly its size, so a slice of records that is kept for long
//! does not keep other requests in memory.
//!
//! A frame reserves memory for the bytes that have arrived, not for the length that it announces. A frame that arrives at
//! once reserves its memory at once. A frame waits for memory only while the broker has unread bytes of it, so an idle
//! client never waits in the queue.

use bytes::{Buf, BufMut, BytesMut};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Instant;

use super::request_memory::{Grant, Lane, RequestMemory};
use super::settings::{BODY_TIME, MAX_IN_FLIGHT, SCRATCH_BYTES};
use crate::types::budget::Reservation;

/// A rough estimate of the memory for a request besides its bytes, so that many empty frames are limited, too.
const FRAME_OVERHEAD_BYTES: usize = 512;

/// Memory that a large frame reserves before each read, and gives back if no bytes have arrived.
const READ_AHEAD_BYTES: usize = 1024 * 1024;

/// Read size while there is no free memory. It only shows whether the client sends anything.
const PROBE_BYTES: usize = 4 * 1024;

/// The capacity of a frame's buffer is at most this many times the bytes that have arrived. So an announced length alone
/// allocates nothing, and growing the buffer copies only a sixteenth of the frame.
const GROWTH_FACTOR: usize = 16;
/// The same while many frames need memory. Nobody reserves spare capacity, but it takes real memory whenever the
/// allocator hands out pages that were used before.
const BUSY_GROWTH_FACTOR: usize = 2;
const MIN_CAPACITY: usize = 4 * 1024;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; SCRATCH_BYTES].into_boxed_slice());
}

/// Why the bytes of a connection are not a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotAFrame {
    Tls,
    Http,
    Negative(i32),
    TooLong { length: usize, max: usize },
}

impl fmt::Display for NotAFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tls => write!(f, "the client uses TLS, but this listener is plaintext"),
            Self::Http => write!(f, "the client uses HTTP, but this listener is for Kafka clients"),
            Self::Negative(length) => write!(f, "the request's length is {length}"),
            Self::TooLong { length, max } => {
                write!(
                    f,
                    "the request has {length} bytes, but this broker takes at most {max} (socket.request.max.bytes, or a quarter of the memory that it may use)"
                )
            }
        }
    }
}

/// Interprets a length prefix. It may also be the beginning of another protocol.
fn frame_length(prefix: [u8; 4], max: usize) -> Result<usize, NotAFrame> {
    match &prefix {
        // A TLS handshake record of version 3.0 to 3.4.
        [0x16, 0x03, 0..=4, _] => return Err(NotAFrame::Tls),
        b"GET " | b"POST" | b"PUT " | b"HEAD" | b"OPTI" | b"DELE" | b"CONN" | b"PATC" | b"TRAC" | b"PRI " => {
            return Err(NotAFrame::Http);
        }
        _ => {}
    }
    let length = i32::from_be_bytes(prefix);
    match usize::try_from(length) {
        Err(_) => Err(NotAFrame::Negative(length)),
        Ok(length) if length > max => Err(NotAFrame::TooLong { length, max }),
        Ok(length) => Ok(length),
    }
}

/// A complete frame with its reservation.
pub struct Frame {
    pub bytes: BytesMut,
    pub reservation: Reservation,
}

enum State {
    /// A part of a length prefix.
    Prefix {
        bytes: [u8; 4],
        have: usize,
    },
    Body(Body),
}

const NO_PREFIX: State = State::Prefix { bytes: [0; 4], have: 0 };

/// An incomplete frame.
struct Body {
    length: usize,
    /// Whether the frame uses the newcomers' lane, also if the connection stops being one meanwhile.
    is_newcomers: bool,
    bytes: BytesMut,
    /// None before the first byte.
    memory: Option<Reservation>,
    /// Whether `memory` is for the whole frame.
    has_whole: bool,
    /// When the clock started, and how many bytes had arrived then. None while the broker itself does not read.
    clock: Option<(Instant, usize)>,
}

impl Body {
    fn new(length: usize, is_newcomers: bool) -> Self {
        Self { length, is_newcomers, bytes: BytesMut::new(), memory: None, has_whole: false, clock: None }
    }

    fn lane<'a>(&self, memory: &'a RequestMemory) -> &'a Lane {
        memory.lane(self.length, self.is_newcomers)
    }

    fn missing_bytes(&self) -> usize {
        self.length - self.bytes.len()
    }

    /// Reserved bytes that have not arrived yet.
    fn reserved_ahead(&self) -> usize {
        match &self.memory {
            Some(_) if self.has_whole => self.missing_bytes(),
            Some(memory) => memory.bytes().saturating_sub(self.bytes.len() + FRAME_OVERHEAD_BYTES),
            None => 0,
        }
    }

    /// Makes sure that `ahead` more bytes are reserved. Returns false if there is not enough free memory.
    fn try_reserve(&mut self, lane: &Lane, ahead: usize) -> bool {
        let has = self.reserved_ahead();
        match &mut self.memory {
            Some(memory) => has >= ahead || memory.try_grow(ahead - has),
            None => {
                self.memory = lane.try_reserve(ahead + FRAME_OVERHEAD_BYTES);
                self.memory.is_some()
            }
        }
    }

    fn add(&mut self, grant: Grant) {
        match (grant, &mut self.memory) {
            (Grant::Part(part), Some(memory)) => memory.merge(part),
            (Grant::Part(part), None) => self.memory = Some(part),
            (Grant::Whole(whole), _) => {
                self.memory = Some(whole);
                self.has_whole = true;
            }
        }
    }

    /// Gives back the memory for bytes that have not arrived.
    fn release_ahead(&mut self) {
        if let Some(memory) = &mut self.memory
            && !self.has_whole
        {
            memory.shrink_to(self.bytes.len() + FRAME_OVERHEAD_BYTES);
        }
    }

    /// Grows the buffer if necessary. `arrived` includes bytes that are not in the buffer yet.
    fn grow_buffer(&mut self, lane: &Lane, arrived: usize) {
        let is_sparing = arrived < self.length && !self.has_whole && lane.is_busy();
        let factor = if is_sparing { BUSY_GROWTH_FACTOR } else { GROWTH_FACTOR };
        let wanted = self.length.min(arrived.saturating_mul(factor).max(MIN_CAPACITY));
        let capacity = self.bytes.capacity();
        if capacity < wanted && (capacity <= arrived || wanted == self.length) {
            let mut larger = BytesMut::with_capacity(wanted);
            larger.extend_from_slice(&self.bytes);
            self.bytes = larger;
        }
    }

    /// Reads directly into the buffer. None if there is no free memory.
    fn poll_read<S: AsyncRead + Unpin>(
        &mut self,
        lane: &Lane,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Option<Poll<io::Result<usize>>> {
        // If this fails, the frame may still have memory from a grant.
        self.try_reserve(lane, self.missing_bytes().min(READ_AHEAD_BYTES));
        let limit = self.reserved_ahead().min(self.missing_bytes());
        if limit == 0 {
            return None;
        }
        self.grow_buffer(lane, self.bytes.len());
        let read = poll_read_into(stream, cx, &mut (&mut self.bytes).limit(limit));
        if read.is_pending() {
            self.release_ahead();
        }
        Some(read)
    }
}

enum Cut {
    Frame(Frame),
    NeedsBytes,
    /// There are more bytes, but no memory for them.
    NeedsMemory,
}

pub enum ReadOutcome {
    /// This many bytes were read. Frames may be complete now.
    Bytes(usize),
    End,
}

/// The frames of one connection.
pub struct Frames {
    state: State,
    /// Frames that were complete after one read.
    ready: VecDeque<Frame>,
    /// Bytes behind the frames in `ready`, or behind a frame that waits for memory. At most one scratch buffer.
    stash: BytesMut,
    /// Waits for memory.
    grant: Option<Pin<Box<dyn Future<Output = Grant> + Send>>>,
    max_bytes: usize,
    body_grace: Duration,
    memory: RequestMemory,
    /// Whether no request of this connection has been answered yet.
    is_newcomer: bool,
}

impl Frames {
    pub fn new(max_bytes: usize, body_grace: Duration, memory: RequestMemory) -> Self {
        Self {
            state: NO_PREFIX,
            ready: VecDeque::new(),
            stash: BytesMut::new(),
            grant: None,
            max_bytes,
            body_grace,
            memory,
            is_newcomer: true,
        }
    }

    /// For the frames whose length has not arrived yet.
    pub fn set_max_bytes(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
    }

    /// What always holds between two steps: there is memory for all bytes of a frame that have arrived. Debug builds check it.
    fn invariants(&self) {
        debug_assert!(self.ready.len() <= MAX_IN_FLIGHT);
        if let State::Body(body) = &self.state {
            let reserved = body.memory.as_ref().map_or(0, Reservation::bytes);
            debug_assert!(body.bytes.len() <= body.length, "{} of {} bytes", body.bytes.len(), body.length);
            let is_covered = body.has_whole || body.bytes.len() <= reserved;
            debug_assert!(is_covered, "{} bytes, and memory for {reserved}", body.bytes.len());
        } else {
            debug_assert!(self.grant.is_none(), "it waits for memory for no frame");
        }
    }

    /// The broker has answered a request of this connection.
    pub fn note_answered(&mut self) {
        self.is_newcomer = false;
    }

    /// All bytes that the connection has brought, if they did not begin with a frame.
    pub fn unframed_bytes(&self) -> Option<Vec<u8>> {
        let State::Prefix { bytes, .. } = &self.state else { return None };
        self.is_newcomer.then(|| [&bytes[..], &self.stash].concat())
    }

    pub fn awaits_memory(&self) -> bool {
        self.grant.is_some()
    }

    /// When to check [`Self::blocks_others`].
    pub fn body_deadline(&self) -> Option<Instant> {
        match &self.state {
            State::Body(Body { clock: Some((started, _)), .. }) => Some(*started + self.body_grace),
            _ => None,
        }
    }

    /// Whether others wait for this frame's memory, and the frame has arrived too slowly since its clock started.
    pub fn blocks_others(&self) -> bool {
        let State::Body(Body { length, bytes, memory: Some(memory), clock: Some((started, had_bytes)), .. }) =
            &self.state
        else {
            return false;
        };
        let arrived = bytes.len().saturating_sub(*had_bytes) as f64 / *length as f64;
        memory.is_wanted() && arrived < started.elapsed().as_secs_f64() / BODY_TIME.as_secs_f64()
    }

    pub fn restart_clock(&mut self) {
        if let State::Body(body) = &mut self.state {
            body.clock = Some((Instant::now(), body.bytes.len()));
        }
    }

    /// The broker does not read this connection until the next [`Self::poll_frame`]. Until then the connection neither
    /// waits for memory nor holds any for bytes that have not arrived.
    pub fn pause(&mut self) {
        self.grant = None;
        if let State::Body(body) = &mut self.state {
            body.clock = None;
            body.release_ahead();
        }
    }

    /// The next frame from the bytes that were read. Pending means that more bytes must be read, or that there is no
    /// memory yet. In the latter case it wakes the task.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, NotAFrame>> {
        if let Some(frame) = self.ready.pop_front() {
            return Poll::Ready(Ok(frame));
        }
        loop {
            if let Some(grant) = &mut self.grant {
                let grant = ready!(grant.as_mut().poll(cx));
                self.grant = None;
                if let State::Body(body) = &mut self.state {
                    body.add(grant);
                }
            }
            let mut stash = std::mem::take(&mut self.stash);
            let cut = self.cut(&mut stash);
            if !stash.is_empty() {
                self.stash = stash;
            }
            self.invariants();
            match cut {
                Ok(Cut::Frame(frame)) => return Poll::Ready(Ok(frame)),
                Ok(Cut::NeedsBytes) => {
                    if let State::Body(Body { clock: None, .. }) = &self.state {
                        self.restart_clock();
                    }
                    return Poll::Pending;
                }
                Ok(Cut::NeedsMemory) => self.wait_for_memory(),
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    /// Adds bytes from `input` to the current frame, as far as there is memory for them.
    fn cut(&mut self, input: &mut impl Buf) -> Result<Cut, NotAFrame> {
        if let State::Prefix { bytes, have } = &mut self.state {
            while *have < bytes.len() && input.has_remaining() {
                if let Some(place) = bytes.get_mut(*have) {
                    *place = input.get_u8();
                }
                *have += 1;
            }
            if *have < bytes.len() {
                return Ok(Cut::NeedsBytes);
            }
            self.state = State::Body(Body::new(frame_length(*bytes, self.max_bytes)?, self.is_newcomer));
        }
        let State::Body(body) = &mut self.state else { return Ok(Cut::NeedsBytes) };
        let more = body.missing_bytes().min(input.remaining());
        if more == 0 && body.missing_bytes() > 0 {
            return Ok(Cut::NeedsBytes);
        }
        let lane = body.lane(&self.memory);
        if !body.try_reserve(lane, more) {
            return Ok(Cut::NeedsMemory);
        }
        body.grow_buffer(lane, body.bytes.len() + more);
        body.bytes.put(input.take(more));
        if body.missing_bytes() > 0 {
            return Ok(Cut::NeedsBytes);
        }
        match std::mem::replace(&mut self.state, NO_PREFIX) {
            State::Body(Body { bytes, memory: Some(reservation), .. }) => Ok(Cut::Frame(Frame { bytes, reservation })),
            _ => Ok(Cut::NeedsBytes),
        }
    }

    fn wait_for_memory(&mut self) {
        let State::Body(body) = &mut self.state else { return };
        body.clock = None;
        let part = body.missing_bytes().min(SCRATCH_BYTES) + FRAME_OVERHEAD_BYTES;
        let lane = body.lane(&self.memory).clone();
        self.grant = Some(Box::pin(lane.reserve(part, body.length + FRAME_OVERHEAD_BYTES)));
    }

    /// Whether [`Self::poll_read`] can be called. It cannot while the connection waits for memory.
    pub fn wants_bytes(&self) -> bool {
        self.ready.is_empty() && self.stash.is_empty() && self.grant.is_none()
    }

    /// Reads once. Call this when [`Self::poll_frame`] returns nothing more.
    pub fn poll_read<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<ReadOutcome>> {
        let lane = match &mut self.state {
            State::Prefix { .. } => self.memory.lane(0, self.is_newcomer),
            State::Body(body) => {
                let lane = body.lane(&self.memory);
                // The first bytes go through the scratch buffer, so an announced length alone allocates no buffer.
                if body.missing_bytes().min(body.bytes.len()) >= SCRATCH_BYTES / 2
                    && let Some(read) = body.poll_read(lane, stream, cx)
                {
                    return Poll::Ready(Ok(outcome(ready!(read)?)));
                }
                lane
            }
        };
        let limit = if lane.available_bytes() < SCRATCH_BYTES { PROBE_BYTES } else { SCRATCH_BYTES };
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(scratch.get_mut(..limit).unwrap_or_default());
            ready!(Pin::new(stream).poll_read(cx, &mut buffer))?;
            let mut input = buffer.filled();
            // An invalid prefix stays where it is. `poll_frame` reports it after the frames before it.
            while self.ready.len() < MAX_IN_FLIGHT
                && let Ok(Cut::Frame(frame)) = self.cut(&mut input)
            {
                self.ready.push_back(frame);
            }
            self.stash.extend_from_slice(input);
            self.invariants();
            Poll::Ready(Ok(outcome(buffer.filled().len())))
        })
    }
}

fn outcome(read: usize) -> ReadOutcome {
    if read == 0 { ReadOutcome::End } else { ReadOutcome::Bytes(read) }
}

/// Reads once into uninitialised memory. Only the bytes that were read become part of the buffer.
fn poll_read_into<S: AsyncRead + Unpin>(
    stream: &mut S,
    cx: &mut Context<'_>,
    buffer: &mut impl BufMut,
) -> Poll<io::Result<usize>> {
    let mut read = std::pin::pin!(tokio::io::AsyncReadExt::read_buf(stream, buffer));
    read.as_mut().poll(cx)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_unfinished_frames_have_little_spare_capacity() {
        let memory = RequestMemory::new(64 << 20);
        let beginning = [&1_000_000_i32.to_be_bytes()[..], &vec![0; SCRATCH_BYTES]].concat();
        let mut connections: Vec<_> = (0..200).map(|_| Frames::new(1 << 20, BODY_TIME, memory.clone())).collect();
        let mut capacity_bytes = 0;
        for frames in &mut connections {
            frames.note_answered();
            assert!(matches!(frames.cut(&mut &beginning[..]), Ok(Cut::NeedsBytes)));
            let State::Body(body) = &frames.state else { panic!("the frame has begun") };
            capacity_bytes += body.bytes.capacity();
        }
        assert!(capacity_bytes < 64 << 20, "{capacity_bytes} bytes");
    }

    #[test]
    fn other_protocols_are_called_by_their_name() {
        let length_of = |prefix: &[u8; 4]| frame_length(*prefix, 1 << 30).map_err(|error| error.to_string());
        assert_eq!(length_of(&[0, 0, 1, 0]), Ok(256));
        for hello in [[0x16, 3, 1, 2], [0x16, 3, 3, 0]] {
            assert!(length_of(&hello).unwrap_err().contains("TLS"));
        }
        for verb in [b"GET ", b"POST", b"HEAD", b"PUT ", b"PRI "] {
            assert!(length_of(verb).unwrap_err().contains("HTTP"));
        }
        assert_eq!(frame_length(*b"XYZ!", 1000), Err(NotAFrame::TooLong { length: 0x5859_5a21, max: 1000 }));
        assert_eq!(frame_length([0xff; 4], 1000), Err(NotAFrame::Negative(-1)));
        // Also with a limit that would allow such a length.
        assert_eq!(frame_length(*b"GET ", i32::MAX as usize), Err(NotAFrame::Http));
    }
}
