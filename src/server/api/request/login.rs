//! The state of a connection to a listener with SASL (KIP-43, KIP-152, KIP-368).
//!
//! ```text
//! ApiVersions? -> SaslHandshake -> tokens, until the mechanism is content -> requests -> SaslHandshake, before the login expires -> ...
//! ```

use kafka_protocol::messages::{ApiVersionsRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::Request;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::time::Instant;

use super::audit;
use super::context::{CloseReason, Connection};
use crate::security::principal::Principal;
use crate::security::sasl::{self, Mechanism, ServerSasl, Step, Users};

/// What a listener with SASL asks of its clients.
pub struct Rules {
    pub sasl: Arc<ServerSasl>,
    /// `connections.max.reauth.ms` of each mechanism that has a limit.
    pub longest: Vec<(Mechanism, Duration)>,
    /// `connection.failed.authentication.delay.ms`
    pub failure_delay: Duration,
    /// `sasl.server.max.receive.size`: the longest request of a client that has not logged in.
    pub max_receive_bytes: usize,
}

/// The login of one connection.
pub struct Login {
    pub rules: Arc<Rules>,
    /// One of the constants below. Spares the lock for each request.
    stage: AtomicU8,
    state: Mutex<State>,
}

/// The client has not logged in yet.
const MISSING: u8 = 0;
/// It has, and must do it again before a certain time.
const LIMITED: u8 = 1;
/// It has, for as long as it likes.
const UNLIMITED: u8 = 2;

/// The shortest time between the beginnings of two new logins of a connection. The first may come at once: a token may have been about to expire.
const MIN_BETWEEN_LOGINS: Duration = Duration::from_secs(1);

enum State {
    /// Only ApiVersions and SaslHandshake may come. The flag says whether ApiVersions was answered.
    Begins {
        knows_versions: bool,
    },
    Exchange(Exchange),
    Done(Done),
    Over,
}

struct Exchange {
    mechanism: Mechanism,
    login: sasl::Login,
    /// Whether the tokens come without a request around them (SaslHandshake v0).
    is_bare: bool,
    /// The login that this one replaces. Who it is must not change.
    replaces: Option<Done>,
}

#[derive(Clone, Copy, Debug)]
struct Done {
    mechanism: Mechanism,
    /// With a delegation token.
    is_by_token: bool,
    /// When the connection last began to log in again.
    renewed: Option<Instant>,
    ends: Option<Instant>,
}

/// What to tell a client about its token.
pub enum Answer {
    /// The exchange goes on.
    Continue(Vec<u8>),
    Done {
        token: Vec<u8>,
        /// `None`: for ever.
        lifetime: Option<Duration>,
    },
    Refused {
        /// For the log and `/why`.
        why: String,
        /// For the client.
        message: String,
    },
}

pub fn is_part_of_login(api_key: i16) -> bool {
    [ApiVersionsRequest::KEY, SaslHandshakeRequest::KEY, SaslAuthenticateRequest::KEY].contains(&api_key)
}

/// Without anything that belongs to the login.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("stage", &self.stage).finish_non_exhaustive()
    }
}

impl Login {
    pub fn new(rules: Arc<Rules>) -> Self {
        let state = Mutex::new(State::Begins { knows_versions: false });
        Self { rules, stage: AtomicU8::new(MISSING), state }
    }

    pub fn is_missing(&self) -> bool {
        self.stage.load(Ordering::Relaxed) == MISSING
    }

    /// Whether the client has logged in, and is not about to do it again.
    pub fn is_idle(&self) -> bool {
        self.stage.load(Ordering::Relaxed) == UNLIMITED || matches!(&*self.state.lock(), State::Done(_))
    }

    /// Whether the client has logged in with a delegation token.
    pub fn is_by_token(&self) -> bool {
        matches!(&*self.state.lock(), State::Done(Done { is_by_token: true, .. }))
    }

    /// Whether the next frame is a token without a request around it.
    pub fn awaits_bare_token(&self) -> bool {
        self.stage.load(Ordering::Relaxed) != UNLIMITED
            && matches!(&*self.state.lock(), State::Exchange(Exchange { is_bare: true, .. }))
    }

