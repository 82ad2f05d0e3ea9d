//! Whether every document of the writer's schema is valid for the reader's, with the verdicts of Confluent's registry.
//!
//! Those go by form, not by logic: they overlook `if`, `format`, `contains` and changes inside `patternProperties`.

use std::collections::{BTreeSet, HashMap, VecDeque};

use indexmap::IndexSet;

use super::shape::{Part, Shape, ShapeId};
use super::{JsonSchema, decimal, pattern};
use crate::finding::Findings;
use crate::json::Json;
use crate::limits::{Budget, shortened};
use crate::{Policy, SchemaError};

/// (type, keyword, its name in an error type).
const BOUNDS: &[(&str, &str, &str)] = &[
    ("string", "maxLength", "MAX_LENGTH"),
    ("string", "minLength", "MIN_LENGTH"),
    ("number", "maximum", "MAXIMUM"),
    ("number", "minimum", "MINIMUM"),
    ("number", "exclusiveMaximum", "EXCLUSIVE_MAXIMUM"),
    ("number", "exclusiveMinimum", "EXCLUSIVE_MINIMUM"),
    ("object", "maxProperties", "MAX_PROPERTIES"),
    ("object", "minProperties", "MIN_PROPERTIES"),
    ("array", "maxItems", "MAX_ITEMS"),
    ("array", "minItems", "MIN_ITEMS"),
    ("array", "maxContains", "MAX_CONTAINS"),
    ("array", "minContains", "MIN_CONTAINS"),
];

const ADDED: &str = "<reader> has a rule that <writer> does not have";
const CHANGED: &str = "<reader> has another rule than <writer>";

/// Objects and tuples follow the same rules under other names.
struct Container {
    members: &'static str,
    path: &'static str,
    /// A member's name in an error type.
    noun: &'static str,
    /// The keywords for members that are not listed, with their names in an error type.
    rest: [(&'static str, &'static str); 2],
}

const OBJECT: Container = Container {
    members: "properties",
    path: "properties",
    noun: "PROPERTY",
    rest: [("additionalProperties", "ADDITIONAL_PROPERTIES"), ("unevaluatedProperties", "UNEVALUATED_PROPERTIES")],
};
const TUPLE: Container = Container {
    members: "prefixItems",
    path: "items",
    noun: "ITEM",
    rest: [("additionalItems", "ADDITIONAL_ITEMS"), ("unevaluatedItems", "UNEVALUATED_ITEMS")],
};

/// What a container says about a member that it does not list.
enum Unlisted<'a> {
    Open,
    Closed,
    Limited(Shape<'a>),
}

type Done = Result<(), SchemaError>;

pub fn compare(reader: &JsonSchema, writer: &JsonSchema, policy: Policy) -> Result<Findings, SchemaError> {
    let mut comparison = Comparison {
        policy,
        budget: Budget::for_schema(),
        fitting: IndexSet::new(),
        broken: HashMap::new(),
        path: Vec::new(),
        found: Findings::default(),
    };
    comparison.attempt("", Shape::new(reader, 0), Shape::new(writer, 0))
}

struct Comparison<'a> {
    policy: Policy,
    budget: Budget,
    /// A pair is here from the start of its comparison, which ends a recursion.
    fitting: IndexSet<(ShapeId<'a>, ShapeId<'a>)>,
    broken: HashMap<(ShapeId<'a>, ShapeId<'a>), Findings>,
    /// One entry for each level. It may be empty.
    path: Vec<String>,
    /// For the pair that is being compared.
    found: Findings,
}

impl<'a> Comparison<'a> {
    fn report(&mut self, kind: &str, last_step: &str, problem: &str) -> Done {
        let steps = self.path.iter().map(String::as_str).chain([last_step]).filter(|step| !step.is_empty());
        let description = format!("At path '#/{}', {problem}", steps.collect::<Vec<_>>().join("/"));
        self.budget.spend(description.len() / 32)?;
        self.found.add(Findings::one(kind, description, None));
        Ok(())
    }

