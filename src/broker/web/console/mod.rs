//! The console: the files of its page, and its API. The room `console` does the work.
//!
//! A new route needs a row here, and its entry in `openapi.json`.

mod files;
mod request;
mod subject_names;
#[cfg(test)]
mod tests;

pub use files::index;
pub use subject_names::with_subject_from_query;

use axum::extract::Request;
use axum::http::Method;
use axum::response::Response;
use futures_util::future::BoxFuture;
use std::sync::Arc;

use super::routes::{Right, Routes};
use crate::console::configs::Configured::{Broker, Group, Topic};
use crate::console::search::{self, download};
use crate::console::{
    Console, Fault, access, balance, brokers, changes, clients, configs, connect, groups, overview, topics,
    transactions,
};
use request::Asked;

type Handler = fn(Asked) -> BoxFuture<'static, Result<Response, Fault>>;

/// A row has a method, a path, the method of [`Asked`] that makes the response, and the function that does the work. That
/// function gets the visit, and then the row's arguments.
macro_rules! api {
    ($asked:ident: $($method:ident $path:literal $respond:ident $($function:ident)::+($($argument:expr),*);)*) => {
        &[$((Method::$method, $path, |$asked| {
            Box::pin(async move {
                let work = $($function)::+(&$asked.visit, $($argument),*);
                $asked.$respond(Box::pin(work)).await
            })
        }),)*]
    };
}

static API: &[(Method, &str, Handler)] = api! { it:
    GET "/api/cluster" view brokers::cluster();
    GET "/api/overview" view overview::overview();
    GET "/api/flow" view overview::flow(it.query()?);

    GET "/api/topics" view topics::list(it.query()?);
    POST "/api/topics" change changes::topics::create(it.body()?);
    GET "/api/topics/{topic}" view topics::describe(it.topic()?);
    DELETE "/api/topics/{topic}" change changes::topics::delete(it.topic()?, it.topic_id()?);
    GET "/api/topics/{topic}/configs" view configs::describe(Topic(it.topic()?));
    POST "/api/topics/{topic}/configs" change changes::configs::alter(Topic(it.topic()?), it.body()?, it.topic_id()?);
    POST "/api/topics/{topic}/partitions" change changes::topics::add_partitions(it.topic()?, it.body()?, it.topic_id()?);
    POST "/api/topics/{topic}/empty" change changes::topics::empty(it.topic()?, it.body()?, it.topic_id()?);
    POST "/api/topics/{topic}/moves" change changes::topics::move_partitions(it.topic()?, it.body()?, it.topic_id()?);

    GET "/api/topics/{topic}/records" view search::search(it.topic()?, it.query()?);
    POST "/api/topics/{topic}/search" view search::search(it.topic()?, it.body()?);
    POST "/api/topics/{topic}/records" change changes::produce::produce(it.topic()?, it.body()?, it.is_dry_run()?);
    POST "/api/topics/{topic}/resend" change changes::produce::resend(it.topic()?, it.topic_id()?, it.body()?);
    POST "/api/topics/{topic}/send-back" change changes::send_back::send_back(it.topic()?, it.body()?, it.is_dry_run()?);
    GET "/api/topics/{topic}/count" view search::count::of_topic(it.topic()?);
    GET "/api/topics/{topic}/records/{partition}/{offset}" view search::record(it.position()?, it.query()?);
    GET "/api/topics/{topic}/records/{partition}/{offset}/{part}" file download::part(it.position()?, it.part()?);
    GET "/api/topics/{topic}/download" file download::records(it.topic()?, it.query()?);

    GET "/api/groups" view groups::list(it.query()?);
    GET "/api/groups/{group}" view groups::describe(it.name("group")?);
    DELETE "/api/groups/{group}" change changes::groups::delete(it.name("group")?);
    POST "/api/groups/{group}/offsets" change changes::groups::reset(it.name("group")?, it.body()?);
    DELETE "/api/groups/{group}/offsets/{topic}" change
        changes::groups::delete_offsets(it.name("group")?, it.topic()?, it.topic_id()?);
    GET "/api/groups/{group}/configs" view configs::describe(Group(it.name("group")?));
    POST "/api/groups/{group}/configs" change changes::configs::alter(Group(it.name("group")?), it.body()?, None);

    GET "/api/connectors" view connect::list();
    POST "/api/connectors" change changes::connectors::create(it.body()?);
    GET "/api/connectors/{connector}" view connect::describe(it.name("connector")?);
    DELETE "/api/connectors/{connector}" change changes::connectors::delete(it.name("connector")?);
    POST "/api/connectors/{connector}/config" change changes::connectors::edit(it.name("connector")?, it.body()?);
    POST "/api/connectors/{connector}/actions" change changes::connectors::act(it.name("connector")?, it.body()?);
    GET "/api/connector-plugins" view connect::plugins();

    GET "/api/clients" view clients::list(it.query()?);
    GET "/api/transactions" view transactions::list();
    GET "/api/brokers" view brokers::list();
    GET "/api/brokers/{node}/configs" view configs::describe(Broker(it.path("node")?));
    POST "/api/brokers/{node}/configs" change changes::configs::alter(Broker(it.path("node")?), it.body()?, None);
    GET "/api/nodes" view balance::state();
    POST "/api/nodes" change changes::nodes::act(it.body()?);
    GET "/api/quotas" view configs::quotas();

    GET "/api/users" view access::users();
    POST "/api/users/{user}" change changes::access::set_password(it.name("user")?, it.body()?);
    DELETE "/api/users/{user}" change changes::access::delete_user(it.name("user")?);
    GET "/api/acls" view access::acls();
    POST "/api/acls" change changes::access::add_acls(it.body()?);
    POST "/api/acls/delete" change changes::access::delete_acls(it.body()?);
    GET "/api/acls/check" view access::check(it.query()?);
};

pub fn add_to(mut routes: Routes, console: &Arc<Console>) -> Routes {
    for (method, path, handler) in API {
        let console = Arc::clone(console);
        let answer = move |request: Request| request::answer(console, *handler, request);
        routes = routes.add(method.clone(), path, Right::Login, answer);
    }
    let routes = routes.add(Method::GET, "/api/openapi.json", Right::Public, files::openapi);
    routes.add(Method::GET, "/console/{*file}", Right::Public, files::of_page)
}
