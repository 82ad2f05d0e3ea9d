//! Closed brokers: logins between nodes, controllers that have not caught up, and names on the HTTP pages.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiVersionsRequest, CreateAclsRequest, CreateTopicsRequest, DeleteAclsRequest, DescribeAclsRequest,
    MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use socket2::{Domain, Socket, Type};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Stdio};

use crate::broker::{Process, free_port, serve};
use crate::client::{Client, PLAIN, batch, produce_request, text, topic_name};
use crate::{PATIENCE, eventually};

const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const AUTHORIZER: (&str, &str) = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");

/// Everybody's password is `secret`.
const JAAS: &str = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="secret"
    user_node="secret" user_admin="secret" user_bob="secret";"#;

/// The only listener of a broker wants a login.
const WITH_SASL: [(&str, &str); 4] = [
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
    ("listener.name.plaintext.plain.sasl.jaas.config", JAAS),
];

const CONTROLLERS_WITH_SASL: [(&str, &str); 4] = [
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
    ("controller.listener.names", "CONTROLLER"),
    ("sasl.mechanism.controller.protocol", "PLAIN"),
    ("listener.name.controller.plain.sasl.jaas.config", JAAS),
];

/// Numbers of operations in ACLs.
const DESCRIBE: i8 = 8;
const CLUSTER_ACTION: i8 = 9;

fn after_handshake(address: &str) -> Client {
    let mut client = eventually("the port is open", || Client::try_connect(address).ok());
    assert_eq!(client.call(1, &SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))).error_code, 0);
    client
}

fn logged_in(address: &str, user: &str) -> Client {
    let mut client = after_handshake(address);
    let token = Bytes::from(format!("\0{user}\0secret"));
    assert_eq!(client.call(1, &SaslAuthenticateRequest::default().with_auth_bytes(token)).error_code, 0);
    client
}

/// Killed when dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Two nodes with the ids 0 and 1. Each is a broker and a voter, so one alone has no quorum.
struct Pair {
    folder: tempfile::TempDir,
    /// For clients, and for controllers.
    addresses: [[String; 2]; 2],
    settings: Vec<(&'static str, &'static str)>,
    running: [Option<Running>; 2],
}

impl Pair {
    fn start(more: &[(&'static str, &'static str)]) -> Self {
        let addresses = [(); 2].map(|()| [(); 2].map(|()| format!("127.0.0.1:{}", free_port())));
        let settings = [&WITH_SASL[..], &CONTROLLERS_WITH_SASL, more].concat();
        let mut pair = Self { folder: tempfile::tempdir().unwrap(), addresses, settings, running: [None, None] };
        pair.up(0);
        pair.up(1);
        pair.until_ready();
        pair
    }

    fn up(&mut self, node: usize) {
        let [clients, controllers] = &self.addresses[node];
        let (id, listeners) = (node.to_string(), format!("PLAINTEXT://{clients},CONTROLLER://{controllers}"));
        let voters = format!("0@{},1@{}", self.addresses[0][1], self.addresses[1][1]);
        let own = [
            ("process.roles", "broker,controller"),
            ("node.id", &id),
            ("listeners", &listeners),
            ("controller.quorum.voters", &voters),
        ];
        let log = File::create(self.folder.path().join(format!("{node}.log"))).unwrap();
        let mut command = serve(&self.folder.path().join(&id), &[&own[..], &self.settings].concat());
        command.env("CLUSTER_ID", CLUSTER_ID).stdout(log.try_clone().unwrap()).stderr(log);
        self.running[node] = Some(Running(command.spawn().unwrap()));
    }

    fn kill_both(&mut self) {
        self.running = [None, None];
    }

    fn log(&self, node: usize) -> String {
        fs::read_to_string(self.folder.path().join(format!("{node}.log"))).unwrap_or_default()
    }

    fn until_ready(&self) {
        eventually("both are ready", || (0..2).all(|node| self.log(node).contains("ready took_ms")).then_some(()));
    }

    fn allow(&self, user: &str, operation: i8) {
        let acl = AclCreation::default().with_resource_type(4).with_resource_name(text("kafka-cluster"));
        let acl = acl.with_resource_pattern_type(3).with_principal(text(user)).with_host(text("*"));
        let request =
            CreateAclsRequest::default().with_creations(vec![acl.with_operation(operation).with_permission_type(3)]);
        assert_eq!(logged_in(&self.addresses[0][0], "admin").call(3, &request).results[0].error_code, 0);
    }

