//! JAAS: the text in which Java programs say who logs in and how. Read as Kafka and Java read it.
//!
//! ```text
//! value of sasl.jaas.config:  MODULE required username="alice" password="...";
//! file for -Djava.security.auth.login.config:  KafkaServer { MODULE required ...; };
//! ```
//!
//! Only Kafka's own modules are known, by name. Nothing is ever loaded.

use super::{Lookup, Mechanism, SaslError, Secret, wrong};
use crate::config::java_options;
use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;
use std::sync::Arc;

pub const CONFIG_KEY: &str = "sasl.jaas.config";

/// Sections of a JAAS file. A listener's own section is `LISTENER.KafkaServer`, with the listener in lower case.
pub const SERVER_SECTION: &str = "KafkaServer";
pub const CLIENT_SECTION: &str = "KafkaClient";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginModule {
    Plain,
    Scram,
    OauthBearer,
    Kerberos,
}

const MODULES: &[(&str, LoginModule)] = &[
    ("org.apache.kafka.common.security.plain.PlainLoginModule", LoginModule::Plain),
    ("org.apache.kafka.common.security.scram.ScramLoginModule", LoginModule::Scram),
    ("org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule", LoginModule::OauthBearer),
    ("com.sun.security.auth.module.Krb5LoginModule", LoginModule::Kerberos),
];

const FLAGS: &[&str] = &["required", "requisite", "sufficient", "optional"];

impl LoginModule {
    /// Whether the module is the usual one for a mechanism.
    pub(super) fn serves(self, mechanism: Mechanism) -> bool {
        match self {
            Self::Plain => mechanism == Mechanism::Plain,
            Self::Scram => matches!(mechanism, Mechanism::ScramSha256 | Mechanism::ScramSha512),
            Self::OauthBearer => mechanism == Mechanism::OauthBearer,
            Self::Kerberos => mechanism == Mechanism::Gssapi,
        }
    }
}

/// One login module with its options.
#[derive(Clone, Debug)]
pub struct Entry {
    pub module: LoginModule,
    pub(super) options: BTreeMap<String, Secret>,
}

impl Entry {
    pub(super) fn option(&self, name: &str) -> Option<&Secret> {
        self.options.get(name)
    }
}

/// An entry whose module nobody has looked at yet. JAAS files have sections of other programs too.
struct RawEntry {
    module: String,
    flag: String,
    options: BTreeMap<String, Secret>,
}

/// Reads a text that must have exactly one entry. `source` names it in errors.
pub(super) fn single(text: &str, source: &str) -> Result<Entry, SaslError> {
    let mut entries = entries(text, source)?;
    match (entries.pop(), entries.is_empty()) {
        (Some(entry), true) => Ok(entry),
        _ => wrong(format!("{source} must have exactly one login module")),
    }
}

/// The options `username` and `password` of a text with one entry.
pub fn user_and_password(text: &str) -> Option<(Arc<str>, Arc<str>)> {
    let entry = single(text, CONFIG_KEY).ok()?;
    let option = |name| entry.option(name).map(|value| Arc::clone(&value.0));
    option("username").zip(option("password"))
}

/// The first `username` and `password` of a [`section`], whatever its modules are. ZooKeeper's client takes them so.
pub fn any_user_and_password(text: &str) -> Option<(Arc<str>, Arc<str>)> {
    let mut tokens = Tokens::new(text);
    let mut entries = std::iter::from_fn(|| raw_entry(tokens.next()?, &mut tokens, CONFIG_KEY).ok());
    entries.find_map(|mut entry| Some((entry.options.remove("username")?.0, entry.options.remove("password")?.0)))
}

/// Reads one entry after the other.
pub(super) fn entries(text: &str, source: &str) -> Result<Vec<Entry>, SaslError> {
    let mut tokens = Tokens::new(text);
    let mut entries = Vec::new();
    while let Some(token) = tokens.next() {
        let raw = raw_entry(token, &mut tokens, source)?;
        let Some((_, module)) = MODULES.iter().find(|(name, _)| *name == raw.module) else {
            let known: Vec<_> = MODULES.iter().map(|(name, _)| *name).collect();
            return wrong(format!(
                "{source} has the login module {:?}. Ottla knows only Kafka's own: {}",
                raw.module,
                known.join(", ")
            ));
        };
        entries.push(Entry { module: *module, options: raw.options });
    }
    Ok(entries)
}

/// The text of the first of these sections that a JAAS file has, as a value of `sasl.jaas.config`.
///
/// `properties` finds Java's system properties, for `${NAME}` in values.
pub fn section(file: &str, names: &[&str], properties: Lookup<'_>) -> Result<Option<Arc<str>>, SaslError> {
    let source = "the JAAS file";
    let mut tokens = Tokens::new(file);
    let mut sections: BTreeMap<String, Vec<RawEntry>> = BTreeMap::new();
    while let Some(token) = tokens.next() {
        let (Some(name), Some(Token::Sign('{'))) = (token.into_text(), tokens.next()) else {
            return wrong(format!("{source} must have sections like {SERVER_SECTION} {{ ... }};"));
        };
        let mut entries = Vec::new();
        loop {
            match tokens.next() {
                Some(Token::Sign('}')) => break,
                Some(token) => entries.push(raw_entry(token, &mut tokens, source)?),
                None => return wrong(format!("the section {name} of {source} has no closing brace")),
            }
        }
        if !matches!(tokens.next(), Some(Token::Sign(';'))) {
            return wrong(format!("the section {name} of {source} must end with a semicolon after the brace"));
        }
        if sections.insert(name.clone(), entries).is_some() {
            return wrong(format!("{source} has the section {name} twice"));
        }
    }
    let Some(entries) = names.iter().find_map(|name| sections.get(*name)) else { return Ok(None) };
    let mut text = String::new();
    for RawEntry { module, flag, options } in entries {
        text.push_str(&format!("{} {flag}", quoted(module)));
        for (name, value) in options {
            text.push_str(&format!(" {}={}", quoted(name), quoted(&expanded(&value.0, name, properties)?)));
        }
        text.push_str(";\n");
    }
    Ok(Some(text.into()))
}

