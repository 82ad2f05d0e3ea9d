use std::collections::BTreeMap;

use super::*;
use crate::metrics::Registry;
use crate::protocol::otlp::Reading;
use crate::protocol::otlp::writer::{message, metric};

const MAX_BYTES: usize = 1 << 20;
const INTERVAL: Duration = Duration::from_millis(1000);

fn subscription(configs: &[(&str, &str)]) -> Subscription {
    Subscription::new(&configs.iter().copied().collect::<BTreeMap<_, _>>()).unwrap()
}

/// All metrics, every [`INTERVAL`].
fn all() -> ClientMetrics {
    let metrics = ClientMetrics::default();
    metrics.subscribe(vec![subscription(&[("metrics", "*"), ("interval.ms", "1000")])]);
    metrics
}

fn caller(id: u128, connection_id: u64) -> Caller {
    let client_instance_id = Uuid::from_u128(id);
    let properties = ClientProperties {
        client_instance_id: format!("id-{id}"),
        client_id: "app".into(),
        ..ClientProperties::default()
    };
    Caller { client_instance_id, connection_id, properties }
}

fn push<'a>(subscription_id: i32, metrics: &'a [u8]) -> Push<'a> {
    Push { subscription_id, terminating: false, compression_type: 0, metrics }
}

fn code<T>(result: Result<T, ApiError>) -> Option<ResponseError> {
    result.err().map(|error| error.error)
}

/// The lines of `/metrics` about what clients have pushed.
fn page(metrics: &Arc<ClientMetrics>) -> Vec<String> {
    let (registry, metrics) = (Registry::new(), Arc::clone(metrics));
    registry.on_scrape(move |scrape| metrics.collect(scrape));
    let is_pushed = |line: &&str| table::PUSHED_PREFIXES.iter().any(|prefix| line.starts_with(prefix));
    registry.render().lines().filter(is_pushed).map(str::to_owned).collect()
}

#[test]
fn a_client_gets_the_union_of_its_subscriptions() {
    let metrics = ClientMetrics::default();
    let ask = |caller: &Caller| metrics.ask(caller, Instant::now()).unwrap();
    let (nothing, _) = ask(&caller(5, 1));
    assert_eq!(*nothing, Wanted { metrics: vec![], push_interval_ms: 300_000 });
    let one = subscription(&[("metrics", "b,a"), ("interval.ms", "5000")]);
    let two = subscription(&[("metrics", "c,a"), ("interval.ms", "400000"), ("match", "client_id=app")]);
    let other = subscription(&[("metrics", "*"), ("match", "client_id=other")]);
    metrics.subscribe(vec![one.clone(), two, other]);
    // Another question is allowed at once, because the subscriptions have changed.
    let (wanted, id) = ask(&caller(5, 1));
    assert_eq!(*wanted, Wanted { metrics: vec!["a".into(), "b".into(), "c".into()], push_interval_ms: 5000 });
    assert_ne!(ask(&caller(6, 1)).1, id);
    metrics.subscribe(vec![subscription(&[("metrics", "*")]), one]);
    assert_eq!(*ask(&caller(5, 1)).0, Wanted { metrics: vec!["*".into()], push_interval_ms: 5000 });
}

#[test]
fn clients_must_keep_to_the_interval() {
    let (metrics, client, start) = (all(), caller(5, 1), Instant::now());
    let after = |intervals: f64| start + INTERVAL.mul_f64(intervals);
    let ask = |at| metrics.ask(&client, after(at)).map(|(_, id)| id);
    let id = ask(0.0).unwrap();
    let send = |at, push: Push<'_>| code(metrics.push(&client, &push, MAX_BYTES, after(at)));
    let too_early = Some(ResponseError::ThrottlingQuotaExceeded);
    assert_eq!(code(ask(0.5)), too_early);
    // The first push may come early.
    assert_eq!(send(0.5, push(id, b"")), None);
    assert_eq!(send(1.4, push(id, b"")), too_early);
    assert_eq!(send(1.5, push(id, b"")), None);
    // A client whose subscription is unknown may ask at once.
    assert_eq!(send(2.5, push(id + 1, b"")), Some(ResponseError::UnknownSubscriptionId));
    assert_eq!(ask(2.5), Ok(id));
    assert_eq!(code(ask(2.6)), too_early);
    assert_eq!(
        send(3.5, Push { compression_type: 9, ..push(id, b"") }),
        Some(ResponseError::UnsupportedCompressionType)
    );
    assert_eq!(ask(3.55), Ok(id));
    assert_eq!(send(3.6, push(id, b"")), None);
    // A goodbye may come early, too. After it, the client must be silent.
    assert_eq!(send(3.7, Push { terminating: true, ..push(id, b"") }), None);
    assert_eq!(send(9.0, push(id, b"")), Some(ResponseError::InvalidRequest));
    assert_eq!(
        code(metrics.push(&caller(0, 1), &push(id, b""), MAX_BYTES, start)),
        Some(ResponseError::InvalidRequest)
    );
}

