"""Brokers that come back with less than they had: after a power failure, with a new disk, without one of their disks, or with an earlier copy."""

import base64
import contextlib
import json
import re
import shutil
import subprocess
import time
import urllib.request

from confluent_kafka import Producer, TopicPartition
from doubt import commit
from load import consumer, read_all
from nodes import CLUSTER_ID, OTTLA, Cluster, Node, eventually, free_ports, run, tool, until
from replication import bootstrap, in_sync, until_in_sync

RECORDS = 500


def log_dirs(node: Node) -> list:
    return [node.folder / name.rsplit("/", 1)[-1] for name in str(node.settings["log.dirs"]).split(",")]


def lose_power(node: Node) -> None:
    """The next start believes that the machine was started anew. What the operating system had not stored is still there: only the simulation can take that away."""
    node.kill()
    for directory in log_dirs(node):
        (directory / "last.run").write_text("11111111-2222-3333-4444-555555555555\n")


def write(node: Node, topic: str, name: str, records: int = RECORDS) -> None:
    """All records are acknowledged by all in-sync replicas, or this fails."""
    lines = "".join(f"{name}-{number}\n" for number in range(records))
    options = ("--producer-property", "acks=all", "--producer-property", "delivery.timeout.ms=20000")
    said = tool("console-producer", "--topic", topic, *options, node=node, given=lines)
    assert "ERROR" not in said and "imeout" not in said, said


def read(node: Node, topic: str, name: str) -> int:
    """How many different records of this name the topic has."""
    partitions = len(in_sync(node, topic))
    return len({record.value for record in read_all(node.bootstrap, topic, partitions, "") if record.value.startswith(f"{name}-")})


def create(node: Node, topic: str, replicas: str, *options: str) -> None:
    tool("topics", "--create", "--topic", topic, "--replica-assignment", replicas, *options, node=node)


def test_all_machines_lose_power() -> None:
    """With the settings of deploy/kubernetes. Afterwards groups work, and a partition with one replica can move."""
    with Cluster(settings={"default.replication.factor": 3, "min.insync.replicas": 2, "num.partitions": 3}) as cluster:
        first = cluster.nodes[1]
        tool("topics", "--create", "--topic", "records", node=first)
        write(first, "records", "before")
        create(first, "orders", "1")
        write(first, "orders", "before")
        with contextlib.closing(consumer(bootstrap(cluster), **{"group.id": "billing"})) as client:
            until("a commit", lambda: commit(client, 100), 60)
        for node in cluster.nodes.values():
            lose_power(node)
        for node in cluster.nodes.values():
            node.start()
        cluster.until_ready()
        _, took = until("all are in sync", lambda: in_sync(first, "records") == [3, 3, 3], 30)
        print(f"  all replicas were in sync {took:.1f} s after the last node was ready")
        write(first, "records", "after")
        assert (read(first, "records", "before"), read(first, "records", "after")) == (RECORDS, RECORDS)
        until_in_sync(cluster, 3, "__consumer_offsets")
        with contextlib.closing(consumer(bootstrap(cluster), **{"group.id": "billing"})) as client:
            assert client.committed([TopicPartition("orders", 0)], timeout=60)[0].offset == 100
        plan = cluster.folder / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [2]}]}))
        tool("reassign-partitions", "--reassignment-json-file", plan, "--execute", node=first)
        until("it has moved", lambda: "Leader: 2\tReplicas: 2\t" in tool("topics", "--describe", "--topic", "orders", node=first), 30)
        assert read(first, "orders", "before") == RECORDS


def test_after_a_power_failure_the_replica_with_most_leads() -> None:
    """The disk of the last leader lacks the newest records. A third replica, which was not in sync, never returns."""
    with Cluster(voters=1, outside=3, settings={"ottla.recovery.wait.ms": 1000}) as cluster:
        quorum, leader, further, gone = cluster.nodes.values()
        create(quorum, "records", "2:3:4", "--config", "min.insync.replicas=2")
        write(quorum, "records", "first")
        synced = leader.folder / "synced"
        subprocess.run([OTTLA, "store", "backup", synced, "--config", leader.folder / "server.properties"], check=True, stdout=subprocess.DEVNULL)
        write(quorum, "records", "second")
        for node, left in ((gone, 2), (further, 1)):
            lose_power(node)
            until("it is fenced", lambda left=left: in_sync(quorum, "records") == [left])
        leader.kill()
        leader.empty()
        shutil.move(synced, log_dirs(leader)[0])
        lose_power(leader)
        for node in (further, leader):
            cluster.restart(node)
        until("two are in sync", lambda: in_sync(quorum, "records") == [2], 30)
        found = (read(quorum, "records", "first"), read(quorum, "records", "second"))
        assert found == (RECORDS, RECORDS), found
        until("the log says why", lambda: "partitions wait for brokers" in quorum.log and "did not return within" in quorum.log)


