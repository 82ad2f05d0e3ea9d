//! Which values of a connector's configuration a user does not see. Kafka Connect itself returns them all.
//!
//! An error can quote a secret in any form: cut, encoded, or from an earlier configuration. No search finds them all. So
//! a message keeps only the words that are known to be harmless, and only for those who may edit connectors.

use futures_util::future::join_all;
use percent_encoding::percent_decode_str;
use regex::Regex;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use super::{CLASS, Config, rest, words};
use crate::Visit;
use crate::api::request::access::Resource;
use crate::security::acl::Operation::{Alter, AlterConfigs};

pub const HIDDEN: &str = "[hidden]";

/// Many plugins declare their secrets as plain strings.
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
const SECRET_ENDINGS: [&str; 9] = ["signature", "cookie", "jwt", "key", "keys", "auth", "headers", "salt", "sig"];
/// Connect's own settings, which a plugin's list can lack.
const CONNECT_KEYS: &str = r"(?x)^(
    name | connector\.class | tasks\.max(\.enforce)? | topics? | topics\.regex | config\.action\.reload
    | (key|value|header)\.converter(\.schemas\.enable | \.schema\.registry\.url)?
    | (transforms|predicates)(\.[^.]+\.(type|predicate|negate))?
    | errors\.(tolerance | retry\.(timeout|delay\.max\.ms) | log\.(enable|include\.messages))
    | errors\.deadletterqueue\.(topic\.(name|replication\.factor) | context\.headers\.enable)
    | topic\.creation\.(groups | [^.]+\.(include|exclude|partitions|replication\.factor|cleanup\.policy))
    | exactly\.once\.support | transaction\.boundary(\.interval\.ms)? | offsets\.storage\.topic
    | (producer|consumer|admin)\.override\.(bootstrap\.servers | (group|client)\.id | auto\.offset\.reset
        | security\.protocol | sasl\.mechanism | compression\.type | acks | [a-z.]+\.(ms|bytes|size|records))
)$";
/// The worker refuses a value that does not fit its type.
const TYPES_WITHOUT_TEXT: [&str; 6] = ["BOOLEAN", "SHORT", "INT", "LONG", "DOUBLE", "CLASS"];
/// A name, a file's path, `host:port`, or a URL that has no more than a host and the name of a database.
const SIMPLE_VALUE: &str = r"^([\w./*${}-]*(:\d+)?|[a-z0-9:+]+://[\w.-]+(:\d+)?/?|jdbc:\w+://[\w.-]+(:\d+)?/\w+)$";
/// The start of a stack trace's line that comes from the code: the class of an exception, or a frame.
const CODE_IN_TRACE: &str = r"^((Caused by: )?([a-z]\w*\.)+[\w$]*(Exception|Error)\b|\tat [\w.$/<>]+\(\w+\.\w+:\d+\)$)";
const NO_MESSAGE: &str = "only users who may edit connectors see the message";
/// `${file:/path:key}`: the worker fills in a secret that the broker never sees.
const PROVIDED_VALUE: &str = r"\$\{[^}]*:";
/// A shorter word is a part of most secrets by chance.
const MIN_PART_BYTES: usize = 4;
/// Enough for an HTTP status.
const MAX_NUMBER_DIGITS: usize = 3;
const PUNCTUATION: [char; 11] = ['.', ',', ':', ';', '!', '?', '\'', '"', '`', '(', ')'];

/// The first group of each is a secret, whatever its key is.
const SECRET_SHAPES: [&str; 9] = [
    // `db://user:SECRET@host`, `https://SECRET@host`, `jdbc:oracle:thin:user/SECRET@host` and `user:SECRET@tcp(host)`.
    r"://[^\s:/@]*:(\S+)@",
    r"://([^\s:/@]+)@",
    r#":[a-z0-9_]+/("[^"]+"|\S+)@"#,
    r"(?:^|\s)[^\s:/]+:([^\s/]\S*)@",
    r"(?:bearer|authorization[^a-z]+[a-z]+|^basic) +([a-z0-9._~+/=-]{6,})",
    // YAML, HTTP headers, XML and command lines.
    r"(?:password|secret|token|api[_-]?key)(?:: *|>)([^\s<,]+)",
    r"--(?:password|secret|token) +(\S+)",
    r"(?s)PRIVATE KEY-----(.+?)(?:-----END|$)",
    r"(?:://hooks\.[a-z.]+|/webhook[a-z0-9]*)/([a-z0-9/@_-]+)",
];

