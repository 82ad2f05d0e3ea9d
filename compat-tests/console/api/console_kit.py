"""A client of the console's API that holds every answer against the OpenAPI file, and Kafka clients to compare with."""

import base64
import contextlib
import http.client
import json
import pathlib
import re
import subprocess
import urllib.parse
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from nodes import OTTLA, ROOT, Node, free_ports, tool, until

OPENAPI = json.loads((ROOT / "src/broker/web/console/openapi.json").read_text())
TYPES: dict[str, list[type]] = {"null": [type(None)], "boolean": [bool], "integer": [int], "number": [int, float], "string": [str], "array": [list], "object": [dict]}
SETTINGS = {
    "ottla.console": "write",
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "log.cleaner.backoff.ms": 100,
    "log.retention.ms": -1,
    "message.max.bytes": 12_000_000,
}


def resolved(part: Any) -> Any:
    if "$ref" not in part:
        return part
    found = OPENAPI
    for step in part["$ref"].split("/")[1:]:
        found = found[step]
    return found


def fields(schema: Any) -> Iterator[tuple[str, Any, bool]]:
    for other in schema.get("allOf", []):
        yield from fields(resolved(other))
    for name, inner in schema.get("properties", {}).items():
        yield name, inner, name in schema.get("required", [])


def differences(value: Any, schema: Any, at: str = "") -> Iterator[str]:
    """Stricter than JSON Schema: a field that is not described is one, too."""
    schema = resolved(schema)
    kinds = schema.get("type")
    if "anyOf" in schema:
        yield from min((list(differences(value, one, at)) for one in schema["anyOf"]), key=len)
    elif "enum" in schema:
        if value not in schema["enum"]:
            yield f"{at} is {value!r}"
    elif not any(type(value) in TYPES[kind] for kind in ([kinds] if isinstance(kinds, str) else kinds)):
        yield f"{at} is no {kinds}"
    elif isinstance(value, list):
        for item in value[:20]:
            yield from differences(item, schema["items"], f"{at}[]")
    elif isinstance(value, dict):
        known = {name: inner for name, inner, _ in fields(schema)}
        yield from (f"{at} lacks {name}" for name, _, required in fields(schema) if required and name not in value)
        for name, item in value.items():
            inner = known.get(name, schema.get("additionalProperties"))
            yield from differences(item, inner, f"{at}.{name}") if inner else [f"{at}.{name} is not described"]


def wait(what: str, condition: Callable[[], Any]) -> Any:
    return until(what, condition, 120)[0]


