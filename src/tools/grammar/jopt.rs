//! Parses a command line like joptsimple 5, as Kafka 4 configures it (without abbreviations): `--a b`, `--a=b`, `-a b`
//! also for long names, several letters in one word, `--` to end the options. Checks only that an option exists and has
//! its value.

use crate::grammar::options::{Kind, Opt, Parsed, Takes};
use crate::{Fault, Tool};

/// Tools that print a text before an error in their options.
const PREFIXES: &[(&str, &str)] = &[("kafka-get-offsets", "Error occurred: ")];

/// # Errors
/// joptsimple's messages.
pub(crate) fn parse(tool: &'static Tool, arguments: &[String]) -> Result<Parsed, Fault> {
    let prefix = PREFIXES.iter().find(|(name, _)| *name == tool.name).map_or("", |(_, prefix)| prefix);
    read(tool, arguments).map_err(|fault| Fault::thrown(format!("{prefix}{}", fault.message(""))))
}

fn read(tool: &'static Tool, arguments: &[String]) -> Result<Parsed, Fault> {
    let options = tool.grammar.options();
    let mut parsed = Parsed::new(tool, arguments);
    let mut words = arguments.iter().peekable();
    let mut is_over = false;
    while let Some(word) = words.next() {
        if is_over || word == "-" || !word.starts_with('-') {
            parsed.rest.push(word.clone());
            continue;
        }
        if word == "--" {
            is_over = true;
            continue;
        }
        let body = word.strip_prefix("--").or_else(|| word.strip_prefix('-')).unwrap_or(word);
        let (name, given) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (body, None),
        };
        match (find(&options, name), word.starts_with("--")) {
            (Some(option), _) => put(&mut parsed, option, given, &mut words)?,
            (None, true) => return Err(unknown(name)),
            (None, false) => put_cluster(&mut parsed, &options, body, &mut words)?,
        }
    }
    check_required(&parsed, &options)?;
    Ok(parsed)
}

type Words<'a> = std::iter::Peekable<std::slice::Iter<'a, String>>;

fn find(options: &[Opt], name: &str) -> Option<Opt> {
    options.iter().find(|option| option.names().any(|own| own == name)).copied()
}

fn unknown(name: &str) -> Fault {
    let advice = match name {
        "zookeeper" => {
            "\nKafka does not use ZooKeeper any more. Use --bootstrap-server HOST:PORT with the address of a broker."
        }
        _ => "",
    };
    Fault::thrown(format!("{name} is not a recognized option{advice}"))
}

fn put(parsed: &mut Parsed, option: Opt, given: Option<String>, words: &mut Words<'_>) -> Result<(), Fault> {
    parsed.order.push(option.name);
    let value = match (option.takes, given) {
        // Ignores a value for an option without one.
        (Takes::Nothing, _) => None,
        (_, Some(given)) => Some(given),
        (Takes::Value(..) | Takes::Many(..), None) => match words.next() {
            Some(word) => Some(word.clone()),
            None => {
                let mut names: Vec<&str> = option.names().collect();
                names.sort_by_key(|name| (name.chars().count() > 1, *name));
                return Err(Fault::thrown(format!("Option {} requires an argument", names.join("/"))));
            }
        },
        (Takes::Optional(_, kind), None) => {
            // A negative number looks like an option.
            let is_number = |word: &str| matches!(kind, Kind::Integer) && word.parse::<i64>().is_ok();
            words.next_if(|word| word.as_str() == "-" || !word.starts_with('-') || is_number(word)).cloned()
        }
    };
    parsed.values.entry(option.name).or_default().extend(value);
    Ok(())
}

/// Several letters in one word. If an option takes a value, the rest of the word is its value.
fn put_cluster(parsed: &mut Parsed, options: &[Opt], letters: &str, words: &mut Words<'_>) -> Result<(), Fault> {
    let mut found = Vec::new();
    for (at, letter) in letters.char_indices() {
        let name = letter.to_string();
        let option = find(options, &name).ok_or_else(|| unknown(&name))?;
        let rest = letters.get(at + letter.len_utf8()..).unwrap_or_default();
        let takes_rest = option.takes != Takes::Nothing && !rest.is_empty();
        found.push((option, takes_rest.then(|| rest.to_owned())));
        if option.takes != Takes::Nothing {
            break;
        }
    }
    found.into_iter().try_for_each(|(option, given)| put(parsed, option, given, words))
}

fn check_required(parsed: &Parsed, options: &[Opt]) -> Result<(), Fault> {
    if parsed.has(crate::grammar::options::HELP) || parsed.has(crate::grammar::options::VERSION) {
        return Ok(());
    }
    let missing: Vec<String> = options
        .iter()
        .filter(|option| option.required && !parsed.has(**option))
        .map(|option| option.name.to_owned())
        .collect();
    match missing.is_empty() {
        true => Ok(()),
        false => Err(Fault::thrown(format!("Missing required option(s) [{}]", missing.join(", ")))),
    }
}