static SHAPES: LazyLock<Vec<Regex>> =
    LazyLock::new(|| SECRET_SHAPES.iter().flat_map(|shape| Regex::new(&format!("(?i){shape}"))).collect());

static OF_CONNECT: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(CONNECT_KEYS).ok());
static SIMPLE: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(SIMPLE_VALUE).ok());
static PROVIDED: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(PROVIDED_VALUE).ok());
static CODE: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(CODE_IN_TRACE).ok());

#[derive(Deserialize)]
struct Declared {
    name: String,
    #[serde(rename = "type")]
    kind: String,
}

/// The connector, or one of its converters, transformations and predicates.
struct Plugin {
    /// What stands before its keys.
    prefix: String,
    /// `None` if the worker cannot tell.
    declared: Option<Vec<Declared>>,
}

impl Plugin {
    /// `None` if the key names no plugin that has settings.
    async fn named_by(visit: &Visit, config: &Config, key: &str) -> Option<Self> {
        let prefix = match key.split('.').collect::<Vec<_>>().as_slice() {
            _ if key == CLASS => String::new(),
            ["key" | "value" | "header", "converter"] => format!("{key}."),
            [kind @ ("transforms" | "predicates"), alias, "type"] => format!("{kind}.{alias}."),
            _ => return None,
        };
        config.keys().find(|other| *other != key && other.starts_with(&prefix))?;

        let declared = match config.get(key).and_then(|class| rest::segment(class.as_ref()?.trim()).ok()) {
            Some(class) => rest::get(visit, &format!("connector-plugins/{class}/config")).await.ok(),
            None => None,
        };
        Some(Self { prefix, declared })
    }

    fn declaration(&self, key: &str) -> Option<&Declared> {
        let name = key.strip_prefix(&self.prefix)?;
        self.declared.as_ref()?.iter().find(|one| one.name == name)
    }
}

/// Plugins also read keys that they do not declare, so any of those can hold a secret.
fn is_harmless(plugins: &[Option<Plugin>], key: &str, value: &str, may_edit: bool) -> bool {
    let declared: Vec<&Declared> = plugins.iter().flatten().filter_map(|plugin| plugin.declaration(key)).collect();
    if declared.iter().any(|one| one.kind == "PASSWORD") {
        return false;
    }
    if matches!(value, "true" | "false") || matches!(key, "name" | "topics.regex") {
        return true;
    }

    let is_simple = SIMPLE.as_ref().is_some_and(|simple| value.split(',').all(|item| simple.is_match(item.trim())));
    let is_of_connect = OF_CONNECT.as_ref().is_some_and(|keys| keys.is_match(key));
    let has_no_text = declared.iter().all(|one| TYPES_WITHOUT_TEXT.contains(&one.kind.as_str()));
    let is_allowed_by_plugin = !declared.is_empty() && (has_no_text || may_edit);
    is_simple && (is_of_connect || is_allowed_by_plugin)
}

/// What is hidden from one user.
pub struct Secrets {
    by_key: BTreeMap<String, String>,
    /// The keys and values of the configuration that this user sees.
    visible: BTreeSet<String>,
    may_edit: bool,
}

impl Secrets {
    pub async fn of(visit: &Visit, config: &Config) -> Self {
        let mut asked = vec![Plugin::named_by(visit, config, CLASS)];
        asked.extend(config.keys().filter(|key| *key != CLASS).map(|key| Plugin::named_by(visit, config, key)));
        let plugins = join_all(asked).await;

        let has_right = |operation| visit.access().shows(operation, Resource::Cluster);
        let may_edit = visit.console.is_writable() && has_right(Alter) && has_right(AlterConfigs);
        let is_secret = |key: &str, value: &str| {
            !is_harmless(&plugins, key, value, may_edit) || is_secret_name(key) || !inside(value).is_empty()
        };

        let all = config.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        let (by_key, shown): (BTreeMap<String, String>, _) = all.partition(|(key, value)| is_secret(key, value));

        let items = shown.values().flat_map(|value| value.split(',')).map(|item| item.trim().to_owned());
        Self { by_key, visible: items.chain(config.keys().cloned()).collect(), may_edit }
    }

