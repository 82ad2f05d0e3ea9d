//! TLS for the clients of a listener: the handshake, and what a connection needs from its socket afterwards.

use std::io;
use std::sync::Arc;
use std::task::{Context, Waker};
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::{self, AlertDescription};
use tokio_rustls::server::TlsStream;

use super::connection::Ended;
use super::settings::LOGIN_TIME;
use super::socket::Socket;
use crate::api::request::context::Connection;
use crate::security::read_ahead::ReadAhead;
use crate::security::tls::{self, ServerTls, TlsError};

/// Encrypts a connection. Afterwards it has the principal of the client's certificate, unless the client has to log in.
pub async fn encrypt(
    stream: TcpStream,
    connection: &Connection,
    tls: &Arc<ServerTls>,
) -> Result<TlsStream<ReadAhead>, Ended> {
    let stream = match timeout(LOGIN_TIME, tls.acceptor().accept(ReadAhead::new(stream))).await {
        Ok(Ok(stream)) => stream,
        // A client that only looks whether the port is open.
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(Ended::ByClient),
        Ok(Err(error)) => return Err(Ended::Handshake(explain(&error, connection))),
        Err(_) => return Err(Ended::NoLogin),
    };
    let session = stream.get_ref().1;
    let refused = |error: TlsError| Ended::Handshake(error.to_string());
    tls.check_resumed(session).map_err(refused)?;

    // A login says who the client is. The certificate's name then needs no rule that fits.
    if !connection.awaits_login() {
        connection.set_principal(tls.principal(session.peer_certificates()).map_err(refused)?);
    }
    Ok(stream)
}

/// The CAs of all `--secure` clusters have one name, so the nodes of another cluster find a wrong signature. Anybody
/// can send that alert, so it must not stop this node.
fn explain(error: &io::Error, connection: &Connection) -> String {
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let is_wrong_signature = matches!(cause, Some(rustls::Error::AlertReceived(AlertDescription::DecryptError)));
    if !is_wrong_signature || &*connection.listener != "CONTROLLER" {
        return tls::explain(error);
    }

    "a node with another CA looks for a controller here. If this node has lost its disk, --secure has begun a second cluster: \
     stop it, move its folder to a safe place, and start it with --join HOST:PORT --token FILE, where FILE is a copy of the other node's secure/token"
        .to_owned()
}

impl Socket for TlsStream<ReadAhead> {
    fn say_end(&mut self) {
        let (_, session) = self.get_mut();
        session.send_close_notify();
        // What does not fit into the socket now is lost, and the client sees an end without a reason.
        let _ = std::pin::Pin::new(self).poll_flush(&mut Context::from_waker(Waker::noop()));
    }

    fn is_closed(&self) -> bool {
        self.get_ref().0.socket().is_closed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::request::login::{Login, Rules};
    use crate::config::listener::SecurityProtocol;
    use crate::security::dial::Dialer;
    use crate::security::principal::Principal;
    use crate::security::sasl::{Mechanism, ServerSasl};
    use crate::security::tls::ClientTls;
    use rustls::AlertDescription;
    use std::time::Duration;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    /// Who a client with a certificate is after the handshake, or why it is refused.
    async fn principal(rules: &str, has_login: bool) -> Result<Arc<Principal>, String> {
        let fixture = |name| format!("{}/../base/security/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR"));
        let keys = [
            ("ssl.keystore.location", fixture("key-pkcs8.pem")),
            ("ssl.truststore.location", fixture("ca.pem")),
            ("ssl.client.auth", "required".to_owned()),
            ("ssl.principal.mapping.rules", rules.to_owned()),
        ];
        let key = |wanted: &str| keys.iter().find(|(key, _)| *key == wanted).map(|(_, value)| value.as_str().into());
        let tls = Arc::new(ServerTls::new(&key).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let dialer = Dialer::new(SecurityProtocol::Ssl, &key).unwrap();
        let accept = async {
            let (stream, client) = listener.accept().await.unwrap();
            let connection = Connection::new(1, "SECURE".into(), client, address);
            if has_login {
                let sasl = Arc::new(ServerSasl::new(&[Mechanism::ScramSha512], &|_| None).unwrap());
                let rules =
                    Rules { sasl, longest: Vec::new(), failure_delay: Duration::ZERO, max_receive_bytes: usize::MAX };
                connection.require_login(Login::new(Arc::new(rules)));
            }
            encrypt(stream, &connection, &tls).await.map_err(|ended| ended.to_string())?;
            Ok(connection.principal())
        };
        tokio::join!(accept, dialer.connect("localhost", address.port())).0
    }

    #[tokio::test]
    async fn a_client_without_a_certificate_gets_an_alert_of_its_version_of_tls() {
        let fixture = |name| format!("{}/../base/security/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR")).into();
        for (version, expected) in
            [("TLSv1.2", AlertDescription::HandshakeFailure), ("TLSv1.3", AlertDescription::CertificateRequired)]
        {
            let of_client = |key: &str| match key {
                "ssl.truststore.location" => Some(fixture("ca.pem")),
                "ssl.enabled.protocols" => Some(version.into()),
                _ => None,
            };
            let of_server = |key: &str| match key {
                "ssl.keystore.location" => Some(fixture("key-pkcs8.pem")),
                "ssl.client.auth" => Some("required".into()),
                _ => of_client(key),
            };
            let (server, client) = (Arc::new(ServerTls::new(&of_server).unwrap()), ClientTls::new(&of_client).unwrap());
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let socket = TcpStream::connect(address).await.unwrap();
            let (stream, from) = listener.accept().await.unwrap();
            // Keeps the socket open. A reset could overtake the alert.
            let stream = stream.into_std().unwrap();
            let copy = TcpStream::from_std(stream.try_clone().unwrap()).unwrap();
            let connection = Connection::new(1, "SECURE".into(), from, address);
            let ask = async {
                let name = client.server_name("localhost").unwrap();
                client.connector().connect(name, socket).await?.read_u8().await
            };
            let error = tokio::join!(encrypt(copy, &connection, &server), ask).1.unwrap_err();
            let alert = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
            assert_eq!(alert, Some(&rustls::Error::AlertReceived(expected)), "{version}");
        }
    }

    #[tokio::test]
    async fn only_clients_without_a_login_need_a_rule_for_their_certificates_name() {
        let (fits, other) = ("RULE:^CN=(.*?),.*$/$1/", "RULE:^CN=somebody$/x/");
        assert_eq!(principal(fits, false).await, Ok(Arc::new(Principal::user("localhost"))));
        let refusal = principal(other, false).await.unwrap_err();
        assert!(refusal.contains("no rule of ssl.principal.mapping.rules fits"), "{refusal}");
        for rules in [fits, other] {
            assert_eq!(principal(rules, true).await, Ok(Principal::anonymous()), "until the login");
        }
    }
}
