//! From a handler's response to the reply: encodes it, tells the client how long it must wait for its quotas, and records
//! the errors. This reads the encoded bytes, so it works for every API.

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::{Encodable, Message};

use super::context::{CloseReason, Outcome, Reply, RequestContext};
use super::error_tally::ErrorTally;
use super::group_strings::is_of_groups_course;
use crate::api::Broker;
use crate::protocol::schema::ApiKey;
use crate::protocol::{codec, common_fields, header};

/// Who calls `RequestContext::refused` for the errors in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusals {
    /// [`reply`] does, with what the response says.
    InResponse,
    /// The handler has done it, because it knows more, or because the errors are part of normal operation.
    Reported,
}

pub fn reply<T: Encodable + Message>(
    broker: &Broker,
    context: &RequestContext,
    refusals: Refusals,
    response: &T,
) -> Outcome {
    let bytes = codec::encode_reply(context.api_key, context.api_version, context.correlation_id, response)
        .map_err(|error| CloseReason::Internal(error.to_string()))?;
    finish(broker, context, refusals, bytes)
}

/// As [`reply`], for an encoded response with its header.
pub fn finish(broker: &Broker, context: &RequestContext, refusals: Refusals, mut bytes: BytesMut) -> Outcome {
    let (api_key, version) = (context.api_key, context.api_version);
    let body = bytes.get_mut(header::response_size(api_key, version)..).unwrap_or_default();
    let mut errors = ErrorTally::default();
    let found = common_fields::read(api_key, version, body, |part| {
        errors.add(part.error_code);
        if part.error_code != 0 && refusals == Refusals::InResponse {
            report(context, part);
        }
    });
    let throttle_time = found.map_err(|error| CloseReason::Internal(error.to_string()))?;
    let throttle_time = throttle_time.and_then(|place| body.get_mut(place)?.first_chunk_mut());
    let told_ms = throttle_time.as_ref().map_or(0, |bytes| i32::from_be_bytes(**bytes));
    let wait_ms = broker.quotas.throttle(context, told_ms);
    if let Some(bytes) = throttle_time {
        *bytes = wait_ms.to_be_bytes();
    }
    Ok(Some(Reply::new(vec![bytes.freeze().into()], errors)))
}

fn report(context: &RequestContext, part: &common_fields::Part<'_>) {
    let error = ResponseError::try_from_code(part.error_code);
    let Some(error) = error.filter(|error| !is_of_course(context.api_key, *error)) else { return };
    let message = part.message();
    if message.is_empty() {
        context.refused(error, &part.subject(), &error);
    } else {
        context.refused(error, &part.subject(), &message);
    }
}

/// Errors after which clients normally retry or have what they wanted. They are not refusals.
fn is_of_course(api_key: i16, error: ResponseError) -> bool {
    match error {
        ResponseError::UnstableOffsetCommit | ResponseError::ElectionNotNeeded => true,
        // Kafka's Admin asks for a group with one protocol after the other.
        ResponseError::GroupIdNotFound => {
            const DESCRIPTIONS: [ApiKey; 4] = [
                ApiKey::DescribeGroups,
                ApiKey::ConsumerGroupDescribe,
                ApiKey::ShareGroupDescribe,
                ApiKey::StreamsGroupDescribe,
            ];
            DESCRIPTIONS.iter().any(|key| *key as i16 == api_key)
        }
        error => is_of_groups_course(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_descriptions_may_ask_for_a_group_that_does_not_exist() {
        for (key, expected) in [(ApiKey::DescribeGroups, true), (ApiKey::DeleteGroups, false)] {
            assert_eq!(is_of_course(key as i16, ResponseError::GroupIdNotFound), expected, "{key:?}");
        }
        assert!(!is_of_course(ApiKey::DescribeGroups as i16, ResponseError::GroupAuthorizationFailed));
    }
}
