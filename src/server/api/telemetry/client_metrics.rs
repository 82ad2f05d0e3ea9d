//! Which metrics clients shall push, and what they have pushed (KIP-714). The rules are those of Kafka's
//! `ClientMetricsManager`. Kafka gives the metrics to a plugin; here they are on the page `/metrics`.
//!
//! Clients choose their ids and what they push, so everything that is kept has a limit.

mod pushed;
#[cfg(test)]
mod tests;

use arc_swap::ArcSwap;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::warn;
use uuid::Uuid;

use crate::api::request::client_software::ClientSoftware;
use crate::api::request::context::RequestContext;
use crate::cluster::{ApiError, MetadataImage, ResourceKind};
use crate::config::client_metrics::{ALL_METRICS, ClientProperties, DEFAULT_INTERVAL_MS, Subscription};
use crate::metrics::{Scrape, table};
use crate::protocol::compression::Compression;
use crate::types::budget::Budget;
use crate::types::crc::crc32c;
use crate::types::id::uuid_text;
use pushed::Pushed;

/// The maximum number of client instances that are remembered. As in Kafka.
const MAX_INSTANCES: usize = 16_384;
/// How long a client instance is remembered at least after its last request. As in Kafka. A client that has said goodbye
/// stays on the page for this time, so that Prometheus reads its last metrics.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// Memory for the metrics of all clients: about 100,000 series.
const PUSHED_MAX_BYTES: usize = 32 * 1024 * 1024;

#[derive(Default)]
struct Subscriptions {
    /// Rises with each change.
    version: u64,
    all: Vec<Subscription>,
    /// By the subscriptions that match a client. Most clients share one.
    wanted: Mutex<HashMap<Vec<usize>, Arc<Wanted>>>,
}

/// What some clients shall push.
#[derive(Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Prefixes of names, or only [`ALL_METRICS`].
    pub metrics: Vec<String>,
    pub push_interval_ms: i32,
}

impl Wanted {
    fn of<'a>(subscriptions: impl Iterator<Item = &'a Subscription>) -> Self {
        let (mut metrics, mut push_interval_ms) = (BTreeSet::new(), DEFAULT_INTERVAL_MS);
        for subscription in subscriptions {
            metrics.extend(subscription.metrics.iter().cloned());
            push_interval_ms = push_interval_ms.min(subscription.interval_ms);
        }
        if metrics.contains(ALL_METRICS) {
            metrics = BTreeSet::from([ALL_METRICS.to_owned()]);
        }
        Self { metrics: metrics.into_iter().collect(), push_interval_ms }
    }

    fn contains(&self, metric: &str) -> bool {
        self.metrics.iter().any(|prefix| prefix == ALL_METRICS || metric.starts_with(prefix.as_str()))
    }

    fn push_interval(&self) -> Duration {
        Duration::from_millis(self.push_interval_ms.unsigned_abs().into())
    }

    /// The same on all brokers, because a client may ask one and push to another.
    fn subscription_id(&self, client_instance_id: Uuid) -> i32 {
        let text = format!("[{}]{}", self.metrics.join(", "), self.push_interval_ms);
        let (high, low) = client_instance_id.as_u64_pair();
        let mixed = high ^ low;
        // Java's `Uuid.hashCode`.
        (crc32c(text.as_bytes()) ^ (mixed >> 32) as u32 ^ mixed as u32).cast_signed()
    }
}

impl Subscriptions {
    fn wanted(&self, client: &ClientProperties) -> Arc<Wanted> {
        let matches: Vec<usize> =
            (0..).zip(&self.all).filter(|(_, one)| one.matches(client)).map(|(at, _)| at).collect();
        let of_matches = || Wanted::of(matches.iter().filter_map(|at| self.all.get(*at)));
        Arc::clone(self.wanted.lock().entry(matches.clone()).or_insert_with(|| Arc::new(of_matches())))
    }
}

/// One producer, consumer or admin client of a program.
struct Instance {
    wanted: Arc<Wanted>,
    subscription_id: i32,
    /// The version of the subscriptions that `wanted` is from.
    version: u64,
    /// The connection of the last request.
    connection_id: u64,
    last_question: Option<Instant>,
    last_push: Option<Instant>,
    /// The client must ask again before it can push, so it need not wait.
    may_ask_at_once: bool,
    /// The client has said goodbye.
    terminating: bool,
    forget_at: Instant,
    pushed: Option<Arc<Mutex<Pushed>>>,
}

impl Instance {
    fn has_waited_since(&self, last: Option<Instant>, now: Instant) -> bool {
        last.is_none_or(|last| now.saturating_duration_since(last) >= self.wanted.push_interval())
    }

    fn may_ask(&mut self, now: Instant) -> bool {
        let last = self.last_question.max(self.last_push);
        let may = std::mem::take(&mut self.may_ask_at_once) || self.has_waited_since(last, now);
        if may {
            self.last_question = Some(now);
        }
        may
    }