    /// Compares a pair, and leaves it to the caller whether the findings count.
    fn attempt(&mut self, step: &str, reader: Shape<'a>, writer: Shape<'a>) -> Result<Findings, SchemaError> {
        self.budget.descend(self.path.len())?;
        let pair = (reader.id(), writer.id());
        if let Some(found) = self.broken.get(&pair) {
            return Ok(found.clone());
        }
        let (position, is_new) = self.fitting.insert_full(pair);
        if !is_new {
            return Ok(Findings::default());
        }
        self.budget.spend(4 + reader.node.size_steps + writer.node.size_steps)?;
        let outer = std::mem::take(&mut self.found);
        self.path.push(step.to_owned());
        self.shapes(reader, writer)?;
        self.path.pop();
        let found = std::mem::replace(&mut self.found, outer);
        if !found.is_empty() {
            // Later pairs may have relied on this one.
            self.fitting.truncate(position);
            self.broken.insert(pair, found.clone());
        }
        Ok(found)
    }

    /// Returns whether the pair fits.
    fn require(&mut self, step: &str, reader: Shape<'a>, writer: Shape<'a>) -> Result<bool, SchemaError> {
        let found = self.attempt(step, reader, writer)?;
        let fits = found.is_empty();
        self.found.add(found);
        Ok(fits)
    }

