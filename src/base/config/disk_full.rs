//! `ottla.disk.full.policy`: whether a full disk refuses new records or deletes old ones.

use super::key::Value;
use super::{BrokerConfig, TopicConfig};

/// The name is the same for brokers and topics.
pub const POLICY: &str = "ottla.disk.full.policy";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFullPolicy {
    Refuse,
    Delete,
}

impl DiskFullPolicy {
    /// What is set for the topic, or else for the broker.
    pub fn configured(topic: &TopicConfig) -> Option<Self> {
        match topic.value(POLICY)? {
            Value::Text(text) if text == "delete" => Some(Self::Delete),
            Value::Text(_) => Some(Self::Refuse),
            _ => None,
        }
    }

    /// Versions before 0.3.0 always deleted. Who has created a cluster with them, or has set a budget, may rely on that.
    pub fn in_force(topic: &TopicConfig, broker: &BrokerConfig, cluster_refuses_by_default: bool) -> Self {
        let has_budget = broker.disk_budget_bytes >= 0;
        let default = if cluster_refuses_by_default && !has_budget { Self::Refuse } else { Self::Delete };
        Self::configured(topic).unwrap_or(default)
    }
}
