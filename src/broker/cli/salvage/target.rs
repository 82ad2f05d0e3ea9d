//! The new topic that gets the salvaged records.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use std::sync::{Arc, OnceLock};

use super::SalvageError;
use super::records::Record;
use crate::client::admin::{self, Listing, text, topic_name};
use crate::client::producer::{NewRecord, OnDone, Producer, SendError};
use crate::client::{Client, ClientError, ClientProperties};

/// The header with a record's offset in its own topic.
const OFFSET_HEADER: &[u8] = b"ottla.original.offset";

/// The default of `socket.request.max.bytes`, which no record has passed.
const MAX_RECORD_BYTES: &str = "104857600";
const ANY_TIME_MS: &str = "9223372036854775807";

/// Whatever the brokers' defaults are, it takes every record as it is, and keeps it.
const TOPIC_CONFIGS: [(&str, &str); 7] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("max.message.bytes", MAX_RECORD_BYTES),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", ANY_TIME_MS),
    ("message.timestamp.after.max.ms", ANY_TIME_MS),
];

const DEFAULT_REPLICATION: i16 = -1;
const PARTITIONS_PER_REQUEST: i32 = 2000;

#[derive(Clone, Copy)]
pub(super) struct Layout {
    partitions: i32,
    replication_factor: i16,
}

impl Layout {
    /// As the source, if the cluster has it and enough brokers. The bucket may have more partitions.
    pub async fn of(client: &Client, source: Option<&Listing>, least_partitions: i32) -> Result<Self, ClientError> {
        let mut layout = Self { partitions: least_partitions, replication_factor: DEFAULT_REPLICATION };
        let Some(source) = source else { return Ok(layout) };

        let described =
            admin::describe_topics(client, std::slice::from_ref(&source.name), PARTITIONS_PER_REQUEST).await?;
        if let Some(last) = described.first().and_then(|topic| topic.partitions.last()) {
            let replicas = last.replicas.len().min(client.view().await?.nodes.len());
            layout.partitions = least_partitions.max(last.index.saturating_add(1));
            layout.replication_factor = i16::try_from(replicas).unwrap_or(DEFAULT_REPLICATION);
        }
        Ok(layout)
    }
}

pub(super) struct Target {
    name: String,
    producer: Producer<()>,
    first_error: Arc<OnceLock<SendError>>,
}

impl Target {
    /// Refuses a topic that exists: old records must not replace newer ones, or come twice.
    pub async fn create(
        client: &Client,
        properties: &ClientProperties,
        name: &str,
        layout: Layout,
    ) -> Result<Self, SalvageError> {
        let first_error = Arc::new(OnceLock::new());
        let producer = start_producer(properties.clone(), Arc::clone(&first_error))?;

        let config = |(key, value): (&str, &str)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(layout.partitions)
            .with_replication_factor(layout.replication_factor)
            .with_configs(TOPIC_CONFIGS.map(config).into());
        match admin::create_topic(client, topic, client.request_timeout()).await {
            Ok(()) => Ok(Self { name: name.to_owned(), producer, first_error }),
            Err(error) if error.server_code() == Some(ResponseError::TopicAlreadyExists) => {
                Err(SalvageError::Refused(format!("the topic {name} exists already. Give --to a new name")))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub fn send(&self, partition: i32, record: &Record) -> Result<(), SendError> {
        self.check()?;

        let offset = record.offset.to_string();
        let own_headers = record.headers.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
        let headers: Vec<_> = own_headers.chain([(OFFSET_HEADER, Some(offset.as_bytes()))]).collect();
        let copy = NewRecord {
            timestamp_ms: record.timestamp_ms,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
        };
        self.producer.send(&self.name, Some(partition), &copy, ())
    }

    /// Returns when the cluster has acknowledged all records.
    pub fn flush(&self) -> Result<(), SendError> {
        self.producer.flush();
        self.check()
    }

    fn check(&self) -> Result<(), SendError> {
        self.first_error.get().cloned().map_or(Ok(()), Err)
    }
}

fn start_producer(
    mut properties: ClientProperties,
    first_error: Arc<OnceLock<SendError>>,
) -> Result<Producer<()>, SalvageError> {
    properties.set("acks", "all");
    properties.set("enable.idempotence", "true");
    properties.set_default("compression.type", "lz4");
    properties.set_default("batch.size", "262144");
    properties.set_default("max.request.size", MAX_RECORD_BYTES);
    properties.set_default("buffer.memory", MAX_RECORD_BYTES);

    let on_done: OnDone<()> = Box::new(move |(), result| {
        if let Err(error) = result {
            first_error.get_or_init(|| error.clone());
        }
    });
    Ok(Producer::start(&properties, on_done, Some(Arc::new(|text| eprintln!("ottla: {text}"))))?)
}
