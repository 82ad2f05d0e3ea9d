"""A client undoes a change that it has given up on. If it hears of success, that change must not take effect later."""

import contextlib
import http.client
import pathlib
import select
import time
import uuid
from collections.abc import Iterator
from typing import Any

from deposed import LONG_SESSIONS, REQUEST_TIMED_OUT, add_offsets, begin, committed, end
from losses import RECORDS, create, read, write
from nodes import Cluster, Node, pause, resume, tool, until
from quorum import leader, until_known
from raw_batches import ask, send
from runner import Schedule
from wire import records
from wire.connection import Connection

ALTER = ("IncrementalAlterConfigs", 1)
TOPIC_RESOURCE = 2
GROUP, TRANSACTION = 0, 1
SET = 0
DELETE = 1
UNCLEAN = 1
DYNAMIC_TOPIC_CONFIG = 1
TOPIC_ID_TAG = 20_041
INCONSISTENT_TOPIC_ID = 103


def retention_change(topic: str, value: str | None) -> dict[str, Any]:
    """Without a value, the request deletes the key."""
    change = {"Name": "retention.ms", "ConfigOperation": DELETE if value is None else SET, "Value": value}
    return {"Resources": [{"ResourceType": TOPIC_RESOURCE, "ResourceName": topic, "Configs": [change]}]}


def error_of(answer: dict[str, Any]) -> int:
    return int(answer["Responses"][0]["ErrorCode"])


def change_retention(node: Node, topic: str, value: str | None) -> int:
    """Returns the error code. Unlike a client library, this never retries."""
    return error_of(ask(node, *ALTER, retention_change(topic, value)))


def begin_change(node: Node, topic: str, value: str) -> Connection:
    connection = Connection(node.bootstrap)
    connection.send(*ALTER, retention_change(topic, value))
    return connection


def retention(node: Node, topic: str) -> str | None:
    """The topic's own value, if it has one."""
    resource = {"ResourceType": TOPIC_RESOURCE, "ResourceName": topic, "ConfigurationKeys": ["retention.ms"]}
    [config] = ask(node, "DescribeConfigs", 4, {"Resources": [resource]})["Results"][0]["Configs"]
    return config["Value"] if config["ConfigSource"] == DYNAMIC_TOPIC_CONFIG else None


def create_topics(cluster: Cluster, *topics: str) -> None:
    for topic in topics:
        tool("topics", "--create", "--topic", topic, node=cluster.nodes[1])
    for node in cluster.nodes.values():
        until_known(node, set(topics))


def leader_and_followers(cluster: Cluster) -> list[Node]:
    first = leader(cluster)
    return [first, *(node for node in cluster.nodes.values() if node is not first)]


def is_stopped(node: Node) -> bool:
    threads = pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/status")
    try:
        return all("State:\tT" in status.read_text() for status in threads)
    except (FileNotFoundError, ProcessLookupError):
        # A thread has just ended.
        return False


@contextlib.contextmanager
def standing_still(node: Node) -> Iterator[None]:
    pause(node)
    try:
        until("all its threads stand still", lambda: is_stopped(node))
        yield
    finally:
        resume(node)
    # Nothing shows that a request is dropped.
    time.sleep(1)


def give_up(node: Node, api: str, version: int, request: dict[str, Any]) -> None:
    """Nothing shows that the request has begun, or that the nodes have seen its connection end."""
    with contextlib.closing(Connection(node.bootstrap)) as connection:
        connection.send(api, version, request)
        time.sleep(0.3)
    time.sleep(0.3)


def apply_earlier_changes(node: Node) -> None:
    """A node has applied all earlier changes when it confirms a new one."""
    until("a new change is committed", lambda: change_retention(node, "marker", "123456789") == 0)


@Schedule(seconds=15)
def test_an_overdue_change_is_not_undone_while_it_can_still_commit() -> None:
    with Cluster(settings=LONG_SESSIONS) as cluster:
        create_topics(cluster, "records", "marker")
        node, stopped, paused = leader_and_followers(cluster)
        assert stopped.stop() == 0
        apply_earlier_changes(node)
        pause(paused)
        until("all its threads stand still", lambda: is_stopped(paused))

        assert change_retention(node, "records", "1000") == REQUEST_TIMED_OUT
        assert change_retention(node, "records", None) != 0, "the key counts as deleted, but the change that sets it can still commit"

        resume(paused)
        until("the key is deleted", lambda: change_retention(node, "records", None) == 0)
        apply_earlier_changes(node)
        assert retention(node, "records") is None


