//! The table of APIs. ApiVersions, dispatch, metric labels and the documentation use it, so an API without a row does
//! not exist.

use bytes::BytesMut;
use kafka_protocol::messages::*;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use super::request::body::decode;
use super::request::context::{Outcome, RequestContext, Scope};
use super::request::needs::Needs::{ByHandler, Cluster, Nothing};
use super::request::needs::Told::{Each, Whole};
use super::request::needs::refuse;
use super::request::reply::{Refusals, reply};
use super::*;
use crate::protocol::messages::{DescribeShareGroupOffsetsRequest, UnregisterControllerRequest};
use crate::protocol::schema::{self, ApiKey};
use crate::protocol::share_state::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
};
use crate::protocol::streams::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupTopologyDescriptionUpdateRequest,
};
use crate::security::acl::Operation::{Alter, AlterConfigs, ClusterAction, Describe, DescribeConfigs};

/// Decodes the request, handles it and encodes the response. `body` starts after the request header.
pub type Handler = fn(Arc<Broker>, RequestContext, BytesMut) -> Pin<Box<dyn Future<Output = Outcome> + Send>>;

const BROKERS: &[Scope] = &[Scope::Broker];
const EVERYWHERE: &[Scope] = &[Scope::Broker, Scope::Controller];
/// Served everywhere, and passed on to the quorum's leader.
const LEADER: &[Scope] = &[Scope::Broker, Scope::Controller, Scope::Node];

/// One API with the versions that Ottla supports.
pub struct ApiRow {
    pub key: ApiKey,
    /// As `listeners` in the definitions of Kafka's messages. Kafka's controllers also serve Fetch, but for their own
    /// quorum, which is different here.
    pub served_on: &'static [Scope],
    pub min_version: i16,
    /// Kafka 4 has dropped the versions below this one.
    pub first_current: i16,
    pub max_version: i16,
    /// Whether the connection's next request may begin before this one is answered, after the first stage (see
    /// `context::Begun`).
    pub overlaps: bool,
    /// Whether the request must not begin any more once the connection is closed, because the client may have sent it again and gone on. All other requests still
    /// count, as in Kafka.
    pub needs_client: bool,
    pub handler: Handler,
}

/// The requests that do harm if they come late, for example after a pause of the process. Their client may have created
/// the topic again, revoked the right or begun its next transaction by then, through another connection.
const fn needs_client(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::WriteTxnMarkers
            | ApiKey::EndTxn
            | ApiKey::TxnOffsetCommit
            | ApiKey::DeleteTopics
            | ApiKey::DeleteRecords
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::AlterPartitionReassignments
            | ApiKey::UnregisterBroker
            | ApiKey::ElectLeaders
            | ApiKey::CreateAcls
            | ApiKey::DeleteAcls
            | ApiKey::AlterUserScramCredentials
            | ApiKey::DeleteGroups
            | ApiKey::OffsetDelete
            | ApiKey::AlterShareGroupOffsets
            | ApiKey::DeleteShareGroupOffsets
            | ApiKey::InitializeShareGroupState
            | ApiKey::DeleteShareGroupState
            // It carries the calls, with the changes of the console and the registry.
            | ApiKey::DescribeCluster
    )
}

/// [`ApiRow::needs_client`] of a request that is passed on to the quorum's leader.
pub fn needs_client_at_leader(api_key: i16) -> bool {
    find(api_key, Scope::Node).is_some_and(|row| row.needs_client)
}

/// After the versions, each row says what the API [`Needs`].
macro_rules! row {
    // A handler returns its response; `reply` does the rest. The last argument is one of [`Refusals`].
    ($key:ident, $served_on:ident, $min:literal ..= $max:literal, $needs:expr, $request:ty, $handler:path) => {
        row!($key, $served_on, $min..=$max, $needs, $request, $handler, InResponse)
    };
    ($key:ident, $served_on:ident, $min:literal ..= $max:literal, $needs:expr, $request:ty, $handler:path, $refusals:ident) => {
        row!($key, $served_on, $min..=$max, |broker, context, body| {
            let request = decode::<$request>(context, body)?;
            if let Some(refused) = refuse(&$needs, broker, context, &request) {
                return refused;
            }
            reply(broker, context, Refusals::$refusals, &$handler(broker, context, request).await)
        })
    };
    ($key:ident, $served_on:ident, $min:literal ..= $max:literal, |$broker:ident, $context:ident, $body:ident| $outcome:expr) => {
        ApiRow {
            key: ApiKey::$key,
            served_on: $served_on,
            min_version: $min,
            first_current: schema::first_current(ApiKey::$key),
            max_version: $max,
            overlaps: false,
            needs_client: needs_client(ApiKey::$key),
            handler: |broker, context, $body| {
                Box::pin(async move {
                    let ($broker, $context) = (&broker, &context);
                    $outcome
                })
            },
        }
    };
}