fn raw_entry(first: Token, tokens: &mut Tokens<'_>, source: &str) -> Result<RawEntry, SaslError> {
    let flag = tokens.next().and_then(Token::into_text).map(|flag| flag.to_ascii_lowercase());
    let (Some(module), Some(flag)) = (first.into_text(), flag.filter(|flag| FLAGS.contains(&flag.as_str()))) else {
        return wrong(format!("{source} must begin with a login module and the word \"required\""));
    };
    let mut options = BTreeMap::new();
    // The text itself may be a part of a password, so errors name only the option before it.
    let mut before = "\"required\"".to_owned();
    loop {
        let name = match tokens.next() {
            Some(Token::Sign(';')) => return Ok(RawEntry { module, flag, options }),
            Some(token) => token.into_text(),
            None => return wrong(format!("{source} has no semicolon at the end of a login module")),
        };
        let is_assigned = matches!(tokens.next(), Some(Token::Sign('=')));
        let Some(name) = name.filter(|_| is_assigned) else {
            return wrong(format!(
                "{source} cannot be read after {before}. Options look like name=\"value\", with a semicolon after the last"
            ));
        };
        let Some(value) = tokens.next().and_then(Token::into_text) else {
            return wrong(format!("{source} has no value for the option {name}. Put the value in quotes"));
        };
        before = format!("the option {name}");
        options.insert(name, Secret(value.into()));
    }
}

fn quoted(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r");
    format!("\"{escaped}\"")
}

/// Puts Java's system properties in, as Java does in JAAS files: `${NAME}`, and `${/}` for a slash.
fn expanded(value: &str, option: &str, properties: Lookup<'_>) -> Result<String, SaslError> {
    match java_options::expanded(value, |name| properties(name).map(|value| value.to_string())) {
        Some(value) => Ok(value),
        None => wrong(format!(
            "the option {option} of the JAAS file uses a system property that is not set. Add -DNAME=VALUE to KAFKA_OPTS"
        )),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Word(String),
    /// Kafka takes no number without quotes, also not as a password.
    Number,
    Sign(char),
}

impl Token {
    fn into_text(self) -> Option<String> {
        match self {
            Self::Word(text) => Some(text),
            Self::Number | Self::Sign(_) => None,
        }
    }
}

/// Divides a text as Java's `StreamTokenizer` does with Kafka's settings.
struct Tokens<'a> {
    chars: Peekable<Chars<'a>>,
}

impl<'a> Tokens<'a> {
    fn new(text: &'a str) -> Self {
        Self { chars: text.chars().peekable() }
    }

    fn next(&mut self) -> Option<Token> {
        loop {
            let first = self.chars.next()?;
            return Some(match first {
                '\0'..=' ' => continue,
                '/' => {
                    self.skip_comment();
                    continue;
                }
                '"' | '\'' => Token::Word(self.quoted(first)),
                '0'..='9' | '.' => self.number(),
                '-' if self.chars.peek().is_some_and(|next| matches!(next, '0'..='9' | '.')) => self.number(),
                _ if is_letter(first) => {
                    let mut word = String::from(first);
                    while let Some(next) =
                        self.chars.next_if(|next| is_letter(*next) || matches!(next, '0'..='9' | '.' | '-'))
                    {
                        word.push(next);
                    }
                    Token::Word(word)
                }
                _ => Token::Sign(first),
            });
        }
    }

    fn number(&mut self) -> Token {
        while self.chars.next_if(|next| matches!(next, '0'..='9' | '.')).is_some() {}
        Token::Number
    }

    /// After a slash. A single one begins a comment too.
    fn skip_comment(&mut self) {
        if self.chars.next_if_eq(&'*').is_none() {
            while self.chars.next_if(|next| !matches!(next, '\n' | '\r')).is_some() {}
            return;
        }
        while let Some(next) = self.chars.next() {
            if next == '*' && self.chars.next_if_eq(&'/').is_some() {
                return;
            }
        }
    }

    /// After the opening quote. The end of the line ends the text too.
    fn quoted(&mut self, quote: char) -> String {
        let mut text = String::new();
        while let Some(next) = self.chars.next_if(|next| !matches!(next, '\n' | '\r')) {
            match next {
                '\\' => text.extend(self.escaped()),
                _ if next == quote => break,
                _ => text.push(next),
            }
        }
        text
    }

    /// After a backslash.
    fn escaped(&mut self) -> Option<char> {
        let first = self.chars.next()?;
        Some(match first {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0C',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0B',
            // Up to three octal digits, at most 377.
            '0'..='7' => {
                let mut code = first.to_digit(8)?;
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    let Some(digit) = self.chars.peek().and_then(|next| next.to_digit(8)) else { break };
                    self.chars.next();
                    code = code * 8 + digit;
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }
}

fn is_letter(c: char) -> bool {
    c.is_ascii_alphabetic() || matches!(c, '_' | '$' | '*') || c >= '\u{a0}'
}

#[cfg(test)]
mod tests;
