//! The table of Ottla's own calls: which function answers each. `client/calls.rs` says what a call is.

mod bucket;
mod incoming;
mod join;
pub mod make_room;
mod nodes;
mod services;

pub use services::Services;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use std::future::ready;
use std::sync::Arc;

use crate::api::records::streams_purge;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::code_and_message;
use crate::api::{Broker, subject_rights};
use crate::archive::{known_losses, local_starts};
use crate::client::calls::{self, Call, CallError, Tag};
use crate::cluster::ApiError;
use crate::replica::compactor::clean_ends;
use crate::replica::confirmed_time::{self, SeenJumps, WallTime};
use crate::replica::partition::lost_commits;
use crate::replica::{deleted_batches, gap_causes, holes, reopening, scrub};
use incoming::Incoming;

/// A function gets its request only from [`Incoming`], which checks the right and forwards the call first.
async fn table(broker: &Arc<Broker>, context: &RequestContext, tag: Tag, json: Bytes) -> Result<Bytes, ApiError> {
    let call = Incoming::new(broker, context, tag, json);

    match tag {
        Tag::Status => call.answer_above("the node is starting or stopping: ask again").await,
        Tag::Console => call.answer_above("it has ottla.console=off, or it is stopping").await,
        Tag::Registry => {
            let check_rights = |user: &_| subject_rights::check_user(broker, context, user);
            call.answer(|question| broker.schemas.answer(question, check_rights)).await
        }
        Tag::Bucket => {
            let answer = call.answer(|question| bucket::answer(broker, question)).await;
            answer.inspect(|json| bucket::report_faults(broker, json))
        }
        Tag::LocalStarts => call.answer(|question| ready(local_starts::answer(&broker.replicas, question))).await,
        Tag::KnownLosses => call.answer(|question| ready(known_losses::answer(&broker.replicas, question))).await,
        Tag::Join => call.answer(|asked| join::answer(broker, asked)).await,
        Tag::MakeRoom => call.answer(|wanted| ready(make_room::answer(broker, wanted))).await,
        Tag::CleanEnd => call.answer(|question| clean_ends::answer(&broker.replicas, question)).await,
        Tag::Scrub => call.answer(|request| scrub::answer(&broker.replicas, request)).await,
        Tag::WallTime => call.answer(|WallTime {}| ready(Ok(broker.clock.wall_ms()))).await,
        Tag::SeenJumps => {
            call.answer(|SeenJumps {}| confirmed_time::observe(&broker.cluster, &broker.replicas).map(Ok)).await
        }
        Tag::OpenTransactions => call.answer(|question| broker.transactions.answer_about_open(question)).await,
        Tag::ProducerTraces => call.answer(|request| broker.transactions.markers.traces(request)).await,
        Tag::OpenAt => call.answer(|question| ready(reopening::answer(&broker.replicas, question))).await,
        Tag::DeletedBatches => call.answer(|question| ready(deleted_batches::answer(&broker.replicas, question))).await,
        Tag::GapCauses => call.answer(|question| ready(gap_causes::answer(&broker.replicas, question))).await,
        Tag::Holes => call.answer(|question| ready(holes::answer(&broker.replicas, question))).await,
        Tag::MarkLoss => call.answer(|wish| ready(lost_commits::answer(&broker.replicas, wish))).await,
        Tag::GroupOffsets => call.answer(|question| streams_purge::answer(broker, question).map(Ok)).await,
        Tag::DescribeNodes => call.answer(|request| nodes::describe(broker, context, request)).await,
        Tag::MayRestart => call.answer(|request| nodes::may_restart(broker, context, request)).await,
        Tag::ChangeNodes => call.answer(|request| nodes::change(broker, context, request)).await,
    }
}

/// `None` if the request carries no call that this version knows.
pub fn handle<'a>(
    broker: &'a Arc<Broker>,
    context: &'a RequestContext,
    request: &DescribeClusterRequest,
) -> Option<BoxFuture<'a, DescribeClusterResponse>> {
    let carried = |tag: &Tag| Some((*tag, request.unknown_tagged_fields.get(&(*tag as i32))?.clone()));
    let (tag, json) = Tag::ALL.iter().find_map(carried)?;

    Some(Box::pin(async move { response(tag, table(broker, context, tag, json).await) }))
}

/// Makes a call on this node, with the rights of the context's principal.
pub async fn ask<C: Call>(broker: &Arc<Broker>, context: &RequestContext, call: &C) -> Result<C::Answer, CallError> {
    let request = calls::request(call)?;
    let response = handle(broker, context, &request).ok_or(CallError::Unknown)?;
    calls::answer::<C>(response.await)
}

/// It always has the tag, so that a refusal does not look like an old node.
fn response(tag: Tag, answer: Result<Bytes, ApiError>) -> DescribeClusterResponse {
    let (code, message) = code_and_message(answer.as_ref().err().cloned());

    DescribeClusterResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_unknown_tagged_field(tag as i32, answer.unwrap_or_default())
}
