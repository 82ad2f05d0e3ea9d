//! What the disk budget needs of its broker. The simulated cluster has these parts too, but no sockets and no groups.

use arc_swap::ArcSwap;
use std::sync::Arc;
use tracing::debug;

use crate::api::Broker;
use crate::api::nodes::calls::make_room::MakeRoom;
use crate::cluster::Cluster;
use crate::config::BrokerConfig;
use crate::metrics::Registry;
use crate::peers::brokers::Brokers;
use crate::replica::ReplicaManager;
use crate::store::BoxFuture;
use crate::types::BrokerId;

pub struct Host {
    pub id: BrokerId,
    pub cluster: Arc<Cluster>,
    pub replicas: Arc<ReplicaManager>,
    pub metrics: Arc<Registry>,
    pub config: Arc<ArcSwap<BrokerConfig>>,
    pub ask_leader: Box<dyn Fn(BrokerId, MakeRoom) -> BoxFuture<()> + Send + Sync>,
}

impl Host {
    pub fn of(broker: &Broker) -> Self {
        let brokers = Arc::new(Brokers::new(&broker.quorum_leader, broker.id, &broker.config().listeners.inter_broker));
        let ask_leader = move |leader: BrokerId, wanted: MakeRoom| -> BoxFuture<()> {
            let brokers = Arc::clone(&brokers);
            Box::pin(async move {
                match brokers.call(leader, &wanted).await {
                    Ok(()) => debug!(leader, "asked a leader to make room"),
                    Err(error) => debug!(leader, %error, "cannot ask a leader to make room"),
                }
            })
        };

        Self {
            id: broker.id,
            cluster: Arc::clone(&broker.cluster),
            replicas: Arc::clone(&broker.replicas),
            metrics: Arc::clone(&broker.metrics),
            config: broker.shared_config(),
            ask_leader: Box::new(ask_leader),
        }
    }

    pub fn config(&self) -> Arc<BrokerConfig> {
        self.config.load_full()
    }
}
