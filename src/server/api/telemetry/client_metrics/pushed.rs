//! The metrics that one client has pushed, as they appear on the page.
//!
//! They have the names that an OpenTelemetry Collector would give them: `org.apache.kafka.producer.record.send.total` is
//! `org_apache_kafka_producer_record_send_total`.

use kafka_protocol::ResponseError;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::Read;

use crate::cluster::ApiError;
use crate::config::client_metrics::ClientProperties;
use crate::metrics::scrape::write_label;
use crate::metrics::table::PUSHED_PREFIXES;
use crate::metrics::{Scrape, table};
use crate::protocol::compression::Compression;
use crate::protocol::otlp::{self, OtlpError, Reading, Sample};
use crate::types::budget::{Budget, Reservation};

/// Memory for the metrics of one client: about 3,000 series.
const ONE_CLIENT_MAX_BYTES: usize = 1024 * 1024;
/// The memory of a series, without its text.
const SERIES_BYTES: usize = 96;
/// Longer names and values are cut.
const TEXT_MAX_CHARS: usize = 256;
const MAX_LABELS: usize = 16;
/// Kafka's name for the domain of its clients' metrics.
const DOMAIN: &str = "org.apache.kafka.";
/// The labels that every series has.
const CLIENT_ID: &str = "client_id";
const CLIENT_INSTANCE_ID: &str = "client_instance_id";

pub struct Pushed {
    properties: ClientProperties,
    group_id: String,
    /// The client's own labels.
    labels: String,
    /// By name and other labels, up to where the client's labels follow: `name{topic="x",`.
    series: BTreeMap<String, Series>,
    memory: Reservation,
    /// The number of the last push.
    pushes: u64,
    /// Series of the last push that had no place.
    left_out: usize,
}

struct Series {
    value: f64,
    is_counter: bool,
    /// The last push that contained it.
    push: u64,
}

impl Pushed {
    /// `None` if there is no memory.
    pub fn new(client: &ClientProperties, memory: &Budget) -> Option<Self> {
        let short = |text: &str| cut(text).to_owned();
        let properties = ClientProperties {
            client_instance_id: short(&client.client_instance_id),
            client_id: short(&client.client_id),
            client_software_name: short(&client.client_software_name),
            client_software_version: short(&client.client_software_version),
            client_source_address: short(&client.client_source_address),
            client_source_port: String::new(),
        };
        let mut labels = String::new();
        write_label(&mut labels, CLIENT_ID, &properties.client_id);
        labels.push(',');
        write_label(&mut labels, CLIENT_INSTANCE_ID, &properties.client_instance_id);
        let texts = [
            &labels,
            &properties.client_instance_id,
            &properties.client_id,
            &properties.client_software_name,
            &properties.client_software_version,
            &properties.client_source_address,
        ];
        let memory = memory.try_reserve(size_of::<Self>() + texts.iter().map(|text| text.len()).sum::<usize>())?;
        let (group_id, series) = (String::new(), BTreeMap::new());
        Some(Self { properties, group_id, labels, series, memory, pushes: 0, left_out: 0 })
    }

    /// Takes one push. Gauges that are not in it are gone. Counters stay, because a client may leave out those that have
    /// not grown.
    pub fn take(&mut self, metrics: &[u8], is_wanted: impl Fn(&str) -> bool) -> Result<(), OtlpError> {
        self.pushes += 1;
        self.left_out = 0;
        let group_id = otlp::client_attributes(metrics).find(|(name, _)| *name == "group_id");
        self.group_id = group_id.map_or_else(String::new, |(_, value)| cut(&value).to_owned());
        let read = otlp::read(metrics, &mut |sample| {
            if is_wanted(sample.name) {
                self.set(&sample);
            }
        });
        let (push, mut freed) = (self.pushes, 0);
        self.series.retain(|text, series| {
            let stays = series.is_counter || series.push == push;
            freed += if stays { 0 } else { price(text, &self.labels) };
            stays
        });
        self.memory.shrink_to(self.memory.bytes().saturating_sub(freed));
        read
    }