def test_after_a_power_failure_an_unmounted_replica_does_not_count_as_empty() -> None:
    cluster = Cluster(voters=1, outside=2, log_dirs=2)
    quorum, leader, other = cluster.nodes.values()
    first, second = log_dirs(other)
    other.settings["cordoned.log.dirs"] = first
    with cluster:
        create(quorum, "records", "2:3", "--config", "min.insync.replicas=2")
        write(quorum, "records", "before")
        lose_power(other)
        eventually("it is fenced", lambda: in_sync(quorum, "records") == [1])
        lose_power(leader)
        eventually("both are fenced", lambda: "Leader: none" in tool("topics", "--describe", "--topic", "records", node=quorum))

        away = second.rename(second.with_name("unmounted"))
        for node in (other, leader):
            cluster.restart(node)
        eventually("the log says why", lambda: "partitions wait for brokers" in quorum.log)
        assert "Leader: none" in tool("topics", "--describe", "--topic", "records", node=quorum)

        other.kill()
        shutil.rmtree(second)
        away.rename(second)
        cluster.restart(other)
        until_in_sync(cluster, 2, "records")
        assert read(quorum, "records", "before") == RECORDS


def test_a_replica_on_a_new_disk_does_not_lead() -> None:
    """One disk is replaced while the other broker is stopped for maintenance."""
    with Cluster(voters=1, outside=2) as cluster:
        quorum, kept, emptied = cluster.nodes.values()
        create(quorum, "records", "2:3", "--config", "min.insync.replicas=2")
        write(quorum, "records", "before")
        emptied.kill()
        until("it is fenced", lambda: in_sync(quorum, "records") == [1])
        kept.stop()
        emptied.empty()
        cluster.restart(emptied)
        assert "Leader: none" in tool("topics", "--describe", "--topic", "records", node=quorum)
        cluster.restart(kept)
        until_in_sync(cluster, 2, "records")
        assert read(quorum, "records", "before") == RECORDS


def test_after_an_unclean_election_all_get_in_sync() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        quorum, first, second = cluster.nodes.values()
        create(quorum, "records", "2:3", "--config", "unclean.leader.election.enable=true")
        write(quorum, "records", "before")
        second.kill()
        until("it is fenced", lambda: in_sync(quorum, "records") == [1])
        write(quorum, "records", "lost", 1)
        first.kill()
        cluster.restart(second)
        until("it leads", lambda: "Leader: 3" in tool("topics", "--describe", "--topic", "records", node=quorum), 30)
        cluster.restart(first)
        until_in_sync(cluster, 2, "records")
        assert read(quorum, "records", "before") == RECORDS

        (saved,) = log_dirs(first)[0].glob("truncated/records-0/*.log")
        printed = subprocess.run([OTTLA, "dump-log", "--print-data-log", "--files", saved], capture_output=True, text=True, check=True)
        assert "lost-0" in printed.stdout and "before" not in printed.stdout, printed.stdout


def test_a_lost_disk_and_no_power_at_the_same_time() -> None:
    """Nobody is left that was in sync for sure. Two replicas must have each record, so the other two have all of them together."""
    with Cluster(voters=1, outside=3) as cluster:
        quorum, *brokers = cluster.nodes.values()
        create(quorum, "records", "2:3:4", "--config", "min.insync.replicas=2")
        write(quorum, "records", "before")
        for node in brokers:
            lose_power(node)
        # The one that is fenced last counts as the last leader.
        until("all are fenced", lambda: "Leader: none" in tool("topics", "--describe", "--topic", "records", node=quorum))
        brokers[-1].empty()
        for node in brokers:
            cluster.restart(node)
        until_in_sync(cluster, 3, "records")
        assert read(quorum, "records", "before") == RECORDS
        write(quorum, "records", "after")


