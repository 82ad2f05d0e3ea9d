"""librdkafka reports all earlier batches as delivered when a later one succeeds. So none may overtake a refused one."""

import confluent_kafka
from load import read_all
from lost_answers import delete_topic, relayed_node
from nodes import tool, until

PRODUCE = 0


def test_librdkafka_loses_no_batch_that_came_before_its_topic() -> None:
    with relayed_node() as (node, relay):
        settings = {"bootstrap.servers": node.bootstrap, "enable.idempotence": True, "batch.num.messages": 1, "linger.ms": 0}
        producer = confluent_kafka.Producer(settings)
        refusals = []

        def create_topic() -> None:
            tool("topics", "--create", "--topic", "orders", node=node)
            until("it has a leader", lambda: "orders:0:0" in tool("get-offsets", "--topic", "orders", node=node))
            refusals.append("the first batch")

        def before_first_batch() -> None:
            delete_topic(node)
            relay.delay_next[PRODUCE] = create_topic

        relay.delay_next[PRODUCE] = before_first_batch
        errors = []
        for value in ("first", "second", "third"):
            producer.produce("orders", value, partition=0, on_delivery=lambda error, _: errors.append(error))

        assert producer.flush(90) == 0
        assert refusals and errors == [None] * 3, errors
        assert [record.value for record in read_all(node.bootstrap, "orders", 1, "")] == ["first", "second", "third"]
