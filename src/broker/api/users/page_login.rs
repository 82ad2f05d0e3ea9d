//! Logins with a name and a password over HTTP.
//!
//! With SCRAM, it is the client that does the work that makes passwords hard to guess. Here the broker does it. So it does so
//! for one login at a time, and strangers get only a part of one processor.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

use super::sasl::KnownUsers;
use crate::api::Broker;
use crate::security::principal::Principal;
use crate::security::sasl;
use crate::types::log_limit::LogLimit;

/// After a failed login, the next one waits for so many times the work.
const REST: u32 = 3;

static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// Gives one login after the other its turn.
#[derive(Clone)]
pub struct PageLogins(Arc<Semaphore>);

impl Default for PageLogins {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl PageLogins {
    /// Who has this name and password on this broker's listeners. `None` comes after a pause, so that guessing takes
    /// time.
    pub async fn check(self, broker: Arc<Broker>, host: IpAddr, user: String, password: String) -> Option<Principal> {
        let delay = broker.logins.values().map(|rules| rules.failure_delay).max().unwrap_or_default();
        let turn = self.0.acquire_owned().await;
        // In a task of its own: a client that leaves must not give its turn to the next one before the work is done.
        let work = tokio::spawn(async move {
            let began = Instant::now();
            let checked = tokio::task::spawn_blocking(move || check(&broker, host, &user, &password)).await;
            let checked = checked.ok().flatten();
            if checked.is_none() {
                tokio::time::sleep(began.elapsed().min(Duration::from_secs(1)) * REST).await;
            }
            drop(turn);
            checked
        });
        let checked = work.await.ok().flatten();
        if checked.is_none() {
            tokio::time::sleep(delay).await;
        }
        checked
    }
}

fn check(broker: &Broker, host: IpAddr, user: &str, password: &str) -> Option<Principal> {
    let config = broker.config();
    // Nodes log in to the listeners for controllers. People do that only where there are no others.
    let listeners = match config.is_broker() {
        true => &config.listeners.broker,
        false => &config.listeners.controller,
    };
    let rules: Vec<_> = listeners.iter().filter_map(|listener| broker.logins.get(&*listener.name)).collect();
    let sasl: Vec<_> = rules.iter().map(|rules| &*rules.sasl).collect();
    if let Err(reason) = sasl::check_password(&sasl, user, password, &KnownUsers(broker)) {
        if let Some(suppressed) = LOG_LIMIT.pass(&(host, &reason)) {
            tracing::warn!(client = %host, reason, suppressed, "login over HTTP refused");
        }
        return None;
    }
    Some(Principal::user(user))
}
