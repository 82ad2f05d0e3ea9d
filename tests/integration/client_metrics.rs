//! Clients push their metrics, and the broker shows them on its page (KIP-714).

use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    ApiVersionsRequest, GetTelemetrySubscriptionsRequest, IncrementalAlterConfigsRequest, PushTelemetryRequest,
};

use crate::broker::{Embedded, Process, free_port};
use crate::client::{Client, text};
use crate::eventually;
use crate::pages::{ask, get};

const CLIENT_METRICS: i8 = 16;

fn subscribe(client: &mut Client, configs: &[(&str, &str)]) {
    let config =
        |(name, value): &(&str, &str)| AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(CLIENT_METRICS)
        .with_resource_name(text("everything"))
        .with_configs(configs.iter().map(config).collect());
    let answer = client.call(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]));
    assert_eq!((answer.responses[0].error_code, &answer.responses[0].error_message), (0, &None));
}

/// A protobuf field that is a text or a message of less than 128 bytes.
fn field(number: u8, value: &[u8]) -> Vec<u8> {
    [vec![number << 3 | 2, u8::try_from(value.len()).unwrap()], value.to_vec()].concat()
}

/// The gauge `org.apache.kafka.test` in OpenTelemetry's format.
fn gauge(value: f64) -> Vec<u8> {
    let point = [vec![4 << 3 | 1], value.to_le_bytes().to_vec()].concat();
    let metric = [field(1, b"org.apache.kafka.test"), field(5, &field(1, &point))].concat();
    field(1, &field(2, &field(2, &metric)))
}

fn offers_client_metrics(client: &mut Client) -> bool {
    client.call(2, &ApiVersionsRequest::default()).api_keys.iter().any(|api| api.api_key == 71)
}

#[test]
fn what_a_client_pushes_is_on_the_page_while_it_is_connected() {
    let folder = tempfile::tempdir().unwrap();
    let http = format!("127.0.0.1:{}", free_port());
    let broker = Process::start(folder.path(), &[("metrics.address", &http)]);
    let mut client = broker.client().named("pusher");
    assert!(!offers_client_metrics(&mut client), "without a subscription, clients hear nothing of telemetry");
    subscribe(&mut client, &[("metrics", "org.apache.kafka."), ("match", "client_id=pusher")]);
    eventually("the APIs are offered", || offers_client_metrics(&mut client).then_some(()));
    let wanted = client.call(0, &GetTelemetrySubscriptionsRequest::default());
    assert_eq!((wanted.error_code, wanted.requested_metrics), (0, vec![text("org.apache.kafka.")]));
    let push = PushTelemetryRequest::default()
        .with_client_instance_id(wanted.client_instance_id)
        .with_subscription_id(wanted.subscription_id)
        .with_metrics(gauge(2.5).into());
    assert_eq!(client.call(0, &push).error_code, 0);
    let shown = || {
        let page = ask(&http, &get("/metrics"));
        page.lines().find(|line| line.starts_with("org_apache_kafka_test{")).map(str::to_owned)
    };
    let line = shown().unwrap();
    assert!(line.contains(r#"client_id="pusher""#) && line.ends_with("} 2.5"), "{line}");
    drop(client);
    eventually("the client's metrics are gone", || shown().is_none().then_some(()));
}

#[test]
fn clients_are_not_asked_for_metrics_that_nobody_can_read() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    subscribe(&mut client, &[("metrics", "*")]);
    assert!(!offers_client_metrics(&mut client));
}
