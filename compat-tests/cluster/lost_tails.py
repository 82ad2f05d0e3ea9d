"""A partition loses records that a group has read, and new records get their offsets. The group must read the new ones."""

import contextlib
import os
import pathlib
import shutil
from collections.abc import Iterable, Iterator

from confluent_kafka import Consumer, TopicPartition
from damage import record_files
from disks import store
from hanging_transactions import damage_last
from losses import create, log_dirs, lose_power, write
from nodes import Cluster, Node, eventually, resume, run, tool, until
from replication import in_sync
from share import GROUP, TOPIC, Worker, lags
from snapshots import UNPROVEN, block_device, freeze, generation

SETTINGS = {"offsets.topic.replication.factor": 1, "share.coordinator.state.topic.replication.factor": 1, "share.coordinator.state.topic.min.isr": 1}


def client(node: Node, group: str) -> contextlib.closing[Consumer]:
    return contextlib.closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": group, "log_level": 0}))


def commit(node: Node, **offsets: int) -> None:
    """Without a leader epoch, as older clients do."""
    for group, offset in offsets.items():
        with client(node, group) as consumer:
            consumer.commit(offsets=[TopicPartition(TOPIC, 0, offset)], asynchronous=False)


def committed(node: Node, group: str) -> int:
    with client(node, group) as consumer:
        return int(consumer.committed([TopicPartition(TOPIC, 0)], 60)[0].offset)


def prepare(cluster: Cluster, replicas: str) -> None:
    """Node 1 coordinates all groups, and the topic has 5 records."""
    first = cluster.nodes[1]
    for topic in ("__consumer_offsets", "__share_group_state"):
        create(first, topic, "1", "--config", "min.insync.replicas=1")
    create(first, TOPIC, replicas, "--config", "min.insync.replicas=1")
    write(first, TOPIC, "kept", 5)


def cut_writes(files: Iterable[pathlib.Path], text: bytes) -> None:
    """The file with this text keeps its size, and has only zeros from the text on."""
    [path] = [path for path in files if text in path.read_bytes()]
    size_bytes = path.stat().st_size
    os.truncate(path, path.read_bytes().index(text))
    os.truncate(path, size_bytes)


def lose_writes(cluster: Cluster, node: Node, text: bytes) -> None:
    """A power failure takes the write with this text, and all after it."""
    lose_power(node)
    cut_writes(record_files(node), text)
    (log_dirs(node)[0] / "end-mark").unlink()
    cluster.restart(node)


def test_a_group_skips_nothing_after_an_unclean_election() -> None:
    with Cluster(voters=1, outside=2, settings=SETTINGS) as cluster:
        first, leader, behind = cluster.nodes.values()
        prepare(cluster, "2:3")
        assert behind.stop() == 0
        write(first, TOPIC, "lost", 5)
        commit(first, ahead=10, slow=3, idle=10)

        assert leader.stop() == 0
        cluster.restart(behind)
        tool("leader-election", "--election-type", "unclean", "--topic", TOPIC, "--partition", 0, node=first)
        write(first, TOPIC, "new", 20)
        assert [committed(first, group) for group in ("ahead", "slow")] == [5, 3]
        eventually("a group goes back that nobody asks for", lambda: "group=idle" in first.log)

        # It goes back only once.
        commit(first, ahead=10)
        assert first.stop() == 0
        cluster.restart(first)
        assert committed(first, "ahead") == 10


def elect_unclean(cluster: Cluster, node: Node) -> None:
    cluster.restart(node)
    tool("leader-election", "--election-type", "unclean", "--topic", TOPIC, "--partition", 0, node=node)
    copy = log_dirs(node)[0] / "history" / "lost-tails.json"
    eventually("the metadata know where the log went on", lambda: copy.exists() and '"resumed_at":5' in copy.read_text())


def test_a_group_reads_the_records_that_a_second_unclean_election_brings_back() -> None:
    with Cluster(voters=1, outside=2, settings=SETTINGS) as cluster:
        first, leader, behind = cluster.nodes.values()
        prepare(cluster, "2:3")
        assert behind.stop() == 0
        write(first, TOPIC, "unread", 5)
        assert leader.stop() == 0

        elect_unclean(cluster, behind)
        write(first, TOPIC, "between", 20)
        commit(first, far=25, near=7, slow=3)
        assert behind.stop() == 0

        elect_unclean(cluster, leader)
        assert [committed(first, group) for group in ("far", "near", "slow")] == [5, 5, 3]


