//! Which values of a connector's configuration nobody sees. Kafka Connect itself returns them all.

use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{CLASS, Config, rest};
use crate::Visit;

pub const HIDDEN: &str = "[hidden]";

/// Many plugins declare their secrets as plain strings, and converters and clients are not declared at all.
const SECRET_WORDS: [&str; 17] = [
    "pass",
    "pwd",
    "secret",
    "token",
    "credential",
    "jaas",
    "userinfo",
    "private",
    "apikey",
    "accesskey",
    "accountkey",
    "keyfile",
    "authorization",
    "bearer",
    "license",
    "connectionstring",
    "webhook",
];
const SECRET_ENDINGS: [&str; 6] = ["key", "keys", "auth", "headers", "salt", "sig"];
/// What is shown if the worker cannot tell a plugin's secrets.
const HARMLESS_KEYS: [&str; 5] = [CLASS, "name", "tasks.max", "topics", "topic"];
/// Shorter texts occur everywhere in a stack trace.
const MIN_SCRUBBED_BYTES: usize = 3;

#[derive(Deserialize)]
struct Declared {
    name: String,
    #[serde(rename = "type")]
    kind: String,
}

/// The hidden values by key.
pub struct Secrets(BTreeMap<String, String>);

impl Secrets {
    pub async fn of(visit: &Visit, config: &Config) -> Self {
        let declared: Option<Vec<Declared>> =
            match config.get(CLASS).and_then(|class| rest::segment(class.as_ref()?).ok()) {
                Some(class) => rest::get(visit, &format!("connector-plugins/{class}/config")).await.ok(),
                None => None,
            };
        let is_declared = |key: &str| match &declared {
            Some(all) => all.iter().any(|one| one.name == key && one.kind == "PASSWORD"),
            None => !HARMLESS_KEYS.contains(&key),
        };

        let all = config.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        Self(all.filter(|(key, value)| is_declared(key) || is_secret_name(key) || !inside(value).is_empty()).collect())
    }

    pub fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Errors often quote a configuration.
    pub fn scrub(&self, text: &str) -> String {
        let mut secrets: Vec<&str> = self.0.values().map(String::as_str).collect();
        secrets.extend(self.0.values().flat_map(|value| inside(value)));
        // A config provider fills in secrets that the configuration does not have.
        secrets.extend(inside(text));

        secrets.retain(|secret| secret.len() >= MIN_SCRUBBED_BYTES);
        secrets.sort_unstable_by_key(|secret| Reverse(secret.len()));
        secrets.into_iter().fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN))
    }
}

fn is_secret_name(name: &str) -> bool {
    let letters = name.to_ascii_lowercase().replace(['.', '_', '-'], "");
    SECRET_WORDS.iter().any(|word| letters.contains(word)) || SECRET_ENDINGS.iter().any(|end| letters.ends_with(end))
}

/// The secrets in texts such as `db://user:SECRET@host`, `jdbc:oracle:thin:user/SECRET@host`, `?password=SECRET`
/// and `{"token": "SECRET"}`.
fn inside(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for word in text.split_whitespace() {
        let login = word.rsplit_once('@').map(|(login, _)| login).filter(|login| login.contains(':'));
        found.extend(login.and_then(|login| login.rsplit([':', '/']).next()));
    }

    for (at, sign) in text.match_indices("=").chain(text.match_indices("\":")) {
        let (before, after) = text.split_at(at);
        let name = before.trim_end().rsplit(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c)).next();
        if name.is_some_and(is_secret_name) {
            let value = after.trim_start_matches(sign).trim_start_matches([' ', '"', '\'']);
            found.extend(value.split(|c: char| c.is_whitespace() || "&;\"'".contains(c)).next());
        }
    }

    found.retain(|secret| !secret.is_empty());
    found
}
