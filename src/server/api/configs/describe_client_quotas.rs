//! DescribeClientQuotas v0-1 (KIP-546, KIP-612): the quotas of all entities that match a filter.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::code_and_message;
use crate::cluster::ApiError;
use crate::cluster::metadata::quota::{CLIENT_ID, EntityName, IP, QuotaEntity, Quotas, USER};

/// What a filter wants of one type of entity.
#[derive(Debug, PartialEq, Eq)]
enum Match {
    One(EntityName),
    Any,
}

type Filter = BTreeMap<&'static str, Match>;

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let filter = match filter(&request.components) {
        Ok(filter) => filter,
        Err(error) => {
            let (code, message) = code_and_message(Some(error));
            return DescribeClientQuotasResponse::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_entries(None);
        }
    };
    let image = broker.cluster.image();
    let found = image.quotas().filter(|(entity, _)| matches(&filter, entity, request.strict));
    let entries = found.map(|(entity, quotas)| described(entity, quotas)).collect();
    DescribeClientQuotasResponse::default().with_error_message(Some(StrBytes::default())).with_entries(Some(entries))
}

fn described(entity: &QuotaEntity, quotas: &Quotas) -> EntryData {
    let parts = entity.parts().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(StrBytes::from_static_str(kind))
            .with_entity_name(name.as_option().map(|name| StrBytes::from_string(name.to_owned())))
    });
    // Kafka has no fixed order. With this one, its tool shows quotas in the same order.
    let values = quotas
        .iter()
        .rev()
        .map(|(key, value)| ValueData::default().with_key(StrBytes::from_static_str(key.name())).with_value(value.0));
    EntryData::default().with_entity(parts.collect()).with_values(values.collect())
}

fn filter(components: &[ComponentData]) -> Result<Filter, ApiError> {
    let invalid = |message: String| Err(ApiError::new(ResponseError::InvalidRequest, message));
    let mut filter = Filter::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return invalid("Invalid empty entity type.".to_owned());
        }
        if filter.contains_key(kind) {
            return invalid(format!("Entity type {kind} cannot appear more than once in the filter."));
        }
        let Some(kind) = [USER, CLIENT_ID, IP].into_iter().find(|known| *known == kind) else {
            let message = format!("Unsupported entity type {kind}");
            return Err(ApiError::new(ResponseError::UnsupportedVersion, message));
        };
        let name = component._match.as_deref();
        let wanted = match (component.match_type, name) {
            (0, Some(name)) => Match::One(EntityName::Named(name.into())),
            (0, None) => {
                return invalid("Request specified MATCH_TYPE_EXACT, but set match string to null.".to_owned());
            }
            (1, None) => Match::One(EntityName::Default),
            (2, None) => Match::Any,
            (1 | 2, Some(_)) => {
                let which = if component.match_type == 1 { "DEFAULT" } else { "SPECIFIED" };
                return invalid(format!("Request specified MATCH_TYPE_{which}, but also specified a match string."));
            }
            (other, _) => return invalid(format!("Unknown match type {other}")),
        };
        filter.insert(kind, wanted);
    }
    if filter.contains_key(IP) && filter.len() > 1 {
        return invalid(
            "Invalid entity filter component combination. IP filter component should not be used with user or clientId filter component."
                .to_owned(),
        );
    }
    Ok(filter)
}

/// Whether the entity has everything that the filter wants, and with `strict` nothing else.
fn matches(filter: &Filter, entity: &QuotaEntity, strict: bool) -> bool {
    let has = |(kind, wanted): (&&str, &Match)| {
        entity.parts().any(|(own, name)| {
            own == *kind
                && match wanted {
                    Match::One(wanted) => wanted == name,
                    Match::Any => true,
                }
        })
    };
    (!strict || entity.parts().count() == filter.len()) && filter.iter().all(has)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(kind: &str, match_type: i8, name: Option<&str>) -> ComponentData {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        ComponentData::default().with_entity_type(text(kind)).with_match_type(match_type).with_match(name.map(text))
    }

    #[test]
    fn a_filter_finds_what_it_names() {
        let alice = || EntityName::Named("alice".into());
        let all = [
            QuotaEntity::User(alice()),
            QuotaEntity::User(EntityName::Default),
            QuotaEntity::UserAndClientId(alice(), EntityName::Default),
            QuotaEntity::Ip(EntityName::Default),
        ];
        let found = |components: &[ComponentData], strict| {
            let filter = filter(components).unwrap();
            (0..all.len()).filter(|index| matches(&filter, &all[*index], strict)).collect::<Vec<_>>()
        };
        assert_eq!(found(&[], false), [0, 1, 2, 3]);
        assert!(found(&[], true).is_empty());
        assert_eq!(found(&[component("user", 0, Some("alice"))], false), [0, 2]);
        assert_eq!(found(&[component("user", 0, Some("alice"))], true), [0]);
        assert_eq!(found(&[component("user", 1, None)], false), [1]);
        assert_eq!(found(&[component("user", 2, None), component("client-id", 1, None)], true), [2]);
    }

    #[test]
    fn contradictory_filters_are_refused() {
        for components in [
            vec![component("", 0, Some("x"))],
            vec![component("user", 0, None)],
            vec![component("user", 1, Some("x"))],
            vec![component("user", 3, None)],
            vec![component("user", 2, None), component("user", 2, None)],
            vec![component("user", 2, None), component("ip", 2, None)],
        ] {
            assert_eq!(filter(&components).unwrap_err().error, ResponseError::InvalidRequest, "{components:?}");
        }
        assert_eq!(filter(&[component("group", 2, None)]).unwrap_err().error, ResponseError::UnsupportedVersion);
    }
}
