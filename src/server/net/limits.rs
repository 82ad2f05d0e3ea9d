//! Limits the number of connections and the rate of new ones: in total, for each listener, and for each client address.
//!
//! The limits can change at any time (`max.connections` and related keys are dynamic). Existing connections stay open.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::settings::{AddressRates, ConnectionQuotas, ListenerQuotas};
use crate::types::rate::{Expiring, RateQuota, UNLIMITED};

#[derive(Debug)]
pub struct ConnectionLimits {
    state: Mutex<State>,
    /// Notified when a connection has closed or a limit has changed.
    freed: Notify,
}

#[derive(Debug)]
struct State {
    quotas: ConnectionQuotas,
    total: usize,
    rate: RateQuota,
    listeners: HashMap<Arc<str>, OfListener>,
    /// The listeners whose next connection waits.
    blocked: HashMap<Arc<str>, (Instant, BlockedBy)>,
    per_ip: HashMap<IpAddr, usize>,
    address_rates: AddressRates,
    recent: Expiring<IpAddr, RateQuota>,
}

/// A listener whose next connection waits.
#[derive(Clone, Debug)]
pub struct Blocked {
    pub listener: Arc<str>,
    pub since: Instant,
    pub by: BlockedBy,
}

/// The key that makes it wait, and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockedBy {
    Connections {
        key: String,
        most: usize,
    },
    /// New connections per second.
    Rate {
        key: String,
        most: u32,
    },
}

#[derive(Debug)]
struct OfListener {
    connections: usize,
    rate: RateQuota,
}

/// One connection's share of the total. Dropping this frees it.
#[derive(Debug)]
pub struct ConnectionSlot {
    limits: Arc<ConnectionLimits>,
    listener: Arc<str>,
}

/// The same for an accepted connection, which also counts for its client address.
#[derive(Debug)]
pub struct Admission {
    slot: ConnectionSlot,
    ip: IpAddr,
}

impl ConnectionLimits {
    pub fn new(quotas: ConnectionQuotas) -> Arc<Self> {
        let rate = RateQuota::new(quotas.rate_window);
        let (listeners, blocked, per_ip) = (HashMap::new(), HashMap::new(), HashMap::new());
        let (address_rates, recent) = (AddressRates::default(), Expiring::default());
        let state = State { quotas, total: 0, rate, listeners, blocked, per_ip, address_rates, recent };
        Arc::new(Self { state: Mutex::new(state), freed: Notify::new() })
    }

    /// Replaces the limits.
    pub fn set(&self, quotas: ConnectionQuotas) {
        self.state.lock().quotas = quotas;
        self.freed.notify_waiters();
    }

    /// Replaces the limits for new connections of each address.
    pub fn set_address_rates(&self, rates: AddressRates) {
        self.state.lock().address_rates = rates;
    }

    /// Counts a new connection of this address. If there are too many, returns how long the address must wait.
    pub fn too_early(&self, listener: &Arc<str>, ip: IpAddr) -> Option<Duration> {
        let now = Instant::now();
        let mut state = self.state.lock();
        let limit = state.address_rates.own.get(&ip).copied().unwrap_or(state.address_rates.others);
        if limit == UNLIMITED {
            return None;
        }
        let window = state.quotas.rate_window;
        let rate = state.recent.get(ip, now, || RateQuota::new(window))?;
        let wait = rate.record(limit, now);
        if wait.is_zero() {
            return None;
        }
        // It is not accepted, so it does not count: neither for the address, nor for the others.
        rate.add(-1.0, now);
        state.of_listener(listener).rate.add(-1.0, now);
        if !state.is_protected(listener) {
            state.rate.add(-1.0, now);
        }
        Some(wait)
    }

    /// Waits until the listener may accept one more connection and the rate of new connections is within its limit. As
    /// in Kafka, a connection waits for the rate no longer than one measurement window.
    pub async fn slot(self: &Arc<Self>, listener: &Arc<str>) -> ConnectionSlot {
        let recorded = self.state.lock().record(listener, Instant::now());
        let waiting = Waiting { limits: self, listener };
        if let Some((wait, by)) = recorded {
            waiting.on(by);
            tokio::time::sleep(wait).await;
        }
        loop {
            let mut freed = std::pin::pin!(self.freed.notified());
            // Before the check, so that no notification is missed.
            freed.as_mut().enable();
            let taken = self.state.lock().take_slot(listener);
            match taken {
                Ok(()) => return ConnectionSlot { limits: Arc::clone(self), listener: Arc::clone(listener) },
                Err(by) => waiting.on(by),
            }
            freed.await;
        }
    }

