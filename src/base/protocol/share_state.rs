//! Requests to share coordinators (KIP-932), which brokers send to each other. All have the same shape: a group, its topics, and a part for each partition.
//! `created_ms` is a tagged field of Ottla's own. It is 0 if the sender does not know it.

use anyhow::Context;
use bytes::BytesMut;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::messages::api;
use super::schema::{self, ApiKey};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OfTopic<P> {
    pub topic_id: Uuid,
    pub partitions: Vec<P>,
}

/// A request to a share coordinator.
pub trait StateRequest: Request<Response: StateResponse> + Send + Sync {
    type Part: StatePart;

    fn new(group_id: &str, parts: impl Iterator<Item = (Uuid, Self::Part)>) -> Self;
    fn into_parts(self) -> (String, Vec<OfTopic<Self::Part>>);
}

pub trait StateResponse: Send {
    type Part: StateResult;

    fn new(parts: impl Iterator<Item = (Uuid, Self::Part)>) -> Self;
    fn results(&self) -> &[OfTopic<Self::Part>];
}

pub trait StatePart: Clone + Send + Sync + 'static {
    fn partition(&self) -> i32;
}

/// The answer for one partition.
pub trait StateResult: StatePart {
    fn error(partition: i32, error_code: i16) -> Self;
    fn error_code(&self) -> i16;
}

macro_rules! state_api {
    ($key:ident: $request:ident of $asked:ident, $response:ident of $answered:ident) => {
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase")]
        pub struct $request {
            pub group_id: String,
            pub topics: Vec<OfTopic<$asked>>,
        }

        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase")]
        pub struct $response {
            pub results: Vec<OfTopic<$answered>>,
        }

        api!($key, $request, $response);

        impl StateRequest for $request {
            type Part = $asked;

            fn new(group_id: &str, parts: impl Iterator<Item = (Uuid, $asked)>) -> Self {
                Self { group_id: group_id.to_owned(), topics: by_topic(parts) }
            }

            fn into_parts(self) -> (String, Vec<OfTopic<$asked>>) {
                (self.group_id, self.topics)
            }
        }

        impl StateResponse for $response {
            type Part = $answered;

            fn new(parts: impl Iterator<Item = (Uuid, $answered)>) -> Self {
                Self { results: by_topic(parts) }
            }

            fn results(&self) -> &[OfTopic<$answered>] {
                &self.results
            }
        }
    };
}

macro_rules! parts {
    ($($(#[$about:meta])* $name:ident { $($field:ident: $type:ty,)* })*) => {
        $($(#[$about])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase")]
        pub struct $name {
            pub partition: i32,
            $(pub $field: $type,)*
        }

        impl StatePart for $name {
            fn partition(&self) -> i32 {
                self.partition
            }
        })*
    };
}

macro_rules! results {
    ($($name:ident)*) => {
        $(impl StateResult for $name {
            fn error(partition: i32, error_code: i16) -> Self {
                Self { partition, error_code, ..Self::default() }
            }

            fn error_code(&self) -> i16 {
                self.error_code
            }
        })*
    };
}

/// Adjacent parts of the same topic come together.
fn by_topic<P>(parts: impl Iterator<Item = (Uuid, P)>) -> Vec<OfTopic<P>> {
    let mut topics: Vec<OfTopic<P>> = Vec::new();
    for (topic_id, part) in parts {
        match topics.last_mut() {
            Some(last) if last.topic_id == topic_id => last.partitions.push(part),
            _ => topics.push(OfTopic { topic_id, partitions: vec![part] }),
        }
    }
    topics
}

parts! {
    InitializePart { state_epoch: i32, start_offset: i64, created_ms: i64, }
    ReadPart { leader_epoch: i32, }
    WritePart {
        state_epoch: i32, leader_epoch: i32, start_offset: i64, delivery_complete_count: i32, state_batches: Vec<WireBatch>, created_ms: i64,
    }
    DeletePart {}
    SummaryPart { leader_epoch: i32, }
    Outcome { error_code: i16, error_message: Option<String>, }
    ReadResult {
        error_code: i16, error_message: Option<String>, state_epoch: i32, start_offset: i64, state_batches: Vec<WireBatch>, created_ms: i64,
    }
    SummaryResult {
        error_code: i16, error_message: Option<String>, state_epoch: i32, leader_epoch: i32, start_offset: i64, delivery_complete_count: i32,
    }
}

results! { Outcome ReadResult SummaryResult }

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WireBatch {
    pub first_offset: i64,
    pub last_offset: i64,
    pub delivery_state: i8,
    pub delivery_count: i16,
}

state_api!(InitializeShareGroupState: InitializeShareGroupStateRequest of InitializePart, InitializeShareGroupStateResponse of Outcome);
state_api!(ReadShareGroupState: ReadShareGroupStateRequest of ReadPart, ReadShareGroupStateResponse of ReadResult);
state_api!(WriteShareGroupState: WriteShareGroupStateRequest of WritePart, WriteShareGroupStateResponse of Outcome);
state_api!(DeleteShareGroupState: DeleteShareGroupStateRequest of DeletePart, DeleteShareGroupStateResponse of Outcome);
state_api!(ReadShareGroupStateSummary: ReadShareGroupStateSummaryRequest of SummaryPart, ReadShareGroupStateSummaryResponse of SummaryResult);