def test_an_overdue_change_of_a_client_that_has_left_does_not_overtake_a_later_one() -> None:
    # For each topic, chance would decide which of its two requests reaches the new leader first.
    topics = [f"records-{number}" for number in range(10)]
    with Cluster(settings=LONG_SESSIONS) as cluster, contextlib.ExitStack() as connections:
        create_topics(cluster, *topics, "marker")
        *killed, node = leader_and_followers(cluster)
        for voter in killed:
            voter.kill()

        abandoned = [begin_change(node, topic, "1000") for topic in topics]
        # Nothing shows that the broker has read the requests, or has seen the connections end.
        time.sleep(1)
        for connection in abandoned:
            connection.close()
        time.sleep(1)

        waiting = {}
        for topic in topics:
            waiting[topic] = connections.enter_context(contextlib.closing(begin_change(node, topic, "-1")))
            # The broker retries at fixed intervals. This spreads the requests over such an interval.
            time.sleep(0.013)

        # A broker works on an abandoned request for 10 s.
        for voter in killed:
            voter.start()
        for topic, connection in waiting.items():
            if error_of(connection.receive(*ALTER, 60)) != 0:
                until("the later change succeeds", lambda topic=topic: change_retention(node, topic, "-1") == 0)

        # An abandoned request would have its next try in this time.
        time.sleep(1)
        apply_earlier_changes(node)
        overtaken = {topic: value for topic in topics if (value := retention(node, topic)) != "-1"}
        assert not overtaken, f"abandoned requests have replaced later ones: {overtaken}"


def test_a_paused_node_drops_the_overdue_deletion_of_a_client_that_has_left() -> None:
    with Cluster(voters=1, outside=1, settings=LONG_SESSIONS) as cluster:
        create_topics(cluster, "records", "marker")
        node, paused = cluster.nodes.values()
        with contextlib.closing(Connection(paused.bootstrap)) as connection:
            connection.send(*ALTER, retention_change("marker", "1"))
            connection.receive(*ALTER, 60)
            pause(paused)
            until("all its threads stand still", lambda: is_stopped(paused))
            connection.send("DeleteTopics", 4, {"TopicNames": ["records"], "TimeoutMs": 1000})

        # The client has given up. It does the same through another node, and begins anew.
        tool("topics", "--delete", "--topic", "records", node=node)
        tool("topics", "--create", "--topic", "records", "--replica-assignment", "1", node=node)
        resume(paused)

        # Nothing shows that the node has dropped the request.
        time.sleep(1)
        apply_earlier_changes(paused)
        assert "records" in tool("topics", "--list", node=node).split()


def test_a_paused_leader_drops_an_overdue_deletion_that_was_passed_on() -> None:
    with Cluster(voters=1, outside=1, settings=LONG_SESSIONS) as cluster:
        create_topics(cluster, "records", "marker")
        controller, node = cluster.nodes.values()
        with standing_still(controller):
            give_up(node, "DeleteTopics", 4, {"TopicNames": ["records"], "TimeoutMs": 60_000})

        apply_earlier_changes(node)
        assert "records" in tool("topics", "--list", node=node).split()


