//! Shared by the APIs for configuration: the types of resources, and what a broker checks before it sends a change to
//! the quorum (Kafka's `ConfigAdminManager`).

use kafka_protocol::ResponseError;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use super::dead_letter_rights::{DeadLetterRights, KeyChanges};
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::{RequestContext, Scope};
use crate::cluster::controller::config_rules::TableRules;
use crate::cluster::decide::configs::ConfigResults;
use crate::cluster::{ApiError, ConfigResource, Decision, MetadataImage, ResourceKind};
use crate::config::dynamic;
use crate::security::acl::Operation;

/// Kafka's `ConfigResource.Type`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Topic,
    Broker,
    BrokerLogger,
    ClientMetrics,
    Group,
}

impl Kind {
    /// In the order in which Kafka lists them.
    pub const ALL: [Kind; 5] = [Kind::Group, Kind::ClientMetrics, Kind::BrokerLogger, Kind::Broker, Kind::Topic];

    /// `None` for an unknown type.
    pub fn of(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }

    pub fn code(self) -> i8 {
        match self {
            Kind::Topic => 2,
            Kind::Broker => 4,
            Kind::BrokerLogger => 8,
            Kind::ClientMetrics => 16,
            Kind::Group => 32,
        }
    }

    /// What a caller needs rights to.
    pub fn resource(self, name: &str) -> Resource<'_> {
        match self {
            Kind::Topic => Resource::Topic(name),
            Kind::Group => Resource::Group(name),
            Kind::Broker | Kind::BrokerLogger | Kind::ClientMetrics => Resource::Cluster,
        }
    }

    /// The kind under which the quorum stores the configuration. Loggers have none.
    pub fn stored(self) -> Option<ResourceKind> {
        ResourceKind::from_code(self.code())
    }
}

/// One resource of AlterConfigs or IncrementalAlterConfigs.
pub struct Alteration<'a> {
    pub kind: Option<Kind>,
    pub type_code: i8,
    pub name: &'a str,
    pub keys: Vec<&'a str>,
    /// Keys that need a value but have none.
    pub without_value: Vec<&'a str>,
}

/// The key stores and truststores of this node's listeners.
pub trait KeyStores: Send + Sync {
    /// Whether they can be used if the `changed` keys make `stored` this node's dynamic configuration. Blocks.
    fn check(&self, changed: &[String], stored: &BTreeMap<String, String>) -> Result<(), String>;

    /// Whether a listener lets in only clients with a certificate now. `kafka-configs` can ask for that.
    fn require_certificates(&self) -> bool;
}

/// Refuses a key store that this node could not use. Nobody can check the files of another node.
async fn check_key_stores(broker: &Broker, named: &[&str], after: BTreeMap<String, String>) -> Result<(), ApiError> {
    let config = broker.config();
    let removed = config.dynamic_broker().keys().filter(|name| !after.contains_key(*name)).cloned();
    let changed: Vec<String> = named.iter().map(|name| (*name).to_owned()).chain(removed).collect();
    let stores = Arc::clone(&broker.key_stores);
    let checked = tokio::task::spawn_blocking(move || stores.check(&changed, &after)).await;
    checked.unwrap_or_else(|error| Err(error.to_string())).map_err(|why| {
        let refusal = dynamic::refusal(&format!("Validation of dynamic config update of SSLFactory failed: {why}"));
        invalid_request(refusal.to_string())
    })
}

/// Changes the resources of an AlterConfigs or IncrementalAlterConfigs request, each completely or not at all. Returns
/// the error of each, in the same order.
///
/// `prepare` returns the change of a resource for the quorum, if there is one. `after` returns the dynamic
/// configuration that a broker would have. `ask_leader` passes the resources
/// that have a change on to the quorum's leader, and returns the error of each, or `None` if this node is the leader.
/// `decide` is the quorum's decision on the changes.
pub(super) async fn alter<
    R: Clone,
    C: KeyChanges + Send + 'static,
    A: Future<Output = Option<Vec<Option<ApiError>>>>,