/// Like `row`, for requests that only the quorum's leader can answer. Other nodes pass them on to it, and it checks what the caller may do.
macro_rules! leaders_row {
    ($key:ident, $min:literal ..= $max:literal, $needs:expr, $request:ty, $handler:path) => {
        leaders_row!($key, $min..=$max, $needs, $request, $handler, InResponse)
    };
    ($key:ident, $min:literal ..= $max:literal, $needs:expr, $request:ty, $handler:path, $refusals:ident) => {
        row!($key, LEADER, $min..=$max, |broker, context, body| {
            let request = decode::<$request>(context, body)?;
            let response = match request::passed_on::by_leader(broker, context, &request).await {
                Some(response) => response,
                None => match refuse(&$needs, broker, context, &request) {
                    Some(refused) => return refused,
                    None => $handler(broker, context, request).await,
                },
            };
            reply(broker, context, Refusals::$refusals, &response)
        })
    };
}

/// For a handler that decodes its request and encodes its reply itself.
macro_rules! own_row {
    ($key:ident, $served_on:ident, $min:literal ..= $max:literal, $needs:ident, $handler:path) => {
        ApiRow {
            key: ApiKey::$key,
            served_on: $served_on,
            min_version: $min,
            first_current: schema::first_current(ApiKey::$key),
            max_version: $max,
            overlaps: false,
            needs_client: needs_client(ApiKey::$key),
            handler: |broker, context, body| Box::pin($handler(broker, context, body)),
        }
    };
}