    fn set(&mut self, sample: &Sample<'_>) {
        let text = text_of(sample);
        if !self.series.contains_key(&text) {
            let bytes = price(&text, &self.labels);
            if self.memory.bytes() + bytes > ONE_CLIENT_MAX_BYTES || !self.memory.try_grow(bytes) {
                self.left_out += 1;
                return;
            }
        }
        let nothing = Series { value: 0.0, is_counter: !matches!(sample.reading, Reading::Gauge(_)), push: 0 };
        let series = self.series.entry(text).or_insert(nothing);
        series.push = self.pushes;
        match sample.reading {
            Reading::Gauge(value) | Reading::Total(value) => series.value = value,
            Reading::Growth(more) => series.value += more,
        }
    }

    pub fn collect(&self, scrape: &mut Scrape) {
        let client = &self.properties;
        let labels = [
            (CLIENT_INSTANCE_ID, client.client_instance_id.as_str()),
            (CLIENT_ID, &client.client_id),
            ("client_software_name", &client.client_software_name),
            ("client_software_version", &client.client_software_version),
            ("client_source_address", &client.client_source_address),
            ("group_id", &self.group_id),
        ];
        scrape.set(&table::PUSHING_CLIENT_INFO, &labels, 1.0);
        scrape.leave_out(self.left_out);
        for (text, series) in &self.series {
            scrape.set_pushed(text, &self.labels, series.value);
        }
    }
}

/// The memory of a series. The labels of the client count too, because the page repeats them.
fn price(text: &str, labels: &str) -> usize {
    SERIES_BYTES + text.len() + labels.len()
}

fn cut(text: &str) -> &str {
    text.char_indices().nth(TEXT_MAX_CHARS).map_or(text, |(end, _)| text.get(..end).unwrap_or(text))
}

/// Only letters, digits and underscores.
fn word(text: &str) -> String {
    cut(text).chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}

/// The name and the labels of a series, without those of the client.
fn text_of(sample: &Sample<'_>) -> String {
    let [of_kafka, of_others] = PUSHED_PREFIXES;
    let mut text = match sample.name.strip_prefix(DOMAIN) {
        Some(name) => of_kafka.to_owned() + &word(name),
        None => of_others.to_owned() + &word(sample.name),
    };
    if !matches!(sample.reading, Reading::Gauge(_)) && !text.ends_with("_total") {
        text.push_str("_total");
    }
    let is_label = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphabetic()) && ![CLIENT_ID, CLIENT_INSTANCE_ID].contains(&name)
    };
    let attributes = sample.attributes.iter().take(MAX_LABELS).map(|(name, value)| (word(name), value));
    let mut labels: Vec<(String, Cow<'_, str>)> = attributes.filter(|(name, _)| is_label(name)).collect();
    // The same labels must always have the same order, and a page with a label twice is invalid.
    labels.sort_unstable();
    labels.dedup_by(|one, other| one.0 == other.0);
    text.push('{');
    for (name, value) in &labels {
        write_label(&mut text, name, cut(value));
        text.push(',');
    }
    text
}

/// Decompresses metrics. `max_bytes` is for both sizes, against compression bombs.
///
/// # Errors
/// TELEMETRY_TOO_LARGE, and INVALID_RECORD for damaged bytes.
pub fn open(codec: Compression, packed: &[u8], max_bytes: usize) -> Result<Cow<'_, [u8]>, ApiError> {
    let too_large = || {
        let message = format!("the client's metrics have more than {max_bytes} bytes (telemetry.max.bytes)");
        ApiError::new(ResponseError::TelemetryTooLarge, message)
    };
    if packed.len() > max_bytes {
        return Err(too_large());
    }
    if codec == Compression::None || packed.is_empty() {
        return Ok(Cow::Borrowed(packed));
    }
    let mut metrics = Vec::new();
    let read = codec.reader(packed).and_then(|reader| reader.take(max_bytes as u64 + 1).read_to_end(&mut metrics));
    read.map_err(|error| ApiError::new(ResponseError::InvalidRecord, format!("the client's metrics: {error}")))?;
    if metrics.len() > max_bytes { Err(too_large()) } else { Ok(Cow::Owned(metrics)) }
}
