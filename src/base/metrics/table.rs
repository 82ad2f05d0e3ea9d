//! All metrics: names, kind, help and labels. A name that is not here cannot be registered.
//!
//! Kafka's metrics have the names that dashboards use:
//! - those of Strimzi's JMX exporter rules (`..._total` for counters),
//! - those behind Grafana's dashboard 721, the Kafka mixin and Confluent's stacks (`...persec`),
//! - those of Strimzi's metrics reporter, where its dashboards ask for others (`...persec_total`).
//!
//! Topics and groups have kafka_exporter's names. Names that begin with `ottla_` are Ottla's own.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Only rises.
    Counter,
    /// Rises and falls.
    Gauge,
    /// Shown as a summary: count and sum since the start, quantiles of the last five minutes.
    Histogram,
    /// Seconds, shown as Prometheus's histogram. Unlike quantiles, the buckets of several nodes can be added up.
    Buckets,
}

#[derive(PartialEq, Eq, Debug)]
pub struct Metric {
    pub name: &'static str,
    /// Other names for the same series.
    pub also: &'static [&'static str],
    pub kind: Kind,
    pub help: &'static str,
    /// The labels that a series may have. It may leave labels out: the broker's total has no topic, as in Kafka.
    pub labels: &'static [&'static str],
    /// The maximum number of series. [`SERIES_LEFT_OUT`] counts the rest.
    pub max_series: usize,
}

impl Metric {
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.also.iter().copied())
    }
}

/// For metrics with a label for each topic, group or broker.
const NAMES: usize = 10_000;
/// For metrics with a series per partition. `ottla.metrics.partition.series` turns them off.
const PARTITIONS: usize = 50_000;
/// For labels with values from the program: an API, an error, a listener.
const CLOSED: usize = 2_000;
/// For the client's software. Clients can send any name.
const SOFTWARE: usize = 200;

/// The names of metrics that clients push begin like this, and no others do.
pub const PUSHED_PREFIXES: [&str; 2] = ["org_apache_kafka_", "client_"];

macro_rules! metrics {
    ($($constant:ident, $name:literal $(| $also:literal)*, $kind:ident, [$($label:literal),*], $max:expr, $help:literal;)*) => {
        $(pub static $constant: Metric = Metric {
            name: $name, also: &[$($also),*], kind: Kind::$kind, help: $help, labels: &[$($label),*], max_series: $max,
        };)*

        #[cfg(test)]
        pub static ALL: &[&Metric] = &[$(&$constant),*];
    };
}

/// Counters that also have a metric for their rate. The end of the raft log is a gauge, but it only rises.
pub static RATES: &[(&Metric, &Metric)] = &[
    (&CONNECTION_CREATIONS, &CONNECTION_CREATION_RATE),
    (&CONNECTION_CLOSES, &CONNECTION_CLOSE_RATE),
    (&RAFT_LOG_END_OFFSET, &RAFT_APPEND_RATE),
    (&OFFSET_COMMITS, &OFFSET_COMMIT_RATE),
    (&OFFSETS_EXPIRED, &OFFSET_EXPIRATION_RATE),
    (&OFFSETS_DELETED, &OFFSET_DELETION_RATE),
    (&COMPLETED_REBALANCES, &COMPLETED_REBALANCE_RATE),
    (&SHARE_STATE_WRITES, &SHARE_STATE_WRITE_RATE),
];

