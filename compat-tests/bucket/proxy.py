"""An HTTP proxy in front of an object store on 127.0.0.1. It counts requests, delays them, and makes them fail."""

import contextlib
import dataclasses
import enum
import fcntl
import http.client
import io
import os
import random
import re
import socket
import threading
import time
from collections.abc import Callable, Iterator

PIECE_BYTES = 1 << 20
LATE_S = 1.0
NO_BUCKET = b"<Error><Code>NoSuchBucket</Code></Error>"
SLOW_DOWN = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"


class Fault(enum.Enum):
    # The connection ends, and the store never gets the request.
    DROP = enum.auto()
    BUSY = enum.auto()
    LOST_ANSWER = enum.auto()
    HALF_ANSWER = enum.auto()
    # The connection ends, and the store gets the request later.
    LATE = enum.auto()
    # The store gets a request that is years old.
    WRONG_CLOCK = enum.auto()
    NO_SUCH_BUCKET = enum.auto()


PASSING_FAULTS = [Fault.DROP, Fault.BUSY, Fault.LOST_ANSWER, Fault.HALF_ANSWER, Fault.LATE]


@dataclasses.dataclass(frozen=True)
class Request:
    method: str
    target: str

    @property
    def kind(self) -> str:
        """The name on a bill."""
        if "list-type=" in self.target:
            return "LIST"
        return "DELETE" if "?delete" in self.target else self.method


def sometimes(share: float, seed: int) -> Callable[[Request], Fault | None]:
    chance = random.Random(seed)
    return lambda _: chance.choice(PASSING_FAULTS) if chance.random() < share else None


def read_head(stream: io.BufferedReader) -> bytes:
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        if not (line := stream.readline()):
            raise ConnectionResetError
        head += line
    return head


def relay(source: io.BufferedReader, target: socket.socket, count: int) -> None:
    """Passes bytes on without copying them, so that the proxy is not the limit of a measurement."""
    target.sendall(buffered := source.read1(min(count, PIECE_BYTES)))
    count -= len(buffered)
    outlet, inlet = os.pipe()
    try:
        # A user has only so much memory for pipes.
        with contextlib.suppress(PermissionError):
            fcntl.fcntl(inlet, fcntl.F_SETPIPE_SZ, PIECE_BYTES)
        while count:
            if not (piped := os.splice(source.fileno(), inlet, count)):
                raise ConnectionResetError
            count -= piped
            while piped:
                piped -= os.splice(outlet, target.fileno(), piped)
    finally:
        os.close(outlet)
        os.close(inlet)


class Proxy:
    def __init__(self, store_port: int) -> None:
        self.store_port = store_port
        self.delay_s = 0.0
        self.fault: Callable[[Request], Fault | None] = lambda _: None
        self.requests: list[Request] = []
        self.faults: list[Fault] = []
        self.delayed: set[socket.socket] = set()
        self.most_at_once = 0
        self.flowing = threading.Event()
        self.flowing.set()
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def count(self, kind: str) -> int:
        return sum(request.kind == kind for request in self.requests)

    @contextlib.contextmanager
    def failing(self, fault: Callable[[Request], Fault | None]) -> Iterator[None]:
        before, self.fault = self.fault, fault
        try:
            yield
        finally:
            self.fault = before

    @contextlib.contextmanager
    def stalled(self) -> Iterator[None]:
        """Requests wait in the proxy, and reach the store afterwards."""
        self.flowing.clear()
        try:
            yield
        finally:
            self.flowing.set()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with (
            contextlib.suppress(OSError, http.client.HTTPException),
            client,
            client.makefile("rb") as stream,
            socket.create_connection(("127.0.0.1", self.store_port)) as store,
        ):
            for side in (client, store):
                side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while self.exchange(client, stream, store):
                pass

    def exchange(self, client: socket.socket, stream: io.BufferedReader, store: socket.socket) -> bool:
        """Handles one request. Returns whether the connection goes on."""
        head = read_head(stream)
        request = Request(*head.decode().split()[:2])
        self.requests.append(request)
        if fault := self.fault(request):
            self.faults.append(fault)
        if fault == Fault.DROP:
            return False
        length = re.search(rb"(?im)^content-length: *(\d+)", head)
        body_bytes = int(length[1]) if length else 0
        body = stream.read(body_bytes) if fault else b""
        self.delayed.add(client)
        self.most_at_once = max(self.most_at_once, len(self.delayed))
        self.flowing.wait()
        time.sleep(self.delay_s)
        self.delayed.remove(client)
        if fault == Fault.NO_SUCH_BUCKET:
            client.sendall(b"HTTP/1.1 404 Not Found\r\nContent-Length: %d\r\n\r\n%s" % (len(NO_BUCKET), NO_BUCKET))
            return True
        if fault == Fault.BUSY:
            client.sendall(b"HTTP/1.1 503 Slow Down\r\nContent-Length: %d\r\n\r\n%s" % (len(SLOW_DOWN), SLOW_DOWN))
            return True
        if fault == Fault.LATE:
            client.shutdown(socket.SHUT_RDWR)
            time.sleep(LATE_S)
        if fault == Fault.WRONG_CLOCK:
            head = re.sub(rb"(?im)^x-amz-date: *\d{4}", b"x-amz-date: 2020", head)
        store.sendall(head + body)
        relay(stream, store, body_bytes - len(body))
        with http.client.HTTPResponse(store, method=request.method) as answer:
            answer.begin()
            return fault not in (Fault.LOST_ANSWER, Fault.LATE) and pass_on(answer, client, fault == Fault.HALF_ANSWER)


def pass_on(answer: http.client.HTTPResponse, client: socket.socket, only_half: bool) -> bool:
    headers = {name: value for name, value in answer.getheaders() if name.lower() != "transfer-encoding"}
    body = answer.read() if answer.chunked or only_half else b""
    if answer.chunked:
        headers["Content-Length"] = str(len(body))
    lines = [f"HTTP/1.1 {answer.status} {answer.reason}", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    client.sendall("\r\n".join(lines).encode() + (body[: len(body) // 2] if only_half else body))
    if answer.length:
        relay(answer.fp, client, answer.length)
    return not only_half and not answer.will_close
