//! Names of subjects and contexts.
//!
//! `:.test:orders-value` is the subject `orders-value` in the context `.test`. The code names a context by this prefix,
//! `:.test:`, which is empty for the default context. A **scope** of settings is a subject or a context.

use super::error::{RegistryError, Result, code};

/// Its settings hold for all contexts. It has no subjects.
pub const GLOBAL: &str = ":.__GLOBAL:";

/// In place of a context in a search.
pub const ANY_CONTEXT: &str = ":*:";

/// Enough for a context, the longest topic and a record's name.
const MAX_BYTES: usize = 4096;

/// The context's prefix, and the rest.
pub fn split(subject: &str) -> (&str, &str) {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(0, |colon| colon + ":.:".len());
    subject.split_at_checked(end).unwrap_or(("", subject))
}

pub fn context(subject: &str) -> &str {
    split(subject).0
}

pub fn is_context(scope: &str) -> bool {
    split(scope).1.is_empty()
}

/// The one way to write a subject: `:.:a` is `a`, and `:.test` is `:.test:`.
pub fn normalize(subject: &str) -> String {
    match subject.trim_start_matches(":.:") {
        ":." => String::new(),
        open if open.starts_with(":.") && context(open).is_empty() => format!("{open}:"),
        subject => subject.to_owned(),
    }
}

/// The subject that `name` means in a reference or an alias of `parent`.
pub fn beside(parent: &str, name: &str) -> String {
    if name.starts_with(":.") { normalize(name) } else { format!("{}{name}", context(parent)) }
}

/// From `test`, `.test` or `:.test:`.
pub fn context_prefix(name: &str) -> String {
    let name = name.trim_matches(':');
    normalize(&format!(":.{}:", name.strip_prefix('.').unwrap_or(name)))
}

/// `.test`, or `.` for the default context.
pub fn context_name(prefix: &str) -> &str {
    if prefix.is_empty() { "." } else { prefix.trim_matches(':') }
}

/// A prefix finds subjects of one context, unless it begins with [`ANY_CONTEXT`].
pub fn has_prefix(subject: &str, prefix: &str) -> bool {
    match prefix.strip_prefix(ANY_CONTEXT) {
        Some(prefix) => split(subject).1.starts_with(prefix),
        None => subject.starts_with(prefix) && context(subject) == context(prefix),
    }
}

pub fn is_in_scope(subject: &str, scope: &str) -> bool {
    scope == GLOBAL || scope == subject || scope == context(subject)
}

/// Whether settings may be stored under this name.
pub fn check_scope(scope: &str) -> Result<()> {
    if scope.len() > MAX_BYTES {
        let message = format!("A subject has {} bytes. At most {MAX_BYTES} are allowed.", scope.len());
        return Err(RegistryError::new(code::INVALID_SUBJECT, message));
    }
    let is_reserved = matches!(split(scope).1, "__GLOBAL" | "__EMPTY") || scope.starts_with(ANY_CONTEXT);
    if is_reserved || scope.contains(char::is_control) { Err(invalid(scope)) } else { Ok(()) }
}

/// Whether schemas may be stored under this name.
pub fn check(subject: &str) -> Result<()> {
    check_scope(subject)?;
    if is_context(subject) || context(subject) == GLOBAL { Err(invalid(subject)) } else { Ok(()) }
}

fn invalid(subject: &str) -> RegistryError {
    let message = format!("The subject '{subject}' is not valid: it is empty, reserved, or has a control character.");
    RegistryError::new(code::INVALID_SUBJECT, message)
}
