"""A group whose state is larger than a batch of `__consumer_offsets` may be."""

import contextlib
import re

from confluent_kafka import OFFSET_INVALID, Consumer, TopicPartition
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


def test_a_group_is_not_deleted_without_its_offsets() -> None:
    topic, group, partitions = "topic-with-a-long-name", "group-with-a-long-name", 501
    with Cluster(voters=1, settings={"message.max.bytes": 32768}) as cluster:
        [node] = cluster.nodes.values()
        tool("topics", "--create", "--topic", topic, "--partitions", partitions, node=node)
        with contextlib.closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": group, "log_level": 0})) as member:
            offsets = [TopicPartition(topic, partition, 7) for partition in range(partitions)]
            for first in range(0, partitions, 100):
                member.commit(offsets=offsets[first : first + 100], asynchronous=False)

            # The first batch of its tombstones is too large, and the last one is not.
            delete = ("consumer-groups", "--delete", "--group", group)
            assert "successful" not in tool(*delete, node=node, check=False)
            assert {kept.offset for kept in member.committed(offsets, 30)} == {7}

            tool("configs", "--alter", "--topic", "__consumer_offsets", "--add-config", "max.message.bytes=1048576", node=node)
            assert "successful" in tool(*delete, node=node)
            assert {kept.offset for kept in member.committed(offsets, 30)} == {OFFSET_INVALID}