def test_a_group_skips_nothing_if_restored_controllers_have_forgotten_the_loss() -> None:
    with Cluster(voters=1, outside=2, settings=SETTINGS) as cluster:
        controller, leader, behind = cluster.nodes.values()
        # The coordinator is down during the election, so it cannot correct the group in time.
        create(controller, "__consumer_offsets", "2")
        create(controller, TOPIC, "2:3", "--config", "min.insync.replicas=1")
        write(controller, TOPIC, "kept", 5)
        store(controller, "backup", str(cluster.folder / "backup"))
        assert behind.stop() == 0
        write(controller, TOPIC, "lost", 5)
        commit(controller, ahead=10)
        assert leader.stop() == 0
        elect_unclean(cluster, behind)
        write(controller, TOPIC, "new", 20)
        # This stores a high watermark that shows which of the two logs has won.
        write(controller, TOPIC, "later", 1)

        assert behind.stop() == controller.stop() == 0
        controller.empty()
        shutil.move(cluster.folder / "backup", log_dirs(controller)[0])
        # No other broker knows of the loss.
        (log_dirs(behind)[0] / "history" / "lost-tails.json").write_text("damaged")
        for node in (controller, leader, behind):
            cluster.restart(node)
        eventually("both are in sync", lambda: in_sync(controller, TOPIC) == [2])
        assert committed(controller, "ahead") == 5


def test_a_group_skips_nothing_after_a_power_failure_of_the_only_replica() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS) as cluster:
        first, holder = cluster.nodes.values()
        prepare(cluster, "2")
        write(first, TOPIC, "unsynced", 1)
        commit(first, ahead=6)

        lose_writes(cluster, holder, b"unsynced-0")
        write(first, TOPIC, "new", 20)
        assert committed(first, "ahead") == 5

        # One that takes no record moves no group.
        commit(first, ahead=25)
        lose_power(holder)
        cluster.restart(holder)
        write(first, TOPIC, "later", 1)
        assert committed(first, "ahead") == 25


@contextlib.contextmanager
def topic_in_second_directory() -> Iterator[Cluster]:
    """One node. Its first log directory has the groups' offsets, and its second one five records."""
    cluster = Cluster(voters=1, settings=SETTINGS, log_dirs=2)
    node = cluster.nodes[1]
    first, second = log_dirs(node)
    node.settings["cordoned.log.dirs"] = second
    with cluster:
        create(node, "__consumer_offsets", "1")
        assert node.stop() == 0
        node.settings["cordoned.log.dirs"] = first
        cluster.restart(node)
        create(node, TOPIC, "1")
        write(node, TOPIC, "kept", 5)
        yield cluster


def test_a_group_skips_nothing_after_a_clean_stop_without_the_directory_that_lost_power() -> None:
    with topic_in_second_directory() as cluster:
        node = cluster.nodes[1]
        second = log_dirs(node)[1]
        write(node, TOPIC, "unsynced", 1)
        commit(node, ahead=6)

        lose_power(node)
        cut_writes(second.glob("records/*.rec"), b"unsynced-0")
        for name in ("end-mark", "history/end-mark.copy"):
            (second / name).unlink()

        # The disk is mounted too late for this run.
        unmounted = second.rename(cluster.folder / "unmounted")
        cluster.restart(node)
        unmounted.rename(second)
        assert node.stop() == 0

        cluster.restart(node)
        write(node, TOPIC, "new", 20)
        assert tool("get-offsets", "--topic", TOPIC, node=node).strip() == f"{TOPIC}:0:25"
        offset = committed(node, "ahead")
        assert offset == 5, f"the group goes on at offset {offset}, but the new records begin at 5"


def lose_end_of_second_directory(node: Node) -> None:
    """The machine goes on running. The group has read the lost record."""
    second = log_dirs(node)[1]
    write(node, TOPIC, "lost", 1)
    commit(node, ahead=6)
    node.kill()
    cut_writes(second.glob("records/*.rec"), b"lost-0")
    for name in ("end-mark", "history/end-mark.copy"):
        (second / name).unlink()


