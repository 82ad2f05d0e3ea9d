//! A text to search for, in all the ways in which JSON spells it.

use regex::bytes::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Whether upper and lower case differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Case {
    /// Only if the text has a capital letter.
    Smart,
    Exact,
    /// Exact, and `NOT FOUND` and `status=FAILED` are only text, as in Ottla 0.2.
    #[default]
    Literal,
    Ignore,
}

impl Case {
    pub fn is_ignored_for(self, text: &str) -> bool {
        let has_capital = text.contains(char::is_uppercase);
        match self {
            Self::Exact | Self::Literal => false,
            Self::Smart if has_capital => false,
            _ => has_capital || text.contains(char::is_lowercase),
        }
    }
}

pub struct Needle {
    pattern: Regex,
    text: String,
    is_whole: bool,
    ignores_case: bool,
}

impl Needle {
    /// A whole key, value or header is always compared exactly.
    pub fn new(text: &str, is_whole: bool, case: Case) -> Result<Self, &'static str> {
        let ignores_case = !is_whole && case.is_ignored_for(text);
        let letters: String = text.chars().map(|letter| spellings(letter, ignores_case)).collect();
        let pattern = if is_whole { format!(r"\A{letters}\z") } else { letters };

        let pattern = RegexBuilder::new(&pattern).case_insensitive(ignores_case).build();
        Ok(Self { pattern: pattern.map_err(|_| "use a shorter text")?, text: text.to_owned(), is_whole, ignores_case })
    }

    pub fn is_in(&self, bytes: &[u8]) -> bool {
        self.pattern.is_match(bytes)
    }

    /// A schema decodes a string with quotes around it.
    pub fn is_in_decoded(&self, text: &str) -> bool {
        let inner = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        self.is_in(text.as_bytes()) || inner.is_some_and(|inner| self.is_in(inner.as_bytes()))
    }
}

impl fmt::Display for Needle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_whole { "is exactly" } else { "contains" };
        write!(f, "{verb} {:?}{}", self.text, if self.ignores_case { " in any case" } else { "" })
    }
}

/// Python escapes all that is not ASCII. Gson, Go, .NET and PHP also escape some signs.
fn spellings(letter: char, ignores_case: bool) -> String {
    let mut pattern = regex::escape(&letter.to_string());
    if matches!(letter, '/' | '\\') {
        return format!(r"\\?{pattern}");
    }
    if letter.is_ascii() && !"<>&='+".contains(letter) {
        return pattern;
    }

    let mut forms = BTreeSet::from([letter.to_string()]);
    if ignores_case {
        forms.extend([letter.to_lowercase().to_string(), letter.to_uppercase().to_string()]);
    }
    for form in forms {
        pattern.push('|');
        pattern.extend(form.encode_utf16().map(|unit| format!(r"\\u(?i:{unit:04x})")));
    }
    format!("(?:{pattern})")
}
