"""What a client may do, API by API: each operation that an API needs is missing in turn, and then none.

The client comes from an address of its own, and its rights are ACLs for that address. Everybody else may do everything. Requests name topics and groups that exist,
that do not exist, and that are forbidden.
"""

import functools
import zlib
from collections.abc import Callable, Iterable
from typing import Any

from wire.session import Session

from scenarios import scenario
from scenarios.consumer_groups import BEAT, Members
from scenarios.produce import batch
from scenarios.transactions import Producer

OPERATIONS = {"All": 2, "Read": 3, "Write": 4, "Create": 5, "Delete": 6, "Alter": 7, "Describe": 8, "ClusterAction": 9, "DescribeConfigs": 10, "AlterConfigs": 11,
              "IdempotentWrite": 12, "TwoPhaseCommit": 15}
TYPES = {"topic": 2, "group": 3, "cluster": 4, "id": 5}
ANY, LITERAL, ALLOW = 1, 3, 3
EVERYWHERE = {"topic": "*", "group": "*", "id": "*", "cluster": "kafka-cluster"}
EVERY_ACL = {"ResourceTypeFilter": ANY, "ResourceNameFilter": None, "PatternTypeFilter": ANY, "PrincipalFilter": None, "Operation": ANY, "PermissionType": ANY}

Request = Callable[["Client"], dict[str, Any]]


class Client:
    """The client under test. `open` is a topic that exists, and `missing` one that does not; its rights to topics are for these two. `secret` exists, and `unknown` does
    not."""

    def __init__(self, s: Session) -> None:
        self.s = s
        number = zlib.crc32(f"{s.scenario}-{s.version}-{s.run_id}".encode())
        self.host = f"127.{number >> 16 & 127 | 128}.{number >> 8 & 255}.{number & 127 | 1}"
        owner = [self.acl("All", type, name, "127.0.0.1") for type, name in EVERYWHERE.items()]
        s.quiet("CreateAcls", {"Creations": owner}, 3)
        self.controllers = s.controller()
        self.open, self.secret = (s.topic(text)[0] for text in ("open", "secret"))
        self.missing, self.unknown = s.name("missing"), s.name("unknown")
        self.group, self.id = s.name("group"), s.name("id")
        self.names = {"topic": [self.open, self.missing], "group": [self.group], "id": [self.id], "cluster": ["kafka-cluster"]}
        self.topics = [self.open, self.secret, self.missing, self.unknown]
        for topic, text in ((self.missing, "missing"), (self.unknown, "unknown")):
            s.ids[s.called(topic)["TopicId"]] = f"<id of {text}>"
        self.connection = s.connect(source=self.host)

    def acl(self, operation: str, type: str, name: str, host: str) -> dict[str, Any]:
        return {"ResourceType": TYPES[type], "ResourceName": name, "ResourcePatternType": LITERAL, "Principal": "User:ANONYMOUS", "Host": host,
                "Operation": OPERATIONS[operation], "PermissionType": ALLOW}

    def may(self, rights: Iterable[str]) -> None:
        """Gives the client these rights and no others, for example "Read topic"."""
        wanted = [self.acl(operation, type, name, self.host) for operation, type in map(str.split, rights) for name in self.names[type]]
        mine = {**EVERY_ACL, "HostFilter": self.host}
        self.s.quiet("DeleteAcls", {"Filters": [mine]}, 3)
        if wanted:
            self.s.quiet("CreateAcls", {"Creations": wanted}, 3)

        def count(answer: dict[str, Any]) -> int:
            return sum(len(resource["Acls"]) for resource in answer["Resources"])

        def known() -> bool:
            self.controllers.send("DescribeAcls", 3, mine)
            return count(self.controllers.receive("DescribeAcls", 3)) == len(wanted) == count(self.s.quiet("DescribeAcls", mine, 3))

        self.s.until(known, "the new ACLs are in force")

    def ask(self, label: str, api: str, values: dict[str, Any], version: int | None = None) -> Any:
        answer = self.s.ask(label, api, values, version, self.connection)
        if isinstance(answer, str):
            self.connection = self.s.connect(source=self.host)
        return answer

    def called(self, key: str = "Name", **more: Any) -> list[dict[str, Any]]:
        """All topics, as entries of a request."""
        return [{key: self.s.called(topic)["Name"], "TopicId": self.s.called(topic)["TopicId"], **more} for topic in self.topics]

    def named(self, key: str = "Name", **more: Any) -> list[dict[str, Any]]:
        return [{key: topic, **more} for topic in self.topics]


