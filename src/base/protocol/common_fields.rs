//! Finds in the body of any response what all responses have: error codes, and how long the client must wait (KIP-219).

use std::fmt::{self, Display};
use std::ops::Range;
use uuid::Uuid;

use super::guard;
use super::schema::{self, Field, Kind};
use super::wire::{Reader, WireError};

/// A part of a response that has an error code: the response itself, or one of its topics, partitions, groups and so on.
#[derive(Debug)]
pub struct Part<'a> {
    /// 0 means no error.
    pub error_code: i16,
    message: &'a [u8],
    name: Name<'a>,
    partition: Option<i32>,
}

/// What a part is about.
#[derive(Clone, Copy, Debug)]
enum Name<'a> {
    None,
    Text(&'a [u8]),
    Id(Uuid),
}

impl Part<'_> {
    /// Empty if there is none.
    pub fn message(&self) -> String {
        String::from_utf8_lossy(self.message).into_owned()
    }

    /// What the part is about, for example `topic-0`. Empty for the response itself.
    pub fn subject(&self) -> String {
        match self.partition {
            Some(partition) => format!("{}-{partition}", self.name),
            None => self.name.to_string(),
        }
    }
}

impl Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => Ok(()),
            Self::Text(text) => f.write_str(&String::from_utf8_lossy(text)),
            Self::Id(id) => id.fmt(f),
        }
    }
}

/// Calls `found` for each part that has an error code. Returns the place of the throttle time, a number of 32 bits. `None` if this version has none.
/// Errors: the body is not a response of this API and version.
pub fn read<'a>(
    api_key: i16,
    version: i16,
    body: &'a [u8],
    found: impl FnMut(&Part<'a>),
) -> Result<Option<Range<usize>>, WireError> {
    let Some(response) = schema::response(api_key).filter(|response| response.has(version)) else { return Ok(None) };
    let reader = Reader::new(body, response.is_flexible(version));
    let mut search = Search { reader, version, size: body.len(), throttle_time: None, found };
    search.fields(response.fields, None)?;
    Ok(search.throttle_time)
}

struct Search<'a, F> {
    reader: Reader<&'a [u8]>,
    version: i16,
    size: usize,
    throttle_time: Option<Range<usize>>,
    found: F,
}