metrics! {
    MESSAGES_IN, "kafka_server_brokertopicmetrics_messagesin_total" | "kafka_server_brokertopicmetrics_messagesinpersec"
        | "kafka_server_brokertopicmetrics_messagesinpersec_total", Counter, ["topic"], NAMES,
        "Records appended.";
    BYTES_IN, "kafka_server_brokertopicmetrics_bytesin_total" | "kafka_server_brokertopicmetrics_bytesinpersec"
        | "kafka_server_brokertopicmetrics_bytesinpersec_total", Counter, ["topic"], NAMES,
        "Bytes of record batches appended for producers.";
    BYTES_OUT, "kafka_server_brokertopicmetrics_bytesout_total" | "kafka_server_brokertopicmetrics_bytesoutpersec"
        | "kafka_server_brokertopicmetrics_bytesoutpersec_total", Counter, ["topic"], NAMES,
        "Bytes of record batches sent to consumers.";
    REPLICATION_BYTES_IN, "kafka_server_brokertopicmetrics_replicationbytesin_total"
        | "kafka_server_brokertopicmetrics_replicationbytesinpersec"
        | "kafka_server_brokertopicmetrics_replicationbytesinpersec_total", Counter, [], 1,
        "Bytes of record batches copied from other brokers.";
    REPLICATION_BYTES_OUT, "kafka_server_brokertopicmetrics_replicationbytesout_total"
        | "kafka_server_brokertopicmetrics_replicationbytesoutpersec"
        | "kafka_server_brokertopicmetrics_replicationbytesoutpersec_total", Counter, [], 1,
        "Bytes of record batches sent to other brokers that copy them.";
    BYTES_REJECTED, "kafka_server_brokertopicmetrics_bytesrejected_total"
        | "kafka_server_brokertopicmetrics_bytesrejectedpersec", Counter, ["topic"], NAMES,
        "Bytes of record batches refused.";
    TOTAL_PRODUCE_REQUESTS, "kafka_server_brokertopicmetrics_totalproducerequests_total"
        | "kafka_server_brokertopicmetrics_totalproducerequestspersec"
        | "kafka_server_brokertopicmetrics_totalproducerequestspersec_total", Counter, ["topic"], NAMES,
        "Produce requests, counted once for each partition.";
    TOTAL_FETCH_REQUESTS, "kafka_server_brokertopicmetrics_totalfetchrequests_total"
        | "kafka_server_brokertopicmetrics_totalfetchrequestspersec"
        | "kafka_server_brokertopicmetrics_totalfetchrequestspersec_total", Counter, ["topic"], NAMES,
        "Fetch requests, counted once for each partition.";
    FAILED_PRODUCE_REQUESTS, "kafka_server_brokertopicmetrics_failedproducerequests_total"
        | "kafka_server_brokertopicmetrics_failedproducerequestspersec"
        | "kafka_server_brokertopicmetrics_failedproducerequestspersec_total", Counter, ["topic"], NAMES,
        "Partitions whose produce failed.";
    FAILED_FETCH_REQUESTS, "kafka_server_brokertopicmetrics_failedfetchrequests_total"
        | "kafka_server_brokertopicmetrics_failedfetchrequestspersec"
        | "kafka_server_brokertopicmetrics_failedfetchrequestspersec_total", Counter, ["topic"], NAMES,
        "Partitions whose fetch failed.";
    PRODUCE_CONVERSIONS, "kafka_server_brokertopicmetrics_producemessageconversions_total"
        | "kafka_server_brokertopicmetrics_producemessageconversionspersec", Counter, ["topic"], NAMES,
        "Produced records converted from message format 0 or 1.";
    FETCH_CONVERSIONS, "kafka_server_brokertopicmetrics_fetchmessageconversions_total"
        | "kafka_server_brokertopicmetrics_fetchmessageconversionspersec", Counter, ["topic"], NAMES,
        "Fetched records converted to message format 0 or 1.";
    REMOTE_COPY_BYTES, "kafka_server_brokertopicmetrics_remotecopybytes_total"
        | "kafka_server_brokertopicmetrics_remotecopybytespersec", Counter, ["topic"], NAMES,
        "Bytes of segments written to the bucket. Only a node with a bucket shows this and the next ones.";
    REMOTE_COPY_REQUESTS, "kafka_server_brokertopicmetrics_remotecopyrequests_total"
        | "kafka_server_brokertopicmetrics_remotecopyrequestspersec", Counter, ["topic"], NAMES,
        "Attempts to write a segment to the bucket.";
    REMOTE_COPY_ERRORS, "kafka_server_brokertopicmetrics_remotecopyerrors_total"
        | "kafka_server_brokertopicmetrics_remotecopyerrorspersec", Counter, ["topic"], NAMES,
        "Failed attempts to write a segment to the bucket.";
    REMOTE_FETCH_BYTES, "kafka_server_brokertopicmetrics_remotefetchbytes_total"
        | "kafka_server_brokertopicmetrics_remotefetchbytespersec", Counter, ["topic"], NAMES,
        "Bytes of segments read from the bucket.";
    REMOTE_FETCH_REQUESTS, "kafka_server_brokertopicmetrics_remotefetchrequests_total"
        | "kafka_server_brokertopicmetrics_remotefetchrequestspersec", Counter, ["topic"], NAMES,
        "Attempts to read a part of a segment from the bucket.";
    REMOTE_FETCH_ERRORS, "kafka_server_brokertopicmetrics_remotefetcherrors_total"
        | "kafka_server_brokertopicmetrics_remotefetcherrorspersec", Counter, ["topic"], NAMES,
        "Failed attempts to read a part of a segment from the bucket.";
    REMOTE_DELETE_REQUESTS, "kafka_server_brokertopicmetrics_remotedeleterequests_total"
        | "kafka_server_brokertopicmetrics_remotedeleterequestspersec", Counter, ["topic"], NAMES,
        "Attempts to delete a segment in the bucket. The quorum's leader deletes.";
    REMOTE_DELETE_ERRORS, "kafka_server_brokertopicmetrics_remotedeleteerrors_total"
        | "kafka_server_brokertopicmetrics_remotedeleteerrorspersec", Counter, ["topic"], NAMES,
        "Failed attempts to delete a segment in the bucket.";
    REMOTE_COPY_LAG_BYTES, "kafka_server_brokertopicmetrics_remotecopylagbytes", Gauge, ["topic"], NAMES,
        "Bytes of partitions led here that are not in the bucket yet.";
    REMOTE_COPY_LAG_SEGMENTS, "kafka_server_brokertopicmetrics_remotecopylagsegments", Gauge, ["topic"], NAMES,
        "Full segments of partitions led here that are not in the bucket yet.";
    REMOTE_DELETE_LAG_BYTES, "kafka_server_brokertopicmetrics_remotedeletelagbytes", Gauge, ["topic"], NAMES,
        "Bytes of segments that were found to be unneeded, and are not deleted yet.";
    REMOTE_DELETE_LAG_SEGMENTS, "kafka_server_brokertopicmetrics_remotedeletelagsegments", Gauge, ["topic"], NAMES,
        "Segments that were found to be unneeded, and are not deleted yet.";
    REMOTE_LOG_SIZE_BYTES, "kafka_server_brokertopicmetrics_remotelogsizebytes", Gauge, ["topic"], NAMES,
        "Bytes that partitions led here have in the bucket.";
    REQUESTS, "kafka_network_requestmetrics_requests_total" | "kafka_network_requestmetrics_requestspersec", Counter, ["request", "version"], CLOSED,
        "Requests answered. A fetch counts as Fetch and as FetchConsumer or FetchFollower, here and below.";
    DEPRECATED_REQUESTS, "kafka_network_requestmetrics_deprecatedrequests_total"
        | "kafka_network_requestmetrics_deprecatedrequestspersec", Counter, ["request", "version", "clientid"], NAMES,
        "Requests in versions that Kafka 4 has dropped, by client id.";
    ERRORS, "kafka_network_requestmetrics_errors_total" | "kafka_network_requestmetrics_errorspersec", Counter, ["request", "error"], CLOSED,
        "Error codes in answers; NONE among them.";
    REQUEST_DURATION, "ottla_request_duration_seconds", Buckets, ["request"], CLOSED,
        "Seconds from a whole request to the last byte of its answer.";
    TOTAL_TIME_MS, "kafka_network_requestmetrics_totaltimems", Histogram, ["request"], CLOSED,
        "Milliseconds from a whole request to the last byte of its answer.";
    REQUEST_QUEUE_TIME_MS, "kafka_network_requestmetrics_requestqueuetimems", Histogram, ["request"], CLOSED,
        "Milliseconds from the last byte of a request until it starts. Ottla has no queue there.";
    LOCAL_TIME_MS, "kafka_network_requestmetrics_localtimems", Histogram, ["request"], CLOSED,
        "Milliseconds that a request works before it waits for the first time.";
    REMOTE_TIME_MS, "kafka_network_requestmetrics_remotetimems", Histogram, ["request"], CLOSED,
        "Milliseconds that a request then waited: for a sync, for replicas, for data, for a group.";
    RESPONSE_QUEUE_TIME_MS, "kafka_network_requestmetrics_responsequeuetimems", Histogram, ["request"], CLOSED,
        "Milliseconds that an answer waited for earlier answers of its connection.";
    RESPONSE_SEND_TIME_MS, "kafka_network_requestmetrics_responsesendtimems", Histogram, ["request"], CLOSED,
        "Milliseconds from then until the last byte of the answer was written.";
    REQUEST_BYTES, "kafka_network_requestmetrics_requestbytes", Histogram, ["request"], CLOSED,
        "Bytes of a request without its header.";
    REQUEST_QUEUE_SIZE, "kafka_network_requestchannel_requestqueuesize", Gauge, [], 1,
        "Requests that wait for request memory (queued.max.request.bytes).";
    RESPONSE_QUEUE_SIZE, "kafka_network_requestchannel_responsequeuesize", Gauge, [], 1,
        "Answers whose last byte is not written yet.";
    NETWORK_IDLE, "kafka_network_socketserver_networkprocessoravgidle_percent"
        | "kafka_network_socketserver_networkprocessoravgidlepercent", Gauge, [], 1,
        "Share of the last minute in which Ottla's threads were idle, from 0 to 1. The same threads serve connections and requests.";
    HANDLER_IDLE, "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent"
        | "kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent_oneminuterate", Gauge, [], 1,
        "Share of the last minute in which Ottla's threads were idle, from 0 to 1. The same threads serve connections and requests.";
    HANDLER_IDLE_NANOS, "kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent_total", Counter, [], 1,
        "Nanoseconds in which Ottla's threads were idle, as the mean of all threads.";
    ACCEPTOR_BLOCKED, "kafka_network_acceptor_acceptorblocked_total" | "kafka_network_acceptor_acceptorblockedpercent", Counter, ["listener"], CLOSED,
        "Nanoseconds in which the listener accepted no connection, because of max.connections.";
    CONNECTION_COUNT, "kafka_server_socket_server_metrics_connection_count"
        | "kafka_server_socketservermetrics_connection_count", Gauge, ["listener"], CLOSED,
        "Open connections.";
    CONNECTION_CREATIONS, "kafka_server_socket_server_metrics_connection_creation_total"
        | "kafka_server_socketservermetrics_connection_creation_total", Counter, ["listener"], CLOSED,
        "Connections accepted.";
    CONNECTION_CREATION_RATE, "kafka_server_socket_server_metrics_connection_creation_rate"
        | "kafka_server_socketservermetrics_connection_creation_rate", Gauge, ["listener"], CLOSED,
        "Connections accepted per second.";
    CONNECTION_CLOSES, "kafka_server_socket_server_metrics_connection_close_total"
        | "kafka_server_socketservermetrics_connection_close_total", Counter, ["listener"], CLOSED,
        "Connections ended.";
    CONNECTION_CLOSE_RATE, "kafka_server_socket_server_metrics_connection_close_rate"
        | "kafka_server_socketservermetrics_connection_close_rate", Gauge, ["listener"], CLOSED,
        "Connections ended per second.";
    INCOMING_BYTES, "kafka_server_socket_server_metrics_incoming_byte_total"
        | "kafka_server_socketservermetrics_incoming_byte_total", Counter, ["listener"], CLOSED,
        "Bytes read from connections.";
    OUTGOING_BYTES, "kafka_server_socket_server_metrics_outgoing_byte_total"
        | "kafka_server_socketservermetrics_outgoing_byte_total", Counter, ["listener"], CLOSED,
        "Bytes written to connections.";
    CLIENT_CONNECTIONS, "kafka_server_socketservermetrics_connections"
        , Gauge, ["client_software_name", "client_software_version", "listener"], SOFTWARE,
        "Open connections by the client's library, which the client names in ApiVersions.";
    QUOTA_BYTE_RATE, "kafka_server_quota_byte_rate", Gauge, ["resource", "user", "clientid"], NAMES,
        "Bytes per second of clients that share a quota. Client ids of more than 100 bytes are left out, here and below.";
    QUOTA_REQUEST_TIME, "kafka_server_quota_request_time", Gauge, ["resource", "user", "clientid"], NAMES,
        "Time that the requests of such clients take, in percent of one thread's time.";
    QUOTA_THROTTLE_TIME, "kafka_server_quota_throttle_time", Gauge, ["resource", "user", "clientid"], NAMES,
        "Milliseconds that such a client was last told to wait; 0 when none was lately.";
    PRODUCE_QUOTA_BYTE_RATE, "kafka_server_produce_byte_rate", Gauge, ["user", "client_id"], NAMES,
        "kafka_server_quota_byte_rate of the resource Produce, as Confluent's dashboards name it.";
    PRODUCE_QUOTA_THROTTLE_TIME, "kafka_server_produce_throttle_time", Gauge, ["user", "client_id"], NAMES,
        "kafka_server_quota_throttle_time of the resource Produce, as Confluent's dashboards name it.";
    FETCH_QUOTA_BYTE_RATE, "kafka_server_fetch_byte_rate", Gauge, ["user", "client_id"], NAMES,
        "kafka_server_quota_byte_rate of the resource Fetch, as Confluent's dashboards name it.";
    FETCH_QUOTA_THROTTLE_TIME, "kafka_server_fetch_throttle_time", Gauge, ["user", "client_id"], NAMES,
        "kafka_server_quota_throttle_time of the resource Fetch, as Confluent's dashboards name it.";
    REQUEST_QUOTA_REQUEST_TIME, "kafka_server_request_request_time", Gauge, ["user", "client_id"], NAMES,
        "kafka_server_quota_request_time of the resource Request, as Confluent's dashboards name it.";
    REQUEST_QUOTA_THROTTLE_TIME, "kafka_server_request_throttle_time", Gauge, ["user", "client_id"], NAMES,
        "kafka_server_quota_throttle_time of the resource Request, as Confluent's dashboards name it.";
    CLIENT_METRICS_INSTANCES, "kafka_server_client_metrics_instance_count", Gauge, [], 1,
        "Clients that asked which metrics they shall push.";
    BROKER_STATE, "kafka_server_kafkaserver_brokerstate", Gauge, [], 1,
        "1 starting, 2 recovering, 3 running, 6 giving up its leaderships, 7 stopping.";
    DISK_READ_BYTES, "kafka_server_kafkaserver_linux_disk_read_bytes", Gauge, [], 1,
        "Bytes that this process read from disks.";
    DISK_WRITE_BYTES, "kafka_server_kafkaserver_linux_disk_write_bytes", Gauge, [], 1,
        "Bytes that this process wrote to disks.";
    LEADER_COUNT, "kafka_server_replicamanager_leadercount", Gauge, [], 1,
        "Partitions that this broker leads.";
    PARTITION_COUNT, "kafka_server_replicamanager_partitioncount", Gauge, [], 1,
        "Partitions with a replica on this broker.";
    UNDER_REPLICATED_PARTITIONS, "kafka_server_replicamanager_underreplicatedpartitions", Gauge, [], 1,
        "Partitions led here with a replica out of sync.";
    UNDER_MIN_ISR_PARTITION_COUNT, "kafka_server_replicamanager_underminisrpartitioncount", Gauge, [], 1,
        "Partitions led here with fewer replicas in sync than min.insync.replicas.";
    AT_MIN_ISR_PARTITION_COUNT, "kafka_server_replicamanager_atminisrpartitioncount", Gauge, [], 1,
        "Partitions led here with exactly min.insync.replicas in sync.";
    OFFLINE_REPLICA_COUNT, "kafka_server_replicamanager_offlinereplicacount", Gauge, [], 1,
        "Replicas on failed log directories of this broker.";
    REASSIGNING_PARTITIONS, "kafka_server_replicamanager_reassigningpartitions", Gauge, [], 1,
        "Partitions led here that get other replicas.";
    PRODUCER_ID_COUNT, "kafka_server_replicamanager_produceridcount", Gauge, [], 1,
        "Idempotent producers that this broker knows, counted once for each partition in use.";
    PARTITIONS_WITH_LATE_TRANSACTIONS, "kafka_server_replicamanager_partitionswithlatetransactionscount", Gauge, [], 1,
        "Partitions led here whose oldest open transaction has had no record for 5 minutes more than transaction.max.timeout.ms.";
    PURGATORY_SIZE, "kafka_server_delayedoperationpurgatory_purgatorysize"
        | "kafka_server_delayedoperationpurgatory_numdelayedoperations", Gauge, ["delayedoperation"], CLOSED,
        "Requests that wait: writes for replicas or the disk, fetches for records.";
    FAILED_ISR_UPDATES, "kafka_server_replicamanager_failedisrupdates_total"
        | "kafka_server_replicamanager_failedisrupdatespersec", Counter, [], 1,
        "Changes of in-sync replicas that this broker asked for in vain.";
    ISR_SHRINKS, "kafka_server_replicamanager_isrshrinks_total" | "kafka_server_replicamanager_isrshrinkspersec", Counter, [], 1,
        "Times that a partition led here lost replicas in sync.";
    ISR_EXPANDS, "kafka_server_replicamanager_isrexpands_total" | "kafka_server_replicamanager_isrexpandspersec", Counter, [], 1,
        "Times that a partition led here got replicas in sync again.";
    REPLICA_FETCHER_MAX_LAG, "kafka_server_replicafetchermanager_maxlag", Gauge, ["clientid"], 1,
        "Lag of the slowest follower on this broker, in records.";
    REPLICA_FETCHER_MIN_RATE, "kafka_server_replicafetchermanager_minfetchrate", Gauge, ["clientid"], 1,
        "Fetches per second of the follower on this broker that fetches least often; 0 where there is none.";
    FETCHER_LAG, "kafka_server_fetcherlagmetrics_consumerlag", Gauge, ["clientid", "topic", "partition"], PARTITIONS,
        "Records that a follower on this broker lacks.";
    ACTIVE_CONTROLLER_COUNT, "kafka_controller_kafkacontroller_activecontrollercount", Gauge, [], 1,
        "1 on the active controller, 0 elsewhere.";
    OFFLINE_PARTITIONS_COUNT, "kafka_controller_kafkacontroller_offlinepartitionscount", Gauge, [], 1,
        "Partitions without a leader.";
    PREFERRED_REPLICA_IMBALANCE_COUNT, "kafka_controller_kafkacontroller_preferredreplicaimbalancecount", Gauge, [], 1,
        "Partitions that their preferred replica does not lead.";
    GLOBAL_TOPIC_COUNT, "kafka_controller_kafkacontroller_globaltopiccount", Gauge, [], 1,
        "Topics of the cluster.";
    GLOBAL_PARTITION_COUNT, "kafka_controller_kafkacontroller_globalpartitioncount", Gauge, [], 1,
        "Partitions of the cluster.";
    ACTIVE_BROKER_COUNT, "kafka_controller_kafkacontroller_activebrokercount", Gauge, [], 1,
        "Brokers that are not fenced.";
    FENCED_BROKER_COUNT, "kafka_controller_kafkacontroller_fencedbrokercount", Gauge, [], 1,
        "Brokers that are fenced.";
    METADATA_ERROR_COUNT, "kafka_controller_kafkacontroller_metadataerrorcount"
        | "kafka_server_brokermetadatametrics_metadata_apply_error_count"
        | "kafka_server_broker_metadata_metrics_metadata_apply_error_count", Gauge, [], 1,
        "Times that this node could not follow a change of the metadata.";
    LAST_APPLIED_RECORD_LAG_MS, "kafka_controller_kafkacontroller_lastappliedrecordlagms", Gauge, [], 1,
        "Milliseconds by which this node is behind the metadata log; 0 on the active controller.";
    LAST_APPLIED_RECORD_OFFSET, "kafka_controller_kafkacontroller_lastappliedrecordoffset"
        | "kafka_server_brokermetadatametrics_last_applied_record_offset"
        | "kafka_server_broker_metadata_metrics_last_applied_record_offset", Gauge, [], 1,
        "The last record of the metadata log that this node has applied.";
    CURRENT_METADATA_VERSION, "kafka_server_metadataloader_currentmetadataversion", Gauge, [], 1,
        "The level of metadata.version.";
    FINALIZED_LEVEL, "kafka_server_metadataloader_finalizedlevel", Gauge, ["featurename"], CLOSED,
        "The level of each feature of the cluster.";
    TIMED_OUT_BROKER_HEARTBEAT_COUNT, "kafka_controller_kafkacontroller_timedoutbrokerheartbeatcount", Gauge, [], 1,
        "Times that this node, as the active controller, fenced a broker because its heartbeats stopped.";
    BROKER_REGISTRATION_STATE, "kafka_controller_kafkacontroller_brokerregistrationstate", Gauge, ["broker"], NAMES,
        "10 for a fenced broker, 20 for one that shuts down, 30 for an active one. Only the active controller tells.";
    EVENT_QUEUE_SIZE, "kafka_controller_controllereventmanager_eventqueuesize", Gauge, [], 1,
        "Changes of the metadata that wait for those before them.";
    EVENT_QUEUE_TIME_MS, "kafka_controller_controllereventmanager_eventqueuetimems", Histogram, [], 1,
        "Milliseconds that a change of the metadata waited for those before it.";
    COMMIT_DURATION, "ottla_metadata_commit_duration_seconds", Buckets, [], 1,
        "Seconds from the decision about a change of the metadata until the quorum has committed it.";
    EVENT_QUEUE_PROCESSING_TIME_MS, "kafka_controller_controllereventmanager_eventqueueprocessingtimems", Histogram, [], 1,
        "Milliseconds that the decision about a change of the metadata then took.";
    LEADER_ELECTION_TIME_MS, "kafka_controller_controllerstats_leaderelectionrateandtimems", Histogram, [], 1,
        "Milliseconds until a decision about new leaders of partitions was committed.";
    UNCLEAN_LEADER_ELECTIONS, "kafka_controller_controllerstats_uncleanleaderelections_total"
        | "kafka_controller_controllerstats_uncleanleaderelectionspersec"
        | "kafka_controller_controllerstats_uncleanleaderelectionspersec_total", Counter, [], 1,
        "Times that a replica that was not in sync became leader.";
    RAFT_CURRENT_STATE, "kafka_server_raftmetrics_current_state" | "kafka_server_raft_metrics_current_state"
        | "kafka_server_raft_metrics_current_state_info", Gauge, ["current_state"], 1,
        "1, with this node's state in the metadata quorum.";
    RAFT_CURRENT_LEADER, "kafka_server_raftmetrics_current_leader" | "kafka_server_raft_metrics_current_leader", Gauge, [], 1,
        "The node that leads the metadata quorum; -1 when unknown.";
    RAFT_CURRENT_VOTE, "kafka_server_raftmetrics_current_vote" | "kafka_server_raft_metrics_current_vote", Gauge, [], 1,
        "The node that this one voted for in the current epoch; -1 for none.";
    RAFT_CURRENT_EPOCH, "kafka_server_raftmetrics_current_epoch" | "kafka_server_raft_metrics_current_epoch", Gauge, [], 1,
        "The metadata quorum's epoch.";
    RAFT_HIGH_WATERMARK, "kafka_server_raftmetrics_high_watermark" | "kafka_server_raft_metrics_high_watermark"
        | "kafka_controller_kafkacontroller_lastcommittedrecordoffset", Gauge, [], 1,
        "The metadata log's high watermark.";
    RAFT_LOG_END_OFFSET, "kafka_server_raftmetrics_log_end_offset" | "kafka_server_raft_metrics_log_end_offset", Gauge, [], 1,
        "The metadata log's end.";
    RAFT_APPEND_RATE, "kafka_server_raftmetrics_append_records_rate" | "kafka_server_raft_metrics_append_records_rate", Gauge, [], 1,
        "Entries appended to the metadata log per second.";
    RAFT_FETCH_RATE, "kafka_server_raftmetrics_fetch_records_rate" | "kafka_server_raft_metrics_fetch_records_rate", Gauge, [], 1,
        "Entries of the metadata log fetched from its leader per second.";
    RAFT_INCOMING_BYTES, "kafka_server_raftchannelmetrics_incoming_byte_total" | "kafka_server_raft_channel_metrics_incoming_byte", Counter, [], 1,
        "Bytes that this node received from the other members of the metadata quorum.";
    RAFT_OUTGOING_BYTES, "kafka_server_raftchannelmetrics_outgoing_byte_total" | "kafka_server_raft_channel_metrics_outgoing_byte", Counter, [], 1,
        "Bytes that this node sent to the other members of the metadata quorum.";
    RAFT_REQUESTS, "kafka_server_raftchannelmetrics_request_total" | "kafka_server_raft_channel_metrics_request", Counter, [], 1,
        "Requests that this node sent to the other members of the metadata quorum.";
    RAFT_RESPONSES, "kafka_server_raftchannelmetrics_response_total" | "kafka_server_raft_channel_metrics_response", Counter, [], 1,
        "Answers that this node received from the other members of the metadata quorum.";
    RAFT_COMMIT_LATENCY_AVG, "kafka_server_raftmetrics_commit_latency_avg" | "kafka_server_raft_metrics_commit_latency_avg", Gauge, [], 1,
        "Milliseconds from the write of an entry of the metadata log until it is committed and applied, as the mean of the last minute.";
    RAFT_COMMIT_LATENCY_MAX, "kafka_server_raftmetrics_commit_latency_max" | "kafka_server_raft_metrics_commit_latency_max", Gauge, [], 1,
        "Milliseconds from the write of an entry of the metadata log until it is committed and applied, the maximum of the last minute.";
    LOG_SIZE, "kafka_log_log_size", Gauge, ["topic", "partition"], PARTITIONS,
        "Bytes of a partition on this broker.";
    LOG_START_OFFSET, "kafka_log_log_logstartoffset", Gauge, ["topic", "partition"], PARTITIONS,
        "First offset of a partition on this broker.";
    LOG_END_OFFSET, "kafka_log_log_logendoffset", Gauge, ["topic", "partition"], PARTITIONS,
        "Offset that the next record of a partition gets on this broker.";
    SYNC_DURATION, "ottla_store_sync_duration_seconds", Buckets, [], 1,
        "Seconds of a sync of records to stable storage.";
    LOG_FLUSH_TIME_MS, "kafka_log_logflushstats_logflushrateandtimems", Histogram, [], 1,
        "Milliseconds of a sync of records to stable storage.";
    CLEANER_MAX_DIRTY_PERCENT, "kafka_log_logcleanermanager_max_dirty_percent", Gauge, [], 1,
        "Share of the dirtiest compacted partition that waits for compaction, in percent.";
    CLEANER_TIME_SINCE_LAST_RUN, "kafka_log_logcleanermanager_time_since_last_run_ms", Gauge, [], 1,
        "Milliseconds since Ottla last looked for a partition to compact.";
    UNCLEANABLE_PARTITIONS, "kafka_log_logcleanermanager_uncleanable_partitions_count", Gauge, ["logdirectory"], CLOSED,
        "Partitions that cannot be compacted because a batch is damaged or unreadable.";
    UNCLEANABLE_BYTES, "kafka_log_logcleanermanager_uncleanable_bytes", Gauge, ["logdirectory"], CLOSED,
        "Bytes that should be compacted, but are in uncleanable partitions.";
    CLEANER_RECOPY_PERCENT, "kafka_log_logcleaner_cleaner_recopy_percent", Gauge, [], 1,
        "Share of the read bytes that the last compaction kept, in percent. Kafka writes all of them again, Ottla only the runs that changed.";
    CLEANER_MAX_BUFFER_UTILIZATION, "kafka_log_logcleaner_max_buffer_utilization_percent", Gauge, [], 1,
        "Share of its memory for keys that the last compaction used, in percent.";
    CLEANER_MAX_CLEAN_TIME, "kafka_log_logcleaner_max_clean_time_secs", Gauge, [], 1,
        "Duration of the last compaction in seconds.";
    CLEANER_MAX_COMPACTION_DELAY, "kafka_log_logcleaner_max_compaction_delay_secs", Gauge, [], 1,
        "Seconds by which the oldest waiting record exceeds max.compaction.lag.ms.";
    CLEANER_DEAD_THREADS, "kafka_log_logcleaner_deadthreadcount", Gauge, [], 1,
        "1 when the thread for compaction has ended after an error.";
    CORDONED_LOG_DIRECTORY_COUNT, "kafka_log_logmanager_cordonedlogdirectorycount", Gauge, [], 1,
        "Log directories that get no new replicas (cordoned.log.dirs).";
    LOG_DIRECTORY_CORDONED, "kafka_log_logmanager_logdirectorycordoned", Gauge, ["logdirectory"], CLOSED,
        "1 for such a log directory.";
    LOG_DIRECTORY_OFFLINE, "kafka_log_logmanager_logdirectoryoffline", Gauge, ["logdirectory"], CLOSED,
        "1 for a log directory that takes no more records since a write failed.";
    OFFLINE_LOG_DIRECTORY_COUNT, "kafka_log_logmanager_offlinelogdirectorycount", Gauge, [], 1,
        "Log directories that take no more records since a write failed.";
    PARTITION_UNDER_MIN_ISR, "kafka_cluster_partition_underminisr", Gauge, ["topic", "partition"], PARTITIONS,
        "1 when a partition led here has fewer replicas in sync than min.insync.replicas.";
    PARTITION_AT_MIN_ISR, "kafka_cluster_partition_atminisr", Gauge, ["topic", "partition"], PARTITIONS,
        "1 when a partition led here has exactly min.insync.replicas in sync.";
    PARTITION_UNDER_REPLICATED, "kafka_cluster_partition_underreplicated", Gauge, ["topic", "partition"], PARTITIONS,
        "1 when a partition led here has a replica out of sync.";
    PARTITION_REPLICAS_COUNT, "kafka_cluster_partition_replicascount", Gauge, ["topic", "partition"], PARTITIONS,
        "Replicas of a partition led here.";
    PARTITION_IN_SYNC_REPLICAS_COUNT, "kafka_cluster_partition_insyncreplicascount", Gauge, ["topic", "partition"], PARTITIONS,
        "In-sync replicas of a partition led here.";
    PARTITION_LAST_STABLE_OFFSET_LAG, "kafka_cluster_partition_laststableoffsetlag", Gauge, ["topic", "partition"], PARTITIONS,
        "Records of a partition led here between the last stable offset and the high watermark.";
    NUM_GROUPS, "kafka_coordinator_group_groupmetadatamanager_numgroups", Gauge, [], 1,
        "Groups that this broker coordinates.";
    NUM_GROUPS_STABLE, "kafka_coordinator_group_groupmetadatamanager_numgroupsstable", Gauge, [], 1,
        "Groups in the state Stable.";
    NUM_GROUPS_EMPTY, "kafka_coordinator_group_groupmetadatamanager_numgroupsempty", Gauge, [], 1,
        "Groups in the state Empty.";
    NUM_GROUPS_DEAD, "kafka_coordinator_group_groupmetadatamanager_numgroupsdead", Gauge, [], 1,
        "Groups in the state Dead.";
    NUM_GROUPS_PREPARING, "kafka_coordinator_group_groupmetadatamanager_numgroupspreparingrebalance", Gauge, [], 1,
        "Groups in the state PreparingRebalance.";
    NUM_GROUPS_COMPLETING, "kafka_coordinator_group_groupmetadatamanager_numgroupscompletingrebalance", Gauge, [], 1,
        "Groups in the state CompletingRebalance.";
    NUM_OFFSETS, "kafka_coordinator_group_groupmetadatamanager_numoffsets", Gauge, [], 1,
        "Committed offsets that this broker keeps.";
    TRANSACTION_LOAD_TIME_AVG, "kafka_server_transactioncoordinatormetrics_partition_load_time_avg"
        | "kafka_server_transaction_coordinator_metrics_partition_load_time_avg", Gauge, [], 1,
        "Milliseconds to load a partition of __transaction_state, on average over the last minute.";
    TRANSACTION_LOAD_TIME_MAX, "kafka_server_transactioncoordinatormetrics_partition_load_time_max"
        | "kafka_server_transaction_coordinator_metrics_partition_load_time_max", Gauge, [], 1,
        "The longest of these times.";
    TRANSACTIONAL_IDS, "kafka_server_transaction_coordinator_metrics_transactional_id_count", Gauge, [], 1,
        "Transactional ids that this broker coordinates.";
    OLDEST_TRANSACTION_MS, "kafka_server_transaction_coordinator_metrics_active_transaction_total_time_max", Gauge, [], 1,
        "Milliseconds for which the oldest of their transactions has been open.";
    TRANSACTION_LOG_BYTES, "kafka_server_transaction_coordinator_metrics_partitions_total_size", Gauge, [], 1,
        "Bytes in the partitions of __transaction_state that this broker leads.";
    UNKNOWN_DESTINATION_QUEUE_SIZE, "kafka_coordinator_transaction_transactionmarkerchannelmanager_unknowndestinationqueuesize", Gauge, [], 1,
        "End markers of transactions that wait until their partition has a leader.";
    LOG_APPEND_RETRY_QUEUE_SIZE, "kafka_coordinator_transaction_transactionmarkerchannelmanager_logappendretryqueuesize", Gauge, [], 1,
        "Transactions whose last record must be written again. Ottla has no queue there.";
    UNFINISHED_TRANSACTIONS, "ottla_unfinished_transactions", Gauge, [], 1,
        "Transactions that have ended, but not in all of their partitions after the first try.";
    VERIFICATION_TIME_MS, "kafka_server_addpartitionstotxnmanager_verificationtimems", Histogram, [], 1,
        "Milliseconds until the coordinator of a transaction has answered the leader of a partition.";
    VERIFICATION_FAILURES, "kafka_server_addpartitionstotxnmanager_verificationfailurerate_total"
        | "kafka_server_addpartitionstotxnmanager_verificationfailurerate", Counter, [], 1,
        "Questions to which the answer was an error.";
    GROUP_COUNT, "kafka_server_groupcoordinatormetrics_group_count" | "kafka_server_group_coordinator_metrics_group_count", Gauge, ["protocol"], CLOSED,
        "Groups that this broker coordinates, by their protocol.";
    OFFSET_COMMITS, "kafka_server_groupcoordinatormetrics_offset_commit_total" | "kafka_server_group_coordinator_metrics_offset_commit_count", Counter, [], 1,
        "Committed offsets, counted once for each partition.";
    OFFSET_COMMIT_RATE, "kafka_server_groupcoordinatormetrics_offset_commit_rate" | "kafka_server_group_coordinator_metrics_offset_commit_rate", Gauge, [], 1,
        "Offsets committed per second.";
    OFFSETS_EXPIRED, "kafka_server_groupcoordinatormetrics_offset_expiration_total"
        | "kafka_server_group_coordinator_metrics_offset_expiration_count", Counter, [], 1,
        "Offsets that were removed after their retention time.";
    OFFSET_EXPIRATION_RATE, "kafka_server_groupcoordinatormetrics_offset_expiration_rate"
        | "kafka_server_group_coordinator_metrics_offset_expiration_rate", Gauge, [], 1,
        "Offsets expired per second.";
    OFFSETS_DELETED, "kafka_server_groupcoordinatormetrics_offset_deletion_total"
        | "kafka_server_group_coordinator_metrics_offset_deletion_count", Counter, [], 1,
        "Offsets that clients deleted.";
    OFFSET_DELETION_RATE, "kafka_server_groupcoordinatormetrics_offset_deletion_rate"
        | "kafka_server_group_coordinator_metrics_offset_deletion_rate", Gauge, [], 1,
        "Offsets deleted per second.";
    COMPLETED_REBALANCES, "kafka_server_groupcoordinatormetrics_group_completed_rebalance_total"
        | "kafka_server_group_coordinator_metrics_group_completed_rebalance_count", Counter, [], 1,
        "Completed rebalances: the assignment is stored.";
    COMPLETED_REBALANCE_RATE, "kafka_server_groupcoordinatormetrics_group_completed_rebalance_rate"
        | "kafka_server_group_coordinator_metrics_group_completed_rebalance_rate", Gauge, [], 1,
        "Rebalances completed per second.";
    SHARE_GROUP_COUNT, "kafka_server_groupcoordinatormetrics_share_group_count"
        | "kafka_server_group_coordinator_metrics_share_group_count", Gauge, ["state"], CLOSED,
        "Share groups that this broker coordinates, by their state.";
    SHARE_ACKNOWLEDGEMENTS, "kafka_server_sharegroupmetrics_recordacknowledgements_total"
        | "kafka_server_sharegroupmetrics_recordacknowledgementspersec", Counter, ["acktype"], CLOSED,
        "Records that members of share groups have acknowledged, by what they say.";
    SHARE_PARTITION_LOAD_TIME_MS, "kafka_server_sharegroupmetrics_partitionloadtimems", Histogram, [], 1,
        "Milliseconds until the state of a share group in a partition is loaded.";
    SHARE_ACQUIRE_TIME_MS, "kafka_server_sharegroupmetrics_topicpartitionsacquiretimems", Histogram, ["group"], NAMES,
        "Milliseconds from a share fetch until it has records.";
    SHARE_FETCH_RATIO, "kafka_server_sharegroupmetrics_requesttopicpartitionsfetchratio", Histogram, ["group"], NAMES,
        "Share of the partitions of a share fetch from which it got records, in percent.";
    DEAD_LETTERS, "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_total"
        | "kafka_server_sharegroupmetrics_deadletterqueuerecordcount", Counter, ["group"], NAMES,
        "Records written to the dead letter topic of a share group.";
    DEAD_LETTER_REQUESTS, "kafka_server_sharegroupmetrics_deadletterqueuetotalproducerequests_total"
        | "kafka_server_sharegroupmetrics_deadletterqueuetotalproducerequestspersec", Counter, ["group"], NAMES,
        "Batches sent to the dead letter topic of a share group. Each try counts.";
    FAILED_DEAD_LETTER_REQUESTS, "kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequests_total"
        | "kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequestspersec", Counter, ["group"], NAMES,
        "Batches that the dead letter topic of a share group did not take.";
    SHARE_IN_FLIGHT_RECORDS, "kafka_server_sharepartitionmetrics_inflightmessagecount", Gauge, ["group", "topic", "partition"], PARTITIONS,
        "Records of a partition from the first one that a share group has not finished to the last one delivered.";
    SHARE_IN_FLIGHT_BATCHES, "kafka_server_sharepartitionmetrics_inflightbatchcount", Gauge, ["group", "topic", "partition"], PARTITIONS,
        "The number of ranges of such records with the same state.";
    SHARE_LOCK_TIMEOUTS, "kafka_server_sharepartitionmetrics_acquisitionlocktimeout_total"
        | "kafka_server_sharepartitionmetrics_acquisitionlocktimeoutpersec", Counter, ["group", "topic", "partition"], PARTITIONS,
        "Records that members of a share group held for too long.";
    SHARE_STATE_WRITES, "kafka_server_sharecoordinatormetrics_write_total"
        | "kafka_server_share_coordinator_metrics_write_total", Counter, [], 1,
        "Changes of the states of share groups that this broker stored.";
    SHARE_STATE_WRITE_RATE, "kafka_server_sharecoordinatormetrics_write_rate"
        | "kafka_server_share_coordinator_metrics_write_rate", Gauge, [], 1,
        "Such changes stored per second.";
    SHARE_STATE_WRITE_LATENCY_AVG, "kafka_server_sharecoordinatormetrics_write_latency_avg"
        | "kafka_server_share_coordinator_metrics_write_latency_avg", Gauge, [], 1,
        "Milliseconds until such a change is stored, as the mean of the last minute.";
    SHARE_STATE_WRITE_LATENCY_MAX, "kafka_server_sharecoordinatormetrics_write_latency_max"
        | "kafka_server_share_coordinator_metrics_write_latency_max", Gauge, [], 1,
        "Milliseconds until such a change is stored, the maximum of the last minute.";
    FETCH_SESSIONS, "kafka_server_fetchsessioncache_numincrementalfetchsessions", Gauge, [], 1,
        "Incremental fetch sessions.";
    FETCH_SESSION_PARTITIONS, "kafka_server_fetchsessioncache_numincrementalfetchpartitionscached", Gauge, [], 1,
        "Partitions of all fetch sessions.";
    FETCH_SESSION_EVICTIONS, "kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total"
        | "kafka_server_fetchsessioncache_incrementalfetchsessionevictionspersec", Counter, [], 1,
        "Fetch sessions that were removed to make room for others.";
    BROKERS, "kafka_brokers", Gauge, [], 1,
        "Brokers of the cluster that are not fenced.";
    MISSING_BROKERS, "ottla_cluster_metrics_missing_brokers", Gauge, [], 1,
        "On /metrics?cluster=true: brokers that have not answered, so that their offsets and groups are missing.";
    BROKER_INFO, "kafka_broker_info", Gauge, ["id", "address"], NAMES,
        "1 for each broker that is not fenced.";
    TOPIC_PARTITIONS, "kafka_topic_partitions", Gauge, ["topic"], NAMES,
        "Partitions of a topic.";
    TOPIC_PARTITION_CURRENT_OFFSET, "kafka_topic_partition_current_offset", Gauge, ["topic", "partition"], PARTITIONS,
        "High watermark of a partition led here.";
    TOPIC_PARTITION_OLDEST_OFFSET, "kafka_topic_partition_oldest_offset", Gauge, ["topic", "partition"], PARTITIONS,
        "First offset of a partition led here.";
    TOPIC_PARTITION_IN_SYNC_REPLICA, "kafka_topic_partition_in_sync_replica", Gauge, ["topic", "partition"], PARTITIONS,
        "In-sync replicas of a partition led here.";
    TOPIC_PARTITION_LEADER, "kafka_topic_partition_leader", Gauge, ["topic", "partition"], PARTITIONS,
        "The broker that leads a partition.";
    TOPIC_PARTITION_LEADER_IS_PREFERRED, "kafka_topic_partition_leader_is_preferred", Gauge, ["topic", "partition"], PARTITIONS,
        "1 when the preferred replica leads.";
    TOPIC_PARTITION_REPLICAS, "kafka_topic_partition_replicas", Gauge, ["topic", "partition"], PARTITIONS,
        "Replicas of a partition.";
    TOPIC_PARTITION_UNDER_REPLICATED, "kafka_topic_partition_under_replicated_partition", Gauge, ["topic", "partition"], PARTITIONS,
        "1 when a partition has a replica out of sync.";
    CONSUMER_GROUP_CURRENT_OFFSET, "kafka_consumergroup_current_offset", Gauge, ["consumergroup", "topic", "partition"], PARTITIONS,
        "Committed offset of a group.";
    CONSUMER_GROUP_CURRENT_OFFSET_SUM, "kafka_consumergroup_current_offset_sum", Gauge, ["consumergroup", "topic"], NAMES,
        "Committed offsets of a group over a topic's partitions.";
    CONSUMER_GROUP_LAG, "kafka_consumergroup_lag"
        | "kafka_consumergroup_uncommitted_offsets", Gauge, ["consumergroup", "topic", "partition"], PARTITIONS,
        "Records that a consumer can get between a group's committed offset and the high watermark.";
    CONSUMER_GROUP_LAG_SUM, "kafka_consumergroup_lag_sum", Gauge, ["consumergroup", "topic"], NAMES,
        "Lag of a group over all partitions of a topic, in records. It is absent instead of 0 while the leader of a partition does not answer.";
    CONSUMER_GROUP_LAG_SECONDS, "ottla_consumergroup_lag_seconds", Gauge, ["consumergroup"], NAMES,
        "How long ago the oldest record that a group has not read was written, at least.";
    CONSUMER_GROUP_MEMBERS, "kafka_consumergroup_members", Gauge, ["consumergroup"], NAMES,
        "Members of a group.";
    PROCESS_OPEN_FDS, "process_open_fds", Gauge, [], 1,
        "Open file descriptors.";
    PROCESS_MAX_FDS, "process_max_fds", Gauge, [], 1,
        "Maximum number of open file descriptors.";
    PROCESS_RESIDENT_MEMORY_BYTES, "process_resident_memory_bytes", Gauge, [], 1,
        "Resident memory.";
    PROCESS_VIRTUAL_MEMORY_BYTES, "process_virtual_memory_bytes", Gauge, [], 1,
        "Virtual memory.";
    PROCESS_CPU_SECONDS, "process_cpu_seconds_total", Counter, [], 1,
        "CPU time of this process, in seconds.";
    PROCESS_START_TIME_SECONDS, "process_start_time_seconds", Gauge, [], 1,
        "When this process started, in seconds since 1970.";
    PROCESS_THREADS, "process_threads", Gauge, [], 1,
        "Threads of this process.";
    BUILD_INFO, "ottla_build_info", Gauge, ["version"], 1,
        "1, with the version of this program.";
    LOG_LINES_DROPPED, "ottla_log_lines_dropped_total", Counter, [], 1,
        "Log lines that were dropped because standard output did not take them.";
    REQUESTS_IN_WORK, "ottla_requests_in_work", Gauge, [], 1,
        "Requests in progress, including those that wait for data or for a group.";
    REQUEST_MEMORY_BYTES, "ottla_request_memory_bytes", Gauge, [], 1,
        "Bytes of requests that are being read or answered.";
    CONNECTIONS_REFUSED, "ottla_connections_refused_total", Counter, ["reason"], CLOSED,
        "Connections that were refused by a limit or closed after an error.";
    PUSHING_CLIENT_INFO, "ottla_pushing_client_info", Gauge,
        ["client_instance_id", "client_id", "client_software_name", "client_software_version", "client_source_address", "group_id"], NAMES,
        "1 for each client that pushes metrics.";
    LOG_DIR_USABLE_BYTES, "ottla_log_dir_usable_bytes", Gauge, ["log_dir"], CLOSED,
        "Bytes that are free for this process on the file system of a log directory.";
    LOG_DIR_TOTAL_BYTES, "ottla_log_dir_total_bytes", Gauge, ["log_dir"], CLOSED,
        "Bytes of the file system of a log directory.";
    STORE_WRITABLE, "ottla_store_writable", Gauge, ["log_dir"], CLOSED,
        "1 while a log directory accepts records, 0 after a failed write or sync, or when disk space is low.";
    STORE_ADOPTED_BYTES, "ottla_store_adopted_bytes", Gauge, ["log_dir"], CLOSED,
        "Bytes of Kafka's segments in an adopted log directory. They stay until `ottla adopt --finish`.";
    STORE_GROUP_WRITES, "ottla_store_group_writes", Histogram, [], 1,
        "Writes in one write group.";
    STORE_GROUP_BYTES, "ottla_store_group_bytes", Histogram, [], 1,
        "Bytes in one write group.";
    STORE_QUEUED_WRITES, "ottla_store_queued_writes", Gauge, ["log_dir"], CLOSED,
        "Writes that wait for the store's writer.";
    STORE_READ_BYTES, "ottla_store_read_bytes_total", Counter, ["from"], CLOSED,
        "Bytes of records read, from memory or from disk.";
    STORE_READ_WAY_BYTES, "ottla_store_read_way_bytes_total", Counter, ["way"], CLOSED,
        "Bytes of records read, by their way: memory, scan, load or read_ahead.";
    STORE_WRITE_WAY_BYTES, "ottla_store_write_way_bytes_total", Counter, ["way"], CLOSED,
        "Bytes of write groups, by their way: page_cache, spool, direct, overflow or durable.";
    LOG_DIR_FULL_IN_SECONDS, "ottla_log_dir_full_in_seconds", Gauge, ["log_dir", "topic"], NAMES,
        "In how many seconds the disk or budget of a log directory will be full, with the topic that fills it. Only while that is less than four hours.";
    RECORDS_LOST_TO_BUDGET, "ottla_records_lost_to_disk_budget_total", Counter, ["consumergroup", "topic"], NAMES,
        "Records that were deleted to keep the disk's budget before the group had read them.";
    STORE_MOVED_BYTES, "ottla_store_moved_bytes_total", Counter, [], 1,
        "Bytes of records that were written again, to free disk space or by compaction.";
    STORE_USED_BYTES, "ottla_store_used_bytes", Gauge, ["log_dir"], CLOSED,
        "Disk space of all records, including deleted ones that are still on the disk.";
    SCRUB_READ_BYTES, "ottla_scrub_read_bytes_total", Counter, ["log_dir"], CLOSED,
        "Bytes that the background scrub has read from a log directory.";
    SCRUB_DAMAGED_RUNS, "ottla_scrub_damaged_runs_total", Counter, ["log_dir"], CLOSED,
        "Pieces of logs that the scrub has found damaged on the disk, whether they were mended or not. Each pass counts those again that remain.";
    LOG_DROPPED_OFFSETS, "ottla_log_dropped_offsets_total", Counter, ["reason"], CLOSED,
        "Offsets of committed records that this broker has dropped from its disks, by reason: delete_records, retention, full_disk, log_start, diverged, tiering_disabled, evicted or evicted_in_outage.";
    BUCKET_REQUESTS, "ottla_bucket_requests_total", Counter, ["request"], CLOSED,
        "Requests to the bucket: put, get, list or delete. Only a node with a bucket shows this and the next ones.";
    BUCKET_ERRORS, "ottla_bucket_errors_total", Counter, ["request"], CLOSED,
        "Requests to the bucket that have failed.";
    BUCKET_UPLOAD_FAILING_SECONDS, "ottla_bucket_upload_failing_seconds", Gauge, [], 1,
        "For how long records have failed to reach the bucket. 0 while all is well.";
    BUCKET_LOST_OBJECTS, "ottla_bucket_lost_objects", Gauge, [], 1,
        "Objects that this node has lately needed, and found missing or damaged.";
    BUCKET_OTHER_OWNER, "ottla_bucket_other_owner", Gauge, [], 1,
        "1 while another cluster, or a copy of this one, has written to the bucket. Then nothing is deleted there.";
    REGISTRY_SUBJECTS, "ottla_registry_subjects", Gauge, [], 1,
        "Subjects of the schema registry that are not deleted. Shown if the topic _schemas exists.";
    REGISTRY_SCHEMAS, "ottla_registry_schemas", Gauge, ["type"], CLOSED,
        "Schema ids in the registry, by format.";
    REGISTRY_REGISTERED, "kafka_schema_registry_registered_count", Gauge, [], 1,
        "Schema ids in the registry.";
    REGISTRY_SCHEMAS_BY_TYPE, "kafka_schema_registry_schemas" | "kafka_schema_registry_schemas_created", Gauge, ["schema_type"], CLOSED,
        "ottla_registry_schemas, as Confluent's dashboards name it.";
    REGISTRY_REQUESTS, "ottla_registry_requests_total", Counter, ["method", "status"], CLOSED,
        "Requests that the schema registry has answered, by HTTP method and status.";
    REGISTRY_LEADER, "ottla_registry_leader" | "kafka_schema_registry_master_slave_role", Gauge, [], 1,
        "1 if this node leads the topic _schemas, and so decides the registry's changes.";
    BALANCE_MOVES_LEFT, "ottla_balance_moves_left", Gauge, [], 1,
        "Replicas that balancing or a removal still has to move. Shown by the active controller.";
    BALANCE_MOVES_RUNNING, "ottla_balance_moves_running", Gauge, [], 1,
        "Moves that copy now.";
    BALANCE_BYTES_LEFT, "ottla_balance_bytes_left", Gauge, [], 1,
        "Bytes that these moves still have to copy.";
    BALANCE_SECONDS_LEFT, "ottla_balance_seconds_left", Gauge, [], 1,
        "How long that takes at ottla.balance.rate.bytes.";
    BALANCE_OBSTACLES, "ottla_balance_obstacles", Gauge, [], 1,
        "Reasons why replicas cannot leave a dead or leaving node, or cannot be added. /why names them.";
    STRAY_PARTITIONS, "ottla_stray_partitions", Gauge, [], 1,
        "Partitions in the log directories whose topic does not exist.";
    SERIES_LEFT_OUT, "ottla_metrics_series_left_out", Gauge, [], 1,
        "Series that this page leaves out, because their metric has reached its limit.";
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_are_unique_and_well_formed() {
        let names: BTreeSet<&str> = ALL.iter().flat_map(|metric| metric.names()).collect();
        assert_eq!(names.len(), ALL.iter().map(|metric| metric.names().count()).sum::<usize>());
        for metric in ALL {
            let is_word = |text: &str| text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_');
            assert!(metric.names().all(is_word) && metric.labels.iter().all(|label| is_word(label)), "{}", metric.name);
            assert_eq!(metric.kind == Kind::Counter, metric.name.ends_with("_total"), "{}", metric.name);
            assert!(metric.help.ends_with('.') && metric.max_series > 0, "{}", metric.name);
            assert!(metric.labels.is_empty() <= (metric.max_series == 1), "{}", metric.name);
            let is_pushed = |name: &str| PUSHED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            assert!(!metric.names().any(is_pushed), "{}", metric.name);
        }
    }
}
