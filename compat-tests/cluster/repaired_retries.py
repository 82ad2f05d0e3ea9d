"""A producer gets no answer, and sends its batch again. Meanwhile, the first copy has been damaged."""

import contextlib
import re
import select
import socket
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from disks import damage_last, store
from load import read_all
from losses import create, write
from nodes import JVM_OPTIONS, OTTLA, ROOT, Cluster, Node, brokers, eventually, tool, until
from outcomes import require

VALUE = b"sent more than once"
UNANSWERED = [VALUE, b"in flight too", b"last in flight"]
FAILED = -1
COMPACTED = ("--config", "cleanup.policy=compact", "--config", "segment.ms=100", "--config", "min.cleanable.dirty.ratio=0")

Send = Callable[[bytes], None]
# What a producer has reported for each value. It is complete when the producer has closed.
Offsets = dict[bytes, int]
Client = Callable[[Node, Offsets], contextlib.AbstractContextManager[Send]]


@contextlib.contextmanager
def relay(node: Node, drops_answers: threading.Event) -> Iterator[None]:
    """Clients reach the node through it. While the event is set, they get no answer to a request with `VALUE`."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            is_muted = False
            with contextlib.suppress(OSError), socket.create_connection((node.host, node.port)) as broker:
                while True:
                    [source, *_], _, _ = select.select([self.request, broker], [], [])
                    data = source.recv(65536)
                    if not data:
                        return
                    if source is self.request:
                        is_muted |= drops_answers.is_set() and VALUE in data
                        broker.sendall(data)
                    elif not is_muted:
                        self.request.sendall(data)

    with socketserver.ThreadingTCPServer((node.host, 0), Handler) as server:
        server.daemon_threads = True
        node.settings["advertised.listeners"] = f"PLAINTEXT://{node.host}:{server.server_address[1]}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def values(node: Node) -> list[bytes]:
    return [record.value.encode() for record in read_all(node.bootstrap, "records", 1, "")]


@contextlib.contextmanager
def librdkafka(node: Node, offsets: Offsets) -> Iterator[Send]:
    def note(error: KafkaError | None, message: Message) -> None:
        offsets[message.value()] = FAILED if error else message.offset()

    def send(value: bytes) -> None:
        offsets[value] = FAILED
        producer.produce("records", value, key=value, on_delivery=note)

    producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True, "log_level": 0})
    yield send
    try:
        assert producer.flush(60) == 0
    except (KafkaException, SystemError) as error:
        # After a fatal error, the binding breaks the callbacks of the failed records.
        assert re.search("FATAL|UNKNOWN_PRODUCER_ID", repr(error.__cause__ or error)), error


@contextlib.contextmanager
def java(node: Node, offsets: Offsets) -> Iterator[Send]:
    require("java", "javac", "mvn")
    jars = brokers.class_path(ROOT / "compat-tests" / "tools" / "pom.xml", "tools-suite")
    source = ROOT / "compat-tests" / "cluster" / "applications" / "LineProducer.java"
    command = ["java", *JVM_OPTIONS, "-cp", jars, str(source), node.bootstrap]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield lambda value: print(value.decode(), file=process.stdin, flush=True)
            output, _ = process.communicate(timeout=60)
        finally:
            process.kill()
    offsets.update({value.encode(): int(offset) for offset, value in re.findall(r"^offset (\S+) (.*)", output, re.MULTILINE)})


@contextlib.contextmanager
def unanswered(client: Client, *options: str, succeeds: bool, replicas: str = "1") -> Iterator[tuple[Cluster, Node]]:
    """The leader has stored `UNANSWERED`, and answers again after a restart.

    In the end, the producer has reported all of them as stored or all as failed. None may be stored twice.
    """
    leader, *followers = map(int, replicas.split(":"))
    cluster = Cluster(voters=1, outside=max([leader, *followers]) - 1, settings={"log.cleaner.backoff.ms": 100})
    node = cluster.nodes[leader]
    drops_answers = threading.Event()
    drops_answers.set()
    offsets: Offsets = {}
    with relay(node, drops_answers), cluster:
        first = cluster.nodes[1]
        create(first, "records", replicas, *options)
        with client(first, offsets) as send:
            for value in (b"first", *UNANSWERED):
                send(value)
                until("it is stored", lambda value=value: value in values(first))
            drops_answers.clear()
            yield cluster, node
            if succeeds:
                send(b"next")

        assert (b"next" in offsets) == succeeds, offsets
        failed = {value for value, offset in offsets.items() if offset == FAILED}
        assert failed == (set() if succeeds else set(UNANSWERED)), offsets
        stored = [(record.value.encode(), record.offset) for record in read_all(first.bootstrap, "records", 1, "")]
        assert len(dict(stored)) == len(stored), stored
        assert all((value, offsets[value]) in stored for value in {b"first", *UNANSWERED, *offsets} - failed), (offsets, stored)


def repair(node: Node, *lost: bytes) -> None:
    assert node.stop() == 0
    for value in lost:
        damage_last(node, value[:-1])
    store(node, "repair", "--yes")


def test_a_retry_after_a_restart_is_stored_once() -> None:
    with unanswered(librdkafka, succeeds=True) as (cluster, node):
        assert node.stop() == 0
        cluster.restart(node)


def test_a_retry_waits_while_its_first_copy_is_damaged_and_fails_after_the_repair() -> None:
    with unanswered(librdkafka, succeeds=False) as (cluster, node):
        assert node.stop() == 0
        damage_last(node, VALUE[:-1])
        cluster.restart(node)
        eventually("the retry is refused", lambda: "but cannot be read" in node.log, 30)
        repair(node)
        cluster.restart(node)


def test_a_retry_of_the_java_producer_is_stored_anew_only_if_no_later_batch_is_there() -> None:
    for lost in (UNANSWERED[0], UNANSWERED[-1]):
        with unanswered(java, succeeds=lost == UNANSWERED[-1]) as (cluster, node):
            # Otherwise the log would only lose its tail.
            write(node, "records", "of another producer", 1)
            repair(node, lost)
            cluster.restart(node)


def test_the_java_producer_is_fenced_by_the_first_answer_so_that_no_leader_must_remember_it() -> None:
    with unanswered(java, succeeds=False) as (cluster, node):
        repair(node, VALUE)
        cluster.restart(node)
        eventually("the retry is refused", lambda: "Start a new producer" in node.log, 30)
        assert "a repair has removed it" not in node.log


def test_a_retry_of_a_removed_batch_fails_in_a_compacted_topic() -> None:
    for client in (librdkafka, java):
        with unanswered(client, *COMPACTED, succeeds=False) as (cluster, node):
            repair(node, VALUE)
            cluster.restart(node)


def test_a_retry_of_a_batch_that_compaction_has_removed_succeeds() -> None:
    cluster = Cluster(voters=1, settings={"log.cleaner.backoff.ms": 100})
    node = cluster.nodes[1]
    drops_answers = threading.Event()
    drops_answers.set()
    offsets: Offsets = {}

    def replace_value() -> bool:
        tool("console-producer", "--topic", "records", "--property", "parse.key=true", node=node, given=f"{VALUE.decode()}\tnewer\n")
        return VALUE not in values(node)

    with relay(node, drops_answers), cluster, librdkafka(node, offsets) as send:
        create(node, "records", "1", *COMPACTED)
        for value in UNANSWERED:
            send(value)
            until("it is stored", lambda value=value: value in values(node))
        drops_answers.clear()
        until("it is compacted away", replace_value)
        assert node.stop() == 0
        cluster.restart(node)
    assert [offsets[value] for value in UNANSWERED] == [0, 1, 2], offsets


def test_a_retry_succeeds_if_another_replica_has_the_removed_batch() -> None:
    with unanswered(librdkafka, *COMPACTED, succeeds=True, replicas="2:3") as (cluster, leader):
        assert cluster.nodes[3].stop() == 0
        repair(leader, VALUE)
        cluster.restart(leader)
        cluster.restart(cluster.nodes[3])


def test_a_retry_fails_if_no_replica_has_it() -> None:
    """The leader is not repaired. It takes the gap over from its follower."""
    for client, options in ((java, ()), (librdkafka, COMPACTED)):
        with unanswered(client, *options, succeeds=False, replicas="2:3") as (cluster, leader):
            follower = cluster.nodes[3]
            repair(follower, VALUE)
            assert leader.stop() == 0
            damage_last(leader, VALUE[:-1])
            cluster.restart(follower)
            cluster.restart(leader)


def test_the_console_producer_stores_no_batch_twice_behind_a_removed_one() -> None:
    cluster = Cluster(voters=1)
    node = cluster.nodes[1]
    drops_answers = threading.Event()
    drops_answers.set()
    with relay(node, drops_answers), cluster:
        create(node, "records", "1")
        patience = ("--timeout", "0", "--request-timeout-ms", "60000", "--message-send-max-retries", "100")
        command = [OTTLA, "console-producer", "--bootstrap-server", node.bootstrap, "--topic", "records", *patience]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as writer:
            assert writer.stdin
            for value in (b"first", *UNANSWERED):
                writer.stdin.write(value + b"\n")
                until("it is stored", lambda value=value: value in values(node))
            drops_answers.clear()
            repair(node, VALUE)
            cluster.restart(node)
            _, errors = writer.communicate(b"next\n", 60)

        assert values(node) == [b"first", *UNANSWERED[1:], b"next"], values(node)
        assert errors.count(b"UnknownProducerId") == len(UNANSWERED), errors
