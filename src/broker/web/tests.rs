//! The routes and the server, over real sockets.

use axum::Extension;
use axum::extract::State;
use axum::http::Method;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

use super::auth::Peer;
use super::routes::{Right, Routes};
use super::server::{MAX_OTHER_CONNECTIONS, MAX_PAGE_CONNECTIONS, Server};
use super::{Port, Web, monitoring};
use crate::api::local_client::{CallError, LocalClient};
use crate::api::request::access::Resource;
use crate::client::calls::Tag;
use crate::config::{BrokerConfig, Origin, Settings};
use crate::node::Node;
use crate::security::acl::Operation;
use crate::security::principal::Principal;
use crate::status::cluster::{Asker, Missing};
use crate::status::why::WhyAsked;
use crate::status::{MAX_REPORTS, Status};

/// Long enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

const HERE: [u8; 4] = [127, 0, 0, 1];
/// Counts as another machine, but may send a password without TLS.
const ELSEWHERE: [u8; 4] = [127, 0, 0, 6];

/// Everybody's password is `secret`. The node itself is `admin`.
const CLOSED: &[(&str, &str)] = &[
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("ottla.http.login.required", "true"),
    ("super.users", "User:admin;User:ANONYMOUS"),
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
    (
        "listener.name.plaintext.plain.sasl.jaas.config",
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="secret"
        user_admin="secret" user_bob="secret";"#,
    ),
];

struct TestNode {
    node: Node,
    _folder: TempDir,
}

impl TestNode {
    async fn start(id: i32, overrides: &[(&str, &str)]) -> Self {
        let (folder, mut settings) = (tempfile::tempdir().unwrap(), Settings::default());
        let identity = format!("version=1\ncluster.id=5L6g3nShT-eMCtK--X86sw\nnode.id={id}\n");
        std::fs::write(folder.path().join("meta.properties"), identity).unwrap();
        let own = [
            ("node.id", &*id.to_string()),
            ("log.dirs", folder.path().to_str().unwrap()),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
            ("metrics.address", ""),
        ];
        for (name, value) in own.iter().chain(overrides) {
            settings.set(*name, *value, Origin::Ottla);
        }
        let node = Node::start(Arc::new(BrokerConfig::new(settings).unwrap())).await.unwrap();
        Self { node, _folder: folder }
    }

    /// A controller with the id 9, and a broker with the id 1.
    async fn apart(of_controller: &[(&str, &str)], of_broker: &[(&str, &str)]) -> (Self, Self) {
        // Bound but not listening, so that nobody else gets the port.
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind((HERE, 0).into()).unwrap();
        let address = reserved.local_addr().unwrap();
        let (voters, listeners) = (format!("9@{address}"), format!("CONTROLLER://{address}"));
        let quorum = [("controller.listener.names", "CONTROLLER"), ("controller.quorum.voters", &*voters)];
        let own = [("process.roles", "controller"), ("listeners", &*listeners)];
        let controller = Self::start(9, &[&own[..], &quorum, of_controller].concat()).await;
        (controller, Self::start(1, &[&[("process.roles", "broker")][..], &quorum, of_broker].concat()).await)
    }

    fn status(&self) -> Arc<Status> {
        self.node.status()
    }

    fn client(&self, user: &str) -> LocalClient {
        self.status().clients().unwrap().connect(Principal::user(user), (ELSEWHERE, 1).into())
    }

