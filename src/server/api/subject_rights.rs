//! A subject has the ACLs of a topic: `T-key` and `T-value` those of `T`, every other subject those of a topic with its
//! own name. The subject's context does not count. The settings of a whole context belong to the cluster.

use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Grant, Resource};
use crate::api::request::context::{Connection, RequestContext};
use crate::cluster::{ConfigResource, MetadataImage};
use crate::registry::error::{RegistryError, Result, code};
use crate::registry::message::UncheckedUser;
use crate::registry::state::{State, Version};
use crate::registry::subject;
use crate::security::acl::{Operation, ResourceType};
use crate::types::topic_name::SCHEMAS_TOPIC;

/// Read, Write and Delete include it. So producers and consumers need no further ACL to get their schemas.
pub const READ: Operation = Operation::Describe;

const STORE: Resource<'static> = Resource::Topic(SCHEMAS_TOPIC);

/// The format version of the first release with a registry.
const REGISTRY_SINCE: u8 = 6;
/// Before it, each reference needed an ACL of its own. An upgrade opens nothing until it is finalised.
const OPEN_REFERENCES_SINCE: u8 = 7;

/// The rights of one request's caller. Only [`Self::check`] writes to the audit log.
pub struct SubjectRights<'a> {
    broker: &'a Broker,
    access: Access<'a>,
    /// See [`waits_for_finalising`].
    needs_store: bool,
}

impl<'a> SubjectRights<'a> {
    pub fn of(broker: &'a Broker, context: &'a RequestContext) -> Self {
        let access = Access::of(broker, context);
        let needs_store = !access.is_unlimited() && waits_for_finalising(&broker.cluster.image());
        Self { broker, access, needs_store }
    }

    pub fn may_read(&self, subject: &str) -> bool {
        let (operation, resource) = self.deciding(READ, resource(subject));
        self.access.shows(operation, resource)
    }

    pub fn check(&self, operation: Operation, scope: &str) -> Result<()> {
        let own = resource(scope);
        // Every client needs the settings that its subjects inherit.
        if operation == READ && own == Resource::Cluster && !self.needs_store {
            return Ok(());
        }

        let (needed, resource) = self.deciding(operation, own);
        if self.access.allows_in("HTTP", needed, resource) {
            return Ok(());
        }

        let message = match own {
            _ if self.needs_store && resource == STORE => {
                format!(
                    "Until the upgrade is finalised, you need an ACL that allows {needed:?} on the topic '_schemas'"
                )
            }
            Resource::Topic(name) => format!("You need an ACL that allows {operation:?} on the topic '{name}'"),
            _ => format!("You need an ACL that allows {operation:?} on the cluster"),
        };
        Err(RegistryError::new(code::FORBIDDEN, message))
    }

    /// Whether the caller may read a schema that cannot be used without this version.
    pub fn may_read_as_reference(&self, state: &State, version: &Version) -> bool {
        let is_open = |version: &Version| !self.is_denied(&version.subject);
        self.broker.cluster.image().format_version() >= OPEN_REFERENCES_SINCE
            && is_open(version)
            && state.dependents(version, is_open).any(|from| self.may_read(&from.subject))
    }

    /// Whether an answer about this version could show a schema that an ACL denies to the caller.
    pub fn has_denied_reference(&self, state: &State, version: &Version) -> bool {
        !self.access.is_unlimited() && state.dependencies(version).any(|to| self.is_denied(&to.subject))
    }

    fn is_denied(&self, subject: &str) -> bool {
        let denies = |operation| self.access.grant(operation, resource(subject)) == Grant::Denied;
        (denies(READ) || denies(Operation::Read)) && !self.may_read(subject)
    }

    /// The question to the ACLs whose answer counts: about the subject's own resource, or about `_schemas`.
    fn deciding<'r>(&self, operation: Operation, own: Resource<'r>) -> (Operation, Resource<'r>) {
        let asks_store = match self.access.grant(operation, own) {
            Grant::Denied => false,
            Grant::Explicit | Grant::Wildcard => self.needs_store,
            // Most subjects have no topic, and so no ACL. They must not be open while `_schemas` is locked.
            Grant::ByDefault => true,
            Grant::Missing => self.has_store(operation, own),
        };
        if asks_store { (on_store(operation), STORE) } else { (operation, own) }
    }

    /// Who reads or writes `_schemas` could do the same with a Kafka client.
    fn has_store(&self, operation: Operation, own: Resource<'_>) -> bool {
        let grant = self.access.grant(on_store(operation), STORE);
        let is_denied = self.access.grant(on_store(operation), own) == Grant::Denied;
        // Write on all topics is given to producers, and not to those who look after the registry.
        let is_accidental = operation == Operation::Delete && grant != Grant::Explicit;

        grant.allows() && !is_denied && !is_accidental
    }
}

/// Checks a change that a node without an authorizer has passed on. `context` is that node's.
pub fn check_user(broker: &Broker, context: &RequestContext, user: &UncheckedUser) -> Result<()> {
    let of_node = &context.connection;
    let connection = Connection::new(of_node.id, Arc::clone(&of_node.listener), user.address, of_node.local_address);
    connection.set_principal(user.principal.clone());
    let context =
        RequestContext { principal: Some(connection.principal()), connection: Arc::new(connection), ..context.clone() };

    let rights = SubjectRights::of(broker, &context);
    user.operations.iter().try_for_each(|(operation, scope)| rights.check(*operation, scope))
}

/// An upgrade from a release without a registry must not open another registry's schemas to the users of the topics.
fn waits_for_finalising(image: &MetadataImage) -> bool {
    if image.format_version() >= REGISTRY_SINCE || image.topic(SCHEMAS_TOPIC).is_none() {
        return false;
    }

    // Clients may depend on Ottla's registry already. It creates the topic with this key, and the others do not.
    let configs = image.configs(&ConfigResource::topic(SCHEMAS_TOPIC));
    let is_own = configs.is_some_and(|configs| configs.contains_key("unclean.leader.election.enable"));
    !is_own
        || image.acls().iter().any(|acl| acl.resource_type == ResourceType::Topic && *acl.resource == *SCHEMAS_TOPIC)
}

fn on_store(operation: Operation) -> Operation {
    if operation == READ { Operation::Read } else { Operation::Write }
}

fn resource(scope: &str) -> Resource<'_> {
    match subject::split(scope).1 {
        "" => Resource::Cluster,
        name => Resource::Topic(name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).unwrap_or(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::format::FEATURE;
    use crate::cluster::metadata::record::{Record, Replicas};
    use crate::cluster::{Delta, PartitionState};

    #[test]
    fn another_registrys_topic_stays_closed_until_the_upgrade_is_finalised() {
        let mut image = MetadataImage::default();
        let mut waits_after = |record| {
            apply(&mut image, &[record], &mut Delta::default()).unwrap();
            waits_for_finalising(&image)
        };
        let level = |level| Record::FeatureLevelChanged { name: FEATURE.into(), level };
        let replicas = || Replicas::from_iter([1]);
        let partitions = vec![PartitionState::new(replicas(), replicas()).unwrap()];

        assert!(!waits_after(level(5)));
        assert!(waits_after(Record::TopicCreated { id: uuid::Uuid::max(), name: SCHEMAS_TOPIC.into(), partitions }));
        assert!(!waits_after(level(6)));
    }
}
