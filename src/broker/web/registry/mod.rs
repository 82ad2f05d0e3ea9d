//! Confluent's REST API for the schema registry. The room `registry` has the state and the rules.

mod call;
mod media;
mod paths;
mod schemas;
mod settings;
mod shape;
mod subjects;

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use futures_util::future::BoxFuture;
use serde_json::json;
use std::sync::Arc;

use super::routes::{Right, Routes};
use super::{Web, response};
use crate::metrics::table;
use crate::registry::error::Result;
use call::Call;

/// The release of Confluent's registry whose behaviour this one has.
const CONFLUENT_VERSION: &str = "8.1.0";

/// The body of a response. An empty one has the status 204.
type Answer = Result<String>;

type Handler = fn(Arc<Call>) -> BoxFuture<'static, Answer>;

macro_rules! routes {
    ($($method:ident $path:literal $handler:path,)*) => {
        &[$((Method::$method, $path, |call| Box::pin($handler(call)))),*]
    };
}

/// Each handler checks the caller's rights for its subjects (`api/subject_rights.rs`).
static ROUTES: &[(Method, &str, Handler)] = routes! {
    GET "/schemas" schemas::list,
    GET "/schemas/types" schemas::types,
    GET "/schemas/ids/{id}" schemas::by_id,
    GET "/schemas/ids/{id}/schema" schemas::text,
    GET "/schemas/ids/{id}/subjects" schemas::subjects,
    GET "/schemas/ids/{id}/versions" schemas::versions,
    GET "/schemas/guids/{guid}" schemas::by_guid,
    GET "/schemas/guids/{guid}/ids" schemas::ids_of_guid,
    GET "/subjects" subjects::list,
    POST "/subjects/{subject}" subjects::lookup,
    DELETE "/subjects/{subject}" subjects::delete,
    GET "/subjects/{subject}/metadata" subjects::with_metadata,
    GET "/subjects/{subject}/versions" subjects::versions,
    POST "/subjects/{subject}/versions" subjects::register,
    GET "/subjects/{subject}/versions/{version}" subjects::version,
    DELETE "/subjects/{subject}/versions/{version}" subjects::delete_version,
    GET "/subjects/{subject}/versions/{version}/schema" subjects::text,
    GET "/subjects/{subject}/versions/{version}/referencedby" subjects::referenced_by,
    POST "/compatibility/subjects/{subject}/versions" subjects::test,
    POST "/compatibility/subjects/{subject}/versions/{version}" subjects::test,
    GET "/config" settings::config,
    PUT "/config" settings::set_config,
    DELETE "/config" settings::delete_config,
    GET "/config/{subject}" settings::config,
    PUT "/config/{subject}" settings::set_config,
    DELETE "/config/{subject}" settings::delete_config,
    GET "/mode" settings::mode,
    PUT "/mode" settings::set_mode,
    DELETE "/mode" settings::delete_mode,
    GET "/mode/{subject}" settings::mode,
    PUT "/mode/{subject}" settings::set_mode,
    DELETE "/mode/{subject}" settings::delete_mode,
    GET "/contexts" settings::contexts,
    DELETE "/contexts/{context}" settings::delete_context,
    GET "/associations/{*resource}" associations,
    GET "/v1/metadata/id" cluster_id,
    GET "/v1/metadata/version" version,
    GET "/master_available" has_leader,
};

pub(super) fn add_to(routes: Routes) -> Routes {
    ROUTES.iter().fold(routes.rewrite(paths::rewrite), |routes, &(ref method, path, handler)| {
        let serve = move |State(web): State<Arc<Web>>, request: Request| serve(web, handler, request);
        routes.add(method.clone(), path, Right::Login, serve)
    })
}

async fn serve(web: Arc<Web>, handler: Handler, request: Request) -> Response {
    let (method, accepted) = (request.method().clone(), media::of_response(request.headers()));
    let answer = async {
        accepted.ok_or_else(|| call::refusal(StatusCode::NOT_ACCEPTABLE))?;
        handler(Arc::new(Call::read(&web, request).await?)).await
    };
    let (status, body) = match answer.await {
        Ok(body) if body.is_empty() => (StatusCode::NO_CONTENT, body),
        Ok(body) => (StatusCode::OK, body),
        Err(error) => (
            StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            json!(error).to_string(),
        ),
    };
    let labels = [("method", method.as_str()), ("status", status.as_str())];
    web.status.metrics.counter(&table::REGISTRY_REQUESTS, &labels).increment(1);
    response::with_type(status, accepted.unwrap_or(media::DEFAULT), body)
}

/// New serializers ask which subject belongs to a topic. If none does, they take `TOPIC-key` and `TOPIC-value`.
async fn associations(_: Arc<Call>) -> Answer {
    Ok("[]".to_owned())
}

/// Karapace's question whether the registry is ready.
async fn has_leader(call: Arc<Call>) -> Answer {
    Ok(json!({ "master_available": call.registry().catch_up().await.is_ok() }).to_string())
}

async fn cluster_id(call: Arc<Call>) -> Answer {
    let image = call.broker.cluster.image();
    let clusters = json!({ "kafka-cluster": image.cluster_id(), "schema-registry-cluster": "schema-registry" });
    Ok(json!({ "scope": { "path": [], "clusters": clusters } }).to_string())
}

async fn version(_: Arc<Call>) -> Answer {
    Ok(json!({ "version": CONFLUENT_VERSION, "commitId": concat!("ottla-", env!("CARGO_PKG_VERSION")) }).to_string())
}
