//! Hands a connection that begins with an HTTP request to the web, so that one port serves both protocols.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::fmt;
use std::io::Cursor;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::watch;

pub use super::connection::Phase;
use crate::api::request::context::Connection;

/// Answers HTTP on the listeners for clients.
pub trait HttpService: Send + Sync + 'static {
    /// Serves the connection until it ends, or until `phase` says so.
    fn serve(
        self: Arc<Self>,
        stream: Box<dyn Stream>,
        connection: Arc<Connection>,
        phase: watch::Receiver<Phase>,
    ) -> BoxFuture<'static, ()>;
}

/// A socket, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

impl fmt::Debug for dyn Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Stream")
    }
}

/// The stream as it was before these bytes were read from it.
pub fn rewound(stream: impl Stream + 'static, read: Bytes) -> Box<dyn Stream> {
    let (reader, writer) = tokio::io::split(stream);
    Box::new(tokio::io::join(Cursor::new(read).chain(reader), writer))
}
