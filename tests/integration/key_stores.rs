//! TLS keys that `kafka-configs` sets, with real processes.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{ApiVersionsRequest, IncrementalAlterConfigsRequest};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tempfile::TempDir;

use crate::broker::{Process, free_port};
use crate::client::{frame, text};
use crate::{PATIENCE, eventually};

type Authority = CertifiedIssuer<'static, KeyPair>;
type Stream = StreamOwned<ClientConnection, TcpStream>;

fn authority(name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn issue(authority: &Authority, name: &str) -> (rcgen::Certificate, KeyPair) {
    let key = KeyPair::generate().unwrap();
    (CertificateParams::new([name.to_owned()]).unwrap().signed_by(&key, authority).unwrap(), key)
}

/// A controller that is a broker too (node 1), and a broker outside the quorum (node 2). Their files trust two CAs.
struct Cluster {
    folder: TempDir,
    kept: Authority,
    removed: Authority,
    /// `ssl.client.auth` in the files.
    client_auth: &'static str,
    quorum_port: u16,
    /// Of node 1 and node 2.
    registry_ports: [u16; 2],
    /// Of node 1 and node 2 for clients, and of node 1 as a controller.
    tls_ports: [u16; 3],
}

impl Cluster {
    fn new() -> Self {
        let cluster = Self {
            folder: tempfile::tempdir().unwrap(),
            kept: authority("Kept"),
            removed: authority("Removed"),
            client_auth: "required",
            quorum_port: free_port(),
            registry_ports: [free_port(), free_port()],
            tls_ports: [free_port(), free_port(), free_port()],
        };
        let write = |name, text: String| std::fs::write(cluster.path(name), text).unwrap();
        for (file, host) in [("broker.pem", "localhost"), ("other.pem", "other")] {
            let (certificate, key) = issue(&cluster.kept, host);
            write(file, key.serialize_pem() + &certificate.pem());
        }
        write("both.pem", cluster.kept.pem() + &cluster.removed.pem());
        write("kept.pem", cluster.kept.pem());
        cluster
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).to_str().unwrap().to_owned()
    }

    fn start(&self, id: usize) -> Process {
        let (quorum, safe) = (self.quorum_port, self.tls_ports[2]);
        let mut listeners = format!("PLAINTEXT://127.0.0.1:0,TLS://127.0.0.1:{}", self.tls_ports[id - 1]);
        if id == 1 {
            listeners += &format!(",CONTROLLER://127.0.0.1:{quorum},SAFE://127.0.0.1:{safe}");
        }
        let keys = [
            ("node.id", &*id.to_string()),
            ("process.roles", if id == 1 { "broker,controller" } else { "broker" }),
            ("listeners", &listeners),
            ("controller.listener.names", "CONTROLLER,SAFE"),
            ("controller.quorum.voters", &format!("1@127.0.0.1:{quorum}")),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,TLS:SSL,SAFE:SSL"),
            ("ssl.keystore.location", &self.path("broker.pem")),
            ("ssl.truststore.location", &self.path("both.pem")),
            ("ssl.client.auth", self.client_auth),
            ("ottla.registry.address", &format!("127.0.0.1:{}", self.registry_ports[id - 1])),
        ];
        let folder = self.folder.path().join(id.to_string());
        if !folder.exists() {
            let file = self.path("server.properties");
            let lines: String = keys.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
            std::fs::write(&file, format!("{lines}log.dirs={}", folder.display())).unwrap();
            let format = ["storage", "format", "--cluster-id", "5L6g3nShT-eMCtK--X86sw", "--config", &file];
            let output = crate::broker::command(&format).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        Process::start(&folder, &keys)
    }

    /// Whether a client with a certificate of this CA, or with none, gets an answer.
    fn gets_in(&self, port: u16, authority: Option<&Authority>) -> bool {
        is_answered(&mut self.connect(port, authority.map(|authority| issue(authority, "alice"))))
    }

    fn connect(&self, port: u16, identity: Option<(rcgen::Certificate, KeyPair)>) -> Stream {
        let mut roots = RootCertStore::empty();
        roots.add(self.kept.der().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match identity {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => {
                let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
                config.with_client_auth_cert(vec![certificate.der().clone()], key).unwrap()
            }
        };
        let socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let session = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
        StreamOwned::new(session, socket)
    }

    /// Whether the clients of the kept CA get in, and those of the removed one.
    fn who_gets_in(&self, port: u16) -> [bool; 2] {
        let removed = self.gets_in(port, Some(&self.removed));
        [self.gets_in(port, Some(&self.kept)), removed]
    }
}

fn is_answered(stream: &mut Stream) -> bool {
    let mut length = [0; 4];
    stream.write_all(&frame(0, 1, &ApiVersionsRequest::default())).is_ok()
        && stream.read_exact(&mut length).is_ok()
        && stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize]).is_ok()
}

