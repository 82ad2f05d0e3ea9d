//! Avro, as Apache Avro's Java library 1.12 understands it. Confluent's registry uses that library.

mod compare;
mod decimal;
mod decode;
mod encode;
mod logical;
mod parse;
mod print;
mod shape;

use indexmap::{IndexMap, IndexSet};

use crate::json::{Json, Object};
pub use compare::compare;
pub use print::Style;

/// A place in [`Avro::types`]. Only the parser makes them, so each is valid.
type TypeId = usize;

pub struct Avro {
    types: Vec<Type>,
    root: TypeId,
    /// The types before this one come from references.
    first_own: TypeId,
}

#[derive(Default)]
struct Type {
    kind: Kind,
    /// Records, enums and fixed types have one.
    named: Option<Box<Named>>,
    /// The keys that Avro itself does not define.
    properties: Object,
}

struct Named {
    full_name: String,
    doc: Option<String>,
    /// Full names.
    aliases: IndexSet<String>,
}

#[derive(Default, PartialEq)]
enum Kind {
    #[default]
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Fixed(usize),
    Enum {
        symbols: IndexSet<String>,
        default: Option<String>,
    },
    Record {
        fields: IndexMap<String, Field>,
        is_error: bool,
    },
}

#[derive(PartialEq)]
struct Field {
    type_id: TypeId,
    doc: Option<String>,
    default: Option<Json>,
    /// None is ascending.
    order: Option<String>,
    aliases: IndexSet<String>,
    properties: Object,
}

impl Kind {
    fn primitive(name: &str) -> Option<Self> {
        [Self::Null, Self::Boolean, Self::Int, Self::Long, Self::Float, Self::Double, Self::Bytes, Self::String]
            .into_iter()
            .find(|kind| kind.name() == name)
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Fixed(_) => "fixed",
            Self::Enum { .. } => "enum",
            Self::Record { .. } => "record",
        }
    }
}

impl Type {
    /// Its name as the branch of a union.
    fn name(&self) -> &str {
        self.named.as_ref().map_or(self.kind.name(), |named| &named.full_name)
    }
}

/// The namespace, which may be empty, and the short name.
fn split_name(full_name: &str) -> (&str, &str) {
    full_name.rsplit_once('.').unwrap_or(("", full_name))
}

impl Avro {
    pub fn record_name(&self) -> Option<String> {
        let root = &self.types[self.root];
        matches!(root.kind, Kind::Record { .. }).then(|| root.name().to_owned())
    }

    pub fn has_top_level_field(&self, name: &str) -> bool {
        matches!(&self.types[self.root].kind, Kind::Record { fields, .. } if fields.contains_key(name))
    }
}