#[test]
fn pushed_metrics_are_on_the_page_until_the_client_is_gone() {
    let (metrics, client, start) = (Arc::new(all()), caller(5, 1), Instant::now());
    let (_, id) = metrics.ask(&client, start).unwrap();
    let send = |intervals, terminating, sent: &[Vec<u8>]| {
        let sent = message(&[("group_id", "g")], sent);
        let push = Push { terminating, ..push(id, &sent) };
        metrics.push(&client, &push, MAX_BYTES, start + INTERVAL * intervals).unwrap();
    };
    let sent =
        |more| metric("org.apache.kafka.producer.record.send.total", &[("topic", "a\"b")], Reading::Growth(more));
    let rate = metric("com.example.rate", &[("client_id", "x"), ("z", "1"), ("a-b", "2")], Reading::Gauge(0.5));
    // Some clients send a metric twice, for two nodes without an id.
    send(1, false, &[sent(2.0), sent(1.0), rate]);
    let labels = r#"client_id="app",client_instance_id="id-5""#;
    let rate = format!(r#"client_com_example_rate{{a_b="2",z="1",{labels}}} 0.5"#);
    let total = |value| format!(r#"org_apache_kafka_producer_record_send_total{{topic="a\"b",{labels}}} {value}"#);
    assert_eq!(page(&metrics), [rate, total(3)]);
    send(2, false, &[sent(4.0)]);
    assert_eq!(page(&metrics), [total(7)]);
    // Without goodbye, the metrics end with the connection.
    metrics.disconnected(9, start);
    metrics.disconnected(1, start);
    assert!(page(&metrics).is_empty());
    send(3, true, &[sent(1.0)]);
    let end = start + INTERVAL * 3;
    metrics.disconnected(1, end);
    metrics.expire(end + REMEMBERED_FOR / 2);
    assert_eq!(page(&metrics), [total(1)]);
    metrics.expire(end + REMEMBERED_FOR);
    assert!(page(&metrics).is_empty());
    assert_eq!(metrics.memory.available_bytes(), PUSHED_MAX_BYTES);
}

#[test]
fn only_metrics_of_the_subscription_are_kept() {
    let metrics = Arc::new(ClientMetrics::default());
    let client = caller(5, 1);
    let both = message(&[], &[metric("a.x", &[], Reading::Gauge(1.0)), metric("b.x", &[], Reading::Gauge(1.0))]);
    let send = || {
        let (_, id) = metrics.ask(&client, Instant::now()).unwrap();
        metrics.push(&client, &push(id, &both), MAX_BYTES, Instant::now()).unwrap();
        page(&metrics).len()
    };
    assert_eq!(send(), 0);
    metrics.subscribe(vec![subscription(&[("metrics", "a.")])]);
    assert_eq!(send(), 1);
    // Another subscription does not concern this client.
    let other = subscription(&[("metrics", "*"), ("match", "client_id=other")]);
    metrics.subscribe(vec![subscription(&[("metrics", "a.")]), other]);
    metrics.ask(&client, Instant::now()).unwrap();
    assert_eq!(page(&metrics).len(), 1);
    metrics.subscribe(vec![]);
    assert_eq!(send(), 0);
}

#[test]
fn wrong_bytes_are_refused() {
    let sent = message(&[], &[metric("a", &[], Reading::Gauge(1.0))]);
    let zeros = vec![0; 50_000_000];
    for codec in Compression::ALL {
        let send = |packed: &[u8], max_bytes| {
            let (metrics, client) = (all(), caller(5, 1));
            let (_, id) = metrics.ask(&client, Instant::now()).unwrap();
            let push = Push { compression_type: codec.id().cast_signed(), ..push(id, packed) };
            code(metrics.push(&client, &push, max_bytes, Instant::now()))
        };
        let packed = codec.compress(None, &sent).unwrap();
        assert_eq!(send(&packed, MAX_BYTES), None, "{codec:?}");
        assert_eq!(send(&packed, packed.len() - 1), Some(ResponseError::TelemetryTooLarge), "{codec:?}");
        assert_eq!(send(b"no metrics", MAX_BYTES), Some(ResponseError::InvalidRecord), "{codec:?}");
        let bomb = codec.compress(None, &zeros).unwrap();
        assert_eq!(send(&bomb, MAX_BYTES), Some(ResponseError::TelemetryTooLarge), "{codec:?}");
    }
}

#[test]
fn clients_and_their_metrics_have_limits() {
    let (metrics, now) = (Arc::new(all()), Instant::now());
    for id in 2..2 * MAX_INSTANCES as u128 {
        metrics.ask(&caller(id, 7), now + Duration::from_micros(id as u64)).unwrap();
    }
    {
        let instances = metrics.instances.lock();
        assert!(instances.by_id.len() <= MAX_INSTANCES && instances.by_id.len() > MAX_INSTANCES / 2);
        assert_eq!(instances.of_connections.len(), 1);
    }
    let name = |at| metric("a", &[("topic", &format!("{at}{}", "x".repeat(200)))], Reading::Gauge(1.0));
    let many = message(&[], &(0..3500).map(name).collect::<Vec<_>>());
    let later = now + Duration::from_secs(1);
    let send = |id: u64| {
        let client = caller(u128::from(id) << 64, id);
        let (_, subscription_id) = metrics.ask(&client, later).unwrap();
        metrics.push(&client, &push(subscription_id, &many), MAX_BYTES, later).unwrap();
    };
    send(1);
    let of_one = page(&metrics).len();
    assert!((1000..3500).contains(&of_one), "{of_one}");
    (2..40).for_each(send);
    let of_all = page(&metrics).len();
    assert!(of_all > 20 * of_one && of_all < 33 * of_one, "{of_all}");
    metrics.expire(now + Duration::from_secs(3600));
    assert_eq!((page(&metrics).len(), metrics.memory.available_bytes()), (0, PUSHED_MAX_BYTES));
}
