//! Compiles a pattern in the syntax of `java.util.regex.Pattern`.

use super::machine::{Anchor, LINE_BREAKS, Program, Step};
use super::{Pattern, class};
use regex::RegexBuilder;
use std::sync::Arc;

/// Protects the stack.
const MAX_DEPTH: usize = 50;

/// `a{1,64}` is written out, so a short pattern can become long.
const MAX_PROGRAM_STEPS: usize = 100_000;

#[derive(Clone, Copy, Default)]
pub struct Flags {
    /// `i`. Only for ASCII, unless `u` is set too.
    pub ignores_case: bool,
    /// `u`
    has_unicode_case: bool,
    /// `U`
    pub has_unicode_classes: bool,
    /// `s`
    dot_is_all: bool,
    /// `m`
    is_multiline: bool,
    /// `x`
    has_comments: bool,
}

type Steps = Vec<Step>;

/// What a backslash begins, both in and outside brackets.
enum Item {
    Char(char),
    Class(String),
}

struct Parser<'a> {
    rest: &'a str,
    flags: Flags,
    groups: Vec<Option<String>>,
    loops: usize,
    depth: usize,
}

pub fn parse(pattern: &str) -> Result<Pattern, String> {
    let pattern = without_quotes(pattern);
    let mut parser = Parser { rest: &pattern, flags: Flags::default(), groups: vec![None], loops: 0, depth: 0 };
    let steps = captured(0, parser.alternatives()?);
    if !parser.rest.is_empty() {
        return Err("a ) has no (".into());
    }
    Ok(Pattern { program: Program { steps, groups: parser.groups.len(), loops: parser.loops }, groups: parser.groups })
}

/// Writes the characters between `\Q` and `\E` by their numbers.
fn without_quotes(mut pattern: &str) -> String {
    let mut out = String::new();
    while let Some((before, after)) = pattern.split_once('\\') {
        out.push_str(before);
        let mut after = after.chars();
        let next = after.next();
        pattern = after.as_str();
        if next == Some('Q') {
            let (quoted, behind) = pattern.split_once(r"\E").unwrap_or((pattern, ""));
            out.extend(quoted.chars().map(|c| format!(r"\x{{{:x}}}", u32::from(c))));
            pattern = behind;
        } else {
            out.push('\\');
            out.extend(next);
        }
    }
    out + pattern
}

fn captured(group: usize, steps: Steps) -> Steps {
    [vec![Step::OpenGroup(group)], steps, vec![Step::CloseGroup(group)]].concat()
}

fn length(steps: &[Step]) -> isize {
    steps.len().cast_signed()
}