    /// Asks the controller 0.
    fn may_describe(&self, user: &str) -> bool {
        let all = DescribeAclsRequest::default().with_resource_type_filter(1).with_pattern_type_filter(1);
        let all = all.with_resource_name_filter(None).with_principal_filter(None).with_host_filter(None);
        logged_in(&self.addresses[0][1], user).call(3, &all.with_operation(1).with_permission_type(1)).error_code == 0
    }

    /// Whether the controller 0 answers an empty message of the quorum.
    fn is_node(&self, user: &str) -> bool {
        let mut client = logged_in(&self.addresses[0][1], user);
        let frame = [&10_i32.to_be_bytes()[..], &20_001_i16.to_be_bytes(), &[0; 8]].concat();
        client.stream.write_all(&frame).unwrap();
        client.receive_frame().is_ok()
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        self.kill_both();
        if std::thread::panicking() {
            eprintln!("{}\n{}", self.log(0), self.log(1));
        }
    }
}

#[test]
fn a_controller_admits_only_super_users_until_it_has_caught_up() {
    let mut pair = Pair::start(&[AUTHORIZER, ("super.users", "User:node;User:admin")]);
    pair.allow("User:bob", DESCRIBE);
    pair.allow("User:bob", CLUSTER_ACTION);
    eventually("bob gets in", || (pair.may_describe("bob") && pair.is_node("bob")).then_some(()));
    pair.kill_both();
    pair.up(0);
    assert!(pair.may_describe("admin") && pair.is_node("node"));
    // After the first time, the controller finds out how its nodes get in.
    for _ in 0..20 {
        assert!(!pair.may_describe("bob") && !pair.is_node("bob"));
    }
    pair.up(1);
    eventually("bob gets in again", || (pair.may_describe("bob") && pair.is_node("bob")).then_some(()));
    pair.until_ready();
    let all = DeleteAclsFilter::default().with_resource_type_filter(1).with_resource_name_filter(None);
    let all = all.with_principal_filter(None).with_host_filter(None).with_operation(1).with_permission_type(1);
    logged_in(&pair.addresses[0][0], "admin").call(3, &DeleteAclsRequest::default().with_filters(vec![all]));
    eventually("bob stays out", || (!pair.may_describe("bob") && !pair.is_node("bob")).then_some(()));
}

#[test]
fn nodes_that_are_no_super_users_still_form_their_quorum() {
    let mut pair =
        Pair::start(&[AUTHORIZER, ("super.users", "User:admin"), ("allow.everyone.if.no.acl.found", "true")]);
    pair.allow("User:node", CLUSTER_ACTION);
    pair.allow("User:bob", DESCRIBE);
    pair.kill_both();
    pair.up(0);
    eventually("a node gets in", || pair.is_node("node").then_some(()));
    assert!(!pair.may_describe("bob"));
    eventually("the log has advice", || pair.log(0).contains("Add the nodes' users to super.users").then_some(()));
    pair.up(1);
    pair.until_ready();
}

#[test]
fn followers_log_in_again_before_their_login_ends() {
    // A machine that stands still for a second makes a follower late.
    assert!((0..3).any(|_| !a_login_between_nodes_expires()));
}

fn a_login_between_nodes_expires() -> bool {
    let pair = Pair::start(&[("connections.max.reauth.ms", "4000"), ("replica.fetch.wait.max.ms", "100")]);
    let topic = CreatableTopic::default().with_name(topic_name("t")).with_num_partitions(2).with_replication_factor(2);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    eventually("the topic is made", || {
        (logged_in(&pair.addresses[0][0], "admin").call(7, &request).topics[0].error_code == 0).then_some(())
    });
    // An acknowledged write shows that the follower has logged in. This node leads one of the partitions.
    let write = || {
        let is_written = |partition| {
            let answer = logged_in(&pair.addresses[0][0], "admin").try_produce("t", partition, batch(PLAIN, &["x"]));
            answer.is_ok_and(|answer| answer.error_code == 0)
        };
        eventually("a record is copied", || (0..2).any(is_written).then_some(()));
    };
    write();
    let mut witness = logged_in(&pair.addresses[0][0], "bob");
    let is_closed = || witness.try_call(0, &ApiVersionsRequest::default()).is_err().then_some(());
    eventually("a later login has ended", is_closed);
    write();
    let log = pair.log(0) + &pair.log(1);
    log.lines().any(|line| line.contains("the login has expired") && !line.contains("client_id=\"integration\""))
}

