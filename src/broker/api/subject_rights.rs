//! A subject has the ACLs of a topic: `T-key` and `T-value` those of `T`, every other subject those of a topic with its
//! own name. The subject's context does not count. The settings of a whole context belong to the cluster.

use crate::api::local_client::LocalClient;
use crate::api::request::access::Resource;
use crate::registry::error::{RegistryError, Result, code};
use crate::registry::subject;
use crate::security::acl::Operation;
use crate::types::topic_name::SCHEMAS_TOPIC;

/// Read, Write and Delete include it. So producers and consumers need no further ACL to get their schemas.
pub const READ: Operation = Operation::Describe;

/// For lists: it writes nothing to the audit log.
pub fn may_read(client: &LocalClient, subject: &str) -> bool {
    client.shows(READ, resource(subject)) || has_store(client, READ)
}

pub fn check(client: &LocalClient, operation: Operation, scope: &str) -> Result<()> {
    let resource = resource(scope);
    // Every client needs the settings that its subjects inherit.
    if operation == READ && resource == Resource::Cluster {
        return Ok(());
    }
    // The audit log gets the decision that counts.
    let is_allowed = match !client.shows(operation, resource) && has_store(client, operation) {
        true => client.allows(on_store(operation), Resource::Topic(SCHEMAS_TOPIC)),
        false => client.allows(operation, resource),
    };
    if is_allowed {
        return Ok(());
    }
    let what =
        if let Resource::Topic(name) = resource { format!("the topic '{name}'") } else { "the cluster".to_owned() };
    Err(RegistryError::new(code::FORBIDDEN, format!("You need an ACL that allows {operation:?} on {what}")))
}

/// Who reads or writes `_schemas` could do the same with a Kafka client.
fn has_store(client: &LocalClient, operation: Operation) -> bool {
    client.shows(on_store(operation), Resource::Topic(SCHEMAS_TOPIC))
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
