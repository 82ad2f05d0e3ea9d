"""The console's decoding and encoding are inverses, for random values from Confluent's serializers."""

import base64
import datetime
import json
import random
import uuid
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer, prefix_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import type_pb2
from kit import Broker, consume, record
from nodes import eventually

FRAMINGS = pytest.mark.parametrize("framing", [prefix_schema_id_serializer, header_schema_id_serializer])
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2}
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)


@pytest.fixture(scope="module")
def console(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("console"), {"ottla.console": "write"}) as started:
        yield started


def post(console: Broker, path: str, body: Any, status: int = 200) -> Any:
    response, text = console.registry.send("POST", f"/api/{path}", json.dumps(body).encode(), {"Content-Type": "application/json"})
    assert response.status == status, text
    return json.loads(text)


@pytest.fixture
def topic(console: Broker, name: str) -> str:
    post(console, "topics", {"name": name})
    eventually("the topic has a leader", lambda: console.registry.get(f"/api/topics/{name}")["unknown"] == 0)
    return name


def raw(data: bytes) -> dict[str, str]:
    return {"base64": base64.b64encode(data).decode()}


def copy(console: Broker, topic: str, serializer: Any, value: Any, readable: bool = True) -> Any:
    """Writes a value, and then the text that the console shows of it. Returns what is shown."""
    context = SerializationContext(topic, MessageField.VALUE, {})
    data = raw(serializer(value, context))
    headers = [{"name": name, "value": raw(content)} for name, content in dict(context.headers).items()]
    (written,) = post(console, f"topics/{topic}/records", {"records": [{"value": data, "headers": headers}]})["positions"]

    shown = post(console, f"topics/{topic}/search", {"q": f"offset:{written['offset']}", "readable": readable})["records"][0]["value"]
    edited = {"text": shown["text"], "schema_id": shown["schema_id"], "original": data["base64"]}
    assert post(console, f"topics/{topic}/records", {"records": [{"value": edited, "headers": headers}]})["warnings"] == []
    return shown


@FRAMINGS
def test_avro_logical_types(console: Broker, topic: str, framing: Any) -> None:
    chance, client = random.Random(1), SchemaRegistryClient({"url": console.registry.url})
    times = {"day": ("int", "date"), "hour": ("long", "time-micros"), "at": ("long", "timestamp-micros"), "local": ("long", "local-timestamp-micros")}
    fixed = MONEY | {"type": "fixed", "name": "Fixed", "size": 5}
    schema = record(topic, small=["null", MONEY], large=MONEY | {"precision": 60, "scale": 9}, fixed=fixed, **{field: {"type": kind, "logicalType": logical} for field, (kind, logical) in times.items()})
    serializer = AvroSerializer(client, schema, conf={"schema.id.serializer": framing})

    values = []
    for cents in [0, -1, 127, 128, -128, -129, 255, 256, 12_345, -32_768, *(chance.randrange(-999_999, 999_999) for _ in range(30))]:
        at = EPOCH + datetime.timedelta(microseconds=chance.randrange(-(10**15), 10**16))
        small, large = Decimal(f"{cents}E-2"), Decimal(f"{cents * chance.getrandbits(chance.randrange(170))}E-9")
        values.append({"small": small, "large": large, "fixed": small, "day": at.date(), "hour": at.time(), "at": at, "local": at.replace(tzinfo=None)})
        is_readable = len(values) % 2 == 0
        shown = json.loads(copy(console, topic, serializer, values[-1], is_readable)["text"], parse_float=Decimal)
        assert (shown["small"], shown["large"], shown["fixed"]) == ({"bytes": small}, large, small)
        assert shown["day"] == (at.date().isoformat() if is_readable else (at - EPOCH).days)

    context = SerializationContext(topic, MessageField.VALUE, {})
    serializer(values[0], context)
    assert [AvroDeserializer(client)(data, context) for _, data in consume(console, topic)[1::2]] == values


