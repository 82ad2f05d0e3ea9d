//! A search that names no `case` is [`Case::Literal`], as scripts expect. Only if that finds nothing, and
//! [`Case::Smart`] would, it begins again with that.

use super::needle::Case;
use super::{Search, Slice, Style, slice_in_case};
use crate::{Fault, Visit};

/// It stands before the cursor.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    NoHit,
    OnlyOtherCase,
    Repeating,
    Exact,
}

impl Stage {
    fn prefix(self) -> &'static str {
        match self {
            Self::NoHit => "n.",
            Self::OnlyOtherCase => "o.",
            Self::Repeating => "r.",
            Self::Exact => "",
        }
    }

    fn split(cursor: &str) -> (Self, String) {
        let marked = [Self::NoHit, Self::OnlyOtherCase, Self::Repeating];
        let found = marked.into_iter().find_map(|stage| Some((stage, cursor.strip_prefix(stage.prefix())?)));
        let (stage, rest) = found.unwrap_or((Self::Exact, cursor));
        (stage, rest.to_owned())
    }

    fn after(self, slice: &Slice) -> Self {
        // What cannot be read may have exact hits.
        let may_have_hits = !slice.records.is_empty() || !slice.unavailable.is_empty();
        match self {
            Self::NoHit | Self::OnlyOtherCase if may_have_hits => Self::Exact,
            Self::NoHit if slice.has_other_case => Self::OnlyOtherCase,
            _ => self,
        }
    }
}

pub async fn slice(visit: &Visit, topic: &str, search: &Search, style: Style) -> Result<Slice, Fault> {
    // A live view cannot know whether exact hits will come.
    if search.case.is_some() || search.after.is_some() {
        return slice_in_case(visit, topic, search, style).await;
    }

    let (stage, mut cursor) = search.cursor.as_deref().map(Stage::split).unzip();
    let mut stage = stage.unwrap_or(Stage::NoHit);
    loop {
        let case = (stage == Stage::Repeating).then_some(Case::Smart);
        let wanted = Search { case, cursor: cursor.take(), tries_other_case: stage == Stage::NoHit, ..search.clone() };
        let mut slice = slice_in_case(visit, topic, &wanted, style).await?;

        stage = stage.after(&slice);
        if stage != Stage::OnlyOtherCase || slice.cursor.is_some() {
            slice.cursor = slice.cursor.map(|rest| format!("{}{rest}", stage.prefix()));
            return Ok(slice);
        }
        stage = Stage::Repeating;
    }
}
