"""A producer sends a batch again that was deleted meanwhile, as Kafka Streams does with its repartition topics."""

import contextlib

from losses import create
from nodes import Cluster, Node, until
from raw_batches import ask, batch_of_new_producer, send
from replication import in_sync, until_in_sync
from wire import records
from wire.connection import Connection

# More than the leader tells in one answer.
OTHER_PRODUCERS = 10_001


def write_as_other_producers(node: Node) -> None:
    with contextlib.closing(Connection(node.bootstrap)) as connection:
        for producer_id in range(1_000_000, 1_000_000 + OTHER_PRODUCERS):
            batch = records.batch(producer_id=producer_id, producer_epoch=0, base_sequence=0)
            topics = [{"Name": "records", "PartitionData": [{"Index": 0, "Records": batch}]}]
            connection.send("Produce", 9, {"Acks": 1, "TimeoutMs": 30000, "TopicData": topics})
            assert connection.receive("Produce", 9, 60)["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0


def test_a_follower_that_has_started_over_knows_the_retry_of_a_deleted_batch() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, leader, follower = cluster.nodes.values()
        create(controller, "records", "2:3", "--config", "min.insync.replicas=1")
        until_in_sync(cluster, 2, "records")
        assert follower.stop() == 0

        deleted, kept = batch_of_new_producer(leader), batch_of_new_producer(leader)
        assert send(leader, deleted) == 0
        write_as_other_producers(leader)
        start = send(leader, kept)
        request = {"TimeoutMs": 30000, "Topics": [{"Name": "records", "Partitions": [{"PartitionIndex": 0, "Offset": start}]}]}
        [answer] = ask(leader, "DeleteRecords", 2, request)["Topics"][0]["Partitions"]
        assert (answer["ErrorCode"], answer["LowWatermark"]) == (0, start), answer

        cluster.restart(follower)
        until("it has started over", lambda: "starting over" in follower.log and in_sync(controller, "records") == [2])
        assert leader.stop() == 0
        for _ in ("as it has learned them", "as it has stored them"):
            offsets = send(follower, deleted), send(follower, kept)
            assert offsets == (0, start), f"a retry is stored again: {offsets}"
            follower.kill()
            cluster.restart(follower)