def walk(s: Session, api: str, needs: tuple[str, ...], either: tuple[str, ...], request: Request) -> None:
    client = Client(s)
    steps: list[tuple[str, list[str]]] = [("no rights", [])]
    if len(needs) > 1:
        steps += [(f"no {missing}", [right for right in needs if right != missing]) for missing in needs]
    steps += [(f"only {right}", [right]) for right in either]
    for label, rights in [*steps, ("all rights", list(needs))]:
        client.may(rights)
        client.ask(label, api, request(client))


def row(api: str, *needs: str, either: tuple[str, ...] = (), versions: tuple[int, int] | None = None) -> Callable[[Request], Request]:
    """Registers a scenario for the request that the function makes. `needs`: all that the API needs. `either`: what it may have in place of that."""

    def register(request: Request) -> Request:
        @functools.wraps(request)
        def run(s: Session) -> None:
            walk(s, api, needs, either, request)

        scenario(api, versions=versions, acls=True)(run)
        return request

    return register


# Records and their places.


@row("Produce", "Write topic")
def produce(c: Client) -> dict[str, Any]:
    return {"Acks": -1, "TimeoutMs": 5000, "TopicData": c.called(PartitionData=[{"Index": 0, "Records": batch([b"v"])}])}


@row("Produce", "Write topic", "Write id")
def produce_in_a_transaction(c: Client) -> dict[str, Any]:
    data = batch([b"v"], attributes=0x10, producer_id=1 << 40, producer_epoch=0, base_sequence=0)
    return {"TransactionalId": c.id, "Acks": -1, "TimeoutMs": 5000, "TopicData": c.called(PartitionData=[{"Index": 0, "Records": data}])[1:]}


@row("Produce", "Write topic")
def produce_without_an_answer(c: Client) -> dict[str, Any]:
    return {"Acks": 0, "TimeoutMs": 5000, "TopicData": c.called(PartitionData=[{"Index": 0, "Records": batch([b"v"])}])[1:2]}


@row("Fetch", "Read topic", either=("Describe topic",))
def fetch(c: Client) -> dict[str, Any]:
    return {"ReplicaId": -1, "MaxBytes": 1 << 20, "Topics": c.called("Topic", Partitions=[{"Partition": 0, "PartitionMaxBytes": 1 << 20}])}


@row("Fetch", "ClusterAction cluster", either=("Read topic",))
def fetch_as_a_follower(c: Client) -> dict[str, Any]:
    replica = {"ReplicaState": {"ReplicaId": 9, "ReplicaEpoch": 1}} if c.s.version >= 15 else {}
    topics = c.called("Topic", Partitions=[{"Partition": 0, "PartitionMaxBytes": 1 << 20}])[1:]
    return {"ReplicaId": -1 if replica else 9, **replica, "MaxBytes": 1 << 20, "SessionEpoch": -1, "Topics": topics}


@row("ListOffsets", "Describe topic")
def list_offsets(c: Client) -> dict[str, Any]:
    return {"ReplicaId": -1, "Topics": c.named(Partitions=[{"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": -1}])}


@row("OffsetForLeaderEpoch", "Describe topic", either=("ClusterAction cluster",))
def offset_for_leader_epoch(c: Client) -> dict[str, Any]:
    return {"ReplicaId": -2, "Topics": c.named("Topic", Partitions=[{"Partition": 0, "CurrentLeaderEpoch": -1, "LeaderEpoch": 0}])}


@row("DeleteRecords", "Delete topic")
def delete_records(c: Client) -> dict[str, Any]:
    return {"TimeoutMs": 5000, "Topics": c.named(Partitions=[{"PartitionIndex": 0, "Offset": 0}])}


@row("DescribeProducers", "Read topic")
def describe_producers(c: Client) -> dict[str, Any]:
    return {"Topics": c.named(PartitionIndexes=[0])}


# Topics.


@row("Metadata", "Describe topic", either=("Describe cluster",))
def metadata(c: Client) -> dict[str, Any]:
    return {"Topics": c.named(), "AllowAutoTopicCreation": False, "IncludeTopicAuthorizedOperations": True, "IncludeClusterAuthorizedOperations": True}


