//! Connections that come when clients have all the descriptors that they may have ([`crate::types::open_files`]).
//!
//! Other brokers often use the same listener as clients, and must still get in. So a few connections are accepted on
//! trial. Their first request shows whose they are. Anybody can claim to be a node, but gains only one of these places.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::Context;
use std::time::Duration;
use tokio::time::{Sleep, sleep};

use super::telemetry::ListenerMetrics;
use crate::api::request::context::Connection;
use crate::types::log_limit::LogLimit;
use crate::types::open_files;

/// Enough for a node to log in and send a request.
const TRIAL_TIME: Duration = Duration::from_secs(3);

static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// A connection that may stay only if it is another node's.
pub struct Trial(Option<Pin<Box<Sleep>>>);

impl Trial {
    pub const NONE: Self = Self(None);

    pub fn begin() -> Self {
        Self(Some(Box::pin(sleep(TRIAL_TIME))))
    }

    /// Whether the connection must end. Ask after each of its steps.
    pub fn has_failed(&mut self, connection: &Connection, cx: &mut Context<'_>) -> bool {
        let Some(time) = &mut self.0 else { return false };
        let client_id = connection.activity.client_id();
        if is_of_node(&client_id) {
            self.0 = None;
            return false;
        }
        // A node logs in without a client id.
        !client_id.is_empty() || time.as_mut().poll(cx).is_ready()
    }
}

fn is_of_node(client_id: &str) -> bool {
    let rest = client_id.strip_prefix("broker-").or_else(|| client_id.strip_prefix("node-"));
    rest.is_some_and(|rest| rest.strip_suffix("-fetcher").unwrap_or(rest).parse::<u32>().is_ok())
}

/// Counts and logs a refused connection. Returns the reason, for `/why`.
pub fn note_refusal(listener: &str, client: SocketAddr, metrics: &ListenerMetrics) -> String {
    metrics.out_of_files.increment(1);
    let limit = open_files::limit();
    if let Some(suppressed) = LOG_LIMIT.pass(&listener) {
        tracing::warn!(listener, %client, limit, suppressed, "connection refused: the limit of open files is nearly reached, and the rest is for the store and for other nodes; raise the hard limit (ulimit -Hn, LimitNOFILE), or close connections");
    }
    format!("the broker's limit of {limit} open files leaves no room for more connections (ulimit -Hn)")
}
