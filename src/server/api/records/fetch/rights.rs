//! What the sender of a fetch may read.

use kafka_protocol::ResponseError;

use crate::api::request::access::{Access, Resource};
use crate::api::request::fetch_session::FetchPartition;
use crate::cluster::MetadataImage;
use crate::security::acl::Operation;

/// What the caller may do with the topics.
pub enum Rights<'a> {
    None,
    Read(&'a Access<'a>),
}

impl Rights<'_> {
    pub fn check(&self, image: &MetadataImage, wanted: &FetchPartition, by_id: bool) -> Result<(), ResponseError> {
        let is_allowed = match self {
            Self::None => false,
            Self::Read(access) if access.is_unlimited() => true,
            Self::Read(access) => {
                let name = if by_id { image.topic_name(&wanted.topic_id) } else { Some(&wanted.topic) };
                access.allows(Operation::Read, Resource::Topic(name.ok_or(ResponseError::UnknownTopicId)?))
            }
        };
        if is_allowed { Ok(()) } else { Err(ResponseError::TopicAuthorizationFailed) }
    }
}