/// Sorted by key.
pub static APIS: &[ApiRow] = &[
    ApiRow { overlaps: true, ..own_row!(Produce, BROKERS, 0..=13, ByHandler, records::produce::handle) },
    own_row!(Fetch, BROKERS, 0..=18, ByHandler, records::fetch::handle),
    own_row!(ListOffsets, BROKERS, 0..=11, ByHandler, records::list_offsets::handle_any_version),
    own_row!(Metadata, BROKERS, 0..=13, ByHandler, topics::metadata::handle),
    row!(OffsetCommit, BROKERS, 0..=10, ByHandler, OffsetCommitRequest, groups::offset_commit::handle, Reported),
    row!(OffsetFetch, BROKERS, 0..=10, ByHandler, OffsetFetchRequest, groups::offset_fetch::handle),
    row!(FindCoordinator, BROKERS, 0..=6, ByHandler, FindCoordinatorRequest, find_coordinator::handle, Reported),
    row!(JoinGroup, BROKERS, 0..=9, ByHandler, JoinGroupRequest, groups::join_group::handle, Reported),
    row!(Heartbeat, BROKERS, 0..=4, ByHandler, HeartbeatRequest, groups::heartbeat::handle, Reported),
    row!(LeaveGroup, BROKERS, 0..=5, ByHandler, LeaveGroupRequest, groups::leave_group::handle),
    row!(SyncGroup, BROKERS, 0..=5, ByHandler, SyncGroupRequest, groups::sync_group::handle, Reported),
    row!(DescribeGroups, BROKERS, 0..=6, ByHandler, DescribeGroupsRequest, groups::describe_groups::handle),
    row!(ListGroups, BROKERS, 0..=5, ByHandler, ListGroupsRequest, groups::list_groups::handle),
    own_row!(SaslHandshake, EVERYWHERE, 0..=1, Nothing, users::sasl::handshake),
    row!(ApiVersions, EVERYWHERE, 0..=5, Nothing, ApiVersionsRequest, api_versions::handle),
    leaders_row!(CreateTopics, 0..=7, ByHandler, CreateTopicsRequest, topics::create_topics::handle, Reported),
    leaders_row!(DeleteTopics, 0..=6, ByHandler, DeleteTopicsRequest, topics::delete_topics::handle),
    row!(DeleteRecords, BROKERS, 0..=2, ByHandler, DeleteRecordsRequest, records::delete_records::handle),
    row!(
        InitProducerId,
        BROKERS,
        0..=5,
        ByHandler,
        InitProducerIdRequest,
        transactions::init_producer_id::handle,
        Reported
    ),
    row!(
        OffsetForLeaderEpoch,
        BROKERS,
        0..=4,
        ByHandler,
        OffsetForLeaderEpochRequest,
        records::offset_for_leader_epoch::handle
    ),
    row!(
        AddPartitionsToTxn,
        BROKERS,
        0..=5,
        ByHandler,
        AddPartitionsToTxnRequest,
        transactions::add_partitions_to_txn::handle
    ),
    row!(AddOffsetsToTxn, BROKERS, 0..=4, ByHandler, AddOffsetsToTxnRequest, transactions::add_offsets_to_txn::handle),
    row!(EndTxn, BROKERS, 0..=5, ByHandler, EndTxnRequest, transactions::end_txn::handle),
    row!(
        WriteTxnMarkers,
        BROKERS,
        1..=2,
        Cluster(&[Alter, ClusterAction], Each),
        WriteTxnMarkersRequest,
        transactions::write_txn_markers::handle
    ),
    row!(
        TxnOffsetCommit,
        BROKERS,
        0..=6,
        ByHandler,
        TxnOffsetCommitRequest,
        transactions::txn_offset_commit::handle,
        Reported
    ),
    row!(DescribeAcls, EVERYWHERE, 0..=3, Cluster(&[Describe], Whole), DescribeAclsRequest, users::acls::describe),
    leaders_row!(CreateAcls, 0..=3, Cluster(&[Alter], Each), CreateAclsRequest, users::acls::create),
    leaders_row!(DeleteAcls, 0..=3, Cluster(&[Alter], Each), DeleteAclsRequest, users::acls::delete),
    row!(DescribeConfigs, EVERYWHERE, 0..=4, ByHandler, DescribeConfigsRequest, configs::describe_configs::handle),
    row!(AlterConfigs, LEADER, 0..=2, ByHandler, AlterConfigsRequest, configs::alter_configs::handle),
    row!(
        AlterReplicaLogDirs,
        BROKERS,
        0..=2,
        ByHandler,
        AlterReplicaLogDirsRequest,
        nodes::alter_replica_log_dirs::handle
    ),
    row!(
        DescribeLogDirs,
        BROKERS,
        0..=5,
        Cluster(&[Describe], Whole),
        DescribeLogDirsRequest,
        nodes::describe_log_dirs::handle
    ),
    own_row!(SaslAuthenticate, EVERYWHERE, 0..=2, Nothing, users::sasl::authenticate),
    leaders_row!(CreatePartitions, 0..=3, ByHandler, CreatePartitionsRequest, topics::create_partitions::handle),
    row!(
        CreateDelegationToken,
        LEADER,
        0..=3,
        ByHandler,
        CreateDelegationTokenRequest,
        users::delegation_tokens::create
    ),
    row!(RenewDelegationToken, LEADER, 0..=2, Nothing, RenewDelegationTokenRequest, users::delegation_tokens::renew),
    row!(ExpireDelegationToken, LEADER, 0..=2, Nothing, ExpireDelegationTokenRequest, users::delegation_tokens::expire),
    row!(
        DescribeDelegationToken,
        EVERYWHERE,
        0..=3,
        ByHandler,
        DescribeDelegationTokenRequest,
        users::delegation_tokens::describe
    ),
    row!(DeleteGroups, BROKERS, 0..=3, ByHandler, DeleteGroupsRequest, groups::delete_groups::handle),
    leaders_row!(ElectLeaders, 0..=2, Cluster(&[Alter], Each), ElectLeadersRequest, topics::elect_leaders::handle),
    row!(
        IncrementalAlterConfigs,
        LEADER,
        0..=1,
        ByHandler,
        IncrementalAlterConfigsRequest,
        configs::incremental_alter_configs::handle
    ),
    leaders_row!(
        AlterPartitionReassignments,
        0..=1,
        Cluster(&[Alter], Each),
        AlterPartitionReassignmentsRequest,
        topics::alter_partition_reassignments::handle
    ),
    row!(
        ListPartitionReassignments,
        EVERYWHERE,
        0..=0,
        Cluster(&[Describe], Each),
        ListPartitionReassignmentsRequest,
        topics::list_partition_reassignments::handle
    ),
    row!(OffsetDelete, BROKERS, 0..=0, ByHandler, OffsetDeleteRequest, groups::offset_delete::handle),
    row!(
        DescribeClientQuotas,
        BROKERS,
        0..=1,
        Cluster(&[DescribeConfigs], Whole),
        DescribeClientQuotasRequest,
        configs::describe_client_quotas::handle
    ),
    leaders_row!(
        AlterClientQuotas,
        0..=1,
        Cluster(&[AlterConfigs], Each),
        AlterClientQuotasRequest,
        configs::alter_client_quotas::handle
    ),
    row!(
        DescribeUserScramCredentials,
        BROKERS,
        0..=0,
        Cluster(&[Describe], Each),
        DescribeUserScramCredentialsRequest,
        users::describe_user_scram_credentials::handle
    ),
    leaders_row!(
        AlterUserScramCredentials,
        0..=0,
        ByHandler,
        AlterUserScramCredentialsRequest,
        users::alter_user_scram_credentials::handle
    ),
    leaders_row!(
        DescribeQuorum,
        0..=2,
        Cluster(&[Describe], Whole),
        DescribeQuorumRequest,
        nodes::describe_quorum::handle
    ),
    leaders_row!(
        UpdateFeatures,
        0..=2,
        Cluster(&[Alter], Whole),
        UpdateFeaturesRequest,
        nodes::update_features::handle
    ),
    // Only the questions of `ottla bucket` are passed on.
    row!(DescribeCluster, LEADER, 0..=2, ByHandler, DescribeClusterRequest, nodes::describe_cluster::handle),
    row!(DescribeProducers, BROKERS, 0..=0, ByHandler, DescribeProducersRequest, records::describe_producers::handle),
    leaders_row!(UnregisterBroker, 0..=0, Cluster(&[Alter], Whole), UnregisterBrokerRequest, nodes::unregister::broker),
    row!(
        DescribeTransactions,
        BROKERS,
        0..=0,
        ByHandler,
        DescribeTransactionsRequest,
        transactions::describe_transactions::handle
    ),
    row!(ListTransactions, BROKERS, 0..=2, ByHandler, ListTransactionsRequest, transactions::list_transactions::handle),
    row!(
        ListConfigResources,
        BROKERS,
        0..=1,
        Cluster(&[DescribeConfigs], Whole),
        ListConfigResourcesRequest,
        configs::list_config_resources::handle
    ),
    row!(
        ConsumerGroupHeartbeat,
        BROKERS,
        0..=1,
        ByHandler,
        ConsumerGroupHeartbeatRequest,
        groups::consumer_group_heartbeat::handle,
        Reported
    ),
    row!(
        ConsumerGroupDescribe,
        BROKERS,
        0..=1,
        ByHandler,
        ConsumerGroupDescribeRequest,
        groups::consumer_group_describe::handle
    ),
    row!(
        GetTelemetrySubscriptions,
        BROKERS,
        0..=0,
        Nothing,
        GetTelemetrySubscriptionsRequest,
        telemetry::get_telemetry_subscriptions::handle,
        Reported
    ),
    row!(PushTelemetry, BROKERS, 0..=0, Nothing, PushTelemetryRequest, telemetry::push_telemetry::handle, Reported),
    row!(
        DescribeTopicPartitions,
        BROKERS,
        0..=0,
        ByHandler,
        DescribeTopicPartitionsRequest,
        topics::describe_topic_partitions::handle
    ),
    leaders_row!(AddRaftVoter, 0..=1, Cluster(&[Alter], Whole), AddRaftVoterRequest, nodes::raft_voters::add),
    leaders_row!(RemoveRaftVoter, 0..=0, Cluster(&[Alter], Whole), RemoveRaftVoterRequest, nodes::raft_voters::remove),
    row!(
        ShareGroupHeartbeat,
        BROKERS,
        1..=1,
        ByHandler,
        ShareGroupHeartbeatRequest,
        share_groups::share_group_heartbeat::handle,
        Reported
    ),
    row!(
        ShareGroupDescribe,
        BROKERS,
        1..=1,
        ByHandler,
        ShareGroupDescribeRequest,
        share_groups::share_group_describe::handle
    ),
    own_row!(ShareFetch, BROKERS, 1..=2, ByHandler, share_groups::share_fetch::handle),
    row!(
        ShareAcknowledge,
        BROKERS,
        1..=2,
        ByHandler,
        ShareAcknowledgeRequest,
        share_groups::share_acknowledge::handle,
        Reported
    ),
    row!(
        InitializeShareGroupState,
        BROKERS,
        0..=0,
        Cluster(&[ClusterAction], Each),
        InitializeShareGroupStateRequest,
        share_groups::share_group_state::handle,
        Reported
    ),
    row!(
        ReadShareGroupState,
        BROKERS,
        0..=0,
        Cluster(&[ClusterAction], Each),
        ReadShareGroupStateRequest,
        share_groups::share_group_state::handle,
        Reported
    ),
    row!(
        WriteShareGroupState,
        BROKERS,
        0..=1,
        Cluster(&[ClusterAction], Each),
        WriteShareGroupStateRequest,
        share_groups::share_group_state::handle,
        Reported
    ),
    row!(
        DeleteShareGroupState,
        BROKERS,
        0..=0,
        Cluster(&[ClusterAction], Each),
        DeleteShareGroupStateRequest,
        share_groups::share_group_state::handle,
        Reported
    ),
    row!(
        ReadShareGroupStateSummary,
        BROKERS,
        0..=1,
        Cluster(&[ClusterAction], Each),
        ReadShareGroupStateSummaryRequest,
        share_groups::share_group_state::handle,
        Reported
    ),
    row!(
        StreamsGroupHeartbeat,
        BROKERS,
        0..=1,
        ByHandler,
        StreamsGroupHeartbeatRequest,
        groups::streams_group_heartbeat::handle,
        Reported
    ),
    row!(
        StreamsGroupDescribe,
        BROKERS,
        0..=1,
        ByHandler,
        StreamsGroupDescribeRequest,
        groups::streams_group_describe::handle
    ),
    row!(
        DescribeShareGroupOffsets,
        BROKERS,
        0..=1,
        ByHandler,
        DescribeShareGroupOffsetsRequest,
        share_groups::share_group_offsets::describe,
        Reported
    ),
    row!(
        AlterShareGroupOffsets,
        BROKERS,
        0..=0,
        ByHandler,
        AlterShareGroupOffsetsRequest,
        share_groups::share_group_offsets::alter
    ),
    row!(
        DeleteShareGroupOffsets,
        BROKERS,
        0..=0,
        ByHandler,
        DeleteShareGroupOffsetsRequest,
        share_groups::share_group_offsets::delete
    ),
    row!(
        StreamsGroupTopologyDescriptionUpdate,
        BROKERS,
        0..=0,
        ByHandler,
        StreamsGroupTopologyDescriptionUpdateRequest,
        groups::streams_group_heartbeat::update_description,
        Reported
    ),
    leaders_row!(
        UnregisterController,
        0..=0,
        Cluster(&[Alter], Whole),
        UnregisterControllerRequest,
        nodes::unregister::controller
    ),
];

