"""A producer sends a batch again that was deleted meanwhile, as Kafka Streams does with its repartition topics."""

from losses import create
from nodes import Cluster, until
from raw_batches import ask, batch_of_new_producer, send
from replication import in_sync, until_in_sync


def test_a_follower_that_has_started_over_knows_the_retry_of_a_deleted_batch() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, leader, follower = cluster.nodes.values()
        create(controller, "records", "2:3", "--config", "min.insync.replicas=1")
        until_in_sync(cluster, 2, "records")
        assert follower.stop() == 0

        deleted, kept = batch_of_new_producer(leader), batch_of_new_producer(leader)
        assert (send(leader, deleted), send(leader, kept)) == (0, 1)
        request = {"TimeoutMs": 30000, "Topics": [{"Name": "records", "Partitions": [{"PartitionIndex": 0, "Offset": 1}]}]}
        [answer] = ask(leader, "DeleteRecords", 2, request)["Topics"][0]["Partitions"]
        assert (answer["ErrorCode"], answer["LowWatermark"]) == (0, 1), answer

        cluster.restart(follower)
        until("it has started over", lambda: "starting over" in follower.log and in_sync(controller, "records") == [2])
        assert leader.stop() == 0
        for _ in ("as it has learned them", "as it has stored them"):
            offsets = send(follower, deleted), send(follower, kept)
            assert offsets == (0, 1), f"a retry is stored again: {offsets}"
            follower.kill()
            cluster.restart(follower)
