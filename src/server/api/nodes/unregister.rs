//! UnregisterBroker v0 and UnregisterController v0: the cluster forgets a node that will not come back.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use std::sync::Arc;
use tokio::time::Instant;

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::{TIMEOUT, code_and_message, within};
use crate::cluster::decide::{brokers, last_copies, strays};
use crate::cluster::{ApiError, Decision, MetadataImage};
use crate::protocol::messages::{KEEP_LAST_COPIES_TAG, UnregisterControllerRequest, UnregisterControllerResponse};
use crate::types::BrokerId;

pub async fn broker(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    // It may wait long for the broker to drain.
    let unregistered = context.while_client_stays(unregister_broker(broker, request)).await;
    unregistered.unwrap_or_else(|error| UnregisterBrokerResponse::default().with_error_code(error.code()))
}

async fn unregister_broker(broker: &Broker, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse {
    let id = request.broker_id.0;
    let keeps_last_copies = request.unknown_tagged_fields.contains_key(&KEEP_LAST_COPIES_TAG);
    // Only the active controller has reports, and on any other node the proposal fails too.
    let reports = broker.cluster.reported_damage(keeps_last_copies).await.unwrap_or_default();
    // The broker may still run and lead.
    let proposal = broker.cluster.propose_draining(move |image| decide(image, &reports, id, keeps_last_copies));
    let (code, message) = code_and_message(within(Instant::now() + TIMEOUT, proposal).await.flatten().err());
    UnregisterBrokerResponse::default().with_error_code(code).with_error_message(message)
}

/// Kafka's clients cannot overrule a refusal, so they get Kafka's answer.
fn decide(
    image: &MetadataImage,
    reports: &last_copies::DamageReports,
    id: BrokerId,
    keeps_last_copies: bool,
) -> Decision<Result<(), ApiError>> {
    let in_replicas = [
        (
            last_copies::held_by(image, id),
            " Move them with `ottla reassign-partitions` while it runs, or delete their topics.",
        ),
        (
            last_copies::needed_for_mending(image, reports, id),
            " Start the other brokers, and let it run until they have copied these records.",
        ),
        (last_copies::needed_for_election(image, id), " Start all brokers of these partitions."),
        (
            last_copies::needed_for_bucket(image, reports, id),
            " Start it. If it is no replica of these partitions any more, but `ottla nodes remove ID --dry-run` names them, add it with `ottla reassign-partitions`. The leader then uploads its records again, and `ottla bucket check` passes after some minutes.",
        ),
    ];
    let in_replicas = in_replicas.into_iter().filter(|_| image.expects_broker(id));
    let in_replicas: Vec<(String, &str)> = in_replicas.filter_map(|(reason, advice)| Some((reason?, advice))).collect();
    let advice = in_replicas.first().map_or("", |(_, advice)| *advice);

    // `--force` overrules all reasons, so people must see them all. The one for the advice comes last.
    let mut reasons = Vec::from_iter(strays::reported_last_copy(image, id));
    reasons.extend(in_replicas.into_iter().rev().map(|(reason, _)| reason));
    if reasons.is_empty() {
        return brokers::unregister(image, id);
    }

    let held = reasons.join(". ");
    if keeps_last_copies {
        let message = format!("{held}.{advice} To unregister it anyway, add --force.");
        return Decision { records: Vec::new(), reply: Err(ApiError::new(ResponseError::PolicyViolation, message)) };
    }

    tracing::warn!(
        "{held}. It is being unregistered: keep its log directories, and start it to get these records back"
    );
    brokers::unregister(image, id)
}

pub async fn controller(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: UnregisterControllerRequest,
) -> UnregisterControllerResponse {
    let (error_code, message) =
        code_and_message(broker.cluster.unregister_controller(request.controller_id).await.err());
    UnregisterControllerResponse {
        throttle_time_ms: 0,
        error_code,
        error_message: message.map(|message| message.to_string()),
    }
}
