"""Disks that fail, bytes that change, folders that are lost, and copies of a busy broker."""

import contextlib
import re
import shutil
import signal
import subprocess
import time

from confirmed_retention import faketime
from confluent_kafka import Consumer, KafkaException, TopicPartition
from doubt import commit, coordinator
from founding import machines, makes_topic, until_all_vote
from load import Writer, consumer, read_all
from losses import RECORDS, create, log_dirs, read, write
from nodes import CLUSTER_ID, OTTLA, Cluster, Node, tool, until
from replication import bootstrap, in_sync, until_in_sync

# Larger than the files in which a broker notes how it runs, and smaller than its records.
LARGEST_FILE = 300_000


def store(node: Node, *arguments: str) -> str:
    """Runs `ottla store` with the node's configuration."""
    command = [OTTLA, "store", *arguments, "--config", str(node.folder / "server.properties")]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert ran.returncode == 0, f"{' '.join(command)}:\n{ran.stdout}{ran.stderr}"
    return ran.stdout + ran.stderr


def test_a_broker_whose_disk_has_failed_does_not_lead_after_a_restart() -> None:
    """The machine runs on, so only the broker itself knows that its last writes may be missing."""
    with Cluster(voters=1, outside=2) as cluster:
        quorum, failing, other = cluster.nodes.values()
        # The end of a process that writes too much is not an error of the disk.
        failing.within = ("env", "--ignore-signal=XFSZ")
        failing.stop()
        cluster.restart(failing)
        create(quorum, "records", "2:3", "--config", "min.insync.replicas=2")
        create(quorum, "others", "2")
        write(quorum, "others", "x" * 100, 5000)
        write(quorum, "records", "before")
        other.kill()
        until("it is fenced", lambda: in_sync(quorum, "records") == [1])
        subprocess.run(["prlimit", "--pid", str(failing.process.pid), f"--fsize={LARGEST_FILE}"], check=True)
        options = ("--producer-property", "acks=1", "--producer-property", "delivery.timeout.ms=2000", "--producer-property", "request.timeout.ms=1000")
        tool("console-producer", "--topic", "records", *options, node=quorum, given="lost\n", check=False)
        until("the store is read-only", lambda: "the store is read-only from now on" in failing.log)
        # At once: the next process must know of the failure, however soon this one ends.
        failing.kill()
        cluster.restart(failing)
        assert "Leader: none" in tool("topics", "--describe", "--topic", "records", node=quorum)
        cluster.restart(other)
        until_in_sync(cluster, 2, "records")
        assert read(quorum, "records", "before") == RECORDS


def test_a_failed_disk_does_not_rejoin_the_isr_of_an_idle_partition() -> None:
    cluster = Cluster(voters=1, outside=1, settings={"replica.lag.time.max.ms": 2000})
    leader, failing = cluster.nodes.values()
    failing.within = ("env", "--ignore-signal=XFSZ")
    with cluster:
        create(leader, "idle", "1:2")
        create(leader, "busy", "1:2")
        write(leader, "idle", "x" * 100, 5000)
        until_in_sync(cluster, 2, "idle")
        subprocess.run(["prlimit", "--pid", str(failing.process.pid), f"--fsize={LARGEST_FILE}"], check=True)
        write(leader, "busy", "refused")
        until("it has left", lambda: in_sync(leader, "idle") == [1])

        # The leader looks at its ISRs every second.
        time.sleep(3)
        until("a late fetch does not keep it in", lambda: in_sync(leader, "idle") == [1])

        fenced_before = leader.log.count("broker fenced")
        failing.signal(signal.SIGSTOP)
        until("it is fenced", lambda: leader.log.count("broker fenced") > fenced_before, 60)
        failing.signal(signal.SIGCONT)
        until("it is back", lambda: str(failing.port) in tool("cluster", "list-endpoints", node=leader), 60)
        time.sleep(3)
        assert in_sync(leader, "idle") == [1]


def damage_last(node: Node, text: bytes) -> None:
    """Changes one byte after the last place with this text in the record files."""
    files = sorted((log_dirs(node)[0] / "records").glob("*.rec"), key=lambda path: int(path.stem), reverse=True)
    for path in files:
        content = bytearray(path.read_bytes())
        at = content.rfind(text)
        if at >= 0:
            content[at + len(text)] ^= 0xFF
            path.write_bytes(content)
            return
    raise AssertionError(f"{text!r} is in no record file of node {node.node_id}")


