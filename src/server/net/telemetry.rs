//! Counters of one listener. They are looked up once, so that counting costs only an atomic addition.

use metrics::{Counter, Gauge};

use crate::metrics::{Registry, table};

#[derive(Clone)]
pub struct ListenerMetrics {
    pub connections: Gauge,
    pub opened: Counter,
    pub closed: Counter,
    /// How long a limit on connections kept the listener from accepting.
    pub blocked_nanos: Counter,
    pub received_bytes: Counter,
    pub sent_bytes: Counter,
    /// Connections closed because of `max.connections.per.ip`.
    pub over_limit: Counter,
    /// Connections closed because the limit of open files is nearly reached.
    pub out_of_files: Counter,
    /// Connections closed because the client sent something invalid.
    pub bad_bytes: Counter,
    /// Connections closed because the client sent a request or read its reply too slowly while others waited for
    /// memory.
    pub too_slow: Counter,
    /// Connections closed because a handler failed.
    pub failed: Counter,
}

impl ListenerMetrics {
    pub fn new(registry: &Registry, listener: &str) -> Self {
        let of_listener = [("listener", listener)];
        let refused = |reason| registry.counter(&table::CONNECTIONS_REFUSED, &[("reason", reason)]);
        Self {
            connections: registry.gauge(&table::CONNECTION_COUNT, &of_listener),
            opened: registry.counter(&table::CONNECTION_CREATIONS, &of_listener),
            closed: registry.counter(&table::CONNECTION_CLOSES, &of_listener),
            blocked_nanos: registry.counter(&table::ACCEPTOR_BLOCKED, &of_listener),
            received_bytes: registry.counter(&table::INCOMING_BYTES, &of_listener),
            sent_bytes: registry.counter(&table::OUTGOING_BYTES, &of_listener),
            over_limit: refused("max.connections.per.ip"),
            out_of_files: refused("open files"),
            bad_bytes: refused("bad bytes"),
            too_slow: refused("too slow"),
            failed: refused("handler failed"),
        }
    }
}
