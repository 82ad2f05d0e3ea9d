//! The socket below TLS. rustls reads 4 KiB at a time, and a system call for each costs more than to decrypt them.

use super::tls::alert;
use bytes::{Buf, BytesMut};
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

const AHEAD_BYTES: usize = 128 * 1024;

/// Reads more than it is asked for while much arrives. Unlike a `BufReader`, it holds no memory while it waits.
#[derive(Debug)]
pub struct ReadAhead<S = TcpStream> {
    socket: S,
    ahead: BytesMut,
    /// Whether more is likely to have arrived.
    is_busy: bool,
}

impl<S> ReadAhead<S> {
    pub fn new(socket: S) -> Self {
        Self { socket, ahead: BytesMut::new(), is_busy: false }
    }

    pub fn socket(&self) -> &S {
        &self.socket
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ahead.is_empty() {
            let mut ahead = std::mem::take(&mut this.ahead);
            if !std::mem::take(&mut this.is_busy) {
                ready!(Pin::new(&mut this.socket).poll_read(cx, buffer))?;
                this.is_busy = buffer.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            ahead.reserve(AHEAD_BYTES);
            ready!(pin!(this.socket.read_buf(&mut ahead)).poll(cx))?;
            (this.ahead, this.is_busy) = (ahead, true);
        }
        let length = this.ahead.len().min(buffer.remaining());
        buffer.put_slice(this.ahead.get(..length).unwrap_or_default());
        this.ahead.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, alert::replacement(bytes).unwrap_or(bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match slices.first().and_then(|record| alert::replacement(record)) {
            Some(record) => Pin::new(&mut self.socket).poll_write(cx, record),
            None => Pin::new(&mut self.socket).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn it_reads_ahead_in_order_and_waits_without_memory() {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let sent: Vec<u8> = (0..300_000_u32).map(|at| (at % 251) as u8).collect();
        client.write_all(&sent).await.unwrap();
        let (mut server, mut part, mut most_ahead) = (ReadAhead::new(server), [0; 1000], 0);
        for expected in sent.chunks(part.len()) {
            server.read_exact(&mut part).await.unwrap();
            assert_eq!(part, expected);
            most_ahead = most_ahead.max(server.ahead.len());
        }
        assert!((AHEAD_BYTES / 2..=AHEAD_BYTES).contains(&most_ahead), "{most_ahead}");
        assert!(server.read(&mut part).now_or_never().is_none());
        assert_eq!(server.ahead.capacity(), 0);
        drop(client);
        assert_eq!(server.read(&mut part).await.unwrap(), 0);
    }
}
