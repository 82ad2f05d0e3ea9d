//! Changes client quotas (KIP-546, KIP-612, Kafka's `ClientQuotaControlManager`).

use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;

use super::{ApiError, Decision};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::quota::{CLIENT_ID, EntityName, IP, QuotaEntity, QuotaKey, QuotaValue, USER};
use crate::cluster::metadata::record::Record;

/// Kafka's `MAX_RECORDS_PER_USER_OP`.
const MAX_RECORDS: usize = 10_000;

/// An entity as a request names it: types with names, `None` for the default. Perhaps not a legal one.
pub type NamedEntity = BTreeMap<String, Option<String>>;

#[derive(Clone, Debug)]
pub struct Alteration {
    pub entity: NamedEntity,
    /// Keys with their new values; `None` removes the quota.
    pub ops: Vec<(String, Option<f64>)>,
}

/// The result for each entity, in the order of the request. An entity that is there twice has one result.
pub type QuotaResults = Vec<(NamedEntity, Result<(), ApiError>)>;

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, message)
}

/// Changes each entity's quotas completely or not at all. `resolves` says whether a text is an address or the name of a
/// host.
///
/// # Errors
/// When the request changes too much at once.
pub fn alter(
    image: &MetadataImage,
    alterations: &[Alteration],
    resolves: &dyn Fn(&str) -> bool,
    validate_only: bool,
) -> Decision<Result<QuotaResults, ApiError>> {
    let mut records = Vec::new();
    let mut results: BTreeMap<&NamedEntity, (usize, Result<(), ApiError>)> = BTreeMap::new();
    for (place, Alteration { entity, ops }) in alterations.iter().enumerate() {
        let mut changes = BTreeMap::new();
        let is_repeated = ops.iter().any(|(key, value)| changes.insert(key.as_str(), *value).is_some());
        if is_repeated || results.contains_key(entity) {
            let error = invalid(format!("Ignoring duplicate entity {}", shown(entity)));
            let first = results.get(entity).map_or(place, |(first, _)| *first);
            results.insert(entity, (first, Err(error)));
            continue;
        }
        let result = alter_one(image, entity, &changes, resolves).map(|new| records.extend(new));
        results.insert(entity, (place, result));
    }
    if records.len() > MAX_RECORDS {
        return Decision::unchanged(Err(ApiError::bare(ResponseError::PolicyViolation)));
    }
    if validate_only {
        records.clear();
    }
    let mut results: Vec<_> = results.into_iter().collect();
    results.sort_by_key(|(_, (place, _))| *place);
    let reply = results.into_iter().map(|(entity, (_, result))| (entity.clone(), result)).collect();
    Decision { records, reply: Ok(reply) }
}

/// As Java prints Kafka's `ClientQuotaEntity`.
fn shown(entity: &NamedEntity) -> String {
    let parts: Vec<String> =
        entity.iter().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("null"))).collect();
    format!("ClientQuotaEntity(entries={{{}}})", parts.join(", "))
}

fn alter_one(
    image: &MetadataImage,
    entity: &NamedEntity,
    changes: &BTreeMap<&str, Option<f64>>,
    resolves: &dyn Fn(&str) -> bool,
) -> Result<Vec<Record>, ApiError> {
    let entity = legal(entity, resolves)?;
    let current = image.quotas_of(&entity);
    let mut records = Vec::new();
    for (name, value) in changes {
        let key = QuotaKey::ALL.into_iter().find(|key| key.name() == *name);
        let before = key.and_then(|key| current?.get(&key).copied());
        let value = match value {
            Some(value) => Some(QuotaValue(valid_value(&entity, key, name, *value)?)),
            None => None,
        };
        if let Some(key) = key
            && before != value
        {
            records.push(Record::QuotaChanged { entity: entity.clone(), key, value });
        }
    }
    Ok(records)
}

fn legal(entity: &NamedEntity, resolves: &dyn Fn(&str) -> bool) -> Result<QuotaEntity, ApiError> {
    if entity.is_empty() {
        return Err(invalid("Invalid empty client quota entity"));
    }
    for (kind, name) in entity {
        if ![USER, CLIENT_ID, IP].contains(&kind.as_str()) {
            return Err(invalid(format!("Unhandled client quota entity type: {kind}")));
        }
        if name.as_deref() == Some("") {
            return Err(invalid(format!("Empty {kind} not supported")));
        }
    }
    let part = |kind: &str| entity.get(kind).map(|name| EntityName::from_option(name.as_deref()));
    match (part(USER), part(CLIENT_ID), part(IP)) {
        (None, None, Some(EntityName::Named(ip))) if !resolves(&ip) => {
            Err(invalid(format!("{ip} is not a valid IP or resolvable host.")))
        }
        (None, None, Some(ip)) => Ok(QuotaEntity::Ip(ip)),
        (Some(user), None, None) => Ok(QuotaEntity::User(user)),
        (None, Some(client_id), None) => Ok(QuotaEntity::ClientId(client_id)),
        (Some(user), Some(client_id), None) => Ok(QuotaEntity::UserAndClientId(user, client_id)),
        (None, None, None) => Err(invalid("Invalid empty client quota entity")),
        (_, _, Some(_)) => {
            Err(invalid("Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId"))
        }
    }
}

