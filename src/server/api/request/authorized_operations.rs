//! The bit fields of KIP-430: what a caller may do with a resource.

use super::access::{Access, Resource};
use crate::security::acl::Operation;

/// The default in Kafka's schema: the client did not ask.
pub const NOT_ASKED: i32 = i32::MIN;

const OF_TOPICS: &[Operation] = &[
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Describe,
    Operation::Delete,
    Operation::Alter,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];
const OF_GROUPS: &[Operation] =
    &[Operation::Read, Operation::Describe, Operation::Delete, Operation::DescribeConfigs, Operation::AlterConfigs];
const OF_THE_CLUSTER: &[Operation] = &[
    Operation::Create,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
    Operation::Alter,
    Operation::Describe,
];

fn among(operations: &[Operation], access: &Access<'_>, resource: Resource<'_>) -> i32 {
    let allowed = operations.iter().filter(|operation| access.shows(**operation, resource));
    allowed.fold(0, |bits, operation| bits | 1 << operation.code())
}

pub fn topic(access: &Access<'_>, name: &str) -> i32 {
    among(OF_TOPICS, access, Resource::Topic(name))
}

pub fn group(access: &Access<'_>, id: &str) -> i32 {
    among(OF_GROUPS, access, Resource::Group(id))
}

/// Nothing for a caller that may not describe the cluster.
pub fn cluster(access: &Access<'_>) -> i32 {
    match access.allows(Operation::Describe, Resource::Cluster) {
        true => among(OF_THE_CLUSTER, access, Resource::Cluster),
        false => 0,
    }
}
