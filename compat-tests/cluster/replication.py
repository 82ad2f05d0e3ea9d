"""Records on three brokers, while clients write and read and brokers fail."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import threading
import time
import urllib.request

from confluent_kafka import Producer, TopicPartition
from history import Acked, anomalies
from load import Reader, Writer, check, check_all_acknowledged, check_so_far, consumer, flush, read_all
from nodes import JVM_OPTIONS, ROOT, Cluster, brokers, eventually, free_ports, pause, resume, run, tool, until
from outcomes import NotRun, require, require_root
from runner import PROCESSORS, Schedule

TOPIC, PARTITIONS = "records", 6
# Of the producers that are programs.
RECORDS = 20000
SHORT_SESSIONS = {"broker.session.timeout.ms": 2000, "broker.heartbeat.interval.ms": 500}


def bootstrap(cluster):
    return ",".join(node.bootstrap for node in cluster.nodes.values())


def in_sync(node, topic=TOPIC):
    """The number of in-sync replicas of each partition."""
    said = tool("topics", "--describe", "--topic", topic, node=node)
    return [len(isr.split(",")) for isr in re.findall(r"Isr: ([\d,]*)", said)]


def until_in_sync(cluster, replicas=3, topic=TOPIC):
    node = cluster.running()[0]
    until("all replicas are in sync", lambda: set(in_sync(node, topic)) == {replicas})


class Load:
    """Two writers and a reader beside what a test does to the cluster. Checks at the end that every replica has what was acknowledged."""

    def __init__(self, cluster, **settings):
        self.cluster = cluster
        options = ("--partitions", PARTITIONS, "--replication-factor", 3, "--config", "min.insync.replicas=2")
        tool("topics", "--create", "--topic", TOPIC, *options, node=cluster.nodes[1])
        self.writers = [Writer(f"writer{number}", bootstrap(cluster), TOPIC, **settings) for number in range(2)]
        self.readers = [Reader(bootstrap(cluster), TOPIC, PARTITIONS)]

    def __enter__(self):
        for client in self.writers + self.readers:
            client.start()
        time.sleep(1)
        return self

    def __exit__(self, kind, error, trace):
        for client in self.writers + self.readers:
            client.stop()
        check_so_far([ack for writer in self.writers for ack in writer.acked], self.readers)
        if kind is not None:
            return
        until_in_sync(self.cluster)
        # Each reader is in another rack, so it reads from another replica.
        racks = [f"rack-{node_id}" for node_id in self.cluster.nodes]
        final = {rack: read_all(bootstrap(self.cluster), TOPIC, PARTITIONS, rack) for rack in racks}
        acknowledged = check(self.writers, self.readers, final)
        check_all_acknowledged(self.writers)
        gap_ms = max(writer.longest_gap_ms() for writer in self.writers)
        print(f"  {acknowledged} records acknowledged and there; the longest pause between two acknowledgements took {gap_ms:.0f} ms")


def test_no_record_is_lost_when_leaders_are_killed():
    with Cluster() as cluster, Load(cluster):
        for node_id in (1, 2, 3, 1):
            victim = cluster.nodes[node_id]
            victim.kill()
            time.sleep(0.5)
            cluster.restart(victim)
            until_in_sync(cluster)


def test_a_rolling_restart_fails_no_produce():
    with Cluster() as cluster, Load(cluster):
        for node in cluster.nodes.values():
            assert node.stop() == 0
            cluster.restart(node)
            until_in_sync(cluster)


@Schedule(seconds=15, exclusive=PROCESSORS)
def test_a_paused_broker_loses_no_record():
    with Cluster(settings=SHORT_SESSIONS) as cluster, Load(cluster):
        for node_id in (2, 3):
            victim = cluster.nodes[node_id]
            pause(victim)
            time.sleep(4)
            resume(victim)
            until_in_sync(cluster)


@Schedule(seconds=25, exclusive=PROCESSORS)
def test_a_broker_that_is_cut_off_loses_no_record():
    with Cluster(settings=SHORT_SESSIONS, has_network=True) as cluster, Load(cluster):
        others = {0: [1, 2], 1: [0, 2], 2: [0, 1]}
        for number, is_one_way in ((0, False), (1, True), (2, False)):
            cluster.network.deafen(number, others[number])
            if not is_one_way:
                for other in others[number]:
                    cluster.network.deafen(other, [number])
            # Longer than a session, so that the producers find the new leaders before.
            time.sleep(6)
            cluster.network.heal()
            until_in_sync(cluster)


def fill(disk, file):
    """Leaves 1 MB. Whether that succeeded."""
    free = shutil.disk_usage(disk).free
    return subprocess.run(["fallocate", "--length", str(free - 1_000_000), file], capture_output=True).returncode == 0


@Schedule(seconds=15, exclusive=PROCESSORS)
def test_a_full_disk_does_not_stop_the_others():
    require_root("mount a small file system")
    with contextlib.ExitStack() as stack:
        cluster = Cluster(settings=SHORT_SESSIONS)
        disk = cluster.folder / "node-1" / "data"
        disk.mkdir(parents=True)
        if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=512m", "tmpfs", disk]).returncode != 0:
            shutil.rmtree(cluster.folder)
            raise NotRun("it mounts a small file system, which this machine refuses")
        # The last callback runs first, and the cluster removes its folder.
        stack.push(cluster.__exit__)
        stack.callback(run, "umount", "--lazy", disk)
        cluster.__enter__()
        tool("topics", "--create", "--topic", "old", "--partitions", 1, "--replication-factor", 3, node=cluster.nodes[2])
        old = Writer("old", bootstrap(cluster), "old", 100)
        old.start()
        with Load(cluster):
            other_files = disk / "other-files"
            # The broker writes at the same time, so the space may be gone already.
            until("the disk is nearly full", lambda: fill(disk, other_files), 60)
            until("the full node is in no in-sync replicas", lambda: set(in_sync(cluster.nodes[2])) == {2}, 30)
            time.sleep(2)
            old.stop()
            # The full node takes part, although it lacks records: this is how people get space back.
            wanted = cluster.folder / "delete.json"
            wanted.write_text(json.dumps({"version": 1, "partitions": [{"topic": "old", "partition": 0, "offset": 10}]}))
            said = tool("delete-records", "--offset-json-file", wanted, node=cluster.nodes[2])
            assert "low_watermark" in said, said
            other_files.unlink()


def test_a_stopped_broker_holds_nothing_back_and_is_soon_in_sync_again():
    """Also in partitions that nobody writes to. The limits are below replica.lag.time.max.ms, which must not be what helps."""
    with Cluster() as cluster:
        for topic in (TOPIC, "idle"):
            tool("topics", "--create", "--topic", topic, "--partitions", PARTITIONS, "--replication-factor", 3, "--config", "min.insync.replicas=2", node=cluster.nodes[1])
        until_in_sync(cluster)
        for node in [*cluster.nodes.values()] * 2:
            writer = Writer("writer", bootstrap(cluster), TOPIC, per_second=500).start()
            until("the writer is at work", lambda: len(writer.acked) > 100)
            node.stop()
            stopped = time.monotonic()
            until("records are acknowledged", lambda: writer.times[-1] > stopped + 0.5, 20)
            writer.stop()
            assert not writer.failed, writer.failed[:3]
            cluster.restart(node)
            for topic in (TOPIC, "idle"):
                until(f"the replicas of {topic} are in sync", lambda: set(in_sync(node, topic)) == {3}, 20)


@Schedule(seconds=20, exclusive=PROCESSORS)
def test_writes_that_wait_do_not_keep_followers_from_fetching():
    """The producers have several times more in flight than the brokers have memory for. The followers' fetches need some of that memory, too."""
    memory = {"socket.request.max.bytes": 4_000_000, "queued.max.request.bytes": 4_000_000}
    with Cluster(settings=memory) as cluster:
        topic = ("--partitions", PARTITIONS, "--replication-factor", 3, "--config", "min.insync.replicas=2")
        tool("topics", "--create", "--topic", TOPIC, *topic, node=cluster.nodes[1])
        load = ("--producers", 60, "--batch-bytes", 500_000, "--warmup-seconds", 1, "--seconds", 3)
        # As a tool, it fails if a record is not acknowledged.
        print("  " + tool("bench", "load", "--topic", TOPIC, *load, node=cluster.nodes[1]).splitlines()[1].strip())


