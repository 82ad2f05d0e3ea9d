//! One connection: reads frames, begins each request, and sends the replies in the order of the requests. Each
//! connection is one task, and requests do not spawn tasks.
//!
//! A request begins as soon as its frame is complete, with three exceptions: an earlier request that must not overlap
//! is still running, too many requests are in flight, or the client has left too many replies unread. An error here
//! ends only this connection.

use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::VecDeque;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};
use tokio::io::AsyncRead;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use super::frames::{Frame, Frames, NotAFrame, ReadOutcome};
use super::http::{self, HttpService, Stream};
use super::outbox::Outbox;
use super::request_memory::RequestMemory;
use super::settings::{
    CLIENT_CHECK_INTERVAL, CLOSING_FLUSH, LOGIN_TIME, MAX_IN_FLIGHT, MAX_UNSENT_BYTES, MIN_REPLY_BYTES_PER_SECOND,
    ORPHAN_TIME,
};
use super::socket::Socket;
use super::telemetry::ListenerMetrics;
use crate::api::request::activity::Wait;
use crate::api::request::context::{CloseReason, ClosedBy, Connection, Dispatch, FirstStage, Outcome};
use crate::types::budget::Reservation;
use crate::types::piece::Piece;

/// Reads of one connection before other tasks of the thread get their turn.
const ROUNDS_PER_TURN: usize = 8;
/// Number of requests begun between two writes.
const FRAMES_PER_ROUND: usize = MAX_IN_FLIGHT;
/// Records in replies are slices of the store's memory. A client that needs longer than this to read them gets copies, so that the store can use its memory again.
const PINNED_FOR: Duration = Duration::from_millis(200);

/// How far a server's shutdown is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Serving,
    /// No new requests begin. Connections close when their requests are answered.
    Draining,
    /// Connections close now.
    Ended,
}

#[derive(Debug)]
pub enum Ended {
    /// The client closed it, either between requests or in the middle of one.
    ByClient,
    /// No bytes moved for `connections.max.idle.ms`.
    Idle,
    Draining,
    /// The client has not said in time who it is.
    NoLogin,
    /// The TLS handshake failed.
    Handshake(String),
    /// A new revocation list has the client's certificate.
    Revoked,
    /// A request arrived too slowly, and others waited for its memory.
    SlowBody,
    /// The client did not read its replies, and others waited for their memory.
    SlowReader,
    NotAFrame(NotAFrame),
    /// It goes on as an HTTP connection.
    Http(Box<dyn Stream>),
    Request(CloseReason),
    Io(io::Error),
}

impl Ended {
    /// Whether the client did something that an operator may want to know.
    pub fn is_fault(&self) -> bool {
        match self {
            Self::NotAFrame(_)
            | Self::Request(_)
            | Self::SlowBody
            | Self::SlowReader
            | Self::NoLogin
            | Self::Revoked
            | Self::Handshake(_) => true,
            Self::ByClient | Self::Idle | Self::Draining | Self::Http(_) | Self::Io(_) => false,
        }
    }

    pub fn closed_by(&self) -> ClosedBy {
        let resets = [io::ErrorKind::ConnectionReset, io::ErrorKind::BrokenPipe];
        match self {
            Self::ByClient => ClosedBy::Client,
            // With TLS, that is a close without close_notify.
            Self::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => ClosedBy::Client,
            Self::Io(error) if resets.contains(&error.kind()) => ClosedBy::Reset,
            _ if self.is_fault() => ClosedBy::Fault,
            _ => ClosedBy::Broker,
        }
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ByClient => write!(f, "closed by the client"),
            Self::Idle => write!(f, "idle for connections.max.idle.ms"),
            Self::Draining => write!(f, "the broker is stopping"),
            Self::Handshake(why) => write!(f, "the TLS handshake failed: {why}"),
            Self::Revoked => write!(f, "the client's certificate has been revoked"),
            Self::NoLogin => write!(f, "the client did not log in within {} s", LOGIN_TIME.as_secs()),
            Self::SlowBody => {
                write!(f, "the request's bytes arrived too slowly while other requests waited for their memory")
            }
            Self::SlowReader => {
                write!(f, "the client did not read its replies while other requests waited for their memory")
            }
            Self::NotAFrame(what) => what.fmt(f),
            Self::Http(_) => write!(f, "the client uses HTTP"),
            Self::Request(reason) => reason.fmt(f),
            Self::Io(error) => error.fmt(f),
        }
    }
}