/// The key's type in Kafka: its largest value, and the type's name for the message. `None`: any number.
fn whole_numbers(key: QuotaKey) -> Option<(f64, &'static str)> {
    match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => Some((i64::MAX as f64, "a LONG")),
        QuotaKey::ConnectionCreationRate => Some((f64::from(i32::MAX), "an INT")),
        QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => None,
    }
}

fn valid_value(entity: &QuotaEntity, key: Option<QuotaKey>, name: &str, value: f64) -> Result<f64, ApiError> {
    let is_for_ips = key == Some(QuotaKey::ConnectionCreationRate);
    let Some(key) = key.filter(|_| is_for_ips == matches!(entity, QuotaEntity::Ip(_))) else {
        return Err(invalid(format!("Invalid configuration key {name}")));
    };
    if value <= 0.0 {
        return Err(invalid(format!("Quota {name} must be greater than 0")));
    }
    if let Some((most, kind)) = whole_numbers(key) {
        if value > most {
            return Err(invalid(format!("Proposed value for {name} is too large for {kind}.")));
        }
        if (value % 1.0).abs() > 1e-6 {
            return Err(invalid(format!("{name} cannot be a fractional value.")));
        }
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::delta::Delta;

    fn entity(parts: &[(&str, Option<&str>)]) -> NamedEntity {
        parts.iter().map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned))).collect()
    }

    fn alteration(parts: &[(&str, Option<&str>)], ops: &[(&str, Option<f64>)]) -> Alteration {
        Alteration { entity: entity(parts), ops: ops.iter().map(|(key, value)| ((*key).to_owned(), *value)).collect() }
    }

    /// The messages of the results; applies what was decided.
    fn change(image: &mut MetadataImage, alterations: &[Alteration]) -> Vec<Option<String>> {
        let decision = alter(image, alterations, &|text| text.parse::<std::net::IpAddr>().is_ok(), false);
        apply(image, &decision.records, &mut Delta::default()).unwrap();
        decision.reply.unwrap().into_iter().map(|(_, result)| result.err().and_then(|error| error.message)).collect()
    }

    #[test]
    fn quotas_are_set_changed_removed_and_stored() {
        let mut image = MetadataImage::default();
        let both = [("user", Some("u")), ("client-id", None)];
        let set = [
            alteration(&both, &[("producer_byte_rate", Some(10.0)), ("request_percentage", Some(0.5))]),
            alteration(&[("ip", Some("::1"))], &[("connection_creation_rate", Some(7.0))]),
        ];
        assert_eq!(change(&mut image, &set), [None, None]);
        let key = QuotaEntity::UserAndClientId(EntityName::Named("u".into()), EntityName::Default);
        assert_eq!(image.quotas_of(&key).unwrap().len(), 2);
        let stored = MetadataImage::from_bytes(&image.to_bytes().unwrap()).unwrap();
        assert_eq!(stored, image);
        let offset = image.offset();
        assert_eq!(change(&mut image, &set), [None, None]);
        assert_eq!(image.offset(), offset, "the same values need no records");
        let gone = alteration(&both, &[("producer_byte_rate", None), ("request_percentage", None), ("x", None)]);
        assert_eq!(change(&mut image, &[gone]), [None]);
        assert!(image.quotas_of(&key).is_none() && image.quotas().count() == 1);
        assert!(Delta::between(&stored, &image).quotas_changed && !Delta::between(&image, &image).quotas_changed);
    }

    #[test]
    fn illegal_entities_keys_and_values_are_refused() {
        let rate = [("producer_byte_rate", Some(1.0))];
        for (parts, ops, message) in [
            (&[][..], &rate[..], "Invalid empty client quota entity"),
            (&[("group", None)], &rate, "Unhandled client quota entity type: group"),
            (&[("user", Some(""))], &rate, "Empty user not supported"),
            (&[("ip", Some("no address"))], &rate, "no address is not a valid IP or resolvable host."),
            (&[("ip", None)], &rate, "Invalid configuration key producer_byte_rate"),
            (
                &[("user", None)],
                &[("connection_creation_rate", Some(1.0))],
                "Invalid configuration key connection_creation_rate",
            ),
            (
                &[("user", None)],
                &[("producer_byte_rate", Some(0.0))],
                "Quota producer_byte_rate must be greater than 0",
            ),
            (
                &[("user", None)],
                &[("producer_byte_rate", Some(1.5))],
                "producer_byte_rate cannot be a fractional value.",
            ),
            (
                &[("ip", None)],
                &[("connection_creation_rate", Some(1e10))],
                "Proposed value for connection_creation_rate is too large for an INT.",
            ),
        ] {
            let mut image = MetadataImage::default();
            assert_eq!(change(&mut image, &[alteration(parts, ops)]), [Some(message.to_owned())]);
            assert_eq!(image.quotas().count(), 0);
        }
    }
}
