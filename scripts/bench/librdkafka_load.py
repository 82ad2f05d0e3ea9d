"""Produces records with keys at a fixed rate, with librdkafka. The producers are idempotent, and have the defaults otherwise.

It works with any broker, and needs only confluent-kafka:

    "$(compat-tests/python/venv.sh)" scripts/bench/librdkafka_load.py --bootstrap-server localhost:9092 --seconds 30

Twice a second, it prints a line of JSON with the number of acknowledged records. It fails unless all records are acknowledged.
"""

import argparse
import json
import random
import sys
import time
from typing import Any

from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

PATIENCE_S = 60
REPORT_EVERY_S = 0.5
# Far below linger.ms, so that librdkafka decides about the batches, and not this loop.
PAUSE_S = 0.001
KEYS = 100_000


def parser() -> argparse.ArgumentParser:
    p = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    p.add_argument("--bootstrap-server", required=True)
    p.add_argument("--topic", default="librdkafka", help="is created unless it exists (%(default)s)")
    p.add_argument("--partitions", type=int, default=48, help="of a new topic (%(default)s)")
    p.add_argument("--topic-config", action="append", default=[], metavar="KEY=VALUE", help="of a new topic")
    p.add_argument("--producers", type=int, default=4, help="each has its own connections (%(default)s)")
    p.add_argument("--rate", type=int, default=10_000, help="records per second of all producers together (%(default)s)")
    p.add_argument("--record-bytes", type=int, default=500, help="of a value (%(default)s)")
    p.add_argument("--seconds", type=float, default=30, help="(%(default)s)")
    return p


def create_topic(args: argparse.Namespace) -> None:
    admin = AdminClient({"bootstrap.servers": args.bootstrap_server})
    topic = NewTopic(args.topic, args.partitions, config=dict(pair.split("=", 1) for pair in args.topic_config))
    try:
        admin.create_topics([topic], request_timeout=PATIENCE_S)[args.topic].result()
    except KafkaException as e:
        if e.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
            raise


class Deliveries:
    """Counts the acknowledged records, and keeps the last error."""

    def __init__(self) -> None:
        self.acknowledged = 0
        self.error = None

    def count(self, error: Any, _record: Any) -> None:
        if error is None:
            self.acknowledged += 1
        else:
            self.error = error

    def report(self) -> None:
        print(json.dumps({"acknowledged": self.acknowledged}), flush=True)


def produce(args: argparse.Namespace, producers: list[Any], deliveries: Deliveries, total: int) -> None:
    chance = random.Random(1)
    values = [chance.randbytes(args.record_bytes) for _ in range(1000)]
    sent, began = 0, time.monotonic()
    reported = began
    while sent < total and deliveries.error is None:
        now = time.monotonic()
        due = min(int((now - began) * args.rate), total)
        while sent < due:
            try:
                producers[sent % len(producers)].produce(args.topic, values[sent % len(values)], b"%08d" % chance.randrange(KEYS))
            except BufferError:
                break
            sent += 1
        for producer in producers:
            producer.poll(0)
        if now - reported >= REPORT_EVERY_S:
            deliveries.report()
            reported = now
        time.sleep(PAUSE_S)


def main() -> None:
    args = parser().parse_args()
    create_topic(args)
    deliveries, total = Deliveries(), round(args.rate * args.seconds)
    settings = {"bootstrap.servers": args.bootstrap_server, "enable.idempotence": True, "on_delivery": deliveries.count}
    producers = [Producer(settings) for _ in range(args.producers)]
    for producer in producers:
        producer.list_topics(args.topic, timeout=PATIENCE_S)
    produce(args, producers, deliveries, total)
    deadline = time.monotonic() + PATIENCE_S
    for producer in producers:
        producer.flush(max(deadline - time.monotonic(), 0))
    deliveries.report()
    if deliveries.acknowledged != total:
        sys.exit(f"{deliveries.acknowledged} of {total} records were acknowledged: {deliveries.error or 'the broker did not answer in time'}")


if __name__ == "__main__":
    main()
