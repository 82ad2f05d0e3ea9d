"""The store joins small runs on the disk, while its memory still has them apart."""

import contextlib
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from losses import create, log_dirs
from nodes import Cluster, eventually


def test_a_search_by_time_finds_a_record_of_a_slow_producer() -> None:
    with Cluster(voters=1, settings={"ottla.store.record.file.bytes": 16 << 20}) as cluster:
        [node] = cluster.nodes.values()
        create(node, "records", "1")
        producer = Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 0, "log_level": 0})
        first_ms = int(time.time() * 1000)
        # Each write takes a page of its own, so the first file is mostly padding, and its runs are moved.
        producer.produce("records", b"value", timestamp=first_ms)
        producer.flush()
        first_file = min((log_dirs(node)[0] / "records").glob("*.rec"))
        for number in range(1, 9000):
            producer.produce("records", b"value", timestamp=first_ms + number)
            producer.flush()
        eventually("the first file is gone", lambda: not first_file.exists())

        with contextlib.closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": "none", "log_level": 0})) as consumer:
            [found] = consumer.offsets_for_times([TopicPartition("records", 0, first_ms + 50)], 20)
        assert found.offset == 50
