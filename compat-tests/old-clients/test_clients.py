"""Each old client reads what a new one wrote, and the other way round. It commits, and the broker names it."""

import os
import re
import subprocess
import urllib.request
from collections.abc import Callable

import brokers
import clients
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

ALL, NO_LZ4, BUILT_IN = "none,gzip,snappy,lz4", "none,gzip,snappy", "none,gzip"

# Its command, its codecs, and the dropped versions that it uses.
CLIENTS: dict[str, tuple[Callable[[], list[str]], str, set[str]]] = {
    "java-0.9": (lambda: clients.java("0.9.0.1"), ALL, {"Produce 1", "Fetch 1", "ListOffsets 0"}),
    "java-0.10.0": (lambda: clients.java("0.10.0.1"), ALL, {"Produce 2", "Fetch 2", "ListOffsets 0"}),
    "java-0.10.2": (lambda: clients.java("0.10.2.2"), ALL, {"Produce 2", "Fetch 3"}),
    "java-1.0": (lambda: clients.java("1.0.2"), ALL, set()),
    "librdkafka-1.2": (lambda: clients.librdkafka("1.2.0"), ALL, {"ListOffsets 0", "OffsetCommit 1"}),
    "librdkafka-1.7": (lambda: clients.librdkafka("1.7.0"), ALL, {"ListOffsets 0"}),
    "sarama-1.26": (lambda: clients.go("sarama", "sarama-1.26", "default"), NO_LZ4, {"Produce 0", "Fetch 0", "ListOffsets 0", "OffsetCommit 1"}),
    "sarama-1.38": (lambda: clients.go("sarama", "go", "default"), ALL, {"OffsetCommit 1"}),
    "sarama-1.38-as-0.10.2": (lambda: clients.go("sarama", "go", "0.10.2.0"), ALL, {"Produce 2", "Fetch 3", "OffsetCommit 1"}),
    "kafka-go-0.4.30": (lambda: clients.go("kafkago", "go"), ALL, {"CreateTopics 0", "DeleteTopics 0"}),
    "kafka-node-5": (clients.kafka_node, BUILT_IN, {"Produce 2", "Fetch 2", "ListOffsets 0"}),
}
# Together they use each version of Produce and Fetch. OTTLA_TEST_LONG=1 runs the others, too.
USUAL = ["java-0.9", "java-0.10.2", "librdkafka-1.2", "librdkafka-1.7", "sarama-1.26", "kafka-node-5"]


def values_for(codec: str) -> list[str]:
    return [f"{codec}{number}" * 20 for number in range(3)]


@pytest.mark.parametrize("name", CLIENTS if os.environ.get("OTTLA_TEST_LONG") else USUAL)
def test_exchange(broker: brokers.Ottla, name: str) -> None:
    command, codecs, dropped = CLIENTS[name]
    values = []
    for codec in codecs.split(","):
        producer = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": codec})
        producer.list_topics(name, timeout=60)
        for value in values_for(f"new-{codec}"):
            producer.produce(name, value, key="key", headers={"a": "b"})
            values.append(value)
        assert producer.flush(60) == 0
    values += [value for codec in codecs.split(",") for value in values_for(codec)]

    printed = subprocess.run([*command(), broker.bootstrap, name, str(len(values)), codecs], stdout=subprocess.PIPE, text=True, check=True, timeout=120).stdout
    assert printed.splitlines() == [f"{offset} {value}" for offset, value in enumerate(values)]

    with Consumer({"bootstrap.servers": broker.bootstrap, "group.id": name, "enable.auto.commit": False, "check.crcs": True, "fetch.wait.max.ms": 10}) as consumer:
        assert consumer.committed([TopicPartition(name, 0)], timeout=60)[0].offset == len(values)
        consumer.assign([TopicPartition(name, 0, 0)])
        assert [message.value().decode() for message in consumer.consume(len(values), timeout=60)] == values

    with urllib.request.urlopen(f"http://{broker.settings['metrics.address']}/metrics", timeout=60) as answer:
        series = re.findall(rf'_deprecatedrequests_total{{request="(\w+)",version="(\d)",clientid="{name}"}}', answer.read().decode())
    assert {" ".join(labels) for labels in series} == dropped
