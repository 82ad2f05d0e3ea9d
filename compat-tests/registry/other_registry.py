"""Joins a group as Confluent's registry and Karapace do to elect their writer."""

import contextlib
import socket
import struct
from collections.abc import Iterator

from nodes import Node, until

FIND_COORDINATOR, JOIN_GROUP, LEAVE_GROUP, SYNC_GROUP = 10, 11, 13, 14


def text(value: bytes) -> bytes:
    return struct.pack(">h", len(value)) + value


def ask(port: int, api: int, body: bytes) -> bytes | None:
    """Sends version 0. Returns what follows the error code, or None after an error."""
    request = struct.pack(">hhi", api, 0, 1) + text(b"sr-1") + body
    with socket.create_connection(("127.0.0.1", port), 60) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">i", len(request)) + request)
        size, _, error = struct.unpack(">iih", stream.read(10))
        return None if error else stream.read(size - 6)


@contextlib.contextmanager
def running(node: Node, group_id: str) -> Iterator[int]:
    """Gives the port of the group's coordinator."""
    group = text(group_id.encode())
    found, _ = until("a group coordinator", lambda: ask(node.port, FIND_COORDINATOR, group))
    [port] = struct.unpack(">i", found[-4:])
    join = group + struct.pack(">i", 300_000) + text(b"") + text(b"sr") + struct.pack(">i", 1) + text(b"v0") + bytes(4)
    joined, _ = until("a member", lambda: ask(port, JOIN_GROUP, join))
    # After the generation and the protocol comes the leader, which is the only member.
    generation, rest = joined[:4], joined[4 + len(text(b"v0")) :]
    member = rest[: 2 + struct.unpack_from(">h", rest)[0]]
    assert ask(port, SYNC_GROUP, group + generation + member + bytes(4)) is not None
    yield port
    assert ask(port, LEAVE_GROUP, group + member) is not None