    /// The first push after a question may come early, because clients wait for a random part of the interval.
    fn may_push(&mut self, now: Instant) -> bool {
        let may = self.last_question > self.last_push || self.has_waited_since(self.last_push, now);
        if may {
            self.last_push = Some(now);
        }
        may
    }

    /// Checks everything but the metrics, in Kafka's order. Returns their codec.
    fn admit(&mut self, push: &Push<'_>, now: Instant) -> Result<Compression, ApiError> {
        self.may_ask_at_once = false;
        if std::mem::replace(&mut self.terminating, push.terminating) {
            let message = "the client has said that its previous push was the last one";
            return Err(ApiError::new(ResponseError::InvalidRequest, message));
        }
        if !self.may_push(now) && !push.terminating {
            return Err(too_early());
        }
        if push.subscription_id != self.subscription_id {
            self.may_ask_at_once = true;
            let message = "the subscriptions have changed, so the client must ask again";
            return Err(ApiError::new(ResponseError::UnknownSubscriptionId, message));
        }
        u8::try_from(push.compression_type).ok().and_then(Compression::from_id).ok_or_else(|| {
            self.may_ask_at_once = true;
            let message = format!("there is no compression type {}", push.compression_type);
            ApiError::new(ResponseError::UnsupportedCompressionType, message)
        })
    }
}

#[derive(Default)]
struct Instances {
    by_id: HashMap<Uuid, Instance, ahash::RandomState>,
    /// The last client instance that used a connection.
    of_connections: HashMap<u64, Uuid>,
    /// Metrics of clients that said goodbye, and when they are removed from the page.
    gone: HashMap<Uuid, (Instant, Arc<Mutex<Pushed>>), ahash::RandomState>,
}

impl Instances {
    /// Forgets those that end next. If they come back, they get the same subscription id.
    fn make_room(&mut self) {
        if self.by_id.len() < MAX_INSTANCES {
            return;
        }
        let mut ends: Vec<Instant> = self.by_id.values().map(|instance| instance.forget_at).collect();
        let end_of_eighth = *ends.select_nth_unstable(MAX_INSTANCES / 8).1;
        self.by_id.retain(|_, instance| instance.forget_at > end_of_eighth);
    }
}

/// Who sends a request.
pub struct Caller {
    pub client_instance_id: Uuid,
    pub connection_id: u64,
    pub properties: ClientProperties,
}

impl Caller {
    pub fn new(context: &RequestContext, client_instance_id: Uuid) -> Self {
        let connection = &context.connection;
        // Kafka's name for clients that do not name theirs.
        let unknown = || ClientSoftware { name: Arc::from("unknown"), version: Arc::from("unknown") };
        let software = connection.software().unwrap_or_else(unknown);
        let properties = ClientProperties {
            client_instance_id: uuid_text(client_instance_id),
            client_id: context.client_id.to_string(),
            client_software_name: software.name.to_string(),
            client_software_version: software.version.to_string(),
            client_source_address: connection.client_address.ip().to_string(),
            client_source_port: connection.client_address.port().to_string(),
        };
        Self { client_instance_id, connection_id: connection.id, properties }
    }
}

/// PushTelemetry.
pub struct Push<'a> {
    pub subscription_id: i32,
    /// Whether the client ends.
    pub terminating: bool,
    pub compression_type: i8,
    pub metrics: &'a [u8],
}

pub struct ClientMetrics {
    subscriptions: ArcSwap<Subscriptions>,
    instances: Mutex<Instances>,
    /// For what clients have pushed.
    memory: Budget,
}

impl Default for ClientMetrics {
    fn default() -> Self {
        Self { subscriptions: ArcSwap::default(), instances: Mutex::default(), memory: Budget::new(PUSHED_MAX_BYTES) }
    }
}

impl ClientMetrics {
    /// Takes over the subscriptions of an image.
    pub fn follow(&self, image: &MetadataImage) {
        let of_kind = image.config_resources().filter(|(resource, _)| resource.kind == ResourceKind::ClientMetrics);
        // One without any configuration is deleted.
        let all = of_kind.filter(|(_, configs)| !configs.is_empty()).filter_map(|(resource, configs)| {
            Subscription::new(configs)
                .inspect_err(|error| {
                    warn!(subscription = %resource.name, ?error, "a client metrics subscription is invalid; no client follows it");
                })
                .ok()
        });
        self.subscribe(all.collect());
    }

    pub fn has_subscriptions(&self) -> bool {
        !self.subscriptions.load().all.is_empty()
    }

    fn subscribe(&self, all: Vec<Subscription>) {
        let version = self.subscriptions.load().version + 1;
        self.subscriptions.store(Arc::new(Subscriptions { version, all, wanted: Mutex::default() }));
    }

