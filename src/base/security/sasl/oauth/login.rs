//! Where a client's own token comes from: made here without a signature, read from a file, or from an identity provider.

use super::message;
use super::token::Token;
use super::web::{NoAnswer, Request, Web};
use crate::config::text;
use crate::security::sasl::jaas::Entry;
use crate::security::sasl::{Lookup, Mechanism, SaslError, Secret, wrong};
use crate::types::time::{Clock as _, SystemClock};
use arc_swap::ArcSwapOption;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

const HANDLER_KEY: &str = "sasl.login.callback.handler.class";
const URL_KEY: &str = "sasl.oauthbearer.token.endpoint.url";

/// Kafka's handler that asks an identity provider. Its package changed in Kafka 4.1.
const HANDLERS: &[&str] = &[
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
];

/// Other ways to a token, which Ottla does not have.
const UNKNOWN_KEYS: &[&str] = &["sasl.oauthbearer.assertion.file", "sasl.oauthbearer.assertion.claim.iss"];

/// After this part of its life, a token is replaced.
const REFRESH_AFTER: f64 = 0.8;

/// How long a connection waits for a new token while the old one is good. Nodes give up some connections after 400 ms.
const EARLY_PATIENCE: Duration = Duration::from_millis(200);

pub struct TokenSource {
    kind: Kind,
    /// Sent beside the token, for the server's own code.
    extensions: BTreeMap<String, String>,
    newest: ArcSwapOption<Fetched>,
    is_fetching: Mutex<()>,
}

enum Kind {
    /// The claims without `iat` and `exp`.
    Unsecured {
        claims: Map<String, Value>,
        lifetime_seconds: i64,
    },
    File(PathBuf),
    Provider(Provider),
}

struct Provider {
    web: Web,
    url: String,
    authorization: Secret,
    body: String,
    /// `sasl.login.retry.backoff.ms`: before the second attempt. Each pause is twice as long as the one before.
    first_pause: Duration,
    /// `sasl.login.retry.backoff.max.ms`: for all attempts together, as Kafka does it.
    patience: Duration,
}

struct Fetched {
    token: Secret,
    refresh_at_ms: i64,
    expires_at_ms: i64,
}

impl TokenSource {
    pub fn new(entry: &Entry, keys: Lookup<'_>) -> Result<Self, SaslError> {
        let value = |key: &str| keys(key).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
        let (kind, prefix) = match value(HANDLER_KEY) {
            None => (unsecured(entry)?, "unsecuredLoginExtension_"),
            Some(class) if HANDLERS.contains(&class.as_str()) => {
                let Some(url) = value(URL_KEY) else {
                    return wrong(format!("OAUTHBEARER needs {URL_KEY}: the place where this program gets its token"));
                };
                let kind = match url.strip_prefix("file:") {
                    Some(path) => Kind::File(path.strip_prefix("//").unwrap_or(path).into()),
                    None => provider(url, entry, keys)?,
                };
                (kind, "extension_")
            }
            Some(class) => {
                return wrong(format!(
                    "{HANDLER_KEY} names the class {class}. Ottla loads no classes. It knows {}",
                    HANDLERS[0]
                ));
            }
        };
        let extensions: BTreeMap<String, String> = entry
            .options
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.0.to_string())))
            .collect();
        if message::write("x", &extensions).is_none() {
            return wrong(format!("an option {prefix}... of sasl.jaas.config has a name or value that cannot be sent"));
        }
        Ok(Self { kind, extensions, newest: ArcSwapOption::empty(), is_fetching: Mutex::new(()) })
    }

    /// Gets a new token if the old one does not live much longer.
    pub async fn refresh(&self) -> Result<(), SaslError> {
        let now_ms = SystemClock.wall_ms();
        let fetched = match &self.kind {
            Kind::Unsecured { .. } => return Ok(()),
            Kind::File(path) => {
                let text = text::read_async(path).await;
                let text = text.map_err(|error| SaslError::Configuration(format!("{}: {error}", path.display())))?;
                Fetched { token: Secret(text.trim().into()), refresh_at_ms: now_ms, expires_at_ms: now_ms }
            }
            Kind::Provider(provider) => {
                let is_old_good = || self.newest.load().as_ref().is_some_and(|old| now_ms < old.expires_at_ms);
                let _one_at_a_time = match self.is_fetching.try_lock() {
                    Ok(turn) => turn,
                    Err(_) if is_old_good() => return Ok(()),
                    Err(_) => self.is_fetching.lock().await,
                };
                if self.newest.load().as_ref().is_some_and(|old| now_ms < old.refresh_at_ms) {
                    return Ok(());
                }
                let is_old_good = is_old_good();
                let fetched = match is_old_good {
                    // Nobody has to wait long for a new token while the old one is good.
                    true => timeout(EARLY_PATIENCE, provider.fetch(Duration::ZERO, now_ms))
                        .await
                        .unwrap_or_else(|_| Err("it does not answer".into())),
                    false => provider.fetch(provider.patience, now_ms).await,
                };
                match fetched {
                    Ok(fetched) => fetched,
                    Err(_) if is_old_good => return Ok(()),
                    Err(failure) => {
                        let why = format!("no token from {}: {failure}", provider.url);
                        return Err(if failure.is_final {
                            SaslError::Configuration(why)
                        } else {
                            SaslError::Peer(why)
                        });
                    }
                }
            }
        };
        self.newest.store(Some(Arc::new(fetched)));
        Ok(())
    }

    /// The client's first message.
    pub fn message(&self) -> Result<Vec<u8>, SaslError> {
        let token = match &self.kind {
            Kind::Unsecured { claims, lifetime_seconds } => unsecured_token(claims.clone(), *lifetime_seconds),
            Kind::File(_) | Kind::Provider(_) => match &*self.newest.load() {
                Some(fetched) => fetched.token.clone(),
                None => return wrong("OAUTHBEARER has no token yet"),
            },
        };
        message::write(&token.0, &self.extensions)
            .filter(|message| message::client_first(message).is_some())
            .ok_or_else(|| SaslError::Configuration("the token for OAUTHBEARER is malformed".into()))
    }
}

