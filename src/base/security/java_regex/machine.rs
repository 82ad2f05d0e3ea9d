//! Matches a compiled pattern by backtracking, as Java does. Its stack is on the heap, and its steps are counted.

use regex::Regex;
use std::ops::Range;
use std::sync::Arc;

/// Some milliseconds. A usual rule needs some hundred steps for a name.
const MAX_STEPS: usize = 1_000_000;

#[derive(Debug)]
pub struct TooManySteps;

/// Continues a sentence that begins with the rule.
impl From<TooManySteps> for String {
    fn from(_: TooManySteps) -> Self {
        format!("needs more than {MAX_STEPS} steps for this name: write its pattern without nested repetitions")
    }
}

pub struct Program {
    pub steps: Vec<Step>,
    pub groups: usize,
    pub loops: usize,
}

/// Jumps are relative, so that the parser can copy and join pieces.
#[derive(Clone)]
pub enum Step {
    Char(char),
    Class(Arc<Regex>),
    Anchor(Anchor),
    /// Tries the first way, and the second if that fails.
    Fork(isize, isize),
    Jump(isize),
    OpenGroup(usize),
    CloseGroup(usize),
    /// What a group has matched, once more.
    Again {
        group: usize,
        ignores_case: bool,
    },
    BeginRound(usize),
    /// Leaves a loop by this jump if the round has matched nothing.
    EndRound(usize, isize),
    /// Takes the first match of the steps, and never tries another.
    Atomic(Arc<[Step]>),
    Look {
        steps: Arc<[Step]>,
        is_behind: bool,
        is_wanted: bool,
    },
}

#[derive(Clone, Copy)]
pub enum Anchor {
    Start,
    End,
    /// The end, or before a line break at the end.
    LastLineEnd,
    LineStart,
    LineEnd,
    WordBoundary(bool),
}

pub const LINE_BREAKS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

impl Anchor {
    fn holds(self, before: &str, after: &str) -> bool {
        let is_in_break = before.ends_with('\r') && after.starts_with('\n');
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        match self {
            Self::Start => before.is_empty(),
            Self::End => after.is_empty(),
            Self::LastLineEnd => {
                !is_in_break && (after == "\r\n" || after.strip_prefix(LINE_BREAKS).unwrap_or(after).is_empty())
            }
            Self::LineStart => {
                !is_in_break && !after.is_empty() && (before.is_empty() || before.ends_with(LINE_BREAKS))
            }
            Self::LineEnd => !is_in_break && (after.is_empty() || after.starts_with(LINE_BREAKS)),
            Self::WordBoundary(is_wanted) => (before.ends_with(is_word) != after.starts_with(is_word)) == is_wanted,
        }
    }
}

/// Each group has three slots: where it was opened last, and where its last match begins and ends. Each loop has one.
const SLOTS_PER_GROUP: usize = 3;

pub struct Matcher<'a> {
    program: &'a Program,
    text: &'a str,
    slots: Vec<Option<usize>>,
    /// The slots that were changed, with their old values.
    changes: Vec<(usize, Option<usize>)>,
    steps_left: usize,
}

impl<'a> Matcher<'a> {
    pub fn new(program: &'a Program, text: &'a str) -> Self {
        let slots = vec![None; program.groups * SLOTS_PER_GROUP + program.loops];
        Self { program, text, slots, changes: Vec::new(), steps_left: MAX_STEPS }
    }

    pub fn matches(&mut self) -> Result<bool, TooManySteps> {
        Ok(self.run(&self.program.steps, 0, Some(self.text.len()))?.is_some())
    }

