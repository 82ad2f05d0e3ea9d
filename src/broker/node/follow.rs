//! Applies each new image of the metadata to the broker: to its configuration, its partitions and its coordinators.
//!
//! Nothing here waits for a disk or a name server, so one change never delays the next. An image is acknowledged when its new partitions are served and its
//! deleted ones are gone, or after [`EFFECTS_TIMEOUT`]. Requests that wait for the image (CreateTopics) are answered then.

use arc_swap::ArcSwap;
use metrics::Counter;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tracing::{error, warn};
use uuid::Uuid;

use super::channel_security::{self, ChannelSecurity};
use super::inherited_retention::Inherited;
use super::shorter_retention::ShorterRetentions;
use super::{coordinators, leftover_retention, started};
use crate::api::Broker;
use crate::cluster::metadata::quota::{QuotaEntity, QuotaKey};
use crate::cluster::metadata::record::ResourceKind;
use crate::cluster::metadata::{leftover_settings, once_compacted};
use crate::cluster::{ConfigResource, Delta, MetadataImage, Publication, Subscription, static_retention};
use crate::config::{BrokerConfig, TopicConfig};
use crate::group::config::GroupConfig;
use crate::metrics::table;
use crate::net::limits::ConnectionLimits;
use crate::net::settings::{AddressRates, ConnectionQuotas};
use crate::replica::manager::ResolveConfig;
use crate::types::topic_name::{SCHEMAS_TOPIC, SHARE_GROUP_STATE_TOPIC};
use crate::types::vital::vital;

/// The longest time that an image waits for a log directory. Creating a partition takes milliseconds.
const EFFECTS_TIMEOUT: Duration = Duration::from_secs(5);

/// Follows the metadata for one broker.
pub(super) struct Follower {
    broker: Arc<Broker>,
    channels: Arc<ChannelSecurity>,
    subscription: Subscription,
    /// The last image that was applied.
    image: Arc<MetadataImage>,
    /// Images that are not acknowledged yet, the oldest first.
    unfinished: VecDeque<Unfinished>,
    limits: [Arc<ConnectionLimits>; 2],
    unclean_elections: Counter,
    inherited: Inherited,
    shorter: ShorterRetentions,
}

/// An image that is not acknowledged yet.
struct Unfinished {
    offset: i64,
    /// Ends when the image has taken effect, or after the time-out.
    effects: JoinHandle<()>,
}

impl Follower {
    /// Applies the first image and acknowledges it.
    pub(super) async fn start(
        broker: Arc<Broker>,
        channels: Arc<ChannelSecurity>,
        image: Arc<MetadataImage>,
        subscription: Subscription,
        limits: [Arc<ConnectionLimits>; 2],
    ) -> Self {
        let unclean_elections = broker.metrics.counter(&table::UNCLEAN_LEADER_ELECTIONS, &[]);
        let nothing = Arc::new(MetadataImage::default());
        let delta = Arc::new(Delta::between(&nothing, &image));
        let unfinished = VecDeque::new();
        let inherited = Inherited::default();
        let shorter = ShorterRetentions::default();
        let mut follower = Self {
            broker,
            channels,
            subscription,
            image: nothing,
            unfinished,
            limits,
            unclean_elections,
            inherited,
            shorter,
        };
        follower.follow(Publication { image, delta });
        let offset = finished(&mut follower.unfinished).await;
        follower.subscription.acknowledge(offset);
        follower
    }

    /// Applies all later images. Never returns.
    pub(super) async fn run(mut self) {
        loop {
            tokio::select! {
                publication = self.subscription.next() => {
                    if self.broker.cluster.is_leader() {
                        let unclean = publication.delta.unclean_elections(&self.image, &publication.image);
                        self.unclean_elections.increment(unclean);
                    }
                    let new_configuration = changes_brokers(&publication.delta);
                    self.follow(publication);
                    if new_configuration {
                        started::log_address_change(&self.broker.config());
                    }
                }
                offset = finished(&mut self.unfinished) => self.subscription.acknowledge(offset),
            }
        }
    }

    /// Returns whether the inherited settings have changed.
    fn inherit_retention(&mut self, image: &MetadataImage) -> bool {
        let inherited = Inherited::of(&self.broker.config(), image);
        if inherited == self.inherited {
            return false;
        }

        if inherited == Inherited::default() {
            warn!("no other broker's settings keep records longer any more, so this broker's own retention applies");
        } else {
            warn!(
                settings = ?inherited.settings,
                offsets_retention_minutes = inherited.offsets_retention_minutes,
                "other brokers' settings keep records longer or more safely than this broker's defaults. It uses these settings, also after those brokers have left, unless you set others with `ottla configs`, or another offsets.retention.minutes in its properties. Give all brokers the same retention"
            );
        }
        self.inherited = inherited;
        true
    }

