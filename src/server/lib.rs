//! The way of a request: sockets, the handlers of Kafka's APIs, and what they report. See `ARCHITECTURE.md`.

use ottla_base::{client, config, metrics, protocol, security, types};
use ottla_coordinators::{coordinator, group, share, transaction};
use ottla_registry as registry;
use ottla_replication::{archive, bucket, cluster, log, peers, replica};
use ottla_schema as schema;
use ottla_store as store;

pub mod api;
pub mod net;
pub mod status;
