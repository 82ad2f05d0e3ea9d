"""Replicas that could differ although all are in sync. `src/broker/sim/cluster/divergence.rs` has more such histories."""

from concurrent.futures import ThreadPoolExecutor, wait

from damage import values
from disks import store
from losses import create, damage, write
from nodes import Cluster, eventually, tool
from replication import until_in_sync


def test_the_hole_of_a_repair_is_filled_after_an_unclean_election() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        quorum, repaired, intact = cluster.nodes.values()
        create(quorum, "records", "2:3", "--config", "unclean.leader.election.enable=true")
        for name in ("first", "second", "third"):
            write(quorum, "records", name)
        written = values(quorum)

        assert repaired.stop() == 0
        assert intact.stop() == 0
        damage(repaired, b"second-17")
        assert "removed" in store(repaired, "repair", "--yes")
        cluster.restart(repaired)
        eventually("it leads", lambda: "Leader: 2" in tool("topics", "--describe", "--topic", "records", node=quorum))
        with ThreadPoolExecutor() as threads:
            meanwhile = threads.submit(values, quorum)
            assert not wait([meanwhile], 2).done, "a consumer skips the hole"
            cluster.restart(intact)
            assert meanwhile.result() == written

        eventually("it is mended", lambda: "has all records again" in repaired.log)
        until_in_sync(cluster, 2, "records")
        assert intact.stop() == 0
        assert values(quorum) == written