    fn follow(&mut self, Publication { image, mut delta }: Publication) {
        let has_new_notes = static_retention::have_changed(&delta);
        let inherits_anew = (has_new_notes || changes_brokers(&delta)) && self.inherit_retention(&image);
        let may_have_compacted = has_new_notes && once_compacted::has_default(&image);
        if inherits_anew || may_have_compacted || leftover_settings::have_changed(&delta) {
            Arc::make_mut(&mut delta).configs.insert(ConfigResource::all_brokers());
        }

        let broker = &self.broker;
        let limits = changes_brokers(&delta).then(|| {
            follow_configuration(broker, &image, &self.inherited);
            tokio::spawn(vital(limit_connections(Arc::clone(broker), self.limits.clone())))
        });
        if has_new_notes || changes_brokers(&delta) {
            self.shorter.follow(&broker.config(), &image);
        }
        let key_stores = changes_brokers(&delta)
            .then(|| tokio::spawn(vital(channel_security::follow(Arc::clone(&self.channels), Arc::clone(broker)))));
        let address_rates = delta.quotas_changed.then(|| {
            broker.quotas.follow(&image);
            tokio::spawn(vital(limit_addresses(Arc::clone(broker), self.limits.clone())))
        });
        let partitions = broker.replicas.apply(&image, &delta);
        broker.groups.environment().follow(Arc::clone(&image), &delta);
        coordinators::follow(broker, &image, &delta);
        for gone in delta.brokers.iter().filter(|id| !image.is_active(**id)) {
            broker.follower_sessions.end(*gone);
        }
        if delta.configs.iter().any(|resource| resource.kind == ResourceKind::ClientMetrics) {
            broker.client_metrics.follow(&image);
        }
        forget_offsets(broker, &delta);
        let effects = async move {
            partitions.await;
            for task in limits.into_iter().chain(address_rates).chain(key_stores) {
                // After a panic there is nothing to wait for either.
                let _ = task.await;
            }
        };
        let offset = image.offset();
        let effects = tokio::spawn(async move {
            if tokio::time::timeout(EFFECTS_TIMEOUT, effects).await.is_err() {
                warn!(offset, "a log directory has not created or deleted its partitions yet; continuing without it");
            }
        });
        self.unfinished.push_back(Unfinished { offset, effects });
        self.image = image;
    }
}

/// Waits until the oldest image has taken effect, removes it and returns its offset. Cancel safe.
async fn finished(unfinished: &mut VecDeque<Unfinished>) -> i64 {
    let Some(oldest) = unfinished.front_mut() else { return std::future::pending().await };
    let _ = (&mut oldest.effects).await;
    let offset = oldest.offset;
    unfinished.pop_front();
    offset
}

/// Computes a topic's configuration from an image and the broker's current configuration.
pub(super) fn resolver(config: Arc<ArcSwap<BrokerConfig>>) -> ResolveConfig {
    Arc::new(move |image, topic| {
        let config = config.load_full();
        let overrides = overrides(image, &ConfigResource::topic(topic));
        let mut resolved = TopicConfig::resolve(&config, &overrides).unwrap_or_else(|error| {
            warn!(topic, %error, "the topic's configuration is invalid; using the broker's defaults, without retention and compaction");
            let mut defaults = TopicConfig::clone(&config.topic_defaults);
            (defaults.cleanup_delete, defaults.cleanup_compact) = (false, false);
            Arc::new(defaults)
        });

        // People and tools create this topic with the default policy, which would delete the schemas after a week.
        if topic == SCHEMAS_TOPIC && config.registry_enable {
            Arc::make_mut(&mut resolved).cleanup_delete = false;
        } else if topic == SCHEMAS_TOPIC && image.brokers().any(|broker| broker.id != config.node_id) {
            // Another broker may run the registry, and would follow this one's log start.
            let resolved = Arc::make_mut(&mut resolved);
            resolved.retention_ms = -1;
            resolved.retention_bytes = -1;
        }
        // Its coordinator deletes what is outdated. A size limit for all topics would delete the state of quiet groups.
        if topic == SHARE_GROUP_STATE_TOPIC && !overrides.contains_key("retention.bytes") {
            Arc::make_mut(&mut resolved).retention_bytes = -1;
        }
        if image.topic_id(topic).is_some_and(|id| once_compacted::contains(image, id)) {
            Arc::make_mut(&mut resolved).was_compacted = true;
        }
        resolved
    })
}