@row("Metadata", "Describe topic", versions=(12, 13))
def metadata_by_id(c: Client) -> dict[str, Any]:
    return {"Topics": [{"Name": None, "TopicId": topic["TopicId"]} for topic in c.called()], "AllowAutoTopicCreation": False, "IncludeTopicAuthorizedOperations": True}


@row("Metadata", "Describe topic", "Create topic", either=("Create cluster",))
def metadata_that_creates(c: Client) -> dict[str, Any]:
    return {"Topics": c.named(), "AllowAutoTopicCreation": True}


@row("Metadata", "Describe topic")
def metadata_of_all(c: Client) -> dict[str, Any]:
    return {"Topics": [] if c.s.version == 0 else None}


@row("DescribeTopicPartitions", "Describe topic")
def describe_topic_partitions_of_all(c: Client) -> dict[str, Any]:
    return {"Topics": [], "ResponsePartitionLimit": 100}


@row("DescribeTopicPartitions", "Describe topic")
def describe_topic_partitions(c: Client) -> dict[str, Any]:
    return {"Topics": c.named(), "ResponsePartitionLimit": 100}


@row("CreateTopics", "Create topic", "DescribeConfigs topic", either=("Create cluster",))
def create_topics(c: Client) -> dict[str, Any]:
    return {"Topics": c.named(NumPartitions=2, ReplicationFactor=1), "timeoutMs": 30000, "validateOnly": True}


@row("DeleteTopics", "Delete topic", either=("Describe topic",))
def delete_topics(c: Client) -> dict[str, Any]:
    return {"Topics": c.named(), "TopicNames": c.topics, "TimeoutMs": 30000}


@row("DeleteTopics", "Delete topic", either=("Describe topic",), versions=(6, 6))
def delete_topics_by_id(c: Client) -> dict[str, Any]:
    return {"Topics": [{"Name": None, "TopicId": topic["TopicId"]} for topic in c.called()], "TimeoutMs": 30000}


@row("DeleteTopics", "Delete cluster")
def delete_topics_of_a_cluster(c: Client) -> dict[str, Any]:
    return {"Topics": c.named(), "TopicNames": c.topics, "TimeoutMs": 30000}


@row("CreatePartitions", "Alter topic")
def create_partitions(c: Client) -> dict[str, Any]:
    return {"Topics": c.named(Count=3, Assignments=None), "TimeoutMs": 30000, "ValidateOnly": True}


# Configurations.


def resources(c: Client, **more: Any) -> list[dict[str, Any]]:
    named = [(2, topic) for topic in c.topics] + [(4, "1"), (16, "metrics"), (32, c.group), (32, "another")]
    return [{"ResourceType": type, "ResourceName": name, **more} for type, name in named]


@row("DescribeConfigs", "DescribeConfigs topic", "DescribeConfigs group", "DescribeConfigs cluster")
def describe_configs(c: Client) -> dict[str, Any]:
    # Kafka 3, the reference for version 0, has no settings of groups.
    return {"Resources": [one for one in resources(c, ConfigurationKeys=["none"]) if c.s.version > 0 or one["ResourceType"] != 32]}


@row("AlterConfigs", "AlterConfigs topic", "AlterConfigs group", "AlterConfigs cluster")
def alter_configs(c: Client) -> dict[str, Any]:
    return {"Resources": resources(c, Configs=[]), "ValidateOnly": True}


@row("IncrementalAlterConfigs", "AlterConfigs topic", "AlterConfigs group", "AlterConfigs cluster")
def incremental_alter_configs(c: Client) -> dict[str, Any]:
    return {"Resources": resources(c, Configs=[]), "ValidateOnly": True}


@row("IncrementalAlterConfigs", "AlterConfigs cluster")
def loggers(c: Client) -> dict[str, Any]:
    change = {"Name": "root", "ConfigOperation": 0, "Value": "INFO"}
    return {"Resources": [{"ResourceType": 8, "ResourceName": "1", "Configs": [change]}], "ValidateOnly": True}


@row("ListConfigResources", "DescribeConfigs cluster")
def list_config_resources(c: Client) -> dict[str, Any]:
    return {"ResourceTypes": [16]}


@row("DescribeClientQuotas", "DescribeConfigs cluster")
def describe_client_quotas(c: Client) -> dict[str, Any]:
    return {"Components": [{"EntityType": "client-id", "MatchType": 0, "Match": "nobody"}], "Strict": True}


