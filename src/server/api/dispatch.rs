//! From a frame to its handler: parses the header, checks the version, finds the API's row and updates the metrics.

use bytes::{Bytes, BytesMut};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::time::Instant;
use tracing::debug;

use super::envelope::Envelope;
use super::request::access;
use super::request::context::{
    Begun, CloseReason, ClosedBy, Connection, Dispatch, FirstStage, Outcome, Reply, RequestContext, Scope,
};
use super::request::error_tally::ErrorTally;
use super::request::login::{Login, is_part_of_login};
use super::request::quotas::Work;
use super::request::request_metrics::{RequestClock, RequestMetrics};
use super::share_groups::share_answers;
use super::table::{self, ApiRow};
use super::users::sasl;
use super::{Broker, api_versions};
use crate::peers;
use crate::protocol::header::{self, RequestHeader};
use crate::protocol::schema::ApiKey;
use crate::types::budget::Reservation;

/// Passes each frame to the handler of its API.
pub struct Dispatcher {
    broker: Arc<Broker>,
    metrics: Arc<RequestMetrics>,
}

impl Dispatcher {
    pub fn new(broker: Arc<Broker>) -> Self {
        let served = table::APIS.iter().map(|row| (row.key, row.min_version..=row.max_version));
        let metrics = Arc::new(RequestMetrics::new(&broker.metrics, served));
        Self { broker, metrics }
    }
}

impl Dispatch for Dispatcher {
    fn begin(&self, connection: &Arc<Connection>, mut frame: BytesMut, memory: Arc<Reservation>) -> Begun {
        if connection.login().is_some_and(Login::awaits_bare_token) {
            return Begun::alone(sasl::bare_token(Arc::clone(&self.broker), Arc::clone(connection), frame));
        }
        let parsed = match header::parse_request(&mut frame) {
            Ok(parsed) => parsed,
            Err(error) => return refuse(CloseReason::Malformed(error.to_string())),
        };
        if let Some(login) = connection.login()
            && let Err(reason) = login.admit(parsed.api_key)
        {
            return match reason {
                CloseReason::LoginInterrupted(_) => {
                    Begun::alone(sasl::interrupted(login.rules.failure_delay, parsed, frame))
                }
                reason => refuse(reason),
            };
        }
        let scope = self.broker.scope(connection);
        if scope == Scope::Controller && matches!(parsed.api_key, peers::QUORUM_KEY | peers::REQUEST_KEY) {
            if let Err(reason) = access::check_node(&self.broker, connection, parsed.api_key) {
                return refuse(reason);
            }
            return answer_node(Arc::clone(&self.broker), Arc::clone(connection), parsed, frame, memory);
        }
        // A controller with stale metadata may accept an old password, and the quorum's leader trusts the users that it
        // names. So it allows only the login, which other nodes need.
        if self.broker.cluster.is_stale() && !(scope == Scope::Controller && is_part_of_login(parsed.api_key)) {
            return refuse(CloseReason::StaleMetadata);
        }
        let context = RequestContext {
            connection: Arc::clone(connection),
            api_key: parsed.api_key,
            api_version: parsed.api_version,
            correlation_id: parsed.correlation_id,
            client_id: parsed.client_id,
            principal: Some(connection.principal()),
            scope,
            memory: Some(memory),
            first_stage: FirstStage::default(),
            work: (has_time_quota(parsed.api_key) && self.broker.quotas.limits_time()).then(Arc::default),
        };
        let (api_key, api_version) = (context.api_key, context.api_version);
        connection.activity.requested(api_key, api_version, &context.client_id);
        let Some(row) = table::find(api_key, context.scope) else {
            return refuse(CloseReason::UnsupportedApi(api_key));
        };
        let supported = row.min_version..=row.max_version;
        if !supported.contains(&api_version) {
            if api_key == api_versions::API_KEY {
                let outcome = api_versions::unsupported_version(&context);
                return Begun::alone(async move { outcome });
            }
            return refuse(CloseReason::UnsupportedVersion { api_key, api_version, supported });
        }
        if api_key == api_versions::API_KEY
            && let Some(login) = connection.login()
        {
            login.versions_answered();
        }
        if api_version < row.first_current {
            self.broker.old_clients.note(&context);
        }
        let overlaps_after = row.overlaps.then(|| context.first_stage.clone());
        let timed = Timed {
            row,
            api_version,
            correlation_id: context.correlation_id,
            client_id: Arc::clone(&context.client_id),
            clock: Some(self.metrics.begin(row.key, api_version).of_size(frame.len())),
            work: context.work.clone(),
            handler: (row.handler)(Arc::clone(&self.broker), context, frame),
        };
        Begun { outcome: Box::pin(timed), overlaps_after, needs_client: row.needs_client }
    }