class Api:
    """A user's password is the name with "-secret"."""

    def __init__(self, node: Node, user: str | None = None, own_host: str = "127.0.0.1") -> None:
        self.own_host = own_host
        self.node, self.headers = node, {"Content-Type": "application/json"}
        self.kafka = {"bootstrap.servers": node.bootstrap}
        if user:
            self.headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:{user}-secret".encode()).decode()
            self.kafka |= {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": f"{user}-secret"}

    def send(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> tuple[http.client.HTTPResponse, bytes]:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=120, source_address=(self.own_host, 0))) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), self.headers | (headers or {}))
            response = connection.getresponse()
            return response, response.read()

    def ask(self, method: str, path: str, body: Any = None, /, **query: Any) -> tuple[int, Any]:
        (route,) = (one[method.lower()] for pattern, one in OPENAPI["paths"].items() if re.fullmatch(re.sub("{.*?}", "[^/]+", pattern), f"/api/{path}"))
        response, text = self.send(method, f"/api/{path}?{urllib.parse.urlencode(query)}", body)
        answer, described = json.loads(text), resolved(route["responses"]["200" if response.status == 200 else "default"])
        wrong = list(differences(answer, described["content"]["application/json"]["schema"]))
        if response.status == 200:
            wrong += set(query) - {resolved(one)["name"] for one in route.get("parameters", [])}
            wrong += differences(body, route["requestBody"]["content"]["application/json"]["schema"]) if body else []
        assert not wrong, f"{method} {path} differs from openapi.json: {wrong}"
        return response.status, answer

    def ok(self, method: str, path: str, body: Any = None, /, **query: Any) -> Any:
        status, answer = self.ask(method, path, body, **query)
        assert status == 200, f"{method} {path}: {answer}"
        return answer

    def get(self, path: str, /, **query: Any) -> Any:
        return self.ok("GET", path, **query)

    def when(self, path: str, condition: Callable[[Any], Any], /, **query: Any) -> Any:
        """The first answer that meets the condition."""
        last: list[Any] = []

        def is_met() -> bool:
            last[:] = self.ask("GET", path, **query)
            return last[0] == 200 and condition(last[1])

        try:
            wait(f"{path} is as expected", is_met)
        except BaseException:
            print("the last answer:", str(last)[:3000])
            raise
        return last[1]

    def create(self, name: str, partitions: int = 1, **more: Any) -> None:
        self.ok("POST", "topics", {"name": name, "partitions": partitions, **more})
        self.when(f"topics/{name}", lambda topic: topic["unknown"] == 0)

    def register(self, subject: str, schema: str, kind: str = "AVRO") -> int:
        body = {"schema": schema, "schemaType": kind}
        return wait("the schema has an id", lambda: json.loads(self.send("POST", f"/subjects/{subject}/versions", body)[1]).get("id"))

    def slices(self, topic: str, **search: Any) -> Iterator[Any]:
        for _ in range(5000):
            answer = self.ok("POST", f"topics/{topic}/search", search)
            yield answer
            if answer["cursor"] is None:
                return
            search["cursor"] = answer["cursor"]
        raise AssertionError("the search does not end")

    def search(self, topic: str, q: str = "", **search: Any) -> list[Any]:
        slices = list(self.slices(topic, **{"q": q, "order": "oldest", **search}))
        assert (slices[-1]["unavailable"], slices[-1]["remaining"]) == ([], 0), slices[-1]["unavailable"]
        return [record for one in slices for record in one["records"]]

    def produce(self, topic: str, records: Iterable[dict[str, Any]], settings: dict[str, Any] | None = None) -> Any:
        errors = []
        producer = Producer({**self.kafka, "message.max.bytes": 12_000_000, "max.in.flight": 1, **(settings or {})})
        producer.list_topics(topic, 120)
        for record in records:
            producer.produce(topic, **record, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(120) == 0 and not any(errors), errors
        return producer

    def consumer(self, group: str, settings: dict[str, Any] | None = None) -> Any:
        return contextlib.closing(Consumer({**self.kafka, "group.id": group, "enable.auto.commit": False, "fetch.wait.max.ms": 50, **(settings or {})}))

    def consume(self, topic: str, partition: int = 0) -> list[tuple[Any, Any, Any]]:
        """Keys, values and headers."""
        records: list[tuple[Any, Any, Any]] = []
        with self.consumer("reader", {"enable.partition.eof": True}) as consumer:
            consumer.list_topics(topic, 120)
            consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
            while (message := consumer.poll(120)).error() is None:
                records.append((message.key(), message.value(), message.headers() or []))
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
        return records

    def commit(self, group: str, topic: str, offset: int, *more: object) -> None:
        tool("consumer-groups", f"--group={group}", "--topic", topic, "--reset-offsets", "--to-offset", offset, "--execute", *more, node=self.node)

    def committed(self, group: str, topic: str, partitions: int) -> list[int]:
        with self.consumer(group) as consumer:
            return [one.offset for one in consumer.committed([TopicPartition(topic, index) for index in range(partitions)], 120)]

    def by_command(self, method: str, path: str, body: Any = None, /, **query: Any) -> Any:
        """Makes a change by the command line that its preview shows."""
        preview = self.ok(method, path, body, **query, dry_run="true")
        assert not preview["done"] and preview["command"].replace("\n", "").isprintable(), preview
        script = f'ottla() {{ "$0" "$@"; }}; export no_proxy=127.0.0.1\n{preview["command"]}'
        ran = subprocess.run(["bash", "-ec", script, str(pathlib.Path(OTTLA).resolve())], cwd=self.node.folder, capture_output=True, timeout=120)
        assert ran.returncode == 0, ran
        return preview


@contextlib.contextmanager
def broker(folder: pathlib.Path, settings: dict[str, Any] | None = None) -> Iterator[Api]:
    (port,) = free_ports(1)
    own = {"node.id": 1, "listeners": f"PLAINTEXT://127.0.0.1:{port}", "log.dirs": folder / "data", "metrics.address": ""}
    node = Node(1, port, own | SETTINGS | (settings or {}), folder).start()
    try:
        wait("the broker is ready", lambda: node.is_ready() and " ready " in node.log)
        yield Api(node)
    finally:
        node.kill()


def values(records: Iterable[Any]) -> list[str]:
    return [record["value"] and record["value"]["text"] for record in records]


def names(rows: Iterable[Any]) -> list[str]:
    return [row["name"] for row in rows]
