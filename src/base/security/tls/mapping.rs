//! `ssl.principal.mapping.rules`: how a certificate's distinguished name becomes a user's name.

use super::TlsError;
use super::inputs::Inputs;
use crate::security::java_regex::{Pattern, Replacement, TooManySteps};

const KEY: &str = "ssl.principal.mapping.rules";

/// The first rule that fits decides.
pub struct MappingRules(Vec<Rule>);

enum Rule {
    /// `DEFAULT`: the distinguished name as it is.
    Same,
    /// `RULE:pattern/replacement/[LU]`
    Replace { pattern: Pattern, replacement: Replacement, case: Case },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    Same,
    Lower,
    Upper,
}

impl MappingRules {
    pub fn read(inputs: &Inputs) -> Result<Self, TlsError> {
        let text = inputs.get_even_empty(KEY).unwrap_or("DEFAULT");
        Self::parse(text).map_err(|problem| TlsError::Key { key: KEY, problem })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            if let Some(after) = rest.strip_prefix("DEFAULT") {
                rules.push(Rule::Same);
                rest = after;
            } else if let Some(after) = rest.strip_prefix("RULE:") {
                let (rule, after) = Rule::parse(after)?;
                rules.push(rule);
                rest = after;
            }
            let unread = rest.trim_start();
            rest = match unread.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if unread.is_empty() => "",
                None => return Err(format!("has {unread:?}: expected DEFAULT or RULE:pattern/replacement/[LU]")),
            };
        }
        Ok(Self(rules))
    }

    /// `None` if no rule fits, or if one cannot tell: the next rule might give the name to another user.
    pub fn apply(&self, name: &str) -> Option<String> {
        self.0.iter().find_map(|rule| rule.apply(name).transpose())?.ok()
    }
}

impl Rule {
    /// Returns the rule and the text behind it.
    fn parse(text: &str) -> Result<(Self, &str), String> {
        let incomplete = || format!("has an incomplete rule {text:?}: expected RULE:pattern/replacement/[LU]");
        let (pattern, rest) = until_slash(text).ok_or_else(incomplete)?;
        let (replacement, rest) = until_slash(rest).ok_or_else(incomplete)?;
        let (case, rest) = match rest.as_bytes().first() {
            Some(b'L') => (Case::Lower, &rest[1..]),
            Some(b'U') => (Case::Upper, &rest[1..]),
            _ => (Case::Same, rest),
        };
        let pattern = Pattern::parse(pattern)?;
        let replacement = Replacement::parse(replacement, &pattern)?;
        Ok((Rule::Replace { pattern, replacement, case }, rest))
    }

    fn apply(&self, name: &str) -> Result<Option<String>, TooManySteps> {
        let Rule::Replace { pattern, replacement, case } = self else { return Ok(Some(name.to_owned())) };
        if !pattern.matches(name)? {
            return Ok(None);
        }
        let replaced = replacement.replace_all(pattern, name)?;
        Ok(Some(match case {
            Case::Same => replaced,
            Case::Lower => replaced.to_lowercase(),
            Case::Upper => replaced.to_uppercase(),
        }))
    }
}

/// A backslash hides the slash behind it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_hidden = false;
    let at = text.find(|c| {
        let is_end = c == '/' && !is_hidden;
        is_hidden = c == '\\' && !is_hidden;
        is_end
    })?;
    Some((&text[..at], &text[at + 1..]))
}

#[cfg(test)]
mod tests;