def test_an_unclean_election_takes_the_replica_that_has_most() -> None:
    """Not the first one, which was emptied. Nothing else is left to do: records that were only there are lost."""
    with Cluster(voters=1, outside=3) as cluster:
        quorum, emptied, behind, further = cluster.nodes.values()
        create(quorum, "records", "2:3:4", "--config", "min.insync.replicas=1")
        write(quorum, "records", "first")
        behind.kill()
        until("it is fenced", lambda: in_sync(quorum, "records") == [2])
        write(quorum, "records", "second")
        further.kill()
        until("it is fenced", lambda: in_sync(quorum, "records") == [1])
        write(quorum, "records", "lost", 1)
        emptied.kill()
        emptied.empty()
        for node in (emptied, behind, further):
            cluster.restart(node)
        time.sleep(2)
        assert "Leader: none" in tool("topics", "--describe", "--topic", "records", node=quorum)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=quorum)
        until_in_sync(cluster, 3, "records")
        assert (read(quorum, "records", "first"), read(quorum, "records", "second")) == (RECORDS, RECORDS)


def fill_directories(node: Node) -> list[str]:
    """Creates so many topics with 20 records each that both log directories get some."""
    topics = [f"topic{number}" for number in range(4)]
    for topic in topics:
        tool("topics", "--create", "--topic", topic, node=node)
        write(node, topic, "old", 20)
    return topics


def test_a_directory_that_is_not_mounted_keeps_its_partitions() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        topics = fill_directories(node)
        assert node.stop() == 0
        directory = log_dirs(node)[1]
        away = directory.with_name("unmounted")
        shutil.move(directory, away)
        cluster.restart(node)
        described = {topic: tool("topics", "--describe", "--topic", topic, node=node) for topic in topics}
        there = [topic for topic in topics if "Leader: 1" in described[topic]]
        offline = [topic for topic in topics if "Leader: none" in described[topic]]
        assert there and offline and len(there) + len(offline) == len(topics), described
        assert "a log directory is not there" in node.log, node.log[-2000:]
        for topic in there:
            write(node, topic, "new", 10)
        assert node.stop() == 0
        shutil.rmtree(directory)
        shutil.move(away, directory)
        cluster.restart(node)
        assert {read(node, topic, "old") for topic in topics} == {20}
        assert {read(node, topic, "new") for topic in there} == {10}
        # If the records are lost for good, people can begin such a partition anew.
        assert node.stop() == 0
        shutil.rmtree(directory)
        cluster.restart(node)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=node)
        for topic in topics:
            write(node, topic, "last", 5)
            assert read(node, topic, "last") == 5


def run_as_controller(node: Node) -> None:
    """Starts and stops a combined node as a controller only, with its first log directory."""
    before = dict(node.settings)
    [listener] = re.findall(r"CONTROLLER://[^,]+", str(before["listeners"]))
    node.settings |= {"process.roles": "controller", "listeners": listener, "log.dirs": log_dirs(node)[0]}
    node.settings["metrics.address"] = f"127.0.0.1:{free_ports(1)[0]}"
    node.start()

    def is_ready() -> bool:
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://{node.settings['metrics.address']}/ready", timeout=10):
            return True
        return False

    until("the controller is ready", is_ready, 60)
    assert node.stop() == 0
    node.settings = before


def test_a_run_as_controller_only_leaves_the_replicas_alone() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        topics = fill_directories(node)
        lose_power(node)
        last_run = log_dirs(node)[0] / "last.run"
        sign = last_run.read_text()

        run_as_controller(node)
        after = last_run.read_text()
        cluster.restart(node)
        assert {read(node, topic, "old") for topic in topics} == {20}
        assert after == sign, "the quorum would never learn of the power failure"


def test_one_of_three_directories_stays_offline_while_it_is_not_mounted() -> None:
    cluster = Cluster(voters=1, log_dirs=2)
    node = cluster.nodes[1]
    third = node.folder / "third"
    node.settings["log.dirs"] += f",{third}"
    with cluster:
        assert node.stop() == 0
        third.rename(third.with_name("unmounted"))
        for start in range(3):
            cluster.restart(node)
            create(node, f"topic{start}", "1,1,1")
            assert node.stop() == 0
            assert not (third / "meta.properties").exists(), "new records would vanish under the volume"

        # The way out, if it has a new disk.
        run(OTTLA, "storage", "format", "--ignore-formatted", "-t", CLUSTER_ID, "-c", str(node.write_properties()))
        cluster.restart(node)
        assert node.log.count("Is its volume mounted?") == 3, node.log