#[derive(Clone)]
pub struct Shared {
    pub dispatch: Arc<dyn Dispatch>,
    pub http: Option<Arc<dyn HttpService>>,
    pub memory: RequestMemory,
    pub max_request_bytes: usize,
    pub max_idle: Option<Duration>,
    pub body_grace: Duration,
    pub reply_grace: Duration,
    pub metrics: ListenerMetrics,
    pub phase: watch::Receiver<Phase>,
}

pub async fn serve<S>(stream: S, connection: Arc<Connection>, shared: Shared) -> Ended
where
    S: AsyncRead + Socket + Send + 'static,
{
    let mut phase = shared.phase.clone();
    let mut driver = Driver::new(stream, connection, shared);
    let ended = loop {
        let turn = tokio::select! {
            biased;
            ended = std::future::poll_fn(|cx| driver.poll(cx)) => Some(ended),
            changed = poll_when_woken(phase.changed()) => changed.and_then(Result::err).map(|_| Ended::Draining),
        };
        if let Some(ended) = turn {
            break ended;
        }
        match *phase.borrow_and_update() {
            Phase::Serving => {}
            Phase::Draining => driver.draining = true,
            Phase::Ended => break Ended::Draining,
        }
    };
    if let (Ended::NotAFrame(NotAFrame::Http), Some(_)) = (&ended, &driver.shared.http)
        && let Some(read) = driver.frames.unframed_bytes()
    {
        return Ended::Http(http::rewound(driver.stream, read.into()));
    }
    driver.stream.say_end();
    driver.connection.note_end();
    driver.orphan(&ended);
    ended
}

/// Polls `future` only when it has woken the task itself, and not for each request of the connection.
async fn poll_when_woken<T>(future: impl Future<Output = T>) -> Option<T> {
    FuturesUnordered::from_iter([future]).next().await
}

type BoxOutcome = Pin<Box<dyn Future<Output = Outcome> + Send>>;

struct Slot {
    state: SlotState,
    /// `None` once the request has given it back.
    memory: Option<Arc<Reservation>>,
}

#[allow(clippy::large_enum_variant, reason = "an allocation for each request would cost more than the space")]
enum SlotState {
    Running { outcome: BoxOutcome, overlaps_after: Option<FirstStage> },
    Done(Outcome),
}

impl Slot {
    /// Whether the next request of the connection must wait for this one.
    fn blocks(&self) -> bool {
        match &self.state {
            SlotState::Running { overlaps_after, .. } => !overlaps_after.as_ref().is_some_and(FirstStage::is_over),
            SlotState::Done(_) => false,
        }
    }
}

/// When the oldest unsent reply was queued, and how many bytes had been written by then.
#[derive(Clone, Copy)]
struct Unsent {
    since: Instant,
    written_bytes: u64,
}

struct Driver<S> {
    stream: S,
    connection: Arc<Connection>,
    shared: Shared,
    frames: Frames,
    slots: VecDeque<Slot>,
    outbox: Outbox,
    /// The latest request must not overlap and is still running.
    blocked: bool,
    /// The connection closes at this request's turn. Until then, no later batch of a producer may overtake it.
    has_failed_request: bool,
    unsent: Option<Unsent>,
    /// When to copy the replies that are still unsent.
    unpin_at: Option<Instant>,
    draining: bool,
    end_of_input: bool,
    /// Set when the connection closes after the replies before this point, with a deadline.
    ending: Option<(Ended, Instant)>,
    last_moved: Instant,
    /// No request begins before, because the client is above a quota (KIP-219).
    muted_until: Option<Instant>,
    /// `None` once the client has logged in, or if it need not.
    login_by: Option<Instant>,
    /// When to look whether the client has gone, while a request runs that needs it. Nothing is read meanwhile.
    client_check_at: Option<Instant>,
    timer: Pin<Box<Sleep>>,
}

