//! Regular expressions with the meaning of RE2, which Kafka's brokers use for subscriptions. This module translates
//! them for the `regex` crate.
//!
//! The crate reads some things differently. They are translated or refused:
//!
//! | written | RE2 | the crate |
//! |---|---|---|
//! | `\Q.\E` | quotes | refused |
//! | `[a[]`, `[a&&b]`, `[a~~b]` | just these characters | nested classes, intersection, difference |
//! | `a{`, `a{,2}` | a brace | refused, or up to two |
//! | `a**`, `a*+`, `a{2}{3}` | refused | repeated twice |
//! | `a{1001}` | refused | repeated |
//! | `(?x)`, `(?u)`, `(?R)` | refused | flags |
//! | `\141` | an octal number | refused |
//! | `\<`, `\>` | just these characters | the start and the end of a word |
//! | `\w`, `\d`, `\s`, `\b` | ASCII | Unicode |
//! | `\p{IsLatin}`, `\p{Alpha}`, `\p{latin}` | refused | classes |
//! | `[[:foo:]]` | refused | just these characters |
//!
//! An expression must match the whole name of a topic.

use regex::Regex;
use std::fmt::Write;
use std::iter::Peekable;
use std::str::Chars;

/// The maximum number of repetitions in RE2.
const MAX_REPEATS: u32 = 1000;
const INVALID_CLASS: &str = "invalid character class range";

/// The general categories of Unicode that RE2/J knows, and `Any`. Sorted.
#[rustfmt::skip]
const CATEGORIES: [&str; 37] = [
    "Any", "C", "Cc", "Cf", "Co", "Cs", "L", "Ll", "Lm", "Lo", "Lt", "Lu", "M", "Mc", "Me", "Mn", "N", "Nd", "Nl",
    "No", "P", "Pc", "Pd", "Pe", "Pf", "Pi", "Po", "Ps", "S", "Sc", "Sk", "Sm", "So", "Z", "Zl", "Zp", "Zs",
];
/// The scripts that RE2/J knows (Unicode 6.0). Sorted.
#[rustfmt::skip]
const SCRIPTS: [&str; 96] = [
    "Arabic", "Armenian", "Avestan", "Balinese", "Bamum", "Batak", "Bengali", "Bopomofo", "Brahmi", "Braille",
    "Buginese", "Buhid", "Canadian_Aboriginal", "Carian", "Cham", "Cherokee", "Common", "Coptic", "Cuneiform",
    "Cypriot", "Cyrillic", "Deseret", "Devanagari", "Egyptian_Hieroglyphs", "Ethiopic", "Georgian", "Glagolitic",
    "Gothic", "Greek", "Gujarati", "Gurmukhi", "Han", "Hangul", "Hanunoo", "Hebrew", "Hiragana", "Imperial_Aramaic",
    "Inherited", "Inscriptional_Pahlavi", "Inscriptional_Parthian", "Javanese", "Kaithi", "Kannada", "Katakana",
    "Kayah_Li", "Kharoshthi", "Khmer", "Lao", "Latin", "Lepcha", "Limbu", "Linear_B", "Lisu", "Lycian", "Lydian",
    "Malayalam", "Mandaic", "Meetei_Mayek", "Mongolian", "Myanmar", "New_Tai_Lue", "Nko", "Ogham", "Ol_Chiki",
    "Old_Italic", "Old_Persian", "Old_South_Arabian", "Old_Turkic", "Oriya", "Osmanya", "Phags_Pa", "Phoenician",
    "Rejang", "Runic", "Samaritan", "Saurashtra", "Shavian", "Sinhala", "Sundanese", "Syloti_Nagri", "Syriac",
    "Tagalog", "Tagbanwa", "Tai_Le", "Tai_Tham", "Tai_Viet", "Tamil", "Telugu", "Thaana", "Thai", "Tibetan",
    "Tifinagh", "Ugaritic", "Unknown", "Vai", "Yi",
];
/// These exist, but no character of a string is in them. The crate does not know them.
const EMPTY_CLASSES: [&str; 2] = ["Cs", "Unknown"];
const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "word",
    "xdigit",
];