def test_a_group_skips_nothing_after_a_failing_disk_is_copied() -> None:
    for is_backed_up in (False, True):
        with topic_in_second_directory() as cluster:
            node = cluster.nodes[1]
            second = log_dirs(node)[1]
            lose_end_of_second_directory(node)
            run("cp", "-a", second.rename(cluster.folder / "failing"), second)

            if is_backed_up:
                store(node, "backup", str(cluster.folder / "backup"))
                for directory in log_dirs(node):
                    shutil.rmtree(directory)
                    shutil.move(next(cluster.folder.glob(f"backup/*-{directory.name}")), directory)
            cluster.restart(node)
            write(node, TOPIC, "new", 20)
            assert committed(node, "ahead") == 5


def test_a_group_skips_nothing_if_a_repaired_directory_first_runs_alone() -> None:
    with topic_in_second_directory() as cluster:
        node = cluster.nodes[1]
        first, second = log_dirs(node)
        lose_end_of_second_directory(node)
        # As `ottla store repair` leaves it after a lost write.
        (second / "history" / "lost-writes").touch()

        node.settings |= {"metadata.log.dir": first, "cordoned.log.dirs": ""}
        for directories in (second, f"{first},{second}"):
            node.stop()
            node.settings["log.dirs"] = directories
            cluster.restart(node)
        write(node, TOPIC, "new", 20)
        assert committed(node, "ahead") == 5


def test_a_kill_moves_no_group_that_is_ahead_on_purpose() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS) as cluster:
        first, holder = cluster.nodes.values()
        prepare(cluster, "2")
        commit(first, ahead=1000)
        holder.kill()
        cluster.restart(holder)
        write(first, TOPIC, "new", 1)
        assert committed(first, "ahead") == (5 if UNPROVEN in holder.log else 1000)


def test_a_group_skips_nothing_after_the_snapshot_of_a_block_device() -> None:
    with block_device() as (image, mounted):
        cluster = Cluster(voters=1, outside=1, settings=SETTINGS)
        first, holder = cluster.nodes.values()
        holder.settings["log.dirs"] = str(mounted / "data")
        with cluster:
            prepare(cluster, "2")
            freeze(holder)
            run("sync", "--file-system", str(mounted))
            run("cp", "--sparse=always", str(image), f"{image}.snapshot")
            resume(holder)
            write(first, TOPIC, "lost", 5)
            commit(first, ahead=10)

            holder.kill()
            newest = generation(holder)
            run("umount", "--lazy", str(mounted))
            run("mount", "-o", "loop", f"{image}.snapshot", str(mounted))
            # As if no voter knew a later generation than the snapshot's.
            (mounted / "data" / "history" / "generation").write_bytes(newest)
            cluster.restart(holder)
            write(first, TOPIC, "new", 20)
            assert committed(first, "ahead") == 5


def test_a_group_skips_nothing_after_the_repair_of_a_single_node() -> None:
    with Cluster(voters=1, settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        prepare(cluster, "1")
        write(node, TOPIC, "damaged", 1)
        commit(node, ahead=6)
        node.kill()
        damage_last(node, b"damaged-0")
        store(node, "repair", "--yes")

        cluster.restart(node)
        end_offset = int(tool("get-offsets", "--topic", TOPIC, node=node).split(":")[-1])
        assert committed(node, "ahead") <= end_offset


def test_a_group_skips_nothing_after_a_backup_of_directories_from_different_times() -> None:
    with topic_in_second_directory() as cluster:
        node = cluster.nodes[1]
        first, second = log_dirs(node)
        assert node.stop() == 0
        older = shutil.copytree(second, cluster.folder / "older")

        cluster.restart(node)
        write(node, TOPIC, "lost", 5)
        commit(node, ahead=10)
        assert node.stop() == 0
        shutil.rmtree(second)
        shutil.move(older, second)
        assert node.start().process.wait(60) != 0 and "is an older copy than" in node.log

        store(node, "backup", str(cluster.folder / "backup"))
        for directory in (first, second):
            shutil.rmtree(directory)
            shutil.move(next(cluster.folder.glob(f"backup/*-{directory.name}")), directory)
        cluster.restart(node)
        write(node, TOPIC, "new", 20)
        assert committed(node, "ahead") == 5


def test_older_metadata_move_no_group() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS) as cluster:
        controller, holder = cluster.nodes.values()
        create(controller, "__consumer_offsets", "2")
        create(controller, TOPIC, "2")
        store(controller, "backup", str(cluster.folder / "backup"))
        for _ in range(3):
            assert holder.stop() == 0
            cluster.restart(holder)
            write(controller, TOPIC, "kept", 5)
        commit(controller, reader=15)

        assert holder.stop() == 0 and controller.stop() == 0
        shutil.rmtree(log_dirs(controller)[0])
        shutil.move(cluster.folder / "backup", log_dirs(controller)[0])
        cluster.restart(controller)
        cluster.restart(holder)
        write(controller, TOPIC, "new", 1)
        assert committed(controller, "reader") == 15


