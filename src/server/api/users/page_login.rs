//! Logins over HTTP: with a name and a password, with a bearer token, or with a session's secret.
//!
//! With SCRAM, it is the client that does the work that makes passwords hard to guess. Here the broker does it. So it does so
//! for one login at a time, and strangers get only a part of one processor. An HTTP client sends its password with each
//! request, so the broker remembers a right one for a while.

use aws_lc_rs::digest::{Context, SHA256};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::sasl::KnownUsers;
use crate::api::Broker;
use crate::security::principal::Principal;
use crate::security::sasl::{self, Mechanism, ScramCredential, ScramHash, ServerSasl, Step};
use crate::types::log_limit::LogLimit;

/// After a failed login, the next one waits for so many times the work.
const REST: u32 = 3;
/// How long right credentials need no new check.
const REMEMBERED_MS: i64 = 60_000;
const SESSION_MS: i64 = 8 * 3_600_000;
/// Of sessions and remembered credentials together. The one that ends first makes room.
const MAX_KNOWN: usize = 10_000;

static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// By what somebody proves who they are.
pub enum Credentials {
    /// For PLAIN or SCRAM.
    Password { user: String, password: String },
    /// For OAUTHBEARER.
    Token(String),
}

#[derive(Clone)]
pub struct PageLogin {
    pub principal: Principal,
    /// What the metadata had for the user. The login ends when that changes.
    scram: [Option<ScramCredential>; 2],
    ends_at_ms: i64,
}

/// In all methods, `listener` is the one whose users may log in. `None` stands for all listeners.
pub struct PageLogins {
    /// Gives one login after the other its turn.
    turn: Arc<Semaphore>,
    /// By a salted hash, so that it has no passwords. Each has the time at which it is forgotten.
    known: Mutex<HashMap<Vec<u8>, (PageLogin, i64)>>,
    salt: Uuid,
}

impl Default for PageLogins {
    fn default() -> Self {
        Self { turn: Arc::new(Semaphore::new(1)), known: Mutex::default(), salt: Uuid::new_v4() }
    }
}

impl PageLogins {
    /// Who has these credentials. `None` comes after a pause, so that guessing takes time.
    pub async fn check(
        &self,
        broker: &Arc<Broker>,
        listener: Option<&str>,
        host: IpAddr,
        credentials: Credentials,
    ) -> Option<PageLogin> {
        let key = match &credentials {
            Credentials::Password { user, password } => self.key(listener, &["password", user, password]),
            Credentials::Token(token) => self.key(listener, &["token", token]),
        };
        if let Some(login) = self.find(broker, &key) {
            return Some(login);
        }
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let (rules, of_task) = (rules(broker, listener), Arc::clone(broker));
        // In a task of its own: a client that leaves must not give its turn to the next one before the work is done.
        let work = tokio::spawn(async move {
            let began = Instant::now();
            let checked = tokio::task::spawn_blocking(move || check(&of_task, &rules, host, &credentials)).await;
            let checked = checked.ok().flatten();
            if checked.is_none() {
                tokio::time::sleep(began.elapsed().min(Duration::from_secs(1)) * REST).await;
            }
            drop(turn);
            checked
        });
        let checked = work.await.ok().flatten();
        match &checked {
            Some(login) => self.keep(key, login.clone(), broker.clock.wall_ms() + REMEMBERED_MS),
            None => {
                let delay = broker.logins.values().map(|rules| rules.failure_delay).max().unwrap_or_default();
                tokio::time::sleep(delay).await;
            }
        }
        checked
    }

    /// Returns the session's secret.
    pub fn begin_session(&self, listener: Option<&str>, login: PageLogin) -> String {
        let secret = format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
        self.keep(self.key(listener, &["session", &secret]), login, i64::MAX);
        secret
    }

    pub fn session(&self, broker: &Broker, listener: Option<&str>, secret: &str) -> Option<PageLogin> {
        self.find(broker, &self.key(listener, &["session", secret]))
    }

    pub fn end_session(&self, listener: Option<&str>, secret: &str) {
        self.known.lock().remove(&self.key(listener, &["session", secret]));
    }