pub(super) fn overrides(image: &MetadataImage, resource: &ConfigResource) -> BTreeMap<String, String> {
    let configs = image.configs(resource);
    configs
        .map(|configs| configs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
        .unwrap_or_default()
}

fn changes_brokers(delta: &Delta) -> bool {
    delta.configs.iter().any(|resource| resource.kind == ResourceKind::Broker)
}

fn follow_configuration(broker: &Broker, image: &MetadataImage, inherited: &Inherited) {
    let mut all = inherited.settings.clone();
    all.extend(overrides(image, &ConfigResource::all_brokers()));
    let mut own = overrides(image, &ConfigResource::broker(broker.id));
    leftover_retention::make_harmless(&broker.config(), image, &all, &mut own);

    match broker.config().with_fitting_dynamic(&all, &own) {
        Ok((config, left_out)) => {
            for (key, error) in left_out {
                error!(key, %error, "a dynamic setting does not fit this node's configuration, and has no effect here. Change or delete it with `ottla configs`");
            }
            let mut groups = GroupConfig::from(&config);
            if let Some(minutes) = inherited.offsets_retention_minutes {
                groups.offsets_retention_ms = i64::from(minutes) * 60_000;
            }
            broker.groups.environment().set_config(groups);
            broker.set_config(Arc::new(config));
        }
        Err(error) => error!(%error, "the new dynamic configuration is invalid; keeping the old one"),
    }
}

/// Applies the current connection limits.
async fn limit_connections(broker: Arc<Broker>, limits: [Arc<ConnectionLimits>; 2]) {
    loop {
        let config = broker.config();
        let asked = Arc::clone(&config);
        // On a blocking thread, because it may resolve host names.
        match tokio::task::spawn_blocking(move || ConnectionQuotas::of(&asked)).await {
            Ok(quotas) => limits.iter().for_each(|limits| limits.set(quotas.clone())),
            Err(error) => error!(%error, "cannot set the limits for connections; keeping the old ones"),
        }
        // If the configuration has changed meanwhile, this may have undone a newer limit.
        if Arc::ptr_eq(&config, &broker.config()) {
            return;
        }
    }
}

/// Applies the newest quotas for new connections of each address.
async fn limit_addresses(broker: Arc<Broker>, limits: [Arc<ConnectionLimits>; 2]) {
    loop {
        let image = broker.cluster.image();
        let asked = Arc::clone(&image);
        // On a blocking thread, because it may resolve host names.
        let rates = tokio::task::spawn_blocking(move || {
            AddressRates::of(asked.quotas().filter_map(|(entity, quotas)| match entity {
                QuotaEntity::Ip(ip) => Some((ip.as_option(), quotas.get(&QuotaKey::ConnectionCreationRate)?.0)),
                _ => None,
            }))
        });
        match rates.await {
            Ok(rates) => limits.iter().for_each(|limits| limits.set_address_rates(rates.clone())),
            Err(error) => error!(%error, "cannot set the quotas of addresses; keeping the old ones"),
        }
        // If the quotas have changed meanwhile, this may have undone newer ones.
        let newest = broker.cluster.image();
        if image.quotas().eq(newest.quotas()) {
            return;
        }
    }
}

/// Deletes the offsets that groups committed for deleted topics.
fn forget_offsets(broker: &Broker, delta: &Delta) {
    let deleted: Vec<(Arc<str>, Uuid)> =
        delta.topics_deleted.values().map(|topic| (Arc::clone(&topic.name), topic.id)).collect();
    if !deleted.is_empty() {
        let share_groups = Arc::clone(&broker.share_groups);
        tokio::spawn(async move {
            let ids = deleted.iter().map(|(_, topic_id)| *topic_id).collect();
            share_groups.groups.topics_deleted(deleted).await;
            share_groups.states.coordinator.topics_deleted(ids).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_limit_for_all_topics_spares_the_state_of_share_groups() {
        let mut settings = crate::config::Settings::default();
        settings.apply_override("log.retention.bytes=1000").unwrap();
        let resolve = resolver(Arc::new(ArcSwap::from_pointee(BrokerConfig::new(settings).unwrap())));

        let limit = |topic| resolve(&MetadataImage::default(), topic).retention_bytes;
        assert_eq!((limit("letters"), limit(SHARE_GROUP_STATE_TOPIC)), (1000, -1));
    }
}
