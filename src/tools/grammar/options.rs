//! A tool's command line as a table: options, commands, exclusive groups. Parsing, help, completions and man pages use
//! it.
//!
//! Kafka's tools use two parsers, so there are two here: `jopt.rs` for joptsimple and `argparse.rs` for argparse4j.
//! This module has what they share.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::{Fault, Tool};

/// The type of an option's value, for checks, help and completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    Short,
    Integer,
    Long,
    Decimal,
    File,
    /// One of these. The tool decides whether to refuse others.
    Choice(&'static [&'static str]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takes {
    Nothing,
    /// One value. The text stands for it in the help.
    Value(&'static str, Kind),
    /// An optional value (joptsimple's `withOptionalArg`).
    Optional(&'static str, Kind),
    /// One or more values, up to the next option (argparse4j's `nargs("+")`).
    Many(&'static str, Kind),
}

#[derive(Clone, Copy, Debug)]
pub struct Opt {
    /// Without dashes. Also the key in [`Parsed`].
    pub name: &'static str,
    /// Other names, without dashes. A name with one letter is a short option.
    pub aliases: &'static [&'static str],
    pub takes: Takes,
    pub default: Option<&'static str>,
    /// The parser itself refuses a command line without it.
    pub required: bool,
    /// Not in the help: Kafka has removed it, but scripts still use it.
    pub hidden: bool,
    /// Only Ottla has this option.
    pub own: bool,
    pub help: &'static str,
}

impl Opt {
    pub const fn flag(name: &'static str, help: &'static str) -> Self {
        let takes = Takes::Nothing;
        Self { name, aliases: &[], takes, default: None, required: false, hidden: false, own: false, help }
    }

    /// An option with a value. `stands` stands for it in the help.
    pub const fn value(name: &'static str, stands: &'static str, kind: Kind, help: &'static str) -> Self {
        Self { takes: Takes::Value(stands, kind), ..Self::flag(name, help) }
    }

    /// An option with an optional value.
    pub const fn optional(name: &'static str, stands: &'static str, kind: Kind, help: &'static str) -> Self {
        Self { takes: Takes::Optional(stands, kind), ..Self::flag(name, help) }
    }

    /// An option with one or more values.
    pub const fn many(name: &'static str, stands: &'static str, kind: Kind, help: &'static str) -> Self {
        Self { takes: Takes::Many(stands, kind), ..Self::flag(name, help) }
    }

    #[must_use]
    pub const fn also(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    #[must_use]
    pub const fn default(self, default: &'static str) -> Self {
        Self { default: Some(default), ..self }
    }

    #[must_use]
    pub const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    #[must_use]
    pub const fn hidden(self) -> Self {
        Self { hidden: true, ..self }
    }

    #[must_use]
    pub const fn own(self) -> Self {
        Self { own: true, ..self }
    }

    /// All names, the main one first.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.aliases.iter().copied())
    }

    /// Adds the dashes.
    pub fn dashed(name: &str) -> String {
        match name.chars().count() {
            1 => format!("-{name}"),
            _ => format!("--{name}"),
        }
    }

    /// The text that stands for the value in the help, and the value's type.
    pub fn argument(&self) -> Option<(&'static str, Kind)> {
        match self.takes {
            Takes::Nothing => None,
            Takes::Value(stands, kind) | Takes::Optional(stands, kind) | Takes::Many(stands, kind) => {
                Some((stands, kind))
            }
        }
    }
}

/// The name in joptsimple's messages.
impl fmt::Display for Opt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names: Vec<&str> = self.names().collect();
        names.sort_by_key(|name| (name.chars().count() > 1, *name));
        write!(f, "[{}]", names.join(", "))
    }
}

/// Options of which at most one can be given. If `required`, exactly one.
#[derive(Clone, Copy, Debug)]
pub struct Exclusive {
    pub required: bool,
    pub options: &'static [Opt],
}

/// For example `cluster-id` in `kafka-cluster cluster-id`.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    pub name: &'static str,
    pub about: &'static str,
    pub options: &'static [Opt],
    pub exclusive: &'static [Exclusive],
}

#[derive(Clone, Copy, Debug)]
pub enum Grammar {
    /// joptsimple: options in any order; most tools ignore other words. Adds `help` and `version`.
    Jopt(&'static [Opt]),
    /// argparse4j: `options` and `exclusive` come before the command, if there are commands. Adds `help`.
    Argparse { options: &'static [Opt], exclusive: &'static [Exclusive], commands: &'static [Command] },
}

/// Every joptsimple tool has it.
pub const HELP: Opt = Opt::flag("help", "Print this help.");
/// Every joptsimple tool has it.
pub const VERSION: Opt = Opt::flag("version", "Print the version of Apache Kafka that this tool corresponds to.");
/// Every argparse4j tool has it.
pub const ARGPARSE_HELP: Opt = Opt::flag("help", "Print this help.").also(&["h"]);

impl Grammar {
    /// All options that can come before a command.
    pub fn options(&self) -> Vec<Opt> {
        match self {
            Self::Jopt(options) => options.iter().copied().chain([HELP, VERSION]).collect(),
            Self::Argparse { options, exclusive, .. } => {
                let grouped = exclusive.iter().flat_map(|group| group.options.iter().copied());
                std::iter::once(ARGPARSE_HELP).chain(grouped).chain(options.iter().copied()).collect()
            }
        }
    }

    pub fn commands(&self) -> &'static [Command] {
        match self {
            Self::Jopt(_) => &[],
            Self::Argparse { commands, .. } => commands,
        }
    }
}

/// Commands that Kafka's tools do not have.
const OWN_COMMANDS: [&str; 1] = ["commit"];

impl Command {
    /// Error messages list only these, so that they stay the same as Kafka's. The help lists all.
    pub fn is_kafkas(&self) -> bool {
        !OWN_COMMANDS.contains(&self.name)
    }

