//! Tokens without a signature: for tests. Kafka takes them if nobody has configured a validator.

use super::token::Token;
use super::{Bearer, Refusal};
use crate::security::sasl::jaas::Entry;
use crate::security::sasl::{SaslError, wrong};

/// The options `unsecuredValidator...` of the JAAS entry.
pub struct UnsecuredTokens {
    user_claim: String,
    scope_claim: String,
    needed_scope: Vec<String>,
    clock_skew_ms: i64,
}

impl UnsecuredTokens {
    pub fn new(entry: &Entry) -> Result<Self, SaslError> {
        let option = |name: &str| {
            let value = entry.option(&format!("unsecuredValidator{name}"));
            value.map(|value| value.0.trim().to_owned()).filter(|value| !value.is_empty())
        };
        let skew = option("AllowableClockSkewMs").unwrap_or_else(|| "0".into());
        let Some(clock_skew_ms) = skew.parse::<i32>().ok().filter(|skew| *skew >= 0) else {
            return wrong("the JAAS option unsecuredValidatorAllowableClockSkewMs must be a number of milliseconds");
        };
        Ok(Self {
            user_claim: option("PrincipalClaimName").unwrap_or_else(|| "sub".into()),
            scope_claim: option("ScopeClaimName").unwrap_or_else(|| "scope".into()),
            needed_scope: option("RequiredScope").unwrap_or_default().split_whitespace().map(Into::into).collect(),
            clock_skew_ms: clock_skew_ms.into(),
        })
    }

    pub fn check(&self, token: &str, now_ms: i64) -> Result<Bearer, Refusal> {
        // Kafka reads the usual base64 here, and writes the one for URLs.
        let token = token.replace('+', "-").replace('/', "_");
        let token = Token::read(&token).ok_or_else(|| Refusal::new("the client sent no JSON Web Token"))?;
        if token.header.get("alg").and_then(|alg| alg.as_str()) != Some("none") || !token.signature.is_empty() {
            return Err(Refusal::new(
                "the token is signed, but this listener takes only tokens without a signature: \
                 set oauthbearer.sasl.server.callback.handler.class",
            ));
        }
        let user = token.text(&self.user_claim).filter(|user| !user.trim().is_empty());
        let user = user.ok_or_else(|| Refusal::new(format!("the token has no claim {}", self.user_claim)))?;
        let time = |name| token.time_ms(name).map_err(Refusal::new);
        let expires_at_ms = time("exp")?.ok_or_else(|| Refusal::new("the token has no claim exp"))?;
        let issued_at_ms = time("iat")?;
        if issued_at_ms.is_some_and(|issued_at_ms| issued_at_ms > now_ms + self.clock_skew_ms) {
            return Err(Refusal::new(format!("the token of {user:?} is from the future: compare the clocks")));
        }
        if now_ms - self.clock_skew_ms >= expires_at_ms {
            return Err(Refusal::new(format!("the token of {user:?} has expired")));
        }
        if issued_at_ms.is_some_and(|issued_at_ms| issued_at_ms >= expires_at_ms) {
            return Err(Refusal::new(format!("the token of {user:?} expires before it begins")));
        }
        let scope = token.texts(&self.scope_claim);
        let scope = scope.ok_or_else(|| Refusal::new(format!("the token's claim {} is no text", self.scope_claim)))?;
        if let Some(missing) = self.needed_scope.iter().find(|needed| !scope.iter().any(|has| has.trim() == **needed)) {
            return Err(Refusal {
                why: format!("the token of {user:?} lacks the scope {missing}"),
                scope: Some(format!("[{}]", self.needed_scope.join(", "))),
            });
        }
        Ok(Bearer { user: user.into(), expires_at_ms })
    }
}