/// Translates a regular expression that must match whole names.
///
/// # Errors
/// The problem, as a message for the client.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    let translated =
        Translation { rest: pattern.chars().peekable(), out: String::new(), open: 0, no_posix_end: false }.run()?;
    Regex::new(&format!(r"\A(?:{translated})\z")).map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => "expression too large".to_owned(),
        other => other.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned(),
    })
}

struct Translation<'a> {
    rest: Peekable<Chars<'a>>,
    out: String,
    /// The number of open groups.
    open: usize,
    /// Whether the rest has no `:]`. So a long expression is searched only once.
    no_posix_end: bool,
}

impl Translation<'_> {
    fn run(mut self) -> Result<String, String> {
        // Whether the previous item was a repetition. Another one must not follow.
        let mut repeated = false;
        while let Some(next) = self.rest.next() {
            let repeats = match next {
                '\\' => self.escape()?,
                '[' => self.class()?,
                '(' => self.group()?,
                ')' => {
                    self.open = self.open.checked_sub(1).ok_or("unexpected )")?;
                    self.out.push(')');
                    false
                }
                '*' | '+' | '?' => {
                    self.out.push(next);
                    true
                }
                '{' => self.count()?,
                other => {
                    self.out.push(other);
                    false
                }
            };
            if repeats && repeated {
                return Err("invalid nested repetition operator".to_owned());
            }
            if repeats && self.rest.next_if_eq(&'?').is_some() {
                self.out.push('?');
            }
            repeated = repeats;
        }
        if self.open > 0 { Err("missing closing )".to_owned()) } else { Ok(self.out) }
    }

    fn literal(&mut self, character: char) {
        // Writing to a string never fails.
        let _ = write!(self.out, "\\x{{{:x}}}", u32::from(character));
    }

    /// Outside of a class. Is never a repetition.
    fn escape(&mut self) -> Result<bool, String> {
        match self.rest.peek().copied() {
            Some('Q') => {
                self.rest.next();
                self.quoted();
            }
            Some(anchor @ ('A' | 'z' | 'B')) => {
                self.rest.next();
                self.out.extend(['\\', anchor]);
            }
            Some('b') => {
                self.rest.next();
                self.out.push_str(r"(?-u:\b)");
            }
            _ if self.named_class()? => {}
            _ => {
                let character = self.escaped()?;
                self.literal(character);
            }
        }
        Ok(false)
    }

    fn quoted(&mut self) {
        while let Some(next) = self.rest.next() {
            if next == '\\' && self.rest.next_if_eq(&'E').is_some() {
                return;
            }
            self.literal(next);
        }
    }

    /// `\d`, `\pL`, `\p{Greek}` and others, inside and outside of classes.
    fn named_class(&mut self) -> Result<bool, String> {
        let class = match self.rest.peek() {
            Some('d') => "[0-9]",
            Some('D') => "[^0-9]",
            Some('s') => r"[\t\n\f\r ]",
            Some('S') => r"[^\t\n\f\r ]",
            Some('w') => "[0-9A-Za-z_]",
            Some('W') => "[^0-9A-Za-z_]",
            Some('p' | 'P') => {
                self.unicode_class()?;
                return Ok(true);
            }
            _ => return Ok(false),
        };
        self.rest.next();
        self.out.push_str(class);
        Ok(true)
    }

    /// `pL`, `p{Greek}`, `P{^Greek}` and others, after the backslash.
    fn unicode_class(&mut self) -> Result<(), String> {
        let mut negated = self.rest.next() == Some('P');
        let mut name = String::new();
        match self.rest.next().ok_or(INVALID_CLASS)? {
            '{' => loop {
                match self.rest.next().ok_or(INVALID_CLASS)? {
                    '}' => break,
                    other => name.push(other),
                }
            },
            letter => name.push(letter),
        }
        if let Some(other) = name.strip_prefix('^') {
            (negated, name) = (!negated, other.to_owned());
        }
        let name = name.as_str();
        if CATEGORIES.binary_search(&name).is_err() && SCRIPTS.binary_search(&name).is_err() {
            return Err(INVALID_CLASS.to_owned());
        }
        if EMPTY_CLASSES.contains(&name) {
            self.out.push_str(if negated { r"\p{Any}" } else { r"\P{Any}" });
        } else {
            let _ = write!(self.out, "\\{}{{{name}}}", if negated { 'P' } else { 'p' });
        }
        Ok(())
    }

    /// One character after a backslash, which is already read.
    fn escaped(&mut self) -> Result<char, String> {
        let invalid = || "invalid escape sequence".to_owned();
        let next = self.rest.next().ok_or("trailing backslash at end of expression")?;
        let code = match next {
            'a' => 7,
            'f' => 12,
            'n' => 10,
            'r' => 13,
            't' => 9,
            'v' => 11,
            'x' => {
                let digits: String = if self.rest.next_if_eq(&'{').is_some() {
                    self.rest.by_ref().take_while(|next| *next != '}').collect()
                } else {
                    self.rest.by_ref().take(2).collect()
                };
                u32::from_str_radix(&digits, 16).map_err(|_| invalid())?
            }
            '0'..='7' => {
                let mut code = next.to_digit(8).unwrap_or(0);
                // One digit alone would be a reference to a group, which RE2 does not have.
                if next != '0' && !self.rest.peek().is_some_and(|next| next.is_digit(8)) {
                    return Err(invalid());
                }
                for _ in 0..2 {
                    let digit = self.rest.next_if(|next| next.is_digit(8)).and_then(|next| next.to_digit(8));
                    code = digit.map_or(code, |digit| code * 8 + digit);
                }
                code
            }
            punctuation if punctuation.is_ascii_punctuation() => return Ok(punctuation),
            _ => return Err(invalid()),
        };
        char::from_u32(code).ok_or_else(invalid)
    }

    /// After a `(`.
    fn group(&mut self) -> Result<bool, String> {
        self.out.push('(');
        if self.rest.next_if_eq(&'?').is_none() {
            self.open += 1;
            return Ok(false);
        }
        self.out.push('?');
        let invalid = || "invalid or unsupported Perl syntax".to_owned();
        loop {
            let next = self.rest.next().ok_or_else(invalid)?;
            self.out.push(next);
            match next {
                'i' | 'm' | 's' | 'U' | '-' => {}
                // Flags for the rest, without a group.
                ')' => return Ok(false),
                ':' | '<' => break,
                'P' if self.rest.peek() == Some(&'<') => {}
                _ => return Err(invalid()),
            }
        }
        // `(?<=` and `(?<!` look behind.
        if self.out.ends_with('<') && matches!(self.rest.peek(), Some('=' | '!')) {
            return Err(invalid());
        }
        self.open += 1;
        Ok(false)
    }

    /// After a `{`: a repetition, or just a brace.
    fn count(&mut self) -> Result<bool, String> {
        let mut ahead = self.rest.clone();
        let mut text = String::new();
        while let Some(next) = ahead.next_if(|next| next.is_ascii_digit() || *next == ',') {
            text.push(next);
        }
        let closed = ahead.next() == Some('}');
        let (least, most) = text.split_once(',').map_or((text.as_str(), None), |(least, most)| (least, Some(most)));
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if !closed || !is_number(least) || most.is_some_and(|most| !most.is_empty() && !is_number(most)) {
            self.literal('{');
            return Ok(false);
        }
        let number = |text: &str| text.parse::<u32>().ok().filter(|number| *number <= MAX_REPEATS);
        let most_is_wrong = most.filter(|most| !most.is_empty()).is_some_and(|most| number(most) < number(least));
        if number(least).is_none() || most_is_wrong {
            return Err("invalid repeat count".to_owned());
        }
        let _ = write!(self.out, "{{{text}}}");
        self.rest = ahead;
        Ok(true)
    }

    /// After a `[`. Every character is written as a number, so that none has a special meaning.
    fn class(&mut self) -> Result<bool, String> {
        self.out.push('[');
        if self.rest.next_if_eq(&'^').is_some() {
            self.out.push('^');
        }
        let mut is_first = true;
        loop {
            match self.rest.next().ok_or("missing closing ]")? {
                ']' if !is_first => break,
                '[' if self.rest.peek() == Some(&':') && self.posix_class()? => {}
                '\\' if self.named_class()? => {}
                other => {
                    let low = if other == '\\' { self.escaped()? } else { other };
                    self.range(low)?;
                }
            }
            is_first = false;
        }
        self.out.push(']');
        Ok(false)
    }

    /// `[:alpha:]` and others, inside a class. Without a `:]` in the rest of the expression, these are just characters.
    fn posix_class(&mut self) -> Result<bool, String> {
        if self.no_posix_end {
            return Ok(false);
        }
        let (mut ahead, mut text) = (self.rest.clone(), String::new());
        while !text.ends_with(":]") {
            let Some(next) = ahead.next() else {
                self.no_posix_end = true;
                return Ok(false);
            };
            text.push(next);
        }
        let name = text.strip_prefix(':').and_then(|text| text.strip_suffix(":]")).unwrap_or_default();
        if !POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
            return Err(INVALID_CLASS.to_owned());
        }
        let _ = write!(self.out, "[{text}");
        self.rest = ahead;
        Ok(true)
    }

    fn range(&mut self, low: char) -> Result<(), String> {
        self.literal(low);
        let mut ahead = self.rest.clone();
        // A dash before the end is just a dash.
        if ahead.next() != Some('-') || matches!(ahead.next(), None | Some(']')) {
            return Ok(());
        }
        self.rest.next();
        let high = match self.rest.next() {
            Some('\\') => self.escaped()?,
            Some(other) => other,
            None => return Err("missing closing ]".to_owned()),
        };
        if high < low {
            return Err("invalid character class range".to_owned());
        }
        self.out.push('-');
        self.literal(high);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NAMES: [&str; 22] = [
        "orders", "orders-1", "orders_2", "a.b", "A", "a", "ab", "x&&y", "a-b", "a]", "[", "a{", "a{2}", "aa", "aaa",
        "", "-", "&", "1", "\u{212a}", "k", "a{,2}",
    ];

    /// Patterns with the indexes of the names that RE2/J 1.8 matches, or `!` if it refuses the pattern.
    const AS_RE2: &str = include_str!("re2_cases.tsv");

    #[test]
    fn expressions_mean_what_they_do_to_re2() {
        let mut cases = 0;
        for line in AS_RE2.lines() {
            let (pattern, expected) = line.split_once('\t').unwrap();
            let found = compile(pattern).map(|regex| {
                let places = NAMES.iter().enumerate().filter(|(_, name)| regex.is_match(name));
                places.map(|(place, _)| place.to_string()).collect::<Vec<_>>().join(" ")
            });
            assert_eq!(found.as_deref().unwrap_or("!"), expected, "{pattern}: {found:?}");
            cases += 1;
        }
        assert!(cases > 80);
    }

    #[test]
    fn every_class_of_re2_is_understood() {
        for name in CATEGORIES.iter().chain(&SCRIPTS) {
            for pattern in [format!(r"\p{{{name}}}"), format!(r"[a\P{{{name}}}]")] {
                assert!(compile(&pattern).is_ok(), "{pattern}: {:?}", compile(&pattern));
            }
        }
        assert!(CATEGORIES.is_sorted() && SCRIPTS.is_sorted());
        for name in POSIX_CLASSES {
            assert!(compile(&format!("[[:{name}:]]")).is_ok(), "{name}");
        }
    }

    #[test]
    fn what_is_wrong_is_told() {
        for (pattern, why) in [
            (r"\p{IsLatin}", INVALID_CLASS),
            ("[[:foo:]]", INVALID_CLASS),
            ("(a", "missing closing )"),
            ("[a", "missing closing ]"),
            ("a**", "invalid nested repetition operator"),
            ("*a", "repetition operator missing expression"),
            (r"\y", "invalid escape sequence"),
            ("((a{1000}){1000}){1000}", "expression too large"),
        ] {
            assert_eq!(compile(pattern).unwrap_err(), why, "{pattern}");
        }
    }

    proptest! {
        #[test]
        fn no_expression_ends_the_broker(pattern in r"[ab\\\[\](){}?*+:^$|,.PQExpd0-9-]{0,16}") {
            let _ = compile(&pattern);
        }
    }
}