    pub fn has(&self, key: &str) -> bool {
        self.by_key.contains_key(key)
    }

    /// Errors often quote a configuration.
    pub fn scrub(&self, text: &str) -> String {
        if !self.may_edit {
            return without_messages(text);
        }

        let known: Vec<&str> = self.by_key.values().map(String::as_str).chain(inside(text)).collect();
        let known = known.join("\n");
        let secrets = format!("{known}\n{}", percent_decode_str(&known).decode_utf8_lossy()).to_lowercase();
        let knows_all = PROVIDED.as_ref().is_some_and(|provided| !provided.is_match(&known));

        let mut lines: Vec<String> =
            text.lines().filter_map(|line| self.scrub_line(line, &secrets, knows_all)).collect();
        lines.dedup_by(|one, other| one == other && one.as_str() == HIDDEN);
        lines.join("\n")
    }

    /// `secrets` is in lower case. Unless the broker `knows_all` of them, even a common word can be one.
    fn scrub_line(&self, line: &str, secrets: &str, knows_all: bool) -> Option<String> {
        let code_in = |text: &str| CODE.as_ref().and_then(|code| code.find(text)).map(|found| found.end());
        if line.starts_with("\tat ") || line.starts_with("\t... ") {
            return code_in(line).map(|_| line.to_owned());
        }

        let message = line.strip_prefix("Caused by: ");
        let mut shown: Vec<&str> = Vec::from_iter(message.map(|_| "Caused by:"));
        let mut follows_common_word = false;
        for token in message.unwrap_or(line).split_whitespace() {
            let word = token.trim_matches(PUNCTUATION);
            let lowercase = word.to_lowercase();
            let is_name = code_in(word) == Some(word.len()) || self.visible.contains(word);
            let is_common = knows_all && words::is_common(&lowercase);
            let is_number = word.len() <= MAX_NUMBER_DIGITS && word.bytes().all(|byte| byte.is_ascii_digit());

            let is_known = is_name || is_common || (is_number && follows_common_word);
            // A user chooses the names. If a part of a secret hid one, they could guess the secret letter by letter.
            let may_be_cut = is_common && word.len() >= MIN_PART_BYTES;
            let is_secret = if may_be_cut { secrets.contains(&lowercase) } else { has_word(secrets, &lowercase) };

            let is_shown = is_known && !word.is_empty() && !is_secret;
            follows_common_word = is_shown && is_common;
            if is_shown {
                shown.push(token);
            } else if shown.last() != Some(&HIDDEN) {
                shown.push(HIDDEN);
            }
        }
        Some(shown.join(" "))
    }
}

fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, _)| {
        let (before, _) = text.split_at(at);
        let (_, after) = text.split_at(at + word.len());
        !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric)
    })
}

fn without_messages(trace: &str) -> String {
    let of_code = trace.lines().filter_map(|line| Some(CODE.as_ref()?.find(line)?.as_str()));
    let explained =
        |line: &str| if line.starts_with('\t') { line.to_owned() } else { format!("{line} ({NO_MESSAGE})") };
    let lines: Vec<String> = of_code.map(explained).collect();

    if lines.is_empty() { format!("Kafka Connect reports an error ({NO_MESSAGE})") } else { lines.join("\n") }
}

fn is_secret_name(name: &str) -> bool {
    let letters = name.to_ascii_lowercase().replace(['.', '_', '-'], "");
    SECRET_WORDS.iter().any(|word| letters.contains(word)) || SECRET_ENDINGS.iter().any(|end| letters.ends_with(end))
}