fn unsecured_token(mut claims: Map<String, Value>, lifetime_seconds: i64) -> Secret {
    let now_seconds = SystemClock.wall_ms() as f64 / 1000.0;
    claims.insert("iat".into(), json!(now_seconds));
    claims.insert("exp".into(), json!(now_seconds + lifetime_seconds as f64));
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    Secret(format!("{}.{}.", part(&json!({"alg": "none"})), part(&Value::Object(claims))).into())
}

impl Provider {
    async fn fetch(&self, patience: Duration, now_ms: i64) -> Result<Fetched, NoAnswer> {
        let answer: Value = serde_json::from_slice(&self.ask(patience).await?).map_err(|_| "the answer is no JSON")?;
        let token = ["access_token", "id_token"].into_iter().find_map(|name| answer.get(name)?.as_str());
        let token = token.map(str::trim).filter(|token| !token.is_empty()).ok_or("the answer has no access_token")?;
        let expires_at_ms = Token::read(token).and_then(|token| token.time_ms("exp").ok()?).unwrap_or(now_ms);
        let life_ms = (expires_at_ms - now_ms).max(0);
        let refresh_at_ms = now_ms + (life_ms as f64 * REFRESH_AFTER) as i64;
        Ok(Fetched { token: Secret(token.into()), refresh_at_ms, expires_at_ms })
    }

    /// Asks again and again, until there is an answer or no patience is left.
    async fn ask(&self, patience: Duration) -> Result<Vec<u8>, NoAnswer> {
        let began = Instant::now();
        let request = Request::Post { authorization: &self.authorization.0, form: &self.body };
        let mut pause = self.first_pause;
        loop {
            let failure = match self.web.send(&self.url, request).await {
                Ok(answer) if !answer.is_empty() => return Ok(answer),
                Ok(_) => "the answer is empty".into(),
                Err(failure) => failure,
            };
            let next = pause.min(patience.saturating_sub(began.elapsed()));
            if failure.is_final || next.is_zero() {
                return Err(failure);
            }
            sleep(next).await;
            pause = pause.saturating_mul(2);
        }
    }
}