@row("AlterClientQuotas", "AlterConfigs cluster")
def alter_client_quotas(c: Client) -> dict[str, Any]:
    entity = [{"EntityType": "client-id", "EntityName": c.id}]
    return {"Entries": [{"Entity": entity, "Ops": [{"Key": "producer_byte_rate", "Value": 1.0, "Remove": False}]}], "ValidateOnly": True}


# Groups.


@row("FindCoordinator", "Describe group")
def find_coordinator(c: Client) -> dict[str, Any]:
    return {"Key": c.group, "KeyType": 0, "CoordinatorKeys": [c.group, "another"]}


@row("FindCoordinator", "Describe id", versions=(1, 6))
def find_coordinator_of_transactions(c: Client) -> dict[str, Any]:
    return {"Key": c.id, "KeyType": 1, "CoordinatorKeys": [c.id, "another"]}


@row("FindCoordinator", "ClusterAction cluster", versions=(6, 6))
def find_coordinator_of_shares(c: Client) -> dict[str, Any]:
    return {"KeyType": 2, "CoordinatorKeys": ["group:AAAAAAAAAAAAAAAAAAAAAQ:0", "wrong"]}


def commits(c: Client) -> list[dict[str, Any]]:
    return c.called(Partitions=[{"PartitionIndex": 0, "CommittedOffset": 1, "CommittedMetadata": ""}])


@row("OffsetCommit", "Read group", "Read topic")
def offset_commit(c: Client) -> dict[str, Any]:
    c.s.coordinator(c.group)
    return {"GroupId": c.group, "GenerationIdOrMemberEpoch": -1, "Topics": commits(c)}


@row("TxnOffsetCommit", "Read group", "Read topic", "Write id")
def txn_offset_commit(c: Client) -> dict[str, Any]:
    return {"GroupId": c.group, "TransactionalId": c.id, "ProducerId": 1 << 40, "ProducerEpoch": 0, "GenerationIdOrMemberEpoch": -1, "Topics": commits(c)}


def committed(c: Client) -> None:
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1, "CommittedMetadata": ""}]} for topic in (c.open, c.secret)]
    c.s.coordinator(c.group)
    c.s.quiet("OffsetCommit", {"GroupId": c.group, "GenerationIdOrMemberEpoch": -1, "Topics": topics}, 9)


@row("OffsetFetch", "Describe group", "Describe topic")
def offset_fetch(c: Client) -> dict[str, Any]:
    committed(c)
    return {"GroupId": c.group, "Topics": c.named(PartitionIndexes=[0]), "Groups": [{"GroupId": c.group, "Topics": c.called(PartitionIndexes=[0])}]}


@row("OffsetFetch", "Describe group", "Describe topic", versions=(2, 10))
def offset_fetch_of_all(c: Client) -> dict[str, Any]:
    committed(c)
    return {"GroupId": c.group, "Topics": None, "Groups": [{"GroupId": c.group, "Topics": None}]}


@row("OffsetDelete", "Delete group", "Read topic")
def offset_delete(c: Client) -> dict[str, Any]:
    committed(c)
    return {"GroupId": c.group, "Topics": c.named(Partitions=[{"PartitionIndex": 0}])}


@row("JoinGroup", "Read group")
def join_group(c: Client) -> dict[str, Any]:
    # The timeout is too long, so that no member stays.
    return {"GroupId": c.s.coordinator(c.group), "SessionTimeoutMs": 1 << 30, "RebalanceTimeoutMs": 5000, "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": b""}]}


@row("SyncGroup", "Read group")
def sync_group(c: Client) -> dict[str, Any]:
    return {"GroupId": c.s.coordinator(c.group), "GenerationId": 1, "MemberId": "nobody", "ProtocolType": "consumer", "ProtocolName": "range"}


@row("Heartbeat", "Read group")
def heartbeat(c: Client) -> dict[str, Any]:
    return {"GroupId": c.s.coordinator(c.group), "GenerationId": 1, "MemberId": "nobody"}


@row("LeaveGroup", "Read group")
def leave_group(c: Client) -> dict[str, Any]:
    return {"GroupId": c.s.coordinator(c.group), "MemberId": "nobody", "Members": [{"MemberId": "nobody"}]}