    /// The listeners whose next connection waits now.
    pub fn blocked(&self) -> Vec<Blocked> {
        let state = self.state.lock();
        let all = state.blocked.iter();
        all.map(|(listener, (since, by))| Blocked { listener: Arc::clone(listener), since: *since, by: by.clone() })
            .collect()
    }

    /// Whether the address may have no connection at all. People keep clients out that way.
    pub fn bars(&self, ip: IpAddr) -> bool {
        self.state.lock().max_of(ip) == 0
    }

    /// Returns the limit as an error if the address already has its maximum number of connections.
    pub fn admit(&self, slot: ConnectionSlot, ip: IpAddr) -> Result<Admission, usize> {
        let mut state = self.state.lock();
        let max = state.max_of(ip);
        let count = state.per_ip.get(&ip).copied().unwrap_or(0);
        if count >= max {
            // Dropping `slot` needs the lock.
            drop(state);
            return Err(max);
        }
        state.per_ip.insert(ip, count + 1);
        Ok(Admission { slot, ip })
    }
}

impl State {
    fn max_of(&self, ip: IpAddr) -> usize {
        self.quotas.max_per_ip_overrides.get(&ip).copied().unwrap_or(self.quotas.max_per_ip)
    }

    /// Clients cannot block the inter-broker listener (KIP-402).
    fn is_protected(&self, listener: &str) -> bool {
        self.quotas.protected.as_deref() == Some(listener)
    }

    fn of_listener(&mut self, listener: &Arc<str>) -> &mut OfListener {
        let window = self.quotas.rate_window;
        let new = || OfListener { connections: 0, rate: RateQuota::new(window) };
        self.listeners.entry(Arc::clone(listener)).or_insert_with(new)
    }

    fn quotas_of(&self, listener: &str) -> ListenerQuotas {
        self.quotas.listeners.get(listener).copied().unwrap_or(ListenerQuotas::NONE)
    }

    /// Counts a new connection. Returns how long it must wait for the rate (KIP-612), and which limit is the reason.
    fn record(&mut self, listener: &Arc<str>, now: Instant) -> Option<(Duration, BlockedBy)> {
        const KEY: &str = "max.connection.creation.rate";
        let (all, own) = (self.quotas.creation_rate, self.quotas_of(listener).creation_rate);
        let of_all = if self.is_protected(listener) { Duration::ZERO } else { self.rate.record(all, now) };
        let of_own = self.of_listener(listener).rate.record(own, now);
        let (wait, key, most) =
            if of_own > of_all { (of_own, key_of(listener, KEY), own) } else { (of_all, KEY.to_owned(), all) };
        (!wait.is_zero()).then_some((wait, BlockedBy::Rate { key, most }))
    }

    fn take_slot(&mut self, listener: &Arc<str>) -> Result<(), BlockedBy> {
        const KEY: &str = "max.connections";
        let (max, own) = (self.quotas.max_connections, self.quotas_of(listener).max_connections);
        if !self.is_protected(listener) && self.total >= max {
            return Err(BlockedBy::Connections { key: KEY.to_owned(), most: max });
        }
        if self.of_listener(listener).connections >= own {
            return Err(BlockedBy::Connections { key: key_of(listener, KEY), most: own });
        }
        self.total += 1;
        self.of_listener(listener).connections += 1;
        Ok(())
    }
}

/// The name of a key for one listener.
fn key_of(listener: &str, key: &str) -> String {
    format!("listener.name.{}.{key}", listener.to_lowercase())
}

/// A connection that waits, until this is dropped.
struct Waiting<'a> {
    limits: &'a ConnectionLimits,
    listener: &'a Arc<str>,
}

