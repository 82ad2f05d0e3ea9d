"""Writes one record each with Confluent's serializers for Avro and Protobuf: `serializers.py HOST:PORT`."""

import datetime
import json
import sys
from decimal import Decimal

from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.type_pb2 import EnumValue

FIELDS = [
    {"name": "amount", "type": {"type": "bytes", "logicalType": "decimal", "precision": 18, "scale": 2}},
    {"name": "due", "type": {"type": "int", "logicalType": "date"}},
    {"name": "note", "type": "string"},
]

registry = SchemaRegistryClient({"url": f"http://{sys.argv[1]}"})
avro = AvroSerializer(registry, json.dumps({"type": "record", "name": "Payment", "fields": FIELDS}), conf={"schema.id.serializer": header_schema_id_serializer})
payment = {"amount": Decimal("19.99"), "due": datetime.date(2024, 1, 31), "note": "old"}

producer = Producer({"bootstrap.servers": sys.argv[1]})
for topic, serializer, value in [("avro", avro, payment), ("protobuf", ProtobufSerializer(EnumValue, registry), EnumValue(name="old"))]:
    context = SerializationContext(topic, MessageField.VALUE, {})
    # Java's partitioner chooses partition 2 of 3 for this key.
    producer.produce(topic, serializer(value, context), "k", partition=0, headers=context.headers)
sys.exit(producer.flush(60))