@row("DescribeGroups", "Describe group")
def describe_groups(c: Client) -> dict[str, Any]:
    committed(c)
    return {"Groups": [c.group, "another"], "IncludeAuthorizedOperations": True}


@row("ListGroups", "Describe group")
def list_groups(c: Client) -> dict[str, Any]:
    committed(c)
    return {}


@row("DeleteGroups", "Delete group")
def delete_groups(c: Client) -> dict[str, Any]:
    committed(c)
    return {"GroupsNames": [c.group, "another"]}


@row("ConsumerGroupHeartbeat", "Read group", "Describe topic")
def consumer_group_heartbeat(c: Client) -> dict[str, Any]:
    return {"GroupId": c.s.coordinator(c.group), "MemberId": "", "MemberEpoch": 0, "RebalanceTimeoutMs": 5000, "SubscribedTopicNames": [c.open], "TopicPartitions": []}


@row("ShareGroupHeartbeat", "Read group", "Describe topic")
def share_group_heartbeat(c: Client) -> dict[str, Any]:
    return {"GroupId": c.s.coordinator(c.group), "MemberId": "member", "MemberEpoch": -7, "SubscribedTopicNames": [c.open]}


@row("StreamsGroupHeartbeat", "Read group", "Describe topic")
def streams_group_heartbeat(c: Client) -> dict[str, Any]:
    topology = {"Epoch": 0, "Subtopologies": [{"SubtopologyId": "a", "SourceTopics": [c.open], "CopartitionGroups": []}]}
    return {"GroupId": c.s.coordinator(c.group), "MemberId": "", "MemberEpoch": 0, "RebalanceTimeoutMs": 5000, "Topology": topology, "ActiveTasks": [], "StandbyTasks": [],
            "WarmupTasks": []}


@row("StreamsGroupTopologyDescriptionUpdate", "Read group")
def streams_group_topology(c: Client) -> dict[str, Any]:
    return {"GroupId": c.s.coordinator(c.group), "MemberId": "nobody", "TopologyDescription": {"Subtopologies": [], "GlobalStores": []}}


@row("ConsumerGroupDescribe", "Describe group")
def consumer_group_describe(c: Client) -> dict[str, Any]:
    return {"GroupIds": [c.s.coordinator(c.group)], "IncludeAuthorizedOperations": True}


@row("ShareGroupDescribe", "Describe group")
def share_group_describe(c: Client) -> dict[str, Any]:
    return {"GroupIds": [c.s.coordinator(c.group)], "IncludeAuthorizedOperations": True}


@row("StreamsGroupDescribe", "Describe group")
def streams_group_describe(c: Client) -> dict[str, Any]:
    return {"GroupIds": [c.s.coordinator(c.group)], "IncludeAuthorizedOperations": True}


@scenario("ConsumerGroupDescribe", acls=True)
def a_group_with_topics(s: Session) -> None:
    client = Client(s)
    Members(s, client.open, s.coordinator(client.group)).join("joins", "a", version=BEAT)
    for rights in (["Describe group"], ["Describe group", "Describe topic"]):
        client.may(rights)
        client.ask(" and ".join(rights), "ConsumerGroupDescribe", {"GroupIds": [client.group], "IncludeAuthorizedOperations": True})


@scenario("ConsumerGroupHeartbeat", versions=(1, 1), acls=True)
def topics_by_expression(s: Session) -> None:
    """The broker looks for the topics. The member gets only those that it may describe."""
    client = Client(s)
    client.may(["Read group", "Describe topic"])
    beat = {"GroupId": s.coordinator(client.group), "MemberId": "member", "RebalanceTimeoutMs": 60_000, "TopicPartitions": [],
            "SubscribedTopicRegex": client.open.replace("open", "(open|secret)")}
    epoch = 0

    def assigned() -> list[str]:
        nonlocal epoch
        client.connection.send("ConsumerGroupHeartbeat", BEAT, {**beat, "MemberEpoch": epoch})
        epoch = client.connection.receive("ConsumerGroupHeartbeat", BEAT)["MemberEpoch"]
        members = s.quiet("ConsumerGroupDescribe", {"GroupIds": [client.group]}, 1)["Groups"][0]["Members"]
        return [topic["TopicName"] for member in members for topic in member["Assignment"]["TopicPartitions"]]

    s.keep("the member's topics", "ConsumerGroupHeartbeat", BEAT, beat, {"Topics": s.until(assigned, "the member has topics")})


