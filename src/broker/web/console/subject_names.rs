//! Proxies turn `%2F` in a path into a slash. So the page names such a subject in the query.

use axum::http::Uri;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// The registry's routes that the page uses.
const STARTS: [&str; 3] = ["/subjects/", "/compatibility/subjects/", "/config/"];

/// Makes `/subjects/a%2Fb/versions` of `/subjects/-/versions?pathSubject=a/b`.
pub fn with_subject_from_query(uri: &Uri) -> Option<Uri> {
    let (start, rest) = uri.path().split_once('-').filter(|(start, _)| STARTS.contains(start))?;
    let query = uri.query()?;
    let (_, subject) = form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "pathSubject")?;
    format!("{start}{}{rest}?{query}", utf8_percent_encode(&subject, NON_ALPHANUMERIC)).parse().ok()
}