def test_committed_offsets_stay_when_their_records_are_damaged() -> None:
    """Found by the broker when it takes over the group, or cut out by `ottla store repair`."""
    for repairs in (False, True):
        with Cluster(settings={"offsets.topic.num.partitions": 1}) as cluster:
            tool("topics", "--create", "--topic", "orders", "--replication-factor", 3, node=cluster.nodes[1])
            client = consumer(bootstrap(cluster), **{"group.id": "billing"})
            until("the first commit", lambda client=client: commit(client, 100))
            until_in_sync(cluster, 3, "__consumer_offsets")
            assert commit(client, 900)
            damaged = coordinator(cluster, "billing")
            assert damaged.stop() == 0
            damage_last(damaged, b"billing")
            if repairs:
                said = store(damaged, "repair", "--yes")
                assert "removed 1 damaged" in said, said
            cluster.restart(damaged)
            until_in_sync(cluster, 3, "__consumer_offsets")

            def leads(node: Node = damaged) -> bool:
                tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=node, check=False)
                return f"Leader: {node.node_id}" in tool("topics", "--describe", "--topic", "__consumer_offsets", node=node)

            until("it leads again", leads, 30, 0.2)

            def committed(client: Consumer = client) -> int | None:
                try:
                    return client.committed([TopicPartition("orders", 0)], timeout=5)[0].offset
                except KafkaException:
                    return None

            for _ in range(10):
                found, _ = until("an answer of the coordinator", committed, 30, 0.2)
                assert found == 900, (repairs, found)
                time.sleep(0.2)
            assert repairs or "records are damaged" in damaged.log, damaged.log[-2000:]
            assert commit(client, 901)
            client.close()


def test_a_voter_without_its_quorum_folder_comes_back() -> None:
    with Cluster() as cluster:
        first, second, lost = cluster.nodes.values()
        create(first, "records", "3:1:2", "--config", "min.insync.replicas=2")
        write(first, "records", "before")
        assert lost.stop() == 0
        shutil.rmtree(log_dirs(lost)[0] / "quorum")
        cluster.restart(lost)
        until_in_sync(cluster, 3, "records")
        until_all_vote(first, [1, 2, 3])
        assert "the metadata of this node is lost" in lost.log
        # Now each vote counts, and each replica.
        second.kill()
        until("two decide", lambda: makes_topic(lost, "later"), 30)
        assert read(lost, "records", "before") == RECORDS


def test_a_backup_of_a_busy_broker_has_all_that_was_acknowledged_before() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        tool("topics", "--create", "--topic", "records", "--partitions", 4, node=node)
        writer = Writer("busy", node.bootstrap, "records", 5000).start()
        until("the broker is busy", lambda: len(writer.acked) > 5000, 60)
        before = list(writer.acked)
        backup = node.folder / "backup"
        store(node, "backup", str(backup))
        after = len(writer.acked)
        until("writes go on", lambda: len(writer.acked) > after + RECORDS, 60)
        writer.stop()
        assert not writer.failed and len(writer.acked) > len(before) > RECORDS
        assert node.stop() == 0
        shutil.rmtree(log_dirs(node)[0])
        shutil.move(backup, log_dirs(node)[0])
        cluster.restart(node)
        there = {(record.partition, record.offset): record.value for record in read_all(node.bootstrap, "records", 4, "")}
        missing = [ack for ack in before if ack.offset is not None and there.get((ack.partition, ack.offset)) != ack.value]
        assert not missing, (len(missing), missing[:3])
        assert not re.findall(" ERROR .*", node.log), node.log[-2000:]
        write(node, "records", "after")
        assert read(node, "records", "after") == RECORDS