>(
    broker: &Arc<Broker>,
    (context, access): (&RequestContext, &Access<'_>),
    resources: &[R],
    alteration: fn(&R) -> Alteration<'_>,
    (prepare, after): (
        impl Fn(&R, &Alteration<'_>) -> Result<Option<(ConfigResource, C)>, ApiError>,
        impl Fn(&R) -> Result<BTreeMap<String, String>, ApiError>,
    ),
    ask_leader: impl FnOnce(Vec<R>) -> A,
    decide: impl FnOnce(&MetadataImage, &TableRules, &[(ConfigResource, C)]) -> Decision<ConfigResults> + Send + 'static,
) -> Vec<Option<ApiError>> {
    let alterations: Vec<Alteration<'_>> = resources.iter().map(alteration).collect();
    let repeated = repeated(&alterations);
    let mut errors = Vec::with_capacity(resources.len());
    // Changes for the quorum, and the index of each change's resource.
    let (mut changes, mut indexes) = (Vec::new(), Vec::new());
    for (index, (resource, alteration)) in resources.iter().zip(&alterations).enumerate() {
        let mut prepared = if repeated.contains(&index) {
            Err(invalid_request("Each resource must appear at most once."))
        } else {
            let allowed = alteration.check_keys().and_then(|()| alteration.check_access(access));
            allowed.and_then(|()| prepare(resource, alteration))
        };
        let is_own = matches!(&prepared, Ok(Some((stored, _))) if *stored == ConfigResource::broker(broker.id));
        if is_own && let Ok(after) = after(resource) {
            prepared = check_key_stores(broker, &alteration.keys, after).await.and(prepared);
        }
        errors.push(prepared.as_ref().err().cloned());
        if let Ok(Some(change)) = prepared {
            changes.push(change);
            indexes.push(index);
        }
    }
    if changes.is_empty() {
        return errors;
    }
    let changed = indexes.iter().filter_map(|index| resources.get(*index)).cloned().collect();
    let outcomes = match ask_leader(changed).await {
        Some(outcomes) => outcomes,
        None => {
            let refused = changes.iter().map(|(resource, _)| check_access(access, resource).err());
            let refused: Vec<Option<ApiError>> = refused.collect();
            let allowed = changes.into_iter().zip(&refused).filter(|(_, error)| error.is_none());
            let allowed: Vec<_> = allowed.map(|(change, _)| change).collect();
            let mut decided = decided(broker, context, allowed, decide).await.into_iter();
            refused.into_iter().map(|error| error.or_else(|| decided.next().flatten())).collect()
        }
    };
    let mut outcomes = outcomes.into_iter();
    for index in indexes {
        if let Some(error) = errors.get_mut(index) {
            *error = outcomes.next().unwrap_or(Some(ApiError::bare(ResponseError::UnknownServerError)));
        }
    }
    errors
}

/// The quorum's decision on the changes: the error of each, in the same order.
async fn decided<C: KeyChanges + Send + 'static>(
    broker: &Arc<Broker>,
    context: &RequestContext,
    changes: Vec<(ConfigResource, C)>,
    decide: impl FnOnce(&MetadataImage, &TableRules, &[(ConfigResource, C)]) -> Decision<ConfigResults> + Send + 'static,
) -> Vec<Option<ApiError>> {
    if changes.is_empty() {
        return Vec::new();
    }
    let (count, rules) = (changes.len(), broker.cluster.config_rules(broker.config()));
    let own_broker = Arc::clone(broker);
    let context = RequestContext { memory: None, ..context.clone() };
    let proposal = broker.cluster.propose_at(move |image| {
        let access = Access::of(&own_broker, &context);
        let rights = DeadLetterRights::new(&access, image);
        let refused: Vec<_> = changes.iter().map(|(resource, change)| rights.check(resource, change).err()).collect();
        let allowed = changes.into_iter().zip(&refused).filter(|(_, error)| error.is_none());
        let allowed: Vec<_> = allowed.map(|(change, _)| change).collect();

        let Decision { records, reply } = decide(image, &rules, &allowed);
        let mut decided = reply.into_iter().map(|(_, result)| result.err());
        let errors: Vec<_> = refused.into_iter().map(|error| error.or_else(|| decided.next().flatten())).collect();
        Decision { records, reply: errors }
    });

    match proposal.await {
        Ok((errors, offset)) => {
            // So that this broker's next answer contains the change.
            broker.cluster.wait_published(offset).await;
            errors
        }
        Err(error) => vec![Some(ApiError::from(error)); count],
    }
}

/// Whether the caller may change what the quorum stores about a resource.
fn check_access(access: &Access<'_>, resource: &ConfigResource) -> Result<(), ApiError> {
    let asked = Kind::of(resource.kind.code()).map_or(Resource::Cluster, |kind| kind.resource(&resource.name));
    access.check(Operation::AlterConfigs, asked).map_err(|error| ApiError::new(error, error.to_string()))
}

/// The index of each resource that appears more than once. None of them is changed.
fn repeated(alterations: &[Alteration<'_>]) -> HashSet<usize> {
    let mut first: BTreeMap<(i8, &str), usize> = BTreeMap::new();
    let mut repeated = HashSet::new();
    for (index, one) in alterations.iter().enumerate() {
        if let Some(earlier) = first.insert((one.type_code, one.name), index) {
            repeated.extend([earlier, index]);
        }
    }
    repeated
}

impl Alteration<'_> {
    /// Checks that apply to every resource, in Kafka's order.
    fn check_keys(&self) -> Result<(), ApiError> {
        let distinct: HashSet<&&str> = self.keys.iter().collect();
        if distinct.len() != self.keys.len() {
            return Err(invalid_request("Error due to duplicate config keys"));
        }
        if !self.without_value.is_empty() {
            return Err(invalid_request(format!("Null value not supported for : {}", self.without_value.join(", "))));
        }
        Ok(())
    }

    /// A broker's own settings and its loggers are checked where they are changed, before anybody looks at the values.
    fn check_access(&self, access: &Access<'_>) -> Result<(), ApiError> {
        let scope = access.scope();
        let operation = match self.kind {
            Some(Kind::BrokerLogger) if scope == Scope::Controller => Operation::ClusterAction,
            Some(Kind::Broker | Kind::BrokerLogger) if scope != Scope::Node => Operation::AlterConfigs,
            _ => return Ok(()),
        };
        access.check(operation, Resource::Cluster).map_err(ApiError::bare)
    }

    /// The resource as the quorum stores it. For a broker, first checks the complete dynamic configuration that it would
    /// have, which `after` returns. A node that only decides for another one skips that, because the other one has checked
    /// it.
    pub fn resource(
        &self,
        broker: &Broker,
        context: &RequestContext,
        after: impl FnOnce() -> Result<BTreeMap<String, String>, ApiError>,
    ) -> Result<ConfigResource, ApiError> {
        if self.kind == Some(Kind::Broker) && context.scope != Scope::Node {
            check_broker_name(broker, context.scope, self.name)?;
            let checked = dynamic::validate(&broker.config(), &after()?, !self.name.is_empty());
            checked.map_err(|error| invalid_request(error.to_string()))?;
        }
        let kind = self.kind.and_then(Kind::stored);
        let unknown = || invalid_request(format!("Unknown resource type {}", self.type_code));
        kind.map(|kind| ConfigResource::new(kind, self.name)).ok_or_else(unknown)
    }
}

pub fn invalid_request(message: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, message)
}

