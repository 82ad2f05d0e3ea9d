//! Initialize-, Read-, Write- and DeleteShareGroupState, and ReadShareGroupStateSummary (KIP-932): requests of other brokers to the share coordinator on this one.

use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::share::questions::Question;

pub async fn handle<Q: Question>(broker: &Arc<Broker>, _context: &RequestContext, request: Q) -> Q::Response {
    broker.share_groups.states.coordinator.answer(request).await
}
