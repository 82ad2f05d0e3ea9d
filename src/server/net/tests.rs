//! Tests the network layer over real sockets. The test dispatcher does what each request says.

mod memory;

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::listener::{NetError, RunningServer, Server};
use super::request_memory::RequestMemory;
use super::settings::{ConnectionQuotas, Counted, Endpoint, MAX_IN_FLIGHT, MAX_UNSENT_BYTES, NetSettings};
use crate::api::request::context::{Begun, CloseReason, Connection, Dispatch, FirstStage, Outcome, Reply};
use crate::config::Settings;
use crate::config::broker::BrokerConfig;
use crate::config::listener::BindAddress;
use crate::metrics::Registry;
use crate::types::budget::Reservation;

/// The first byte of a request says what to do. For some, two bytes follow with a number of milliseconds or KiB.
const ECHO: u8 = b'e';
const NO_REPLY: u8 = b'n';
const SLEEP_OVERLAPPING: u8 = b's';
const SLEEP_ALONE: u8 = b'w';
/// Must not begin once the client has closed the connection.
const FOR_CLIENT: u8 = b'o';
/// Sleeps in the first stage, then never ends.
const SLEEP_FIRST: u8 = b'f';
const CLOSE: u8 = b'c';
const PANIC_AT_BEGIN: u8 = b'p';
const PANIC_LATER: u8 = b'P';
const LARGE_REPLY: u8 = b'l';
/// The reply is [`Script::lent`].
const LENT_REPLY: u8 = b'L';
/// The connection shall be mute afterwards, as for a client above its quota.
const MUTE: u8 = b'm';

/// In the place of milliseconds to sleep: until [`Script::release`].
const HELD: u16 = u16::MAX;
/// For what must not wait for anything. It is far below the times that the tests set, and long enough for a busy machine.
const PROMPT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Script {
    is_released: tokio::sync::watch::Sender<bool>,
    begun: Mutex<Vec<Bytes>>,
    lent: Mutex<Bytes>,
    finished: Arc<AtomicUsize>,
}

impl Script {
    fn release(&self) {
        self.is_released.send_replace(true);
    }
}

fn reply(bytes: Bytes) -> Outcome {
    Ok(Some(Reply { pieces: vec![bytes.into()], ..Reply::default() }))
}

impl Dispatch for Script {
    fn begin(&self, connection: &Arc<Connection>, frame: BytesMut, _: Arc<Reservation>) -> Begun {
        let frame = frame.freeze();
        let (finished, connection) = (Arc::clone(&self.finished), Arc::clone(connection));
        let mut rest = frame.clone();
        let what = rest.try_get_u8().unwrap_or(CLOSE);
        let number = if frame.len() >= 3 { u64::from((&frame[1..3]).get_u16()) } else { 0 };
        if frame.len() < 1000 {
            self.begun.lock().push(frame.clone());
        }
        if what == PANIC_AT_BEGIN {
            panic!("asked for");
        }
        if what == LENT_REPLY {
            return Begun::alone(std::future::ready(reply(std::mem::take(&mut *self.lent.lock()))));
        }
        let gate = FirstStage::default();
        let first_stage = gate.clone();
        let overlaps = matches!(what, SLEEP_OVERLAPPING | SLEEP_FIRST);
        if what == SLEEP_OVERLAPPING {
            gate.end();
        }
        let mut is_released = self.is_released.subscribe();
        let outcome = async move {
            let outcome = match what {
                ECHO | FOR_CLIENT => reply(frame),
                NO_REPLY => Ok(None),
                MUTE => {
                    connection.mute(i32::try_from(number).unwrap());
                    reply(frame)
                }
                SLEEP_FIRST => {
                    tokio::time::sleep(Duration::from_millis(number)).await;
                    first_stage.end();
                    finished.fetch_add(1, Ordering::SeqCst);
                    tokio::time::sleep(Duration::from_secs(3600)).await;
                    reply(frame)
                }
                SLEEP_OVERLAPPING | SLEEP_ALONE => {
                    if number == u64::from(HELD) {
                        let _ = is_released.wait_for(|is_released| *is_released).await;
                    } else if number > 0 {
                        tokio::time::sleep(Duration::from_millis(number)).await;
                    }
                    reply(frame)
                }
                LARGE_REPLY => reply(Bytes::from(vec![0x5a; number as usize * 1024])),
                PANIC_LATER => {
                    tokio::task::yield_now().await;
                    panic!("asked for")
                }
                _ => Err(CloseReason::Malformed("asked for".into())),
            };
            finished.fetch_add(1, Ordering::SeqCst);
            outcome
        };
        let needs_client = what == FOR_CLIENT;
        Begun { outcome: Box::pin(outcome), overlaps_after: overlaps.then_some(gate), needs_client }
    }
}