@FRAMINGS
def test_protobuf_keeps_its_message(console: Broker, topic: str, framing: Any) -> None:
    chance, client = random.Random(2), SchemaRegistryClient({"url": console.registry.url})
    for _ in range(5):
        item = type_pb2.EnumValue(name=chr(chance.randrange(0xD000)), number=chance.randrange(-(2**31), 2**31))
        for value in (item, type_pb2.Enum(enumvalue=[item] * chance.randrange(1, 4)), type_pb2.Type(name=item.name)):
            serializer = ProtobufSerializer(type(value), client, {"schema.id.serializer": framing})
            assert copy(console, topic, serializer, value)["message"] == value.DESCRIPTOR.full_name

    records = consume(console, topic)
    assert records[::2] == records[1::2]


ID = uuid.UUID(int=7 << 100)


@pytest.mark.parametrize(
    ("kind", "right", "payload", "wrong"),
    [
        (MONEY, ["19.99", '"19.99"', "1999e-2", "19.990", r'"\u0007Ï"'], b"\4\7\xcf", ['"19,99"', '"£5"', '"abc"', '""', "19.999", "10000", "1e9999"]),
        ({"type": "bytes", "logicalType": "big-decimal"}, ["19.99"], b"\x08\4\7\xcf\4", ['"19,99"']),
        ({"type": "long", "logicalType": "timestamp-millis"}, ['"1970-01-01T00:00:00.005Z"', "5"], b"\x0a", ['"1970-01-01T00:00:00.0005Z"', '"1970-01-01T00:00:00"']),
        ({"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"}, [f'"{ID}"'], ID.bytes, ['"7"']),
    ],
)
def test_a_typed_value_is_exact_or_refused(console: Broker, topic: str, kind: Any, right: list[str], payload: bytes, wrong: list[str]) -> None:
    schema_id = console.registry.ask("POST", f"/subjects/{topic}-value/versions", {"schema": record(topic, a=kind, b=(MONEY, "0"))})[1]["id"]

    def send(text: str, query: str = "", status: int = 200) -> Any:
        return post(console, f"topics/{topic}/records{query}", {"records": [{"value": {"text": f'{{"a":{text}}}', "schema_id": schema_id}}]}, status)

    for text in right:
        assert send(text, "?dry_run=true")["read_back"][0]["value"]["text"] == f'{{"a":{right[0]},"b":0.48}}'
        send(text)
    for text in wrong:
        assert "field 'a'" in send(text, status=400)["message"]
    assert [data[5:] for _, data in consume(console, topic)] == [payload + b"\x020"] * len(right)


def test_a_key_takes_its_schema_from_the_context_of_its_own_subject(console: Broker, topic: str) -> None:
    schema_id = console.registry.register(f"{topic}-other", record(topic, a="int", b="int"))
    console.registry.ok("PUT", f"/mode/:.{topic}:", {"mode": "IMPORT"})
    console.registry.ok("POST", f"/subjects/:.{topic}:{topic}-key/versions", {"schema": record(topic, b="int", a="int"), "id": schema_id, "version": 1})

    key = {"text": '{"a":1,"b":2}', "schema_id": schema_id}
    preview = post(console, f"topics/{topic}/records?dry_run=true", {"records": [{"key": key}]})
    assert preview["read_back"][0]["key"]["text"] == '{"b":2,"a":1}'


def test_a_copy_keeps_the_schema_of_its_guid(console: Broker, topic: str) -> None:
    schema_id = console.registry.register(f"{topic}-value", record(topic, a="int", b="int"))
    versions = f"/subjects/:.{topic}:{topic}-value/versions"
    console.registry.ok("PUT", f"/mode/:.{topic}:", {"mode": "IMPORT"})
    console.registry.ok("POST", versions, {"schema": record(topic, b="int", a="int"), "id": schema_id, "version": 1})
    guid = json.loads(console.registry.send("GET", f"{versions}/1", None, {"Confluent-Accept-Unknown-Properties": "true"})[1])["guid"]

    def with_guid(payload: bytes, context: Any) -> bytes:
        context.headers["__value_schema_id"] = b"\1" + uuid.UUID(guid).bytes
        return payload

    assert copy(console, topic, with_guid, b"\4\2")["text"] == '{"b":2,"a":1}'
    assert [data for _, data in consume(console, topic)] == [b"\4\2"] * 2
