"""Disks that go back to a snapshot, and other ways in which the only copy of a record comes into danger."""

import contextlib
import json
import os
import pathlib
import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from backups import BACK_UP, RESTORE, PageNode, closed_nodes
from disks import store
from founding import makes_topic, topics
from losses import RECORDS, create, log_dirs, lose_power, read, write
from nodes import OTTLA, Cluster, Node, eventually, pause, resume, run, tool, until
from old_copies import reassign
from outcomes import NotRun, require, require_root
from overdue_changes import first_partition
from raw_batches import ask
from releases import VERSION_0_2, released
from replication import in_sync, until_in_sync
from wire import records

# What a broker says after each kill on a file system like ZFS.
UNPROVEN = "counts as a power failure"


def freeze(node: Node) -> None:
    pause(node)
    threads = pathlib.Path(f"/proc/{node.process.pid}/task")
    until("it stands still", lambda: all(path.read_text().rsplit(")", 1)[1].split()[0] == "T" for path in threads.glob("*/stat")))


@contextlib.contextmanager
def block_device() -> Iterator[tuple[pathlib.Path, pathlib.Path]]:
    """The image of an ext4 file system, and where it is mounted."""
    require_root("mount a loop device")
    require("mkfs.ext4")
    with tempfile.TemporaryDirectory(prefix="ottla-device-") as folder:
        image = pathlib.Path(folder) / "image"
        mounted = pathlib.Path(folder) / "mounted"
        mounted.mkdir()
        run("truncate", "--size=1G", str(image))
        run("mkfs.ext4", "-q", str(image))
        if subprocess.run(["mount", "-o", "loop", image, mounted], capture_output=True).returncode != 0:
            raise NotRun("it needs a loop device, which this machine refuses")

        try:
            yield image, mounted
        finally:
            subprocess.run(["umount", "--lazy", mounted])


@contextlib.contextmanager
def rolled_back(node: Node, keeps_times: bool = False) -> Iterator[None]:
    """Takes a snapshot of a running node. At the end, kills it and rolls back. Only files that have changed are touched, so the node cannot notice it.

    With `keeps_times`, they get their old times, as from `rsync -a`.
    """

    def files() -> list[pathlib.Path]:
        paths = [path for folder in log_dirs(node) for path in folder.rglob("*")]
        return [path for path in paths if path.is_file() and not any(word in path.name for word in ("ballast", "spare"))]

    freeze(node)
    saved = {path: path.read_bytes() for path in files()}
    times = {path: path.stat().st_mtime_ns for path in saved}
    resume(node)

    yield

    node.kill()
    for path in set(files()) - set(saved):
        path.unlink()
    for path, content in saved.items():
        if not path.exists() or path.read_bytes() != content:
            path.write_bytes(content)
            if keeps_times:
                os.utime(path, ns=(times[path], times[path]))


def generation(node: Node) -> bytes:
    first, *_ = str(node.settings["log.dirs"]).split(",")
    path = pathlib.Path(first, "history", "generation")
    return path.read_bytes() if path.exists() else b""


def describe(node: Node) -> str:
    return tool("topics", "--describe", "--topic", "records", node=node)


def test_a_killed_broker_leads_but_the_snapshot_of_its_block_device_waits() -> None:
    with block_device() as (image, mounted):
        cluster = Cluster(voters=1, outside=2)
        quorum, restored, complete = cluster.nodes.values()
        restored.settings["log.dirs"] = str(mounted / "data")
        with cluster:
            create(quorum, "records", "2:3", "--config", "min.insync.replicas=1")
            write(quorum, "records", "first")
            complete.kill()
            eventually("it is fenced", lambda: in_sync(quorum, "records") == [1])
            restored.kill()
            cluster.restart(restored)
            eventually("it leads alone", lambda: "Leader: 2" in describe(quorum))
            cluster.restart(complete)
            until_in_sync(cluster, 2, "records")

            freeze(restored)
            run("sync", "--file-system", str(mounted))
            run("cp", "--sparse=always", str(image), f"{image}.snapshot")
            resume(restored)
            write(quorum, "records", "second")
            # A slow copy gets it fenced.
            until_in_sync(cluster, 2, "records")
            complete.kill()
            eventually("it is fenced", lambda: in_sync(quorum, "records") == [1])
            restored.kill()

            newest = generation(restored)
            run("umount", "--lazy", str(mounted))
            run("mount", "-o", "loop", f"{image}.snapshot", str(mounted))
            # As if the snapshot were too recent for any other node to know a later generation.
            (mounted / "data" / "history" / "generation").write_bytes(newest)
            cluster.restart(restored)
            assert "Leader: none" in describe(quorum)
            eventually("the log says why", lambda: "partitions wait for brokers" in quorum.log)
            assert "longest_ms" not in quorum.log, "the wait has no limit"

            cluster.restart(complete)
            until_in_sync(cluster, 2, "records")
            assert (read(quorum, "records", "first"), read(quorum, "records", "second")) == (RECORDS, RECORDS)


