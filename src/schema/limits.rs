//! What a schema or a value may cost.

use std::borrow::Cow;

use crate::{SchemaError, ValueError};

/// A new schema. It must fit into one record of `_schemas`.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;
/// A schema together with all that it refers to.
pub const MAX_TOTAL_BYTES: usize = 8 << 20;
/// Direct and indirect references.
pub const MAX_REFERENCES: usize = 1000;
/// A full name. Every type repeats its namespace, so a long one would multiply the size of a schema.
pub const MAX_NAME_BYTES: usize = 1024;
/// Levels of a schema or a value. It bounds the stack.
pub const MAX_DEPTH: usize = 200;
/// Levels of messages or options in a `.proto` file, as in protoc.
pub const MAX_PROTOBUF_DEPTH: usize = 31;
/// Levels of a Protobuf value.
pub const MAX_PROTOBUF_VALUE_DEPTH: usize = 64;
/// The subschemas that a JSON Schema uses.
pub const MAX_SUBSCHEMAS: usize = 50_000;
/// Steps of one comparison.
pub const MAX_STEPS: usize = 2_000_000;
/// A value, in bytes and as JSON.
pub const MAX_VALUE_BYTES: usize = 16 << 20;

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum Exceeded {
    #[error("is nested deeper than {0} levels")]
    Depth(usize),
    #[error("needs more than {0} steps to check")]
    Steps(usize),
    #[error("takes more than {0} bytes")]
    Bytes(usize),
}

impl From<Exceeded> for SchemaError {
    fn from(limit: Exceeded) -> Self {
        Self::TooLarge(format!("the schema {limit}"))
    }
}

impl From<Exceeded> for ValueError {
    fn from(limit: Exceeded) -> Self {
        Self::new(format!("the value {limit}"))
    }
}

/// Counts the steps of one piece of work. Once they are used up, every further step fails.
pub(crate) struct Budget {
    used: usize,
    limit: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self::for_schema()
    }
}

impl Budget {
    pub fn for_schema() -> Self {
        Self { used: 0, limit: MAX_STEPS }
    }

    /// It grows with the value, so that a few bytes cannot ask for much work.
    pub fn for_value(bytes: usize) -> Self {
        Self { used: 0, limit: 20_000 + 32 * bytes }
    }

    pub fn spend(&mut self, steps: usize) -> Result<(), Exceeded> {
        self.used = self.used.saturating_add(steps);
        if self.used > self.limit { Err(Exceeded::Steps(self.limit)) } else { Ok(()) }
    }

    /// One step of a recursion. Returns the next depth.
    pub fn descend(&mut self, depth: usize) -> Result<usize, Exceeded> {
        self.spend(1)?;
        if depth >= MAX_DEPTH { Err(Exceeded::Depth(MAX_DEPTH)) } else { Ok(depth + 1) }
    }
}

pub(crate) fn check_name_length(name: &str) -> Result<(), SchemaError> {
    if name.len() <= MAX_NAME_BYTES {
        return Ok(());
    }
    Err(SchemaError::TooLarge(format!("the name '{}' is longer than {MAX_NAME_BYTES} bytes", shortened(name))))
}

/// Text from outside, cut to a length that suits a message.
pub(crate) fn shortened(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(200) {
        Some((end, _)) => format!("{}...", &text[..end]).into(),
        None => text.into(),
    }
}
