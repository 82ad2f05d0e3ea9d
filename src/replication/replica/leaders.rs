//! The way from a follower to the leaders. Simulations have another way than the network.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse, FetchRequest, FetchResponse};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::client::{ClientError, Connection};
use crate::cluster::Cluster;
use crate::peers::brokers::Brokers;
use crate::security::dial::Dialer;
use crate::types::BrokerId;

/// The newest version of Fetch that followers know. From version 13 on, topics have ids.
const FETCH_VERSION: i16 = 17;

pub type LeaderFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, LeaderError>> + Send + 'a>>;

pub trait Leaders: Send + Sync + 'static {
    fn connect(&self, leader: BrokerId) -> LeaderFuture<'_, Box<dyn LeaderConnection>>;

    /// Sends the request that carries one of Ottla's own calls.
    fn call(&self, leader: BrokerId, request: DescribeClusterRequest) -> LeaderFuture<'_, DescribeClusterResponse>;
}

/// Dropping it ends the connection.
pub trait LeaderConnection: Send + Sync {
    fn fetch<'a>(&'a self, request: &'a FetchRequest) -> LeaderFuture<'a, FetchResponse>;
}

#[derive(Debug, thiserror::Error)]
pub enum LeaderError {
    #[error("the leader is not registered")]
    Unregistered,
    #[error("the leader has no listener {0} (inter.broker.listener.name must be the same on all brokers)")]
    NoListener(Arc<str>),
    #[error("cannot connect to {address}: {what}")]
    Unreachable { address: String, what: String },
    #[error("the leader refuses to answer: {0}")]
    Refused(ResponseError),
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// Reaches leaders by the addresses that they have registered.
#[derive(Clone)]
pub struct RegisteredLeaders {
    pub cluster: Arc<Cluster>,
    pub brokers: Arc<Brokers>,
    /// `inter.broker.listener.name`
    pub listener: Arc<str>,
    pub dialer: Arc<Dialer>,
    /// `replica.socket.timeout.ms`
    pub socket_timeout: Duration,
    /// How long a leader may hold a Fetch (`replica.fetch.wait.max.ms`).
    pub fetch_wait_max: Duration,
}

impl RegisteredLeaders {
    async fn open(&self, leader: BrokerId) -> Result<Connection, LeaderError> {
        let image = self.cluster.image();
        let broker = image.broker(leader).ok_or(LeaderError::Unregistered)?;
        let endpoint = broker.endpoints.iter().find(|endpoint| *endpoint.name == *self.listener);
        let endpoint = endpoint.ok_or_else(|| LeaderError::NoListener(Arc::clone(&self.listener)))?;
        let address = format!("{}:{}", endpoint.host, endpoint.port);
        let unreachable = |what: String| LeaderError::Unreachable { address: address.clone(), what };
        let connecting = self.dialer.connect(&endpoint.host, endpoint.port);
        let stream = match timeout(self.socket_timeout, connecting).await {
            Ok(stream) => stream.map_err(|error| unreachable(error.to_string()))?,
            Err(_) => return Err(unreachable("no connection in time".to_owned())),
        };
        let client_id = format!("broker-{}-fetcher", self.cluster.node_id());
        let request_timeout = self.socket_timeout + self.fetch_wait_max;
        Ok(Connection::open(stream, address, &client_id, request_timeout).await?)
    }
}

impl Leaders for RegisteredLeaders {
    fn connect(&self, leader: BrokerId) -> LeaderFuture<'_, Box<dyn LeaderConnection>> {
        Box::pin(async move {
            let connection = Mutex::new(self.open(leader).await?);
            Ok(Box::new(Registered { leaders: self.clone(), leader, connection }) as Box<dyn LeaderConnection>)
        })
    }

    fn call(&self, leader: BrokerId, request: DescribeClusterRequest) -> LeaderFuture<'_, DescribeClusterResponse> {
        Box::pin(async move { Ok(self.brokers.send_alone(leader, &request).await?) })
    }
}

struct Registered {
    leaders: RegisteredLeaders,
    leader: BrokerId,
    /// Replaced before its login ends. The fetch session goes on.
    connection: Mutex<Connection>,
}

impl LeaderConnection for Registered {
    fn fetch<'a>(&'a self, request: &'a FetchRequest) -> LeaderFuture<'a, FetchResponse> {
        Box::pin(async move {
            let mut connection = self.connection.lock().await;
            if connection.login_ends_soon() {
                *connection = self.leaders.open(self.leader).await?;
            }
            let version = connection.version_of::<FetchRequest>(FETCH_VERSION)?;
            Ok(connection.send(request, version).await?)
        })
    }
}
