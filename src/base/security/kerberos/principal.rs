//! Names in Kerberos, and how they become names of users (`sasl.kerberos.principal.to.local.rules`).

use super::der::{self, Element};
use crate::security::java_regex::{Pattern, Replacement};
use regex::Regex;
use std::fmt;
use std::sync::LazyLock;

pub const RULES_KEY: &str = "sasl.kerberos.principal.to.local.rules";

/// For example `kafka/broker.example.com@EXAMPLE.COM`, with two parts and a realm.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    pub parts: Vec<String>,
    pub realm: String,
}

impl Principal {
    /// Kerberos also has names with slashes inside a part. Kafka takes none of them, and neither does Ottla.
    pub fn parse(text: &str, default_realm: Option<&str>) -> Result<Self, String> {
        let (name, realm) = match text.split_once('@') {
            Some((name, realm)) => (name, realm),
            None => (text, default_realm.ok_or_else(|| format!("{text:?} has no realm: write {text}@REALM"))?),
        };
        let parts: Vec<String> = name.split('/').map(str::to_owned).collect();
        if realm.is_empty() || realm.contains(['@', '/']) || parts.iter().any(String::is_empty) {
            return Err(format!("{text:?} is no name in Kerberos: it looks like kafka/host.example.com@EXAMPLE.COM"));
        }
        Ok(Self { parts, realm: realm.to_owned() })
    }

    /// Reads the fields of a message.
    pub fn from_der(realm: Element<'_>, name: Element<'_>) -> Option<Self> {
        let parts = name.field(1)?.with_tag(der::SEQUENCE)?.items().map(|part| part.text().map(str::to_owned));
        Some(Self { parts: parts.collect::<Option<_>>()?, realm: realm.text()?.to_owned() })
    }

    /// Without the realm, which is another field.
    pub fn to_der(&self) -> Vec<u8> {
        const PRINCIPAL: i64 = 1;
        const SERVICE: i64 = 2;
        let kind = if self.parts.len() > 1 { SERVICE } else { PRINCIPAL };
        der::fields(&[(0, der::integer(kind)), (1, der::list(self.parts.iter().map(|part| der::text(part))))])
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.parts.join("/"), self.realm)
    }
}

/// The first rule that fits decides.
pub struct LocalRules {
    rules: Vec<Rule>,
    default_realm: String,
}

struct Rule {
    text: String,
    kind: Kind,
}

enum Kind {
    /// `DEFAULT`: the first part of a name of the default realm.
    Default,
    /// `RULE:[parts:format](pattern)s/from/to/g/L`, and most of it may be missing.
    Format(Box<Format>),
}

struct Format {
    parts: usize,
    /// With `$0` for the realm and `$1` for the first part.
    format: String,
    pattern: Option<Pattern>,
    substitution: Option<Substitution>,
    case: Option<Case>,
}

struct Substitution {
    from: Pattern,
    to: Replacement,
    is_repeated: bool,
}

#[derive(Clone, Copy)]
enum Case {
    Lower,
    Upper,
}

/// It cannot fail: a test reads rules.
static RULE: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r"\ARULE:\[([0-9]*):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?\z").ok()
});

impl LocalRules {
    /// `text` has commas between rules.
    pub fn parse(text: &str, default_realm: &str) -> Result<Self, String> {
        let rules = text.split(',').map(str::trim).filter(|rule| !rule.is_empty());
        let read = |rule| {
            let kind = if rule == "DEFAULT" {
                Kind::Default
            } else {
                Kind::Format(Box::new(Format::parse(rule).map_err(|why| format!("{RULES_KEY} {why}"))?))
            };
            Ok::<_, String>(Rule { text: rule.to_owned(), kind })
        };
        Ok(Self { rules: rules.map(read).collect::<Result<_, _>>()?, default_realm: default_realm.to_owned() })
    }

