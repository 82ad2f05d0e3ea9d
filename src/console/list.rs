//! Filters, sorts and cuts long lists, so that a page gets only what it shows.

use serde::Deserialize;
use std::cmp::Ordering;

use super::{Fault, FaultKind};

const DEFAULT_ROWS: usize = 100;
const MAX_ROWS: usize = 10_000;

/// A field's name, and the order by it.
pub(super) type Column<T> = (&'static str, fn(&T, &T) -> Option<Ordering>);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Listing {
    filter: String,
    sort: Option<String>,
    skip: usize,
    limit: Option<usize>,
    pub(super) internal: bool,
}

impl Listing {
    pub(super) fn matches(&self, name: &str) -> bool {
        self.filter.is_empty() || name.to_lowercase().contains(&self.filter.to_lowercase())
    }

    pub(super) fn limit(&self) -> usize {
        self.limit.unwrap_or(DEFAULT_ROWS).min(MAX_ROWS)
    }

    /// Equal rows keep their order.
    pub(super) fn page<T>(&self, mut rows: Vec<T>, columns: &[Column<T>]) -> Result<Vec<T>, Fault> {
        if let Some(sort) = self.sort.as_deref().filter(|sort| !sort.is_empty()) {
            let Some((_, compare)) = columns.iter().find(|(name, _)| *name == sort.trim_start_matches('-')) else {
                let names: Vec<&str> = columns.iter().map(|(name, _)| *name).collect();
                return Err(FaultKind::Invalid.because(format!("cannot sort by {sort}: use {}", names.join(", "))));
            };
            let is_reversed = sort.starts_with('-');
            rows.sort_by(|a, b| (if is_reversed { compare(b, a) } else { compare(a, b) }).unwrap_or(Ordering::Equal));
        }
        Ok(rows.into_iter().skip(self.skip).take(self.limit()).collect())
    }
}

/// The [`Column`]s for these fields. Those after a semicolon belong to the part that is named first.
macro_rules! columns {
    ($($field:ident),* $(; $part:ident: $($inner:ident),*)*) => {
        &[
            $((stringify!($field), |a, b| a.$field.partial_cmp(&b.$field)),)*
            $($((stringify!($inner), |a, b| a.$part.$inner.partial_cmp(&b.$part.$inner)),)*)*
        ]
    };
}
pub(super) use columns;