    fn shapes(&mut self, reader: Shape<'a>, writer: Shape<'a>) -> Done {
        if reader.part == Part::Anything || writer.part == Part::Nothing {
            return Ok(());
        }
        if self.is_one_alternative(reader, writer)? {
            return Ok(());
        }
        let choices = match (reader.branches(), writer.branches()) {
            (Some(read), Some(written)) => return self.combinations(reader.name(), &read, writer.name(), &written),
            (Some(read), None) if read.len() == 1 || reader.name() != "allOf" => {
                read.into_iter().map(|branch| (branch, writer)).collect()
            }
            (None, Some(written)) if written.len() == 1 || writer.name() == "allOf" => {
                written.into_iter().map(|branch| (reader, branch)).collect()
            }
            _ => Vec::new(),
        };
        for (reader, writer) in choices {
            if self.attempt("", reader, writer)?.is_empty() {
                return Ok(());
            }
        }
        match (reader.part, writer.part) {
            (Part::Type("number" | "integer"), Part::Type("number" | "integer")) => self.numbers(reader, writer),
            (read, written) if read != written => {
                // Kafka Connect writes a decimal as a string or as a number.
                if [reader, writer].iter().all(|shape| shape.node.text("connect.type") == Some("bytes")) {
                    return Ok(());
                }
                self.report(
                    "TYPE_CHANGED",
                    "",
                    &format!("<reader> has {} and <writer> has {}", reader.name(), writer.name()),
                )
            }
            (Part::Type("string"), _) => self.strings(reader, writer),
            (Part::Type("object"), _) => self.objects(reader, writer),
            (Part::Type("array"), _) => self.arrays(reader, writer),
            (Part::Keyword(keyword @ ("enum" | "const")), _) => self.values(keyword, reader, writer),
            (Part::Keyword("not"), _) => match (reader.node.child("not"), writer.node.child("not")) {
                (Some(read), Some(written))
                    if !self.attempt("not", writer.at(written), reader.at(read))?.is_empty() =>
                {
                    self.report("NOT_TYPE_EXTENDED", "not", "<reader> forbids more than <writer>")
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// Whether a subschema of several parts, such as a type with a `const`, has become a branch of `anyOf`. Confluent's
    /// registry sees that only in the newer drafts.
    fn is_one_alternative(&mut self, reader: Shape<'a>, writer: Shape<'a>) -> Result<bool, SchemaError> {
        if reader.schema.is_modern && reader.part == Part::Keyword("anyOf") && writer.part == Part::AllOfParts {
            for branch in reader.branches().unwrap_or_default() {
                if self.attempt("", branch, writer)?.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn combinations(&mut self, reads: &str, read: &[Shape<'a>], writes: &str, written: &[Shape<'a>]) -> Done {
        let is_comparable = reads == writes
            || matches!(
                (reads, read.len(), writes, written.len()),
                ("anyOf", ..) | ("oneOf", _, _, 1) | (_, 1, _, 1) | (_, 1, "allOf", _)
            );
        if !is_comparable {
            return self.report(
                "COMBINED_TYPE_CHANGED",
                "",
                &format!("<reader> has {reads} and <writer> has {writes}"),
            );
        }
        if reads == "allOf" && read.len() > written.len() {
            self.report("PRODUCT_TYPE_EXTENDED", "", "<reader> has more conditions than <writer>")?;
        } else if writes != "allOf" && read.len() < written.len() {
            self.report("SUM_TYPE_NARROWED", "", "<reader> has fewer alternatives than <writer>")?;
        }
        let mut partners = vec![None; read.len()];
        let mut single = Vec::new();
        for index in 0..written.len() {
            if !self.find_partner(index, read, writes, written, &mut partners)? {
                single.push(index);
            }
        }
        let mut free = read.iter().zip(&partners).filter(|(_, partner)| partner.is_none()).map(|(shape, _)| *shape);
        if let (Some(index), Some(reader)) = (single.first(), free.next()) {
            self.report("COMBINED_TYPE_SUBSCHEMAS_CHANGED", "", "a branch of <writer> fits no branch of <reader>")?;
            // This names the field, if only one branch has changed.
            self.require(&format!("{writes}/{index}"), reader, written[*index])?;
        }
        Ok(())
    }

    /// One step of a maximum matching: searches a path on which earlier branches make room for the branch `start`.
    /// `partners` has the writer's branch for each of the reader's.
    fn find_partner(
        &mut self,
        start: usize,
        read: &[Shape<'a>],
        writes: &str,
        written: &[Shape<'a>],
        partners: &mut [Option<usize>],
    ) -> Result<bool, SchemaError> {
        // For each place that was reached: who wants it, and which place that one would leave.
        let mut claims: HashMap<usize, (usize, Option<usize>)> = HashMap::new();
        let mut queue = VecDeque::from([(start, None)]);
        while let Some((seeker, leaves)) = queue.pop_front() {
            let step = format!("{writes}/{seeker}");
            // Most branches stay where they were.
            for place in (0..read.len()).map(|distance| (seeker + distance) % read.len()) {
                self.budget.spend(1)?;
                if claims.contains_key(&place) || !self.attempt(&step, read[place], written[seeker])?.is_empty() {
                    continue;
                }
                claims.insert(place, (seeker, leaves));
                if let Some(holder) = partners[place] {
                    queue.push_back((holder, Some(place)));
                    continue;
                }
                let mut free = Some(place);
                while let Some((place, (seeker, leaves))) = free.and_then(|place| claims.remove_entry(&place)) {
                    (partners[place], free) = (Some(seeker), leaves);
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn values(&mut self, keyword: &str, reader: Shape<'a>, writer: Shape<'a>) -> Done {
        let [read, written] = [reader, writer].map(|shape| match keyword {
            "enum" => value_set(shape.node.list(keyword)),
            _ => value_set(shape.node.values.get(keyword)),
        });
        let Some(lost) = written.difference(&read).next() else { return Ok(()) };
        let kind = if read.is_subset(&written) { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
        self.report(kind, keyword, &format!("<writer> allows {}, and <reader> does not", shortened(lost)))
    }

    fn bounds(&mut self, type_name: &str, reader: Shape<'a>, writer: Shape<'a>) -> Done {
        for (_, keyword, name) in BOUNDS.iter().filter(|(owner, ..)| *owner == type_name) {
            let is_upper = name.contains("MAX");
            match (reader.node.number(keyword), writer.node.number(keyword)) {
                (Some(_), None) => self.report(&format!("{name}_ADDED"), keyword, ADDED)?,
                (Some(read), Some(written)) if read != written && (read < written) == is_upper => {
                    let kind = format!("{name}_{}", if is_upper { "DECREASED" } else { "INCREASED" });
                    self.report(&kind, keyword, &format!("<reader> has the limit {read} and <writer> has {written}"))?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn strings(&mut self, reader: Shape<'a>, writer: Shape<'a>) -> Done {
        self.bounds("string", reader, writer)?;
        match (reader.node.text("pattern"), writer.node.text("pattern")) {
            (Some(_), None) => self.report("PATTERN_ADDED", "pattern", ADDED),
            (Some(read), Some(written)) if read != written => self.report("PATTERN_CHANGED", "pattern", CHANGED),
            _ => Ok(()),
        }
    }

    fn numbers(&mut self, reader: Shape<'a>, writer: Shape<'a>) -> Done {
        self.bounds("number", reader, writer)?;
        match (reader.node.values.get("multipleOf"), writer.node.values.get("multipleOf")) {
            (Some(_), None) => self.report("MULTIPLE_OF_ADDED", "multipleOf", ADDED)?,
            (Some(read), Some(written)) if read != written && remainder(written, read) != Some(0) => {
                let kind =
                    if remainder(read, written) == Some(0) { "MULTIPLE_OF_EXPANDED" } else { "MULTIPLE_OF_CHANGED" };
                self.report(kind, "multipleOf", CHANGED)?;
            }
            _ => {}
        }
        if (reader.name(), writer.name()) == ("integer", "number") {
            self.report("TYPE_NARROWED", "", "<reader> has integer and <writer> has number")?;
        }
        Ok(())
    }

    fn arrays(&mut self, reader: Shape<'a>, writer: Shape<'a>) -> Done {
        match (reader.child("items"), writer.child("items")) {
            (Some(read), Some(written)) => self.require("items", read, written).map(drop)?,
            (Some(_), None) => self.report("SCHEMA_ADDED", "items", ADDED)?,
            _ => {}
        }
        self.members(&TUPLE, reader, writer, false)?;
        self.rest(&TUPLE, reader, writer, false)?;
        if [reader, writer].map(|shape| shape.node.values.get("uniqueItems") == Some(&Json::Bool(true)))
            == [true, false]
        {
            self.report("UNIQUE_ITEMS_ADDED", "uniqueItems", ADDED)?;
        }
        self.bounds("array", reader, writer)
    }

    fn objects(&mut self, reader: Shape<'a>, writer: Shape<'a>) -> Done {
        let is_lenient = self.policy == Policy::Lenient;
        self.required(reader, writer)?;
        self.members(&OBJECT, reader, writer, is_lenient)?;
        self.dependencies(reader, writer)?;
        self.rest(&OBJECT, reader, writer, is_lenient)?;
        self.bounds("object", reader, writer)
    }

    fn required(&mut self, reader: Shape<'a>, writer: Shape<'a>) -> Done {
        let problem = "<reader> requires a property without a default, which <writer> may leave out";
        let written: BTreeSet<_> = writer.node.list("required").iter().filter_map(Json::as_str).collect();
        for name in reader.node.list("required").iter().filter_map(Json::as_str) {
            let Some(id) = reader.node.member("properties", name) else { continue };
            let (kind, step) = match writer.node.member("properties", name) {
                _ if reader.schema.nodes[id].has("default") => continue,
                Some(_) if written.contains(name) => continue,
                Some(_) => ("REQUIRED_ATTRIBUTE_ADDED", "required"),
                None => match self.unlisted(&OBJECT, writer, name)? {
                    // The strict policy refuses the property anyway.
                    Unlisted::Open if self.policy == Policy::Strict || reader.at(id).part == Part::Anything => continue,
                    Unlisted::Open => ("REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", "properties"),
                    _ => ("REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL", "properties"),
                },
            };
            self.report(kind, &format!("{step}/{}", shortened(name)), problem)?;
        }
        Ok(())
    }

    fn unlisted(&mut self, container: &Container, shape: Shape<'a>, name: &str) -> Result<Unlisted<'a>, SchemaError> {
        let mut has_patterns = false;
        if container.members == OBJECT.members {
            for (pattern, id) in shape.node.members("patternProperties") {
                has_patterns = true;
                self.budget.spend(pattern::cost(pattern, name))?;
                if shape.schema.matches(pattern, name).map_err(SchemaError::Invalid)? {
                    return Ok(Unlisted::Limited(shape.at(id)));
                }
            }
        }
        let [additional, unevaluated] = container.rest.map(|(keyword, _)| shape.child(keyword));
        Ok(match additional.or(unevaluated.filter(|rest| rest.part != Part::Anything)) {
            Some(rest) if rest.part != Part::Nothing => Unlisted::Limited(rest),
            None if !has_patterns => Unlisted::Open,
            _ => Unlisted::Closed,
        })
    }

    fn members(&mut self, container: &Container, reader: Shape<'a>, writer: Shape<'a>, is_lenient: bool) -> Done {
        let both = writer.node.members(container.members).chain(reader.node.members(container.members));
        for name in both.map(|(name, _)| name).collect::<IndexSet<_>>() {
            let step = format!("{}/{}", container.path, shortened(name));
            let member = |shape: Shape<'a>| shape.node.member(container.members, name).map(|id| shape.at(id));
            let (kind, problem) = match (member(reader), member(writer)) {
                (Some(read), Some(written)) => {
                    self.require(&step, read, written)?;
                    continue;
                }
                (Some(read), None) => match self.unlisted(container, writer, name)? {
                    Unlisted::Open if read.part != Part::Anything => (
                        "ADDED_TO_OPEN",
                        "<reader> has a rule, but <writer> has an open content model and allows any value",
                    ),
                    Unlisted::Limited(written) if !self.require(&step, read, written)? => (
                        "ADDED_NOT_COVERED_BY_PARTIALLY_OPEN",
                        "<reader> allows less than <writer> does for extra values",
                    ),
                    _ => continue,
                },
                (None, Some(written)) => match self.unlisted(container, reader, name)? {
                    Unlisted::Closed if written.part != Part::Nothing => (
                        "REMOVED_FROM_CLOSED",
                        "<writer> has a value, but <reader> has a closed content model without it",
                    ),
                    Unlisted::Limited(read) if !self.require(&step, read, written)? => (
                        "REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN",
                        "<writer> allows more than <reader> does for extra values",
                    ),
                    _ => continue,
                },
                (None, None) => continue,
            };
            if !is_lenient {
                self.report(&format!("{}_{kind}_CONTENT_MODEL", container.noun), &step, problem)?;
            }
        }
        Ok(())
    }

    fn rest(&mut self, container: &Container, reader: Shape<'a>, writer: Shape<'a>, is_lenient: bool) -> Done {
        for (keyword, name) in container.rest {
            let Some(read) = reader.child(keyword) else { continue };
            let (change, problem) = match writer.child(keyword) {
                Some(written) if read.part != Part::Nothing || written.part == Part::Nothing => {
                    self.require(keyword, read, written)?;
                    continue;
                }
                _ if is_lenient => continue,
                _ if read.part == Part::Nothing => {
                    ("REMOVED", "<reader> forbids the extra values that <writer> allows")
                }
                _ => ("NARROWED", ADDED),
            };
            self.report(&format!("{name}_{change}"), keyword, problem)?;
        }
        Ok(())
    }

    fn dependencies(&mut self, reader: Shape<'a>, writer: Shape<'a>) -> Done {
        let step = |name| format!("dependencies/{}", shortened(name));
        let names = |list: &Json| value_set(list.as_array().unwrap_or_default());
        let [read, written] = [reader, writer].map(|shape| shape.node.values.get("dependentRequired"));
        for (name, list) in read.and_then(Json::as_object).into_iter().flatten() {
            let kind = match written.and_then(|all| all.get(name)).map(names) {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(written) if written.is_superset(&names(list)) => continue,
                Some(written) if written.is_subset(&names(list)) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            self.report(kind, &step(name.as_str()), ADDED)?;
        }
        for (name, id) in reader.node.members("dependentSchemas") {
            match writer.node.member("dependentSchemas", name) {
                Some(written) => self.require(&step(name), reader.at(id), writer.at(written)).map(drop)?,
                None => self.report("DEPENDENCY_SCHEMA_ADDED", &step(name), ADDED)?,
            }
        }
        Ok(())
    }
}

fn value_set<'a>(values: impl IntoIterator<Item = &'a Json>) -> BTreeSet<String> {
    values.into_iter().map(|value| super::canonical(value.clone().sorted())).collect()
}

/// In decimal, since 0.3 is no multiple of 0.1 in binary. None if the numbers are too far apart.
fn remainder(number: &Json, divisor: &Json) -> Option<u128> {
    let (number, divisor) = (decimal(&number.to_string())?, decimal(&divisor.to_string())?);
    let unit = number.1.min(divisor.1);
    let whole = |(digits, power): (String, i64)| {
        digits.parse::<u128>().ok()?.checked_mul(10u128.checked_pow((power - unit).try_into().ok()?)?)
    };
    whole(number)?.checked_rem(whole(divisor)?)
}