def reassignment(replicas: list[int] | None) -> dict[str, Any]:
    """Without replicas, the request cancels one."""
    return {"TimeoutMs": 60_000, "Topics": [{"Name": "records", "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}]}]}


def first_partition(node: Node) -> dict[str, Any]:
    return dict(ask(node, "Metadata", 9, {"Topics": [{"Name": "records"}]})["Topics"][0]["Partitions"][0])


@Schedule(seconds=15)
def test_an_overdue_change_that_waits_for_a_drain_is_dropped_when_its_client_leaves() -> None:
    with Cluster(voters=1, outside=3, settings=LONG_SESSIONS) as cluster:
        controller, other, new_leader, stopped = cluster.nodes.values()
        create(controller, "records", "1")
        # This reassignment never ends. To cancel it deposes the leader, and so does the leader's unregistration.
        assert stopped.stop() == 0
        assert ask(controller, "AlterPartitionReassignments", 0, reassignment([3, 1, 4]))["ErrorCode"] == 0
        until("the new replica is in sync", lambda: 3 in first_partition(controller)["IsrNodes"])
        tool("leader-election", "--election-type", "preferred", "--topic", "records", "--partition", 0, node=controller)
        until("it leads", lambda: first_partition(controller)["LeaderId"] == 3)

        for api, request in (("AlterPartitionReassignments", reassignment(None)), ("UnregisterBroker", {"BrokerId": 3})):
            with standing_still(new_leader):
                for node in (controller, other):
                    give_up(node, api, 0, request)
            assert first_partition(controller)["LeaderId"] == 3, f"{api} was carried out"


def test_an_overdue_unclean_election_is_dropped_when_its_client_leaves() -> None:
    with Cluster(voters=1, outside=2, settings=LONG_SESSIONS | {"min.insync.replicas": 1}) as cluster:
        controller, complete, behind = cluster.nodes.values()
        create(controller, "records", "2:3")
        assert behind.stop() == 0
        write(controller, "records", "first")
        assert complete.stop() == 0
        cluster.restart(behind)

        election = {"ElectionType": UNCLEAN, "TopicPartitions": [{"Topic": "records", "Partitions": [0]}], "TimeoutMs": 60_000}
        for node in (controller, behind):
            with standing_still(controller):
                give_up(node, "ElectLeaders", 1, election)
            assert first_partition(controller)["LeaderId"] == -1

        cluster.restart(complete)
        assert read(controller, "records", "first") == RECORDS


def test_an_overdue_change_with_a_topic_id_spares_a_new_topic_of_the_same_name() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, node = cluster.nodes.values()

        def create_records() -> bytes:
            create(controller, "records", "1")
            return uuid.UUID(ask(controller, "Metadata", 12, {"Topics": [{"Name": "records"}]})["Topics"][0]["TopicId"]).bytes

        def errors_of_changes(topic_id: bytes) -> list[int]:
            configuring, moving = retention_change("records", "123456789"), reassignment([2])
            configuring["Resources"][0][TOPIC_ID_TAG] = topic_id
            moving["Topics"][0][TOPIC_ID_TAG] = topic_id
            configured = ask(node, *ALTER, configuring)
            moved = ask(node, "AlterPartitionReassignments", 0, moving)
            return [error_of(configured), moved["Responses"][0]["Partitions"][0]["ErrorCode"]]

        old_id = create_records()
        tool("topics", "--delete", "--topic", "records", node=controller)
        new_id = create_records()

        assert errors_of_changes(old_id) == [INCONSISTENT_TOPIC_ID] * 2
        assert retention(controller, "records") is None
        assert first_partition(controller)["ReplicaNodes"] == [1]
        assert errors_of_changes(new_id) == [0, 0]


def offset_commit(producer: dict[str, Any], offset: int) -> dict[str, Any]:
    partitions = [{"PartitionIndex": 0, "CommittedOffset": offset}]
    return producer | {"GroupId": "readers", "Topics": [{"Name": "records", "Partitions": partitions}]}


def test_an_overdue_request_of_a_producer_does_not_count_for_its_next_transaction() -> None:
    """Older clients keep their epoch, so nothing in the request says which transaction it is for."""
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create_topics(cluster, "records")
        for key_type in (GROUP, TRANSACTION):
            until("there is a coordinator", lambda key_type=key_type: ask(node, "FindCoordinator", 2, {"Key": "any", "KeyType": key_type})["ErrorCode"] == 0)
        producer = begin(node)
        until("the transaction is open", lambda: add_offsets(node, producer) == 0)

        def commit_offset(offset: int) -> int:
            return int(ask(node, "TxnOffsetCommit", 2, offset_commit(producer, offset))["Topics"][0]["Partitions"][0]["ErrorCode"])

        # Each request waits behind a fetch, which ends with the topic's first record.
        fetched = [{"Topic": "records", "Partitions": [{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 1000}]}]
        fetch = {"ReplicaId": -1, "MaxWaitMs": 60_000, "MinBytes": 1, "MaxBytes": 1000, "SessionEpoch": -1, "Topics": fetched}
        for api, request in (("TxnOffsetCommit", offset_commit(producer, 100)), ("EndTxn", producer | {"Committed": False})):
            with contextlib.closing(Connection(node.bootstrap)) as connection:
                connection.send("Fetch", 8, fetch)
                connection.send(api, 2, request)

        assert ask(node, "EndTxn", 2, producer | {"Committed": False})["ErrorCode"] == 0
        until("the next one is open", lambda: add_offsets(node, producer) == 0)
        until("it has an offset", lambda: commit_offset(1) == 0)
        send(node, records.batch())
        # Nothing shows that the node has dropped the requests.
        time.sleep(1)

        assert end(node, producer) == 0
        until("the offset is visible", lambda: committed(node)[1] not in (None, -1))
        assert committed(node) == (0, 1)


def test_offsets_that_wait_for_their_verification_are_dropped_when_their_producer_leaves() -> None:
    """They would be verified again, perhaps for its next transaction."""
    with Cluster(voters=1, outside=1, settings=LONG_SESSIONS) as cluster:
        of_groups, of_transactions = cluster.nodes.values()
        for topic, replica in (("records", "1"), ("__consumer_offsets", "1"), ("__transaction_state", "2")):
            create(of_groups, topic, replica, "--config", "min.insync.replicas=1")
        until("the groups are loaded", lambda: committed(of_groups) == (0, -1))
        producer = begin(of_transactions)
        until("the transaction is open", lambda: add_offsets(of_transactions, producer) == 0)

        pause(of_transactions)
        until("all its threads stand still", lambda: is_stopped(of_transactions))
        # Nothing shows that the request has begun, that its connection has ended, or that it is dropped.
        with contextlib.closing(Connection(of_groups.bootstrap)) as connection:
            connection.send("TxnOffsetCommit", 2, offset_commit(producer, 100))
            time.sleep(0.5)
        time.sleep(0.5)
        resume(of_transactions)
        time.sleep(1)

        assert end(of_transactions, producer) == 0
        until("it is complete", lambda: "CompleteCommit" in tool("transactions", "list", node=of_groups))
        assert committed(of_groups) == (0, -1)


def share_reset(*offsets: int) -> dict[str, Any]:
    partitions = [{"PartitionIndex": 0, "StartOffset": offset} for offset in offsets]
    return {"GroupId": "workers", "Topics": [{"TopicName": "records", "Partitions": partitions}]}


def share_position(node: Node) -> int | None:
    """None while a coordinator loads."""
    [group] = ask(node, "DescribeShareGroupOffsets", 0, {"Groups": [{"GroupId": "workers", "Topics": None}]})["Groups"]
    found = [partition for topic in group["Topics"] for partition in topic["Partitions"] if partition["ErrorCode"] == 0]
    return int(found[0]["StartOffset"]) if found else None


@contextlib.contextmanager
def share_group_at(offset: int) -> Iterator[tuple[Node, Node]]:
    """The group's coordinator, and its share coordinator."""
    one_replica = {"offsets.topic.replication.factor": 1, "share.coordinator.state.topic.replication.factor": 1}
    with Cluster(voters=1, outside=1, settings=LONG_SESSIONS | one_replica) as cluster:
        of_groups, of_states = cluster.nodes.values()
        for topic, replica in (("records", "1"), ("__consumer_offsets", "1"), ("__share_group_state", "2")):
            create(of_groups, topic, replica, "--config", "min.insync.replicas=1")
        until("the groups are loaded", lambda: committed(of_groups) == (0, -1))

        def has_position() -> bool:
            # Of two offsets for a partition, the last one counts.
            ask(of_groups, "AlterShareGroupOffsets", 0, share_reset(offset + 1, offset))
            return share_position(of_groups) is not None

        until("the group has a position", has_position)
        assert share_position(of_groups) == offset
        yield of_groups, of_states


def test_an_overdue_reset_of_a_share_group_stops_when_its_client_leaves() -> None:
    with share_group_at(7) as (of_groups, of_states):
        with standing_still(of_states):
            give_up(of_groups, "AlterShareGroupOffsets", 0, share_reset(500))
        assert share_position(of_groups) == 7


def test_an_overdue_reset_of_a_share_group_whose_coordinator_is_killed_leaves_a_position() -> None:
    """A group without a state would get the whole partition again."""
    with share_group_at(7) as (of_groups, of_states):
        with contextlib.closing(Connection(of_groups.bootstrap)) as connection, standing_still(of_states):
            connection.send("AlterShareGroupOffsets", 0, share_reset(-1))
            # Nothing shows that the request has begun.
            time.sleep(0.3)
            of_groups.kill()

        of_groups.start()
        until("it is ready", of_groups.is_ready)
        until("the groups are loaded", lambda: share_position(of_groups) is not None)
        member = {"GroupId": "workers", "MemberId": "AAAAAAAAAAAAAAAAAAAAAQ"}
        assert ask(of_groups, "ShareGroupHeartbeat", 1, member | {"MemberEpoch": 0, "SubscribedTopicNames": ["records"]})["ErrorCode"] == 0
        until("the group has a position", lambda: share_position(of_groups) not in (None, -1))
        assert share_position(of_groups) == 7

        ask(of_groups, "ShareGroupHeartbeat", 1, member | {"MemberEpoch": -1})
        ask(of_groups, "AlterShareGroupOffsets", 0, share_reset(-1))
        assert share_position(of_groups) == -1


def test_a_paused_share_coordinator_drops_the_overdue_requests_of_a_broker_that_has_given_up() -> None:
    with share_group_at(7) as (of_groups, of_states):
        topic_id = ask(of_groups, "Metadata", 12, {"Topics": [{"Name": "records"}]})["Topics"][0]["TopicId"]
        parts = {"InitializeShareGroupState": {"Partition": 0, "StateEpoch": 100, "StartOffset": 500}, "DeleteShareGroupState": {"Partition": 0}}
        for api, part in parts.items():
            connection = Connection(of_states.bootstrap)
            connection.send("ApiVersions", 0, {})
            connection.receive("ApiVersions", 0)
            with standing_still(of_states), contextlib.closing(connection):
                connection.send(api, 0, {"GroupId": "workers", "Topics": [{"TopicId": topic_id, "Partitions": [part]}]})
            assert share_position(of_groups) == 7, f"{api} was carried out"


def test_the_console_drops_the_overdue_deletion_of_a_user_who_has_left() -> None:
    with Cluster(voters=1, outside=1, settings=LONG_SESSIONS | {"ottla.console": "write"}) as cluster:
        controller, node = cluster.nodes.values()
        create_topics(cluster, "marker")
        tool("topics", "--create", "--topic", "records", "--replica-assignment", "2", node=node)
        controller.kill()

        with contextlib.closing(http.client.HTTPConnection(node.bootstrap)) as connection:
            connection.request("DELETE", "/api/topics/records", headers={"Content-Type": "application/json", "Ottla-Request": "1"})
            # The console first looks in vain for the groups of the missing node.
            assert not select.select([connection.sock], [], [], 4)[0], connection.getresponse().read()
        time.sleep(1)

        cluster.restart(controller)
        apply_earlier_changes(node)
        assert "records" in tool("topics", "--list", node=node).split()


def test_a_leader_without_a_majority_does_not_confirm_that_there_is_nothing_to_do() -> None:
    # With long sessions the leader fences nobody, so no write is pending.
    with Cluster(settings=LONG_SESSIONS) as cluster:
        create_topics(cluster, "records")
        node, *followers = leader_and_followers(cluster)
        assert change_retention(node, "records", None) == 0

        for follower in followers:
            pause(follower)
        # The leader trusts the last answers of the voters for a second.
        time.sleep(2)
        assert change_retention(node, "records", None) != 0, "the key counts as deleted, but another leader may have set it"

        for follower in followers:
            resume(follower)
        until("it succeeds with a majority", lambda: change_retention(node, "records", None) == 0)
