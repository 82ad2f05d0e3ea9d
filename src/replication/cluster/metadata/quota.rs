//! Client quotas as the metadata has them (KIP-546, KIP-612): who is limited, and what.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One user, client id or address, or the default for all that have no quota of their own.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EntityName {
    Default,
    Named(Arc<str>),
}

impl EntityName {
    /// As the protocol has it: `None` is the default.
    pub fn from_option(name: Option<&str>) -> Self {
        name.map_or(Self::Default, |name| Self::Named(name.into()))
    }

    pub fn as_option(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

/// Whom a quota is for. Append only: the order of the kinds is part of the stored form.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QuotaEntity {
    User(EntityName),
    ClientId(EntityName),
    UserAndClientId(EntityName, EntityName),
    Ip(EntityName),
}

/// Kafka's names for the types of entities.
pub const USER: &str = "user";
pub const CLIENT_ID: &str = "client-id";
pub const IP: &str = "ip";

impl QuotaEntity {
    /// The types and names in the order of Kafka's answers.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, &EntityName)> {
        let (first, second) = match self {
            Self::User(user) => ((USER, user), None),
            Self::ClientId(client_id) => ((CLIENT_ID, client_id), None),
            Self::UserAndClientId(user, client_id) => ((CLIENT_ID, client_id), Some((USER, user))),
            Self::Ip(ip) => ((IP, ip), None),
        };
        std::iter::once(first).chain(second)
    }
}

/// What is limited. Append only, as above.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QuotaKey {
    /// Bytes per second.
    ProducerByteRate,
    /// Bytes per second.
    ConsumerByteRate,
    /// Percent of one thread's time.
    RequestPercentage,
    /// Partitions created or deleted per second (KIP-599).
    ControllerMutationRate,
    /// Connections per second, for an address.
    ConnectionCreationRate,
}

impl QuotaKey {
    pub const ALL: [Self; 5] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }
}

/// The limit. Two limits are equal if their bits are.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct QuotaValue(pub f64);

impl PartialEq for QuotaValue {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for QuotaValue {}

/// All quotas of one entity; never empty.
pub type Quotas = BTreeMap<QuotaKey, QuotaValue>;
