//! Man pages, generated from the tools' tables.

use std::fmt::Write;

use crate::grammar::help::description;
use crate::grammar::options::{Command, Opt};
use crate::{KAFKA_VERSION, Tool};

/// A tool's man page (section 1).
pub fn page(tool: &Tool) -> String {
    let mut page =
        format!(".TH {} 1 \"\" \"Ottla {}\" \"Ottla\"\n", tool.name.to_uppercase(), env!("CARGO_PKG_VERSION"));
    let _ = writeln!(page, ".SH NAME\n{} \\- {}", escaped(tool.name), escaped(tool.about));
    let has_commands = !tool.grammar.commands().is_empty();
    let middle = if has_commands { " \\fICOMMAND\\fR" } else { "" };
    let _ = writeln!(page, ".SH SYNOPSIS\n\\fB{}\\fR{middle} [\\fIOPTION\\fR]...", escaped(tool.name));
    let short = tool.name.strip_prefix("kafka-").unwrap_or(tool.name);
    let _ = writeln!(page, ".br\n\\fBottla {}\\fR{middle} [\\fIOPTION\\fR]...", escaped(short));
    let _ = writeln!(
        page,
        ".SH DESCRIPTION\nOptions, output, exit codes and error texts are those of Apache Kafka {KAFKA_VERSION}'s tool of the same name."
    );
    for command in tool.grammar.commands() {
        let _ = writeln!(page, ".SH COMMAND {}\n{}", escaped(&command.name.to_uppercase()), escaped(command.about));
        options(&mut page, &Command::all_options(command));
    }
    page.push_str(".SH OPTIONS\n");
    options(&mut page, &tool.grammar.options());
    page.push_str(".SH EXIT STATUS\n0 after success, 1 after a failure.\n");
    page
}

/// The man page of the program itself: a section for each help text.
pub fn page_of_program(about: &str, helps: &[(String, String)]) -> String {
    let mut page = format!(".TH OTTLA 1 \"\" \"Ottla {}\" \"Ottla\"\n", env!("CARGO_PKG_VERSION"));
    let _ = writeln!(page, ".SH NAME\nottla \\- {}", escaped(about));
    for (title, help) in helps {
        let _ = writeln!(page, ".SH {}\n.nf", escaped(&title.to_uppercase()));
        help.trim_end().lines().for_each(|line| page.push_str(&(escaped(line) + "\n")));
        page.push_str(".fi\n");
    }
    page.push_str(".SH SEE ALSO\n");
    let tools = crate::TOOLS.iter().map(|tool| format!("\\fB{}\\fR(1)", escaped(tool.name)));
    page.push_str(&tools.collect::<Vec<_>>().join(", "));
    page + "\n"
}

fn options(page: &mut String, options: &[Opt]) {
    for option in options.iter().filter(|option| !option.hidden) {
        let names: Vec<String> =
            option.names().map(|name| format!("\\fB{}\\fR", escaped(&Opt::dashed(name)))).collect();
        let value = option.argument().map(|(stands, _)| format!(" \\fI{}\\fR", escaped(stands))).unwrap_or_default();
        let _ = writeln!(page, ".TP\n{}{value}\n{}", names.join(", "), escaped(&description(option)));
    }
}

fn escaped(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    match text.starts_with(['.', '\'']) {
        true => format!("\\&{text}"),
        false => text,
    }
}
