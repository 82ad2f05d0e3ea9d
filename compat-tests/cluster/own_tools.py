"""Ottla's own tools, while a broker fails."""

import signal
import socket
import socketserver
import subprocess
import threading
import urllib.request

from doubt import coordinator
from former_leaders import lose
from load import read_all
from losses import create, write
from nodes import OTTLA, Cluster, Node, eventually, free_ports, pause, resume, tool, until
from replication import SHORT_SESSIONS, until_in_sync


def test_the_console_consumer_outlives_the_only_broker_that_it_was_given() -> None:
    """That broker is also the coordinator of its group."""
    with Cluster(settings={"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0}) as cluster:
        group = ["--topic", "orders", "--group", "billing"]
        tool("topics", "--create", "--topic", "orders", "--replication-factor", 3, node=cluster.nodes[1])
        tool("consumer-groups", *group, "--reset-offsets", "--to-earliest", "--execute", node=cluster.nodes[1])
        until_in_sync(cluster, 3, "__consumer_offsets")
        given = coordinator(cluster, "billing")
        other = cluster.nodes[given.node_id % 3 + 1]

        def write_and_see_committed(offset: int) -> None:
            tool("console-producer", "--topic", "orders", "--message-send-max-retries", 100, node=other, given="a\n")
            describe = ["consumer-groups", "--describe", "--group", "billing"]
            eventually(f"offset {offset} is committed", lambda: f"orders 0 {offset} " in " ".join(tool(*describe, node=other, check=False).split()))

        often = ["--command-property", "auto.commit.interval.ms=100", "--command-property", "heartbeat.interval.ms=100"]
        with subprocess.Popen([OTTLA, "console-consumer", "--bootstrap-server", given.bootstrap, *group, *often], stdout=subprocess.DEVNULL) as reader:
            try:
                write_and_see_committed(1)
                given.kill()
                write_and_see_committed(2)
            finally:
                reader.kill()


def test_tools_do_not_wait_for_a_lost_broker() -> None:
    """Offsets come from the next leader, and the lost broker's replica moves to another one, which shows its lag."""
    cluster = Cluster(voters=1, outside=2, settings=SHORT_SESSIONS)
    (port,) = free_ports(1)
    cluster.nodes[2].settings["metrics.address"] = f"127.0.0.1:{port}"
    with cluster:
        node, lost = cluster.nodes[1], cluster.nodes[3]
        tool("topics", "--create", "--topic", "orders", "--replica-assignment", "3:1", node=node)
        until_in_sync(cluster, 2, "orders")
        impatient = cluster.folder / "client.properties"
        impatient.write_text("request.timeout.ms=1000\ndefault.api.timeout.ms=30000\n")
        pause(lost)
        until("an offset is shown", lambda: "orders:0:0" in tool("get-offsets", "--topic", "orders", "--command-config", impatient, node=node), 25)
        lost.kill()
        plan = cluster.folder / "plan.json"
        plan.write_text('{"partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2]}]}')
        move = ["reassign-partitions", "--execute", "--reassignment-json-file", plan, "--throttle", 1_000_000]
        # On a busy machine, broker 2 can lose its short session for a moment.
        until("the move begins", lambda: "Successfully started" in tool(*move, node=node, check=False), 30, 0.1)

        def metrics() -> str:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as page:
                return page.read().decode()

        lag = 'kafka_server_fetcherlagmetrics_consumerlag{clientid="ReplicaFetcherThread-0-1",topic="orders",partition="0"} 0'
        until("the new follower shows its lag", lambda: lag in metrics(), 30, 0.1)


def console(name: str, node: Node, *options: str) -> list[str]:
    return [OTTLA, f"console-{name}", "--bootstrap-server", node.bootstrap, "--topic", "records", *options]


def test_the_console_consumer_commits_nothing_that_it_could_not_write() -> None:
    with Cluster(voters=1, settings={"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0}) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        write(node, "records", "value", 10)
        command = console("consumer", node, "--group", "export", "--from-beginning", "--max-messages", "10", "--timeout-ms", "30000")
        with open("/dev/full", "wb") as full:
            failed = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, timeout=60)

        assert len(subprocess.run(command, capture_output=True, timeout=60).stdout.split()) == 10
        assert "Unable to write to standard out" in failed.stderr, failed.stderr


def test_the_console_consumer_goes_back_after_an_unclean_election() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        quorum = cluster.nodes[1]
        create(quorum, "records", "2:3", "--config", "min.insync.replicas=1")
        write(quorum, "records", "before", 10)
        printed = cluster.folder / "printed"

        def read_lost_records() -> None:
            write(quorum, "records", "lost", 10)
            eventually("it has read them", lambda: "lost-9" in printed.read_text())
            pause(reader)

        with open(printed, "wb") as file:
            reader = Node(0, 0, {}, cluster.folder)
            reader.process = subprocess.Popen(console("consumer", quorum, "--partition", "0", "--offset", "earliest"), stdout=file)
        try:
            lose(cluster, read_lost_records)
            write(quorum, "records", "after", 20)
            resume(reader)
            eventually("it has read on", lambda: "after-19" in printed.read_text())
        finally:
            reader.kill()
        assert printed.read_text().split()[20:] == [f"after-{number}" for number in range(20)]


def test_the_console_consumer_reads_a_recreated_topic_from_its_start() -> None:
    """The new log is longer than the old one, and then shorter in a later leader epoch."""
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        write(node, "records", "old", 10)
        printed = cluster.folder / "printed"
        with open(printed, "wb") as file:
            reader = Node(0, 0, {}, cluster.folder)
            reader.process = subprocess.Popen(console("consumer", node, "--partition", "0", "--offset", "earliest"), stdout=file)

        def expect(name: str, count: int) -> None:
            eventually("it has read to the end", lambda: f"{name}-{count - 1}" in printed.read_text())
            assert printed.read_text().split()[-count:] == [f"{name}-{number}" for number in range(count)]

        try:
            expect("old", 10)
            for name, count in (("longer", 20), ("shorter", 5)):
                pause(reader)
                tool("topics", "--delete", "--topic", "records", node=node)
                create(node, "records", "1")
                write(node, "records", name, count)
                if name == "shorter":
                    assert node.stop() == 0
                    cluster.restart(node)
                resume(reader)
                expect(name, count)
        finally:
            reader.kill()


def test_a_late_commit_of_the_console_consumer_does_not_count_for_a_recreated_topic() -> None:
    with Cluster(voters=1, settings={"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0}) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        write(node, "records", "old", 10)
        group = ["--group", "export", "--from-beginning", "--timeout-ms", "30000"]
        printed = cluster.folder / "printed"
        with open(printed, "wb") as file:
            reader = Node(0, 0, {}, cluster.folder)
            reader.process = subprocess.Popen(console("consumer", node, *group), stdout=file)
        try:
            eventually("it has read them", lambda: "old-9" in printed.read_text())
            pause(reader)
            tool("topics", "--delete", "--topic", "records", node=node)
            create(node, "records", "1")
            # It commits as it closes, before it hears of the new topic.
            reader.signal(signal.SIGTERM)
            resume(reader)
            reader.process.wait(60)
        finally:
            reader.kill()

        write(node, "records", "new", 20)
        again = subprocess.run(console("consumer", node, *group, "--max-messages", "1"), capture_output=True, text=True, timeout=60)
        assert again.stdout.split() == ["new-0"]


class DeposedLeader(socketserver.StreamRequestHandler):
    """Passes requests on to a broker. It changes the first answer to a Produce request into NOT_LEADER_OR_FOLLOWER."""

    broker_port = 0
    has_refused = threading.Event()

    def handle(self) -> None:
        with socket.create_connection(("127.0.0.1", self.broker_port)) as broker, broker.makefile("rb") as answers:
            while size := self.rfile.read(4):
                request = self.rfile.read(int.from_bytes(size, "big"))
                broker.sendall(size + request)
                size = answers.read(4)
                answer = bytearray(answers.read(int.from_bytes(size, "big")))
                if b"only once" in request and not self.has_refused.is_set():
                    # After the number of partitions and the partition's index.
                    answer[answer.index(b"records") + len(b"records") + 6] = 6
                    self.has_refused.set()
                self.wfile.write(size + answer)


def test_the_console_producer_repeats_no_record_when_another_one_is_refused() -> None:
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), DeposedLeader) as proxy:
        proxy.daemon_threads = True
        cluster = Cluster(voters=1, settings={"advertised.listeners": f"PLAINTEXT://127.0.0.1:{proxy.server_address[1]}"})
        node = cluster.nodes[1]
        DeposedLeader.broker_port = node.port
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        with cluster:
            create(node, "records", "1,1", "--config=max.message.bytes=1000")
            # It can get a new producer id while it waits for the retry.
            pauses = ("--retry-backoff-ms", "2000", "--command-property", "retry.backoff.max.ms=2000", "--timeout", "0")
            command = console("producer", node, "--reader-property", "parse.key=true", *pauses)
            with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as writer:
                assert writer.stdin
                # These keys belong to partitions 0 and 1.
                writer.stdin.write(b"a\tonly once\n")
                until("the first record is refused", DeposedLeader.has_refused.is_set)
                assert b"RecordTooLarge" in writer.communicate(b"d\t" + b"x" * 2000 + b"\ne\tlast\n", 60)[1]

            assert [record.value for record in read_all(node.bootstrap, "records", 2, "")] == ["only once", "last"]
        proxy.shutdown()


def test_more_partitions_for_all_topics_cost_no_group_its_offsets() -> None:
    with Cluster(voters=1, settings={"offsets.topic.num.partitions": 1}) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        tool("consumer-groups", "--reset-offsets", "--group", "billing", "--topic", "records", "--to-earliest", "--execute", node=node)

        said = tool("topics", "--alter", "--topic", ".*", "--partitions", 50, node=node, check=False)
        assert "records" in tool("consumer-groups", "--describe", "--group", "billing", node=node, check=False)
        assert "__consumer_offsets gets no more partitions" in said, said
