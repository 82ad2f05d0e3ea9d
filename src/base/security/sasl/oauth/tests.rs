use super::message::{ClientFirst, client_first, write};
use super::*;
use crate::security::fuzz;
use crate::security::sasl::server::{Login, ServerSasl};
use crate::security::sasl::tests::{TestUsers, lookup, server};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Keys and tokens that the Python library joserfc has made.
const TOKENS: &str = include_str!("fixtures/tokens.json");
pub const NOW_MS: i64 = 1_700_000_060_000;
const EXPIRES_MS: i64 = 1_700_003_600_000;

const HANDLER: (&str, &str) = (
    "oauthbearer.sasl.server.callback.handler.class",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
);
const JAAS: (&str, &str) = (
    "oauthbearer.sasl.jaas.config",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredValidatorRequiredScope=\"read\";",
);

/// An identity provider with one key, in a file.
pub struct Provider {
    key: EcdsaKeyPair,
    file: tempfile::NamedTempFile,
}

impl Provider {
    pub fn new() -> Self {
        let provider = Self {
            key: EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap(),
            file: tempfile::NamedTempFile::new().unwrap(),
        };
        std::fs::write(provider.file.path(), provider.keys("1").to_string()).unwrap();
        provider
    }

    pub fn url(&self) -> String {
        format!("file://{}", self.file.path().display())
    }

    pub fn keys(&self, id: &str) -> Value {
        let point = self.key.public_key().as_ref();
        let part = |range| URL_SAFE_NO_PAD.encode(&point[range]);
        json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": id, "x": part(1..33), "y": part(33..65)}]})
    }