def test_a_start_that_ends_before_it_has_named_the_missing_partitions_does_not_forget_them() -> None:
    cluster = Cluster(voters=1, outside=1, log_dirs=2, has_network=True)
    quorum, node = cluster.nodes.values()
    first, second = log_dirs(node)
    node.settings["cordoned.log.dirs"] = first
    with cluster:
        create(quorum, "records", "2")
        write(quorum, "records", "before")
        topic_id = re.findall(r"TopicId: (\S+)", tool("topics", "--describe", "--topic", "records", node=quorum))[0]
        assert node.stop() == 0

        # Of all that the broker sends to the controller, only the report of the loss names the topic.
        report = ("-m", "string", "--algo", "bm", "--hex-string", f"|{base64.urlsafe_b64decode(topic_id + '==').hex()}|")
        run(*quorum.within, "iptables", "--wait", "-A", "INPUT", *report, "-j", "DROP")
        both = dict(node.settings)
        node.settings |= {"log.dirs": first, "cordoned.log.dirs": None}
        node.start()
        eventually("it has registered", lambda: "a log directory is not there" in node.log)
        node.kill()
        cluster.network.heal()

        cluster.restart(node)
        assert "Leader: none" in tool("topics", "--describe", "--topic", "records", node=quorum)
        assert node.stop() == 0
        node.settings = both
        cluster.restart(node)
        assert read(quorum, "records", "before") == RECORDS
        eventually("the mark is gone", lambda: not any((directory / "history" / "lost-directory").exists() for directory in (first, second)))


def test_a_broker_that_is_put_back_from_a_backup_does_not_lead_with_it() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        quorum, other, restored = cluster.nodes.values()
        create(quorum, "records", "3:2", "--config", "min.insync.replicas=2")
        write(quorum, "records", "first")
        assert restored.stop() == 0
        data = restored.folder / "data"
        shutil.copytree(data, restored.folder / "backup")
        cluster.restart(restored)
        until_in_sync(cluster, 2, "records")
        write(quorum, "records", "second")
        restored.kill()
        until("it is fenced", lambda: in_sync(quorum, "records") == [1])
        other.stop()
        shutil.rmtree(data)
        shutil.move(restored.folder / "backup", data)
        cluster.restart(restored)
        cluster.restart(other)
        until_in_sync(cluster, 2, "records")
        assert (read(quorum, "records", "first"), read(quorum, "records", "second")) == (RECORDS, RECORDS)


def test_a_broker_without_its_spool_does_not_lead() -> None:
    """Its newest records were only there, and somebody has removed the file after a kill."""
    with Cluster(voters=1, outside=2) as cluster:
        quorum, other, robbed = cluster.nodes.values()
        create(quorum, "records", "3:2", "--config", "min.insync.replicas=2")
        spool = log_dirs(robbed)[0] / "records" / "spool"
        producer = Producer({"bootstrap.servers": robbed.bootstrap, "acks": "all", "linger.ms": 0, "log_level": 0})
        errors: list[object] = []

        def append() -> bool:
            producer.produce("records", f"long-{len(errors)}-{'x' * 100_000}", on_delivery=lambda error, _: errors.append(error))
            assert producer.flush(20) == 0 and errors[-1] is None, errors[-1]
            return spool.exists() and spool.stat().st_size > 0

        until("the spool is in use", append, pause_s=0)
        append()
        robbed.kill()
        until("it is fenced", lambda: in_sync(quorum, "records") == [1])
        other.stop()
        spool.unlink()
        cluster.restart(robbed)
        assert "was removed after the broker was killed" in robbed.log, robbed.log[-2000:]
        assert "Leader: none" in tool("topics", "--describe", "--topic", "records", node=quorum)
        cluster.restart(other)
        until_in_sync(cluster, 2, "records")
        # Alone, it could not raise the high watermark, which it may not have heard yet.
        tool("configs", "--alter", "--entity-type", "topics", "--entity-name", "records", "--add-config", "min.insync.replicas=1", node=quorum)
        other.stop()
        assert read(robbed, "records", "long") == len(errors)