    /// Whether a request may come now.
    ///
    /// # Errors
    /// The connection must end.
    pub fn admit(&self, api_key: i16) -> Result<(), CloseReason> {
        if self.stage.load(Ordering::Relaxed) == UNLIMITED {
            return Ok(());
        }
        match &*self.state.lock() {
            State::Begins { .. } if api_key == SaslHandshakeRequest::KEY => Ok(()),
            State::Begins { knows_versions: false } if api_key == ApiVersionsRequest::KEY => Ok(()),
            State::Exchange(_) if api_key == SaslAuthenticateRequest::KEY => Ok(()),
            State::Done(Done { ends, .. })
                if ends.is_none_or(|ends| Instant::now() < ends) || api_key == SaslHandshakeRequest::KEY =>
            {
                Ok(())
            }
            State::Exchange(_) => Err(CloseReason::LoginInterrupted(api_key)),
            State::Done(_) => Err(CloseReason::LoginExpired),
            _ => Err(CloseReason::NotLoggedIn(api_key)),
        }
    }

    /// The client has got a list of versions.
    pub fn versions_answered(&self) {
        if self.is_missing()
            && let State::Begins { knows_versions } = &mut *self.state.lock()
        {
            *knows_versions = true;
        }
    }

    /// Begins an exchange of tokens.
    ///
    /// # Errors
    /// Why the client may not log in again now. `None`: it need not, and its connection stays.
    pub fn begin(&self, mechanism: Mechanism, is_bare: bool) -> Result<(), Option<String>> {
        let mut state = self.state.lock();
        let replaces = match &*state {
            State::Begins { .. } => None,
            State::Done(Done { ends: None, .. }) => return Err(None),
            State::Done(done) if done.mechanism != mechanism => {
                let known = done.mechanism;
                return Err(Some(format!("a connection that logged in with {known} cannot go on with {mechanism}")));
            }
            State::Done(done) if done.renewed.is_some_and(|at| at.elapsed() < MIN_BETWEEN_LOGINS) => {
                return Err(Some("the last login was less than a second ago".to_owned()));
            }
            State::Done(done) => Some(Done { renewed: Some(Instant::now()), ..*done }),
            State::Exchange(_) | State::Over => return Err(Some("a login is going on".to_owned())),
        };
        let login = sasl::Login::new(mechanism, Arc::clone(&self.rules.sasl));
        *state = State::Exchange(Exchange { mechanism, login, is_bare, replaces });
        Ok(())
    }

    /// Takes the client's next token. At the end the connection has its principal.
    pub fn take(&self, connection: &Connection, token: &[u8], users: &dyn Users, now_ms: i64) -> Answer {
        let mut state = self.state.lock();
        let State::Exchange(exchange) = &mut *state else {
            return Answer::Refused { why: "no login is going on".to_owned(), message: String::new() };
        };
        let (mechanism, replaces) = (exchange.mechanism, exchange.replaces);
        let (why, answer) = match exchange.login.step(token, users, now_ms) {
            Step::Continue(token) => return Answer::Continue(token),
            Step::Done { answer, user, is_token: is_by_token, expires_at_ms } => {
                let principal = Principal::user(user);
                let before = connection.principal();
                if replaces.is_none() || *before == principal {
                    let token_left =
                        expires_at_ms.map(|at| Duration::from_millis(u64::try_from(at - now_ms).unwrap_or(0)));
                    let longest =
                        self.rules.longest.iter().find(|(of, _)| *of == mechanism).map(|(_, longest)| *longest);
                    let lifetime = token_left.into_iter().chain(longest).min();
                    let renewed = replaces.and_then(|done| done.renewed);
                    let ends = lifetime.map(|lifetime| Instant::now() + lifetime);
                    *state = State::Done(Done { mechanism, is_by_token, renewed, ends });
                    connection.set_principal(principal);
                    audit::logged_in(connection, mechanism, is_by_token);
                    self.stage.store(if lifetime.is_some() { LIMITED } else { UNLIMITED }, Ordering::Relaxed);
                    return Answer::Done { token: answer, lifetime };
                }
                let text = format!(
                    "Cannot change principals during re-authentication from {}.{}: {}.{}",
                    before.kind, before.name, principal.kind, principal.name
                );
                (text.clone(), Some(text.into_bytes()))
            }
            Step::Failed { why, answer } => (why, answer),
        };
        *state = State::Over;
        let what = if replaces.is_some() { "re-authentication" } else { "authentication" };
        let usual = || {
            format!("Authentication failed during {what} due to invalid credentials with SASL mechanism {mechanism}")
        };
        let message = answer.and_then(|answer| String::from_utf8(answer).ok()).unwrap_or_else(usual);
        Answer::Refused { why, message }
    }
}
