//! The node's HTTP ports: when they start and stop, and what happens if another process has one.

use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tracing::{info, warn};

use super::{NodeError, Tasks};
use crate::api::Broker;
use crate::config::ConsoleMode;
use crate::config::listener::BindAddress;
use crate::console::Console;
use crate::net::http::HttpService;
use crate::security::tls::ServerTls;
use crate::status::Status;
use crate::web::client_ports::ClientPorts;
use crate::web::server::{self, Server};
use crate::web::{self, guard};

/// How long to wait before trying again to listen on a port that another process has.
const PORT_PAUSE: Duration = Duration::from_secs(2);

/// Starts the server, unless `metrics.address` is empty. Called early, so that `/ready` can say what a long start waits for.
pub(super) async fn start(status: &Arc<Status>, tls: Option<Arc<ServerTls>>) -> Result<Option<Server>, NodeError> {
    let config = &status.config;
    let Some(address) = config.metrics_address() else { return Ok(None) };
    let failed = |source| NodeError::Io { what: "starting the HTTP server", source };
    let is_default = config.origin("metrics.address").is_none();
    let bound = listen(&address, is_default).await?.map(TcpListener::into_std).transpose().map_err(failed)?;
    guard::log_open_pages(config);
    let listener = async move {
        match bound {
            Some(bound) => TcpListener::from_std(bound),
            None => Ok(free_port(&address).await),
        }
    };
    Server::start(listener, web::monitoring(Arc::clone(status)), tls).map(Some).map_err(failed)
}

/// Opens the registry's own port, if it has one. Returns what serves HTTP on the listeners, unless all of that is off.
pub(super) async fn for_clients(
    status: &Arc<Status>,
    broker: &Arc<Broker>,
    tls: Option<Arc<ServerTls>>,
    tasks: &mut Tasks,
) -> Result<Option<Arc<dyn HttpService>>, NodeError> {
    let config = &status.config;
    if !config.is_broker() || (!config.registry_enable && config.console() == ConsoleMode::Off) {
        return Ok(None);
    }
    let console = Console::new(status, broker);
    if let Some(console) = &console {
        tasks.spawn_report(Arc::clone(console).record_history());
    }
    let ports = ClientPorts::new(Arc::clone(status), console);
    if let Some(address) = config.registry_address() {
        match server::bind(&address).await {
            Ok(listener) => tasks.spawn(Arc::clone(&ports).serve_registry(listener, tls)),
            // It does not wait for the port, or it would take it from a program that only restarts.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => warn!(
                port = address.port,
                "another process has the port of ottla.registry.address, so the schema registry answers only on Kafka's ports"
            ),
            Err(error) => return Err(NodeError::RegistryAddress(error)),
        }
    }
    Ok(Some(ports))
}

/// Says where a browser finds the console.
pub(super) fn log_address(broker: &Broker) {
    let config = broker.config();
    let what = match (config.console(), config.registry_enable) {
        (ConsoleMode::Off, false) => return,
        (ConsoleMode::Off, true) => "schema registry",
        (_, false) => "console",
        (_, true) => "console and schema registry",
    };
    for listener in &config.listeners.broker {
        let Some(bound) = broker.bound.get(&*listener.name) else { continue };
        let advertised = listener.advertised.as_ref();
        let host = advertised.map(|address| &address.host).or(listener.bind.host.as_ref()).map(String::as_str);
        let host = host.filter(|host| !["", "0.0.0.0", "::"].contains(host)).unwrap_or("localhost");
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let port = advertised.map(|address| address.port).filter(|port| *port != 0).unwrap_or(bound.port());
        let scheme = if listener.protocol.is_encrypted() { "https" } else { "http" };
        info!("{what}: {scheme}://{host}:{port}");
    }
}

/// Returns `None` if another process has the default port. Apache Kafka has no such port, and its files for several brokers on
/// one machine name none, so these brokers must start.
pub(super) async fn listen(address: &BindAddress, is_default: bool) -> Result<Option<TcpListener>, NodeError> {
    let source = match server::bind(address).await {
        Ok(listener) => return Ok(Some(listener)),
        Err(error) => error,
    };
    let port = address.port;
    let is_taken = source.kind() == io::ErrorKind::AddrInUse;
    if is_taken && is_default {
        warn!(
            port,
            "HTTP (/metrics, /ready) is off until another process gives up this port; to have it now, set metrics.address to a free port"
        );
        return Ok(None);
    }
    let address = format!("{}:{port}", address.host.as_deref().unwrap_or(""));
    Err(if is_taken { NodeError::MetricsPort { port, address } } else { NodeError::MetricsAddress { address, source } })
}

/// Listens on the address as soon as no other process does.
async fn free_port(address: &BindAddress) -> TcpListener {
    loop {
        tokio::time::sleep(PORT_PAUSE).await;
        if let Ok(listener) = server::bind(address).await {
            info!(port = address.port, "HTTP is on: the port is free now");
            return listener;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_broker_waits_for_the_default_port_but_not_for_a_chosen_one() {
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = other.local_addr().unwrap().port();
        let address = BindAddress { host: Some("127.0.0.1".into()), port };
        assert!(matches!(listen(&address, false).await, Err(NodeError::MetricsPort { .. })));
        assert!(listen(&address, true).await.unwrap().is_none());
        let waiting = tokio::spawn(async move { free_port(&address).await.local_addr().unwrap().port() });
        drop(other);
        assert_eq!(waiting.await.unwrap(), port);
    }
}
