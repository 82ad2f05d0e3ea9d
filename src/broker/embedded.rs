//! A broker inside a program's own tests, with its own folder and a free port. Both are gone when the test ends.
//!
//! ```no_run
//! # async fn test() -> Result<(), ottla::NodeError> {
//! let broker = ottla::EmbeddedBroker::start().await?;
//! // Any Kafka client: bootstrap.servers = broker.bootstrap()
//! # broker.stop().await;
//! # Ok(())
//! # }
//! ```

use std::io;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

use crate::api::dispatch::Dispatcher;
use crate::config::{BrokerConfig, Origin, Settings};
use crate::node::{Node, NodeError};

/// The same broker that `ottla serve` starts. If it is dropped without [`EmbeddedBroker::stop`], it ends as if it was
/// killed, and its threads run a little longer. They can abort a program that returns from `main` at that moment, so
/// call `stop` first.
pub struct EmbeddedBroker {
    node: Node,
    bootstrap: String,
    folder: TempDir,
}

impl EmbeddedBroker {
    /// Starts a broker with Ottla's defaults on a free port of the loopback address.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start() -> Result<Self, NodeError> {
        Self::start_with(&[]).await
    }

    /// As [`Self::start`], with configuration such as `[("num.partitions", "3")]`.
    ///
    /// # Errors
    /// As [`Node::start`], and when a value is invalid.
    pub async fn start_with(overrides: &[(&str, &str)]) -> Result<Self, NodeError> {
        let folder = tempfile::Builder::new()
            .prefix("ottla-")
            .tempdir()
            .map_err(|source| NodeError::Io { what: "creating the broker's folder", source })?;
        let mut settings = Settings::default();
        let defaults = [
            ("log.dirs", folder.path().to_str().unwrap_or_default()),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
            ("metrics.address", ""),
            ("group.initial.rebalance.delay.ms", "0"),
        ];
        for (name, value) in defaults.iter().chain(overrides) {
            settings.set(*name, *value, Origin::Ottla);
        }
        let config = Arc::new(BrokerConfig::new(settings)?);
        let first = config.listeners.broker.first().map(|listener| listener.name.clone()).unwrap_or_default();
        let node = Node::start(config).await?;
        let address = node.addresses().get(first.as_str()).copied().ok_or_else(|| NodeError::Io {
            what: "finding the broker's address",
            source: io::Error::from(io::ErrorKind::AddrNotAvailable),
        })?;
        Ok(Self { node, bootstrap: address.to_string(), folder })
    }

    /// `bootstrap.servers` for a client.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// The broker's data folder. It is deleted when the broker is dropped.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Handles this broker's requests without a socket, for `benches/hot_paths`.
    #[doc(hidden)]
    pub fn dispatcher(&self) -> Dispatcher {
        self.node.dispatcher()
    }

    /// Stops the broker and deletes its folder.
    pub async fn stop(self) {
        self.node.stop().await;
    }
}
