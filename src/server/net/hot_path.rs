//! Access to this module's internals for `benches/hot_paths`. Nothing else may use this.

use bytes::BytesMut;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::AsyncWrite;

use super::frames::{Frames, ReadOutcome};
use super::outbox::Outbox;
use super::request_memory::RequestMemory;
use super::socket::Socket;
use crate::api::request::context::Reply;
use crate::types::budget::Reservation;

/// Splits bytes into frames, as a connection does.
pub struct Cutter(Frames);

impl Cutter {
    pub fn new(max_frame_bytes: usize, memory_bytes: usize) -> Self {
        Self(Frames::new(max_frame_bytes, Duration::from_secs(30), RequestMemory::new(memory_bytes)))
    }

    /// Splits what a socket received, up to its end or the first invalid bytes.
    pub fn cut(&mut self, mut socket: &[u8], mut each: impl FnMut(BytesMut, Reservation)) {
        let mut cx = Context::from_waker(Waker::noop());
        loop {
            match self.0.poll_frame(&mut cx) {
                Poll::Ready(Ok(frame)) => each(frame.bytes, frame.reservation),
                Poll::Ready(Err(_)) => return,
                Poll::Pending => {
                    let read = self.0.poll_read(&mut socket, &mut cx);
                    if !matches!(read, Poll::Ready(Ok(ReadOutcome::Bytes(_)))) {
                        return;
                    }
                }
            }
        }
    }
}

/// Sends replies as a connection does, to a socket that accepts everything.
#[derive(Default)]
pub struct Sender(Outbox);

impl Sender {
    /// The number of bytes sent: the reply with its length prefix.
    pub fn send(&mut self, reply: Reply, request: Arc<Reservation>) -> usize {
        let mut cx = Context::from_waker(Waker::noop());
        match self.0.put(reply, Some(request)).map(|()| self.0.poll_write(&mut Taker, &mut cx)) {
            Ok(Poll::Ready(Ok(written))) => written,
            _ => 0,
        }
    }
}

/// A socket that accepts everything.
struct Taker;

impl Socket for Taker {}

impl AsyncWrite for Taker {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
