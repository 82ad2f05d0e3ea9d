//! The reasons why one schema cannot read the data of another.

use std::rc::Rc;

use crate::Direction;

/// More would help nobody, and shared types can multiply them.
const MAX_FINDINGS: usize = 50;

struct Finding {
    /// Confluent's `errorType`.
    kind: String,
    /// `<reader>` and `<writer>` stand for the two schemas.
    description: String,
    additional_info: Option<String>,
}

#[derive(Clone, Default)]
pub struct Findings(Vec<Rc<Finding>>);

impl Findings {
    pub fn one(kind: &str, description: String, additional_info: Option<String>) -> Self {
        Self(vec![Rc::new(Finding { kind: kind.to_owned(), description, additional_info })])
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, others: Self) {
        for finding in others.0 {
            if self.0.len() < MAX_FINDINGS && !self.0.iter().any(|known| Rc::ptr_eq(known, &finding)) {
                self.0.push(finding);
            }
        }
    }

    pub fn messages(&self, direction: Direction) -> Vec<String> {
        let (reader, writer) = match direction {
            Direction::Backward => ("the new schema", "the old schema"),
            Direction::Forward => ("the old schema", "the new schema"),
        };
        let message = |finding: &Rc<Finding>| {
            let kind = &finding.kind;
            let text = finding.description.replace("<reader>", reader).replace("<writer>", writer);
            // Confluent's registry uses single quotes for Avro only.
            match &finding.additional_info {
                Some(info) => format!("{{errorType:'{kind}', description:'{text}', additionalInfo:'{info}'}}"),
                None => format!("{{errorType:\"{kind}\", description:\"{text}\"}}"),
            }
        };
        self.0.iter().map(message).collect()
    }
}
