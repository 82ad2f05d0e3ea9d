//! A node and a broker for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

use super::metadata::record::BrokerState;
use super::quorum::raft::network::NoTransport;
use super::quorum::storage::QuorumStorage;
use super::{ClusterMetrics, ClusterOptions, ElectionConfig, Founding, QuorumTiming};
use crate::types::{BrokerId, SystemClock};

pub fn options(node_id: BrokerId, store: Arc<dyn QuorumStorage>) -> ClusterOptions {
    ClusterOptions {
        node_id,
        directory_id: Uuid::from_u128(1),
        incarnation_id: Uuid::new_v4(),
        cluster_id: "test-cluster".into(),
        features: BTreeMap::from([("metadata.version".into(), 29)]),
        users: Vec::new(),
        inheritance: None,
        voters: BTreeMap::from([(node_id, "here:1".to_owned())]),
        address: String::new(),
        founding: Founding::default(),
        restores_without: BTreeSet::new(),
        transport: Arc::new(NoTransport),
        store: Some(store),
        may_be_snapshot: false,
        clock: Arc::new(SystemClock),
        timing: QuorumTiming::default(),
        elections: ElectionConfig::default(),
        metrics: ClusterMetrics::default(),
    }
}

pub fn broker(id: BrokerId) -> BrokerState {
    BrokerState {
        id,
        epoch: 0,
        incarnation_id: Uuid::new_v4(),
        endpoints: Vec::new(),
        rack: None,
        features: BTreeMap::from([("metadata.version".into(), (7, 29))]),
        fenced: true,
        in_controlled_shutdown: false,
        log_dirs: Vec::new(),
    }
}
