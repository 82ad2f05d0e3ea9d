"""One broker with old settings or a wrong clock deletes nothing that the others would keep."""

import pathlib
import time

from confluent_kafka import Producer
from losses import RECORDS, create, read, write
from nodes import Cluster, Node, eventually, pause, resume, tool
from outcomes import NotRun
from replication import until_in_sync

QUICK = {"log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0, "log.cleaner.backoff.ms": 100}
EAGER = ("--config=cleanup.policy=compact", "--config=segment.ms=1", "--config=min.cleanable.dirty.ratio=0")


def write_one_key(node: Node, topic: str) -> None:
    lines = "".join(f"key\tvalue-{number}\n" for number in range(RECORDS))
    tool("console-producer", "--topic", topic, "--property", "parse.key=true", node=node, given=lines)


def until_cleaned(node: Node, broker: int) -> None:
    """Returns when retention and compaction have both run on this broker."""
    create(node, "expires", str(broker), "--config=retention.ms=1")
    create(node, "shrinks", str(broker), *EAGER)
    write_one_key(node, "expires")
    write_one_key(node, "shrinks")
    eventually("retention runs", lambda: f":{RECORDS}" in tool("get-offsets", "--topic", "expires", "--time", "earliest", node=node))
    eventually("compaction runs", lambda: read(node, "shrinks", "value") < RECORDS)


def test_a_paused_broker_hears_of_a_longer_retention_before_it_deletes() -> None:
    retention_s = 10
    with Cluster(voters=1, outside=1, settings=QUICK) as cluster:
        controller, paused = cluster.nodes.values()
        create(controller, "records", "2", f"--config=retention.ms={retention_s * 1000}")
        write(controller, "records", "kept")
        pause(paused)
        # Otherwise the change would wait in its socket, as the answer to its last question.
        time.sleep(1)
        tool("configs", "--alter", "--topic", "records", "--add-config", "retention.ms=-1", node=controller)

        time.sleep(retention_s)
        resume(paused)
        eventually("it leads again", lambda: "Leader: 2" in tool("topics", "--describe", "--topic", "records", node=controller))
        until_cleaned(controller, 2)
        assert read(controller, "records", "kept") == RECORDS


def test_a_wrong_retention_that_only_a_follower_has_checked_deletes_nothing() -> None:
    cluster = Cluster(voters=1, outside=2, settings=QUICK)
    _, follower, leader = cluster.nodes.values()
    leader.settings["log.retention.check.interval.ms"] = 3_600_000
    with cluster:
        create(leader, "records", "3:2")
        write(leader, "records", "kept")
        until_in_sync(cluster, 2, "records")
        tool("configs", "--alter", "--topic", "records", "--add-config", "retention.ms=1", node=leader)
        until_cleaned(leader, 2)
        tool("configs", "--alter", "--topic", "records", "--add-config", "retention.ms=-1", node=leader)

        assert leader.stop() == 0
        eventually("the follower leads", lambda: "Leader: 2" in tool("topics", "--describe", "--topic", "records", node=follower))
        assert read(follower, "records", "kept") == RECORDS


def test_a_running_compaction_stops_for_a_longer_lag() -> None:
    rate = "log.cleaner.io.max.bytes.per.second"
    with Cluster(voters=1, settings=QUICK) as cluster:
        node = cluster.nodes[1]
        tool("configs", "--alter", "--broker", "1", "--add-config", f"{rate}=1", node=node)
        create(node, "records", "1", *EAGER, "--config=min.compaction.lag.ms=86400000")
        write_one_key(node, "records")
        tool("configs", "--alter", "--topic", "records", "--delete-config", "min.compaction.lag.ms", node=node)
        # Nothing shows that the pass has begun.
        time.sleep(2)
        tool("configs", "--alter", "--topic", "records", "--add-config", "min.compaction.lag.ms=86400000", node=node)

        tool("configs", "--alter", "--broker", "1", "--delete-config", rate, node=node)
        until_cleaned(node, 1)
        assert read(node, "records", "value") == RECORDS


def faketime() -> tuple[str, ...]:
    """The beginning of a command that changes only the wall clock."""
    library = next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    if library is None:
        raise NotRun("it needs faketime, which is not installed")
    # With this library, the timed waits of jemalloc's background threads can end at once, and the threads then take a core.
    return ("env", f"LD_PRELOAD={library}", "FAKETIME_DONT_FAKE_MONOTONIC=1", "_RJEM_MALLOC_CONF=background_thread:false")


def run_with_clock_ahead(voters: int) -> None:
    within = (*faketime(), "FAKETIME=+8d")
    with Cluster(voters, outside=3 - voters, settings=QUICK | {"offsets.retention.check.interval.ms": 100}) as cluster:
        wrong, right, _ = cluster.nodes.values()
        create(right, "records", "1")
        create(right, "table", "1", *EAGER, "--config=min.compaction.lag.ms=86400000")
        write_one_key(right, "records")
        write_one_key(right, "table")
        create(right, "__consumer_offsets", "1", "--config=cleanup.policy=compact")
        tool("consumer-groups", "--reset-offsets", "--group", "billing", "--topic", "records", "--to-earliest", "--execute", node=right)

        assert wrong.stop() == 0
        wrong.within = within
        cluster.restart(wrong)
        until_cleaned(right, 1)
        assert [read(right, topic, "value") for topic in ("records", "table")] == [RECORDS] * 2
        assert "records" in tool("consumer-groups", "--describe", "--group", "billing", node=right)


def test_a_clock_that_is_ahead_deletes_nothing_early() -> None:
    run_with_clock_ahead(voters=3)


def test_a_clock_that_is_ahead_deletes_nothing_early_on_the_only_controller() -> None:
    run_with_clock_ahead(voters=1)


def test_a_broker_whose_clock_is_behind_dates_no_records_or_commits_back() -> None:
    cluster = Cluster(voters=3)
    wrong, right, _ = cluster.nodes.values()
    wrong.within = (*faketime(), "FAKETIME=-8d")
    with cluster:
        create(right, "records", "1", "--config=message.timestamp.type=LogAppendTime")
        eventually("it has compared its clock", lambda: wrong.log.count("ahead of this node's") == 2)
        write(right, "records", "new")

        an_hour_ago_ms = int(time.time() * 1000) - 3_600_000
        assert tool("get-offsets", "--topic", "records", "--time", an_hour_ago_ms, node=right).strip() == "records:0:0"

        create(right, "__consumer_offsets", "1", "--config=cleanup.policy=compact")
        tool("consumer-groups", "--reset-offsets", "--group", "billing", "--topic", "records", "--to-earliest", "--execute", node=right)
        assert tool("get-offsets", "--topic", "__consumer_offsets", "--time", an_hour_ago_ms, node=right).strip().endswith(":0:0")

        # A transaction's marker too: the partition would forget its producer.
        producer = Producer({"bootstrap.servers": right.bootstrap, "transactional.id": "billing"})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce("records", b"last")
        producer.commit_transaction(60)

        def ended_at_ms() -> int | None:
            said = tool("transactions", "describe-producers", "--topic", "records", "--partition", 0, node=right)
            rows = [line.split() for line in said.splitlines()[1:]]
            return next((int(row[4]) for row in rows if row[2] != "-1"), None)

        assert eventually("the marker is written", ended_at_ms)[0] > an_hour_ago_ms


def test_retention_goes_on_quietly_while_one_voter_is_down() -> None:
    with Cluster(settings=QUICK) as cluster:
        assert cluster.nodes[3].stop() == 0
        for node in cluster.running():
            until_cleaned(node, node.node_id)
            tool("topics", "--delete", "--topic", "expires|shrinks", node=node)
            assert node.log.count("confirming leadership") < 3


def test_a_broker_without_cleaner_threads_compacts_nothing() -> None:
    cluster = Cluster(voters=1, outside=1, settings=QUICK)
    keeper, cleaner = cluster.nodes.values()
    keeper.settings["log.cleaner.threads"] = 0
    with cluster:
        for topic, node in (("kept", keeper), ("records", cleaner)):
            create(keeper, topic, str(node.node_id), *EAGER)
            write_one_key(keeper, topic)
        eventually("the other broker has compacted", lambda: read(keeper, "records", "value") < RECORDS)
        assert read(keeper, "kept", "value") == RECORDS


def test_a_broker_without_a_cleaner_keeps_a_topic_that_is_also_compacted() -> None:
    with Cluster(voters=1, settings={**QUICK, "log.cleaner.enable": "false"}) as cluster:
        node = cluster.nodes[1]
        create(node, "kept", "1", "--config=cleanup.policy=compact,delete", "--config=retention.ms=1")
        write_one_key(node, "kept")

        # The second topic expires in a later round, so the one before has looked at all partitions.
        for topic in ("first", "second"):
            create(node, topic, "1", "--config=retention.ms=1")
            write_one_key(node, topic)
            asking = ("get-offsets", "--topic", topic, "--time", "earliest")
            eventually("retention runs", lambda asking=asking: f":{RECORDS}" in tool(*asking, node=node))

        assert read(node, "kept", "value") == RECORDS
