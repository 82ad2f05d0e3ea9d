//! Takes other programs' odd names out of a listing, such as `a//b`. The library fails a whole page for one of them, and
//! shows `a/` as `a`. Ottla writes no such name, so these objects are left alone.

use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use object_store::path::Path;
use std::io;

/// The XML tags of a listing.
#[derive(Clone, Copy)]
pub(super) struct Listing {
    entry_start: &'static str,
    entry_end: &'static str,
    name_start: &'static str,
}

/// Also Google's.
const S3: Listing = Listing { entry_start: "<Contents>", entry_end: "</Contents>", name_start: "<Key" };
const AZURE: Listing = Listing { entry_start: "<Blob>", entry_end: "</Blob>", name_start: "<Name" };

impl Listing {
    pub fn asked_by(request: &HttpRequest) -> Option<Self> {
        request.uri().query()?.split('&').find_map(|pair| match pair {
            "list-type=2" => Some(S3),
            "comp=list" => Some(AZURE),
            _ => None,
        })
    }

    pub async fn clean(self, response: HttpResponse) -> Result<HttpResponse, HttpError> {
        let (head, body) = response.into_parts();
        let bytes = body.bytes().await?;
        let page = String::from_utf8_lossy(&bytes);

        // The library would take this for the last page, so the other objects would count as lost.
        let has_token = page.contains("<NextContinuationToken>") && !page.contains("<NextContinuationToken></");
        if page.contains("<Error>") || (page.contains("<IsTruncated>true<") && !has_token) {
            let error = io::Error::other("the server lists only some of the objects: it must support ListObjectsV2");
            return Err(HttpError::new(HttpErrorKind::Unknown, error));
        }
        Ok(HttpResponse::from_parts(head, self.without_odd_names(&page).into()))
    }

    fn without_odd_names(self, page: &str) -> String {
        let pieces = page.split_inclusive(self.entry_end).map(|piece| match piece.split_once(self.entry_start) {
            Some((before, entry)) if self.name_in(entry).is_some_and(is_odd) => before,
            _ => piece,
        });
        pieces.collect()
    }

    fn name_in(self, entry: &str) -> Option<&str> {
        let (_attributes, rest) = entry.split_once(self.name_start)?.1.split_once('>')?;
        Some(rest.split_once('<')?.0)
    }
}

fn is_odd(escaped_name: &str) -> bool {
    let is_control = |reference: &str| {
        let number = reference.split(';').next().unwrap_or_default();
        let code = number.strip_prefix('x').map_or_else(|| number.parse(), |digits| u8::from_str_radix(digits, 16));
        code.is_ok_and(|code| code.is_ascii_control())
    };
    let is_path = Path::parse(escaped_name.trim_end()).is_ok_and(|path| path.as_ref() == escaped_name);
    !is_path || escaped_name.split("&#").skip(1).any(is_control)
}