#[test]
fn a_controller_needs_no_login_for_the_listener_of_brokers() {
    let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
    fs::write(folder.path().join("meta.properties"), format!("version=1\ncluster.id={CLUSTER_ID}\nnode.id=1\n"))
        .unwrap();
    let (listeners, voters) = (format!("PLAINTEXT://127.0.0.1:{port}"), format!("1@127.0.0.1:{port}"));
    let settings = [
        ("process.roles", "controller"),
        ("node.id", "1"),
        ("listeners", &listeners),
        ("controller.listener.names", "PLAINTEXT"),
        ("controller.quorum.voters", &voters),
        ("listener.security.protocol.map", "INTERNAL:SASL_SSL,PLAINTEXT:PLAINTEXT"),
        ("inter.broker.listener.name", "INTERNAL"),
    ];
    let controller = Process::start(folder.path(), &settings);
    assert_eq!(controller.client().call(0, &ApiVersionsRequest::default()).error_code, 0);
}

#[test]
fn another_request_in_the_middle_of_a_login_is_told_so() {
    let folder = tempfile::tempdir().unwrap();
    let broker = Process::start(folder.path(), &WITH_SASL);
    let topics = Some(vec![MetadataRequestTopic::default().with_name(Some(topic_name("t")))]);
    let metadata = MetadataRequest::default().with_topics(topics);
    let asks: [&dyn Fn(&mut Client) -> i16; 5] = [
        &|client| client.call(3, &ApiVersionsRequest::default()).error_code,
        &|client| client.call(1, &SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))).error_code,
        &|client| {
            let answer = client.call(9, &metadata);
            assert!(answer.brokers.is_empty());
            answer.topics[0].error_code
        },
        &|client| client.call(13, &metadata).topics[0].error_code,
        &|client| {
            let answer = client.call(9, &produce_request("t", 0, batch(PLAIN, &["x"])));
            answer.responses[0].partition_responses[0].error_code
        },
    ];
    for ask in asks {
        let mut client = after_handshake(broker.address());
        assert_eq!(ask(&mut client), ResponseError::IllegalSaslState.code());
        assert!(client.is_closed_within(PATIENCE));
    }
    let long = produce_request("t", 0, batch(PLAIN, &[&"x".repeat(100_000)]));
    assert!(after_handshake(broker.address()).try_call(9, &long).is_err());
}

#[test]
fn the_token_of_a_cluster_may_come_on_standard_input() {
    let folder = tempfile::tempdir().unwrap();
    let start = |name: &str, more: &[&str], input: Stdio| {
        let listeners = format!("SASL_SSL://localhost:{},CONTROLLER://localhost:{}", free_port(), free_port());
        let mut command = serve(&folder.path().join(name), &[("listeners", &listeners)]);
        let log = folder.path().join(format!("{name}.log"));
        command.arg("--secure").args(more).stdin(input).stdout(File::create(&log).unwrap()).stderr(Stdio::null());
        let running = Running(command.spawn().unwrap());
        eventually("the node is ready", || fs::read_to_string(&log).unwrap().contains("ready took_ms").then_some(()));
        running
    };
    let _first = start("one", &[], Stdio::null());
    let token = folder.path().join("one/secure/token");
    let _second = start("two", &["--join", "-"], File::open(&token).unwrap().into());
    assert_eq!(fs::read(folder.path().join("two/secure/token")).unwrap(), fs::read(token).unwrap());
}

/// `admin:secret` and `admin:wrong`.
const RIGHT: &str = "Host: localhost\r\nAuthorization: Basic YWRtaW46c2VjcmV0";
const WRONG: &str = "Host: localhost\r\nAuthorization: Basic YWRtaW46d3Jvbmc=";
const NONE: &str = "Host: localhost";
const BY_ALIAS: &str = "Host: alias.test:9404";
const BY_PROXY: &str = "Host: proxy.test";
const FOREIGN_PAGE: &str = "Host: foreign.test\r\nUser-Agent: Mozilla/5.0";