/// Asks the schema registry. `None` if the connection is closed.
fn http_status(stream: &mut (impl Read + Write)) -> Option<u16> {
    stream.write_all(b"HEAD /schemas/types HTTP/1.1\r\nHost: localhost\r\n\r\n").ok()?;
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    head.first()?.split(' ').nth(1)?.parse().ok()
}

fn alter(node: &Process, id: usize, key: &str, value: &str) -> Result<(), String> {
    let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text(&id.to_string()))
        .with_configs(vec![config]);
    let answer = node.client().call(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]));
    match &answer.responses[0] {
        result if result.error_code == 0 => Ok(()),
        result => Err(format!("{}: {:?}", result.error_code, result.error_message)),
    }
}

#[test]
fn a_removed_authority_stays_out_from_the_first_connection_on() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.start(1), cluster.start(2));
    let [of_one, of_two, of_controller] = cluster.tls_ports;
    for (node, id, listener, port) in
        [(&one, 1, "tls", of_one), (&one, 1, "safe", of_controller), (&two, 2, "tls", of_two)]
    {
        assert_eq!(cluster.who_gets_in(port), [true, true]);
        alter(node, id, &format!("listener.name.{listener}.ssl.truststore.location"), &cluster.path("kept.pem"))
            .unwrap();
        eventually("the CA is removed", || (cluster.who_gets_in(port) == [true, false]).then_some(()));
    }
    two.terminate();
    one.terminate();

    let _one = std::thread::scope(|scope| {
        let starting = scope.spawn(|| cluster.start(1));
        // These connections wait for the node, so they are its first ones.
        for port in [of_controller, of_one] {
            eventually("the port is open", || TcpStream::connect(("127.0.0.1", port)).ok());
            assert_eq!(cluster.who_gets_in(port), [true, false]);
        }
        starting.join().unwrap()
    });
    let two = cluster.start(2);
    assert_eq!(cluster.who_gets_in(of_two), [true, false]);

    two.terminate();
    std::fs::remove_file(cluster.path("kept.pem")).unwrap();
    let two = cluster.start(2);
    assert_eq!(cluster.who_gets_in(of_two), [false, false], "a missing truststore does not bring the old one back");
    assert!(two.output().contains("kept.pem cannot be read"), "{}", two.output());
    std::fs::write(cluster.path("again.pem"), cluster.kept.pem()).unwrap();
    alter(&two, 2, "listener.name.tls.ssl.truststore.location", &cluster.path("again.pem")).unwrap();
    eventually("the listener works again", || (cluster.who_gets_in(of_two) == [true, false]).then_some(()));
}

#[test]
fn a_running_listener_changes_only_its_stores_and_only_to_usable_ones() {
    let cluster = Cluster::new();
    let (node, port) = (cluster.start(1), cluster.tls_ports[0]);
    let set = |key: &str, value: &str| alter(&node, 1, &format!("listener.name.tls.{key}"), value);
    for (key, file, why) in [
        ("ssl.keystore.location", "absent.p12", "absent.p12 cannot be read"),
        ("ssl.keystore.location", "kept.pem", "has no private key"),
        ("ssl.keystore.location", "other.pem", "ssl.allow.san.changes"),
        ("ssl.truststore.location", "absent.p12", "absent.p12 cannot be read"),
        ("ottla.ssl.crl.location", "kept.pem", "has no revocation list"),
    ] {
        let error = set(key, &cluster.path(file)).unwrap_err();
        assert!(error.starts_with("42: ") && error.contains(why), "{error}");
    }
    set("ssl.client.auth", "none").unwrap();
    set("ssl.principal.mapping.rules", "RULE:^nobody$/x/").unwrap();
    set("ssl.truststore.location", &cluster.path("kept.pem")).unwrap();
    let is_as_it_should = || cluster.who_gets_in(port) == [true, false] && !cluster.gets_in(port, None);
    eventually("only the truststore has changed", || is_as_it_should().then_some(()));
    node.terminate();

    let node = cluster.start(1);
    assert!(is_as_it_should());
    let is_warning = |line: &str| line.contains("has no effect") && line.contains("listener.name.tls.ssl.client.auth");
    assert!(node.output().lines().any(is_warning), "{}", node.output());
}