def test_an_emptied_broker_is_filled_again():
    with Cluster() as cluster, Load(cluster):
        victim = cluster.nodes[3]
        victim.kill()
        victim.empty()
        cluster.restart(victim)
        until_in_sync(cluster)


@Schedule(seconds=15, exclusive=PROCESSORS)
def test_kafkas_own_client_loses_no_record():
    """Kafka's verifiable producer, in Java, while two leaders are killed."""
    require("java", "mvn")
    jars = brokers.class_path(ROOT / "compat-tests" / "tools" / "pom.xml", "tools-suite")
    program = ["java", *JVM_OPTIONS, "-cp", jars, "org.apache.kafka.tools.VerifiableProducer", "--acks", "-1"]
    sent = written_while_two_are_killed(program)
    # This producer never tries again, so some records fail.
    assert sent > RECORDS / 2, sent


@Schedule(seconds=15, exclusive=PROCESSORS)
def test_franz_go_loses_no_record():
    require("go")
    with tempfile.TemporaryDirectory(prefix="ottla-franz-") as folder:
        program = os.path.join(folder, "producer")
        run("go", "-C", ROOT / "compat-tests" / "go", "build", "-o", program, "./producer")
        assert written_while_two_are_killed([program]) == RECORDS


def written_while_two_are_killed(program):
    """Runs a producer that prints its results like Kafka's VerifiableProducer, and checks each acknowledged record. Returns their number."""
    with Cluster() as cluster:
        create = ("--create", "--topic", TOPIC, "--partitions", PARTITIONS, "--replication-factor", 3, "--config", "min.insync.replicas=2")
        tool("topics", *create, node=cluster.nodes[1])
        options = ["--bootstrap-server", bootstrap(cluster), "--topic", TOPIC, "--max-messages", str(RECORDS), "--throughput", "2000"]
        producer = subprocess.Popen([*program, *options], stdout=subprocess.PIPE, text=True)
        killer = threading.Thread(target=kill_two, args=(cluster,))
        sent = []
        for line in producer.stdout:
            event = json.loads(line)
            if event["name"] == "producer_send_success":
                sent.append(Acked(event["partition"], event["offset"], event["value"]))
                if len(sent) == 1:
                    killer.start()
        killer.join()
        until_in_sync(cluster)
        final = {rack: read_all(bootstrap(cluster), TOPIC, PARTITIONS, rack) for rack in ("rack-1", "rack-2", "rack-3")}
        found = anomalies(sent, {str(number) for number in range(RECORDS)}, [], final)
        assert not found, found[:10]
        return len(sent)


