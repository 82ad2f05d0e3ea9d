//! The answer to a request that is refused as a whole, for any API. The definitions of the request and its response say where the error belongs.

use bytes::BytesMut;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{self, Serialize, SerializeStruct, Serializer};
use std::borrow::Cow;
use std::fmt;
use uuid::Uuid;

use super::schema::{self, Field, Kind, Message};

/// Why a request is refused, and which parts of the answer say so.
#[derive(Clone, Copy, Debug)]
pub struct Refusal<'a> {
    pub error_code: i16,
    pub message: &'a str,
    /// Whether the answer repeats the request's topics, partitions, entries and so on, each with the error. Otherwise it has only the response's own error.
    pub repeats: bool,
}

/// Writes the response. `body` is the request's.
///
/// # Errors
/// The message says what is wrong with the definitions or the request.
pub fn write(
    request: &'static Message,
    response: &'static Message,
    (request_version, body): (i16, &[u8]),
    (version, out): (i16, &mut BytesMut),
    refusal: Refusal<'_>,
) -> Result<(), String> {
    let asked: Asked<'_> = schema::read(request, request_version, body).map_err(|error| error.to_string())?;
    let whole = Part { fields: response.fields, asked: &asked, is_whole: true, version, refusal };
    schema::write(response, version, &whole, out).map_err(|error| error.to_string())
}

/// A value of the request.
enum Asked<'a> {
    Null,
    Number(i64),
    Id(Uuid),
    Text(Cow<'a, str>),
    Items(Vec<Asked<'a>>),
    Struct(Vec<(&'a str, Asked<'a>)>),
    /// Nothing that a response repeats.
    Other,
}

impl Asked<'_> {
    fn field(&self, name: &str) -> Option<&Self> {
        let Self::Struct(fields) = self else { return None };
        fields.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// The items that those in the response's field `name` answer: those in the field of the same name, or else in the only list.
    fn items(&self, name: &str) -> &[Self] {
        let Self::Struct(fields) = self else { return &[] };
        let only = || fields.iter().map(|(_, value)| value).find(|value| matches!(value, Self::Items(_)));
        match self.field(name).or_else(only) {
            Some(Self::Items(items)) => items,
            _ => &[],
        }
    }
}

impl<'de> Deserialize<'de> for Asked<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Any;

        impl<'de> Visitor<'de> for Any {
            type Value = Asked<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a field of a request")
            }

            fn visit_bool<E>(self, _: bool) -> Result<Asked<'de>, E> {
                Ok(Asked::Other)
            }

            fn visit_f64<E>(self, _: f64) -> Result<Asked<'de>, E> {
                Ok(Asked::Other)
            }

            fn visit_borrowed_bytes<E>(self, _: &'de [u8]) -> Result<Asked<'de>, E> {
                Ok(Asked::Other)
            }

            fn visit_i64<E>(self, number: i64) -> Result<Asked<'de>, E> {
                Ok(Asked::Number(number))
            }

            fn visit_u64<E>(self, number: u64) -> Result<Asked<'de>, E> {
                Ok(i64::try_from(number).map_or(Asked::Other, Asked::Number))
            }

            fn visit_u128<E>(self, id: u128) -> Result<Asked<'de>, E> {
                Ok(Asked::Id(Uuid::from_u128(id)))
            }

            fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Asked<'de>, E> {
                Ok(Asked::Text(text.into()))
            }

            fn visit_str<E>(self, text: &str) -> Result<Asked<'de>, E> {
                Ok(Asked::Text(text.to_owned().into()))
            }

            fn visit_none<E>(self) -> Result<Asked<'de>, E> {
                Ok(Asked::Null)
            }

            fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Asked<'de>, D::Error> {
                deserializer.deserialize_any(self)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Asked<'de>, A::Error> {
                let mut items = Vec::new();
                while let Some(item) = seq.next_element()? {
                    items.push(item);
                }
                Ok(Asked::Items(items))
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Asked<'de>, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Asked::Struct(fields))
            }
        }
        deserializer.deserialize_option(Any)
    }
}

impl Serialize for Asked<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_none(),
            Self::Number(number) => serializer.serialize_i64(*number),
            Self::Id(id) => id.serialize(serializer),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Items(_) | Self::Struct(_) | Self::Other => Err(ser::Error::custom("no response repeats this")),
        }
    }
}

/// The response, or an item in it.
struct Part<'a> {
    fields: &'static [Field],
    asked: &'a Asked<'a>,
    is_whole: bool,
    version: i16,
    refusal: Refusal<'a>,
}

impl Part<'_> {
    /// Whether the request's list has its answer in another field than this one. Metadata's brokers answer no topics.
    fn answers_elsewhere(&self, name: &str) -> bool {
        let is_asked = |name| matches!(self.asked.field(name), Some(Asked::Items(_)));
        !is_asked(name) && self.fields.iter().any(|field| is_asked(field.name))
    }
}