#[test]
fn a_bad_key_store_file_does_not_keep_an_authority_trusted() {
    let cluster = Cluster::new();
    let node = cluster.start(1);
    std::fs::copy(cluster.path("other.pem"), cluster.path("broker.pem")).unwrap();

    alter(&node, 1, "listener.name.tls.ssl.truststore.location", &cluster.path("kept.pem")).unwrap();
    eventually("it is out", || (cluster.who_gets_in(cluster.tls_ports[0]) == [true, false]).then_some(()));
}

#[test]
fn a_dynamic_key_that_asks_for_certificates_is_enforced() {
    let cluster = Cluster { client_auth: "none", ..Cluster::new() };
    let port = cluster.tls_ports[0];
    let of_registry = || http_status(&mut TcpStream::connect(("127.0.0.1", cluster.registry_ports[0])).unwrap());

    let mut node = cluster.start(1);
    for key in ["ssl.client.auth", "listener.name.tls.ssl.client.auth"] {
        alter(&node, 1, key, "required").unwrap();
        eventually("the listener is closed", || (!cluster.gets_in(port, None)).then_some(()));

        node.terminate();
        node = cluster.start(1);
        assert!(!cluster.gets_in(port, None) && cluster.gets_in(port, Some(&cluster.kept)));
        assert_eq!(of_registry(), Some(401));

        alter(&node, 1, key, "none").unwrap();
        eventually("it is open again", || (cluster.gets_in(port, None) && of_registry() == Some(200)).then_some(()));
    }
}

#[test]
fn a_revoked_certificate_loses_its_open_connections() {
    let cluster = Cluster::new();
    let node = cluster.start(1);
    let connect_until = |serial: u64, lasts: Duration| {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["alice".to_owned()]).unwrap();
        params.serial_number = Some(serial.into());
        params.not_after = (SystemTime::now() + lasts).into();
        cluster.connect(cluster.tls_ports[0], Some((params.signed_by(&key, &cluster.kept).unwrap(), key)))
    };
    let [mut revoked, mut revoked_http, mut other] =
        [7, 7, 8].map(|serial| connect_until(serial, Duration::from_hours(1)));
    // Its expiry ends no connection, and must not hide that it is revoked.
    let lasts = Duration::from_secs(2);
    let mut expired = eventually("it gets in before that", || {
        let mut stream = connect_until(7, lasts);
        is_answered(&mut stream).then_some(stream)
    });
    std::thread::sleep(lasts + Duration::from_secs(1));
    assert!(is_answered(&mut revoked) && is_answered(&mut other) && http_status(&mut revoked_http).is_some());

    let long_ago = rcgen::date_time_ymd(2020, 1, 1);
    let list = rcgen::CertificateRevocationListParams {
        this_update: long_ago,
        next_update: rcgen::date_time_ymd(2120, 1, 1),
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![rcgen::RevokedCertParams {
            serial_number: 7_u64.into(),
            revocation_time: long_ago,
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    std::fs::write(cluster.path("list.pem"), list.signed_by(&cluster.kept).unwrap().pem().unwrap()).unwrap();
    alter(&node, 1, "listener.name.tls.ottla.ssl.crl.location", &cluster.path("list.pem")).unwrap();

    eventually("Kafka's connection ends", || (!is_answered(&mut revoked)).then_some(()));
    eventually("the HTTP connection ends", || http_status(&mut revoked_http).is_none().then_some(()));
    eventually("so does that of the expired one", || (!is_answered(&mut expired)).then_some(()));
    assert!(is_answered(&mut other));
}
