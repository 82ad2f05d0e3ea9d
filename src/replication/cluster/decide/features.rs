//! Changes feature levels (KIP-584, KIP-1022, Kafka's `FeatureControlManager`).

use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ApiError, Decision};
use crate::cluster::metadata::change::{ELR_VERSION, MIN_IN_SYNC};
use crate::cluster::metadata::format::{self, NEWEST_VERSION};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{BrokerState, ConfigResource, Record, ResourceKind};
use crate::types::BrokerId;

/// The feature for the version of the metadata format.
pub const METADATA_VERSION: &str = "metadata.version";

/// The feature for the version of the quorum's protocol. It is not part of the metadata and cannot be changed here.
pub const KRAFT_VERSION: &str = "kraft.version";

/// The feature that offers groups of the consumer protocol, from level 1 on (KIP-848).
pub const GROUP_VERSION: &str = "group.version";

/// The feature that offers share groups, from level 1 on (KIP-932), and their dead letter topics, from level 2 on (KIP-1191).
pub const SHARE_VERSION: &str = "share.version";

/// The feature that offers streams groups, from level 1 on (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// The feature with the version of the transaction protocol that clients may use: from level 2 on each transaction has an epoch of its own (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// Features of Kafka 4.4 that are not part of Ottla's metadata.
const OTHERS_OF_KAFKA: &[&str] = &[KRAFT_VERSION];

/// Kafka's `FeatureUpdate.UpgradeType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    Unknown,
    Upgrade,
    SafeDowngrade,
    UnsafeDowngrade,
}

impl UpgradeType {
    pub fn from_code(code: i8) -> Self {
        match code {
            1 => Self::Upgrade,
            2 => Self::SafeDowngrade,
            3 => Self::UnsafeDowngrade,
            _ => Self::Unknown,
        }
    }
}

#[derive(Clone, Debug)]
pub struct FeatureUpdate {
    pub name: Arc<str>,
    pub level: i16,
    pub upgrade_type: UpgradeType,
}

/// The features of this build with their lowest and highest level. These are the features of Kafka 4.4 whose APIs Ottla
/// supports, and Ottla's own.
pub const SUPPORTED: &[(&str, i16, i16)] = &[
    (ELR_VERSION, 0, 1),
    (GROUP_VERSION, 0, 1),
    (METADATA_VERSION, 7, 33),
    (format::FEATURE, FIRST_LEVEL, NEWEST_VERSION as i16),
    (SHARE_VERSION, 0, 2),
    (STREAMS_VERSION, 0, 1),
    (TRANSACTION_VERSION, 0, 2),
];

/// The lowest level of [`format::FEATURE`]. Clusters that began before there was this feature have none.
const FIRST_LEVEL: i16 = format::FIRST_VERSION as i16 + 1;

/// The lowest and highest level of each feature.
pub type SupportedFeatures = BTreeMap<Arc<str>, (i16, i16)>;

pub fn supported() -> SupportedFeatures {
    SUPPORTED.iter().map(|(name, lowest, highest)| ((*name).into(), (*lowest, *highest))).collect()
}

/// What must be in the metadata before there are eligible leader replicas: all nodes compute them from `min.insync.replicas`, so it may not differ between
/// brokers (KAFKA-16540). `min_in_sync` is what the configuration of the quorum's leader says.
pub fn before_elr(image: &MetadataImage, min_in_sync: i32) -> Vec<Record> {
    let change = |resource, value: Option<String>| {
        let (key, value) = (MIN_IN_SYNC.into(), value.map(|value| value.as_str().into()));
        Record::ConfigChanged { resource, key, value }
    };
    let all = ConfigResource::all_brokers();
    let is_set = |resource: &ConfigResource| image.configs(resource).is_some_and(|set| set.contains_key(MIN_IN_SYNC));
    let missing = (!is_set(&all)).then(|| change(all.clone(), Some(min_in_sync.to_string())));
    let of_one_broker = |resource: &&ConfigResource| resource.kind == ResourceKind::Broker && **resource != all;
    let resources = image.config_resources().map(|(resource, _)| resource);
    let mut unwanted: Vec<_> = resources.filter(of_one_broker).filter(|resource| is_set(resource)).cloned().collect();
    unwanted.sort();
    missing.into_iter().chain(unwanted.into_iter().map(|resource| change(resource, None))).collect()
}

/// What the quorum's leader knows about the nodes of the cluster.
pub struct Knowledge {
    pub node_id: BrokerId,
    /// The leader's own features.
    pub supported: SupportedFeatures,
    /// The leader's `min.insync.replicas`.
    pub min_in_sync: i32,
    /// The other controllers, with the highest format version that each reads, if the leader has heard of it.
    pub controllers: Vec<(BrokerId, Option<u8>)>,
}

/// What `kafka-features upgrade --release-version` asks for. It names `metadata.version` and every other feature of the release. Those that Ottla does not
/// have stay off, and Ottla's own format is finalised, too. Other updates stay as they are.
pub fn to_release(mut updates: Vec<FeatureUpdate>, supported: &SupportedFeatures) -> Vec<FeatureUpdate> {
    let is_to_release =
        |update: &FeatureUpdate| &*update.name == METADATA_VERSION && update.upgrade_type == UpgradeType::Upgrade;
    if !updates.iter().any(is_to_release) {
        return updates;
    }
    updates.retain(|update| supported.contains_key(&update.name) || !OTHERS_OF_KAFKA.contains(&&*update.name));
    if updates.iter().all(|update| &*update.name != format::FEATURE) {
        let (name, level) = (format::FEATURE.into(), NEWEST_VERSION.into());
        updates.push(FeatureUpdate { name, level, upgrade_type: UpgradeType::Upgrade });
    }
    updates
}

