#!/usr/bin/env python3
"""The folders of released versions, which every later version must open. Each is in folders/NAME.tar.xz, and folders/NAME.json says what clients saw in it.

folders.py write NAME PROGRAM [VOTERS] lets a released program write such a folder, with the Python of compat-tests/python/venv.sh.
"""

import hashlib
import json
import pathlib
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable

import releases
from nodes import CLUSTER_ID, JVM_OPTIONS, ROOT, Cluster, Node, brokers, eventually, until
from outcomes import require
from wire import records
from wire.connection import Connection

FOLDERS = pathlib.Path(__file__).resolve().parent / "folders"

# Small internal topics make small folders.
SETTINGS = {
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "group.initial.rebalance.delay.ms": 0,
    # The records of these folders become old.
    "log.retention.ms": -1,
    "offsets.retention.minutes": 2**31 - 1,
}

# The metadata quorum takes a snapshot after so many changes.
SNAPSHOT_ENTRIES = 2048

TOPIC, GROUP = 2, 32
# The type of key by which FindCoordinator finds the coordinator of a transactional id.
TRANSACTION = 1
# The attribute of a batch that belongs to a transaction.
TRANSACTIONAL = 0x10
NO_MEMBER = {"GenerationIdOrMemberEpoch": -1, "MemberId": "", "GroupInstanceId": None}


class Clients:
    """Sends requests to the broker that must answer them."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes
        self.connections: dict[str, Connection] = {}

    def ask(self, api: str, version: int, values: dict, address: str | None = None) -> dict:
        address = address or self.nodes[0].bootstrap
        if address not in self.connections:
            self.connections[address] = Connection(address, "folders")
        connection = self.connections[address]
        connection.send(api, version, values)
        return connection.receive(api, version, 30)

    def versions(self) -> dict[int, int]:
        """The newest version of each API."""
        return {key["ApiKey"]: key["MaxVersion"] for key in self.ask("ApiVersions", 3, {"ClientSoftwareName": "t", "ClientSoftwareVersion": "1"})["ApiKeys"]}

    def metadata(self) -> dict:
        return self.ask("Metadata", 12, {"Topics": None, "AllowAutoTopicCreation": False})

    def leader(self, topic: str, partition: int) -> str:
        """The address of a partition's leader."""

        def found() -> str | None:
            metadata = self.metadata()
            leaders = {(t["Name"], p["PartitionIndex"]): p["LeaderId"] for t in metadata["Topics"] for p in t["Partitions"]}
            addresses = {broker["NodeId"]: f"{broker['Host']}:{broker['Port']}" for broker in metadata["Brokers"]}
            return addresses.get(leaders.get((topic, partition), -1))

        return until(f"{topic}-{partition} has a leader", found)[0]

    def coordinator(self, group: str, key_type: int = 0) -> str:
        def found() -> str | None:
            answer = self.ask("FindCoordinator", 4, {"KeyType": key_type, "CoordinatorKeys": [group]})["Coordinators"][0]
            return None if answer["ErrorCode"] else f"{answer['Host']}:{answer['Port']}"

        return until(f"{group} has a coordinator", found)[0]

    def until_done(self, what: str, ask: Callable[[], dict]) -> dict:
        """Repeats a request until it has no error."""
        seen: list[dict] = []

        def done() -> dict | None:
            seen[:] = [ask()]
            return None if '"ErrorCode": 0' not in text(seen[0]) or has_error(seen[0]) else seen[0]

        try:
            return until(what, done)[0]
        except AssertionError as error:
            raise AssertionError(f"{error}: {text(seen[0])}") from error

    def write(self, topic: str, partition: int, batch: bytes) -> None:
        data = [{"Name": topic, "PartitionData": [{"Index": partition, "Records": batch}]}]
        body = {"Acks": -1, "TimeoutMs": 10000, "TopicData": data}
        self.until_done(f"a record in {topic}", lambda: self.ask("Produce", 9, body, self.leader(topic, partition)))

    def commit(self, group: str, offsets: dict[int, int], member: dict) -> None:
        partitions = [
            {"PartitionIndex": partition, "CommittedOffset": offset, "CommittedLeaderEpoch": 0, "CommittedMetadata": f"note {offset}"} for partition, offset in offsets.items()
        ]
        body = {"GroupId": group, **member, "Topics": [{"Name": "letters", "Partitions": partitions}]}
        self.until_done(f"{group} commits", lambda: self.ask("OffsetCommit", 9, body, self.coordinator(group)))


