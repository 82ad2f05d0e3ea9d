//! The server's side of a login.

use super::gssapi::{self, GssapiServer};
use super::jaas::{self, Entry};
use super::oauth::{OauthServer, Refused};
use super::plain::PlainUsers;
use super::scram::server::Pending;
use super::{Lookup, Mechanism, SaslError, ScramCredential, ScramHash, scram, wrong};
use std::sync::Arc;

/// Finds users.
pub trait Users {
    fn scram(&self, hash: ScramHash, user: &str) -> Option<ScramUser>;

    /// A delegation token by its id (KIP-48). Its password is its HMAC in base64.
    fn token(&self, hash: ScramHash, id: &str) -> Option<ScramUser>;

    /// Makes the salts of users who do not exist. It must be the same on all nodes and after a restart, and strangers
    /// must not know it.
    fn decoy_secret(&self) -> Vec<u8>;
}

#[derive(Clone, Debug)]
pub struct ScramUser {
    pub credential: ScramCredential,
    /// Of a delegation token.
    pub owner: Option<Arc<str>>,
    pub expires_at_ms: Option<i64>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this, and pass the client's answer to [`Login::step`].
    Continue(Vec<u8>),
    Done {
        answer: Vec<u8>,
        user: Arc<str>,
        /// Logged in with a delegation token. Kafka lets nobody make further tokens with one.
        is_token: bool,
        /// When the token that the client showed expires.
        expires_at_ms: Option<i64>,
    },
    Failed {
        /// For the log and `/why`, never for the client.
        why: String,
        /// `None`: Kafka's usual refusal.
        answer: Option<Vec<u8>>,
    },
}

impl Step {
    pub(super) fn failed(why: impl Into<String>) -> Self {
        Self::Failed { why: why.into(), answer: None }
    }
}

/// A listener's SASL configuration.
pub struct ServerSasl {
    mechanisms: Vec<Mechanism>,
    plain: PlainUsers,
    oauth: Option<OauthServer>,
    gssapi: Option<GssapiServer>,
    warnings: Vec<String>,
}

impl ServerSasl {
    /// Reads the keys of a listener. The lookup gets names without `listener.name.LISTENER.`.
    ///
    /// `plain.sasl.jaas.config` goes before [`jaas::SERVER_SECTION`]. For that name the lookup answers with the
    /// listener's section of the JAAS file, from [`jaas::section`].
    pub fn new(mechanisms: &[Mechanism], keys: Lookup<'_>) -> Result<Self, SaslError> {
        if mechanisms.is_empty() {
            return wrong("sasl.enabled.mechanisms is empty. Name at least one mechanism, for example SCRAM-SHA-512");
        }
        let mut warnings = Vec::new();
        let mut plain = PlainUsers::new(&[]);
        let mut oauth = None;
        let mut gssapi = None;
        for mechanism in mechanisms {
            let entries = entries(*mechanism, keys)?;
            match mechanism {
                Mechanism::Plain => {
                    plain = PlainUsers::new(&entries);
                    if plain.is_empty() {
                        warnings.push(
                            "Nobody can log in with PLAIN: plain.sasl.jaas.config has no option like user_alice=\"...\""
                                .into(),
                        );
                    }
                }
                Mechanism::ScramSha256 | Mechanism::ScramSha512 => {}
                Mechanism::OauthBearer => {
                    let (server, told) = OauthServer::new(&entries, keys)?;
                    oauth = Some(server);
                    warnings.extend(told);
                }
                Mechanism::Gssapi => {
                    let (server, told) = GssapiServer::new(&entries, keys)?;
                    gssapi = Some(server);
                    warnings.extend(told);
                }
            }
        }
        Ok(Self { mechanisms: mechanisms.to_vec(), plain, oauth, gssapi, warnings })
    }

    /// Reads the keys of OAUTHBEARER's identity provider again and again. Run it in a task as long as the listener lives.
    /// It ends at once if this listener has no such keys.
    pub async fn keep_fresh(&self) {
        if let Some(oauth) = &self.oauth {
            oauth.keep_fresh().await;
        }
    }

    pub fn mechanisms(&self) -> &[Mechanism] {
        &self.mechanisms
    }

