"""An idempotent producer without a client library, so that a test decides when a batch comes again."""

import contextlib
import time
from typing import Any

from nodes import Node, until
from wire import records
from wire.connection import Connection


def ask(node: Node, api: str, version: int, values: dict[Any, Any]) -> dict[str, Any]:
    with contextlib.closing(Connection(node.bootstrap)) as connection:
        connection.send(api, version, values)
        return connection.receive(api, version, 60)


def batch_of_new_producer(node: Node, age_days: int = 0) -> bytes:
    request = {"TransactionalId": None, "TransactionTimeoutMs": 60000}
    given, _ = until("a producer id", lambda: (answer := ask(node, "InitProducerId", 2, request))["ErrorCode"] == 0 and answer)
    timestamp = int(time.time() - age_days * 86400) * 1000
    return records.batch(base_timestamp=timestamp, producer_id=given["ProducerId"], producer_epoch=0, base_sequence=0)


def send(node: Node, batch: bytes) -> int:
    """Sends it to the topic `records` until the node takes it. Returns its offset."""
    request = {"Acks": -1, "TimeoutMs": 30000, "TopicData": [{"Name": "records", "PartitionData": [{"Index": 0, "Records": batch}]}]}

    def taken() -> dict[str, Any] | None:
        [partition] = ask(node, "Produce", 9, request)["Responses"][0]["PartitionResponses"]
        return partition if partition["ErrorCode"] == 0 else None

    partition, _ = until("the batch is taken", taken)
    return int(partition["BaseOffset"])