pub fn served(scope: Scope) -> impl Iterator<Item = &'static ApiRow> {
    APIS.iter().filter(move |row| row.served_on.contains(&scope))
}

/// The row of an API key, if the listener serves it.
pub fn find(api_key: i16, scope: Scope) -> Option<&'static ApiRow> {
    served(scope).find(|row| row.key as i16 == api_key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::Path;

    #[test]
    fn every_api_has_all_stable_versions_of_kafka() {
        for row in APIS {
            let request = schema::request(row.key as i16).unwrap();
            assert_eq!((row.min_version, row.max_version), (request.first, request.stable), "{:?}", row.key);
        }
    }

    #[test]
    fn handlers_that_decide_by_themselves_ask_what_the_caller_may_do() {
        let text = include_str!("table.rs");
        let rows = &text[text.find("pub static APIS").unwrap()..text.find("pub fn served").unwrap()];
        let rows: Vec<&str> = rows.split("row!(").skip(1).collect();
        assert_eq!(rows.len(), APIS.len());
        let mut files: BTreeMap<&str, usize> = BTreeMap::new();
        for row in rows.into_iter().filter(|row| row.contains("ByHandler")) {
            let handler = row.split([',', ')']).find_map(|word| word.trim().rsplit_once("::")).unwrap();
            *files.entry(handler.0).or_default() += 1;
        }
        assert!(files.len() > 30);
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("api");
        for (file, handlers) in files {
            let source = fs::read_to_string(folder.join(file.replace("::", "/")).with_extension("rs")).unwrap();
            let asks = source.matches("Access::of(").count() + source.matches("Access::to_read(").count();
            assert!(asks >= handlers, "{file}.rs lets everybody do everything");
        }
    }

    #[test]
    fn the_documents_have_the_table_of_apis() {
        let page =
            fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/compatibility.md")).unwrap();
        let rows = APIS.iter().map(|row| {
            let versions = match (row.min_version, row.max_version) {
                (lowest, highest) if lowest == highest => lowest.to_string(),
                (lowest, highest) => format!("{lowest}-{highest}"),
            };
            format!("| {} | {:?} | {versions} |\n", row.key as i16, row.key)
        });
        let table = format!("| key | API | versions |\n|---|---|---|\n{}", rows.collect::<String>());
        let found =
            page.split_once("<!-- apis: begin -->\n").and_then(|(_, rest)| rest.split_once("<!-- apis: end -->"));
        assert!(
            found.is_some_and(|(found, _)| found == table),
            "put this between the markers of apis in docs/compatibility.md:\n{table}"
        );
    }
}