def kill_two(cluster):
    for node_id in (1, 2):
        time.sleep(1)
        cluster.nodes[node_id].kill()
        time.sleep(1)
        cluster.restart(cluster.nodes[node_id])
        until_in_sync(cluster)


def test_partitions_move_to_another_broker_under_load():
    with Cluster(outside=1) as cluster:
        with Load(cluster):
            target = [{"topic": TOPIC, "partition": partition, "replicas": [4, 2, 3]} for partition in range(PARTITIONS)]
            plan = cluster.folder / "plan.json"
            plan.write_text(json.dumps({"version": 1, "partitions": target}))
            reassign = ("reassign-partitions", "--reassignment-json-file", plan)
            tool(*reassign, "--execute", node=cluster.nodes[1])
            until("the move is complete", lambda: "still in progress" not in tool(*reassign, "--verify", node=cluster.nodes[1]), 60)
            cluster.nodes[1].kill()
            until("all replicas are in sync", lambda: set(in_sync(cluster.nodes[2])) == {3}, 60, 0.05)
        said = tool("topics", "--describe", "--topic", TOPIC, node=cluster.nodes[2])
        assert said.count("Replicas: 4,2,3") == PARTITIONS, said


def test_a_throttled_move_takes_as_long_as_its_rate_says():
    size_mb, rate_mb = 24, 4
    with Cluster() as cluster:
        first = cluster.nodes[1]
        for topic, options in (("moved", ("--replica-assignment", "1")), ("busy", ("--replica-assignment", "2:1:3"))):
            tool("topics", "--create", "--topic", topic, *options, node=first)
        writer = Producer({"bootstrap.servers": bootstrap(cluster), "linger.ms": 0})
        for _ in range(size_mb * 10):
            writer.produce("moved", os.urandom(100_000))
            writer.poll(0)
        writer.flush()
        plan = cluster.folder / "plan.json"
        reassign = ("reassign-partitions", "--reassignment-json-file", plan)

        def move(to, bytes_per_s):
            plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": [to]}]}))
            tool(*reassign, "--execute", "--throttle", bytes_per_s, node=first)

        def is_on(node_id):
            return f"\tReplicas: {node_id}\t" in tool("topics", "--describe", "--topic", "moved", node=first)

        began = time.monotonic()
        move(2, rate_mb * 1_000_000)
        until("the move ends", lambda: is_on(2), 5 * size_mb / rate_mb)
        took = time.monotonic() - began
        print(f"  {size_mb} MB at {rate_mb} MB/s took {took:.1f} s")
        # The first copies may come at once.
        assert took > 0.6 * size_mb / rate_mb, took
        said = tool(*reassign, "--verify", node=first)
        assert "Clearing broker-level throttles" in said, said
        assert "throttled" not in tool("configs", "--describe", "--entity-type", "topics", "--entity-name", "moved", node=first)
        # The way back takes hours. Broker 1 fetches both topics from broker 2, and the other one must not wait.
        move(1, 1000)
        for _ in range(100):
            writer.produce("busy", b"x" * 10_000)
            flush(writer, 20)
        assert not is_on(1) and in_sync(first, "busy") == [3]
        assert "busy:0:100" in tool("get-offsets", "--topic", "busy", node=first)


