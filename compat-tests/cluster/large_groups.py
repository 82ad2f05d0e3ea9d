"""A group whose state is larger than a batch of `__consumer_offsets` may be."""

import contextlib
import re

from confluent_kafka import Consumer
from losses import create
from nodes import Cluster, eventually, tool


def test_the_log_says_how_a_group_that_is_too_large_can_rebalance() -> None:
    settings = {"message.max.bytes": 1000, "group.initial.rebalance.delay.ms": 0}
    with Cluster(voters=1, outside=1, settings=settings) as cluster:
        first, coordinator = cluster.nodes.values()
        # The group belongs to partition 1. Its coordinator has no replica of partition 0.
        create(first, "__consumer_offsets", "1,2")
        create(first, "records", "1")

        options = {"bootstrap.servers": first.bootstrap, "group.id": "a", "client.id": "long" * 200, "log_level": 0}
        with contextlib.closing(Consumer(options)) as member:
            member.subscribe(["records"])

            def advice() -> list[str]:
                member.poll(0.1)
                return re.findall(r"`ottla configs --bootstrap-server HOST:PORT (.*?)`", coordinator.log)

            def is_assigned() -> bool:
                member.poll(0.1)
                return bool(member.assignment())

            eventually("the log names the key", advice)
            tool("configs", *advice()[0].split(), node=first)
            eventually("the group is stable", is_assigned)