def shared(c: Client) -> dict[str, Any]:
    """Only with the topic that is always forbidden. With an authorizer, Kafka fails on ids that no topic has."""
    topics = [{"TopicId": topic["TopicId"], "Partitions": [{"PartitionIndex": 0}]} for topic in c.called()[1:2]]
    return {"GroupId": c.s.coordinator(c.group), "MemberId": "member", "Topics": topics}


@row("ShareFetch", "Read group")
def share_fetch(c: Client) -> dict[str, Any]:
    return {**shared(c), "MaxRecords": 1, "MaxBytes": 1 << 20}


@row("ShareAcknowledge", "Read group")
def share_acknowledge(c: Client) -> dict[str, Any]:
    c.s.quiet("ShareFetch", shared(c), 1)
    return {**shared(c), "ShareSessionEpoch": 1}


@row("DescribeShareGroupOffsets", "Describe group", "Describe topic")
def describe_share_group_offsets(c: Client) -> dict[str, Any]:
    return {"Groups": [{"GroupId": c.s.coordinator(c.group), "Topics": c.named("TopicName", Partitions=[0])[:2]}]}


@row("AlterShareGroupOffsets", "Read group", "Read topic")
def alter_share_group_offsets(c: Client) -> dict[str, Any]:
    return {"GroupId": c.s.coordinator(c.group), "Topics": c.named("TopicName", Partitions=[{"PartitionIndex": 0, "StartOffset": 0}])}


@row("DeleteShareGroupOffsets", "Delete group", "Read topic")
def delete_share_group_offsets(c: Client) -> dict[str, Any]:
    return {"GroupId": c.s.coordinator(c.group), "Topics": c.named("TopicName")}


# Transactions.


@row("InitProducerId", "Write id")
def init_producer_id(c: Client) -> dict[str, Any]:
    return {"TransactionalId": c.id, "TransactionTimeoutMs": 1 << 30}


@row("InitProducerId", "IdempotentWrite cluster", either=("Write topic",))
def init_producer_id_without_transactions(c: Client) -> dict[str, Any]:
    # Invalid, so that no answer has an id.
    return {"TransactionalId": None, "TransactionTimeoutMs": 1, "ProducerId": 5, "ProducerEpoch": -1}


@row("AddPartitionsToTxn", "Write id", "Write topic", versions=(0, 3))
def add_partitions_to_txn(c: Client) -> dict[str, Any]:
    return {"V3AndBelowTransactionalId": c.id, "V3AndBelowProducerId": 1 << 40, "V3AndBelowTopics": c.named(Partitions=[0])}


@row("AddPartitionsToTxn", "ClusterAction cluster", versions=(4, 5))
def add_partitions_to_txn_as_a_broker(c: Client) -> dict[str, Any]:
    return {"Transactions": [{"TransactionalId": c.id, "ProducerId": 1 << 40, "VerifyOnly": True, "Topics": c.named(Partitions=[0])}]}


@row("AddOffsetsToTxn", "Write id", "Read group")
def add_offsets_to_txn(c: Client) -> dict[str, Any]:
    return {"TransactionalId": c.id, "ProducerId": 1 << 40, "GroupId": c.s.coordinator(c.group)}


@row("EndTxn", "Write id")
def end_txn(c: Client) -> dict[str, Any]:
    return {"TransactionalId": c.id, "ProducerId": 1 << 40}


@row("DescribeTransactions", "Describe id")
def describe_transactions(c: Client) -> dict[str, Any]:
    return {"TransactionalIds": [c.id, "another"]}


@scenario("DescribeTransactions", acls=True)
def a_transaction_with_topics(s: Session) -> None:
    client, producer = Client(s), Producer(s)
    for topic in (client.open, client.secret):
        producer.add("a topic", topic)
    client.names["id"] = [producer.id]
    for rights in (["Describe id"], ["Describe id", "Describe topic"]):
        client.may(rights)
        client.ask(" and ".join(rights), "DescribeTransactions", {"TransactionalIds": [producer.id]})


@row("ListTransactions", "Describe id")
def list_transactions(c: Client) -> dict[str, Any]:
    return {"StateFilters": ["Ongoing"]}


@row("WriteTxnMarkers", "ClusterAction cluster", either=("Alter cluster",))
def write_txn_markers(c: Client) -> dict[str, Any]:
    return {"Markers": [{"ProducerId": 1 << 40, "Topics": [{"Name": c.unknown, "PartitionIndexes": [0, 1]}]}]}


