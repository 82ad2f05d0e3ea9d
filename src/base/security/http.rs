//! HTTP requests to other programs: identity providers, schema registries and Kafka Connect.
//!
//! A request may have a secret or change something. So nothing here follows a redirect, uses a proxy or sends twice.
//! The caller sets the time limits.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::tls::{ClientTls, explain};

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection for one request.
pub struct Connection(Box<dyn Stream>);

pub fn is_https(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

/// Only HTTPS needs `tls`.
pub fn connect<'a>(uri: &'a Uri, tls: Option<&'a ClientTls>) -> BoxFuture<'a, Result<Connection, String>> {
    Box::pin(async move {
        let host = uri.host().ok_or("the URL has no host")?;
        let port = uri.port_u16().unwrap_or(if is_https(uri) { 443 } else { 80 });
        let stream = TcpStream::connect((host.trim_matches(['[', ']']), port)).await;
        let stream = stream.map_err(|error| format!("cannot connect: {error}"))?;
        if !is_https(uri) {
            return Ok(Connection(Box::new(stream)));
        }

        let tls = tls.ok_or("there is no configuration for TLS")?;
        let name = tls.server_name(host).map_err(|error| error.to_string())?;
        let stream = tls.connector().connect(name, stream).await;
        let stream = stream.map_err(|error| format!("no TLS connection: {}", explain(&error)))?;
        Ok(Connection(Box::new(stream)))
    })
}

impl Connection {
    /// Returns when the head has arrived. [`read_body`] reads the rest.
    pub fn send(self, request: Request<String>) -> BoxFuture<'static, Result<Response<Incoming>, String>> {
        Box::pin(exchange(self.0, request))
    }
}

async fn exchange(stream: Box<dyn Stream>, request: Request<String>) -> Result<Response<Incoming>, String> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;

    // It ends when the response is dropped, or when nobody waits for it.
    tokio::spawn(connection);
    sender.send_request(request).await.map_err(|error| error.to_string())
}

/// A longer body is an error.
pub async fn read_body(response: Response<Incoming>, max_bytes: usize) -> Result<Bytes, String> {
    let body = Limited::new(response.into_body(), max_bytes).collect().await;
    Ok(body.map_err(|error| error.to_string())?.to_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_caller_that_gives_up_leaves_no_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri: Uri = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();

        for answer in ["", "HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\nmore than five bytes"] {
            let connection = connect(&uri, None).await.unwrap();
            let caller = tokio::spawn(async move { read_body(connection.send(Request::default()).await?, 5).await });
            let (mut server, _) = listener.accept().await.unwrap();
            server.read_u8().await.unwrap();

            server.write_all(answer.as_bytes()).await.unwrap();
            match answer {
                "" => caller.abort(),
                _ => assert_eq!(caller.await.unwrap().unwrap_err(), "length limit exceeded"),
            }

            let mut rest = Vec::new();
            assert!(timeout(Duration::from_secs(60), server.read_to_end(&mut rest)).await.is_ok());
        }
    }
}