def text(value: object) -> str:
    return json.dumps(value, default=str, sort_keys=True)


def has_error(answer: object) -> bool:
    if isinstance(answer, dict):
        return answer.get("ErrorCode", 0) != 0 or any(has_error(value) for value in answer.values())
    return isinstance(answer, list) and any(has_error(value) for value in answer)


def fill(clients: Clients) -> None:
    """Writes something of everything that the release can store."""
    offered, brokers = clients.versions(), len(clients.nodes)
    replicas = min(brokers, 3)

    def create(name: str, partitions: int, **configs: object) -> None:
        entries = [{"Name": key.replace("_", "."), "Value": str(value)} for key, value in configs.items()]
        topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": replicas, "Configs": entries}
        clients.until_done(f"{name} is created", lambda: clients.ask("CreateTopics", 7, {"Topics": [topic], "timeoutMs": 30000}))

    create("letters", 3)
    create("diary", 1, cleanup_policy="compact", segment_ms=86400000)
    create("burnt", 1)
    for partition in range(3):
        clients.write("letters", partition, records.batch((b"one", b"two"), keys=[b"a", None], headers=[(b"from", b"me"), (b"to", None)]))
    clients.write("letters", 0, records.batch(tuple(b"%d" % number for number in range(50)), codec=records.GZIP))
    for number in range(2):
        producer = clients.until_done("a producer id", lambda: clients.ask("InitProducerId", 4, {"TransactionalId": None, "TransactionTimeoutMs": 60000}))["ProducerId"]
        for sequence in range(0, 6, 2):
            batch = records.batch((b"x", b"y"), producer_id=producer, producer_epoch=number, base_sequence=sequence)
            clients.write("letters", 1, batch)
    for number in range(4):
        clients.write("diary", 0, records.batch((b"%d" % number,), keys=[b"day-%d" % (number % 2)]))
    clients.write("burnt", 0, records.batch((b"secret",)))
    deleted = {"Topics": [{"Name": "letters", "Partitions": [{"PartitionIndex": 2, "Offset": 1}]}], "TimeoutMs": 30000}
    clients.until_done("records are deleted", lambda: clients.ask("DeleteRecords", 2, deleted, clients.leader("letters", 2)))

    clients.commit("classic-readers", {0: 7, 1: 2, 2: 1}, NO_MEMBER)
    clients.commit("classic-readers", {0: 9}, NO_MEMBER)
    if 68 in offered:  # ConsumerGroupHeartbeat
        join_and_commit(clients)
    if 91 in offered:  # AlterShareGroupOffsets
        offsets = [{"TopicName": "letters", "Partitions": [{"PartitionIndex": 0, "StartOffset": 5}]}]
        share = {"GroupId": "sharers", "Topics": offsets}
        clients.until_done("a share group", lambda: clients.ask("AlterShareGroupOffsets", 0, share, clients.coordinator("sharers")))

    configs = [(4, "", "log.cleaner.threads", "2"), (4, "1", "log.retention.ms", "-1"), (TOPIC, "letters", "retention.ms", "-1")]
    if 74 in offered:  # groups have configurations
        configs.append((GROUP, "modern-readers", "consumer.session.timeout.ms", "46000"))
    for kind, name, key, value in configs:
        change = {"Name": key, "ConfigOperation": 0, "Value": value}
        body = {"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": [change]}], "ValidateOnly": False}
        address = next((node.bootstrap for node in clients.nodes if kind == 4 and str(node.node_id) == name), None)
        clients.until_done(f"{key} is set", lambda body=body, address=address: clients.ask("IncrementalAlterConfigs", 1, body, address))
    if 49 in offered:  # AlterClientQuotas
        for entity, key, value in (
            ([("client-id", "reports")], "consumer_byte_rate", 1e6),
            ([("user", None), ("client-id", "x")], "request_percentage", 150.5),
            ([("ip", None)], "connection_creation_rate", 1000),
        ):
            named = [{"EntityType": kind, "EntityName": name} for kind, name in entity]
            body = {"Entries": [{"Entity": named, "Ops": [{"Key": key, "Value": value, "Remove": False}]}], "ValidateOnly": False}
            clients.until_done(f"{key} is a quota", lambda body=body: clients.ask("AlterClientQuotas", 1, body))
    if 51 in offered:  # AlterUserScramCredentials came with the same release as transactions
        create("ledger", 1)
        write_transactions(clients)
        user = {"Name": "felice", "Mechanism": 2, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": bytes(64)}
        clients.until_done("a user", lambda: clients.ask("AlterUserScramCredentials", 0, {"Deletions": [], "Upsertions": [user]}))
    # Now the metadata log becomes a snapshot. What comes last is only in the log.
    for number in range(SNAPSHOT_ENTRIES + 10):
        change = {"Name": "max.message.bytes", "ConfigOperation": 0, "Value": str(1_000_000 + number)}
        clients.ask("IncrementalAlterConfigs", 1, {"Resources": [{"ResourceType": TOPIC, "ResourceName": "diary", "Configs": [change]}], "ValidateOnly": False})
    clients.until_done("burnt is deleted", lambda: clients.ask("DeleteTopics", 5, {"TopicNames": ["burnt"], "TimeoutMs": 30000}))


def write_transactions(clients: Clients) -> None:
    """Three transactions of one producer. The second one is aborted."""
    body = {"TransactionalId": "clerk", "TransactionTimeoutMs": 60000, "ProducerId": -1, "ProducerEpoch": -1}
    given = clients.until_done("a producer id", lambda: clients.ask("InitProducerId", 4, body, clients.coordinator("clerk", TRANSACTION)))
    producer = {"TransactionalId": "clerk", "ProducerId": given["ProducerId"], "ProducerEpoch": given["ProducerEpoch"]}
    for commits in (True, False, True):
        batch = records.batch((b"entry",), producer_id=producer["ProducerId"], producer_epoch=producer["ProducerEpoch"], base_sequence=0, attributes=TRANSACTIONAL)
        data = [{"Name": "ledger", "PartitionData": [{"Index": 0, "Records": batch}]}]
        write = {"TransactionalId": "clerk", "Acks": -1, "TimeoutMs": 10000, "TopicData": data}
        clients.until_done("a record in a transaction", lambda write=write: clients.ask("Produce", 12, write, clients.leader("ledger", 0)))
        end = {**producer, "Committed": commits}
        ended = clients.until_done("the transaction ends", lambda end=end: clients.ask("EndTxn", 5, end, clients.coordinator("clerk", TRANSACTION)))
        producer["ProducerEpoch"] = ended["ProducerEpoch"]
    eventually("the last marker is written", lambda: committed_records(clients)["stable"] == 6)


def committed_records(clients: Clients) -> dict:
    """What tells a read_committed consumer of `ledger` which records count."""
    wanted = [{"Topic": "ledger", "Partitions": [{"Partition": 0, "CurrentLeaderEpoch": -1, "FetchOffset": 0, "LastFetchedEpoch": -1, "LogStartOffset": -1, "PartitionMaxBytes": 1 << 20}]}]
    body = {"ReplicaId": -1, "MaxWaitMs": 100, "MinBytes": 1, "MaxBytes": 1 << 20, "IsolationLevel": 1, "SessionId": 0, "SessionEpoch": -1, "Topics": wanted, "ForgottenTopicsData": [], "RackId": ""}
    fetched = clients.until_done("the committed records", lambda: clients.ask("Fetch", 12, body, clients.leader("ledger", 0)))
    partition = fetched["Responses"][0]["Partitions"][0]
    return {"stable": partition["LastStableOffset"], "aborted": partition["AbortedTransactions"]}


def more(clients: Clients) -> None:
    """Writes a little to what `fill` has made."""
    clients.write("letters", 0, records.batch((b"more",)))
    clients.write("diary", 0, records.batch((b"more",), keys=[b"day-0"]))
    clients.commit("classic-readers", {0: 10}, NO_MEMBER)


def join_and_commit(clients: Clients) -> None:
    """A member of the consumer protocol joins, commits and leaves."""
    group, member = "modern-readers", "AAAAAAAAAAAAAAAAAAAAAA"

    def beat(epoch: int, **more: object) -> dict:
        body = {"GroupId": group, "MemberId": member, "MemberEpoch": epoch, "InstanceId": None, "RackId": None, "RebalanceTimeoutMs": 60000}
        body |= {"SubscribedTopicNames": ["letters"], "ServerAssignor": None, "TopicPartitions": [], **more}
        return clients.until_done("the member joins", lambda: clients.ask("ConsumerGroupHeartbeat", 0, body, clients.coordinator(group)))

    epoch = beat(0)["MemberEpoch"]
    clients.commit(group, {0: 3, 1: 4}, {"GenerationIdOrMemberEpoch": epoch, "MemberId": member, "GroupInstanceId": None})
    beat(-1)


def contents(clients: Clients) -> dict:
    """All that clients can see and that a restart must not change."""
    offered, metadata = clients.versions(), clients.metadata()
    topics = sorted(topic["Name"] for topic in metadata["Topics"])
    answer: dict = {"cluster": metadata["ClusterId"], "topics": {}, "partitions": {}, "groups": {}}
    kinds = [(TOPIC, topic) for topic in topics] + [(4, ""), (4, "1")] + ([(GROUP, "modern-readers")] if 74 in offered else [])
    for kind, name in kinds:
        body = {"Resources": [{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": None}], "IncludeSynonyms": False, "IncludeDocumentation": False}
        address = next((node.bootstrap for node in clients.nodes if kind == 4 and str(node.node_id) == name), None)
        configs = clients.ask("DescribeConfigs", 4, body, address)["Results"][0]["Configs"]
        # Other sources are the node's file and the defaults.
        own = {config["Name"]: config["Value"] for config in configs if config["ConfigSource"] in (1, 2, 3, 8)}
        answer.setdefault("configs", {})[f"{kind}/{name}"] = dict(sorted(own.items()))
    for topic in metadata["Topics"]:
        name = topic["Name"]
        replicas = {str(p["PartitionIndex"]): sorted(p["ReplicaNodes"]) for p in topic["Partitions"]}
        answer["topics"][name] = {"id": topic["TopicId"], "internal": topic["IsInternal"], "replicas": replicas}
        if not topic["IsInternal"]:
            for partition in range(len(topic["Partitions"])):
                answer["partitions"][f"{name}-{partition}"] = partition_contents(clients, name, topic["TopicId"], partition)
    listed = [group for node in clients.nodes for group in clients.ask("ListGroups", 4, {"StatesFilter": []}, node.bootstrap)["Groups"]]
    groups = {group["GroupId"]: group["ProtocolType"] for group in listed}
    for group in sorted(name for name, protocol in groups.items() if protocol != "share"):
        body = {"Groups": [{"GroupId": group, "MemberId": None, "MemberEpoch": -1, "Topics": None}], "RequireStable": False}
        offsets = clients.until_done(f"{group}'s offsets", lambda body=body, group=group: clients.ask("OffsetFetch", 9, body, clients.coordinator(group)))
        answer["groups"][group] = offsets["Groups"][0]["Topics"]
        for topic in answer["groups"][group]:
            topic["Partitions"].sort(key=lambda partition: partition["PartitionIndex"])
    if "sharers" in groups:
        body = {"Groups": [{"GroupId": "sharers", "Topics": None}]}
        offsets = clients.until_done("the share group", lambda: clients.ask("DescribeShareGroupOffsets", 0, body, clients.coordinator("sharers")))
        partitions = [partition for topic in offsets["Groups"][0]["Topics"] for partition in topic["Partitions"]]
        answer["groups"]["sharers"] = {str(p["PartitionIndex"]): p["StartOffset"] for p in partitions}
    if 48 in offered:  # DescribeClientQuotas
        entries = clients.ask("DescribeClientQuotas", 1, {"Components": [], "Strict": False})["Entries"]
        answer["quotas"] = sorted(entries, key=text)
    if "ledger" in topics:
        asked = {"TransactionalIds": ["clerk"]}
        described = clients.until_done("the producer", lambda: clients.ask("DescribeTransactions", 0, asked, clients.coordinator("clerk", TRANSACTION)))
        answer["transactions"] = {**committed_records(clients), "producers": described["TransactionStates"]}
        answer["users"] = clients.ask("DescribeUserScramCredentials", 0, {"Users": None})["Results"]
    return json.loads(text(answer))


def partition_contents(clients: Clients, name: str, topic_id: object, partition: int) -> dict:
    leader = clients.leader(name, partition)
    ends = {}
    for what, timestamp in (("start", -2), ("end", -1)):
        wanted = [{"Name": name, "Partitions": [{"PartitionIndex": partition, "CurrentLeaderEpoch": -1, "Timestamp": timestamp}]}]
        answer = clients.until_done(f"the {what} of {name}-{partition}", lambda wanted=wanted: clients.ask("ListOffsets", 7, {"ReplicaId": -1, "IsolationLevel": 0, "Topics": wanted}, leader))
        ends[what] = answer["Topics"][0]["Partitions"][0]["Offset"]
    wanted = [{"TopicId": topic_id, "Partitions": [{"Partition": partition, "CurrentLeaderEpoch": -1, "FetchOffset": ends["start"], "LastFetchedEpoch": -1, "LogStartOffset": -1, "PartitionMaxBytes": 1 << 20}]}]
    body = {"MaxWaitMs": 100, "MinBytes": 1, "MaxBytes": 1 << 20, "IsolationLevel": 0, "SessionId": 0, "SessionEpoch": -1, "Topics": wanted, "ForgottenTopicsData": [], "RackId": ""}
    fetched = clients.until_done(f"the records of {name}-{partition}", lambda: clients.ask("Fetch", 13, body, leader))
    data = fetched["Responses"][0]["Partitions"][0]["Records"] or b""
    batches = records.decode(data, opened=True) if isinstance(data, bytes) else data
    producers = clients.ask("DescribeProducers", 0, {"Topics": [{"Name": name, "PartitionIndexes": [partition]}]}, leader)
    active = producers["Topics"][0]["Partitions"][0]["ActiveProducers"]
    return {
        **ends,
        "records": [{key: batch[key] for key in ("BaseOffset", "Count", "ProducerId", "ProducerEpoch", "BaseSequence", "MaxTimestamp")} for batch in batches],
        "hash": hashlib.sha256(text([batch["Records"] for batch in batches]).encode()).hexdigest(),
        "producers": sorted(active, key=lambda producer: producer["ProducerId"]),
    }


def without_diary(file: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """RocksDB writes logs and options for people."""
    return None if pathlib.PurePath(file.name).name.startswith(("LOG", "OPTIONS")) else file


def write_folder(name: str, program: str, voters: int) -> None:
    with Cluster(voters=voters, kind=releases.of(program), settings=SETTINGS) as cluster:
        nodes = list(cluster.nodes.values())
        fill(Clients(nodes))
        # What is stored late, such as the state of producers.
        time.sleep(2)
        seen = contents(Clients(nodes))
        # At the next start, RocksDB drops what the snapshot has made superfluous.
        for node in nodes:
            node.stop()
        for node in nodes:
            node.start()
        cluster.until_ready()
        for node in nodes:
            node.stop()
        FOLDERS.mkdir(exist_ok=True)
        with tarfile.open(FOLDERS / f"{name}.tar.xz", "w:xz", preset=9) as packed:
            for node in nodes:
                packed.add(node.folder / "data", f"node-{node.node_id}/data", filter=without_diary)
        (FOLDERS / f"{name}.json").write_text(json.dumps(seen, indent=1, sort_keys=True) + "\n")
        print(f"{name}: {(FOLDERS / f'{name}.tar.xz').stat().st_size} bytes")


def opened(name: str) -> Cluster:
    """A cluster, not started yet, on what a release wrote."""
    with tarfile.open(FOLDERS / f"{name}.tar.xz") as packed:
        voters = len({member.name.split("/")[0] for member in packed})
        cluster = Cluster(voters=voters, settings=SETTINGS)
        packed.extractall(cluster.folder, filter="data")
    return cluster


def test_folders_of_every_release_open() -> None:
    names = sorted(described.stem for described in FOLDERS.glob("*.json"))
    assert set(releases.FORMATS) <= set(names), "each release needs a stored folder"
    for name in names:
        with opened(name) as cluster:
            expected = json.loads((FOLDERS / f"{name}.json").read_text())
            assert expected["cluster"] == CLUSTER_ID
            seen = contents(Clients(list(cluster.nodes.values())))
            for part, known in expected.items():
                assert known == seen.get(part), f"{name}, {part}: {text(known)}\n{text(seen.get(part))}"


def test_kafkas_own_tool_turns_on_what_an_old_folder_lacks() -> None:
    require("java", "mvn")
    class_path = brokers.class_path(ROOT / "compat-tests" / "tools" / "pom.xml", "tools-suite")
    with opened("a3b8f0e") as cluster:
        node = cluster.nodes[1]
        command = ["java", *JVM_OPTIONS, "-cp", class_path, "org.apache.kafka.tools.FeatureCommand"]
        ran = subprocess.run([*command, "--bootstrap-server", node.bootstrap, "upgrade", "--release-version", "4.4"], capture_output=True, text=True, timeout=120, check=False)
        assert ran.returncode == 0, ran.stdout + ran.stderr
        clients = Clients([node])
        join_and_commit(clients)


if __name__ == "__main__":
    if len(sys.argv) < 4 or sys.argv[1] != "write":
        sys.exit(__doc__)
    write_folder(sys.argv[2], sys.argv[3], int(sys.argv[4]) if len(sys.argv) > 4 else 1)
