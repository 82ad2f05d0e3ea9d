"""Committed records stay readable after a restart, even while too few replicas are in sync."""

import time

from losses import RECORDS, create, read, write
from nodes import Cluster, eventually
from replication import in_sync

INTERVAL = "replica.high.watermark.checkpoint.interval.ms"


def check_restart_without_follower(is_killed: bool) -> None:
    with Cluster(voters=1, outside=2, settings={INTERVAL: 100 if is_killed else 3_600_000}) as cluster:
        controller, leader, follower = cluster.nodes.values()
        create(controller, "records", "2:3", "--config", "min.insync.replicas=2", "--config", "unclean.leader.election.enable=true")
        write(controller, "records", "last")
        assert follower.stop() == 0
        eventually("the leader is alone", lambda: in_sync(controller, "records") == [1])

        if is_killed:
            # Nothing shows a checkpoint from outside. This is time for 50 of them.
            time.sleep(5)
            leader.kill()
        else:
            assert leader.stop() == 0
        cluster.restart(leader)
        assert read(controller, "records", "last") == RECORDS


def test_the_high_watermark_outlasts_a_stop() -> None:
    check_restart_without_follower(is_killed=False)


def test_the_high_watermark_outlasts_a_kill() -> None:
    check_restart_without_follower(is_killed=True)
