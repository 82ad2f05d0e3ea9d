//! The client's side of a login: tools, and nodes that connect to each other.

use super::gssapi::login::{self, GssapiLogin};
use super::jaas::{self, Entry};
use super::oauth::login::TokenSource;
use super::scram::client::{Salted, ScramLogin};
use super::{Lookup, Mechanism, SaslError, ScramHash, Secret, wrong};
use crate::security::kerberos::{TicketError, Tickets};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::fmt;
use std::sync::Arc;

/// How this program logs in.
#[derive(Clone)]
pub struct ClientSasl {
    mechanism: Mechanism,
    proof: Arc<Proof>,
}

enum Proof {
    Password {
        user: String,
        password: Secret,
        salted: Arc<Salted>,
        /// The user name is a delegation token's id.
        is_token: bool,
    },
    Token(TokenSource),
    Tickets(Tickets),
}

impl ClientSasl {
    /// Reads `sasl.mechanism`, and `sasl.jaas.config` or the section [`jaas::CLIENT_SECTION`] of the JAAS file.
    pub fn new(keys: Lookup<'_>) -> Result<Self, SaslError> {
        // Kafka's default is GSSAPI.
        let mechanism = Mechanism::parse(keys("sasl.mechanism").as_deref().unwrap_or("GSSAPI").trim())?;
        let entry = if let Some(text) = keys(jaas::CONFIG_KEY).filter(|text| !text.trim().is_empty()) {
            jaas::single(&text, jaas::CONFIG_KEY)?
        } else if let Some(text) = keys(jaas::CLIENT_SECTION) {
            let mut entries = jaas::entries(&text, "the JAAS file")?.into_iter();
            let Some(entry) = entries.find(|entry| entry.module.serves(mechanism)) else {
                return wrong(format!("{} in the JAAS file has no module for {mechanism}", jaas::CLIENT_SECTION));
            };
            entry
        } else if mechanism == Mechanism::Gssapi {
            return wrong(login::OTHER_MECHANISM);
        } else {
            return wrong(format!("{mechanism} needs to know who logs in: set sasl.jaas.config"));
        };
        let proof = match mechanism {
            Mechanism::OauthBearer => Proof::Token(TokenSource::new(&entry, keys)?),
            Mechanism::Gssapi => Proof::Tickets(login::tickets(&entry, keys)?),
            Mechanism::Plain | Mechanism::ScramSha256 | Mechanism::ScramSha512 => password(mechanism, &entry)?,
        };
        Ok(Self { mechanism, proof: Arc::new(proof) })
    }

    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// The header `Authorization` for HTTP, if this program logs in with a user's password.
    pub fn basic(&self) -> Option<String> {
        match &*self.proof {
            Proof::Password { user, password, is_token: false, .. } => {
                Some(format!("Basic {}", STANDARD.encode(format!("{user}:{}", password.0))))
            }
            _ => None,
        }
    }

    /// Gets a new token if OAUTHBEARER needs one from an identity provider or a file, and a ticket for GSSAPI. Call it
    /// before [`Self::begin`]: it costs nothing otherwise. `host` is the one to log in to.
    pub async fn prepare(&self, host: &str) -> Result<(), SaslError> {
        match &*self.proof {
            Proof::Token(source) => source.refresh().await,
            Proof::Tickets(tickets) => tickets.renew(host).await.map_err(|error| match error {
                TicketError::Refused(why) => SaslError::Configuration(why),
                TicketError::Unreachable(why) => SaslError::Peer(why),
            }),
            Proof::Password { .. } => Ok(()),
        }
    }

    /// The other side has refused the login.
    pub fn refused(&self, host: &str) {
        if let Proof::Tickets(tickets) = &*self.proof {
            tickets.forget(host);
        }
    }

    pub fn begin(&self, host: &str) -> ClientLogin {
        ClientLogin { config: self.clone(), host: host.to_owned(), state: State::Start }
    }
}

impl fmt::Debug for ClientSasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = match &*self.proof {
            Proof::Password { user, .. } => user,
            Proof::Token(_) => "[token]",
            Proof::Tickets(_) => "[ticket]",
        };
        f.debug_struct("ClientSasl").field("mechanism", &self.mechanism).field("user", &user).finish_non_exhaustive()
    }
}

fn password(mechanism: Mechanism, entry: &Entry) -> Result<Proof, SaslError> {
    let (Some(user), Some(password)) = (entry.option("username"), entry.option("password")) else {
        return wrong(format!("{mechanism} needs the options username and password in sasl.jaas.config"));
    };
    let is_token = entry.option("tokenauth").is_some_and(|value| value.0.eq_ignore_ascii_case("true"));
    Ok(Proof::Password { user: user.0.to_string(), password: password.clone(), salted: Arc::default(), is_token })
}

/// One login on one connection.
pub struct ClientLogin {
    config: ClientSasl,
    host: String,
    state: State,
}

enum State {
    Start,
    /// The server only has to say yes.
    Sent,
    Scram(Box<ScramLogin>),
    Gssapi(GssapiLogin),
    Over,
}

impl ClientLogin {
    /// The first message.
    pub fn first(&mut self) -> Result<Vec<u8>, SaslError> {
        let (user, password, salted, is_token) = match &*self.config.proof {
            Proof::Password { user, password, salted, is_token } => (user, password, salted, *is_token),
            Proof::Token(source) => {
                let message = source.message()?;
                self.state = State::Sent;
                return Ok(message);
            }
            Proof::Tickets(tickets) => {
                let (login, message) = GssapiLogin::start(tickets, &self.host)?;
                self.state = State::Gssapi(login);
                return Ok(message);
            }
        };
        let hash = match self.config.mechanism {
            Mechanism::ScramSha256 => ScramHash::Sha256,
            Mechanism::ScramSha512 => ScramHash::Sha512,
            Mechanism::Plain | Mechanism::OauthBearer | Mechanism::Gssapi => {
                self.state = State::Sent;
                return Ok(format!("\0{user}\0{}", password.0).into_bytes());
            }
        };
        let (login, message) = ScramLogin::start(hash, user, password.clone(), is_token);
        self.state = State::Scram(Box::new(login.remembering(Arc::clone(salted))));
        Ok(message)
    }

    /// The answer to the server's message. `None`: done, and the server has proved itself if the mechanism can do that.
    pub fn next(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, SaslError> {
        match &mut self.state {
            State::Scram(login) => login.next(challenge),
            State::Gssapi(login) => login.next(challenge),
            State::Sent => {
                self.state = State::Over;
                // OAUTHBEARER explains a refusal, and refuses after this answer.
                Ok((!challenge.is_empty()).then(|| vec![1]))
            }
            State::Start | State::Over => {
                Err(SaslError::Peer("the server sent a message that nobody asked for".into()))
            }
        }
    }
}