def test_committed_offsets_never_go_back():
    with Cluster() as cluster:
        tool("topics", "--create", "--topic", TOPIC, "--partitions", 1, "--replication-factor", 3, node=cluster.nodes[1])
        group = consumer(bootstrap(cluster), **{"group.id": "readers"})

        def commit(offset):
            try:
                group.commit(offsets=[TopicPartition(TOPIC, 0, offset)], asynchronous=False)
                return True
            except Exception:
                return False

        def committed():
            try:
                return group.committed([TopicPartition(TOPIC, 0)], timeout=5)[0].offset
            except Exception:
                return None

        offset = 0
        until("the first commit", lambda: commit(offset))
        for node_id in (1, 2, 3, 2, 1):
            victim = cluster.nodes[node_id]
            for _ in range(20):
                offset += 1
                until("a commit", lambda: commit(offset))
            victim.kill()
            found, took = eventually("the committed offset after a broker's death", lambda: (committed() or None))
            assert found == offset, f"committed {offset}, found {found}"
            print(f"  the group's offset was there {1000 * took:.0f} ms after a broker's death")
            cluster.restart(victim)
        group.close()


def test_why_names_the_broker_that_a_write_waits_for():
    # The write waits only as long as the paused broker has its session.
    cluster = Cluster(settings={"broker.session.timeout.ms": 60000})
    (port,) = free_ports(1)
    cluster.nodes[1].settings["metrics.address"] = f"127.0.0.1:{port}"
    with cluster:
        tool("topics", "--create", "--topic", "orders", "--replica-assignment", "1:3", node=cluster.nodes[1])
        writer = Producer({"bootstrap.servers": cluster.nodes[1].bootstrap, "client.id": "writer", "acks": "all"})
        writer.produce("orders", b"first")
        flush(writer)
        pause(cluster.nodes[3])
        try:
            writer.produce("orders", b"second")
            writer.poll(0)

            def asked():
                with urllib.request.urlopen(f"http://127.0.0.1:{port}/why?client=writer", timeout=5) as page:
                    clients = json.load(page)["clients"]
                return [finding["sentence"] for client in clients for finding in client["findings"] if finding["what"] == "waiting_for_follower"]

            (said,), _ = until("the page names the broker", asked, 20)
            assert re.search(r"its write to orders-0 has waited for \d+ ms for broker 3, which lacks 1 records, has been behind for", said), said
        finally:
            resume(cluster.nodes[3])
        flush(writer)