/// The secrets of [`SECRET_SHAPES`], and those in texts such as `?password=SECRET` and `{"token": "SECRET"}`.
fn inside(text: &str) -> Vec<&str> {
    let matches = SHAPES.iter().flat_map(|shape| shape.captures_iter(text));
    let mut found: Vec<&str> = matches.filter_map(|groups| Some(groups.get(1)?.as_str().trim_matches('"'))).collect();

    for (at, sign) in ["=", ":"].into_iter().flat_map(|sign| text.match_indices(sign)) {
        let (before, after) = text.split_at(at);
        // A stack trace has a colon after the name of each exception.
        let is_assignment = sign == "=" || before.trim_end().ends_with(['"', '\'']);
        let before = before.trim_end_matches([' ', '"', '\'', '\\']);
        let name = before.rsplit(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c)).next();
        if is_assignment && name.is_some_and(is_secret_name) {
            found.extend(first_value(after.trim_start_matches(sign).trim_start()));
        }
    }

    found.retain(|secret| !secret.is_empty());
    found
}

/// In quotes, or in JDBC's braces, a value can have spaces and separators.
fn first_value(text: &str) -> Option<&str> {
    for (open, close) in [("\\\"", "\\\""), ("\"", "\""), ("'", "'"), ("{", "}")] {
        if let Some(rest) = text.strip_prefix(open) {
            let mut candidates = rest.match_indices(close).map(|(at, _)| rest.split_at(at).0);
            return candidates.find(|value| !value.ends_with('\\')).or_else(|| rest.lines().next());
        }
    }
    text.split(|c: char| c.is_whitespace() || "&;\"'".contains(c)).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_secret_stays_in_an_error() {
        assert_eq!(SHAPES.len(), SECRET_SHAPES.len());
        for text in [
            "amqp://ann:hush/a:hush@b@host/x",
            "redis://:hush@host",
            "https://hush@host",
            "jdbc:oracle:thin:ann/\"a hush\"@host",
            "ann:hush@tcp(host)/db",
            "jdbc:sqlserver://host;password={a;hush};x=1",
            r#"Module required username="ann" password="a \" hush";"#,
            r#"{\"token\" : \"a hush\"}"#,
            "{'secret': 'a hush'}",
            "Accept:text/plain|Authorization: Basic hush1234",
            "X-Api-Key:hush",
            "<password>hush</password>",
            "load --password hush",
            "-----BEGIN PRIVATE KEY-----\nhush\n-----END PRIVATE KEY-----",
            "https://hooks.example.com/services/T1/hush",
            "db://ann:%68ush@host refuses hush",
        ] {
            // A common word, which only its place shows to be a secret.
            let text = text.replace("hush", "heap").replace("%68ush", "%68eap");
            assert!(!inside(&text).is_empty(), "{text}");

            let shown = with_secret("").scrub(&text);
            assert!(!shown.contains("heap"), "{shown}");
        }
    }

    fn with_secret(secret: &str) -> Secrets {
        let by_key = BTreeMap::from([("pin".to_owned(), secret.to_owned())]);
        Secrets { by_key, visible: BTreeSet::from(["orders".to_owned()]), may_edit: true }
    }

    #[test]
    fn an_editor_sees_a_secret_in_no_form() {
        for (secret, quoted) in [
            ("hush", "YW5uOmh1c2g="),
            ("hush", "HUSH"),
            ("hush", "[104, 117, 115, 104]"),
            ("hush", "the-earlier-one"),
            ("hush&more", "hush%26more"),
            ("broken pipe dream", "'Broken pipe...'"),
            ("42", "42"),
            ("?!", "?!"),
        ] {
            let trace = |quoted: &str| {
                format!("Caused by: a.IOException: Status 401 for {quoted} in 'orders'\n\tat a.B.c(B.java:7)")
            };
            assert_eq!(with_secret(secret).scrub(&trace(quoted)), trace(HIDDEN));
        }
    }

    #[test]
    fn a_config_provider_can_make_any_word_a_secret() {
        let shown = with_secret("${file:/run/db:pin}").scrub("a.IOException: broken pipe is wrong for orders");
        assert_eq!(shown, "a.IOException: [hidden] orders");
    }

    #[test]
    fn everyday_values_are_no_secrets() {
        for text in ["jdbc:mysql://db:3306/shop?user=ann", "ann@example.com", "a.InvalidTokenException: It is too old"]
        {
            assert!(inside(text).is_empty(), "{text}");
        }
    }
}
