//! Follows the references between versions, in both directions.

use std::collections::HashSet;
use std::sync::Arc;

use super::{Filter, State, Version, first_place};
use crate::subject;

impl State {
    /// The live versions that refer to this one.
    pub fn referrers<'a>(&'a self, version: &Version) -> impl Iterator<Item = &'a Version> + use<'a> {
        self.all_referrers(version).filter(|from| !from.is_deleted)
    }

    /// Whether some schema refers to this version, which may be deleted for good.
    pub fn is_referred_to(&self, subject: &str, number: i32) -> bool {
        let place = (Arc::from(subject), number);
        self.references.range((place.clone(), first_place())..).next().is_some_and(|(to, _)| *to == place)
    }

    fn all_referrers<'a>(&'a self, version: &Version) -> impl Iterator<Item = &'a Version> + use<'a> {
        let place = (Arc::clone(&version.subject), version.number);
        let pairs = self.references.range((place.clone(), first_place())..).take_while(move |(to, _)| *to == place);
        pairs.filter_map(|(_, (subject, number))| self.version(subject, *number, Filter::All))
    }

    /// The versions that refer to this one, directly or not. Soft-deleted ones count, since records still have their ids.
    /// The search stops before a version that is not `passable`.
    pub fn dependents<'a>(
        &'a self,
        version: &'a Version,
        passable: impl Fn(&Version) -> bool + Copy,
    ) -> impl Iterator<Item = &'a Version> {
        reachable(version, move |to| self.all_referrers(to).filter(move |from| passable(from)))
    }

    /// The versions that this one refers to, directly or not.
    pub fn dependencies<'a>(&'a self, version: &'a Version) -> impl Iterator<Item = &'a Version> {
        reachable(version, move |from| {
            let references = from.schema.content.references.iter();
            references.filter_map(move |to| {
                self.version(&subject::beside(&from.subject, &to.subject), to.version, Filter::All)
            })
        })
    }
}

/// Each version once, because other registries have stored circles.
fn reachable<'a, I: Iterator<Item = &'a Version>>(
    start: &'a Version,
    neighbours: impl Fn(&'a Version) -> I,
) -> impl Iterator<Item = &'a Version> {
    let mut seen = HashSet::new();
    let mut open = vec![neighbours(start)];

    std::iter::from_fn(move || {
        loop {
            match open.last_mut()?.find(|version| seen.insert((&*version.subject, version.number))) {
                Some(version) => {
                    open.push(neighbours(version));
                    return Some(version);
                }
                None => drop(open.pop()),
            }
        }
    })
}
