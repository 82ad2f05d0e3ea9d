"""A consumer's fetch must not wait for its `fetch.max.wait.ms` when the broker has something to say."""

import contextlib
from typing import Any

from confluent_kafka import KafkaError
from losses import create, write
from nodes import Cluster
from wire.connection import Connection

VERSION = 11
MAX_WAIT_MS = 120_000
ANSWER_WITHIN_S = 30


def request(*topics: str, offset: int = 0, min_bytes: int = 1, rack: str = "") -> dict[str, Any]:
    partition = {"Partition": 0, "CurrentLeaderEpoch": -1, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}
    wanted = [{"Topic": topic, "Partitions": [partition]} for topic in topics]
    return {"ReplicaId": -1, "MaxWaitMs": MAX_WAIT_MS, "MinBytes": min_bytes, "MaxBytes": 1 << 20, "Topics": wanted, "RackId": rack}


def test_a_fetch_learns_at_once_that_another_broker_has_one_of_its_partitions() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        node = cluster.nodes[1]
        create(node, "here", "1")
        create(node, "elsewhere", "2")
        write(node, "here", "read", 1)
        write(node, "elsewhere", "unread", 1)

        with contextlib.closing(Connection(node.bootstrap)) as connection:
            connection.send("Fetch", VERSION, request("here", "elsewhere", offset=1))
            answer = connection.receive("Fetch", VERSION, ANSWER_WITHIN_S)
        errors = {topic["Topic"]: topic["Partitions"][0]["ErrorCode"] for topic in answer["Responses"]}
        assert errors == {"here": 0, "elsewhere": KafkaError.NOT_LEADER_FOR_PARTITION}


def test_a_fetch_at_a_follower_is_answered_once_it_has_its_min_bytes() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        leader, follower = cluster.nodes.values()
        create(leader, "records", "1:2")
        write(leader, "records", "first", 1)

        with contextlib.closing(Connection(follower.bootstrap)) as connection:
            connection.send("Fetch", VERSION, request("records", min_bytes=2000, rack="rack-2"))
            write(leader, "records", "later", 500)
            answer = connection.receive("Fetch", VERSION, ANSWER_WITHIN_S)
        [partition] = answer["Responses"][0]["Partitions"]
        assert partition["ErrorCode"] == 0 and len(partition["Records"]) >= 2000