/// Credentials of the client (RFC 6749, section 4.4). Keys go before the JAAS options of old versions.
fn provider(url: String, entry: &Entry, keys: Lookup<'_>) -> Result<Kind, SaslError> {
    if let Some(key) = UNKNOWN_KEYS.iter().find(|key| keys(key).is_some()) {
        return wrong(format!("Ottla cannot get a token with {key} yet. Use a client id and a client secret"));
    }
    let value = |key: &str, option: &str| {
        let value = keys(key).or_else(|| entry.option(option).map(|value| value.0.clone()));
        value.map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    };
    let (id_key, secret_key) =
        ("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.credentials.client.secret");
    let (Some(mut id), Some(mut secret)) = (value(id_key, "clientId"), value(secret_key, "clientSecret")) else {
        return wrong(format!("OAUTHBEARER needs {id_key} and {secret_key}"));
    };
    let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    let mut scope = value("sasl.oauthbearer.scope", "scope");
    if keys("sasl.oauthbearer.header.urlencode").is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
        (id, secret) = (encoded(&id), encoded(&secret));
        scope = scope.map(|scope| encoded(&scope));
    }
    let body = match scope {
        Some(scope) => format!("grant_type=client_credentials&scope={scope}"),
        None => "grant_type=client_credentials".into(),
    };
    let authorization = Secret(format!("Basic {}", STANDARD.encode(format!("{id}:{secret}"))).into());
    let milliseconds =
        |key: &str, default: u64| match Mechanism::OauthBearer.value(keys, key).map(|ms| ms.trim().parse()) {
            None => Ok(Duration::from_millis(default)),
            Some(Ok(ms)) => Ok(Duration::from_millis(ms)),
            Some(Err(_)) => wrong(format!("{key} must be a number of milliseconds")),
        };
    Ok(Kind::Provider(Provider {
        web: Web::new(Some(entry), keys)?,
        url,
        authorization,
        body,
        first_pause: milliseconds("sasl.login.retry.backoff.ms", 100)?,
        patience: milliseconds("sasl.login.retry.backoff.max.ms", 10_000)?,
    }))
}

/// The options `unsecuredLogin...` of the JAAS entry.
fn unsecured(entry: &Entry) -> Result<Kind, SaslError> {
    let option = |name: &str| entry.option(&format!("unsecuredLogin{name}")).map(|value| value.0.trim());
    let mut claims = Map::new();
    for (name, value) in &entry.options {
        let Some(rest) = name.strip_prefix("unsecuredLogin") else { continue };
        let (claim, value) = if let Some(claim) = rest.strip_prefix("StringClaim_") {
            (claim, json!(&*value.0))
        } else if let Some(claim) = rest.strip_prefix("NumberClaim_") {
            match value.0.trim().parse::<f64>() {
                Ok(number) => (claim, json!(number)),
                Err(_) => return wrong(format!("the option {name} of sasl.jaas.config must be a number")),
            }
        } else if let Some(claim) = rest.strip_prefix("ListClaim_") {
            // The first character stands between the parts.
            let mut chars = value.0.chars();
            let parts = chars.next().map(|between| chars.as_str().split(between).collect::<Vec<_>>());
            (claim, json!(parts.unwrap_or_default()))
        } else {
            continue;
        };
        if claim == "iat" || claim == "exp" {
            return wrong(format!("the option {name} of sasl.jaas.config sets a claim that Ottla sets itself"));
        }
        claims.insert(claim.to_owned(), value);
    }
    let user_claim = option("PrincipalClaimName").filter(|name| !name.is_empty()).unwrap_or("sub");
    if claims.get(user_claim).and_then(Value::as_str).is_none_or(|user| user.trim().is_empty()) {
        return wrong(format!(
            "OAUTHBEARER needs a token. Set {HANDLER_KEY}={} and {URL_KEY}, \
             or for tests the option unsecuredLoginStringClaim_{user_claim} of sasl.jaas.config",
            HANDLERS[0]
        ));
    }
    match option("LifetimeSeconds").unwrap_or("3600").parse() {
        Ok(lifetime_seconds) => Ok(Kind::Unsecured { claims, lifetime_seconds }),
        Err(_) => wrong("the option unsecuredLoginLifetimeSeconds of sasl.jaas.config must be a number"),
    }
}

#[cfg(test)]
mod tests;