    fn opened(&self, connection: &Arc<Connection>) {
        if let Some(rules) = self.broker.logins.get(&connection.listener) {
            connection.require_login(Login::new(Arc::clone(rules)));
        }
        self.broker.connections.opened(connection);
    }

    fn closed(&self, connection: &Arc<Connection>, why: &str, by: ClosedBy) {
        match by {
            ClosedBy::Client => self.broker.cluster.connection_ended(connection.id),
            ClosedBy::Reset | ClosedBy::Fault | ClosedBy::Broker => {
                self.broker.cluster.connection_given_up(connection.id)
            }
        }
        self.broker.connections.closed(connection, why, by == ClosedBy::Fault);
        self.broker.client_metrics.disconnected(connection.id, Instant::now());
        share_answers::disconnected(&self.broker, connection.id);
    }
}

/// As in Kafka, the ends of transactions do not wait for quotas: all that one broker sends to another go over one connection.
fn has_time_quota(api_key: i16) -> bool {
    api_key != ApiKey::WriteTxnMarkers as i16
}

/// Answers another node of the cluster.
fn answer_node(
    broker: Arc<Broker>,
    connection: Arc<Connection>,
    header: RequestHeader,
    message: BytesMut,
    memory: Arc<Reservation>,
) -> Begun {
    if header.api_key == peers::QUORUM_KEY {
        return Begun::alone(async move {
            let answer = broker.cluster.answer(&message, connection.id).await;
            Ok(Some(reply_to_node(&header, answer)))
        });
    }

    let envelope = Envelope::open(&message);
    let needs_client = envelope.needs_client();
    let outcome = async move {
        let answer = envelope.answer(&broker, &connection, memory).await;
        Ok(Some(reply_to_node(&header, answer)))
    };
    Begun { needs_client, ..Begun::alone(outcome) }
}

fn reply_to_node(header: &RequestHeader, answer: Bytes) -> Reply {
    let mut head = BytesMut::new();
    header::put_response(&mut head, header.api_key, header.api_version, header.correlation_id);
    Reply::new(vec![head.freeze().into(), answer.into()], ErrorTally::default())
}

/// Times a handler's future. Its first poll is the request's first stage.
struct Timed {
    row: &'static ApiRow,
    api_version: i16,
    correlation_id: i32,
    client_id: Arc<str>,
    /// `None` once the outcome is known.
    clock: Option<RequestClock>,
    work: Option<Arc<Work>>,
    handler: Pin<Box<dyn Future<Output = Outcome> + Send>>,
}

impl Future for Timed {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        let this = &mut *self;
        if let Some(clock) = &mut this.clock {
            clock.begun();
        }
        this.work.iter().for_each(|work| work.resumes());
        let polled = this.handler.as_mut().poll(cx);
        this.work.iter().for_each(|work| work.pauses());
        if let Some(clock) = &mut this.clock {
            clock.polled();
        }
        let Poll::Ready(mut outcome) = polled else { return Poll::Pending };
        if let Some(clock) = this.clock.take() {
            let (correlation_id, client_id, ok) = (this.correlation_id, &this.client_id, outcome.is_ok());
            debug!(api = ?this.row.key, version = this.api_version, correlation_id, %client_id, took_us = clock.elapsed().as_micros(), ok, "request");
            match &mut outcome {
                Ok(Some(reply)) => reply.clock = clock.answered(Some((&reply.errors, reply.counted_as))),
                Ok(None) | Err(_) => drop(clock.answered(None)),
            }
        }
        Poll::Ready(outcome)
    }
}

fn refuse(reason: CloseReason) -> Begun {
    Begun::alone(async move { Err(reason) })
}
