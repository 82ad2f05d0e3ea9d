//! Opens connections to other nodes and to brokers. Everything that connects does it here.

use arc_swap::ArcSwap;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable, Request, StrBytes};
use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;

use super::read_ahead::ReadAhead;
use super::sasl::{ClientSasl, Lookup, SaslError};
use super::tls::{self, ClientTls, Moment, TlsError};
use crate::config::listener::SecurityProtocol;

/// Before the login, nobody sends more than this.
const MAX_LOGIN_BYTES: usize = 512 * 1024;

/// How to reach the other side of a listener.
#[derive(Default)]
pub struct Dialer(ArcSwap<Way>);

#[derive(Default)]
struct Way {
    tls: Option<ClientTls>,
    sasl: Option<ClientSasl>,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let way = self.0.load();
        let (tls, sasl) = (way.tls.is_some(), way.sasl.as_ref().map(ClientSasl::mechanism));
        f.debug_struct("Dialer").field("tls", &tls).field("sasl", &sasl).finish()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DialerError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Sasl(#[from] SaslError),
}

impl Dialer {
    /// For listeners without encryption and login.
    pub fn plaintext() -> Self {
        Self::default()
    }

    /// The keys are those of a Kafka client.
    ///
    /// # Errors
    /// A key or file that cannot be used. The message says what to do.
    pub fn new(protocol: SecurityProtocol, keys: Lookup<'_>) -> Result<Self, DialerError> {
        let tls = protocol.is_encrypted().then(|| ClientTls::new(keys)).transpose()?;
        let sasl = protocol.has_login().then(|| ClientSasl::new(keys)).transpose()?;
        Ok(Self(ArcSwap::from_pointee(Way { tls, sasl })))
    }

    /// The same for somebody who has not been there yet.
    pub fn anew(&self) -> Self {
        let way = self.0.load();
        Self(ArcSwap::from_pointee(Way { tls: way.tls.as_ref().map(ClientTls::anew), sasl: way.sasl.clone() }))
    }

    pub fn is_encrypted(&self) -> bool {
        self.0.load().tls.is_some()
    }

    /// Reads the certificates again. If they have changed, new connections use them. Returns whether they have.
    ///
    /// # Errors
    /// As [`tls::ServerTls::reload`].
    pub fn reload(&self, keys: Lookup<'_>, moment: Moment) -> Result<bool, DialerError> {
        let old = self.0.load_full();
        let Some(tls) = &old.tls else { return Ok(false) };
        let (tls, result) = tls.reloaded(keys, moment);
        let has_changed = tls.is_some();
        if has_changed {
            self.0.store(Arc::new(Way { tls, sasl: old.sasl.clone() }));
        }
        Ok(result.map(|()| has_changed)?)
    }

    /// Connects to the first address of the host that answers.
    ///
    /// # Errors
    /// The name does not resolve, nobody answers, or [`Self::secure`].
    pub fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let way = self.0.load_full();
            way.prepare(host).await?;
            way.secure(TcpStream::connect((host, port)).await?, host).await
        })
    }

    /// Gets the token or ticket for a login at this host. Comes before [`Self::secure`], and takes long if somebody else does
    /// not answer.
    ///
    /// # Errors
    /// As [`Self::secure`].
    pub async fn prepare(&self, host: &str) -> io::Result<()> {
        self.0.load_full().prepare(host).await
    }

    /// Encrypts a connection and logs in, as the listener wants it.
    ///
    /// # Errors
    /// [`io::ErrorKind::PermissionDenied`] if the other side refuses the login, and [`io::ErrorKind::InvalidData`] if one
    /// side does not trust the other's certificate. It makes no sense to try these again. Others are broken connections.
    pub async fn secure(&self, socket: TcpStream, host: &str) -> io::Result<Stream> {
        self.0.load_full().secure(socket, host).await
    }
}

fn refused(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

impl Way {
    fn prepare<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let Some(sasl) = &self.sasl else { return Ok(()) };
            sasl.prepare(host).await.map_err(|error| match error {
                SaslError::Configuration(why) => refused(why),
                // The identity provider or the KDC may answer the next time.
                SaslError::Peer(why) => io::Error::other(why),
            })
        })
    }

    fn secure<'a>(&'a self, socket: TcpStream, host: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            // Requests are written whole, so the kernel need not wait for more data.
            let _ = socket.set_nodelay(true);
            let kind = match &self.tls {
                None => StreamKind::Plain(socket),
                Some(tls) => {
                    let name = tls.server_name(host).map_err(io::Error::other)?;
                    let encrypted = tls.connector().connect(name, ReadAhead::new(socket)).await;
                    StreamKind::Tls(Box::new(
                        encrypted.map_err(|error| io::Error::new(error.kind(), tls::explain(&error)))?,
                    ))
                }
            };
            let mut stream = Stream { kind, usable_until: None };
            if let Some(sasl) = &self.sasl {
                // The other side begins to count before its answer is here.
                let began = Instant::now();
                let lifetime = log_in(&mut stream, sasl, host).await?;
                stream.usable_until = lifetime.and_then(|lifetime| began.checked_add(usable_part(lifetime)));
            }
            Ok(stream)
        })
    }
}

/// For how much of a login's lifetime new requests may begin. They must reach the other side before it ends.
fn usable_part(lifetime: Duration) -> Duration {
    lifetime - (lifetime / 10).max(LOGIN_MARGIN).min(lifetime / 2)
}