    /// The first match that begins at this byte or later.
    pub fn find(&mut self, from: usize) -> Result<Option<Range<usize>>, TooManySteps> {
        self.undo(0);
        let text = self.text;
        for start in (from..=text.len()).filter(|start| text.is_char_boundary(*start)) {
            if let Some(end) = self.run(&self.program.steps, start, None)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// `None` if the group has no part in the match.
    pub fn group(&self, group: usize) -> Option<&'a str> {
        let first = (group < self.program.groups).then_some(group * SLOTS_PER_GROUP)?;
        self.text.get(self.slot(first + 1)?..self.slot(first + 2)?)
    }

    fn slot(&self, slot: usize) -> Option<usize> {
        self.slots.get(slot).copied().flatten()
    }

    fn set(&mut self, slot: usize, value: Option<usize>) {
        if let Some(old) = self.slots.get_mut(slot) {
            self.changes.push((slot, std::mem::replace(old, value)));
        }
    }

    /// Keeps only the first changes.
    fn undo(&mut self, kept: usize) {
        for (slot, old) in self.changes.drain(kept..).rev() {
            if let Some(value) = self.slots.get_mut(slot) {
                *value = old;
            }
        }
    }

    /// Where the first match from `start` on ends. With `end`, only one that ends there counts.
    fn run(&mut self, steps: &[Step], start: usize, end: Option<usize>) -> Result<Option<usize>, TooManySteps> {
        let (kept, first_loop) = (self.changes.len(), self.program.groups * SLOTS_PER_GROUP);
        let mut untried = vec![(0, start, kept)];
        while let Some((mut index, mut at, changes)) = untried.pop() {
            self.undo(changes);
            loop {
                self.steps_left = self.steps_left.checked_sub(1).ok_or(TooManySteps)?;
                let mut jump = 1;
                match steps.get(index) {
                    None if end.is_none_or(|end| end == at) => return Ok(Some(at)),
                    None => break,
                    Some(Step::Fork(first, second)) => {
                        untried.push((index.wrapping_add_signed(*second), at, self.changes.len()));
                        jump = *first;
                    }
                    Some(Step::Jump(by)) => jump = *by,
                    Some(Step::OpenGroup(group)) => self.set(group * SLOTS_PER_GROUP, Some(at)),
                    Some(Step::CloseGroup(group)) => {
                        let first = group * SLOTS_PER_GROUP;
                        self.set(first + 1, self.slot(first));
                        self.set(first + 2, Some(at));
                    }
                    Some(Step::BeginRound(id)) => self.set(first_loop + id, Some(at)),
                    Some(Step::EndRound(id, by)) if self.slot(first_loop + id) == Some(at) => jump = *by,
                    Some(Step::EndRound(..)) => {}
                    Some(step) => match self.advance(step, at)? {
                        Some(after) => at = after,
                        None => break,
                    },
                }
                index = index.wrapping_add_signed(jump);
            }
        }
        self.undo(kept);
        Ok(None)
    }

    /// Where the text goes on after a step that looks at it. `None` if the step does not fit.
    fn advance(&mut self, step: &Step, at: usize) -> Result<Option<usize>, TooManySteps> {
        let text = self.text;
        let Some((before, after)) = text.split_at_checked(at) else { return Ok(None) };
        let next = || after.get(..after.chars().next()?.len_utf8());
        let length = match step {
            Step::Char(c) => after.starts_with(*c).then(|| c.len_utf8()),
            Step::Class(class) => next().filter(|next| class.is_match(next)).map(str::len),
            Step::Anchor(anchor) => anchor.holds(before, after).then_some(0),
            Step::Again { group, ignores_case } => self.group(*group).and_then(|earlier| {
                let again = after.get(..earlier.len())?;
                (again == earlier || (*ignores_case && again.eq_ignore_ascii_case(earlier))).then_some(again.len())
            }),
            Step::Atomic(steps) => return self.run(steps, at, None),
            Step::Look { steps, is_behind, is_wanted } => {
                let (first, end) = if *is_behind { (0, Some(at)) } else { (at, None) };
                let mut starts = (first..=at).rev().filter(|start| text.is_char_boundary(*start));
                let found = starts.find_map(|start| self.run(steps, start, end).transpose()).transpose()?;
                (found.is_some() == *is_wanted).then_some(0)
            }
            _ => Some(0),
        };
        Ok(length.map(|length| at + length))
    }
}
