//! Finds what a name means where it is used. As in Confluent's registry, a type needs a reference but no import.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::bundled;
use super::tree::{Block, Field, File, Keyword, encoding};
use crate::limits::{Budget, Exceeded, MAX_PROTOBUF_DEPTH, check_name_length};
use crate::{SchemaError, invalid};

/// The parts of a package, and the messages around a name.
const MAX_SCOPES: usize = 2 * MAX_PROTOBUF_DEPTH;

/// By full name, without a dot in front.
#[derive(Default)]
pub struct Names {
    types: HashMap<String, Definition>,
    extensions: HashMap<String, Field>,
}

/// A message or an enum.
pub struct Definition {
    pub full_name: String,
    pub block: Arc<Block>,
    pub file: Arc<File>,
}

pub fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

/// The scope of what stands in `block`.
pub fn scope_in(outer: &str, block: &Block) -> String {
    if matches!(block.keyword, Keyword::Message | Keyword::Enum) { join(outer, &block.name) } else { outer.to_owned() }
}

/// The full names that `name` may stand for, from the innermost scope outwards.
fn candidates<'a>(scope: &'a str, name: &'a str) -> impl Iterator<Item = String> + 'a {
    let (scope, name) = name.strip_prefix('.').map_or((scope, name), |absolute| ("", absolute));
    let outer = |scope: &&'a str| (!scope.is_empty()).then(|| scope.rsplit_once('.').unwrap_or_default().0);
    std::iter::successors(Some(scope), outer).map(move |scope| join(scope, name))
}

/// Records name a message by its position, and fields by its name. With two of one name, these would differ.
pub fn check_unique(block: &Block) -> Result<(), SchemaError> {
    let mut seen = BTreeSet::new();
    let mut types = block.all(Keyword::Message).chain(block.all(Keyword::Enum));
    if let Some(second) = types.find(|inner| !seen.insert(&inner.name)) {
        return Err(invalid(format!("the type '{}' is defined twice", second.name)));
    }
    block.inner().try_for_each(|inner| check_unique(inner))
}

impl Names {
    pub fn add(&mut self, file: &Arc<File>, budget: &mut Budget) -> Result<(), SchemaError> {
        self.add_block(file, &file.package, &file.body, budget)
    }

    fn add_block(
        &mut self,
        file: &Arc<File>,
        scope: &str,
        block: &Block,
        budget: &mut Budget,
    ) -> Result<(), SchemaError> {
        check_name_length(scope)?;
        // This pays for the later searches from this scope.
        let levels = scope.split('.').count();
        if levels > MAX_SCOPES {
            return Err(Exceeded::Depth(MAX_SCOPES).into());
        }
        budget.spend(
            (1 + block.fields.len() + block.methods.len() + block.options.len()) * (levels + scope.len() / 32),
        )?;
        if block.keyword == Keyword::Extend {
            self.extensions.extend(block.fields.iter().map(|field| (join(scope, &field.name), field.clone())));
        }
        for inner in block.inner() {
            let full_name = scope_in(scope, inner);
            self.add_block(file, &full_name, inner, budget)?;
            if full_name != scope {
                self.types
                    .insert(full_name.clone(), Definition { full_name, block: inner.clone(), file: file.clone() });
            }
        }
        Ok(())
    }

    pub fn find(&self, scope: &str, name: &str) -> Option<&Definition> {
        candidates(scope, name).find_map(|name| self.types.get(&name).or_else(|| bundled::names().types.get(&name)))
    }

    pub fn require(&self, scope: &str, name: &str) -> Result<&Definition, SchemaError> {
        let missing = || invalid(format!("Could not resolve type: {name}. Define it, or add a reference to its file"));
        self.find(scope, name).ok_or_else(missing)
    }

    pub fn extension(&self, scope: &str, name: &str) -> Option<(&String, &Field)> {
        candidates(scope, name).find_map(|name| {
            self.extensions.get_key_value(&name).or_else(|| bundled::names().extensions.get_key_value(&name))
        })
    }

    /// Collects the files whose types `block` uses. It fails if a type is not defined.
    pub fn used_files<'a>(
        &'a self,
        scope: &str,
        block: &Block,
        files: &mut BTreeSet<&'a str>,
    ) -> Result<(), SchemaError> {
        if block.claims_map_entry() && block.map_entry().is_none() {
            return Err(invalid(format!(
                "the map entry '{scope}' needs a key with number 1 and a value with number 2"
            )));
        }
        let of_methods = block.methods.iter().flat_map(|method| &method.messages).map(|(_, name)| name);
        let extended = (block.keyword == Keyword::Extend).then_some(&block.name);
        for name in block.fields.iter().map(|field| &field.type_name).chain(of_methods).chain(extended) {
            if !name.is_empty() && encoding(name).is_none() {
                files.insert(&self.require(scope, name)?.file.name);
            }
        }
        block.inner().try_for_each(|inner| self.used_files(&scope_in(scope, inner), inner, files))
    }
}