/// A broker changes only its own configuration, or the configuration of all brokers (an empty name). A controller changes that of every node.
fn check_broker_name(broker: &Broker, scope: Scope, name: &str) -> Result<(), ApiError> {
    if name.is_empty() {
        return Ok(());
    }
    let id: i32 =
        name.parse().map_err(|_| invalid_request(format!("Node id must be an integer, but it is: {name}")))?;
    if id == broker.id || scope == Scope::Controller {
        return Ok(());
    }
    Err(invalid_request(format!("Unexpected broker id, expected {}, but received {name}", broker.id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alteration<'a>(type_code: i8, name: &'a str, keys: &[&'a str], without_value: &[&'a str]) -> Alteration<'a> {
        let (keys, without_value) = (keys.to_vec(), without_value.to_vec());
        Alteration { kind: Kind::of(type_code), type_code, name, keys, without_value }
    }

    #[test]
    fn codes_are_kafkas() {
        for (code, kind) in [
            (2, Some(Kind::Topic)),
            (4, Some(Kind::Broker)),
            (8, Some(Kind::BrokerLogger)),
            (16, Some(Kind::ClientMetrics)),
            (32, Some(Kind::Group)),
            (0, None),
            (3, None),
            (-1, None),
        ] {
            assert_eq!(Kind::of(code), kind);
        }
        assert_eq!(Kind::BrokerLogger.stored(), None);
        assert_eq!(Kind::Group.stored(), Some(ResourceKind::Group));
    }

    #[test]
    fn resources_that_appear_twice_are_found() {
        let all = [
            alteration(2, "a", &[], &[]),
            alteration(4, "a", &[], &[]),
            alteration(2, "a", &[], &[]),
            alteration(2, "b", &[], &[]),
        ];
        assert_eq!(repeated(&all), HashSet::from([0, 2]));
    }

    #[test]
    fn keys_are_checked_before_values() {
        let message = |one: Alteration<'_>| one.check_keys().unwrap_err().message.unwrap();
        assert_eq!(message(alteration(2, "a", &["x", "x"], &["x"])), "Error due to duplicate config keys");
        assert_eq!(message(alteration(2, "a", &["x", "y"], &["x", "y"])), "Null value not supported for : x, y");
        assert!(alteration(2, "a", &["x", "y"], &[]).check_keys().is_ok());
    }
}
