//! Decodes the body of a request.

use bytes::BytesMut;
use kafka_protocol::protocol::{Decodable, Message};

use super::context::{CloseReason, RequestContext};
use crate::protocol::codec;

pub fn decode<T: Decodable + Message>(context: &RequestContext, body: BytesMut) -> Result<T, CloseReason> {
    codec::decode::<T>(context.api_key, context.api_version, body.freeze())
        .map_err(|error| CloseReason::Malformed(error.to_string()))
}