struct Bench {
    script: Arc<Script>,
    memory: RequestMemory,
    address: SocketAddr,
    server: RunningServer,
    registry: Arc<Registry>,
}

fn endpoint(host: Option<&str>, port: u16) -> Endpoint {
    let bind = BindAddress { host: host.map(str::to_owned), port };
    Endpoint { name: "PLAINTEXT".into(), bind, counted: Counted::Brokers, tls: None }
}

fn settings() -> NetSettings {
    let config = BrokerConfig::new(Settings::default()).unwrap();
    NetSettings { socket_listen_backlog_size: 4096, ..NetSettings::of(&config) }
}

fn limited(limit: impl FnOnce(&mut ConnectionQuotas)) -> NetSettings {
    let mut settings = settings();
    limit(&mut settings.quotas);
    settings
}

fn bench_with(settings: NetSettings, memory_bytes: usize) -> Bench {
    let endpoint = endpoint(Some("127.0.0.1"), 0);
    let server = Server::bind(&[endpoint], NetSettings { request_memory_bytes: memory_bytes, ..settings }).unwrap();
    let address = server.listeners()[0].address;
    let script = Arc::new(Script::default());
    let (memory, registry) = (server.memory(), Registry::new());
    let server = server.start(Arc::clone(&script) as Arc<dyn Dispatch>, &registry).unwrap();
    Bench { script, memory, address, server, registry }
}

fn bench() -> Bench {
    bench_with(settings(), 64 << 20)
}

fn frame(what: u8, number: u16, body: &[u8]) -> Vec<u8> {
    let mut out = ((3 + body.len()) as i32).to_be_bytes().to_vec();
    out.push(what);
    out.extend_from_slice(&number.to_be_bytes());
    out.extend_from_slice(body);
    out
}

async fn read_reply(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let length = stream.read_i32().await?;
    let mut out = vec![0; usize::try_from(length).unwrap()];
    stream.read_exact(&mut out).await?;
    Ok(out)
}

async fn is_closed(stream: &mut TcpStream) -> bool {
    let read = tokio::time::timeout(Duration::from_secs(5), stream.read_u8()).await;
    matches!(read, Ok(Err(_)))
}

async fn echo_works(address: SocketAddr) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&frame(ECHO, 0, b"hello")).await.unwrap();
    let got = tokio::time::timeout(Duration::from_secs(5), read_reply(&mut stream)).await.unwrap().unwrap();
    assert_eq!(&got[3..], b"hello");
}

