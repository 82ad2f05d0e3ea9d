//! Tokens that an identity provider has signed. Checks what Kafka 4.4's `BrokerJwtValidator` checks.

use super::keys::{KeyRules, Keys};
use super::token::Token;
use super::web::Web;
use super::{Bearer, Refusal};
use crate::security::sasl::jaas::Entry;
use crate::security::sasl::{Lookup, Mechanism, SaslError, wrong};

pub const URL_KEY: &str = "sasl.oauthbearer.jwks.endpoint.url";
const AUDIENCE_KEY: &str = "sasl.oauthbearer.expected.audience";
const ISSUER_KEY: &str = "sasl.oauthbearer.expected.issuer";
const ANY_AUDIENCE_KEY: &str = "sasl.oauthbearer.allow.unverified.audience";
const ANY_ISSUER_KEY: &str = "sasl.oauthbearer.allow.unverified.issuer";

pub struct SignedTokens {
    pub keys: Keys,
    /// Empty: any.
    audiences: Vec<String>,
    /// `None`: any.
    issuer: Option<String>,
    clock_skew_ms: i64,
    scope_claim: String,
    user_claim: String,
}

impl SignedTokens {
    /// Also returns warnings. Without a URL, an audience or an issuer, nobody would know for whom a token was made, so
    /// that is an error, as in Kafka 4.4 (CVE-2026-110985, CVE-2026-110952).
    pub fn new(entry: Option<&Entry>, keys: Lookup<'_>) -> Result<(Self, Vec<String>), SaslError> {
        let value = |key: &str| Mechanism::OauthBearer.value(keys, key).map(|value| value.trim().to_owned());
        let number = |key: &str, default: i64| match value(key).map_or(Ok(default), |text| text.parse::<i64>()) {
            Ok(number) if number >= 0 => Ok(number),
            _ => wrong(format!("{key} must be a number, and not negative")),
        };
        let is_true = |key: &str| value(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let mut warnings = Vec::new();
        let Some(url) = value(URL_KEY) else {
            return wrong(format!(
                "OAUTHBEARER cannot check tokens without {URL_KEY}. Set it to the keys of your identity provider, or to file:///PATH"
            ));
        };
        let audiences: Vec<String> = value(AUDIENCE_KEY)
            .unwrap_or_default()
            .split(',')
            .map(|audience| audience.trim().to_owned())
            .filter(|audience| !audience.is_empty())
            .collect();
        let issuer = value(ISSUER_KEY);
        for (is_missing, key, any_key, what) in [
            (audiences.is_empty(), AUDIENCE_KEY, ANY_AUDIENCE_KEY, "made for other programs"),
            (issuer.is_none(), ISSUER_KEY, ANY_ISSUER_KEY, "from any issuer"),
        ] {
            if is_missing && !is_true(any_key) {
                return wrong(format!("OAUTHBEARER needs {key}. With {any_key}=true it takes tokens {what} too"));
            }
            if is_missing {
                warnings.push(format!("OAUTHBEARER takes tokens {what}, because {any_key}=true. Set {key} instead"));
            }
        }
        let tokens = Self {
            keys: Keys::new(
                &url,
                KeyRules {
                    refresh_ms: number("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?.max(1) as u64,
                    retry_backoff_ms: number("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", 100)? as u64,
                    retry_backoff_max_ms: number("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", 10_000)? as u64,
                },
                || Web::new(entry, keys),
            )?,
            audiences,
            issuer,
            clock_skew_ms: number("sasl.oauthbearer.clock.skew.seconds", 30)?.saturating_mul(1000),
            scope_claim: value("sasl.oauthbearer.scope.claim.name").unwrap_or_else(|| "scope".into()),
            user_claim: value("sasl.oauthbearer.sub.claim.name").unwrap_or_else(|| "sub".into()),
        };
        Ok((tokens, warnings))
    }

    pub fn check(&self, token: &str, now_ms: i64) -> Result<Bearer, Refusal> {
        let token = Token::read(token).ok_or_else(|| Refusal::new("the client sent no JSON Web Token"))?;
        self.keys.check(&token).map_err(Refusal::new)?;
        self.check_claims(&token, now_ms).map_err(Refusal::new)
    }

    /// For a token whose signature is right.
    fn check_claims(&self, token: &Token<'_>, now_ms: i64) -> Result<Bearer, String> {
        // Java keeps other spaces, so a name with one is another user.
        let is_trimmed = |c: char| c.is_ascii() && c.is_whitespace();
        let user =
            token.text(&self.user_claim).map(|user| user.trim_matches(is_trimmed)).filter(|user| !user.is_empty());
        let user = user.ok_or_else(|| format!("the token has no claim {}", self.user_claim))?;
        // In whole seconds, as in Kafka.
        let expires_at_ms = token.time_ms("exp")?.ok_or("the token has no claim exp")? / 1000 * 1000;
        let issued_at_ms = token.time_ms("iat")?.ok_or("the token has no claim iat")?;
        let begins_at_ms = token.time_ms("nbf")?.unwrap_or(issued_at_ms);
        if now_ms - self.clock_skew_ms >= expires_at_ms {
            return Err(format!("the token of {user:?} expired {} s ago", (now_ms - expires_at_ms) / 1000));
        }
        if token.claim("nbf").is_some() && now_ms + self.clock_skew_ms < begins_at_ms {
            return Err(format!("the token of {user:?} is not valid yet: compare the clocks"));
        }
        if expires_at_ms < issued_at_ms || expires_at_ms < begins_at_ms {
            return Err(format!("the token of {user:?} expires before it begins"));
        }
        if let Some(issuer) = &self.issuer {
            let found = token.text("iss");
            if found != Some(issuer) {
                return Err(format!(
                    "the token of {user:?} is from the issuer {found:?}, but {ISSUER_KEY} is {issuer:?}"
                ));
            }
        }
        if !self.audiences.is_empty() {
            let found = token.texts("aud").unwrap_or_default();
            if !found.iter().any(|audience| self.audiences.iter().any(|own| own == audience)) {
                return Err(format!(
                    "the token of {user:?} is for {found:?}, but {AUDIENCE_KEY} is {:?}",
                    self.audiences
                ));
            }
        }
        // Kafka ignores a scope of another type, but not a list with something else than texts.
        let has_scope = token.claim(&self.scope_claim).is_some_and(|scope| scope.is_string() || scope.is_array());
        let scope = if has_scope { token.texts(&self.scope_claim) } else { Some(Vec::new()) };
        let mut scope = scope.ok_or_else(|| format!("the token's claim {} is no text", self.scope_claim))?;
        let count = scope.len();
        scope.sort_unstable();
        scope.dedup();
        if scope.len() < count || scope.iter().any(|scope| scope.trim().is_empty()) {
            return Err(format!("the token of {user:?} has an empty or repeated scope"));
        }
        Ok(Bearer { user: user.into(), expires_at_ms })
    }
}
