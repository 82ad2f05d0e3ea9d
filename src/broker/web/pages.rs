//! The pages for monitoring: metrics, health, readiness, consumer lag, and why clients are stuck. They answer from the
//! beginning of a start.

use axum::Extension;
use axum::extract::{RawQuery, State};
use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use serde::Serialize;
use serde_json::json;
use std::sync::Arc;

use super::auth::Names;
use super::routes::{Right, Routes};
use super::{Web, response};
use crate::metrics::nameless::without_names;
use crate::status::Status;
use crate::status::cluster::Asker;
use crate::status::health::Condition;
use crate::status::why::WhyAsked;

pub fn add_to(routes: Routes) -> Routes {
    routes
        .add(Method::GET, "/", Right::Public, index)
        .add(Method::GET, "/healthz", Right::Probe, healthz)
        .add(Method::GET, "/ready", Right::Probe, ready)
        .add(Method::GET, "/metrics", Right::Metrics, metrics)
        .add(Method::GET, "/lag", Right::Monitoring, lag)
        .add(Method::GET, "/why", Right::Monitoring, why)
}

type Page = Result<Response, response::PageFailed>;

async fn index() -> Response {
    response::text(StatusCode::OK, "Ottla: /metrics /healthz /ready /lag /why\n")
}

async fn healthz(State(web): State<Arc<Web>>) -> Page {
    probe(web, |status| {
        let health = status.health();
        let body = json!({ "healthy": health.is_good(), "reasons": health.reasons, "warnings": status.warnings() });
        response::json(code_of(&health), &body)
    })
    .await
}

async fn ready(State(web): State<Arc<Web>>) -> Page {
    probe(web, readiness).await
}

/// A probe takes locks, so it runs on a blocking thread. Those of the server's runtime have no other work.
async fn probe(web: Arc<Web>, answer: fn(&Status) -> Response) -> Page {
    tokio::task::spawn_blocking(move || answer(&web.status)).await.map_err(|_| response::PageFailed)
}

fn readiness(status: &Status) -> Response {
    let (readiness, durability) = (status.readiness(), status.durability());
    let body = json!({
        "ready": readiness.is_good(),
        "waiting_for": readiness.reasons,
        "durability": durability.name,
        "acknowledged": durability.meaning,
    });
    response::json(code_of(&readiness), &body)
}

fn code_of(condition: &Condition) -> StatusCode {
    if condition.is_good() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

async fn metrics(
    State(web): State<Arc<Web>>,
    Extension(names): Extension<Names>,
    Extension(asker): Extension<Asker>,
    RawQuery(query): RawQuery,
) -> Page {
    let mut of_cluster = None;
    if Query(query).is_for_cluster() {
        of_cluster = web.status.exporter_page(&asker).await;
        if of_cluster.is_none() {
            return Ok(unavailable(web.status.report(readiness).await?));
        }
    }

    let made = web.status.report(move |status| {
        let page = of_cluster.unwrap_or_else(|| status.metrics.render());
        match names {
            Names::Shown => page,
            Names::Hidden { why } => format!("# Series with names are left out: {why}{}", without_names(&page)),
        }
    });
    Ok(response::with_type(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", made.await?))
}

async fn lag(State(web): State<Arc<Web>>, Extension(asker): Extension<Asker>, RawQuery(query): RawQuery) -> Page {
    let status = &web.status;
    if Query(query).is_for_cluster() {
        if let Some(report) = status.cluster_lag(&asker).await {
            return large_json(status, report).await;
        }
    } else if let Some(report) = status.lag().await? {
        return large_json(status, report).await;
    }
    Ok(unavailable(status.report(readiness).await?))
}

async fn why(
    State(web): State<Arc<Web>>,
    Extension(asker): Extension<Asker>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Page {
    let (status, query) = (&web.status, Query(query));
    let asked = WhyAsked { client: query.get("client"), group: query.get("group") };
    let as_text = query.wants_text(&headers);
    if query.is_for_cluster()
        && let Some(report) = status.cluster_why(&asker, asked.clone()).await
    {
        return match as_text {
            true => Ok(status.report(move |_| response::text(StatusCode::OK, report.text())).await?),
            false => large_json(status, report).await,
        };
    }
    let report = status.why(asked).await?;
    let page = match as_text {
        true => status.report(move |_| response::text(StatusCode::OK, report.text())).await?,
        false => large_json(status, report).await?,
    };
    // A node that starts can only speak for itself, and that must not pass for the cluster's answer.
    Ok(if query.is_for_cluster() { unavailable(page) } else { page })
}

/// A report can have megabytes, so no worker thread encodes it.
async fn large_json(status: &Arc<Status>, report: impl Serialize + Send + 'static) -> Page {
    Ok(status.report(move |_| response::json(StatusCode::OK, &report)).await?)
}

fn unavailable(mut response: Response) -> Response {
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}

/// A query string. Unknown parameters and bad escapes are no errors, and the first of two values counts.
struct Query(Option<String>);

impl Query {
    fn get(&self, name: &str) -> Option<String> {
        let (_, value) = form_urlencoded::parse(self.0.as_ref()?.as_bytes()).find(|(key, _)| key == name)?;
        Some(value.into_owned()).filter(|value| !value.is_empty())
    }

    fn is_for_cluster(&self) -> bool {
        self.get("cluster").is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    fn wants_text(&self, headers: &HeaderMap) -> bool {
        let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
        match self.get("format") {
            Some(format) => format == "text",
            None => accept.contains("text/plain") && !accept.contains("application/json"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_is_read_from_the_query() {
        let query = |text: &str| Query(Some(text.to_owned()));
        let asked = query("client=my%20app%2F1&group=a+b&group=c&empty=");
        let values = ["client", "group", "empty", "other"].map(|name| asked.get(name));
        assert_eq!(values, [Some("my app/1".to_owned()), Some("a b".to_owned()), None, None]);
        assert_eq!(query("client=100%25%zz%4").get("client").as_deref(), Some("100%%zz%4"));
        assert!(query("cluster=True").is_for_cluster() && !query("cluster=false").is_for_cluster());
        let accept = |value| HeaderMap::from_iter([(ACCEPT, axum::http::HeaderValue::from_static(value))]);
        assert!(Query(None).wants_text(&accept("text/plain")) && !Query(None).wants_text(&accept("*/*")));
        assert!(query("format=text").wants_text(&accept("*/*")));
        assert!(!query("format=json").wants_text(&accept("text/plain")));
    }
}