    fn key(&self, listener: Option<&str>, parts: &[&str]) -> Vec<u8> {
        let mut hash = Context::new(&SHA256);
        hash.update(self.salt.as_bytes());
        for part in [listener.unwrap_or_default()].iter().chain(parts) {
            hash.update(&part.len().to_be_bytes());
            hash.update(part.as_bytes());
        }
        hash.finish().as_ref().to_vec()
    }

    fn find(&self, broker: &Broker, key: &[u8]) -> Option<PageLogin> {
        let (login, until_ms) = self.known.lock().get(key)?.clone();
        (broker.clock.wall_ms() < until_ms && login.scram == scram(broker, &login.principal.name)).then_some(login)
    }

    fn keep(&self, key: Vec<u8>, login: PageLogin, until_ms: i64) {
        let mut known = self.known.lock();
        if known.len() >= MAX_KNOWN
            && let Some(first) = known.iter().min_by_key(|(_, (_, until_ms))| *until_ms).map(|(key, _)| key.clone())
        {
            known.remove(&first);
        }
        let until_ms = until_ms.min(login.ends_at_ms);
        known.insert(key, (login, until_ms));
    }
}

fn scram(broker: &Broker, user: &str) -> [Option<ScramCredential>; 2] {
    ScramHash::ALL.map(|hash| broker.cluster.scram_credential(user, hash))
}

fn rules(broker: &Broker, wanted: Option<&str>) -> Vec<Arc<ServerSasl>> {
    let config = broker.config();
    // Nodes log in to the listeners for controllers. People do that only where there are no others.
    let listeners = match config.is_broker() {
        true => &config.listeners.broker,
        false => &config.listeners.controller,
    };
    let listeners = listeners.iter().filter(|listener| wanted.is_none_or(|wanted| wanted == listener.name));
    listeners.filter_map(|listener| Some(Arc::clone(&broker.logins.get(&*listener.name)?.sasl))).collect()
}

fn check(broker: &Broker, rules: &[Arc<ServerSasl>], host: IpAddr, credentials: &Credentials) -> Option<PageLogin> {
    let latest_ms = broker.clock.wall_ms() + SESSION_MS;
    let login =
        |user: &str, ends_at_ms| PageLogin { principal: Principal::user(user), scram: scram(broker, user), ends_at_ms };
    let checked = match credentials {
        Credentials::Password { user, password } => {
            // First, so that a change of the password during the check ends this login.
            let login = login(user, latest_ms);
            let rules: Vec<_> = rules.iter().map(Arc::as_ref).collect();
            sasl::check_password(&rules, user, password, &KnownUsers(broker)).map(|()| login)
        }
        Credentials::Token(token) => check_token(broker, rules, token)
            .map(|(user, expires_at_ms)| login(&user, expires_at_ms.unwrap_or(latest_ms).min(latest_ms))),
    };
    if let Err(reason) = &checked
        && let Some(suppressed) = LOG_LIMIT.pass(&(host, reason))
    {
        tracing::warn!(client = %host, reason, suppressed, "login over HTTP refused");
    }
    checked.ok()
}

/// Logs in as a client of OAUTHBEARER does (RFC 7628). Returns the user, and when the token expires.
fn check_token(broker: &Broker, rules: &[Arc<ServerSasl>], token: &str) -> Result<(Arc<str>, Option<i64>), String> {
    let mut reason = "no listener here has OAUTHBEARER".to_owned();
    for rules in rules.iter().filter(|rules| rules.mechanisms().contains(&Mechanism::OauthBearer)) {
        let mut login = sasl::Login::new(Mechanism::OauthBearer, Arc::clone(rules));
        for message in [&format!("n,,\x01auth=Bearer {token}\x01\x01"), "\x01"] {
            match login.step(message.as_bytes(), &KnownUsers(broker), broker.clock.wall_ms()) {
                Step::Done { user, expires_at_ms, .. } => return Ok((user, expires_at_ms)),
                // A refusal. Its reason comes when the client has confirmed it.
                Step::Continue(_) => {}
                Step::Failed { why, .. } => {
                    reason = why;
                    break;
                }
            }
        }
    }
    Err(reason)
}