/// Returns how long the login lasts, if there is a limit.
async fn log_in(stream: &mut Stream, sasl: &ClientSasl, host: &str) -> io::Result<Option<Duration>> {
    let mechanism = sasl.mechanism().name();
    let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
    let answer: SaslHandshakeResponse = exchange(stream, &request, 1).await?;
    if answer.error_code != 0 {
        let known: Vec<&str> = answer.mechanisms.iter().map(StrBytes::as_str).collect();
        return Err(refused(match known.as_slice() {
            [] => "the listener has no SASL; use security.protocol=PLAINTEXT or SSL".to_owned(),
            known => format!("the broker has no SASL mechanism {mechanism}, only {}", known.join(", ")),
        }));
    }
    let mut login = sasl.begin(host);
    let mut token = login.first().map_err(|error| refused(error.to_string()))?;
    loop {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
        let answer: SaslAuthenticateResponse = exchange(stream, &request, 1).await?;
        if let Some(error) = ResponseError::try_from_code(answer.error_code) {
            sasl.refused(host);
            let said = answer.error_message.map_or_else(|| error.to_string(), |message| message.to_string());
            return Err(refused(said));
        }
        match login.next(&answer.auth_bytes).map_err(|error| refused(error.to_string()))? {
            Some(next) => token = next,
            None => {
                let lifetime = u64::try_from(answer.session_lifetime_ms).unwrap_or(0);
                return Ok((lifetime > 0).then(|| Duration::from_millis(lifetime)));
            }
        }
    }
}

/// Sends one request in a version without tagged fields, and reads its answer.
async fn exchange<R: Request>(stream: &mut Stream, request: &R, version: i16) -> io::Result<R::Response> {
    let invalid = |why: &dyn std::fmt::Display| io::Error::new(io::ErrorKind::InvalidData, why.to_string());
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    frame.put_i16(R::KEY);
    frame.put_i16(version);
    // Correlation id, and no client id.
    frame.put_i32(0);
    frame.put_i16(-1);
    request.encode(&mut frame, version).map_err(|error| invalid(&error))?;
    let length = u32::try_from(frame.len() - 4).map_err(|error| invalid(&error))?;
    if let Some(prefix) = frame.get_mut(..4) {
        prefix.copy_from_slice(&length.to_be_bytes());
    }
    stream.write_all(&frame).await?;
    stream.flush().await?;
    let length = usize::try_from(stream.read_i32().await?).ok();
    let Some(length) = length.filter(|length| (4..=MAX_LOGIN_BYTES).contains(length)) else {
        return Err(invalid(&"the answer does not come from a Kafka broker"));
    };
    let mut answer = vec![0; length];
    stream.read_exact(&mut answer).await?;
    let mut answer = Bytes::from(answer);
    answer.advance(4);
    R::Response::decode(&mut answer, version).map_err(|error| invalid(&error))
}

/// A connection that is ready for requests.
#[derive(Debug)]
pub struct Stream {
    kind: StreamKind,
    /// Shortly before the login ends. Nobody logs in again on a connection; a new one costs no more.
    usable_until: Option<Instant>,
}

#[derive(Debug)]
enum StreamKind {
    Plain(TcpStream),
    Tls(Box<TlsStream<ReadAhead>>),
}

#[derive(Debug)]
pub enum ReadHalf {
    Plain(OwnedReadHalf),
    Tls(tokio::io::ReadHalf<Box<TlsStream<ReadAhead>>>),
}

#[derive(Debug)]
pub enum WriteHalf {
    Plain(OwnedWriteHalf),
    Tls(tokio::io::WriteHalf<Box<TlsStream<ReadAhead>>>),
}

impl Stream {
    /// From when on new requests need a new connection, because the login of this one ends soon.
    pub fn usable_until(&self) -> Option<Instant> {
        self.usable_until
    }

    /// Two halves for two tasks.
    pub fn split(self) -> (ReadHalf, WriteHalf) {
        match self.kind {
            StreamKind::Plain(socket) => {
                let (reads, writes) = socket.into_split();
                (ReadHalf::Plain(reads), WriteHalf::Plain(writes))
            }
            StreamKind::Tls(stream) => {
                let (reads, writes) = tokio::io::split(stream);
                (ReadHalf::Tls(reads), WriteHalf::Tls(writes))
            }
        }
    }

    /// Whether the connection can be used again: it is open, and no bytes wait to be read.
    pub fn is_quiet(&mut self) -> bool {
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        self.usable_until.is_none_or(|until| Instant::now() < until)
            && Pin::new(self).poll_read(&mut Context::from_waker(Waker::noop()), &mut buffer).is_pending()
    }
}

/// A login that ends within this time is not used for a new request, unless it is a very short one.
const LOGIN_MARGIN: Duration = Duration::from_secs(1);

/// Implements reading for an enum of streams.
macro_rules! reads {
    ($name:ident { $($variant:ident),* }) => {
        impl AsyncRead for $name {
            fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() { $(Self::$variant(stream) => Pin::new(stream).poll_read(cx, buffer),)* }
            }
        }
    };
}

/// Implements writing for an enum of streams. All of them write slices without copying.
macro_rules! writes {
    ($name:ident { $($variant:ident),* }) => {
        impl AsyncWrite for $name {
            fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
                match self.get_mut() { $(Self::$variant(stream) => Pin::new(stream).poll_write(cx, bytes),)* }
            }

            fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
                match self.get_mut() { $(Self::$variant(stream) => Pin::new(stream).poll_write_vectored(cx, slices),)* }
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() { $(Self::$variant(stream) => Pin::new(stream).poll_flush(cx),)* }
            }

            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() { $(Self::$variant(stream) => Pin::new(stream).poll_shutdown(cx),)* }
            }
        }
    };
}

reads!(StreamKind { Plain, Tls });
writes!(StreamKind { Plain, Tls });
reads!(ReadHalf { Plain, Tls });
writes!(WriteHalf { Plain, Tls });

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().kind).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().kind).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().kind).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().kind).poll_shutdown(cx)
    }
}
