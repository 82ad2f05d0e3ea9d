"""A person has elected a replica that lacked records. Then the former leader returns, and nothing more may be lost."""

import json
import re
from collections.abc import Callable

from disk_policy import small_disk, write_until_refused
from load import read_all
from losses import create, log_dirs, write
from nodes import Cluster, Node, eventually, tool
from replication import in_sync, until_in_sync


def elect(quorum: Node, kind: str, node_id: int) -> None:
    def leads() -> bool:
        tool("leader-election", "--election-type", kind, "--all-topic-partitions", node=quorum, check=False)
        return f"Leader: {node_id}" in tool("topics", "--describe", "--topic", "records", node=quorum)

    eventually("it leads", leads)


def lose(cluster: Cluster, write_more: Callable[[], None]) -> None:
    """Only node 2 gets these writes, and is killed. Node 3 leads without them."""
    quorum, former, other = cluster.nodes.values()
    assert other.stop() == 0
    eventually("it has left", lambda: in_sync(quorum, "records") == [1])
    write_more()
    former.kill()
    cluster.restart(other)
    elect(quorum, "unclean", 3)


def lose_records(cluster: Cluster, count: int) -> None:
    """From offset 10 on."""
    quorum = cluster.nodes[1]
    create(quorum, "records", "2:3", "--config", "min.insync.replicas=1")
    write(quorum, "records", "before", 10)
    lose(cluster, lambda: write(quorum, "records", "lost", count))


def saved_after_return(cluster: Cluster) -> list[int]:
    cluster.restart(cluster.nodes[2])
    until_in_sync(cluster, 2, "records")
    (saved,) = log_dirs(cluster.nodes[2])[0].glob("truncated/records-0/*.committed.log")
    return [int(number) for number in re.findall(rb"lost-(\d+)\x00", saved.read_bytes())]


def test_a_former_leader_saves_the_tail_above_its_high_watermark() -> None:
    """A replica stores its high watermark with the next write, so it never covers the last acknowledged one."""
    with Cluster(voters=1, outside=2) as cluster:
        lose_records(cluster, 1)
        assert saved_after_return(cluster) == [0]


def test_a_former_leader_saves_its_tail_although_others_at_these_offsets_were_deleted() -> None:
    # At the end of its log, and beyond.
    for start_offset in (30, 50):
        with Cluster(voters=1, outside=2) as cluster:
            lose_records(cluster, 20)
            write(cluster.nodes[1], "records", "after", 50)
            offsets = cluster.folder / "offsets.json"
            offsets.write_text(json.dumps({"version": 1, "partitions": [{"topic": "records", "partition": 0, "offset": start_offset}]}))
            tool("delete-records", "--offset-json-file", offsets, node=cluster.nodes[1])
            assert saved_after_return(cluster) == list(range(20))


def test_a_former_leader_gets_back_the_value_that_it_has_compacted_for_a_lost_one() -> None:
    with Cluster(voters=1, outside=2, settings={"log.cleaner.backoff.ms": 100}) as cluster:
        quorum, former, _ = cluster.nodes.values()
        configs = ["min.insync.replicas=1", "cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0"]
        create(quorum, "records", "2:3", *(f"--config={config}" for config in configs))

        def put(lines: str) -> None:
            tool("console-producer", "--topic", "records", "--property", "parse.key=true", node=quorum, given=lines)

        def values() -> list[str]:
            return [record.value for record in read_all(quorum.bootstrap, "records", 1, "")]

        def replace_value() -> None:
            put("key\tlost\n")
            eventually("it is compacted", lambda: values() == ["stays", "lost"])

        put("key\tfirst\nother\tstays\n")
        lose(cluster, replace_value)
        cluster.restart(former)
        until_in_sync(cluster, 2, "records")
        elect(quorum, "preferred", 2)
        assert values() == ["first", "stays"]


def test_a_former_leader_saves_an_ordinary_tail_on_a_full_disk() -> None:
    """The topic allows unclean elections, so the tail goes into the same kind of file as after a failover."""
    with small_disk({}, outside=2, node_id=2) as cluster:
        quorum, former, _ = cluster.nodes.values()
        create(quorum, "records", "2:3", "--config", "min.insync.replicas=1", "--config", "unclean.leader.election.enable=true")
        create(quorum, "filler", "2")
        write(quorum, "records", "before", 10)

        def write_and_fill() -> None:
            write(quorum, "records", "lost", 1)
            write_until_refused(quorum, "filler", 0)

        lose(cluster, write_and_fill)
        # A start frees some space.
        (log_dirs(former)[0] / "other-file").write_bytes(bytes(1 << 20))
        cluster.restart(former)
        eventually("it is saved", lambda: any(b"lost-0" in path.read_bytes() for path in former.folder.glob("data/truncated/*/*")))
        assert write_until_refused(quorum, "filler", 0) == 0
