//! Kafka's requests between brokers, on the listener `inter.broker.listener.name`.

use futures_util::future::BoxFuture;
use kafka_protocol::protocol::Request;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::leader::LeaderChannel;
use crate::client::calls::{self, Call, CallError};
use crate::client::{ClientError, Connection};
use crate::cluster::Cluster;
use crate::security::dial::Dialer;
use crate::types::BrokerId;

/// How long a connection or an answer may take. Also the longest time that a request waits behind another one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The most connections to one broker that carry a single request each. Further requests wait.
const MOST_SINGLE: usize = 100;

/// One connection to each broker, opened when it is needed, and more for [`Self::send_alone`].
pub struct Brokers {
    pub cluster: Arc<Cluster>,
    pub own_id: BrokerId,
    listener: Arc<str>,
    dialer: Arc<Dialer>,
    connections: Mutex<HashMap<BrokerId, Arc<Connection>>>,
    single: Mutex<HashMap<BrokerId, Arc<Single>>>,
}

/// Connections to one broker that carry a single request each.
struct Single {
    places: Semaphore,
    idle: Mutex<Vec<Connection>>,
}

impl Default for Single {
    fn default() -> Self {
        Self { places: Semaphore::new(MOST_SINGLE), idle: Mutex::default() }
    }
}

impl Brokers {
    pub fn new(channel: &LeaderChannel, own_id: BrokerId, listener: &str) -> Self {
        let (cluster, dialer) = (Arc::clone(&channel.cluster), Arc::clone(&channel.broker_dialer));
        let (connections, single) = (Mutex::default(), Mutex::default());
        Self { cluster, own_id, listener: listener.into(), dialer, connections, single }
    }

    /// # Errors
    /// The broker is not registered, cannot be reached, or does not answer in time. It may have done what was asked.
    pub async fn send<Q: Request>(&self, broker: BrokerId, request: &Q) -> Result<Q::Response, ClientError> {
        let connection = self.connection(broker).await?;
        let version = connection.version_of::<Q>(i16::MAX)?;
        connection.send(request, version).await
    }

    /// As [`Self::send`], but no other request is on the same connection meanwhile. So it does not wait behind a slow one, neither here nor at the other broker, which
    /// could begin it after this one has given up and sent it again.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_alone<Q: Request>(&self, broker: BrokerId, request: &Q) -> Result<Q::Response, ClientError> {
        let single = Arc::clone(self.single.lock().entry(broker).or_default());
        // Nobody closes the semaphore.
        let _place = single.places.acquire().await;
        let endpoint = self.endpoint(broker)?;
        let is_usable = |idle: &Connection| idle.is_open() && idle.address() == endpoint.address;
        let known = {
            let mut idle = single.idle.lock();
            idle.retain(is_usable);
            idle.pop()
        };
        let connection = match known {
            Some(known) => known,
            None => self.open(endpoint).await?,
        };
        let version = connection.version_of::<Q>(i16::MAX)?;
        let answer = connection.send(request, version).await;
        if connection.is_open() {
            single.idle.lock().push(connection);
        }
        answer
    }

    /// Makes one of Ottla's own calls, with [`Self::send_alone`].
    pub async fn call<C: Call>(&self, broker: BrokerId, call: &C) -> Result<C::Answer, CallError> {
        let request = calls::request(call)?;
        calls::answer::<C>(self.send_alone(broker, &request).await?)
    }

    /// # Errors
    /// The broker is not registered, or cannot be reached.
    pub async fn connection(&self, broker: BrokerId) -> Result<Arc<Connection>, ClientError> {
        let endpoint = self.endpoint(broker)?;
        let known = self.connections.lock().get(&broker).cloned();
        if let Some(known) = known.filter(|known| known.is_open() && known.address() == endpoint.address) {
            return Ok(known);
        }
        let connection = Arc::new(self.open(endpoint).await?);
        self.connections.lock().insert(broker, Arc::clone(&connection));
        Ok(connection)
    }

    fn endpoint(&self, broker: BrokerId) -> Result<Endpoint, ClientError> {
        let image = self.cluster.image();
        let endpoints = image.broker(broker).into_iter().flat_map(|registered| &registered.endpoints);
        let endpoint = endpoints.into_iter().find(|endpoint| *endpoint.name == *self.listener);
        let endpoint =
            endpoint.ok_or_else(|| unreachable(broker, &self.listener, "it is not registered".to_owned()))?;
        let (host, port) = (Arc::clone(&endpoint.host), endpoint.port);
        Ok(Endpoint { broker, address: format!("{host}:{port}"), host, port })
    }

    fn open(&self, endpoint: Endpoint) -> BoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(async move {
            let Endpoint { broker, host, port, address } = endpoint;
            let stream = match timeout(REQUEST_TIMEOUT, self.dialer.connect(&host, port)).await {
                Ok(stream) => stream.map_err(|error| unreachable(broker, &address, error.to_string()))?,
                Err(_) => return Err(unreachable(broker, &address, "no connection in time".to_owned())),
            };
            let client_id = format!("broker-{}", self.own_id);
            Connection::open(stream, address, &client_id, REQUEST_TIMEOUT).await
        })
    }
}

/// Where a broker listens for the others.
struct Endpoint {
    broker: BrokerId,
    host: Arc<str>,
    port: u16,
    /// `host:port`
    address: String,
}

fn unreachable(broker: BrokerId, address: &str, why: String) -> ClientError {
    ClientError::Unreachable {
        peer: format!("broker {broker}"),
        address: address.to_owned(),
        why,
        advice: "Check the listener inter.broker.listener.name on both brokers.".to_owned(),
    }
}