def handle_all(node: Node, last: bytes) -> list[bytes]:
    worker = Worker(node.bootstrap, [])
    worker.start()
    eventually("the last record is accepted", lambda: last in worker.handled and lags(node) == ["0"], 60)
    worker.stopping.set()
    worker.join(30)
    return worker.handled


@contextlib.contextmanager
def share_group_after_restore() -> Iterator[Node]:
    """The group had handled 5 records that are lost, and 8 new ones wait for it."""
    with Cluster(voters=1, outside=1, settings=SETTINGS | {"group.share.min.heartbeat.interval.ms": 200, "group.share.heartbeat.interval.ms": 200}) as cluster:
        first, holder = cluster.nodes.values()
        prepare(cluster, "2")
        tool("configs", "--alter", "--group", GROUP, "--add-config", "share.auto.offset.reset=earliest", node=first)
        store(holder, "backup", str(cluster.folder / "backup"))
        write(first, TOPIC, "lost", 5)
        handle_all(first, b"lost-4")

        assert holder.stop() == 0
        shutil.rmtree(log_dirs(holder)[0])
        shutil.move(cluster.folder / "backup", log_dirs(holder)[0])
        cluster.restart(holder)
        until("it leads", lambda: set(in_sync(first, TOPIC)) == {1})
        write(first, TOPIC, "new", 8)
        yield first
        handled = handle_all(first, b"new-7")
        assert handled == [b"new-%d" % number for number in range(8)], handled


def test_a_share_group_skips_nothing_after_a_restore() -> None:
    with share_group_after_restore():
        pass


def test_an_idle_share_group_goes_back_after_a_restore() -> None:
    with share_group_after_restore() as node:
        eventually("its lag has all new records", lambda: lags(node) == ["8"], 30)


def test_a_share_group_skips_nothing_when_its_first_position_is_lost() -> None:
    with Cluster(voters=1, outside=2, settings=SETTINGS | {"group.share.min.heartbeat.interval.ms": 200, "group.share.heartbeat.interval.ms": 200}) as cluster:
        first, coordinator, leader = cluster.nodes.values()
        for topic, node in (("__consumer_offsets", first), ("__share_group_state", coordinator), (TOPIC, leader)):
            create(first, topic, str(node.node_id), "--config", "min.insync.replicas=1")
        write(first, TOPIC, "old", 5)

        # Only the partition's leader finds a position.
        assert leader.stop() == 0
        worker = Worker(first.bootstrap, [])
        worker.start()
        until("the state is stored", lambda: ":0:1" in tool("get-offsets", "--topic", "__share_group_state", node=first))
        store(coordinator, "backup", str(cluster.folder / "backup"))
        cluster.restart(leader)
        until("it has a position", lambda: lags(first) == ["0"])
        worker.stopping.set()
        worker.join(30)
        assert not worker.handled

        write(first, TOPIC, "new", 3)
        assert coordinator.stop() == 0 and leader.stop() == 0
        coordinator.empty()
        shutil.move(cluster.folder / "backup", log_dirs(coordinator)[0])
        cluster.restart(coordinator)
        cluster.restart(leader)
        assert handle_all(first, b"new-2")[-3:] == [b"new-0", b"new-1", b"new-2"]
        assert "first position may be lost" in coordinator.log