/// Makes all updates or none.
pub fn update(
    image: &MetadataImage,
    leader: &Knowledge,
    updates: &[FeatureUpdate],
    validate_only: bool,
) -> Decision<Result<(), ApiError>> {
    let mut records = Vec::new();
    for update in updates {
        match update_one(image, leader, update) {
            Ok(Some(record)) if &*update.name == ELR_VERSION => {
                let is_on = update.level > 0;
                let before = if is_on { before_elr(image, leader.min_in_sync) } else { Vec::new() };
                let after = (!is_on).then_some(Record::EligibleReplicasCleared { topic_id: None });
                records.extend(before.into_iter().chain([record]).chain(after));
            }
            Ok(record) => records.extend(record),
            Err(error) => return Decision::unchanged(Err(error)),
        }
    }
    if validate_only {
        records.clear();
    }
    Decision { records, reply: Ok(()) }
}

fn invalid(update: &FeatureUpdate, why: &str) -> ApiError {
    ApiError::new(
        ResponseError::InvalidUpdateVersion,
        format!("Invalid update version {} for feature {}. {why}", update.level, update.name),
    )
}

fn update_one(image: &MetadataImage, leader: &Knowledge, update: &FeatureUpdate) -> Result<Option<Record>, ApiError> {
    if update.upgrade_type == UpgradeType::Unknown {
        return Err(invalid(update, "The controller does not support the given upgrade type."));
    }
    let current = image.feature_level(&update.name).unwrap_or(0);
    if update.level < 0 {
        return Err(invalid(update, "A feature version cannot be less than 0."));
    }
    if let Some(reason) = reason_not_supported(image, leader, update) {
        return Err(invalid(update, &reason));
    }
    if update.level < current && update.upgrade_type == UpgradeType::Upgrade {
        return Err(invalid(
            update,
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.",
        ));
    }
    if update.level > current && update.upgrade_type != UpgradeType::Upgrade {
        return Err(invalid(update, "Can't downgrade to a newer version."));
    }
    if !leader.supported.contains_key(&update.name) {
        return Err(invalid(update, &format!("Feature {} not found.", update.name)));
    }
    if &*update.name == KRAFT_VERSION && update.level != current {
        return Err(invalid(update, "Can't downgrade the version of this feature."));
    }
    if &*update.name == METADATA_VERSION && update.level < current {
        return Err(ApiError::new(
            ResponseError::InvalidUpdateVersion,
            format!(
                "Unsupported metadata.version downgrade from {current} to {}. Refusing to perform the requested downgrade because it might delete metadata information.",
                update.level
            ),
        ));
    }
    if &*update.name == format::FEATURE && update.level < current {
        return Err(invalid(
            update,
            "Ottla cannot go back: its metadata may have records that older versions cannot read.",
        ));
    }
    if update.level == current {
        return Ok(None);
    }
    Ok(Some(Record::FeatureLevelChanged { name: update.name.clone(), level: update.level }))
}

/// Why a node of the cluster does not support the level, in the words of Kafka's `QuorumFeatures`.
fn reason_not_supported(image: &MetadataImage, leader: &Knowledge, update: &FeatureUpdate) -> Option<String> {
    let range = |features: &SupportedFeatures| features.get(&update.name).copied().unwrap_or((0, 0));
    let local = reason_for(update.level, &format!("Local controller {}", leader.node_id), range(&leader.supported));
    if &*update.name == format::FEATURE && local.is_none() {
        return older_node(image, leader, update.level);
    }
    local.or_else(|| {
        image
            .brokers()
            .find_map(|broker| reason_for(update.level, &format!("Broker {}", broker.id), range(&broker.features)))
    })
}

/// A node that does not read this level of [`format::FEATURE`], with advice. Controllers that are no brokers do not register.
fn older_node(image: &MetadataImage, leader: &Knowledge, level: i16) -> Option<String> {
    let knows =
        |broker: &BrokerState| broker.features.get(format::FEATURE).is_some_and(|(_, highest)| *highest >= level);
    let old_broker = image.brokers().find(|broker| !knows(broker)).map(|broker| broker.id);
    let is_old = |(_, reads): &&(BrokerId, Option<u8>)| reads.is_some_and(|reads| i16::from(reads) < level);
    let old_controller = || leader.controllers.iter().find(is_old).map(|(id, _)| *id);
    if let Some(id) = old_broker.or_else(old_controller) {
        return Some(format!(
            "Node {id} runs an older version of ottla. Start the new version there first. If the node is gone for good, run: kafka-cluster unregister --id {id}"
        ));
    }
    let (id, _) = leader.controllers.iter().find(|(_, reads)| reads.is_none())?;
    Some(format!(
        "Controller {id} does not answer, so it may run an older version of ottla. Start it, or remove it with kafka-metadata-quorum remove-controller"
    ))
}

fn reason_for(level: i16, what: &str, (lowest, highest): (i16, i16)) -> Option<String> {
    if (lowest..=highest).contains(&level) {
        return None;
    }
    Some(match (lowest, highest) {
        (_, 0) => format!("{what} does not support this feature."),
        (lowest, highest) if lowest == highest => format!("{what} only supports versions {lowest}"),
        (lowest, highest) => format!("{what} only supports versions {lowest}-{highest}"),
    })
}
