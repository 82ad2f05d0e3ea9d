"""A replica that has moved away and back is a new log."""

import time

from confirmed_retention import EAGER, QUICK, write_one_key
from losses import RECORDS, create, read
from nodes import Cluster, Node, eventually, tool
from old_copies import reassign

RATE = "log.cleaner.io.max.bytes.per.second"


def move(node: Node, replicas: list[int]) -> None:
    reassign(node, "--execute", replicas)
    ids = ",".join(map(str, replicas))
    eventually("it has moved", lambda: f"\tReplicas: {ids}\t" in tool("topics", "--describe", "--topic", "records", node=node))


def test_a_replica_that_returns_while_another_log_is_compacted_is_compacted_anew() -> None:
    cluster = Cluster(voters=1, outside=1, settings=QUICK | {"min.insync.replicas": 1})
    keeper, returning = cluster.nodes.values()
    keeper.settings["log.cleaner.enable"] = "false"
    with cluster:
        create(keeper, "records", "2:1", *EAGER)
        write_one_key(keeper, "records")
        eventually("its first copy is compacted", lambda: read(keeper, "records", "value") < RECORDS)

        tool("configs", "--alter", "--broker", "2", "--add-config", f"{RATE}=1", node=keeper)
        create(keeper, "slow", "2", *EAGER)
        write_one_key(keeper, "slow")
        # Nothing shows that this pass has begun.
        time.sleep(1)
        move(keeper, [1])
        eventually("its copy is gone", lambda: "deleted partitions" in returning.log)
        move(keeper, [2])

        tool("configs", "--alter", "--broker", "2", "--delete-config", RATE, node=keeper)
        eventually("its new copy is compacted", lambda: read(keeper, "records", "value") < RECORDS)