    /// The command's options, including help.
    pub fn all_options(&self) -> Vec<Opt> {
        let grouped = self.exclusive.iter().flat_map(|group| group.options.iter().copied());
        std::iter::once(ARGPARSE_HELP).chain(grouped).chain(self.options.iter().copied()).collect()
    }
}

/// A parsed command line.
#[derive(Clone, Debug)]
pub struct Parsed {
    pub tool: &'static Tool,
    pub command: Option<&'static Command>,
    pub(crate) values: BTreeMap<&'static str, Vec<String>>,
    /// The names of the options in the order given. Only for [`Grammar::Jopt`].
    pub(crate) order: Vec<&'static str>,
    /// Words that are not options.
    pub rest: Vec<String>,
    /// All words as given.
    pub arguments: Vec<String>,
}

impl Parsed {
    pub(crate) fn new(tool: &'static Tool, arguments: &[String]) -> Self {
        Self {
            tool,
            command: None,
            values: BTreeMap::new(),
            order: Vec::new(),
            rest: Vec::new(),
            arguments: arguments.to_vec(),
        }
    }

    pub fn has(&self, option: Opt) -> bool {
        self.values.contains_key(option.name)
    }

    /// The value, or the default.
    ///
    /// # Errors
    /// joptsimple's message if the option was given more than once.
    pub fn value(&self, option: Opt) -> Result<Option<&str>, Fault> {
        match self.values.get(option.name).map(Vec::as_slice) {
            None | Some([]) => Ok(option.default),
            Some([one]) => Ok(Some(one)),
            Some(many) if matches!(self.tool.grammar, Grammar::Argparse { .. }) => Ok(many.last().map(String::as_str)),
            Some(_) => {
                let name = option.name;
                Err(Fault::thrown(format!("Found multiple arguments for option {name}, but you asked for only one")))
            }
        }
    }

    /// All values in the order given, or the default.
    pub fn all(&self, option: Opt) -> Vec<&str> {
        match self.values.get(option.name) {
            Some(values) => values.iter().map(String::as_str).collect(),
            None => option.default.into_iter().collect(),
        }
    }

    /// # Errors
    /// As [`Self::value`], or joptsimple's message if the value is not a number.
    pub fn number<N: FromStr>(&self, option: Opt) -> Result<Option<N>, Fault> {
        let Some(text) = self.value(option)? else { return Ok(None) };
        // Like Java, Rust accepts a sign.
        match text.parse() {
            Ok(number) => Ok(Some(number)),
            Err(_) => Err(Fault::thrown(format!("Cannot parse argument '{text}' of option {}", option.name))),
        }
    }

    /// As `CommandLineUtils.checkRequiredArgs`.
    ///
    /// # Errors
    /// The first missing option.
    pub fn check_required(&self, required: &[Opt]) -> Result<(), Fault> {
        match required.iter().find(|option| !self.has(**option)) {
            Some(missing) => Err(Fault::usage(format!("Missing required argument \"{missing}\""))),
            None => Ok(()),
        }
    }

    /// As `CommandLineUtils.checkInvalidArgs`.
    ///
    /// # Errors
    /// The first option of `invalid` that was given together with `used`.
    pub fn check_invalid(&self, used: Opt, invalid: &[Opt]) -> Result<(), Fault> {
        match invalid.iter().find(|option| self.has(used) && self.has(**option)) {
            Some(other) => Err(Fault::usage(format!("Option \"{used}\" can't be used with option \"{other}\""))),
            None => Ok(()),
        }
    }

    /// At most one of these may be given.
    pub fn check_exclusive(&self, options: &[Opt]) -> Result<(), Fault> {
        let mut given = options.iter().filter(|option| self.has(**option));
        match (given.next(), given.next()) {
            (Some(first), Some(second)) => self.check_invalid(*first, &[*second]),
            _ => Ok(()),
        }
    }

    /// As jopt's `availableIf`: `option` needs one of the others.
    pub fn check_available(&self, option: Opt, needs: &[Opt]) -> Result<(), Fault> {
        if !self.has(option) || needs.iter().any(|other| self.has(*other)) {
            return Ok(());
        }

        let name = option.name;
        Err(Fault::thrown(format!("Option(s) [{name}] are unavailable given other options on the command line")))
    }

    /// As `CommandLineUtils.checkOneOfArgs`.
    ///
    /// # Errors
    /// If not exactly one of them was given.
    pub fn check_one_of(&self, options: &[Opt]) -> Result<(), Fault> {
        if options.iter().filter(|option| self.has(**option)).count() == 1 {
            return Ok(());
        }
        let names: Vec<String> = options.iter().map(Opt::to_string).collect();
        Err(Fault::usage(format!("Exactly one of the following arguments is required: {}", names.join(", "))))
    }
}
