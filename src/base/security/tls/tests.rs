mod java_options;
mod renewal;

use super::*;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use std::collections::HashMap;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

/// A configuration by Kafka's names.
#[derive(Clone, Default)]
struct Keys(HashMap<String, String>);

impl Keys {
    fn new(entries: &[(&str, &str)]) -> Self {
        Self(entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
    }

    fn with(&self, key: &str, value: impl Into<String>) -> Self {
        let mut keys = self.clone();
        keys.0.insert(key.into(), value.into());
        keys
    }

    fn read<T>(&self, reader: impl FnOnce(Lookup<'_>) -> T) -> T {
        reader(&|key| self.0.get(key).map(|value| value.as_str().into()))
    }

    fn server(&self) -> Result<ServerTls, TlsError> {
        self.read(ServerTls::new)
    }

    fn client(&self) -> Result<ClientTls, TlsError> {
        self.read(ClientTls::new)
    }
}

fn fixture(name: &str) -> String {
    format!("{}/security/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn key_store(name: &str) -> Keys {
    let keys = Keys::new(&[("ssl.keystore.location", &fixture(name)), ("ssl.keystore.password", "store-secret")]);
    if name == "key.jks" || name.starts_with("key-pbes2") || name.starts_with("key-3des") {
        return keys.with("ssl.key.password", "key-secret");
    }
    keys
}

fn trust_store(name: &str) -> Keys {
    Keys::new(&[("ssl.truststore.location", &fixture(name)), ("ssl.truststore.password", "store-secret")])
}

/// Who the server took the client for, and the client's result.
type Handshake = (Result<Principal, String>, Result<(), String>);

async fn connect(server: &ServerTls, client: &ClientTls, host: &str) -> Handshake {
    let (near, far) = duplex(1 << 16);
    let name = client.server_name(host).unwrap();
    let serve = async {
        let mut stream = server.acceptor().accept(near).await.map_err(|error| explain(&error))?;
        let answer = stream.write_all(b"hello").await.and(stream.shutdown().await);
        answer.map_err(|error| explain(&error))?;
        let session = stream.get_ref().1;
        let principal = server.check_resumed(session).and_then(|()| server.principal(session.peer_certificates()));
        principal.map_err(|error| error.to_string())
    };
    let ask = async {
        let mut stream = client.connector().connect(name, far).await.map_err(|error| explain(&error))?;
        // A TLS 1.3 client hears only here that the server refuses it.
        let read = stream.read_exact(&mut [0; 5]).await;
        read.map(drop).map_err(|error| explain(&error))
    };
    tokio::join!(serve, ask)
}

async fn plain_bytes_to(server: &ServerTls, bytes: &[u8]) -> io::Error {
    let (near, mut far): (DuplexStream, _) = duplex(1 << 16);
    far.write_all(bytes).await.unwrap();
    server.acceptor().accept(near).await.err().unwrap()
}

/// A CA that exists only in the test, as PEM.
struct TestCa(CertifiedIssuer<'static, KeyPair>);

impl TestCa {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn trusted(&self) -> Keys {
        Keys::new(&[("ssl.truststore.certificates", &self.0.pem())])
    }

    fn issue(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Keys {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        Keys::new(&[("ssl.keystore.key", &key.serialize_pem()), ("ssl.keystore.certificate.chain", &certificate.pem())])
    }
}

fn both(one: &Keys, other: &Keys) -> Keys {
    Keys(one.0.clone().into_iter().chain(other.0.clone()).collect())
}

const KEY_STORES: &[&str] = &[
    "key-sec1.pem",
    "key-pkcs8.pem",
    "key-pbes2.pem",
    "key-3des.pem",
    "key-openssl.p12",
    "key-legacy.p12",
    "key-java.p12",
    "key-ber.p12",
    "key.jks",
];
const TRUST_STORES: &[&str] = &["ca.pem", "trust-openssl.p12", "trust-java.p12", "trust-ber.p12", "trust.jks"];

#[tokio::test]
async fn every_form_of_key_store_serves() {
    let client = trust_store("ca.pem").client().unwrap();
    for name in KEY_STORES {
        let server = key_store(name).server().unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(connect(&server, &client, "localhost").await, (Ok(anonymous()), Ok(())), "{name}");
    }
}

fn anonymous() -> Principal {
    Principal::anonymous().as_ref().clone()
}

#[tokio::test]
async fn every_form_of_trust_store_trusts_old_certificates_in_both_versions_of_tls() {
    for name in TRUST_STORES {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let trust = trust_store(name).with("ssl.enabled.protocols", version);
            let server = both(&key_store("key.jks"), &trust).with("ssl.client.auth", "required").server().unwrap();
            let client = both(&key_store("key-java.p12"), &trust).client().unwrap();
            let alice = Principal::user("CN=localhost,O=Old");
            assert_eq!(connect(&server, &client, "localhost").await, (Ok(alice), Ok(())), "{name} {version}");
        }
    }
}

#[test]
fn a_trust_store_needs_no_password_if_java_needs_none() {
    for name in ["trust.jks", "trust-open.p12", "ca.pem"] {
        Keys::new(&[("ssl.truststore.location", &fixture(name))]).client().unwrap();
    }
    let error = Keys::new(&[("ssl.truststore.location", &fixture("trust-java.p12"))]).client().err().unwrap();
    assert!(error.to_string().ends_with("trust-java.p12 needs its password"), "{error}");
}

#[test]
fn errors_name_the_key_and_the_file_but_no_secret() {
    let wrong = |name: &str, key: &str| {
        let keys = key_store(name).with(key, "wrong-secret");
        keys.server().err().unwrap_or_else(|| panic!("{name} took a wrong {key}")).to_string()
    };
    for name in ["key-openssl.p12", "key-legacy.p12", "key-java.p12", "key-ber.p12", "key.jks"] {
        let error = wrong(name, "ssl.keystore.password");
        let expected = format!("ssl.keystore.location: {} has another password, or is damaged", fixture(name));
        assert_eq!(error, expected);
    }
    for name in ["key-pbes2.pem", "key-3des.pem", "key.jks"] {
        let error = wrong(name, "ssl.key.password");
        assert!(error.contains("private key") && error.contains("ssl.key.password"), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
    let error = key_store("key.jceks.jks").server().err().unwrap().to_string();
    assert!(error.contains("JCEKS"), "{error}");
    let error = key_store("absent.p12").server().err().unwrap().to_string();
    assert!(error.ends_with("absent.p12 cannot be read: No such file or directory (os error 2)"), "{error}");
    let error = key_store("ca.pem").server().err().unwrap().to_string();
    assert!(error.ends_with("ca.pem has no private key"), "{error}");
    let error = key_store("make.sh").server().err().unwrap().to_string();
    assert!(error.ends_with("make.sh is no key store: expected PEM, PKCS12 or JKS"), "{error}");
}

#[tokio::test]
async fn clients_show_certificates_as_the_listener_wants() {
    let ca = TestCa::new("CA");
    let server = both(&ca.issue("broker", |_| {}), &ca.trusted());
    let alice = both(&ca.issue("alice", |_| {}), &ca.trusted()).client().unwrap();
    let nobody = ca.trusted().client().unwrap();
    let stranger = both(&TestCa::new("Other").issue("alice", |_| {}), &ca.trusted()).client().unwrap();
    let named = Principal::user("CN=alice");

    let none = server.server().unwrap();
    assert_eq!(connect(&none, &alice, "broker").await, (Ok(anonymous()), Ok(())));
    let requested = server.with("ssl.client.auth", "requested").server().unwrap();
    assert_eq!(connect(&requested, &alice, "broker").await, (Ok(named.clone()), Ok(())));
    assert_eq!(connect(&requested, &nobody, "broker").await, (Ok(anonymous()), Ok(())));
    let required = server.with("ssl.client.auth", "REQUIRED").server().unwrap();
    assert_eq!(connect(&required, &alice, "broker").await, (Ok(named), Ok(())));

    let (said, heard) = connect(&required, &nobody, "broker").await;
    assert!(said.unwrap_err().starts_with("the client sent no certificate"));
    assert!(heard.unwrap_err().contains("it wants a certificate from this side"));
    for server in [&requested, &required] {
        let (said, heard) = connect(server, &stranger, "broker").await;
        assert!(said.unwrap_err().contains("is from a CA that this side does not trust"));
        assert!(heard.unwrap_err().contains("it does not trust the CA of this side's certificate"));
    }
}

#[tokio::test]
async fn certificates_that_java_takes_are_taken() {
    let ca = TestCa::new("CA");
    let is_ca = |params: &mut CertificateParams| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let client = ca.trusted().client().unwrap();

    // A server with a CA certificate.
    let server = ca.issue("broker", is_ca).server().unwrap();
    assert_eq!(connect(&server, &client, "broker").await.1, Ok(()));
    // A certificate that is in the truststore itself, here one that openssl makes with `req -x509`.
    let own = TestCa::new("self");
    let keys = Keys::new(&[
        ("ssl.keystore.key", &own.0.key().serialize_pem()),
        ("ssl.keystore.certificate.chain", &own.0.pem()),
    ]);
    assert_eq!(connect(&keys.server().unwrap(), &own.trusted().client().unwrap(), "self").await.1, Ok(()));
    let error = connect(&keys.server().unwrap(), &client, "self").await.1.unwrap_err();
    assert!(error.contains("is from a CA that this side does not trust"), "{error}");
    // No alternative names: the common name is the host's.
    let server = ca.issue("*.example.com", |params| params.subject_alt_names.clear()).server().unwrap();
    assert_eq!(connect(&server, &client, "a.example.com").await.1, Ok(()));
    for host in ["example.com", "a.b.example.com", "127.0.0.1"] {
        let error = connect(&server, &client, host).await.1.unwrap_err();
        assert!(error.ends_with(&format!("not for the host {host}")), "{error}");
    }
}

#[tokio::test]
async fn a_certificate_that_webpki_cannot_read_signs_a_handshake() {
    let ca = TestCa::new("CA");
    let mut policies = rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 32], vec![0x30, 6, 0x30, 4, 6, 2, 0x2a, 3]);
    policies.set_criticality(true);
    let own = ca.issue("broker", |params| params.custom_extensions.push(policies));
    for version in ["TLSv1.2", "TLSv1.3"] {
        let keys = both(&own, &ca.trusted()).with("ssl.client.auth", "required").with("ssl.enabled.protocols", version);
        let handshake = connect(&keys.server().unwrap(), &keys.client().unwrap(), "broker").await;
        assert_eq!(handshake, (Ok(Principal::user("CN=broker")), Ok(())), "{version}");
    }
}

#[tokio::test]
async fn an_issuer_between_is_followed_also_for_a_ca_certificate() {
    let root = TestCa::new("Root");
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "Between");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let between = TestCa(CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &root.0).unwrap());
    for is_ca in [false, true] {
        let keys = between.issue("broker", |params| {
            if is_ca {
                params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            }
        });
        let chain = &keys.0["ssl.keystore.certificate.chain"];
        // In any order, and with the root, which nobody needs.
        let all = format!("{}{}{chain}", root.0.pem(), between.0.pem());
        let server = keys.with("ssl.keystore.certificate.chain", all).server().unwrap();
        assert_eq!(server.current.load().keys.chain_lengths(), [2]);
        assert_eq!(connect(&server, &root.trusted().client().unwrap(), "broker").await.1, Ok(()));
        assert_eq!(connect(&server, &between.trusted().client().unwrap(), "broker").await.1, Ok(()));
        let error = connect(&keys.server().unwrap(), &root.trusted().client().unwrap(), "broker").await.1.unwrap_err();
        assert!(error.contains("is from a CA that this side does not trust"), "{error}");
    }
}

#[tokio::test]
async fn a_trusted_client_cannot_make_certificates_for_others() {
    let ca = TestCa::new("CA");
    let mut params = CertificateParams::new(vec!["alice".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "alice");
    let alice = TestCa(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap());
    let key = ("ssl.keystore.key", alice.0.key().serialize_pem());
    let own = Keys::new(&[(key.0, &key.1), ("ssl.keystore.certificate.chain", &alice.0.pem())]);
    let server = both(&ca.issue("broker", |_| {}), &alice.trusted()).with("ssl.client.auth", "required");
    // Alone in the truststore, and beside a CA.
    let trusted = alice.0.pem() + &ca.0.pem();
    for server in [server.server().unwrap(), server.with("ssl.truststore.certificates", trusted).server().unwrap()] {
        let client = both(&own, &ca.trusted()).client().unwrap();
        assert_eq!(connect(&server, &client, "broker").await, (Ok(Principal::user("CN=alice")), Ok(())));
        for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
            let forged = alice.issue("admin", |params| params.is_ca = is_ca);
            let chain = forged.0["ssl.keystore.certificate.chain"].clone() + &alice.0.pem();
            let forged = both(&forged.with("ssl.keystore.certificate.chain", chain), &ca.trusted()).client().unwrap();
            let error = connect(&server, &forged, "broker").await.0.unwrap_err();
            assert!(error.contains("is from a CA that this side does not trust"), "{error}");
        }
    }
}

#[tokio::test]
async fn dates_and_purposes_are_checked_even_if_the_certificate_is_in_the_truststore() {
    let ca = TestCa::new("CA");
    let old = ca.issue("broker", |params| params.not_after = rcgen::date_time_ymd(2020, 1, 2));
    let future = ca.issue("broker", |params| params.not_before = rcgen::date_time_ymd(3000, 1, 2));
    for (keys, expected) in [(old, "expired on 2020-01-02"), (future, "is valid only from 3000-01-02")] {
        let itself = Keys::new(&[("ssl.truststore.certificates", &keys.0["ssl.keystore.certificate.chain"])]);
        for trust in [ca.trusted(), itself] {
            let error = connect(&keys.server().unwrap(), &trust.client().unwrap(), "broker").await.1.unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
    for is_ca in [false, true] {
        let keys = ca.issue("broker", |params| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
            if is_ca {
                params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            }
        });
        let error = connect(&keys.server().unwrap(), &ca.trusted().client().unwrap(), "broker").await.1.unwrap_err();
        assert!(error.contains("is not for this use"), "{error}");
    }
}

#[test]
fn a_client_whose_certificate_expires_may_not_come_back() {
    let ca = TestCa::new("CA");
    let server = ca.issue("broker", |_| {}).server().unwrap();
    let params = |params: &mut CertificateParams| params.not_after = rcgen::date_time_ymd(2020, 1, 2);
    let text = ca.issue("alice", params).0["ssl.keystore.certificate.chain"].clone();
    let certificate = &pem::read(text.as_bytes(), None).unwrap().trusted[..];
    let error = server.principal(Some(certificate)).unwrap_err().to_string();
    assert!(error.starts_with("the client's certificate expired on 2020-01-02"), "{error}");
}

#[tokio::test]
async fn the_host_is_checked_unless_the_key_is_empty() {
    let ca = TestCa::new("CA");
    let server = ca.issue("broker", |_| {}).server().unwrap();
    let error = connect(&server, &ca.trusted().client().unwrap(), "other").await.1.unwrap_err();
    assert!(error.contains("is for broker, not for the host other"), "{error}");
    let careless = ca.trusted().with("ssl.endpoint.identification.algorithm", "").client().unwrap();
    assert_eq!(connect(&server, &careless, "other").await.1, Ok(()));
    let by_address = ca.issue("127.0.0.1", |_| {}).server().unwrap();
    assert_eq!(connect(&by_address, &ca.trusted().client().unwrap(), "127.0.0.1").await.1, Ok(()));
    assert!(careless.server_name("[::1]").is_ok() && careless.server_name("kafka_1").is_ok());
    assert_eq!(
        careless.server_name("a b").unwrap_err().to_string(),
        "\"a b\" is neither a host name nor an IP address"
    );
}

#[tokio::test]
async fn a_failed_handshake_is_explained() {
    let ca = TestCa::new("CA");
    let keys = ca.issue("broker", |_| {});
    let server = keys.server().unwrap();
    let api_versions = b"\0\0\0\x17\0\x12\0\0\0\0\0\x01\0\x0brdkafka-2.0";
    for bytes in [&api_versions[..], b"GET / HTTP/1.1\r\n\r\n"] {
        let error = explain(&plain_bytes_to(&server, bytes).await);
        assert!(error.contains("speaks without TLS"), "{error}");
    }
    assert!(explain(&io::ErrorKind::UnexpectedEof.into()).contains("closed the connection"));

    let with = |key: &str, value: &str| ca.trusted().with(key, value).client().unwrap();
    let new = keys.with("ssl.enabled.protocols", "TLSv1.3").server().unwrap();
    let (said, heard) = connect(&new, &with("ssl.protocol", "TLSv1.2"), "broker").await;
    assert!(said.unwrap_err().contains("no TLS version in common"));
    assert!(heard.unwrap_err().contains("no TLS version in common"));
    let chacha = keys.with("ssl.cipher.suites", "TLS_CHACHA20_POLY1305_SHA256").server().unwrap();
    let (said, heard) = connect(&chacha, &with("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256"), "broker").await;
    let (said, heard) = (said.unwrap_err(), heard.unwrap_err());
    assert!(
        said.contains("no cipher suite in common") && heard.contains("no cipher suite in common"),
        "{said} {heard}"
    );
}

#[test]
fn keys_that_cannot_be_honoured_stop_the_start() {
    let keys = key_store("key-java.p12");
    for (key, value, expected) in [
        ("ssl.engine.factory.class", "com.example.Engine", "ssl.engine.factory.class: is the Java class com.example"),
        ("ssl.provider", "BCJSSE", "ssl.provider: is BCJSSE, which exists only in Java"),
        ("ssl.client.auth", "yes", "ssl.client.auth: is yes: expected none, requested or required"),
        ("ssl.enabled.protocols", "TLSv1.1,SSLv3", "ssl.enabled.protocols: is TLSv1.1,SSLv3, but Ottla speaks only"),
        ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA", "ssl.cipher.suites: has no cipher suite that Ottla"),
        ("ssl.principal.mapping.rules", "RULE:x", "ssl.principal.mapping.rules: has an incomplete rule"),
        ("ssl.keystore.key", "x", "ssl.keystore.certificate.chain: is missing, although ssl.keystore.key is set"),
        ("ssl.truststore.certificates", "x", "ssl.truststore.certificates: is no key store"),
    ] {
        let keys =
            if key == "ssl.truststore.certificates" { keys.with("ssl.client.auth", "required") } else { keys.clone() };
        let error = keys.with(key, value).server().err().unwrap_or_else(|| panic!("{key} was taken")).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    let error = Keys::default().server().err().unwrap().to_string();
    assert!(error.starts_with("ssl.keystore.location: is missing"), "{error}");
    for (key, value) in [
        ("ssl.provider", "SunJSSE"),
        ("ssl.engine.factory.class", "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"),
        ("ssl.enabled.protocols", "TLSv1.1, TLSv1.2"),
        ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
    ] {
        keys.with(key, value).server().unwrap();
    }
}

#[tokio::test]
async fn pem_text_may_have_spaces_instead_of_line_breaks() {
    let ca = TestCa::new("CA");
    let flat = |keys: &Keys| Keys(keys.0.iter().map(|(key, text)| (key.clone(), text.replace('\n', " "))).collect());
    let server = flat(&ca.issue("broker", |_| {})).server().unwrap();
    assert_eq!(connect(&server, &flat(&ca.trusted()).client().unwrap(), "broker").await.1, Ok(()));
}

#[tokio::test]
async fn pem_files_may_come_from_windows() {
    let ca = TestCa::new("CA");
    let keys = ca.issue("broker", |_| {});
    let pem = format!("{}{}", keys.0["ssl.keystore.key"], keys.0["ssl.keystore.certificate.chain"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), crate::config::text::as_utf16(&pem.replace('\n', "\r\n"))).unwrap();
    let server = Keys::new(&[("ssl.keystore.location", file.path().to_str().unwrap())]).server().unwrap();
    assert_eq!(connect(&server, &ca.trusted().client().unwrap(), "broker").await.1, Ok(()));
}

#[tokio::test]
async fn new_certificates_are_used_and_bad_ones_are_not() {
    let (ca, other) = (TestCa::new("CA"), TestCa::new("Other"));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("broker.pem");
    let write = |keys: &Keys| {
        std::fs::write(&file, keys.0["ssl.keystore.key"].clone() + &keys.0["ssl.keystore.certificate.chain"]).unwrap();
    };
    write(&ca.issue("broker", |_| {}));
    let keys = Keys::new(&[("ssl.keystore.location", file.to_str().unwrap())]);
    let server = keys.server().unwrap();
    let (client, new_client) = (ca.trusted().client().unwrap(), other.trusted().client().unwrap());
    assert!(!keys.read(|keys| server.reload(keys, Moment::Running)).unwrap());

    write(&other.issue("broker", |_| {}));
    assert_eq!(connect(&server, &client, "broker").await.1, Ok(()));
    assert!(keys.read(|keys| server.reload(keys, Moment::Running)).unwrap());
    assert_eq!(connect(&server, &new_client, "broker").await.1, Ok(()));

    std::fs::write(&file, "half a file").unwrap();
    assert!(keys.read(|keys| server.reload(keys, Moment::Running)).is_err());
    write(&other.issue("imposter", |_| {}));
    let error = keys.read(|keys| server.reload(keys, Moment::Running)).unwrap_err().to_string();
    let expected = "ssl.allow.dn.changes: is not true, so the new certificate needs the name of the old: CN=broker, not CN=imposter";
    assert_eq!(error, expected);
    write(&other.issue("broker", |params| params.subject_alt_names.clear()));
    assert!(
        keys.read(|keys| server.reload(keys, Moment::Running))
            .unwrap_err()
            .to_string()
            .starts_with("ssl.allow.san.changes: is")
    );
    assert_eq!(connect(&server, &new_client, "broker").await.1, Ok(()));
    assert!(keys.with("ssl.allow.san.changes", "true").read(|keys| server.reload(keys, Moment::Running)).unwrap());
}

#[tokio::test]
async fn a_client_comes_back_by_its_ticket() {
    let ca = TestCa::new("CA");
    let server = both(&ca.issue("broker", |_| {}), &ca.trusted()).with("ssl.client.auth", "required").server().unwrap();
    let client = both(&ca.issue("alice", |_| {}), &ca.trusted()).client().unwrap();
    let stranger = client.anew();
    let (full, resumed) = (rustls::HandshakeKind::Full, rustls::HandshakeKind::Resumed);
    for (client, expected) in [(&client, full), (&client, resumed), (&stranger, full)] {
        let (near, far) = duplex(1 << 16);
        let accept = async {
            let mut stream = server.acceptor().accept(near).await.unwrap();
            stream.write_all(b"hello").await.unwrap();
            stream
        };
        let ask = async {
            let mut stream = client.connector().connect(client.server_name("broker").unwrap(), far).await.unwrap();
            stream.read_exact(&mut [0; 5]).await.unwrap();
            stream
        };
        let (server_side, _client_side) = tokio::join!(accept, ask);
        let connection = server_side.get_ref().1;
        assert_eq!(connection.handshake_kind(), Some(expected));
        assert_eq!(server.principal(connection.peer_certificates()).unwrap(), Principal::user("CN=alice"));
    }
}