def test_a_broker_from_a_disk_snapshot_makes_nobody_truncate() -> None:
    with Cluster(voters=1, outside=2, settings={"broker.heartbeat.interval.ms": 100}) as cluster:
        quorum, restored, complete = cluster.nodes.values()
        create(quorum, "records", "2:3", "--config", "min.insync.replicas=2")
        write(quorum, "records", "first")
        with rolled_back(restored):
            write(quorum, "records", "second")
            complete.kill()
            until("it is fenced", lambda: in_sync(quorum, "records") == [1])
            # The broker tells of one generation before it writes the next, and needs the controller to learn of a topic.
            for number in range(3):
                before = generation(restored)
                create(quorum, f"tick-{number}", "1")
                until("the generation rises", lambda before=before: generation(restored) != before)

        cluster.restart(restored)
        assert "Leader: 2" not in describe(quorum)
        cluster.restart(complete)
        until_in_sync(cluster, 2, "records")
        assert (read(quorum, "records", "first"), read(quorum, "records", "second")) == (RECORDS, RECORDS)
        assert "went back in time" in quorum.log + restored.log or UNPROVEN in restored.log


def test_a_leader_from_a_snapshot_that_nobody_has_noticed_gives_way_to_a_longer_log() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        quorum, restored, complete = cluster.nodes.values()
        create(quorum, "records", "2:1:3", "--config", "min.insync.replicas=2")
        write(quorum, "records", "first")
        with rolled_back(restored):
            write(quorum, "records", "second")
            for node in (quorum, complete, restored):
                node.kill()
            newest = generation(restored)
        # As if the snapshot were too recent for any other node to know a later generation.
        (log_dirs(restored)[0] / "history" / "generation").write_bytes(newest)
        # It is not eligible then, so the snapshot leads.
        lose_power(quorum)

        quorum.start()
        cluster.restart(restored)
        eventually("it has given way", lambda: "have more than this broker had" in restored.log or UNPROVEN in restored.log)
        cluster.restart(complete)
        until_in_sync(cluster, 3, "records")
        assert (read(quorum, "records", "first"), read(quorum, "records", "second")) == (RECORDS, RECORDS)


def test_a_former_replica_stays_if_the_only_one_goes_back_to_a_snapshot() -> None:
    with Cluster(voters=1, outside=2, settings={"ottla.stray.delete.delay.ms": 0}) as cluster:
        quorum, restored, former = cluster.nodes.values()
        # A broker without any other partition keeps all its former replicas.
        create(quorum, "other", "3")
        create(quorum, "records", "2:3")
        write(quorum, "records", "first")
        with rolled_back(restored):
            # The snapshot lacks the epochs of these elections.
            for replicas in ([3, 2], [2, 3]):
                reassign(quorum, "--execute", replicas)
                tool("leader-election", "--election-type", "preferred", "--topic", "records", "--partition", 0, node=quorum)
            write(quorum, "records", "second")
            # Its next fetch tells the follower that those are committed.
            write(quorum, "records", "third")
            pause(former)
            eventually("it is fenced", lambda: in_sync(quorum, "records") == [1])
            reassign(quorum, "--execute", [2])
            eventually("it is alone", lambda: first_partition(quorum)["ReplicaNodes"] == [2])
            restored.kill()
            newest = generation(restored)
        (log_dirs(restored)[0] / "history" / "generation").write_bytes(newest)
        cluster.restart(restored)
        write(quorum, "records", "new", 3 * RECORDS)

        stays = "may have records that its partition has lost"
        resume(former)
        eventually("it stays", lambda: stays in former.log, 30)
        assert former.stop() == 0
        # Then the leader's missing epoch could pass for compaction.
        tool("configs", "--alter", "--topic", "records", "--add-config", "cleanup.policy=compact,min.compaction.lag.ms=3600000", node=quorum)
        cluster.restart(former)
        eventually("it stays after a restart", lambda: former.log.count(stays) == 2, 30)

        reassign(quorum, "--execute", [2, 3])
        eventually("it is back", lambda: in_sync(quorum, "records") == [2])
        assert any(b"second-0" in path.read_bytes() for path in log_dirs(former)[0].glob("truncated/*/*.log"))