impl<S: AsyncRead + Socket> Driver<S> {
    fn new(stream: S, connection: Arc<Connection>, shared: Shared) -> Self {
        let now = Instant::now();
        let login_by = connection.awaits_login().then(|| now + LOGIN_TIME);
        let max_bytes = login_by.and(connection.login()).map_or(usize::MAX, |login| login.rules.max_receive_bytes);
        let frames = Frames::new(shared.max_request_bytes.min(max_bytes), shared.body_grace, shared.memory.clone());
        let timer = Box::pin(tokio::time::sleep_until(now + shared.max_idle.unwrap_or(NEVER)));
        Self {
            stream,
            connection,
            shared,
            frames,
            slots: VecDeque::new(),
            outbox: Outbox::default(),
            blocked: false,
            has_failed_request: false,
            unsent: None,
            unpin_at: None,
            draining: false,
            end_of_input: false,
            ending: None,
            last_moved: now,
            muted_until: None,
            login_by,
            client_check_at: None,
            timer,
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Ended> {
        // After a pause of the process, a request must know this before it goes on.
        if self.blocked && self.client_check_at.is_some() && self.stream.is_closed() {
            self.connection.note_end();
        }

        let slots = self.slots.len();
        for index in 0..slots {
            self.poll_slot(index, cx);
        }
        for _ in 0..ROUNDS_PER_TURN {
            let more_is_here = self.begin_frames(cx);
            self.connection.activity.set_waits(Wait::RequestMemory, self.frames.awaits_memory());
            if let Poll::Ready(Err(error)) = self.poll_write(cx) {
                return Poll::Ready(self.ending.take().map_or(Ended::Io(error), |(ended, _)| ended));
            }
            if let Some(ended) = self.finished() {
                return Poll::Ready(ended);
            }
            if !self.may_begin() {
                self.frames.pause();
                return self.poll_timer(cx);
            }
            if more_is_here {
                continue;
            }
            if !self.frames.wants_bytes() {
                return self.poll_timer(cx);
            }
            match self.frames.poll_read(&mut self.stream, cx) {
                Poll::Ready(Ok(ReadOutcome::Bytes(read))) => {
                    self.shared.metrics.received_bytes.increment(read as u64);
                    self.last_moved = Instant::now();
                }
                Poll::Ready(Ok(ReadOutcome::End)) => self.end_of_input = true,
                Poll::Ready(Err(error)) => return Poll::Ready(Ended::Io(error)),
                Poll::Pending => return self.poll_timer(cx),
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Begins the requests that have arrived, up to the limit of a round, so that one write can send their replies.
    /// Returns false when there are no more complete frames.
    fn begin_frames(&mut self, cx: &mut Context<'_>) -> bool {
        self.collect();
        for _ in 0..FRAMES_PER_ROUND {
            if !self.may_begin() {
                break;
            }
            match self.frames.poll_frame(cx) {
                Poll::Ready(Ok(frame)) => self.begin(frame, cx),
                Poll::Ready(Err(error)) => self.end(Ended::NotAFrame(error)),
                Poll::Pending => return false,
            }
            self.collect();
        }
        true
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = ready!(self.outbox.poll_write(&mut self.stream, cx))?;
        if written > 0 {
            self.shared.metrics.sent_bytes.increment(written as u64);
            self.last_moved = Instant::now();
        }
        if self.outbox.is_empty() {
            (self.unsent, self.unpin_at) = (None, None);
        }
        Poll::Ready(Ok(()))
    }

    fn may_begin(&self) -> bool {
        !self.blocked
            && !self.has_failed_request
            && self.muted_until.is_none()
            && !self.draining
            && !self.end_of_input
            && self.ending.is_none()
            && self.slots.len() < MAX_IN_FLIGHT
            && self.outbox.unsent_bytes() <= MAX_UNSENT_BYTES
    }

    /// Begins a request and runs its first stage.
    fn begin(&mut self, frame: Frame, cx: &mut Context<'_>) {
        let memory = Arc::new(frame.reservation);
        let lent = Arc::clone(&memory);
        let begun = catch_unwind(AssertUnwindSafe(|| self.shared.dispatch.begin(&self.connection, frame.bytes, lent)));
        let state = match begun {
            // It has waited behind another request, and its client is gone.
            Ok(begun) if begun.needs_client && self.stream.is_closed() => {
                self.end_of_input = true;
                return;
            }
            Ok(begun) => {
                self.client_check_at = begun.needs_client.then(|| Instant::now() + CLIENT_CHECK_INTERVAL);
                SlotState::Running { outcome: begun.outcome, overlaps_after: begun.overlaps_after }
            }
            Err(panic) => SlotState::Done(Err(panicked(&*panic))),
        };
        self.has_failed_request |= matches!(state, SlotState::Done(Err(_)));
        self.slots.push_back(Slot { state, memory: Some(memory) });
        self.poll_slot(self.slots.len() - 1, cx);
    }

    fn poll_slot(&mut self, index: usize, cx: &mut Context<'_>) {
        let Some(slot) = self.slots.get_mut(index) else { return };
        let SlotState::Running { outcome, overlaps_after } = &mut slot.state else { return };
        let polled = catch_unwind(AssertUnwindSafe(|| outcome.as_mut().poll(cx)));
        if overlaps_after.as_ref().is_some_and(FirstStage::is_over) {
            // The store keeps the reservation as long as it needs the request's bytes. The reply may have to wait for earlier ones.
            slot.memory = None;
        }
        match polled {
            Ok(Poll::Pending) => {}
            Ok(Poll::Ready(mut result)) => {
                // An earlier request may keep this reply waiting for long.
                if index > 0
                    && overlaps_after.is_none()
                    && let Ok(Some(reply)) = &mut result
                {
                    reply.pieces.iter_mut().for_each(Piece::unpin);
                }
                slot.state = SlotState::Done(result);
            }
            Err(panic) => slot.state = SlotState::Done(Err(panicked(&*panic))),
        }
        self.has_failed_request |= matches!(slot.state, SlotState::Done(Err(_)));
        if let Some(time) = self.connection.take_mute() {
            let until = Instant::now() + time;
            self.muted_until = Some(self.muted_until.map_or(until, |known| known.max(until)));
            self.connection.activity.set_waits(Wait::Quota, true);
        }
        // No request begins after one that blocks, so this is the last one.
        self.blocked = self.slots.back().is_some_and(Slot::blocks);
    }

    /// Moves the replies of completed requests from the front of the queue to the outbox.
    fn collect(&mut self) {
        while let Some(slot) = self.slots.pop_front_if(|slot| matches!(slot.state, SlotState::Done(_))) {
            if self.is_mute() {
                continue;
            }
            let SlotState::Done(outcome) = slot.state else { continue };
            if outcome.is_ok() {
                self.frames.note_answered();
            }
            match outcome {
                Ok(None) => {}
                Ok(Some(mut reply)) => {
                    let ends = reply.ends.take();
                    if let Err(too_long) = self.outbox.put(reply, slot.memory) {
                        let what = format!("a reply of {} bytes is too long for the protocol", too_long.0);
                        self.end(Ended::Request(CloseReason::Internal(what)));
                    }
                    if let Some(reason) = ends {
                        self.end(Ended::Request(reason));
                    }
                    if self.login_by.is_some() && !self.connection.awaits_login() {
                        self.login_by = None;
                        self.frames.set_max_bytes(self.shared.max_request_bytes);
                    }
                }
                // Later requests get no answer, so the client sees that the connection ends here.
                Err(reason) => self.end(Ended::Request(reason)),
            }
        }
    }

    /// Ends the connection after the replies before this point are sent.
    fn end(&mut self, ended: Ended) {
        if self.ending.is_none() {
            self.ending = Some((ended, Instant::now() + CLOSING_FLUSH));
        }
    }

    /// Whether only the replies in the outbox are still sent, because a request ended the connection.
    fn is_mute(&self) -> bool {
        matches!(self.ending, Some((Ended::Request(_), _)))
    }

    /// The reason for the end, if there is nothing left to do.
    fn finished(&mut self) -> Option<Ended> {
        if !self.outbox.is_empty() || !(self.slots.is_empty() || self.is_mute()) {
            return None;
        }
        if let Some((ended, _)) = self.ending.take() {
            return Some(ended);
        }
        if self.end_of_input {
            return Some(Ended::ByClient);
        }
        self.draining.then_some(Ended::Draining)
    }

    /// Checks the deadlines, and sets the timer for the next one.
    fn poll_timer(&mut self, cx: &mut Context<'_>) -> Poll<Ended> {
        if self.unsent.is_none() && !self.outbox.is_empty() {
            self.unsent = Some(self.unsent_now());
        }
        if self.unpin_at.is_none() && self.outbox.pins_memory() {
            self.unpin_at = Some(Instant::now() + PINNED_FOR);
        }
        loop {
            let deadline = self.deadline();
            if deadline < self.timer.deadline() {
                self.timer.as_mut().reset(deadline);
            }
            if self.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            let now = Instant::now();
            if self.muted_until.is_some_and(|until| until <= now) {
                self.muted_until = None;
                self.connection.activity.set_waits(Wait::Quota, false);
                // The next poll begins the requests that have arrived.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if deadline <= now
                && let Some(ended) = self.overdue(now)
            {
                return Poll::Ready(ended);
            }
            let deadline = self.deadline();
            self.timer.as_mut().reset(deadline);
        }
    }

    /// The next deadline of this connection.
    fn deadline(&self) -> Instant {
        let never = || self.last_moved + NEVER;
        if let Some((_, by)) = &self.ending {
            // Requests from before the end may take their time.
            return if self.slots.is_empty() || self.is_mute() { *by } else { never() };
        }
        let busy = !self.slots.is_empty() && self.outbox.is_empty();
        let idle = self.shared.max_idle.filter(|_| !busy).map(|max_idle| self.last_moved + max_idle);
        let all = [
            idle,
            self.frames.body_deadline(),
            self.unread_deadline(),
            self.unpin_at,
            self.muted_until,
            self.login_by,
            self.client_check_at,
        ];
        all.into_iter().flatten().min().unwrap_or_else(never)
    }

    fn unsent_now(&self) -> Unsent {
        Unsent { since: Instant::now(), written_bytes: self.outbox.written_bytes() }
    }

    /// When to check whether others wait for the memory of unread replies.
    fn unread_deadline(&self) -> Option<Instant> {
        let unsent = self.unsent?;
        let left = self.outbox.written_bytes().saturating_sub(unsent.written_bytes);
        let earned = Duration::from_millis(left.saturating_mul(1000) / MIN_REPLY_BYTES_PER_SECOND);
        Some(unsent.since + self.shared.reply_grace + earned)
    }

    /// `None` if the deadline was only a reminder to check something.
    fn overdue(&mut self, now: Instant) -> Option<Ended> {
        if let Some((ended, _)) = self.ending.take() {
            return Some(ended);
        }
        if self.client_check_at.take_if(|at| *at <= now).is_some() && self.blocked {
            if self.stream.is_closed() {
                return Some(Ended::ByClient);
            }
            self.client_check_at = Some(now + CLIENT_CHECK_INTERVAL);
        }
        if self.unpin_at.take_if(|at| *at <= now).is_some() {
            self.outbox.unpin();
        }
        if self.unread_deadline().is_some_and(|unread| unread <= now) {
            if self.outbox.is_wanted() {
                return Some(Ended::SlowReader);
            }
            self.unsent = Some(self.unsent_now());
        }
        if self.frames.body_deadline().is_some_and(|body| body <= now) {
            if self.frames.blocks_others() {
                return Some(Ended::SlowBody);
            }
            self.frames.restart_clock();
        }
        if self.login_by.is_some_and(|login| login <= now) {
            return Some(Ended::NoLogin);
        }
        (self.deadline() <= now).then_some(Ended::Idle)
    }

    /// Lets the running requests continue for a while without their connection, because Kafka finishes them, too.
    fn orphan(mut self, ended: &Ended) {
        let mut running: Vec<_> =
            self.slots.drain(..).filter(|slot| matches!(slot.state, SlotState::Running { .. })).collect();
        if running.is_empty() || matches!(ended, Ended::Draining) {
            return;
        }
        tokio::spawn(tokio::time::timeout(ORPHAN_TIME, async move {
            for slot in &mut running {
                if let SlotState::Running { outcome, .. } = &mut slot.state {
                    // Nobody receives the outcome. A panic ends only this task.
                    let _ = outcome.await;
                }
            }
        }));
    }
}

/// Stands for "no limit". Longer than any process runs, but short enough for a timer.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

fn panicked(panic: &(dyn std::any::Any + Send)) -> CloseReason {
    let what = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic".to_owned());
    CloseReason::Internal(format!("panic: {what}"))
}