# The cluster.


@row("DescribeCluster", "Describe cluster")
def describe_cluster(c: Client) -> dict[str, Any]:
    return {"IncludeClusterAuthorizedOperations": True}


@scenario("DescribeCluster", acls=True)
def describe_controllers(s: Session) -> None:
    client = Client(s)
    for rights in ([], ["Describe cluster"], ["Alter cluster"]):
        client.may(rights)
        s.ask(" ".join(["controllers", *rights]), "DescribeCluster", {"EndpointType": 2}, connection=s.controller(client.host))


@row("DescribeLogDirs", "Describe cluster")
def describe_log_dirs(c: Client) -> dict[str, Any]:
    return {"Topics": [{"Topic": c.open, "Partitions": [0]}]}


@row("AlterReplicaLogDirs", "Alter cluster")
def alter_replica_log_dirs(c: Client) -> dict[str, Any]:
    return {"Dirs": [{"Path": "/none", "Topics": [{"Name": c.open, "Partitions": [0, 1]}]}]}


@row("DescribeUserScramCredentials", "Describe cluster")
def describe_user_scram_credentials(c: Client) -> dict[str, Any]:
    return {"Users": [{"Name": "ann"}, {"Name": "bob"}]}


@row("AlterUserScramCredentials", "Alter cluster")
def alter_user_scram_credentials(c: Client) -> dict[str, Any]:
    new = {"Name": "ann", "Mechanism": 1, "Iterations": 1, "Salt": b"salt", "SaltedPassword": b"password"}
    return {"Deletions": [{"Name": "bob", "Mechanism": 1}, {"Name": "ann", "Mechanism": 2}], "Upsertions": [new]}


@row("DescribeQuorum", "Describe cluster")
def describe_quorum(c: Client) -> dict[str, Any]:
    return {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]}


@row("ElectLeaders", "Alter cluster")
def elect_leaders(c: Client) -> dict[str, Any]:
    return {"TopicPartitions": [{"Topic": c.open, "Partitions": [0, 1]}], "TimeoutMs": 5000}


@row("AlterPartitionReassignments", "Alter cluster")
def alter_partition_reassignments(c: Client) -> dict[str, Any]:
    return {"TimeoutMs": 5000, "Topics": c.named(Partitions=[{"PartitionIndex": 0, "Replicas": None}])}


@row("ListPartitionReassignments", "Describe cluster")
def list_partition_reassignments(c: Client) -> dict[str, Any]:
    return {"TimeoutMs": 5000, "Topics": c.named(PartitionIndexes=[0])}


@row("UpdateFeatures", "Alter cluster")
def update_features(c: Client) -> dict[str, Any]:
    return {"timeoutMs": 5000, "FeatureUpdates": [{"Feature": "none", "MaxVersionLevel": 1, "UpgradeType": 1}], "ValidateOnly": True}


@row("UnregisterBroker", "Alter cluster")
def unregister_broker(c: Client) -> dict[str, Any]:
    return {"BrokerId": 77}


@row("UnregisterController", "Alter cluster")
def unregister_controller(c: Client) -> dict[str, Any]:
    return {"ControllerId": 77}


@row("AddRaftVoter", "Alter cluster")
def add_raft_voter(c: Client) -> dict[str, Any]:
    return {"ClusterId": "another", "VoterId": 77, "Listeners": []}


@row("RemoveRaftVoter", "Alter cluster")
def remove_raft_voter(c: Client) -> dict[str, Any]:
    return {"ClusterId": "another", "VoterId": 77}


@row("DescribeAcls", "Describe cluster")
def describe_acls(c: Client) -> dict[str, Any]:
    return {**EVERY_ACL, "PrincipalFilter": "User:nobody", "HostFilter": None}


@row("CreateAcls", "Alter cluster")
def create_acls(c: Client) -> dict[str, Any]:
    return {"Creations": [c.acl("Read", "cluster", "wrong", c.host), c.acl("Read", "topic", "", c.host)]}


@row("DeleteAcls", "Alter cluster")
def delete_acls(c: Client) -> dict[str, Any]:
    return {"Filters": [{**EVERY_ACL, "PrincipalFilter": name, "HostFilter": None} for name in ("User:nobody", "User:no one")]}