def write_and_delete_at_once(node: Node) -> None:
    """As soon as the node leads. That is mostly before it has reported where its log goes on."""
    batch = records.batch([b"new"] * 3 * RECORDS, base_timestamp=int(time.time() * 1000) - 60_000)
    produce = {"Acks": 1, "TimeoutMs": 30000, "TopicData": [{"Name": "records", "PartitionData": [{"Index": 0, "Records": batch}]}]}
    until("it leads", lambda: ask(node, "Produce", 9, produce)["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0, pause_s=0.001)

    delete = {"TimeoutMs": 30000, "Topics": [{"Name": "records", "Partitions": [{"PartitionIndex": 0, "Offset": 3 * RECORDS}]}]}
    until("it has deleted", lambda: ask(node, "DeleteRecords", 2, delete)["Topics"][0]["Partitions"][0]["ErrorCode"] == 0, pause_s=0.001)


def test_a_follower_saves_what_its_leader_has_lost_also_below_the_log_start() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        quorum, restored, follower = cluster.nodes.values()
        create(quorum, "records", "2:3")
        write(quorum, "records", "first")
        with rolled_back(restored):
            write(quorum, "records", "second")
            assert follower.stop() == 0
            restored.kill()
            newest = generation(restored)
        (log_dirs(restored)[0] / "history" / "generation").write_bytes(newest)
        lose_power(restored)
        cluster.restart(restored)
        # The partition waits for it.
        assert "add --force" in tool("cluster", "unregister", "--id", 3, node=quorum, check=False)
        with ThreadPoolExecutor() as pool:
            unregistered = pool.submit(tool, "cluster", "unregister", "--id", 3, "--force", node=quorum)
            write_and_delete_at_once(restored)
            unregistered.result()

        cluster.restart(follower)
        eventually("it is in sync", lambda: in_sync(quorum, "records") == [2])
        assert any(b"second-0" in path.read_bytes() for path in log_dirs(follower)[0].glob("truncated/*/*.committed.log"))


def test_a_controller_from_a_disk_snapshot_gets_its_vote_back() -> None:
    with Cluster() as cluster:
        restored, second, third = cluster.nodes.values()
        with rolled_back(restored):
            for name in ("newer", "newest"):
                assert makes_topic(second, name)
                until("it has the topic", lambda name=name: name in topics(restored))

        cluster.restart(restored)
        eventually("it has noticed", lambda: "takes part again" in restored.log)
        third.kill()
        eventually("two are a majority", lambda: makes_topic(second, f"after-{time.monotonic_ns()}"))
        assert "newest" in topics(restored)
        assert "has forgotten votes" not in second.log + third.log


def test_both_histories_can_be_read_after_a_snapshot_has_formed_a_majority() -> None:
    def elect(node: Node) -> bool:
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=node, check=False)
        return f"Leader: {node.node_id}" in describe(node)

    with Cluster(outside=1) as cluster:
        restored, old, newer, broker = cluster.nodes.values()
        create(restored, "records", "1:3:4")
        write(restored, "records", "common")
        old.kill()
        with rolled_back(restored):
            eventually("two are a majority", lambda: makes_topic(newer, f"after-{time.monotonic_ns()}"))
            create(newer, "unknown", "4")
            write(broker, "unknown", "only")
            until_in_sync(cluster, 3, "records")
            write(newer, "records", "left")
            assert broker.stop() == 0
            newer.kill()

        cluster.until_ready([restored.start(), old.start()])
        eventually("the snapshot leads", lambda: elect(restored))
        write(restored, "records", "forked")
        # So that this history has the higher offsets.
        options = [f"--config={key}.ms=99999999" for key in ("retention", "segment", "flush", "delete.retention", "file.delete.delay")]
        for number in range(5):
            create(restored, f"more-{number}", "1", *options)

        for node in (broker, newer):
            assert node.start().process.wait(120) != 0 and "two histories" in node.log
            assert not (log_dirs(node)[0] / "truncated").exists()
        assert read(restored, "records", "forked") == RECORDS

        files = ",".join(str(path) for path in log_dirs(broker)[0].glob("records/[0-9]*") if path.suffix != ".index")
        printed = subprocess.check_output([OTTLA, "dump-log", "--print-data-log", "--files", files], text=True)
        assert all(f"{name}-{number}\n" in printed for name in ("only", "left") for number in range(RECORDS))

        # Back to the first history, as the page says.
        for node in (restored, old):
            node.kill()
            node.empty()
        run(OTTLA, "store", "backup", str(newer.folder / "backup"), "--config", str(newer.folder / "server.properties"))
        newer.empty()
        (newer.folder / "backup").rename(newer.folder / "data")
        cluster.until_ready([node.start() for node in cluster.nodes.values()])
        eventually("all have leaders", lambda: elect(newer) or "Leader: none" not in describe(newer))
        assert [read(newer, "records", "common"), read(newer, "records", "left"), read(newer, "unknown", "only")] == [RECORDS] * 3


def test_a_broker_follows_a_controller_that_a_person_has_restored() -> None:
    with Cluster(voters=1, outside=1, kind=PageNode) as cluster:
        quorum, broker = cluster.nodes.values()
        create(quorum, "records", "2")
        quorum.type(BACK_UP)
        for name in ("first", "second"):
            create(quorum, name, "2")
            write(quorum, "records", name)
            assert (broker.stop(), quorum.stop()) == (0, 0)

            quorum.type(RESTORE)
            quorum.forget("before")
            cluster.until_ready([quorum.start(), broker.start()])
            assert "They are kept" in broker.new_log and read(broker, "records", name) == RECORDS


def test_the_holder_of_an_only_replica_does_not_start_without_its_spool() -> None:
    with Cluster(voters=1, outside=1, kind=PageNode) as cluster:
        quorum, robbed = cluster.nodes.values()
        create(quorum, "records", "2")
        write(quorum, "records", "synced")
        until("it has noted its only replica", lambda: generation(robbed).endswith(b"\0"))
        robbed.kill()
        (robbed.data / "has-spool").touch()
        (robbed.data / "records" / "spool").unlink(missing_ok=True)

        assert "ottla store repair" in robbed.refusal()
        store(robbed, "repair", "--yes")
        robbed.run()
        assert read(quorum, "records", "synced") == RECORDS


def unregister_as_kafkas_clients(node: Node, broker_id: int) -> None:
    request = struct.pack(">hhihbib", 64, 0, 1, 0, 0, broker_id, 0)
    with socket.create_connection((node.host, node.port), 60) as connection, connection.makefile("rb") as answer:
        connection.sendall(struct.pack(">i", len(request)) + request)
        *_, error_code = struct.unpack(">iibih", answer.read(15))
    assert error_code == 0


def test_an_unregistered_holder_of_an_only_replica_brings_its_records_back() -> None:
    """Even if somebody has assigned the partition to another broker meanwhile."""
    with Cluster(voters=1, outside=1) as cluster:
        quorum, holder = cluster.nodes.values()
        create(quorum, "records", "2")
        write(quorum, "records", "only")
        holder.kill()
        unregister_as_kafkas_clients(quorum, 2)
        plan = cluster.folder / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "records", "partition": 0, "replicas": [1]}]}))
        tool("reassign-partitions", "--reassignment-json-file", plan, "--execute", node=quorum)
        assert "Leader: none" in describe(quorum)

        cluster.restart(holder)
        eventually("it has moved", lambda: "Leader: 1\tReplicas: 1\t" in describe(quorum))
        assert read(quorum, "records", "only") == RECORDS