def test_one_disk_of_several_is_replaced() -> None:
    """People format the new disk, as the log says. The broker copies what was on the old one."""
    with Cluster(log_dirs=2) as cluster:
        node, other = cluster.nodes[3], cluster.nodes[1]
        tool("topics", "--create", "--topic", "records", "--partitions", 4, "--replication-factor", 3, node=other)
        write(other, "records", "before")
        assert node.stop() == 0
        shutil.rmtree(log_dirs(node)[1])
        cluster.restart(node)
        assert "run `ottla storage format --ignore-formatted`" in node.log, node.log[-2000:]
        assert node.stop() == 0
        command = [OTTLA, "storage", "format", "--ignore-formatted", "-t", CLUSTER_ID, "-c", str(node.folder / "server.properties")]
        ran = subprocess.run(command, capture_output=True, text=True)
        assert ran.returncode == 0, ran.stdout + ran.stderr
        cluster.restart(node)
        until_in_sync(cluster, 3, "records")
        assert read(other, "records", "before") == RECORDS


def test_others_lead_the_partitions_of_a_directory_that_does_not_open() -> None:
    cluster = Cluster(voters=1, outside=2, log_dirs=2)
    quorum, broken, other = cluster.nodes.values()
    first, second = log_dirs(broken)
    broken.settings["cordoned.log.dirs"] = first
    with cluster:
        create(quorum, "records", "2:3", "--config", "min.insync.replicas=2")
        create(quorum, "single", "2")
        for topic in ("records", "single"):
            write(quorum, topic, "before")
        assert other.stop() == 0
        assert broken.stop() == 0

        properties = second / "store.properties"
        intact = properties.read_bytes()
        properties.write_text("damaged")
        for node in (broken, other):
            cluster.restart(node)
        until("the other one leads", lambda: "Leader: 3" in tool("topics", "--describe", "--topic", "records", node=quorum), 30)

        assert broken.stop() == 0
        properties.write_bytes(intact)
        cluster.restart(broken)
        until_in_sync(cluster, 2, "records")
        assert [read(quorum, topic, "before") for topic in ("records", "single")] == [RECORDS, RECORDS]


def test_another_machine_takes_the_place_of_a_lost_one() -> None:
    """It has the same id, another address and an empty folder."""
    with machines(4) as made:
        made.grow()
        first, lost = made.nodes[1], made.nodes[3]
        create(first, "records", "3:1:2", "--config", "min.insync.replicas=2")
        write(first, "records", "before")
        lost.kill()
        lost.empty()
        made.clients[3], made.controllers[3] = made.clients[4], made.controllers[4]
        replaced = made.start(3, [1, 2, 3])
        until("all replicas are in sync", lambda: in_sync(first, "records") == [3], 30)
        until_all_vote(first, [1, 2, 3])
        made.nodes[2].kill()
        until("two decide", lambda: makes_topic(replaced, "later"), 30)
        assert read(replaced, "records", "before") == RECORDS


def test_a_clock_that_is_set_right_disturbs_no_group() -> None:
    """The coordinator's clock was an hour ahead."""
    within = faketime()
    with Cluster(settings={"offsets.topic.num.partitions": 1}) as cluster, contextlib.ExitStack() as members:
        tool("topics", "--create", "--topic", "orders", "--partitions", 6, "--replication-factor", 3, node=cluster.nodes[1])
        until("the first commit", lambda: commit(consumer(bootstrap(cluster), **{"group.id": "billing"}), 0))
        wrong = coordinator(cluster, "billing")
        clock = wrong.folder / "clock"
        clock.write_text("+3600")
        wrong.within = (*within, f"FAKETIME_TIMESTAMP_FILE={clock}", "FAKETIME_NO_CACHE=1")
        assert wrong.stop() == 0
        cluster.restart(wrong)
        until_in_sync(cluster, 3, "__consumer_offsets")

        def leads() -> bool:
            tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=wrong, check=False)
            return coordinator(cluster, "billing") is wrong

        until("it is the coordinator again", leads, 30, 0.2)

        def join() -> Consumer:
            member = consumer(bootstrap(cluster), **{"group.id": "readers", "group.protocol": "consumer"})
            members.callback(member.close)
            member.subscribe(["orders"])
            return member

        def share(*clients: Consumer) -> list[int]:
            for client in clients:
                client.poll(0.05)
            return [len(client.assignment()) for client in clients]

        first = join()
        until("the first member has all partitions", lambda: share(first) == [6], 30)
        clock.write_text("+0")
        second = join()
        until("both have their share", lambda: share(first, second) == [3, 3], 30)
        write(wrong, "orders", "after")