    /// Returns what the caller shall push, and its subscription id.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if the client asks again before the push interval is over.
    pub fn ask(&self, caller: &Caller, now: Instant) -> Result<(Arc<Wanted>, i32), ApiError> {
        self.with_instance(caller, now, |instance| match instance.may_ask(now) {
            true => Ok((Arc::clone(&instance.wanted), instance.subscription_id)),
            false => Err(too_early()),
        })
    }

    /// Takes the metrics that a client pushes. `max_bytes` is for the metrics before and after decompression.
    ///
    /// # Errors
    /// Those of Kafka, in the same order.
    pub fn push(&self, caller: &Caller, push: &Push<'_>, max_bytes: usize, now: Instant) -> Result<(), ApiError> {
        if caller.client_instance_id.as_u128() <= 1 {
            return Err(ApiError::new(ResponseError::InvalidRequest, "the client instance id is not valid"));
        }
        let admitted: Result<_, ApiError> = self.with_instance(caller, now, |instance| {
            let codec = instance.admit(push, now)?;
            if instance.pushed.is_none() && !instance.wanted.metrics.is_empty() {
                let pushed = Pushed::new(&caller.properties, &self.memory);
                instance.pushed = pushed.map(|pushed| Arc::new(Mutex::new(pushed)));
            }
            Ok((codec, Arc::clone(&instance.wanted), instance.pushed.clone()))
        });
        let (codec, wanted, place) = admitted?;
        let metrics = pushed::open(codec, push.metrics, max_bytes)?;
        let Some(place) = place else { return Ok(()) };
        let taken = place.lock().take(&metrics, |name| wanted.contains(name));
        taken.map_err(|error| ApiError::new(ResponseError::InvalidRecord, error.to_string()))
    }

    /// Calls `then` with the caller's instance. It begins anew when the subscriptions have changed.
    fn with_instance<T>(&self, caller: &Caller, now: Instant, then: impl FnOnce(&mut Instance) -> T) -> T {
        let (subscriptions, id) = (self.subscriptions.load(), caller.client_instance_id);
        let mut instances = self.instances.lock();
        let mut instance = match instances.by_id.remove(&id) {
            Some(known) if known.version == subscriptions.version => known,
            outdated => {
                instances.make_room();
                instances.gone.remove(&id);
                let wanted = subscriptions.wanted(&caller.properties);
                let subscription_id = wanted.subscription_id(id);
                let unchanged = outdated.filter(|outdated| outdated.subscription_id == subscription_id);
                Instance {
                    wanted,
                    subscription_id,
                    version: subscriptions.version,
                    connection_id: caller.connection_id,
                    last_question: None,
                    last_push: None,
                    may_ask_at_once: false,
                    terminating: false,
                    forget_at: now,
                    pushed: unchanged.and_then(|unchanged| unchanged.pushed),
                }
            }
        };
        instance.connection_id = caller.connection_id;
        instance.forget_at = now + REMEMBERED_FOR.max(instance.wanted.push_interval() * 3);
        let result = then(&mut instance);
        instances.by_id.insert(id, instance);
        instances.of_connections.insert(caller.connection_id, id);
        result
    }

    /// Forgets the client instance that used a connection.
    pub fn disconnected(&self, connection_id: u64, now: Instant) {
        let mut instances = self.instances.lock();
        let Some(id) = instances.of_connections.remove(&connection_id) else { return };
        if instances.by_id.get(&id).is_none_or(|instance| instance.connection_id != connection_id) {
            return;
        }
        if let Some(Instance { terminating: true, pushed: Some(pushed), .. }) = instances.by_id.remove(&id) {
            instances.gone.insert(id, (now + REMEMBERED_FOR, pushed));
        }
    }

    /// Forgets clients that are silent. Called at regular intervals.
    pub fn expire(&self, now: Instant) {
        let mut instances = self.instances.lock();
        instances.by_id.retain(|_, instance| instance.forget_at > now);
        instances.gone.retain(|_, (end, _)| *end > now);
    }

    /// Writes what clients have pushed.
    pub fn collect(&self, scrape: &mut Scrape) {
        let instances = self.instances.lock();
        scrape.set(&table::CLIENT_METRICS_INSTANCES, &[], instances.by_id.len() as f64);
        let gone = instances.gone.values().map(|(_, pushed)| pushed);
        let of_instances = instances.by_id.values().filter_map(|instance| instance.pushed.as_ref());
        let shown: Vec<_> = of_instances.chain(gone).cloned().collect();
        // Clients must not wait for the whole page.
        drop(instances);
        shown.iter().for_each(|pushed| pushed.lock().collect(scrape));
    }
}

fn too_early() -> ApiError {
    ApiError::new(ResponseError::ThrottlingQuotaExceeded, "the push interval is not over yet")
}
