//! AlterClientQuotas v0-1 (KIP-546, KIP-612).

use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::{code_and_message, within};
use crate::cluster::ApiError;
use crate::cluster::decide::quotas::{self, Alteration, NamedEntity};
use crate::cluster::metadata::quota::IP;

/// The request has no time-out of its own. This is the default of `default.api.timeout.ms` in Kafka's clients.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How long the name of a host may take to resolve.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let deadline = Instant::now() + TIMEOUT;
    let alterations: Vec<Alteration> = request.entries.into_iter().map(alteration).collect();
    let asked: Vec<NamedEntity> = alterations.iter().map(|one| one.entity.clone()).collect();
    let hosts = resolvable(&alterations).await;
    let validate_only = request.validate_only;
    let proposal = broker
        .cluster
        .propose_at(move |image| quotas::alter(image, &alterations, &|host| hosts.contains(host), validate_only));
    let results = match within(deadline, proposal).await {
        Ok((Ok(results), offset)) => {
            // The quotas are stored. This only waits until this broker applies them.
            let _ = tokio::time::timeout_at(deadline, broker.cluster.wait_published(offset)).await;
            results
        }
        // Here Kafka sends the code's own message.
        Ok((Err(error), _)) | Err(error) => {
            let message = error.error.to_string();
            let failed = |entity| (entity, Err(ApiError::new(error.error, message.clone())));
            asked.into_iter().map(failed).collect()
        }
    };
    let entries = results.into_iter().map(|(entity, result)| entry(entity, result.err()));
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

fn alteration(entry: kafka_protocol::messages::alter_client_quotas_request::EntryData) -> Alteration {
    let entity = entry
        .entity
        .into_iter()
        .map(|part| (part.entity_type.to_string(), part.entity_name.as_ref().map(ToString::to_string)));
    let ops = entry.ops.into_iter().map(|op| (op.key.to_string(), (!op.remove).then_some(op.value)));
    Alteration { entity: entity.collect(), ops: ops.collect() }
}

fn entry(entity: NamedEntity, error: Option<ApiError>) -> EntryData {
    let parts = entity.into_iter().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(StrBytes::from_string(kind))
            .with_entity_name(name.map(StrBytes::from_string))
    });
    let (code, message) = code_and_message(error);
    EntryData::default().with_error_code(code).with_error_message(message).with_entity(parts.collect())
}

/// The addresses and resolvable hosts among the entities.
async fn resolvable(alterations: &[Alteration]) -> HashSet<String> {
    let named = alterations.iter().filter_map(|one| one.entity.get(IP)?.clone());
    let mut found = HashSet::new();
    let deadline = Instant::now() + RESOLVE_TIMEOUT;
    for host in named.collect::<HashSet<_>>() {
        let left = deadline.saturating_duration_since(Instant::now());
        let known = timeout(left, tokio::net::lookup_host((host.as_str(), 0))).await;
        if known.is_ok_and(|found| found.is_ok_and(|mut addresses| addresses.next().is_some())) {
            found.insert(host);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn addresses_and_hosts_resolve() {
        let of = |name: &str| Alteration {
            entity: [(IP.to_owned(), Some(name.to_owned()))].into_iter().collect(),
            ops: Vec::new(),
        };
        let found = resolvable(&[of("127.0.0.1"), of("localhost"), of("not a host")]).await;
        assert!(found.contains("127.0.0.1") && found.contains("localhost") && !found.contains("not a host"));
    }
}
