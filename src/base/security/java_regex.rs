//! Patterns and replacements as Java reads them, for rules that turn a long name into a user's name.

mod class;
mod machine;
mod parser;

pub use machine::TooManySteps;

use machine::{Matcher, Program};

/// The crate `regex` has no look-ahead and reads many patterns differently, which would give a name to another user. So
/// it only tells whether one character is in a class.
pub struct Pattern {
    program: Program,
    /// The name of each group, if it has one. The first is the whole match.
    groups: Vec<Option<String>>,
}

impl Pattern {
    /// # Errors
    /// The pattern is wrong, or needs something that Ottla's patterns do not have.
    pub fn parse(pattern: &str) -> Result<Self, String> {
        parser::parse(pattern).map_err(|why| format!("has the pattern {pattern:?}, which Ottla cannot use: {why}"))
    }

    /// Whether it fits the whole text.
    pub fn matches(&self, text: &str) -> Result<bool, TooManySteps> {
        Matcher::new(&self.program, text).matches()
    }
}

/// What takes the place of a match: `$1` and `${name}` are groups, a backslash makes the next character a text.
pub struct Replacement(Vec<Part>);

enum Part {
    Text(String),
    Group(usize),
}

impl Replacement {
    /// # Errors
    /// Java would not take it, either.
    pub fn parse(replacement: &str, pattern: &Pattern) -> Result<Self, String> {
        let groups = pattern.groups.len() - 1;
        let mut parts = Vec::new();
        let mut text = String::new();
        let mut rest = replacement.chars();
        while let Some(c) = rest.next() {
            match c {
                '\\' => text.extend(rest.next()),
                '$' if rest.as_str().starts_with('{') => {
                    let (name, after) = rest.as_str()[1..].split_once('}').unwrap_or_default();
                    let Some(group) = pattern.groups.iter().position(|own| own.as_deref() == Some(name)) else {
                        return Err(format!(
                            "has the replacement {replacement:?}, but its pattern has no group with the name {name:?}"
                        ));
                    };
                    parts.extend([Part::Text(std::mem::take(&mut text)), Part::Group(group)]);
                    rest = after.chars();
                }
                '$' => {
                    let digit =
                        |rest: &std::str::Chars<'_>| rest.clone().next()?.to_digit(10).map(|digit| digit as usize);
                    let Some(first) = digit(&rest) else {
                        return Err(format!("has the replacement {replacement:?}: write \\$ for the character $"));
                    };
                    rest.next();
                    if groups == 0 && first > 0 {
                        return Err(format!(
                            "has the replacement {replacement:?}, but its pattern has no group in brackets"
                        ));
                    }
                    if first > groups {
                        // Kafka takes the number of a group that does not exist as text.
                        text.push('$');
                        text.extend(char::from_digit(first as u32, 10));
                        continue;
                    }
                    let mut group = first;
                    while let Some(longer) =
                        digit(&rest).map(|next| group * 10 + next).filter(|longer| *longer <= groups)
                    {
                        group = longer;
                        rest.next();
                    }
                    parts.extend([Part::Text(std::mem::take(&mut text)), Part::Group(group)]);
                }
                _ => text.push(c),
            }
        }
        parts.push(Part::Text(text));
        Ok(Self(parts))
    }

    pub fn replace_first(&self, pattern: &Pattern, text: &str) -> Result<String, TooManySteps> {
        self.replace(pattern, text, 1)
    }

    /// It finds the empty match behind another match, as Java does: with `.*`, the replacement appears twice.
    pub fn replace_all(&self, pattern: &Pattern, text: &str) -> Result<String, TooManySteps> {
        self.replace(pattern, text, usize::MAX)
    }

    fn replace(&self, pattern: &Pattern, text: &str, limit: usize) -> Result<String, TooManySteps> {
        let mut matcher = Matcher::new(&pattern.program, text);
        let mut out = String::new();
        let (mut copied, mut from) = (0, 0);
        for _ in 0..limit {
            let Some(all) = matcher.find(from)? else { break };
            out.push_str(&text[copied..all.start]);
            for part in &self.0 {
                match part {
                    Part::Text(text) => out.push_str(text),
                    Part::Group(group) => out.push_str(matcher.group(*group).unwrap_or_default()),
                }
            }
            copied = all.end;
            from = all.end + usize::from(all.is_empty());
        }
        out.push_str(&text[copied..]);
        Ok(out)
    }
}

#[cfg(test)]
mod tests;
