//! What a connection needs from its socket besides reading: writing many slices at once, and sending from files.

use futures_util::FutureExt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncWrite, Interest};
use tokio::net::TcpStream;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{SendAncillaryBuffer, SendFlags};

use crate::types::piece::FileSlice;

/// Maximum length of a part of a file that the kernel sends at once, so that one fast client does not block the
/// thread's other connections.
const SEND_FILE_BYTES: usize = 1024 * 1024;

pub trait Socket: AsyncWrite + Unpin {
    /// Writes some of the slices. `more` says that other bytes follow at once, so that the kernel may wait to fill a
    /// packet.
    fn poll_write_slices(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        _more: bool,
    ) -> Poll<io::Result<usize>> {
        Pin::new(self).poll_write_vectored(cx, slices)
    }

    /// Sends some of a file without reading it. [`io::ErrorKind::Unsupported`] means that the caller must read and
    /// write it instead.
    fn poll_send_file(&mut self, _: &mut Context<'_>, _: &FileSlice) -> Poll<io::Result<usize>> {
        Poll::Ready(Err(io::ErrorKind::Unsupported.into()))
    }

    /// Tells the client that the connection ends on purpose, if the protocol can say that.
    fn say_end(&mut self) {}

    /// Whether the client has closed the connection, even if there are bytes from before that nobody has read.
    fn is_closed(&self) -> bool {
        false
    }
}

impl Socket for TcpStream {
    fn poll_write_slices(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        more: bool,
    ) -> Poll<io::Result<usize>> {
        if !more {
            return Pin::new(self).poll_write_vectored(cx, slices);
        }
        poll_io(self, cx, |stream| {
            let flags = SendFlags::MORE | SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
            Ok(rustix::net::sendmsg(stream, slices, &mut SendAncillaryBuffer::default(), flags)?)
        })
    }

    /// The store has loaded these bytes into the page cache, usually just before. If the system
    /// has dropped them since, the kernel waits for the disk here.
    fn poll_send_file(&mut self, cx: &mut Context<'_>, slice: &FileSlice) -> Poll<io::Result<usize>> {
        let Some(file) = slice.descriptor() else { return Poll::Ready(Err(io::ErrorKind::Unsupported.into())) };
        let sent = ready!(poll_io(self, cx, |stream| {
            let mut position = slice.position();
            Ok(rustix::fs::sendfile(stream, file, Some(&mut position), slice.len().min(SEND_FILE_BYTES))?)
        }));
        Poll::Ready(match sent {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            // Some file systems do not support this.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Err(io::ErrorKind::Unsupported.into()),
            sent => sent,
        })
    }

    fn is_closed(&self) -> bool {
        let ready = self.ready(Interest::READABLE).now_or_never();
        if ready.is_some_and(|ready| ready.is_ok_and(|ready| ready.is_read_closed())) {
            return true;
        }

        // Tokio may not have heard of it yet: it reads from a new connection before the kernel's first event.
        let mut watched = [PollFd::new(self, PollFlags::RDHUP)];
        poll(&mut watched, Some(&Timespec::default())).is_ok_and(|ready_count| ready_count > 0)
    }
}

fn poll_io(
    stream: &TcpStream,
    cx: &mut Context<'_>,
    mut write: impl FnMut(&TcpStream) -> io::Result<usize>,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(stream.poll_write_ready(cx))?;
        match stream.try_io(Interest::WRITABLE, || write(stream)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            written => return Poll::Ready(written),
        }
    }
}

/// A pipe in memory, for tests. It cannot send from files.
#[cfg(test)]
impl Socket for tokio::io::DuplexStream {}