impl Parser<'_> {
    fn take(&mut self, start: &str) -> bool {
        self.rest.strip_prefix(start).map(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    /// The text up to `end`, which is taken too.
    fn until(&mut self, end: char) -> Result<String, String> {
        let (text, rest) = self.rest.split_once(end).ok_or_else(|| format!("a {end} is missing"))?;
        self.rest = rest;
        Ok(text.to_owned())
    }

    fn skip_comments(&mut self) {
        while self.flags.has_comments {
            self.rest = self.rest.trim_ascii_start();
            if !self.take("#") {
                break;
            }
            self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest);
        }
    }

    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, String>) -> Result<T, String> {
        if self.depth == MAX_DEPTH {
            return Err(format!("it has more than {MAX_DEPTH} levels of brackets"));
        }
        self.depth += 1;
        let read = read(self);
        self.depth -= 1;
        read
    }

    fn alternatives(&mut self) -> Result<Steps, String> {
        let mut steps = self.sequence()?;
        while self.take("|") {
            let other = self.sequence()?;
            let (fork, jump) = (Step::Fork(1, length(&steps) + 2), Step::Jump(length(&other) + 1));
            steps = [vec![fork], steps, vec![jump], other].concat();
        }
        Ok(steps)
    }

    fn sequence(&mut self) -> Result<Steps, String> {
        let mut steps = Vec::new();
        loop {
            self.skip_comments();
            if self.rest.starts_with(['|', ')']) {
                return Ok(steps);
            }
            let Some(first) = self.next() else { return Ok(steps) };
            let atom = self.atom(first)?;
            self.skip_comments();
            steps.extend(self.repeated(atom)?);
        }
    }

    fn atom(&mut self, first: char) -> Result<Steps, String> {
        let step = match first {
            '(' => return self.nested(Self::group),
            '\\' => return self.escape(),
            '[' => {
                let class = self.class()?;
                self.step(Item::Class(class))?
            }
            '.' if self.flags.dot_is_all => self.step(Item::Class("(?s:.)".into()))?,
            '.' => self.step(Item::Class(class::bracketed(&String::from_iter(LINE_BREAKS), true)))?,
            '^' => Step::Anchor(if self.flags.is_multiline { Anchor::LineStart } else { Anchor::Start }),
            '$' => Step::Anchor(if self.flags.is_multiline { Anchor::LineEnd } else { Anchor::LastLineEnd }),
            '*' | '+' | '?' | '{' => {
                return Err(format!("{first} has nothing to repeat: write \\{first} for the character"));
            }
            c => self.step(Item::Char(c))?,
        };
        Ok(vec![step])
    }

    fn step(&self, item: Item) -> Result<Step, String> {
        let class = match item {
            Item::Char(c) if !self.flags.ignores_case || !c.is_alphabetic() => return Ok(Step::Char(c)),
            Item::Char(c) => class::bracketed(&class::range(c, c, self.flags), false),
            Item::Class(class) => class,
        };
        let built =
            RegexBuilder::new(&class).case_insensitive(self.flags.ignores_case && self.flags.has_unicode_case).build();
        built.map(|class| Step::Class(Arc::new(class))).map_err(|error| {
            error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
        })
    }

    /// Reads the quantifier behind an atom, if there is one.
    fn repeated(&mut self, atom: Steps) -> Result<Steps, String> {
        let (least, most) = match () {
            () if self.take("*") => (0, None),
            () if self.take("+") => (1, None),
            () if self.take("?") => (0, Some(1)),
            () if self.take("{") => self.counts()?,
            () => return Ok(atom),
        };
        if most.unwrap_or(least).saturating_mul(atom.len() + 1) > MAX_PROGRAM_STEPS {
            return Err("it repeats too much".into());
        }
        let is_lazy = self.take("?");
        let fork = |skip| if is_lazy { Step::Fork(skip, 1) } else { Step::Fork(1, skip) };
        let mut steps: Steps = (0..least).flat_map(|_| atom.clone()).collect();
        match most {
            None => {
                self.loops += 1;
                steps.extend([fork(length(&atom) + 4), Step::BeginRound(self.loops - 1)]);
                let back = Step::Jump(-length(&atom) - 3);
                steps.extend(atom.into_iter().chain([Step::EndRound(self.loops - 1, 2), back]));
            }
            Some(most) => {
                for left in (1..=most - least).rev() {
                    steps.push(fork(left.cast_signed() * (length(&atom) + 1)));
                    steps.extend(atom.clone());
                }
            }
        }
        Ok(if !is_lazy && self.take("+") { vec![Step::Atomic(steps.into())] } else { steps })
    }

    fn counts(&mut self) -> Result<(usize, Option<usize>), String> {
        let text = self.until('}')?;
        let (least, most) = text.split_once(',').unwrap_or((&text, &text));
        match (least.parse(), most.parse()) {
            (Ok(least), _) if most.is_empty() => Ok((least, None)),
            (Ok(least), Ok(most)) if least <= most => Ok((least, Some(most))),
            _ => Err(format!("{{{text}}} is no number of repetitions")),
        }
    }

    /// Reads what follows a `(`.
    fn group(&mut self) -> Result<Steps, String> {
        let outer = self.flags;
        for (start, is_behind, is_wanted) in
            [("?=", false, true), ("?!", false, false), ("?<=", true, true), ("?<!", true, false)]
        {
            if self.take(start) {
                return Ok(vec![Step::Look { steps: self.rest_of_group(outer)?.into(), is_behind, is_wanted }]);
            }
        }
        if self.take("?>") {
            return Ok(vec![Step::Atomic(self.rest_of_group(outer)?.into())]);
        }
        let name = if self.take("?<") || self.take("?P<") { Some(self.until('>')?) } else { None };
        if name.is_none() && self.take("?") {
            // Flags alone hold up to the end of the group around them.
            return if self.set_flags()? == ')' { Ok(Vec::new()) } else { self.rest_of_group(outer) };
        }
        if let Some(name) = name.as_ref().filter(|own| own.is_empty() || self.groups.contains(&name)) {
            return Err(format!("the name {name:?} of a group is empty, or is there twice"));
        }
        let group = self.groups.len();
        self.groups.push(name);
        Ok(captured(group, self.rest_of_group(outer)?))
    }

    fn rest_of_group(&mut self, outer: Flags) -> Result<Steps, String> {
        let steps = self.alternatives()?;
        self.flags = outer;
        if self.take(")") { Ok(steps) } else { Err("a group has no end".into()) }
    }

    /// Returns the character that ends them.
    fn set_flags(&mut self) -> Result<char, String> {
        let mut is_on = true;
        loop {
            match self.next().ok_or("a group has no end")? {
                end @ (')' | ':') => return Ok(end),
                '-' => is_on = false,
                'i' => self.flags.ignores_case = is_on,
                'u' => self.flags.has_unicode_case = is_on,
                'U' => (self.flags.has_unicode_classes, self.flags.has_unicode_case) = (is_on, is_on),
                's' => self.flags.dot_is_all = is_on,
                'm' => self.flags.is_multiline = is_on,
                'x' => self.flags.has_comments = is_on,
                other => return Err(format!("the flag {other} is unknown")),
            }
        }
    }

    /// Reads what follows a backslash outside brackets.
    fn escape(&mut self) -> Result<Steps, String> {
        let ignores_case = self.flags.ignores_case;
        Ok(vec![match self.next().ok_or("it ends with a backslash")? {
            'A' => Step::Anchor(Anchor::Start),
            'z' => Step::Anchor(Anchor::End),
            'Z' => Step::Anchor(Anchor::LastLineEnd),
            letter @ ('b' | 'B') => Step::Anchor(Anchor::WordBoundary(letter == 'b')),
            'k' if self.take("<") => {
                let name = Some(self.until('>')?);
                let group = self.groups.iter().position(|own| *own == name).ok_or("\\k names no group before it")?;
                Step::Again { group, ignores_case }
            }
            digit @ '1'..='9' => {
                let group = self.digits(u32::from(digit) - u32::from('0'), 10, usize::MAX, self.groups.len() - 1);
                Step::Again { group: group as usize, ignores_case }
            }
            other => {
                let item = self.escaped(other)?;
                self.step(item)?
            }
        }])
    }

    /// Adds up to `count` digits to a number, as long as it is not above `most`.
    fn digits(&mut self, mut number: u32, radix: u32, count: usize, most: usize) -> u32 {
        for _ in 0..count {
            let Some(digit) = self.rest.chars().next().and_then(|c| c.to_digit(radix)) else { break };
            if (number * radix + digit) as usize > most {
                break;
            }
            number = number * radix + digit;
            self.next();
        }
        number
    }

    fn escaped(&mut self, first: char) -> Result<Item, String> {
        if let Some(class) = class::of_letter(first, self.flags) {
            return Ok(Item::Class(class));
        }
        let c = match first {
            'p' | 'P' => {
                let name = if self.take("{") { self.until('}')? } else { self.next().into_iter().collect() };
                return Ok(Item::Class(class::of_name(&name, first == 'P', self.flags)));
            }
            'x' if self.take("{") => u32::from_str_radix(&self.until('}')?, 16).ok().and_then(char::from_u32),
            'x' | 'u' => self.rest.split_at_checked(if first == 'x' { 2 } else { 4 }).and_then(|(digits, rest)| {
                self.rest = rest;
                char::from_u32(u32::from_str_radix(digits, 16).ok()?)
            }),
            '0' if self.rest.starts_with(|c: char| c.is_digit(8)) => char::from_u32(self.digits(0, 8, 3, 0xff)),
            'c' => self.next().and_then(|c| char::from_u32(u32::from(c) ^ 0x40)),
            't' => Some('\t'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            'f' => Some('\x0c'),
            'a' => Some('\x07'),
            'e' => Some('\x1b'),
            other => Some(other).filter(|other| !other.is_ascii_alphanumeric()),
        };
        c.map(Item::Char).ok_or_else(|| format!("\\{first} is unknown here, or not complete"))
    }

    /// Reads what follows a `[`.
    fn class(&mut self) -> Result<String, String> {
        let is_negated = self.take("^");
        let mut inside = String::new();
        loop {
            self.skip_comments();
            // At the beginning, `]` is a character.
            if !inside.is_empty() && self.take("]") {
                return Ok(class::bracketed(&inside, is_negated));
            }
            inside += &match () {
                () if self.take("[") => self.nested(Self::class)?,
                () if self.take("&&") => "&&".to_owned(),
                () => self.range()?,
            };
        }
    }

    /// One character of a class, a range of them, or `\w` and its kin. Behind those, `-` is a character.
    fn range(&mut self) -> Result<String, String> {
        let first = match self.item()? {
            Item::Class(class) => return Ok(class),
            Item::Char(first) => first,
        };
        if self.rest.starts_with("-]") || self.rest.starts_with("-[") || !self.take("-") {
            return Ok(class::range(first, first, self.flags));
        }
        match self.item()? {
            Item::Char(last) if first <= last => Ok(class::range(first, last, self.flags)),
            _ => Err(format!("the range from {first} has no end that comes after it")),
        }
    }

    fn item(&mut self) -> Result<Item, String> {
        match self.next().ok_or("a [ has no ]")? {
            '\\' => {
                let first = self.next().ok_or("it ends with a backslash")?;
                self.escaped(first)
            }
            c => Ok(Item::Char(c)),
        }
    }
}
