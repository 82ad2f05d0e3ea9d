//! Sends messages to other nodes. Each message has a connection of its own until it is answered, so a slow answer does not delay the others.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::security::dial::{Dialer, Stream};

/// Idle connections kept per address. The quorum uses three at a time: for its log, snapshots and votes.
const MAX_IDLE: usize = 8;

/// The longest answer that is accepted.
const MAX_ANSWER_BYTES: usize = 256 * 1024 * 1024;

/// The version in the request header. The messages themselves have their own versions.
const VERSION: i16 = 0;

/// Connections to other nodes, by address.
pub struct Links {
    /// The client id that the other nodes see.
    name: String,
    dialer: Arc<Dialer>,
    idle: Mutex<HashMap<String, Vec<Idle>>>,
}

struct Idle {
    stream: Stream,
    since: Instant,
}

/// A message on a connection that was idle. If its sender stops waiting, a firewall may have forgotten the other idle
/// connections too. To try each of them would take longer than a broker's session.
struct Unanswered<'a> {
    links: &'a Links,
    address: &'a str,
    /// `None` once the exchange has ended.
    sent_at: Option<Instant>,
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some(sent_at) = self.sent_at
            && let Some(streams) = self.links.idle.lock().get_mut(self.address)
        {
            streams.retain(|idle| idle.since > sent_at);
        }
    }
}

impl Links {
    pub fn new(name: String, dialer: Arc<Dialer>) -> Self {
        Self { name, dialer, idle: Mutex::default() }
    }

    /// Sends a message to a `host:port` and returns the answer. There is no time limit: to stop waiting, drop the future, which also closes the connection.
    ///
    /// # Errors
    /// When no connection can be made, or when it breaks. The other node may have received the message anyway.
    pub async fn ask(&self, address: &str, api_key: i16, message: &[u8]) -> io::Result<Bytes> {
        let frame = self.frame(api_key, message)?;
        while let Some(mut stream) = self.take_idle(address) {
            let mut unanswered = Unanswered { links: self, address, sent_at: Some(Instant::now()) };
            let exchanged = exchange(&mut stream, &frame).await;
            unanswered.sent_at = None;
            match exchanged {
                Ok(answer) => {
                    self.keep(address, stream);
                    return Ok(answer);
                }
                // The idle connection was broken, usually because the other node has restarted.
                Err(error) if is_broken(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let (answer, stream) = self.begin(address, &frame).await?;
        self.keep(address, stream);
        Ok(answer)
    }

    /// Like [`Self::ask`], but on a new connection that stays open until the returned stream is dropped.
    pub async fn hold(&self, address: &str, api_key: i16, message: &[u8]) -> io::Result<(Bytes, Stream)> {
        self.begin(address, &self.frame(api_key, message)?).await
    }

    /// Opens a connection, sends the first message and returns the answer.
    async fn begin(&self, address: &str, frame: &[u8]) -> io::Result<(Bytes, Stream)> {
        let no_address = || io::Error::new(io::ErrorKind::InvalidInput, "the address is not host:port");
        let (host, port) = address.rsplit_once(':').ok_or_else(no_address)?;
        let port = port.parse().map_err(|_| no_address())?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let mut stream = self.dialer.connect(host, port).await?;
        let answer = exchange(&mut stream, frame).await?;
        Ok((answer, stream))
    }

    /// Builds a Kafka request: length, key, version, correlation id, client id, body.
    fn frame(&self, api_key: i16, message: &[u8]) -> io::Result<Bytes> {
        let too_long = |_| io::Error::new(io::ErrorKind::InvalidInput, "a message between nodes is too long");
        let length = 2 + 2 + 4 + 2 + self.name.len() + message.len();
        let mut frame = BytesMut::with_capacity(4 + length);
        frame.put_i32(i32::try_from(length).map_err(too_long)?);
        frame.put_i16(api_key);
        frame.put_i16(VERSION);
        frame.put_i32(0);
        frame.put_i16(i16::try_from(self.name.len()).map_err(too_long)?);
        frame.put_slice(self.name.as_bytes());
        frame.put_slice(message);
        Ok(frame.freeze())
    }

    /// An idle connection that is still open.
    fn take_idle(&self, address: &str) -> Option<Stream> {
        let mut idle = self.idle.lock();
        let streams = idle.get_mut(address)?;
        while let Some(Idle { mut stream, .. }) = streams.pop() {
            if stream.is_quiet() {
                return Some(stream);
            }
        }
        idle.remove(address);
        None
    }

    fn keep(&self, address: &str, stream: Stream) {
        let mut idle = self.idle.lock();
        let streams = idle.entry(address.to_owned()).or_default();
        if streams.len() < MAX_IDLE {
            streams.push(Idle { stream, since: Instant::now() });
        }
    }
}

fn is_broken(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::BrokenPipe
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::UnexpectedEof
    )
}

async fn exchange(stream: &mut Stream, frame: &[u8]) -> io::Result<Bytes> {
    stream.write_all(frame).await?;
    stream.flush().await?;
    let mut prefix = [0; 8];
    stream.read_exact(&mut prefix).await?;
    let length = (&prefix[..]).get_i32();
    // The length includes the correlation id, which is always 0.
    let length = usize::try_from(length).ok().and_then(|length| length.checked_sub(4));
    let Some(length) = length.filter(|length| *length <= MAX_ANSWER_BYTES) else {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the answer does not come from an Ottla node"));
    };
    // The buffer grows with the data, so a large length alone uses no memory.
    let mut answer = BytesMut::with_capacity(length.min(1 << 20));
    let mut rest = stream.take(length as u64);
    while answer.len() < length {
        if rest.read_buf(&mut answer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(answer.freeze())
}