impl Waiting<'_> {
    fn on(&self, by: BlockedBy) {
        let mut state = self.limits.state.lock();
        let since = state.blocked.get(self.listener).map_or_else(Instant::now, |(since, _)| *since);
        state.blocked.insert(Arc::clone(self.listener), (since, by));
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.limits.state.lock().blocked.remove(self.listener);
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut state = self.limits.state.lock();
        state.total = state.total.saturating_sub(1);
        let of_listener = state.of_listener(&self.listener);
        of_listener.connections = of_listener.connections.saturating_sub(1);
        drop(state);
        self.limits.freed.notify_waiters();
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let mut state = self.slot.limits.state.lock();
        match state.per_ip.get_mut(&self.ip) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                state.per_ip.remove(&self.ip);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;
    use crate::config::broker::BrokerConfig;
    use std::net::Ipv4Addr;
    use tokio::time::timeout;

    fn quotas() -> ConnectionQuotas {
        ConnectionQuotas::of(&BrokerConfig::new(Settings::default()).unwrap())
    }

    fn name(listener: &str) -> Arc<str> {
        Arc::from(listener)
    }

    /// Returns a slot if a new connection gets one at once.
    async fn has_slot(limits: &Arc<ConnectionLimits>, listener: &str) -> Option<ConnectionSlot> {
        timeout(Duration::from_millis(1), limits.slot(&name(listener))).await.ok()
    }

    #[tokio::test]
    async fn addresses_are_counted_apart() {
        let (a, b) = (IpAddr::from(Ipv4Addr::new(10, 0, 0, 1)), IpAddr::from(Ipv4Addr::new(10, 0, 0, 2)));
        let overrides = HashMap::from([(b, 2)]);
        let limits =
            ConnectionLimits::new(ConnectionQuotas { max_per_ip: 1, max_per_ip_overrides: overrides, ..quotas() });
        let slot = async || limits.slot(&name("A")).await;
        let first = limits.admit(slot().await, a).unwrap();
        assert_eq!(limits.admit(slot().await, a).unwrap_err(), 1);
        let _others = [limits.admit(slot().await, b).unwrap(), limits.admit(slot().await, b).unwrap()];
        assert_eq!(limits.admit(slot().await, b).unwrap_err(), 2);
        drop(first);
        assert!(limits.admit(slot().await, a).is_ok());
        let state = limits.state.lock();
        assert_eq!((state.per_ip.len(), state.total), (1, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_listener_has_a_limit_of_its_own_and_the_brokers_own_is_always_open() {
        let of_a = ListenerQuotas { max_connections: 1, ..ListenerQuotas::NONE };
        let limits = ConnectionLimits::new(ConnectionQuotas {
            max_connections: 2,
            listeners: HashMap::from([("A".to_owned(), of_a)]),
            protected: Some("INTERNAL".to_owned()),
            ..quotas()
        });
        let _a = has_slot(&limits, "A").await.unwrap();
        assert!(has_slot(&limits, "A").await.is_none(), "its listener's limit");
        let own = limits.state.lock().take_slot(&name("A")).unwrap_err();
        assert_eq!(own, BlockedBy::Connections { key: "listener.name.a.max.connections".into(), most: 1 });
        let _b = has_slot(&limits, "B").await.unwrap();
        assert!(has_slot(&limits, "B").await.is_none(), "the limit of all");
        let all = limits.state.lock().take_slot(&name("B")).unwrap_err();
        assert_eq!(all, BlockedBy::Connections { key: "max.connections".into(), most: 2 });
        assert!(has_slot(&limits, "INTERNAL").await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_connections_continue_when_others_close_or_the_limit_rises() {
        let limits = ConnectionLimits::new(ConnectionQuotas { max_connections: 1, ..quotas() });
        let first = has_slot(&limits, "A").await.unwrap();
        let waiting = tokio::spawn({
            let limits = Arc::clone(&limits);
            async move { limits.slot(&name("A")).await }
        });
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(!waiting.is_finished());
        let blocked = limits.blocked();
        assert!(blocked.len() == 1 && &*blocked[0].listener == "A" && blocked[0].since.elapsed().as_secs() == 1);
        drop(first);
        let _second = waiting.await.unwrap();
        assert!(limits.blocked().is_empty());
        assert!(has_slot(&limits, "A").await.is_none());
        limits.set(ConnectionQuotas { max_connections: 2, ..quotas() });
        assert!(has_slot(&limits, "A").await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn new_connections_come_at_the_rate_that_is_allowed() {
        let limits = ConnectionLimits::new(ConnectionQuotas { creation_rate: 5, ..quotas() });
        let began = Instant::now();
        for _ in 0..200 {
            drop(limits.slot(&name("A")).await);
        }
        let took = began.elapsed().as_secs_f64();
        // The rate is measured over ten seconds, with at most five connections in each.
        assert!((29.0..45.0).contains(&took), "200 connections took {took} s");
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_has_its_own_rate() {
        let limits = ConnectionLimits::new(quotas());
        let address = |last| IpAddr::from(Ipv4Addr::new(10, 0, 0, last));
        let too_early = |last| limits.too_early(&name("A"), address(last)).is_some();
        assert!((0..1000).all(|_| !too_early(1)));
        limits.set_address_rates(AddressRates::of([(None, 5.0), (Some("10.0.0.2"), 1.0)].into_iter()));
        let accepted = |last| (0..100).filter(|_| !too_early(last)).count();
        assert_eq!((accepted(1), accepted(2), accepted(3)), (50, 10, 50), "ten seconds' worth may come at once");
        tokio::time::advance(Duration::from_secs(11)).await;
        assert_eq!(accepted(2), 10);
        limits.set_address_rates(AddressRates::default());
        assert_eq!(accepted(2), 100);
    }
}
