//! Command lines that people paste into a shell. Names and records are other people's text, so all is quoted.

use crate::Visit;
use crate::security::principal::ANONYMOUS;

pub struct Command(String);

/// A part of an option's value.
pub enum Piece {
    Text(String),
    /// The name of a shell variable. The shell refuses the line without it, so no placeholder becomes a password.
    Secret(String),
}

impl Command {
    pub fn tool(visit: &Visit, name: &str) -> Self {
        let command = Self(format!("ottla {name}")).option("bootstrap-server", visit.bootstrap());
        match is_encrypted(visit) || user(visit).is_some() {
            true => command.option("command-config", "client.properties"),
            false => command,
        }
    }

    /// For what no tool can do.
    pub fn curl(visit: &Visit, path: &str, body: &str) -> Self {
        let url = format!("{}://{}{path}", if is_encrypted(visit) { "https" } else { "http" }, visit.bootstrap());
        let login = user(visit).map(|user| format!(" --user {}", quoted(&user))).unwrap_or_default();
        Self(format!("curl{login} {}", quoted(&url))).option("json", body)
    }

    pub fn flag(self, name: &str) -> Self {
        Self(format!("{} --{name}", self.0))
    }

    pub fn option(self, name: &str, value: impl ToString) -> Self {
        let value = value.to_string();
        let gap = if value.starts_with('-') { '=' } else { ' ' };
        Self(format!("{} --{name}{gap}{}", self.0, quoted(&value)))
    }

    /// Without pieces, it adds nothing.
    pub fn option_of(self, name: &str, pieces: &[Piece]) -> Self {
        let mut value = String::new();
        for piece in pieces {
            value += &match piece {
                Piece::Text(text) => quoted(text),
                Piece::Secret(variable) => {
                    let variable = variable.replace(|c: char| !c.is_ascii_alphanumeric(), "_").to_uppercase();
                    format!("\"${{NEW_{variable}:?set this variable first}}\"")
                }
            };
        }
        if pieces.is_empty() { self } else { Self(format!("{} --{name} {value}", self.0)) }
    }

    pub fn options(self, name: &str, values: impl IntoIterator<Item = impl ToString>) -> Self {
        values.into_iter().fold(self, |command, value| command.option(name, value))
    }

    /// A value without an option's name. It may begin with a dash.
    pub fn last_argument(self, value: &str) -> Self {
        Self(format!("{} -- {}", self.0, quoted(value)))
    }

    pub fn input(self, lines: impl IntoIterator<Item = String>) -> Self {
        let lines: Vec<String> = lines.into_iter().map(|line| quoted(&line)).collect();
        Self(format!("printf '%s\\n' {} | {}", lines.join(" "), self.0))
    }

    /// An option that names a file with these lines.
    pub fn file(self, name: &str, lines: impl IntoIterator<Item = String>) -> Self {
        self.option(name, "/dev/stdin").input(lines)
    }

    pub fn text(self) -> String {
        self.0
    }
}

fn is_encrypted(visit: &Visit) -> bool {
    let mut listeners = visit.console.status.config.listeners.broker.iter();
    listeners.any(|one| *one.name == *visit.context.connection.listener && one.protocol.is_encrypted())
}

fn user(visit: &Visit) -> Option<String> {
    Some(visit.context.connection.principal().name.to_string()).filter(|name| name != ANONYMOUS)
}

fn quoted(text: &str) -> String {
    if !text.is_empty()
        && !text.starts_with('=')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.,:/=@".contains(c))
    {
        return text.to_owned();
    }
    if !text.contains(char::is_control) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // A terminal would act on control characters, even between quotes.
    let escaped = text.bytes().map(|byte| match byte {
        b'\t' => r"\t".to_owned(),
        b' '..=b'~' if !br"'\!".contains(&byte) => char::from(byte).to_string(),
        _ => format!(r"\x{byte:02x}"),
    });
    format!("$'{}'", escaped.collect::<String>())
}