    async fn allow_bob(&self, operation: Operation, (resource_type, name): (i8, &'static str)) {
        let acl = AclCreation::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_resource_pattern_type(3)
            .with_principal(text("User:bob"))
            .with_host(text("127.0.0.6"))
            .with_operation(operation.code())
            .with_permission_type(3);
        let response = self.client("admin").call(3, &CreateAclsRequest::default().with_creations(vec![acl])).await;
        assert_eq!(response.unwrap().results[0].error_code, 0);
    }
}

const CLUSTER: (i8, &str) = (4, "kafka-cluster");
const ORDERS: (i8, &str) = (2, "orders");

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

async fn create_topic(client: &LocalClient, name: &'static str) -> i16 {
    let topic = CreatableTopic::default().with_name(TopicName(text(name))).with_num_partitions(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
    client.call(7, &request).await.unwrap().topics[0].error_code
}

pub(super) async fn serve(routes: Routes, tls: Option<Arc<crate::security::tls::ServerTls>>) -> (Server, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap().into_std().unwrap();
    let address = listener.local_addr().unwrap();
    (Server::start(async { TcpListener::from_std(listener) }, routes, tls).unwrap(), address)
}

/// `line` is the method and the path, `login` is `USER:PASSWORD` or empty. Returns the status and the whole response.
async fn ask(address: SocketAddr, from: [u8; 4], line: &str, login: &str) -> (u16, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((from, 0).into()).unwrap();
    let mut stream = socket.connect(address).await.unwrap();
    let login =
        if login.is_empty() { String::new() } else { format!("Authorization: Basic {}\r\n", STANDARD.encode(login)) };
    stream.write_all(format!("{line} HTTP/1.0\r\nHost: localhost\r\n{login}\r\n").as_bytes()).await.unwrap();
    let mut response = String::new();
    timeout(PATIENCE, stream.read_to_string(&mut response)).await.unwrap().unwrap();
    (response.split(' ').nth(1).unwrap().parse().unwrap(), response)
}

#[tokio::test]
async fn every_route_has_its_right_and_a_stranger_gets_no_name() {
    let broker = TestNode::start(1, CLOSED).await;
    assert_eq!(create_topic(&broker.client("admin"), "hidden").await, 0);
    let routes = monitoring(broker.status());
    let expected = [
        (Method::GET, "/", Right::Public),
        (Method::GET, "/healthz", Right::Probe),
        (Method::GET, "/ready", Right::Probe),
        (Method::GET, "/metrics", Right::Metrics),
        (Method::GET, "/lag", Right::Monitoring),
        (Method::GET, "/why", Right::Monitoring),
    ];
    assert_eq!(routes.list(), expected);
    let (server, address) = serve(routes, None).await;
    assert!(ask(address, ELSEWHERE, "GET /metrics", "admin:secret").await.1.contains("hidden"));
    for (method, path, right) in expected {
        let is_open = matches!(right, Right::Public | Right::Probe | Right::Metrics);
        for line in [format!("{method} {path}"), format!("{method} {path}?cluster=true"), format!("HEAD {path}")] {
            let (status, response) = ask(address, ELSEWHERE, &line, "").await;
            assert_eq!(status, if is_open { 200 } else { 401 }, "{line}: {response}");
            assert!(!response.contains("hidden") && response.contains("cache-control: no-store"), "{line}: {response}");
        }
    }
    server.stop().await;
    broker.node.stop().await;
}

/// Routes as a console would have them.
fn console(status: Arc<Status>) -> Routes {
    let create = |Extension(client): Extension<LocalClient>| async move {
        format!("error code {}", create_topic(&client, "orders").await)
    };
    let alter_cluster = Right::Acl(Operation::Alter, Resource::Cluster);
    Routes::new(Web::new(status, Port::Monitoring))
        .add(Method::POST, "/topics", Right::Login, create)
        .add(Method::GET, "/brokers/{id}", Right::Login, || async { "a broker" })
        .add(Method::DELETE, "/brokers/{id}", alter_cluster, || async { "deleted" })
}

#[tokio::test]
async fn a_route_asks_for_a_login_and_its_acl_also_on_this_machine() {
    let broker = TestNode::start(1, CLOSED).await;
    let (server, address) = serve(console(broker.status()), None).await;
    for line in ["POST /topics", "GET /brokers/1", "DELETE /brokers/1"] {
        for (from, login) in [(HERE, ""), (ELSEWHERE, ""), (HERE, "bob:wrong")] {
            assert_eq!(ask(address, from, line, login).await.0, 401, "{line} {login}");
        }
    }
    let as_bob = async |line| ask(address, ELSEWHERE, line, "bob:secret").await;
    assert_eq!((as_bob("GET /brokers/1").await.0, as_bob("DELETE /brokers/1").await.0), (200, 403));
    let denied = ResponseError::TopicAuthorizationFailed.code();
    assert!(as_bob("POST /topics").await.1.ends_with(&format!("error code {denied}")));
    broker.allow_bob(Operation::Alter, CLUSTER).await;
    broker.allow_bob(Operation::Create, ORDERS).await;
    assert!(as_bob("DELETE /brokers/1").await.1.ends_with("deleted"));
    assert!(as_bob("POST /topics").await.1.ends_with("error code 0"));
    // The ACLs are for one address.
    assert_eq!(ask(address, HERE, "DELETE /brokers/1", "bob:secret").await.0, 403);
    server.stop().await;
    broker.node.stop().await;
}

#[tokio::test]
async fn an_unknown_path_and_an_unknown_method_look_alike() {
    let (_server, address) = serve(console(Status::starting(CLOSED)), None).await;
    let without_date = async |line| {
        let (status, response) = ask(address, ELSEWHERE, line, "").await;
        (status, response.lines().filter(|line| !line.starts_with("date:")).collect::<Vec<_>>().join("\n"))
    };
    for (status, known, unknown) in [(404, "GET /topics", "GET /other"), (405, "PUT /brokers/1", "PUT /other")] {
        let response = without_date(known).await;
        assert_eq!((response.0, &response), (status, &without_date(unknown).await));
    }
}

#[tokio::test]
async fn from_another_machine_a_password_needs_https() {
    let broker = TestNode::start(1, CLOSED).await;
    let starting = Status::starting(CLOSED);
    let code = async |routes: Routes, path: &str, is_encrypted: bool, login: &str| {
        let peer = Peer { address: ([192, 0, 2, 1], 1).into(), is_encrypted, has_tls: true };
        let request =
            axum::http::Request::get(path).header("authorization", format!("Basic {}", STANDARD.encode(login)));
        routes.finish().answer(peer, request.body(axum::body::Body::empty()).unwrap()).await.status().as_u16()
    };
    for (login, of_why, of_console) in
        [("admin:secret", 200, 200), ("bob:secret", 403, 200), ("admin:wrong", 401, 401), ("admin", 401, 401)]
    {
        assert_eq!(code(monitoring(broker.status()), "/why", true, login).await, of_why, "{login}");
        assert_eq!(code(console(broker.status()), "/brokers/1", true, login).await, of_console, "{login}");
        assert_eq!(code(monitoring(broker.status()), "/why", false, login).await, 403, "{login}");
        assert_eq!(code(console(broker.status()), "/brokers/1", false, login).await, 403, "{login}");
    }
    assert_eq!(code(monitoring(Arc::clone(&starting)), "/why", true, "admin:secret").await, 503);
    assert_eq!(code(console(starting), "/brokers/1", true, "admin:secret").await, 503);
    broker.node.stop().await;
}

#[tokio::test]
async fn a_call_is_passed_on_to_the_leader_with_its_principal() {
    let (controller, broker) = TestNode::apart(CLOSED, CLOSED).await;
    let bob = broker.client("bob");
    assert_eq!(create_topic(&bob, "orders").await, ResponseError::TopicAuthorizationFailed.code());
    broker.allow_bob(Operation::Create, ORDERS).await;
    assert_eq!(create_topic(&bob, "orders").await, 0);
    assert!(controller.status().clients().unwrap().broker().cluster.image().topic("orders").is_some());
    // A controller has no groups, and nobody has this version.
    let unknown = controller.client("admin").call(5, &ListGroupsRequest::default()).await;
    assert!(matches!(unknown, Err(CallError::Closed(_))), "{unknown:?}");
    assert!(bob.call(99, &ListGroupsRequest::default()).await.is_err());
    broker.node.stop().await;
    controller.node.stop().await;
}

#[tokio::test]
async fn a_call_above_a_quota_returns_after_the_throttle_time() {
    let broker = TestNode::start(1, CLOSED).await;
    let entity = EntityData::default().with_entity_type(text("user")).with_entity_name(Some(text("bob")));
    let quota = OpData::default().with_key(text("request_percentage")).with_value(1e-9);
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![quota]);
    let altered = broker.client("admin").call(1, &AlterClientQuotasRequest::default().with_entries(vec![entry])).await;
    assert_eq!(altered.unwrap().entries[0].error_code, 0);
    let began = Instant::now();
    let throttle_time_ms = broker.client("bob").call(5, &ListGroupsRequest::default()).await.unwrap().throttle_time_ms;
    assert!(throttle_time_ms > 0 && began.elapsed().as_millis() >= throttle_time_ms as u128, "{throttle_time_ms}");
    assert_eq!(broker.client("admin").call(5, &ListGroupsRequest::default()).await.unwrap().throttle_time_ms, 0);
    broker.node.stop().await;
}

#[tokio::test]
async fn each_node_decides_who_sees_its_names() {
    let (controller, broker) = TestNode::apart(CLOSED, CLOSED).await;
    let bob = Asker::User { principal: Principal::user("bob"), address: (ELSEWHERE, 1).into() };
    let missing = async |node: &TestNode, asker: &Asker| {
        let report = node.status().cluster_why(asker, WhyAsked::default()).await.unwrap();
        assert_eq!(report.nodes.len() + report.missing_nodes.len(), 2);
        report.missing_nodes.iter().map(|node| (node.node_id, node.what)).collect::<Vec<_>>()
    };
    for (node, other) in [(&broker, 9), (&controller, 1)] {
        assert_eq!(missing(node, &Asker::OnNode).await, []);
        assert_eq!(missing(node, &Asker::Anybody).await, [(other, Missing::Refused)]);
        assert_eq!(missing(node, &bob).await, [(other, Missing::Refused)]);
    }
    broker.allow_bob(Operation::Describe, CLUSTER).await;
    assert_eq!((missing(&broker, &bob).await, missing(&controller, &bob).await), (vec![], vec![]));
    // Only a node may say for whom it asks.
    let question = DescribeClusterRequest::default().with_unknown_tagged_field(Tag::Status as i32, "{}".into());
    let code = async |user| broker.client(user).call(1, &question).await.unwrap().error_code;
    assert_eq!(code("bob").await, ResponseError::ClusterAuthorizationFailed.code());
    assert_eq!(code("admin").await, ResponseError::InvalidRequest.code());
    broker.node.stop().await;
    controller.node.stop().await;
}

#[tokio::test]
async fn a_starting_node_does_not_speak_for_the_cluster() {
    let (_server, address) = serve(monitoring(Status::starting(&[])), None).await;
    assert_eq!(ask(address, HERE, "GET /why", "").await.0, 200);
    for line in ["GET /why?cluster=true", "GET /lag?cluster=true"] {
        let (status, response) = ask(address, HERE, line, "").await;
        assert!(status == 503 && response.contains("the node has been starting"), "{response}");
    }
}

/// The pages never end, and the node's runtime has no thread left. So a probe that needs anything of theirs never
/// gets an answer, however fast the machine is.
#[test]
fn probes_answer_while_pages_use_up_connections_and_threads() {
    let mut node = tokio::runtime::Builder::new_multi_thread();
    let node = node.worker_threads(1).max_blocking_threads(MAX_REPORTS).enable_all().build().unwrap();
    let gate = Arc::new(parking_lot::RwLock::new(()));
    let closed = gate.write();
    let (begun, has_begun) = std::sync::mpsc::channel();
    let block = {
        let gate = Arc::clone(&gate);
        move || {
            let _ = begun.send(());
            drop(gate.read());
        }
    };
    let slow = {
        let block = block.clone();
        |State(web): State<Arc<Web>>| async move {
            web.status.report(move |_| block()).await.map_err(super::response::PageFailed::from)
        }
    };
    let routes = async { monitoring(Status::starting(&[])).add(Method::GET, "/slow", Right::Public, slow) };
    let (_server, address) = node.block_on(async { serve(routes.await, None).await });
    let send = |bytes: &[u8]| {
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        std::io::Write::write_all(&mut stream, bytes).unwrap();
        stream
    };
    let request = b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n";
    let mut flood: Vec<_> = (0..MAX_PAGE_CONNECTIONS).map(|_| send(request)).collect();
    (0..MAX_REPORTS).for_each(|_| has_begun.recv_timeout(PATIENCE).unwrap());
    node.spawn(async move { block() });
    has_begun.recv_timeout(PATIENCE).unwrap();
    // Requests that wait for a seat, heads that never end, and silence.
    let kinds = [&request[..], b"GET /hea", b""];
    flood.extend(kinds.iter().cycle().take(MAX_OTHER_CONNECTIONS + 30).map(|bytes| send(bytes)));

    let prober = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    prober.block_on(async {
        assert!(ask(address, HERE, "GET /healthz", "").await.1.contains(r#""healthy":true"#));
        assert!(ask(address, HERE, "GET /ready", "").await.1.contains("the node has been starting"));
        // A page does wait.
        let mut page = TcpStream::connect(address).await.unwrap();
        page.write_all(b"GET /why HTTP/1.0\r\n\r\n").await.unwrap();
        assert!(timeout(Duration::from_millis(100), page.read_u8()).await.is_err());
        drop((closed, flood));
        assert_eq!(ask(address, HERE, "GET /why", "").await.0, 200);
    });
}
