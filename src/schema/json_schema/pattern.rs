//! The regular expressions of a schema. Each is compiled at its first use.

use std::sync::OnceLock;

use jsonschema::{PatternOptions, Validator, error::ValidationErrorKind};
use serde_json::{Value, json};

use super::JsonSchema;
use crate::limits::shortened;

/// All patterns of one schema share this memory.
const MAX_COMPILED_BYTES: usize = 64 << 20;
const MAX_BACKTRACKS: usize = 20_000;

pub type Compiled = OnceLock<Option<Box<Validator>>>;

impl JsonSchema {
    pub(super) fn matches(&self, pattern: &str, text: &str) -> Result<bool, String> {
        let too_hard = || format!("the pattern '{}' is invalid or too complex", shortened(pattern));
        let compile = || {
            let bytes = MAX_COMPILED_BYTES / self.patterns.len().max(4);
            let limits = PatternOptions::fancy_regex()
                .backtrack_limit(MAX_BACKTRACKS)
                .size_limit(bytes)
                .dfa_size_limit(bytes / 8);
            let options = jsonschema::options().offline().with_pattern_options(limits);
            options.build(&json!({ "pattern": pattern })).ok().map(Box::new)
        };
        let compiled = self.patterns.get(pattern).and_then(|cell| cell.get_or_init(compile).as_ref());
        match compiled.ok_or_else(too_hard)?.validate(&Value::from(text)) {
            Ok(()) => Ok(true),
            Err(error) if matches!(error.kind(), ValidationErrorKind::Pattern { .. }) => Ok(false),
            Err(_) => Err(too_hard()),
        }
    }
}

/// The steps that one match counts for. Only a look around or a back reference needs backtracking.
pub fn cost(pattern: &str, text: &str) -> usize {
    let backtracks = ["(?=", "(?!", "(?<", "(?>", "\\1", "\\2"].iter().any(|mark| pattern.contains(mark));
    // Without an anchor, that starts anew at each character.
    let starts = if backtracks && !pattern.starts_with('^') { text.len() } else { 1 };
    (pattern.len() + starts * text.len()) / 32 + if backtracks { 100 } else { 1 }
}

/// Whether all brackets are closed. The dialects of the clients agree on little more, so nothing else is refused.
pub fn is_balanced(pattern: &str) -> bool {
    let (mut open, mut in_class) = (0, false);
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                None => return false,
                // Java's way to quote.
                Some('Q') => return true,
                Some(_) => {}
            },
            '[' | ']' => in_class = c == '[',
            _ if in_class => {}
            '(' => open += 1,
            ')' if open == 0 => return false,
            ')' => open -= 1,
            _ => {}
        }
    }
    open == 0 && !in_class
}