    fn sign(&self, header: &Value, claims: &dyn ToString) -> String {
        let part = |json: &dyn ToString| URL_SAFE_NO_PAD.encode(json.to_string());
        let signed = format!("{}.{}", part(header), part(claims));
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    /// A good token, with some claims changed. `null` removes a claim.
    pub fn token(&self, changes: &Value) -> String {
        let mut claims = json!({
            "iss": "https://issuer", "aud": ["other", "kafka"], "sub": "alice", "iat": 1_700_000_000, "exp": 1_700_003_600,
        });
        for (name, value) in changes.as_object().unwrap() {
            claims[name] = value.clone();
        }
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        self.sign(&json!({"alg": "ES256", "kid": "1"}), &claims)
    }
}

/// A listener that knows the provider, with further keys.
pub fn listener(url: &str, more: &[(&str, &str)]) -> Result<Arc<ServerSasl>, SaslError> {
    let mut keys = vec![
        HANDLER,
        ("sasl.oauthbearer.jwks.endpoint.url", url),
        ("sasl.oauthbearer.expected.audience", "spare, kafka"),
        ("sasl.oauthbearer.expected.issuer", "https://issuer"),
    ];
    keys.extend(more);
    server(&keys, &[Mechanism::OauthBearer])
}

/// What a login with this token leads to: the user, or the answer to the client and the reason for the log.
fn login(rules: &Arc<ServerSasl>, token: &str) -> Result<(String, Option<i64>), (String, String)> {
    let mut login = Login::new(Mechanism::OauthBearer, Arc::clone(rules));
    let users = TestUsers::default();
    match login.step(&write(token, &BTreeMap::new()).unwrap(), &users, NOW_MS) {
        Step::Done { answer, user, expires_at_ms, .. } if answer.is_empty() => Ok((user.to_string(), expires_at_ms)),
        Step::Continue(answer) => match login.step(b"\x01", &users, NOW_MS) {
            Step::Failed { why, answer: None } => Err((String::from_utf8(answer).unwrap(), why)),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn why(rules: &Arc<ServerSasl>, token: &str) -> String {
    let (answer, why) = login(rules, token).unwrap_err();
    assert_eq!(answer, r#"{"status":"invalid_token"}"#);
    why
}

fn error(result: Result<Arc<ServerSasl>, SaslError>) -> String {
    result.err().unwrap().to_string()
}

#[test]
fn tokens_of_another_library_are_checked() {
    let fixtures: Value = serde_json::from_str(TOKENS).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), TOKENS).unwrap();
    let rules = listener(&format!("file:{}", file.path().display()), &[]).unwrap();
    assert_eq!(rules.warnings(), &[] as &[String]);
    for (name, token) in fixtures["tokens"].as_object().unwrap() {
        let token = token.as_str().unwrap();
        match name.as_str() {
            "foreign" => assert_eq!(why(&rules, token), "the token's signature is wrong"),
            // The public key as a shared secret, and no signature at all.
            "HS256" | "none" => assert!(why(&rules, token).ends_with("which is not safe here"), "{name}"),
            _ => assert_eq!(login(&rules, token), Ok(("alice".into(), Some(EXPIRES_MS))), "{name}"),
        }
    }
}

/// `BrokerJwtValidator` of Kafka 4.4 decides the same about these tokens.
#[test]
fn each_claim_is_checked() {
    let provider = Provider::new();
    let rules = listener(&provider.url(), &[]).unwrap();
    for good in [
        json!({}),
        json!({"aud": "kafka"}),
        json!({"exp": 1_700_000_031}),
        json!({"nbf": 1_700_000_090}),
        json!({"scope": "a b"}),
        json!({"scope": ["a", "b"]}),
        json!({"sub": " alice "}),
        json!({"scope": 7}),
        json!({"iat": 1_700_003_000}),
    ] {
        assert_eq!(login(&rules, &provider.token(&good)).unwrap().0, "alice", "{good}");
    }
    assert_eq!(login(&rules, &provider.token(&json!({"sub": "alice\u{a0}"}))).unwrap().0, "alice\u{a0}");
    for (bad, part) in [
        (json!({"exp": null}), "no claim exp"),
        (json!({"iat": null}), "no claim iat"),
        (json!({"sub": null}), "no claim sub"),
        (json!({"sub": " "}), "no claim sub"),
        (json!({"sub": 7}), "no claim sub"),
        (json!({"exp": 1_700_000_030}), "expired 30 s ago"),
        (json!({"exp": "1700003600"}), "exp is no time"),
        (json!({"nbf": 1_700_000_091}), "not valid yet: compare the clocks"),
        (json!({"iat": 1_700_003_601}), "expires before it begins"),
        (json!({"iss": null}), "is from the issuer None"),
        (json!({"iss": "https://issuer/"}), "is from the issuer Some(\"https://issuer/\")"),
        (json!({"aud": null}), "is for []"),
        (json!({"aud": "kafka2"}), "is for [\"kafka2\"]"),
        (json!({"scope": [7]}), "scope is no text"),
        (json!({"scope": ""}), "an empty or repeated scope"),
        (json!({"scope": ["a", "a"]}), "repeated scope"),
    ] {
        let why = why(&rules, &provider.token(&bad));
        assert!(why.contains(part), "{bad}: {why}");
    }
}

#[test]
fn only_the_provider_can_sign() {
    let provider = Provider::new();
    let rules = listener(&provider.url(), &[]).unwrap();
    let claims =
        json!({"iss": "https://issuer", "aud": "kafka", "sub": "alice", "iat": 1_700_000_000, "exp": 1_700_003_600});
    for (header, part) in [
        (json!({"alg": "none"}), "\"none\", which is not safe"),
        (json!({"alg": "None"}), "\"None\", which is not safe"),
        (json!({}), "not safe"),
        (json!({"alg": "HS256", "kid": "1"}), "not safe"),
        (json!({"alg": "ES256", "kid": "2"}), "no key"),
        (json!({"alg": "ES384", "kid": "1"}), "signature is wrong"),
        (json!({"alg": "RS256", "kid": "1"}), "signature is wrong"),
        (json!({"alg": "ES256", "kid": "1", "crit": ["b64"], "b64": false}), "extension"),
    ] {
        let why = why(&rules, &provider.sign(&header, &claims));
        assert!(why.contains(part), "{header}: {why}");
    }
    // Without a key id, every key may fit.
    assert!(login(&rules, &provider.sign(&json!({"alg": "ES256"}), &claims)).is_ok());
    assert!(why(&rules, &Provider::new().token(&json!({}))).contains("signature is wrong"));
    let token = provider.token(&json!({}));
    let (signed, signature) = token.rsplit_once('.').unwrap();
    let other = provider.token(&json!({"sub": "admin"}));
    let forged = format!("{}.{signature}", other.rsplit_once('.').unwrap().0);
    assert!(why(&rules, &forged).contains("signature is wrong"));
    assert!(why(&rules, &format!("{signed}.")).contains("signature is wrong"));
    assert!(why(&rules, "abc").contains("no JSON Web Token"));

    let twice = claims.to_string().replace('}', r#","sub":"admin"}"#);
    assert!(why(&rules, &provider.sign(&json!({"alg": "ES256"}), &twice)).contains("no JSON Web Token"));
}

#[test]
fn a_key_for_encryption_signs_nothing() {
    let provider = Provider::new();
    for (operation, is_accepted) in [("encrypt", false), ("verify", true)] {
        let mut keys = provider.keys("1");
        keys["keys"][0]["key_ops"] = json!([operation]);
        std::fs::write(provider.file.path(), keys.to_string()).unwrap();

        let rules = listener(&provider.url(), &[]).unwrap();
        assert_eq!(login(&rules, &provider.token(&json!({}))).is_ok(), is_accepted, "{operation}");
    }
}

#[test]
fn a_listener_that_cannot_check_tokens_does_not_start() {
    let provider = Provider::new();
    let url = provider.url();
    let jwks = ("sasl.oauthbearer.jwks.endpoint.url", &*url);
    let audience = ("sasl.oauthbearer.expected.audience", "kafka");
    let issuer = ("sasl.oauthbearer.expected.issuer", "https://issuer");
    let start = |keys: &[(&str, &str)]| server(keys, &[Mechanism::OauthBearer]);
    // CVE-2026-110985, CVE-2026-110952.
    assert!(error(start(&[HANDLER, audience, issuer])).contains("without sasl.oauthbearer.jwks.endpoint.url"));
    assert!(error(start(&[HANDLER, jwks, issuer])).contains("needs sasl.oauthbearer.expected.audience"));
    assert!(error(start(&[HANDLER, jwks, audience])).contains("needs sasl.oauthbearer.expected.issuer"));
    let open =
        [("sasl.oauthbearer.allow.unverified.audience", "true"), ("sasl.oauthbearer.allow.unverified.issuer", "true")];
    let rules = start(&[HANDLER, jwks, open[0], open[1]]).unwrap();
    assert_eq!(rules.warnings().len(), 2);
    assert!(login(&rules, &provider.token(&json!({"iss": null, "aud": "x"}))).is_ok());

    // Kafka would take every token here.
    assert!(error(start(&[JAAS, jwks])).contains("nothing uses it"));
    assert!(error(start(&[JAAS, ("sasl.server.callback.handler.class", HANDLER.1)])).contains("in front"));
    assert!(error(start(&[(HANDLER.0, "com.example.Handler"), JAAS])).contains("com.example.Handler"));
    assert!(error(start(&[])).contains("needs oauthbearer.sasl.jaas.config"));
    for url in ["file:///no/such/file", "ftp://x/y", "https:///x", "x"] {
        assert!(listener(url, &[]).is_err(), "{url}");
    }
    assert!(error(listener(&url, &[("sasl.oauthbearer.clock.skew.seconds", "-1")])).contains("must be a number"));
    std::fs::write(provider.file.path(), "{\"keys\": []}").unwrap();
    assert!(error(listener(&url, &[])).contains("has no keys"));
}

#[test]
fn unsecured_tokens_work_with_a_loud_warning() {
    let rules = server(&[JAAS], &[Mechanism::OauthBearer]).unwrap();
    assert!(rules.warnings()[0].contains("EVERYBODY CAN LOG IN AS ANY USER"));
    let token = |claims: Value| {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        format!("{}.{}.", part(&json!({"alg": "none"})), part(&claims))
    };
    let good = token(json!({"sub": "alice", "exp": 1_700_003_600.5, "scope": ["read"]}));
    assert_eq!(login(&rules, &good), Ok(("alice".into(), Some(EXPIRES_MS + 500))));
    assert_eq!(
        login(&rules, &token(json!({"sub": "alice", "exp": 1_700_003_600}))).unwrap_err(),
        (
            r#"{"status":"insufficient_scope", "scope":"[read]"}"#.into(),
            "the token of \"alice\" lacks the scope read".into()
        )
    );
    for (claims, part) in [
        (json!({"sub": "alice", "exp": 1_700_000_060}), "has expired"),
        (json!({"sub": "alice", "exp": 1_700_003_600, "iat": 1_700_000_061}), "from the future"),
        (json!({"sub": "alice"}), "no claim exp"),
        (json!({"exp": 1_700_003_600}), "no claim sub"),
    ] {
        let why = why(&rules, &token(claims));
        assert!(why.contains(part), "{why}");
    }
    assert!(why(&rules, &Provider::new().token(&json!({}))).contains("takes only tokens without a signature"));
}

#[test]
fn the_first_message_is_read_as_kafka_reads_it() {
    let read = |message: &str| {
        let message = message.replace('^', "\x01");
        client_first(message.as_bytes())
            .map(|ClientFirst { wanted_identity, token }| (wanted_identity, token.to_owned()))
    };
    let token = |identity: Option<&str>| Some((identity.map(Into::into), "a.b.c==".into()));
    assert_eq!(read("n,,^auth=Bearer a.b.c==^^"), token(None));
    assert_eq!(read("n,,^auth=bearer   a.b.c==^^"), token(None));
    assert_eq!(read("n,a=x=2Cy,^host=server^port=9092^auth=BEARER a.b.c==^^"), token(Some("x,y")));
    for message in [
        "",
        "^",
        "n,,^^",
        "n,,^auth=Bearer a.b.c^",
        "n,,^auth=Bearer a.b.c^^x",
        "n,,^auth=Basic a.b.c^^",
        "n,,^auth=Bearer^^",
        "n,,^auth=Bearer =^^",
        "n,,^auth=Bearer a=b^^",
        "n,,^host=x^^",
        "n,,^auth=Bearer a.b.c^1=x^^",
        "n,,^auth=Bearer a.b.c^x=^^",
        "n,b=x,^auth=Bearer a.b.c^^",
        "y,,^auth=Bearer a.b.c^^",
    ] {
        assert_eq!(read(message), None, "{message}");
    }
    let rules = server(&[JAAS], &[Mechanism::OauthBearer]).unwrap();
    let mut login = Login::new(Mechanism::OauthBearer, rules);
    let Step::Failed { why, .. } = login.step(b"n,,", &TestUsers::default(), NOW_MS) else { panic!() };
    assert_eq!(why, "the OAUTHBEARER message is malformed");
}

#[test]
fn nobody_acts_as_somebody_else() {
    let provider = Provider::new();
    let rules = listener(&provider.url(), &[]).unwrap();
    let step = |identity: &str| {
        let message = format!("n,a={identity},\x01auth=Bearer {}\x01\x01", provider.token(&json!({})));
        Login::new(Mechanism::OauthBearer, Arc::clone(&rules)).step(message.as_bytes(), &TestUsers::default(), NOW_MS)
    };
    assert!(matches!(step("alice"), Step::Done { .. }));
    assert!(matches!(step("admin"), Step::Failed { .. }));
}

#[test]
fn no_bytes_make_the_parsers_fail() {
    let mut runner = fuzz::runner(4000);
    let rules = listener(&Provider::new().url(), &[]).unwrap();
    let open = server(&[JAAS], &[Mechanism::OauthBearer]).unwrap();
    let json = prop_oneof![
        "\\PC{0,20}".prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        Just(json!([[], {}, null])),
        Just(json!(1e300)),
    ];
    let names = prop::sample::select(vec!["alg", "kid", "sub", "exp", "iat", "nbf", "aud", "iss", "scope", "crit"]);
    let object = proptest::collection::btree_map(names, json, 0..6).prop_map(|fields| json!(fields).to_string());
    let token = prop_oneof![
        "[-_a-zA-Z0-9.=]{0,60}",
        (object.clone(), object, "[-_a-zA-Z0-9]{0,20}").prop_map(|(header, claims, signature)| {
            format!("{}.{}.{signature}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims))
        }),
    ];
    runner
        .run(&(token, proptest::collection::vec(any::<u8>(), 0..100)), |(token, noise)| {
            let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
            for rules in [&rules, &open] {
                for message in [message.as_bytes(), &noise] {
                    let mut login = Login::new(Mechanism::OauthBearer, Arc::clone(rules));
                    let step = login.step(message, &TestUsers::default(), NOW_MS);
                    // Without a provider, such a token may even be right.
                    let is_open = Arc::ptr_eq(rules, &open);
                    let is_done = matches!(step, Step::Done { .. });
                    prop_assert!(is_open || !is_done);
                }
            }
            Ok(())
        })
        .unwrap();
}

#[test]
fn a_key_of_another_mechanism_does_not_count() {
    let keys = [("plain.sasl.server.callback.handler.class", HANDLER.1), JAAS];
    assert!(ServerSasl::new(&[Mechanism::OauthBearer], &lookup(&keys)).is_ok());
}
