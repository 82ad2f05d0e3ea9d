"""The first node goes back to a disk snapshot from the time when it was the only voter."""

from founding import Machines, machines, topics, until_all_vote
from losses import RECORDS, create, log_dirs, read, write
from nodes import Node, eventually, tool, until
from releases import VERSION_0_2, of, released
from replication import in_sync
from runner import Schedule
from snapshots import rolled_back


def start_old_node(made: Machines) -> Node:
    node = made.node(1, [1])
    old = made.nodes[1] = of(released(VERSION_0_2))(1, node.port, node.settings, node.folder)
    until("0.2.0 is ready", old.start().is_ready)
    return old


@Schedule(seconds=20)
def test_a_snapshot_of_the_only_voter_loses_nothing_of_the_later_voters() -> None:
    """The upgrade from 0.2.0 is not finalised, so the metadata do not show that there are two histories."""
    with machines() as made:
        old = start_old_node(made)
        create(old, "single", "1")
        write(old, "single", "before")
        assert old.stop() == 0

        first, second, third = (made.start(number, [1]) for number in (1, 2, 3))
        create(first, "shared", "1:2:3")
        write(first, "shared", "before")
        with rolled_back(first):
            made.give_vote(2)
            made.give_vote(3)
            until_all_vote(first, [1, 2, 3])
            create(first, "newer", "1:2:3")
            for topic in ("shared", "newer"):
                write(first, topic, "after")
            second.kill()
            third.kill()

        # Nobody can tell it. Its members change, so no entry that the others know of is from the time of these members.
        until("it goes on alone", first.start().is_ready)
        tool("cluster", "unregister-controller", "--id", 3, node=first)
        create(first, "unheard", "1")
        write(first, "unheard", "meanwhile")

        second.start()
        until("one of them stops", lambda: (first.process.poll(), second.process.poll()) != (None, None))
        assert second.process.poll() is None and "Start it again" in first.log

        for node in (third.start(), first.start(), second):
            until(f"node {node.node_id} is ready", node.is_ready)
        eventually("all are in sync", lambda: in_sync(first, "shared") == in_sync(first, "newer") == [3])
        assert {"single", "shared", "newer"} <= topics(first)
        for topic, name in (("single", "before"), ("shared", "before"), ("shared", "after"), ("newer", "after")):
            assert read(first, topic, name) == RECORDS, f"{topic}: {name}"
        eventually("it keeps the unknown topic", lambda: "They are kept" in first.log)


def test_a_snapshot_from_before_the_upgrade_waits_for_the_later_voters_once_it_has_heard_them() -> None:
    with machines() as made:
        old = start_old_node(made)
        with rolled_back(old):
            assert old.stop() == 0
            first, second, third = (made.start(number, [1]) for number in (1, 2, 3))
            made.give_vote(2)
            made.give_vote(3)
            until_all_vote(first, [1, 2, 3])
            create(first, "newer", "1:2:3")
            write(first, "newer", "after")
            first.kill()

        first.start()
        until("it stops", lambda: first.process.poll() is not None)
        assert "Start it again" in first.log
        second.kill()
        third.kill()
        # As if it had heard them before the end of its start.
        (log_dirs(first)[0] / "history" / "joinable").unlink(missing_ok=True)

        log_bytes = len(first.log)
        first.start()
        until("it waits or goes on", lambda: first.is_ready() or "ottla.restore.alone" in first.log[log_bytes:])
        assert not first.is_ready(), "it goes on with its old metadata"
        for node in (second.start(), third.start(), first):
            until(f"node {node.node_id} is ready", node.is_ready)
        assert read(first, "newer", "after") == RECORDS
