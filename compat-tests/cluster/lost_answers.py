"""Ottla's tools repeat a request whose answer is lost. The repeat must not delete what is newer than the command."""

import contextlib
import json
import socket
import socketserver
import struct
import threading
from collections.abc import Callable, Iterator

from nodes import Cluster, Node, tool, until

LIST_OFFSETS = 2
API_VERSIONS = 18
DELETE_TOPICS = 20
DELETE_RECORDS = 21


def read_frame(source: socket.socket) -> bytes:
    """With its size in front."""
    frame = b""
    size = 4
    while len(frame) < size:
        part = source.recv(size - len(frame))
        if not part:
            raise ConnectionResetError
        frame += part
        if len(frame) == 4:
            size += int.from_bytes(frame, "big")
    return frame


class Relay(socketserver.ThreadingTCPServer):
    """Stands at the advertised address of the test's node, and loses answers."""

    daemon_threads = True

    def __init__(self, node: Node) -> None:
        super().__init__(("127.0.0.1", 0), Relayed)
        self.node = node
        # By API key: the next answer is lost, and this happens before the client notices.
        self.lose_next: dict[int, Callable[[], object]] = {}
        self.lose_all: set[int] = set()
        # By API key: this happens before the next request reaches the node.
        self.delay_next: dict[int, Callable[[], object]] = {}
        self.deletes_by_id = True

    def passed_on(self, key: int, answer: bytes) -> bytes:
        if meanwhile := self.lose_next.pop(key, None):
            meanwhile()
        if meanwhile or key in self.lose_all:
            raise ConnectionResetError
        if key == API_VERSIONS and not self.deletes_by_id:
            for oldest in (0, 1):
                answer = answer.replace(struct.pack(">3h", DELETE_TOPICS, oldest, 6), struct.pack(">3h", DELETE_TOPICS, oldest, 5))
        return answer


class Relayed(socketserver.BaseRequestHandler):
    server: Relay

    def handle(self) -> None:
        with contextlib.suppress(OSError), socket.create_connection((self.server.node.host, self.server.node.port)) as broker:
            while True:
                request = read_frame(self.request)
                key = int.from_bytes(request[4:6], "big")
                if meanwhile := self.server.delay_next.pop(key, None):
                    meanwhile()
                broker.sendall(request)
                self.request.sendall(self.server.passed_on(key, read_frame(broker)))


@contextlib.contextmanager
def relayed_node() -> Iterator[tuple[Node, Relay]]:
    """It has the topic `orders` with one record."""
    cluster = Cluster(voters=1)
    node = cluster.nodes[1]
    with Relay(node) as relay:
        node.settings["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{relay.server_address[1]}"
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            with cluster:
                create(node)
                yield node, relay
        finally:
            relay.shutdown()


def write(node: Node) -> None:
    tool("console-producer", "--topic", "orders", node=node, given="a\n")


def create(node: Node) -> None:
    tool("topics", "--create", "--topic", "orders", node=node)
    write(node)
    until("the record is there", lambda: "orders:0:1" in tool("get-offsets", "--topic", "orders", node=node))


def exists(node: Node) -> bool:
    return "orders" in tool("topics", "--list", node=node).split()


def start_offset(node: Node) -> int:
    return int(tool("get-offsets", "--topic", "orders", "--time", "earliest", node=node).rsplit(":", 1)[1])


def delete_topic(node: Node, check: bool = True) -> str:
    return str(tool("topics", "--delete", "--topic", "orders", node=node, check=check))


def delete_records(node: Node, offset: int, *more: object) -> str:
    plan = node.folder / "offsets.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "orders", "partition": 0, "offset": offset}]}))
    return str(tool("delete-records", "--offset-json-file", plan, *more, node=node))


def test_a_repeated_deletion_spares_a_new_topic_of_the_same_name() -> None:
    with relayed_node() as (node, relay):
        relay.lose_next[DELETE_TOPICS] = lambda: create(node)
        delete_topic(node)
        assert not relay.lose_next
        assert exists(node), "the repeat has deleted the new topic"

        # The repeat finds no topic. That is a success.
        relay.lose_next[DELETE_TOPICS] = lambda: None
        delete_topic(node)
        assert not exists(node)


def test_a_deletion_without_topic_ids_is_sent_once() -> None:
    with relayed_node() as (node, relay):
        relay.deletes_by_id = False
        relay.lose_next[DELETE_TOPICS] = lambda: create(node)
        said = delete_topic(node, check=False)
        assert exists(node), "the repeat has deleted the new topic"
        assert "The topics may be deleted" in said, said

        assert delete_topic(node) == ""
        assert not exists(node)


def test_delete_records_needs_the_end_before_it_deletes_up_to_it() -> None:
    with relayed_node() as (node, relay):
        impatient = node.folder / "client.properties"
        impatient.write_text("request.timeout.ms=3000\ndefault.api.timeout.ms=3000\n")
        relay.lose_all.add(LIST_OFFSETS)
        said = delete_records(node, -1, "--command-config", impatient)
        relay.lose_all.clear()
        assert start_offset(node) == 0, "it has sent -1"
        assert "partition: orders-0\terror: " in said, said

        relay.lose_next[DELETE_RECORDS] = lambda: write(node)
        said = delete_records(node, -1)
        assert "partition: orders-0\tlow_watermark: 1" in said, said
        assert "orders:0:2" in tool("get-offsets", "--topic", "orders", node=node)


def test_repeated_delete_records_spares_a_new_topic_of_the_same_name() -> None:
    with relayed_node() as (node, relay):

        def replace() -> None:
            delete_topic(node)
            create(node)

        relay.lose_next[DELETE_RECORDS] = replace
        said = delete_records(node, 1)
        assert start_offset(node) == 0, "the repeat has deleted the new topic's record"
        assert "deleted and created again" in said, said


def test_delayed_delete_records_spares_a_new_topic_of_the_same_name() -> None:
    with relayed_node() as (node, relay):

        def replace() -> None:
            delete_topic(node)
            create(node)

        relay.delay_next[DELETE_RECORDS] = replace
        said = delete_records(node, 1)
        assert start_offset(node) == 0, "it has deleted the new topic's record"
        assert "InconsistentTopicId" in said, said