    /// What an administrator should know about this configuration. For the log, at each start.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

/// Checks a name and a password that did not come by SASL, but over HTTP. They are good if they are good for PLAIN or SCRAM
/// on one of the listeners. Takes milliseconds, because that makes passwords hard to guess.
///
/// # Errors
/// Why nobody may log in with them, for the log.
pub fn check_password(listeners: &[&ServerSasl], user: &str, password: &str, users: &dyn Users) -> Result<(), String> {
    if user.is_empty() || password.is_empty() {
        return Err("the login has no name or no password".into());
    }
    let has = |mechanism| listeners.iter().any(|listener| listener.mechanisms.contains(&mechanism));
    let plain = listeners.iter().filter(|listener| listener.mechanisms.contains(&Mechanism::Plain));
    let plain = plain.map(|listener| listener.plain.check(user, password));
    let scram = ScramHash::ALL.into_iter().filter(|hash| has(hash.mechanism()));
    let scram = scram.map(|hash| scram::server::check_password(hash, user, password, users));
    let mut reasons = Vec::new();
    for checked in plain.chain(scram) {
        match checked {
            Ok(()) => return Ok(()),
            Err(why) => reasons.push(why),
        }
    }
    reasons.dedup();
    if reasons.is_empty() {
        reasons.push("no listener has PLAIN or SCRAM".into());
    }
    Err(reasons.join("; "))
}

/// The login modules of a mechanism.
fn entries(mechanism: Mechanism, keys: Lookup<'_>) -> Result<Vec<Entry>, SaslError> {
    let key = jaas::CONFIG_KEY;
    if let Some(text) = mechanism.own_value(keys, key) {
        return jaas::single(&text, &format!("{}.{key}", mechanism.name().to_lowercase())).map(|entry| vec![entry]);
    }
    if let Some(text) = keys(jaas::SERVER_SECTION) {
        return jaas::entries(&text, "the JAAS file");
    }
    // Kafka's broker reads no key without the mechanism, and would not start here.
    match keys(key).filter(|_| mechanism == Mechanism::Gssapi) {
        Some(text) => jaas::entries(&text, key),
        None => Ok(Vec::new()),
    }
}

/// One login on one connection.
pub struct Login {
    mechanism: Mechanism,
    rules: Arc<ServerSasl>,
    state: State,
}

enum State {
    Start,
    Scram(Box<Pending>),
    Gssapi(Box<gssapi::Pending>),
    /// The client knows that its token is bad. Has the reason for the log.
    TokenRefused(String),
    Over,
}

impl Login {
    pub fn new(mechanism: Mechanism, rules: Arc<ServerSasl>) -> Self {
        Self { mechanism, rules, state: State::Start }
    }

    /// Takes the client's next message.
    pub fn step(&mut self, token: &[u8], users: &dyn Users, now_ms: i64) -> Step {
        if !self.rules.mechanisms.contains(&self.mechanism) {
            return Step::failed(format!("{} is not enabled on this listener", self.mechanism));
        }
        match std::mem::replace(&mut self.state, State::Over) {
            State::Start => match self.mechanism {
                Mechanism::Plain => self.rules.plain.login(token),
                Mechanism::ScramSha256 => self.start_scram(ScramHash::Sha256, token, users),
                Mechanism::ScramSha512 => self.start_scram(ScramHash::Sha512, token, users),
                Mechanism::OauthBearer => match self.rules.oauth.as_ref().map(|oauth| oauth.login(token, now_ms)) {
                    Some(Ok(step)) => step,
                    Some(Err(Refused { answer, why })) => {
                        self.state = State::TokenRefused(why);
                        Step::Continue(answer)
                    }
                    None => Step::failed("OAUTHBEARER is not enabled on this listener"),
                },
                Mechanism::Gssapi => match self.rules.gssapi.as_ref().map(|gssapi| gssapi.first(token, now_ms)) {
                    Some(Ok((answer, pending))) => {
                        self.state = State::Gssapi(Box::new(pending));
                        Step::Continue(answer)
                    }
                    Some(Err(why)) => Step::failed(why),
                    None => Step::failed("GSSAPI is not enabled on this listener"),
                },
            },
            State::Gssapi(pending) => match pending.next(token) {
                Ok((answer, pending)) => {
                    self.state = State::Gssapi(Box::new(pending));
                    Step::Continue(answer)
                }
                Err(step) => step,
            },
            State::Scram(pending) => pending.finish(token, users, now_ms),
            State::TokenRefused(why) => Step::failed(why),
            State::Over => Step::failed("the client sent a message after its login was over"),
        }
    }

    fn start_scram(&mut self, hash: ScramHash, token: &[u8], users: &dyn Users) -> Step {
        match scram::server::first(hash, token, users) {
            Ok((answer, pending)) => {
                self.state = State::Scram(Box::new(pending));
                Step::Continue(answer)
            }
            Err(why) => Step::failed(why),
        }
    }
}