async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(10), "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_requests_are_answered_in_order() {
    let bench = bench();
    let mut stream = TcpStream::connect(bench.address).await.unwrap();
    let mut sent = Vec::new();
    let mut expected = Vec::new();
    for i in 0..3000u32 {
        let body = vec![i as u8; (i as usize * 37) % 5000];
        let (what, number) = match i % 7 {
            0 => (SLEEP_OVERLAPPING, (i % 13) as u16),
            1 if i % 5 == 0 => (SLEEP_ALONE, 1),
            2 => (NO_REPLY, 0),
            _ => (ECHO, 0),
        };
        let frame = frame(what, number, &[&i.to_be_bytes()[..], &body].concat());
        if what != NO_REPLY {
            expected.push(frame[4..].to_vec());
        }
        sent.extend_from_slice(&frame);
    }
    let (mut reader, mut writer) = stream.split();
    let write = async { writer.write_all(&sent).await.unwrap() };
    let read = async {
        for expected in expected {
            let length = reader.read_i32().await.unwrap();
            let mut got = vec![0; length as usize];
            reader.read_exact(&mut got).await.unwrap();
            assert!(got == expected);
        }
    };
    tokio::join!(write, read);
    eventually("all memory is free again", || bench.memory.reserved_bytes() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_overlaps_lets_the_next_begin_and_another_does_not() {
    let bench = bench();
    let mut stream = TcpStream::connect(bench.address).await.unwrap();
    let sent = [frame(SLEEP_OVERLAPPING, HELD, b""), frame(SLEEP_ALONE, HELD, b""), frame(ECHO, 0, b"")].concat();
    stream.write_all(&sent).await.unwrap();
    eventually("two requests begin", || bench.script.begun.lock().len() >= 2).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(bench.script.begun.lock().len(), 2);
    bench.script.release();
    for what in [SLEEP_OVERLAPPING, SLEEP_ALONE, ECHO] {
        assert_eq!(read_reply(&mut stream).await.unwrap()[0], what);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_in_flight_are_bounded() {
    let bench = bench();
    let mut stream = TcpStream::connect(bench.address).await.unwrap();
    stream.write_all(&frame(SLEEP_OVERLAPPING, HELD, b"").repeat(MAX_IN_FLIGHT * 2)).await.unwrap();
    eventually("the first ones begin", || bench.script.begun.lock().len() >= MAX_IN_FLIGHT).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(bench.script.begun.lock().len(), MAX_IN_FLIGHT);
    bench.script.release();
    for _ in 0..MAX_IN_FLIGHT * 2 {
        read_reply(&mut stream).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frame_can_arrive_byte_by_byte() {
    let bench = bench();
    let mut stream = TcpStream::connect(bench.address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    for byte in frame(ECHO, 0, b"slow") {
        stream.write_all(&[byte]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(&read_reply(&mut stream).await.unwrap()[3..], b"slow");
    let large = vec![0x77; 3_000_000];
    let (mut reader, mut writer) = stream.split();
    let large_frame = frame(ECHO, 0, &large);
    let (_, got) = tokio::join!(writer.write_all(&large_frame), async {
        let mut got = vec![0; 4 + 3 + large.len()];
        reader.read_exact(&mut got).await.unwrap();
        got
    });
    assert!(got[7..] == large[..]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_frames_end_the_connection_after_earlier_replies() {
    let bench = bench_with(NetSettings { socket_request_max_bytes: 1000, ..settings() }, 64 << 20);
    let garbage: [&[u8]; 7] = [
        &[0xff; 4],
        &i32::MIN.to_be_bytes(),
        &1001i32.to_be_bytes(),
        b"GET / HTTP/1.1\r\n\r\n",
        &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01],
        &frame(CLOSE, 0, b""),
        &[0, 0, 0, 0],
    ];
    for bytes in garbage {
        let mut stream = TcpStream::connect(bench.address).await.unwrap();
        let before = [frame(ECHO, 0, b"before"), frame(SLEEP_OVERLAPPING, 50, b"")].concat();
        stream.write_all(&[&before[..], bytes].concat()).await.unwrap();
        assert_eq!(&read_reply(&mut stream).await.unwrap()[3..], b"before");
        assert_eq!(read_reply(&mut stream).await.unwrap()[0], SLEEP_OVERLAPPING);
        assert!(is_closed(&mut stream).await, "{bytes:?}");
    }
    let faults = r#"ottla_connections_refused_total{reason="bad bytes"} 7"#;
    eventually("each is counted", || bench.registry.render().contains(faults)).await;
    let open = r#"kafka_server_socket_server_metrics_connection_count{listener="PLAINTEXT"} 0"#;
    assert!(bench.registry.render().contains(open), "{}", bench.registry.render());
    echo_works(bench.address).await;
    eventually("all memory is free again", || bench.memory.reserved_bytes() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_bytes_do_no_harm() {
    let bench = bench();
    let mut seed = 0x1234_5678_9abc_def1_u64;
    for _ in 0..300 {
        let mut stream = TcpStream::connect(bench.address).await.unwrap();
        let bytes: Vec<u8> = (0..200)
            .map(|_| {
                seed ^= seed << 13;
                seed ^= seed >> 7;
                seed ^= seed << 17;
                seed as u8
            })
            .collect();
        // The server may have closed it already.
        let _ = stream.write_all(&bytes).await;
    }
    echo_works(bench.address).await;
    eventually("all memory is free again", || bench.memory.reserved_bytes() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_ends_its_connection_only() {
    let bench = bench();
    let mut other = TcpStream::connect(bench.address).await.unwrap();
    other.write_all(&frame(ECHO, 0, b"one")).await.unwrap();
    read_reply(&mut other).await.unwrap();
    for what in [PANIC_AT_BEGIN, PANIC_LATER] {
        let mut stream = TcpStream::connect(bench.address).await.unwrap();
        stream.write_all(&[frame(ECHO, 0, b""), frame(what, 0, b"")].concat()).await.unwrap();
        assert_eq!(read_reply(&mut stream).await.unwrap()[0], ECHO);
        assert!(is_closed(&mut stream).await);
    }
    other.write_all(&frame(ECHO, 0, b"two")).await.unwrap();
    assert_eq!(&read_reply(&mut other).await.unwrap()[3..], b"two");
    eventually("all memory is free again", || bench.memory.reserved_bytes() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_begins_behind_one_that_has_failed() {
    for what in [PANIC_AT_BEGIN, CLOSE] {
        let bench = bench();
        let mut stream = TcpStream::connect(bench.address).await.unwrap();
        let requests = [frame(SLEEP_OVERLAPPING, 100, b""), frame(what, 0, b""), frame(ECHO, 0, b"")];
        stream.write_all(&requests.concat()).await.unwrap();

        assert_eq!(read_reply(&mut stream).await.unwrap()[0], SLEEP_OVERLAPPING);
        assert!(is_closed(&mut stream).await);
        assert_eq!(bench.script.begun.lock().len(), 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_never_reads_stalls_only_itself() {
    let bench = bench_with(NetSettings { socket_send_buffer_bytes: Some(100 * 1024), ..settings() }, 64 << 20);
    let mut stream = TcpStream::connect(bench.address).await.unwrap();
    let asked = 2000;
    // 100 KiB each, much more than fits into the socket's buffers and the limit.
    stream.write_all(&frame(LARGE_REPLY, 100, b"").repeat(asked)).await.unwrap();
    eventually("the limit is reached", || bench.script.begun.lock().len() > MAX_UNSENT_BYTES / (100 * 1024)).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let begun = bench.script.begun.lock().len();
    assert!(begun < 200, "{begun} requests begun for a client that reads nothing");
    echo_works(bench.address).await;
    // It continues once the client reads.
    for _ in 0..asked {
        assert_eq!(read_reply(&mut stream).await.unwrap().len(), 100 * 1024);
    }
    eventually("all memory is free again", || bench.memory.reserved_bytes() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_are_closed_and_waiting_ones_are_not() {
    let idle = Duration::from_millis(600);
    let bench = bench_with(NetSettings { connections_max_idle: Some(idle), ..settings() }, 64 << 20);
    let began = Instant::now();
    let mut silent = TcpStream::connect(bench.address).await.unwrap();
    let mut half_open = TcpStream::connect(bench.address).await.unwrap();
    half_open.write_all(&[0, 0]).await.unwrap();
    let mut waiting = TcpStream::connect(bench.address).await.unwrap();
    waiting.write_all(&frame(SLEEP_ALONE, HELD, b"")).await.unwrap();
    assert!(is_closed(&mut silent).await);
    assert!(is_closed(&mut half_open).await);
    assert!(began.elapsed() >= idle, "{:?}", began.elapsed());
    tokio::time::sleep(2 * idle).await;
    bench.script.release();
    assert_eq!(read_reply(&mut waiting).await.unwrap()[0], SLEEP_ALONE);
    assert!(is_closed(&mut waiting).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_answers_requests_in_flight() {
    let bench = bench();
    let mut idle = TcpStream::connect(bench.address).await.unwrap();
    let mut busy = TcpStream::connect(bench.address).await.unwrap();
    echo_works(bench.address).await;
    busy.write_all(&[frame(SLEEP_ALONE, HELD, b""), frame(ECHO, 0, b"too late")].concat()).await.unwrap();
    eventually("the request begins", || bench.script.begun.lock().len() == 2).await;
    let began = Instant::now();
    let then_release = async {
        let closed = is_closed(&mut idle).await;
        // The other connection hears of the stop at about the same time.
        tokio::time::sleep(Duration::from_millis(200)).await;
        bench.script.release();
        closed
    };
    let (_, closed, answer) = tokio::join!(bench.server.stop(6 * PROMPT), then_release, read_reply(&mut busy));
    assert!(closed);
    assert_eq!(answer.unwrap()[0], SLEEP_ALONE);
    assert!(is_closed(&mut busy).await);
    assert!(began.elapsed() < PROMPT);
    assert!(TcpStream::connect(bench.address).await.is_err());
    assert_eq!(bench.script.begun.lock().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_ends_at_its_bound() {
    let bench = bench();
    let mut busy = TcpStream::connect(bench.address).await.unwrap();
    busy.write_all(&frame(SLEEP_ALONE, 60_000, b"")).await.unwrap();
    eventually("the request begins", || bench.script.begun.lock().len() == 1).await;
    let began = Instant::now();
    bench.server.stop(Duration::from_millis(100)).await;
    assert!(began.elapsed() < PROMPT);
    assert!(is_closed(&mut busy).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_whose_client_left_is_finished() {
    let bench = bench();
    let mut stream = TcpStream::connect(bench.address).await.unwrap();
    stream.write_all(&[frame(SLEEP_OVERLAPPING, 300, b""), frame(CLOSE, 0, b"")].concat()).await.unwrap();
    eventually("both begin", || bench.script.begun.lock().len() == 2).await;
    drop(stream);
    eventually("both finish", || bench.script.finished.load(Ordering::SeqCst) == 2).await;
    eventually("all memory is free again", || bench.memory.reserved_bytes() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_half_closes_gets_its_replies() {
    let bench = bench();
    let mut stream = TcpStream::connect(bench.address).await.unwrap();
    stream.write_all(&[frame(SLEEP_ALONE, 50, b""), frame(ECHO, 0, b"")].concat()).await.unwrap();
    stream.shutdown().await.unwrap();
    assert_eq!(read_reply(&mut stream).await.unwrap()[0], SLEEP_ALONE);
    assert_eq!(read_reply(&mut stream).await.unwrap()[0], ECHO);
    assert!(is_closed(&mut stream).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_limits() {
    let bench = bench_with(limited(|quotas| quotas.max_per_ip = 2), 64 << 20);
    let kept = [TcpStream::connect(bench.address).await.unwrap(), TcpStream::connect(bench.address).await.unwrap()];
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(is_closed(&mut TcpStream::connect(bench.address).await.unwrap()).await);
    drop(kept);
    let began = Instant::now();
    loop {
        let mut stream = TcpStream::connect(bench.address).await.unwrap();
        if stream.write_all(&frame(ECHO, 0, b"")).await.is_ok() && read_reply(&mut stream).await.is_ok() {
            break;
        }
        assert!(began.elapsed() < PROMPT, "closed connections still count");
    }

    let bench = bench_with(limited(|quotas| quotas.max_connections = 1), 64 << 20);
    let first = TcpStream::connect(bench.address).await.unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    let mut second = TcpStream::connect(bench.address).await.unwrap();
    second.write_all(&frame(ECHO, 0, b"")).await.unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(100), second.read_u8()).await.is_err());
    drop(first);
    assert!(tokio::time::timeout(Duration::from_secs(5), second.read_u8()).await.unwrap().is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_above_its_quota_is_answered_at_once_and_then_waits() {
    let bench = bench();
    let mut stream = TcpStream::connect(bench.address).await.unwrap();
    let mut for_a_minute = TcpStream::connect(bench.address).await.unwrap();
    let began = Instant::now();
    for_a_minute.write_all(&[frame(MUTE, 60_000, b""), frame(ECHO, 0, b"")].concat()).await.unwrap();
    assert_eq!(read_reply(&mut for_a_minute).await.unwrap()[0], MUTE);
    // Others do not wait.
    echo_works(bench.address).await;
    assert!(began.elapsed() < PROMPT);
    let began = Instant::now();
    stream.write_all(&[frame(MUTE, 300, b""), frame(ECHO, 0, b"")].concat()).await.unwrap();
    assert_eq!(read_reply(&mut stream).await.unwrap()[0], MUTE);
    assert_eq!(read_reply(&mut stream).await.unwrap()[0], ECHO);
    assert!((Duration::from_millis(300)..PROMPT).contains(&began.elapsed()), "{:?}", began.elapsed());
    stream.write_all(&frame(ECHO, 0, b"")).await.unwrap();
    assert_eq!(read_reply(&mut stream).await.unwrap()[0], ECHO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_thousand_connections() {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    rustix::process::setrlimit(
        rustix::process::Resource::Nofile,
        rustix::process::Rlimit { current: limit.maximum, maximum: limit.maximum },
    )
    .unwrap();
    assert!(limit.maximum.is_none_or(|most| most > 11_000), "this test needs 11,000 file descriptors");
    let bench = bench();
    let mut streams = Vec::new();
    for _ in 0..5000 {
        streams.push(TcpStream::connect(bench.address).await.unwrap());
    }
    for round in 0..3u16 {
        for stream in &mut streams {
            stream.write_all(&frame(ECHO, round, b"one of many")).await.unwrap();
        }
        for stream in &mut streams {
            assert_eq!(read_reply(stream).await.unwrap()[1..3], round.to_be_bytes());
        }
    }
    // The last reply may arrive before its connection has returned its memory.
    let all_is_back = async {
        while bench.memory.reserved_bytes() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), all_is_back).await.unwrap();
}

#[tokio::test]
async fn binding() {
    let any = |port| endpoint(None, port);
    let server = Server::bind(&[any(0), any(0)], settings()).unwrap();
    let port = server.listeners()[0].address.port();
    assert_ne!(port, server.listeners()[1].address.port());
    let error = Server::bind(&[any(port)], settings()).err().unwrap();
    assert!(matches!(error, NetError::InUse { port: p, .. } if p == port), "{error}");
    let outgoing = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap().local_addr().unwrap().port();
    let error = Server::bind(&[endpoint(Some("127.0.0.1"), outgoing)], settings()).err().unwrap();
    assert!(matches!(error, NetError::OutgoingConnection { port: p, .. } if p == outgoing), "{error}");
    let nowhere = endpoint(Some("no.such.host.invalid"), 0);
    assert!(matches!(Server::bind(&[nowhere], settings()).err().unwrap(), NetError::Resolve { .. }));
    let other = endpoint(Some("192.0.2.1"), 0);
    assert!(matches!(Server::bind(&[other], settings()).err().unwrap(), NetError::Bind { .. }));
    // A listener on all addresses accepts both IPv4 and IPv6 if the machine has them.
    let script = Arc::new(Script::default());
    let _running = server.start(script, &Registry::new()).unwrap();
    echo_works(SocketAddr::from(([127, 0, 0, 1], port))).await;
    if std::net::TcpListener::bind("[::1]:0").is_ok() {
        echo_works(SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], port))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_request_waits_for_the_first_stage() {
    let bench = bench();
    let mut stream = TcpStream::connect(bench.address).await.unwrap();
    stream.write_all(&[frame(SLEEP_FIRST, 200, b""), frame(NO_REPLY, 0, b"")].concat()).await.unwrap();
    eventually("both begin", || bench.script.begun.lock().len() == 2).await;
    assert_eq!(bench.script.finished.load(Ordering::SeqCst), 2, "the second began within the first one's first stage");
}

/// A coordinator that gives up waiting sends its markers again on another connection. An old one would end the producer's next transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_connection_begins_no_request_that_needs_its_client() {
    let finished = |bench: &Bench| bench.script.finished.load(Ordering::SeqCst);
    for (last, all) in [(FOR_CLIENT, 2), (NO_REPLY, 3)] {
        let bench = bench();
        let mut stream = TcpStream::connect(bench.address).await.unwrap();
        stream.write_all(&frame(FOR_CLIENT, 0, b"")).await.unwrap();
        read_reply(&mut stream).await.unwrap();
        stream.write_all(&[frame(SLEEP_ALONE, HELD, b""), frame(last, 0, b"")].concat()).await.unwrap();
        eventually("the first one begins", || bench.script.begun.lock().len() == 2).await;
        drop(stream);
        // Nothing shows when the server's runtime has heard of the end.
        tokio::time::sleep(Duration::from_millis(500)).await;
        bench.script.release();
        eventually("the second one is looked at", || bench.script.begun.lock().len() == 3).await;
        eventually("those that begin end", || finished(&bench) >= all).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(finished(&bench), all);
    }
}

#[tokio::test]
async fn a_reply_that_waits_gives_the_memory_of_others_back() {
    let bench = bench();
    let records = Bytes::from(b"records".repeat(4 << 20));
    for is_behind_another in [false, true] {
        *bench.script.lent.lock() = records.clone();
        let mut stream = TcpStream::connect(bench.address).await.unwrap();
        if is_behind_another {
            stream.write_all(&frame(SLEEP_FIRST, 0, b"")).await.unwrap();
        }
        stream.write_all(&frame(LENT_REPLY, 0, b"")).await.unwrap();
        eventually("the connection has a copy", || records.is_unique()).await;
        assert!(is_behind_another || read_reply(&mut stream).await.unwrap() == records);
    }
}

#[test]
fn only_socket_buffers_that_are_set_have_a_fixed_size() {
    let config = crate::config::fixtures::broker(&[("socket.send.buffer.bytes", "102400")]).unwrap();
    let settings = NetSettings::of(&config);
    assert_eq!((settings.socket_send_buffer_bytes, settings.socket_receive_buffer_bytes), (Some(102_400), None));
}