impl Serialize for Part<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_struct("", self.fields.len())?;
        // Fields that are left out get their defaults.
        for field in self.fields.iter().filter(|field| field.tag.is_none() && field.is_in(self.version)) {
            match (field.name, &field.kind) {
                ("errorCode", _) => out.serialize_field(field.name, &self.refusal.error_code)?,
                ("errorMessage", _) => out.serialize_field(field.name, self.refusal.message)?,
                (name, Kind::Array(Kind::Struct(fields))) if self.refusal.repeats && !self.answers_elsewhere(name) => {
                    let part = |asked| Part { fields, asked, is_whole: false, ..*self };
                    let parts: Vec<Part<'_>> = self.asked.items(name).iter().map(part).collect();
                    out.serialize_field(field.name, &parts)?;
                }
                (_, Kind::Array(_)) if field.is_nullable(self.version) => {
                    out.serialize_field(field.name, &Asked::Null)?;
                }
                (_, Kind::Array(_)) => {}
                // The request has a list of numbers where the response has a list of partitions.
                (_, Kind::Int32) if matches!(self.asked, Asked::Number(_)) && is_first_number(self.fields, field) => {
                    out.serialize_field(field.name, self.asked)?;
                }
                (name, _) if !self.is_whole => {
                    if let Some(value) = self.asked.field(name) {
                        out.serialize_field(field.name, value)?;
                    }
                }
                _ => {}
            }
        }
        out.end()
    }
}

fn is_first_number(fields: &[Field], field: &Field) -> bool {
    let first = fields.iter().find(|field| matches!(field.kind, Kind::Int32));
    first.is_some_and(|first| first.name == field.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    use kafka_protocol::messages::create_acls_request::AclCreation;
    use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
    use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    use kafka_protocol::messages::*;
    use kafka_protocol::protocol::{Decodable, Request, StrBytes};

    fn refused<R: Request>(request: &R, version: i16, repeats: bool) -> R::Response {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).unwrap();
        let (asked, answered) = (schema::request(R::KEY).unwrap(), schema::response(R::KEY).unwrap());
        let mut out = BytesMut::new();
        let refusal = Refusal { error_code: 31, message: "no", repeats };
        write(asked, answered, (version, &body), (version, &mut out), refusal).unwrap();
        let mut out: Bytes = out.freeze();
        let response = R::Response::decode(&mut out, version).unwrap();
        assert!(out.is_empty());
        response
    }

    fn topic(name: &'static str) -> TopicName {
        TopicName(StrBytes::from_static_str(name))
    }

    #[test]
    fn the_error_is_where_kafka_puts_it() {
        let answer = refused(&DescribeLogDirsRequest::default().with_topics(Some(Vec::new())), 4, false);
        assert_eq!((answer.error_code, answer.results.len()), (31, 0));
        assert_eq!(refused(&DescribeLogDirsRequest::default(), 1, false).results.len(), 0);
        assert_eq!(refused(&DescribeClientQuotasRequest::default(), 1, false).entries, None);
        let answer = refused(&CreateAclsRequest::default().with_creations(vec![AclCreation::default(); 2]), 3, true);
        assert_eq!(answer.results.iter().map(|result| result.error_code).collect::<Vec<_>>(), [31, 31]);
    }

    #[test]
    fn partitions_are_named_as_in_the_request() {
        let asked = TopicPartitions::default().with_topic(topic("a")).with_partitions(vec![0, 7]);
        for version in 0..=2 {
            let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![asked.clone()]));
            let answer = refused(&request, version, true);
            assert_eq!(answer.error_code, if version == 0 { 0 } else { 31 });
            let [result] = answer.replica_election_results.as_slice() else { panic!("{answer:?}") };
            let partitions: Vec<_> =
                result.partition_result.iter().map(|one| (one.partition_id, one.error_code)).collect();
            assert_eq!((result.topic.as_str(), partitions), ("a", vec![(0, 31), (7, 31)]));
        }
        let moved = ReassignableTopic::default().with_name(topic("b"));
        let moved = moved.with_partitions(vec![ReassignablePartition::default().with_partition_index(3)]);
        let answer = refused(&AlterPartitionReassignmentsRequest::default().with_topics(vec![moved]), 1, true);
        assert_eq!((answer.error_code, answer.allow_replication_factor_change), (31, true));
        assert_eq!(answer.responses[0].partitions[0].partition_index, 3);
        let marked = WritableTxnMarkerTopic::default().with_name(topic("c")).with_partition_indexes(vec![5]);
        let marker = WritableTxnMarker::default().with_producer_id(ProducerId(9)).with_topics(vec![marked]);
        let answer = refused(&WriteTxnMarkersRequest::default().with_markers(vec![marker]), 1, true);
        let marker = &answer.markers[0];
        let partition = &marker.topics[0].partitions[0];
        assert_eq!((marker.producer_id.0, partition.partition_index, partition.error_code), (9, 5, 31));
    }
}