    /// # Errors
    /// Why the principal is no user.
    pub fn user(&self, principal: &Principal) -> Result<String, String> {
        // A slash inside a part would make one name look like another.
        let has_separator = principal.parts.iter().chain([&principal.realm]).any(|part| part.contains(['/', '@']));
        if principal.parts.len() > 2 || has_separator {
            return Err(format!("{principal} has more than two parts, and Kafka takes no such name"));
        }
        for rule in &self.rules {
            let found = match &rule.kind {
                Kind::Default => principal.parts.first().filter(|_| self.default_realm == principal.realm).cloned(),
                Kind::Format(format) => {
                    format.apply(principal).map_err(|why| format!("the rule {} of {RULES_KEY} {why}", rule.text))?
                }
            };
            match found {
                Some(user) if user.contains(['/', '@']) => {
                    return Err(format!("{user:?}, which {RULES_KEY} makes of {principal}, has a slash or an @"));
                }
                Some(user) => return Ok(rule.in_case(user)),
                None => {}
            }
        }
        let (own, realm) = (&self.default_realm, &principal.realm);
        Err(format!(
            "no rule of {RULES_KEY} fits {principal}. DEFAULT fits only names of {own}, which is default_realm in krb5.conf. \
             For another realm, add a rule like RULE:[1:$1@$0](.*@{realm})s/@.*//"
        ))
    }
}

impl Rule {
    fn in_case(&self, user: String) -> String {
        match &self.kind {
            Kind::Format(format) => match format.case {
                Some(Case::Lower) => user.to_lowercase(),
                Some(Case::Upper) => user.to_uppercase(),
                None => user,
            },
            Kind::Default => user,
        }
    }
}

impl Format {
    fn parse(rule: &str) -> Result<Self, String> {
        let found = RULE.as_ref().and_then(|form| form.captures(rule));
        let wrong = || format!("has {rule:?}: expected DEFAULT or RULE:[parts:format](pattern)s/from/to/g/L");
        let found = found.ok_or_else(wrong)?;
        let part = |number| found.get(number).map(|part| part.as_str());
        let substitution = |from: &str| {
            let from = Pattern::parse(from)?;
            let to = Replacement::parse(part(5).unwrap_or_default(), &from)?;
            Ok::<_, String>(Substitution { from, to, is_repeated: part(6).is_some() })
        };
        Ok(Self {
            parts: part(1).and_then(|parts| parts.parse().ok()).ok_or_else(wrong)?,
            format: part(2).unwrap_or_default().to_owned(),
            pattern: part(3).map(Pattern::parse).transpose()?,
            substitution: part(4).map(substitution).transpose()?,
            case: part(7).map(|case| if case == "L" { Case::Lower } else { Case::Upper }),
        })
    }

    fn apply(&self, principal: &Principal) -> Result<Option<String>, String> {
        if principal.parts.len() != self.parts {
            return Ok(None);
        }
        let name = self.formatted(principal)?;
        if let Some(pattern) = &self.pattern
            && !pattern.matches(&name)?
        {
            return Ok(None);
        }
        Ok(Some(match &self.substitution {
            None => name,
            Some(Substitution { from, to, is_repeated: true }) => to.replace_all(from, &name)?,
            Some(Substitution { from, to, is_repeated: false }) => to.replace_first(from, &name)?,
        }))
    }

    fn formatted(&self, principal: &Principal) -> Result<String, String> {
        let mut pieces = self.format.split('$');
        let mut name = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let end = piece.find(|c: char| !c.is_ascii_digit()).unwrap_or(piece.len());
            let (number, text) = piece.split_at(end);
            let value = match number.parse::<usize>() {
                Ok(0) => Some(&principal.realm),
                Ok(number) => principal.parts.get(number - 1),
                Err(_) => None,
            };
            let value =
                value.ok_or_else(|| format!("has ${number}, but {principal} has only $0 to ${}", self.parts))?;
            name.push_str(value);
            name.push_str(text);
        }
        Ok(name)
    }
}

#[cfg(test)]
mod tests;
