"""A replica that does not lead lacks records. It must not send a consumer to `auto.offset.reset`."""

from confluent_kafka import KafkaError
from folders import Clients
from losses import create, write
from nodes import Cluster, Node, eventually
from replication import in_sync


def fetch(node: Node, offset: int, rack: str) -> dict:
    """As KafkaJS, which names no leader epoch."""
    wanted = [{"Topic": "records", "Partitions": [{"Partition": 0, "CurrentLeaderEpoch": -1, "FetchOffset": offset, "PartitionMaxBytes": 1000}]}]
    answer = Clients([node]).ask("Fetch", 11, {"ReplicaId": -1, "MaxBytes": 1000, "Topics": wanted, "RackId": rack})
    return answer["Responses"][0]["Partitions"][0]


def fetch_error(node: Node, offset: int, rack: str = "") -> int:
    return fetch(node, offset, rack)["ErrorCode"]


def test_only_the_leader_tells_a_consumer_that_its_offset_does_not_exist() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        quorum, short, whole = cluster.nodes.values()
        create(quorum, "records", "2:3", "--config", "min.insync.replicas=1")
        write(quorum, "records", "both", 10)
        assert fetch_error(short, 15) == KafkaError.OFFSET_OUT_OF_RANGE
        assert fetch_error(whole, 15) == KafkaError.NOT_LEADER_FOR_PARTITION
        with_rack = fetch(whole, 15, "rack-3")
        assert (with_rack["ErrorCode"], with_rack["PreferredReadReplica"]) == (0, short.node_id)
        assert fetch_error(short, 15, "rack-3") == KafkaError.OFFSET_OUT_OF_RANGE

        assert short.stop() == 0
        eventually("it has left", lambda: in_sync(quorum, "records") == [1])
        write(quorum, "records", "one", 10)
        assert whole.stop() == 0
        cluster.restart(short)
        assert [fetch_error(short, 15, rack) for rack in ("", "rack-2")] == [KafkaError.NOT_LEADER_FOR_PARTITION] * 2
        assert fetch_error(short, 5) == 0