def test_restore_alone_left_in_the_file_does_not_hold_for_a_later_backup() -> None:
    with closed_nodes(1) as (node,):
        node.settings["ottla.restore.alone"] = "true"
        node.run()
        node.type(BACK_UP)
        node.kill()
        node.type(RESTORE)

        node.start()
        until("it has decided", lambda: "it would begin a second cluster" in node.new_log or node.is_ready())
        assert not node.is_ready() and "may be left from an earlier restore" in node.new_log


def test_a_plain_copy_waits_for_later_controllers_before_an_upgrade_is_finalised() -> None:
    cluster = Cluster(voters=1, kind=PageNode)
    node = cluster.nodes[1]
    node.settings["controller.quorum.bootstrap.servers"] = node.settings.pop("controller.quorum.voters").removeprefix("1@")
    node.command = lambda properties: [released(VERSION_0_2), "serve", str(properties)]
    with cluster:
        assert node.stop() == 0
        del node.command
        node.run()
        assert node.stop() == 0
        if subprocess.check_output(["stat", "--format=%W", node.data]).strip() == b"0":
            raise NotRun("this file system does not say when a folder was created")
        node.type("cp -a /var/lib/ottla /var/lib/ottla-monday")
        node.type(RESTORE)

        node.start()
        until("it has decided", lambda: "it would begin a second cluster" in node.new_log or node.is_ready())
        assert not node.is_ready() and (node.data / "history" / "joinable").exists()