impl<'a, F: FnMut(&Part<'a>)> Search<'a, F> {
    /// `outer` is the name of the part that contains this one; `None` for the response itself.
    fn fields(&mut self, fields: &'static [Field], outer: Option<Name<'a>>) -> Result<(), WireError> {
        let (mut error_code, mut message, mut name, mut partition) = (None, &[][..], Name::None, None);
        let version = self.version;
        // No tagged field has an error code that counts, and none is a throttle time.
        for field in fields.iter().filter(|field| field.tag.is_none() && field.is_in(version)) {
            match (&field.kind, field.name) {
                (Kind::Int16, "errorCode" | "partitionErrorCode") => error_code = Some(self.reader.i16(field.name)?),
                (Kind::Int32, "throttleTimeMs") => {
                    let start = self.size - self.reader.remaining();
                    self.throttle_time = Some(start..start + 4);
                    self.reader.skip(4, field.name)?;
                }
                (Kind::Int32, "index" | "partition" | "partitionIndex" | "partitionId") => {
                    partition = Some(self.reader.i32(field.name)?);
                }
                (Kind::String, of) => {
                    let length = self.reader.string_length(of)?.unwrap_or(0);
                    let text = self.reader.take(length, of)?;
                    match name {
                        _ if of == "errorMessage" => message = text,
                        Name::None if length > 0 => name = Name::Text(text),
                        _ => {}
                    }
                }
                (Kind::Uuid, of) => {
                    let id = self.reader.uuid(of)?;
                    if let Name::None = name {
                        name = Name::Id(id);
                    }
                }
                (Kind::Array(Kind::Struct(parts)), of) => {
                    let name = if let Name::None = name { outer.unwrap_or(Name::None) } else { name };
                    for _ in 0..self.reader.nullable_array(of)?.unwrap_or(0) {
                        self.fields(parts, Some(name))?;
                    }
                }
                _ => drop(guard::take(&mut self.reader, field, version)?),
            }
        }
        self.reader.skip_tagged_fields("tagged fields")?;
        if let Some(error_code) = error_code {
            let name = match outer {
                None => Name::None,
                Some(outer) if partition.is_some() => outer,
                Some(_) => name,
            };
            (self.found)(&Part { error_code, message, name, partition });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::codec::encode_reply;
    use crate::protocol::header;
    use crate::protocol::schema::ApiKey;
    use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
    use kafka_protocol::messages::offset_fetch_response::{
        OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
        OffsetFetchResponseTopic, OffsetFetchResponseTopics,
    };
    use kafka_protocol::messages::{
        DeleteTopicsResponse, DescribeQuorumResponse, GroupId, OffsetFetchResponse, TopicName,
    };
    use kafka_protocol::protocol::{Encodable, Message, StrBytes};

    type Found = Vec<(i16, String, String)>;

    fn found_in<T: Encodable + Message>(key: ApiKey, version: i16, response: &T) -> (Found, Option<Range<usize>>) {
        let reply = encode_reply(key as i16, version, 5, response).unwrap();
        let mut all = Found::new();
        let body = &reply[header::response_size(key as i16, version)..];
        let throttle_time = read(key as i16, version, body, |part| {
            all.push((part.error_code, part.subject(), part.message()));
        });
        (all, throttle_time.unwrap())
    }

    fn text(text: &'static str) -> StrBytes {
        StrBytes::from_static_str(text)
    }

    #[test]
    fn every_part_has_its_code_its_subject_and_its_message() {
        let one = |name, code, message| {
            DeletableTopicResult::default().with_name(name).with_error_code(code).with_error_message(message)
        };
        let name = |name| Some(TopicName(text(name)));
        let response = DeleteTopicsResponse::default().with_responses(vec![
            one(name("gone"), 0, None),
            one(name("absent"), 3, Some(text("not there"))),
            one(None, 100, None).with_topic_id(Uuid::from_u128(7)),
        ]);
        let expected = |code, subject: &str, message: &str| (code, subject.to_owned(), message.to_owned());
        let (found, throttle_time) = found_in(ApiKey::DeleteTopics, 6, &response);
        let id = Uuid::from_u128(7).to_string();
        assert_eq!(found, [expected(0, "gone", ""), expected(3, "absent", "not there"), expected(100, &id, "")]);
        assert_eq!(throttle_time, Some(0..4));
        assert_eq!(found_in(ApiKey::DescribeQuorum, 2, &DescribeQuorumResponse::default()).1, None);
    }

    #[test]
    fn a_partition_is_named_after_its_topic() {
        let partition = OffsetFetchResponsePartitions::default().with_partition_index(4).with_error_code(3);
        let topic =
            OffsetFetchResponseTopics::default().with_name(TopicName(text("t"))).with_partitions(vec![partition]);
        let group = OffsetFetchResponseGroup::default().with_group_id(GroupId(text("g"))).with_topics(vec![topic]);
        let response = OffsetFetchResponse::default().with_groups(vec![group.with_error_code(15)]);
        let expected = |code, subject: &str| (code, subject.to_owned(), String::new());
        // These versions have no code for the whole response.
        assert_eq!(found_in(ApiKey::OffsetFetch, 9, &response).0, [expected(3, "t-4"), expected(15, "g")]);
        let partition = OffsetFetchResponsePartition::default().with_partition_index(4).with_error_code(3);
        let topic =
            OffsetFetchResponseTopic::default().with_name(TopicName(text("t"))).with_partitions(vec![partition]);
        let response = OffsetFetchResponse::default().with_topics(vec![topic]);
        assert_eq!(found_in(ApiKey::OffsetFetch, 7, &response).0, [expected(3, "t-4"), expected(0, "")]);
    }

    #[test]
    fn bytes_of_another_api_are_an_error_or_harmless() {
        for key in ApiKey::all().map(|key| key as i16) {
            let Some(response) = schema::response(key) else { continue };
            for version in response.first..=response.last {
                for byte in [0, 1, 0x7f, 0xff] {
                    let _ = read(key, version, &[byte; 64], |part| drop(part.subject()));
                }
            }
        }
        assert!(read(3, 0, &[0x7f; 64], |_| {}).is_err());
    }
}