def test_a_killed_broker_whose_newest_record_is_damaged_does_not_lead() -> None:
    """In the record file alone, that looks like a write which the kill has interrupted."""
    with Cluster(voters=1, outside=2) as cluster:
        quorum, other, damaged = cluster.nodes.values()
        create(quorum, "records", "3:2", "--config", "min.insync.replicas=2")
        write(quorum, "records", "newest")
        other.kill()
        until("it is fenced", lambda: in_sync(quorum, "records") == [1])
        damaged.kill()

        path = next(path for path in log_dirs(damaged)[0].glob("records/*.rec") if b"newest" in path.read_bytes())
        with path.open("r+b") as file:
            file.truncate(file.read().index(b"newest"))
        # A tool that opens the store first must not hide the loss.
        checked = subprocess.run([OTTLA, "store", "check", log_dirs(damaged)[0]], capture_output=True, text=True)
        assert checked.returncode == 1 and "acknowledged writes are lost" in checked.stdout, checked

        cluster.restart(damaged)
        assert "Leader: none" in tool("topics", "--describe", "--topic", "records", node=quorum)
        cluster.restart(other)
        until_in_sync(cluster, 2, "records")
        assert read(quorum, "records", "newest") == RECORDS


def test_the_only_replica_saves_the_records_behind_a_lost_write() -> None:
    """Whether the start cuts them off or a repair does, depends on the time of the last fsync."""
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        for text in ("first", "missing", "behind"):
            write(node, "records", text)
        node.kill()

        folder = log_dirs(node)[0]
        path = next(path for path in folder.glob("records/*.rec") if b"missing" in path.read_bytes())
        with path.open("r+b") as file:
            file.seek(file.read().index(b"missing") // 4096 * 4096)
            file.write(bytes(4096))
        subprocess.run([OTTLA, "store", "repair", "--yes", folder], check=True, capture_output=True)
        cluster.restart(node)

        dump = [OTTLA, "dump-log", "--print-data-log", "--files"]
        saved = "".join(subprocess.check_output([*dump, file], text=True) for file in folder.glob("truncated/*/*.log"))
        assert read(node, "records", "first") == RECORDS
        # After a checkpoint, the index knows them, and they stay in the log.
        assert saved.count("payload: behind") + read(node, "records", "behind") == RECORDS


def damage(node: Node, text: bytes) -> None:
    """Changes one byte after this text in a record file, as a bad disk does."""
    for path in sorted((log_dirs(node)[0] / "records").glob("*.rec")):
        content = bytearray(path.read_bytes())
        at = content.find(text)
        if at >= 0:
            content[at + len(text)] ^= 0xFF
            path.write_bytes(content)
            return
    raise AssertionError(f"{text} is in no record file of node {node.node_id}")


def test_damaged_records_are_copied_from_other_replicas() -> None:
    """Found by a reader, or cut out by `ottla store repair`."""
    for repairs in (False, True):
        with Cluster() as cluster:
            damaged, other = cluster.nodes[3], cluster.nodes[1]
            create(other, "records", "3:1:2", "--config", "min.insync.replicas=2")
            for number in range(5):
                write(other, "records", f"part{number}")
            assert damaged.stop() == 0
            damage(damaged, b"part2-17")
            if repairs:
                said = subprocess.run([OTTLA, "store", "repair", "--yes", str(log_dirs(damaged)[0])], capture_output=True, text=True)
                assert said.returncode == 0, said.stdout + said.stderr
            cluster.restart(damaged)
            until_in_sync(cluster, 3, "records")
            tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=other, check=False)
            whole = lambda: all(read(other, "records", f"part{number}") == RECORDS for number in range(5))  # noqa: E731

            def is_whole() -> bool:
                try:
                    return whole()
                except AssertionError:  # The first read finds the damage.
                    return False

            eventually("all records can be read", is_whole, 240)
            until_in_sync(cluster, 3, "records")
            # Now only this replica is left.
            tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=other, check=False)
            until("it leads", lambda: "Leader: 3" in tool("topics", "--describe", "--topic", "records", node=other), 30)
            assert whole()
