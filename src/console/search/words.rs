//! Cuts the search line into its terms.

use super::fields;

/// The longer ones first.
const OPERATORS: [&str; 10] = ["===", "!==", "==", "!=", "<=", ">=", "=", "<", ">", ":"];
const NAMES: [&str; 8] = ["key", "value", "header", "partition", "offset", "from", "to", "is"];

/// Splits at spaces outside quotes.
pub fn split_at_spaces(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut start = 0;
    let mut quote = None;
    let mut is_escaped = false;

    for (at, letter) in line.char_indices() {
        let (before, rest) = line.split_at(at);
        // Elsewhere, a single quote is an apostrophe.
        let opens_value = || before.trim_end().ends_with(['=', ':', '<', '>']) && rest.matches('\'').count() > 1;
        match quote {
            None if letter.is_whitespace() => {
                words.extend(line.get(start..at));
                start = at + letter.len_utf8();
            }
            _ if is_escaped => {}
            None if letter == '"' || (letter == '\'' && opens_value()) => quote = Some(letter),
            Some(open) if open == letter => quote = None,
            _ => {}
        }
        is_escaped = letter == '\\' && !is_escaped;
    }

    words.extend(line.get(start..));
    words.retain(|word| !word.is_empty());
    words
}

/// Joins the words of `.status == FAILED`, of `from:2026-01-15 14:00` and of `NOT ping`.
/// If `is_literal`, words stay apart that also make sense alone.
pub fn joined(words: &[&str], is_literal: bool) -> Vec<String> {
    let mut terms: Vec<String> = Vec::new();
    let mut has_joined = false;
    for word in words {
        let count = terms.len();
        match terms.last_mut() {
            Some(last) if is_literal && !has_joined && stands_alone(last) => {
                terms.push((*word).to_owned());
            }
            Some(last) if last == "NOT" => *last = format!("-{word}"),
            Some(last) if is_unfinished(last, word) => last.push_str(word),
            Some(last) if is_date_limit(last) && is_time_of_day(word) => *last = format!("{last}T{word}"),
            _ => terms.push((*word).to_owned()),
        }
        has_joined = terms.len() == count;
    }
    terms
}

fn is_name(text: &str) -> bool {
    let first = text.trim_start_matches(['-', '(', '$']).split('.').next().unwrap_or_default();
    NAMES.contains(&first) || (first.is_empty() && text.contains('.'))
}

/// `.note=` finds an empty field, but `from:` and `.note` want more.
fn stands_alone(term: &str) -> bool {
    match split(term) {
        Some((name, operator, _)) => !NAMES.contains(&name) && (operator == "=" || !is_name(name)),
        None => !is_name(term),
    }
}

fn is_unfinished(term: &str, next: &str) -> bool {
    let next_name = split(next).map(|(name, ..)| name);
    match split(term) {
        Some((name, _, rest)) => {
            rest.is_empty() && (is_name(name) || term.ends_with("==")) && !next_name.is_some_and(is_name)
        }
        None => next == "==" || (is_name(term) && next_name == Some("")),
    }
}

fn is_date_limit(term: &str) -> bool {
    matches!(split(term), Some(("from" | "to", _, value)) if value.parse::<chrono::NaiveDate>().is_ok())
}

fn is_time_of_day(word: &str) -> bool {
    word.split_once(':').is_some_and(|(hour, _)| hour.parse::<u8>().is_ok())
}

/// The name, the operator, and the value with its quotes.
pub fn split(term: &str) -> Option<(&str, &'static str, &str)> {
    let (name, rest) = term.split_at_checked(term.find(['!', '<', '>', '=', ':', '"'])?)?;
    let (operator, value) =
        OPERATORS.into_iter().find_map(|operator| Some((operator, rest.strip_prefix(operator)?)))?;
    let operator = match operator {
        "==" | "===" => "=",
        "!==" => "!=",
        other => other,
    };
    Some((name, operator, value))
}

/// Quotes count only around the whole value, so that a piece of JSON can be pasted.
pub fn unquoted(value: &str) -> String {
    let in_single_quotes = value.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    in_single_quotes.map_or_else(|| fields::unquoted(value), str::to_owned)
}
