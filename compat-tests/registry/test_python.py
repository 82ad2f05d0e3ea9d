"""Confluent's serializers for Python. Each format: a reference, a new version, and a change that is refused."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, SchemaRegistryError, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2
from kit import Broker, consume, produce, record

OLD: dict[str, Any] = {"item": {"name": "tea"}}
NEW = OLD | {"count": 2}


def client(broker: Broker) -> SchemaRegistryClient:
    """With an empty cache."""
    return SchemaRegistryClient({"url": broker.registry.url})


def evolve(broker: Broker, topic: str, serializer: Callable[[int, dict[str, Any]], Any], values: list[Any], deserializer: Any) -> list[Any]:
    """Writes a value with each of the schemas 0 and 1, and returns what is read. Schema 2 must be refused."""
    context = SerializationContext(topic, MessageField.VALUE)
    written = [serializer(index, {})(values[index], context) for index in (0, 1)]
    assert serializer(0, {"auto.register.schemas": False})(values[0], context) == written[0]
    assert serializer(1, {"auto.register.schemas": False, "use.latest.version": True})(values[1], context) == written[1]
    with pytest.raises(SchemaRegistryError, match="incompatible") as refused:
        serializer(2, {})(values[2], context)
    assert refused.value.http_status_code == 409
    assert client(broker).get_versions(f"{topic}-value") == [1, 2]
    produce(broker, topic, [(None, value) for value in written])
    return [deserializer(value, context) for _, value in consume(broker, topic)]


def test_avro(broker: Broker, name: str) -> None:
    item = {"type": "record", "name": "Item", "fields": [{"name": "name", "type": "string"}]}
    client(broker).register_schema(f"{name}-item", Schema(json.dumps(item), "AVRO"))
    texts = [record("Order", item="Item"), record("Order", item="Item", count=("int", 1)), record("Order", item="Item", count=("string", ""))]
    schemas = [Schema(text, "AVRO", [SchemaReference("Item", f"{name}-item", 1)]) for text in texts]
    reader = AvroDeserializer(client(broker), schemas[1])
    read = evolve(broker, name, lambda index, conf: AvroSerializer(client(broker), schemas[index], conf=conf), [OLD, NEW, OLD], reader)
    assert read == [OLD | {"count": 1}, NEW]


def test_json_schema(broker: Broker, name: str) -> None:
    client(broker).register_schema(f"{name}-item", Schema('{"type": "object", "required": ["name"]}', "JSON"))

    def schema(**more: Any) -> Schema:
        text = json.dumps({"title": "Order", "type": "object", "properties": {"item": {"$ref": "item.json"}, **more}, "additionalProperties": False})
        return Schema(text, "JSON", [SchemaReference("item.json", f"{name}-item", 1)])

    schemas = [schema(), schema(count={"type": "integer"}), schema(count={"type": "string"})]
    reader = JSONDeserializer(None, schema_registry_client=client(broker))
    assert evolve(broker, name, lambda index, conf: JSONSerializer(schemas[index], client(broker), conf=conf), [OLD, NEW, OLD], reader) == [OLD, NEW]


def order_class(folder: str, count_type: str | None) -> Any:
    """What protoc would generate."""
    count = f'field {{ name: "count" number: 3 label: LABEL_OPTIONAL type: {count_type} }}' if count_type else ""
    item = f'name: "{folder}/item.proto" message_type {{ name: "Item" field {{ name: "name" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING }} }}'
    order = f"""name: "order.proto" dependency: ["{folder}/item.proto", "google/protobuf/timestamp.proto"] message_type {{ name: "Order"
        field {{ name: "item" number: 1 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".shop.Item" }}
        field {{ name: "time" number: 2 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" }} {count} }}"""
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    for text in (item, order):
        pool.Add(text_format.Parse(f'syntax: "proto3" package: "shop" {text}', descriptor_pb2.FileDescriptorProto()))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def test_protobuf(broker: Broker, name: str) -> None:
    classes = [order_class(name, kind) for kind in (None, "TYPE_INT32", "TYPE_STRING")]
    values = [kind(**value) for kind, value in zip(classes, [OLD, NEW, OLD], strict=True)]
    reader = ProtobufDeserializer(classes[1], schema_registry_client=client(broker))
    read = evolve(broker, name, lambda index, conf: ProtobufSerializer(classes[index], client(broker), conf), values, reader)
    assert read == [classes[1](**OLD), values[1]]
    assert "int32 count = 3;" in broker.registry.get(f"/subjects/{name}-value/versions/2")["schema"]


def test_the_guid_in_a_header(broker: Broker, name: str) -> None:
    context = SerializationContext(name, MessageField.VALUE, {})
    value = AvroSerializer(client(broker), record(name, a="string"), conf={"schema.id.serializer": header_schema_id_serializer})({"a": "coffee"}, context)
    assert (value, AvroDeserializer(client(broker))(value, context)) == (b"\x0ccoffee", {"a": "coffee"})
