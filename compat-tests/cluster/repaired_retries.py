"""A producer gets no answer, and sends its batch again. Meanwhile, the first copy has been damaged."""

import contextlib
import select
import socket
import socketserver
import threading
from collections.abc import Iterator

from confluent_kafka import KafkaError, KafkaException, Producer
from disks import damage_last, store
from load import read_all
from losses import create
from nodes import Cluster, Node, eventually, until

VALUE = b"sent more than once"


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
def unanswered_producer() -> Iterator[tuple[Cluster, Node, Producer]]:
    """The node has stored two batches, and is stopped."""
    cluster = Cluster(voters=1)
    node = cluster.nodes[1]
    drops_answers = threading.Event()
    drops_answers.set()
    with relay(node, drops_answers), cluster:
        create(node, "records", "1")
        producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True, "log_level": 0})
        producer.produce("records", VALUE)
        until("it is stored", lambda: values(node) == [VALUE])
        producer.produce("records", b"in flight too")
        until("both are stored", lambda: len(values(node)) == 2)
        assert node.stop() == 0
        drops_answers.clear()
        yield cluster, node, producer


def test_a_retry_after_a_restart_is_stored_once() -> None:
    with unanswered_producer() as (cluster, node, producer):
        cluster.restart(node)
        producer.produce("records", b"next")
        assert producer.flush(60) == 0
        assert values(node) == [VALUE, b"in flight too", b"next"]


def test_a_retry_is_not_acknowledged_if_its_first_copy_is_damaged_or_removed() -> None:
    with unanswered_producer() as (cluster, node, producer):
        damage_last(node, VALUE[:-1])
        cluster.restart(node)
        eventually("the retry is refused", lambda: "but cannot be read" in node.log, 30)
        assert producer.flush(1) == 2

        assert node.stop() == 0
        store(node, "repair", "--yes")
        cluster.restart(node)
        try:
            producer.flush(60)
            producer.produce("records", b"next")
        except KafkaException as error:
            assert error.args[0].code() in (KafkaError.UNKNOWN_PRODUCER_ID, KafkaError._FATAL), error
        else:
            raise AssertionError("the producer was not told")
