"""Topics that check their records against the registry."""

import pathlib
import struct
import urllib.request
import uuid
from typing import Any

import pytest
from confluent_kafka import KafkaError, Producer
from kit import NEW_FIELDS, Broker, Registry, Retrying, compact, consume, record
from nodes import Cluster, Node, tool

VALUES, KEYS = "confluent.value.schema.validation=true", "confluent.key.schema.validation=true"
DATA = "ottla.schema.validation.level=data"
ORDER, TEA = record("Order", item="string"), b"\x06tea"
REFUSED = KafkaError.INVALID_RECORD


def create(node: Node, topic: str, *configs: str, more: tuple[object, ...] = ()) -> None:
    tool("topics", "--create", "--topic", topic, *(word for config in configs for word in ("--config", config)), *more, node=node)


def framed(schema_id: int, payload: bytes = TEA) -> bytes:
    return struct.pack(">bi", 0, schema_id) + payload


def send(node: Node, topic: str, value: bytes | None, **more: Any) -> int | None:
    """The error code that the producer gets, or None."""
    errors = []
    producer = Producer({"bootstrap.servers": node.bootstrap, "compression.type": "lz4"})
    producer.produce(topic, value, partition=0, on_delivery=lambda error, _: errors.append(error), **more)
    assert producer.flush(60) == 0
    return errors[0] and errors[0].code()


def test_only_ids_of_the_subject_get_in(broker: Broker, registry: Registry, name: str) -> None:
    create(broker, name, VALUES)
    own, other = registry.register(f"{name}-value", ORDER), registry.register(name, record(name))
    for wrong in (b"", b"plain text", framed(2_000_000_000), framed(other)):
        assert send(broker, name, wrong) == REFUSED, wrong
    taken = [framed(own), framed(own, b"\xff" * 2000), None]
    assert [send(broker, name, value, key=b"any") for value in taken] == [None] * 3
    assert [value for _, value in consume(broker, name)] == taken


def test_another_context_counts_only_through_an_alias(broker: Broker, registry: Registry, name: str) -> None:
    create(broker, name, VALUES)
    elsewhere = f":.{name}:{name}-value"
    found = Registry(broker.port, NEW_FIELDS).ok("POST", f"/subjects/{elsewhere}/versions", {"schema": ORDER})
    values = [framed(found["id"]), b"\x01" + uuid.UUID(found["guid"]).bytes + TEA]
    assert [send(broker, name, value) for value in values] == [REFUSED, REFUSED]

    registry.ok("PUT", f"/config/{name}-value", {"alias": elsewhere})
    assert [send(broker, name, value) for value in values] == [None, None]


def test_keys_have_their_own_switch(broker: Broker, registry: Registry, name: str) -> None:
    create(broker, name, KEYS)
    own = registry.register(f"{name}-key", ORDER)
    assert (send(broker, name, b"any", key=b"plain"), send(broker, name, b"any", key=framed(own))) == (REFUSED, None)


@pytest.mark.parametrize(
    ("kind", "schema", "right", "wrong"),
    [
        ("AVRO", ORDER, TEA, b"\x20tea"),
        ("JSON", compact({"type": "object", "properties": {"item": {"type": "string"}}}), b'{"item":"tea"}', b'{"item":1}'),
        ("PROTOBUF", 'syntax = "proto3"; message Order { string item = 1; }', b"\x00\x0a\x03tea", b"\x00\x0a\x01\xff"),
    ],
)
def test_the_level_data_names_the_wrong_field(broker: Broker, registry: Registry, name: str, kind: str, schema: str, right: bytes, wrong: bytes) -> None:
    create(broker, name, VALUES, DATA)
    own = registry.register(f"{name}-value", schema, schemaType=kind)
    assert send(broker, name, framed(own, right)) is None
    errors = []
    producer = Producer({"bootstrap.servers": broker.bootstrap, "client.id": name})
    producer.produce(name, framed(own, wrong), on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0 and errors[0].code() == REFUSED
    with urllib.request.urlopen(f"http://127.0.0.1:{broker.metrics_port}/why?client={name}", timeout=60) as page:
        assert "item'" in page.read().decode()


def test_the_producer_is_told_why(broker: Broker, name: str) -> None:
    create(broker, name, VALUES)
    assert "magic byte" in tool("console-producer", "--topic", name, node=broker, given="plain text\n", check=False)


def test_a_guid_in_a_header_counts(broker: Broker, name: str) -> None:
    create(broker, name, VALUES, DATA)
    guid = Registry(broker.port, NEW_FIELDS).ok("POST", f"/subjects/{name}-value/versions", {"schema": ORDER})["guid"]
    known, unknown = ({"__value_schema_id": b"\x01" + one.bytes} for one in (uuid.UUID(guid), uuid.UUID(int=7)))
    assert send(broker, name, TEA, headers=known) is None
    assert send(broker, name, TEA, headers=unknown) == send(broker, name, b"\x20", headers=known) == REFUSED


@pytest.mark.parametrize(("strategy", "subject"), [("RecordNameStrategy", "{0}"), ("TopicRecordNameStrategy", "{0}-{0}")])
def test_a_subject_may_be_named_after_the_record(broker: Broker, registry: Registry, name: str, strategy: str, subject: str) -> None:
    create(broker, name, VALUES, f"confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject.{strategy}")
    own = registry.register(f"{name}-value", record(name, item="string"))
    assert send(broker, name, framed(own)) == REFUSED
    registry.register(subject.format(name), record(name, item="string"))
    assert send(broker, name, framed(own)) is None


def test_a_restarted_broker_loads_its_schemas_for_the_first_record(tmp_path: pathlib.Path) -> None:
    with Broker(tmp_path) as broker:
        create(broker, "orders", VALUES)
        assert send(broker, "orders", framed(1)) == REFUSED
        own = broker.registry.register("orders-value", ORDER)
        broker.restart()
        assert send(broker, "orders", framed(own)) is None


def test_each_node_knows_a_schema_as_soon_as_it_is_registered() -> None:
    with Cluster() as cluster:
        first = cluster.nodes[1]
        for node_id in cluster.nodes:
            topic = f"on{node_id}"
            create(first, topic, VALUES, more=("--replica-assignment", node_id))
            assert send(first, topic, framed(1000)) == REFUSED
            own = Retrying(first.port).register(f"{topic}-value", record(topic, item="string"))
            assert send(first, topic, framed(own)) is None