const HERE: [u8; 4] = [127, 0, 0, 1];
const MESH: [u8; 4] = [127, 0, 0, 6];

fn page(port: u16, path: &str, from: [u8; 4], headers: &str) -> String {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((from, 0)).into()).unwrap();
    socket.connect(&SocketAddr::from((HERE, port)).into()).unwrap();
    let (mut stream, mut page) = (TcpStream::from(socket), String::new());
    write!(stream, "GET {path} HTTP/1.0\r\n{headers}\r\n\r\n").unwrap();
    stream.read_to_string(&mut page).unwrap();
    page
}

#[test]
fn a_page_asks_for_its_right_like_a_client_and_the_audit_log_has_it() {
    const BOB: &str = "Host: localhost\r\nAuthorization: Basic Ym9iOnNlY3JldA==";
    let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
    let address = format!("127.0.0.1:{port}");
    let more = [("metrics.address", &*address), AUTHORIZER, ("super.users", "User:admin")];
    let broker = Process::start(folder.path(), &[&WITH_SASL[..], &more].concat());
    assert!(page(port, "/lag", MESH, BOB).starts_with("HTTP/1.0 403 "));
    let wanted = ["denied", "User:bob", "127.0.0.6", "Describe", "DescribeCluster"];
    eventually("the audit log has the refusal", || {
        broker.output().lines().any(|line| wanted.iter().all(|word| line.contains(word))).then_some(())
    });
}

#[test]
fn names_on_the_pages_are_as_closed_as_the_log_says() {
    let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
    let address = format!("127.0.0.1:{port}");
    let common =
        [("metrics.address", &*address), ("ottla.http.host.names", "proxy.test"), ("super.users", "User:admin")];
    for (more, is_lag_open, is_metrics_open, logged) in [
        (None, true, true, Some("/metrics, /lag and /why show the names")),
        (Some(AUTHORIZER), false, true, Some("/metrics shows the names")),
        (Some(("ottla.http.login.required", "true")), false, false, None),
    ] {
        let broker = Process::start(folder.path(), &[&WITH_SASL[..], &common, more.as_slice()].concat());
        let log = broker.output();
        assert!(logged.map_or(!log.contains("without a login"), |line| log.contains(line)), "{log}");
        if more.is_none() {
            logged_in(broker.address(), "admin").create_topic("hidden", 1, &[]);
        }
        eventually("/metrics names the topic", || page(port, "/metrics", HERE, NONE).contains("hidden").then_some(()));
        // `None`: if the page is open.
        for (from, headers, expected) in [
            (HERE, NONE, Some(true)),
            (HERE, BY_PROXY, Some(true)),
            (MESH, RIGHT, Some(true)),
            (HERE, WRONG, Some(false)),
            (HERE, FOREIGN_PAGE, Some(false)),
            (HERE, BY_ALIAS, None),
            (MESH, NONE, None),
        ] {
            let (lag, metrics) = (page(port, "/lag", from, headers), page(port, "/metrics", from, headers));
            let shown = (lag.contains("\"groups\""), metrics.contains("hidden"));
            let wanted = (expected.unwrap_or(is_lag_open), expected.unwrap_or(is_metrics_open));
            assert_eq!(shown, wanted, "{more:?} {from:?} {headers}");
            assert!(
                metrics.starts_with("HTTP/1.0 200") && metrics.contains("\nkafka_server_kafkaserver_brokerstate 3")
            );
        }
    }
}

#[test]
fn the_size_of_a_request_has_its_own_limit_until_the_login() {
    let folder = tempfile::tempdir().unwrap();
    let keys = [&WITH_SASL[..], &[("sasl.server.max.receive.size", "1000")]].concat();
    let broker = Process::start(folder.path(), &keys);
    let long = "x".repeat(1000);

    let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(format!("\0bob\0{long}")));
    assert!(after_handshake(broker.address()).try_call(1, &request).is_err());

    let mut client = logged_in(broker.address(), "bob");
    client.create_topic("letters", 1, &[]);
    client.append("letters", 0, batch(PLAIN, &[&long]));
}
