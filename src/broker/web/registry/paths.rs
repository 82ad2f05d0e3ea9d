//! Other ways in which clients write a path: with more slashes, or below `/contexts/NAME`.

use axum::http::Uri;

/// Carries the context from the path to the handler.
pub const CONTEXT_PARAMETER: &str = "pathContext";

const ROOTS: [&str; 8] = ["schemas", "subjects", "compatibility", "config", "mode", "contexts", "associations", "v1"];

pub fn rewrite(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    if !(path.ends_with('/') || path.contains("//") || path.starts_with("/contexts/")) {
        return crate::web::console::with_subject_from_query(uri);
    }
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let query = uri.query().unwrap_or_default();
    let (segments, query) = match segments.as_slice() {
        ["contexts", context, rest @ ..] if !rest.is_empty() => {
            (rest, format!("{CONTEXT_PARAMETER}={}&{query}", context.replace('&', "%26").replace('+', "%2B")))
        }
        all => (all, query.to_owned()),
    };
    // With an empty subject, the next segment would take its place.
    if !ROOTS.contains(segments.first()?) || path.contains("/subjects//") {
        return None;
    }
    format!("/{}?{query}", segments.join("/")).parse().ok()
}
