//! Internals that `benches/hot_paths` and `tests/integration` need. Nothing else may use them, because they change with every version.
//!
//! All other modules are private, so that the compiler finds unused code.

pub mod api {
    pub use crate::api::dispatch::Dispatcher;
    pub use crate::api::request::context::{Connection, Dispatch, Reply};
    pub use crate::api::request::error_tally::ErrorTally;
    pub use crate::api::request::fetch_session::{
        Answered, FetchContext, FetchPartition, FetchSessions, INITIAL_EPOCH, SessionRequest,
    };
    pub use crate::api::table::APIS;
}

pub mod log {
    pub use crate::log::append::BatchInfo;
    pub use crate::log::partition_log::AppendRequest;
    pub use crate::log::producers::AppendOrigin;
    pub use crate::log::unstable::Unstable;
    pub use crate::log::{LogListener, PartitionLog};
}

pub mod net {
    pub use crate::net::hot_path::{Cutter, Sender};
}

pub mod protocol {
    pub use crate::protocol::batch_builder::BatchBuilder;
    pub use crate::protocol::batch_validation::{BatchRules, produced_batch, validate};
    pub use crate::protocol::codec::{decode, encode_reply};
    pub use crate::protocol::compression::Compression;
    pub use crate::protocol::fetch_response::{FetchReply, PartitionReply, TopicReply, encode as encode_fetch};
    pub use crate::protocol::header::parse_request;
    pub use crate::protocol::newer::convert as convert_body;
    pub use crate::protocol::older::convert as convert_old_body;
    pub use crate::protocol::produce_request::decode as decode_produce;
    pub use crate::protocol::record_batch::{BatchHeader, BatchMut, BatchView, TimestampType, stamp};
    pub use crate::protocol::schema::{request as request_schema, write as write_message};
}

pub mod replica {
    pub use crate::replica::rows::{STRAY_SINCE, row};
}

pub mod security {
    pub use crate::security::acl::{Acl, Operation, PatternType, Permission, ResourceType};
    pub use crate::security::acls::Acls;
    pub use crate::security::authorizer::{Asked, Authorizer};
    pub use crate::security::principal::Principal;
}

pub mod store {
    pub use crate::store::disk::{DiskStore, StoreOptions};
    pub use crate::store::hot_path::group_bytes;
    pub use crate::store::{
        Append, BoxFuture, Done, Durability, Health, LocalId, LogStore, PartitionRow, ReadRequest, Replacement,
        Retention, Run, RunInfo, Select, StateKind, StoreAdmin, StoreError, StoreStatus, Write,
    };
}

pub mod types {
    pub use crate::types::TopicIdPartition;
    pub use crate::types::budget::Budget;
    pub use crate::types::piece::Piece;
}
