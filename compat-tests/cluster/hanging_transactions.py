"""Transactions whose state or marker is lost by a power failure, a repair, a restore or an unclean election."""

import contextlib
import shutil

from confluent_kafka import KafkaException, Producer
from damage import record_files, values
from disks import store
from losses import create, log_dirs
from nodes import Cluster, Node, eventually, tool, until
from replication import until_in_sync

SETTINGS = {"transaction.state.log.num.partitions": 1, "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1}


def begin(node: Node, transactional_id: str, value: str) -> Producer:
    settings = {"transactional.id": transactional_id, "transaction.timeout.ms": 600_000, "reconnect.backoff.max.ms": 500}
    producer = Producer({"bootstrap.servers": node.bootstrap, "log_level": 0, **settings})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("records", value)
    assert producer.flush(60) == 0
    return producer


def damage_last(node: Node, text: bytes) -> None:
    path = [path for path in record_files(node) if text in path.read_bytes()][-1]
    content = bytearray(path.read_bytes())
    content[content.rfind(text)] ^= 1
    path.write_bytes(content)


def other_and_coordinator(cluster: Cluster) -> list[Node]:
    Producer({"bootstrap.servers": cluster.nodes[1].bootstrap, "transactional.id": "first-of-all", "log_level": 0}).init_transactions(60)
    return sorted(cluster.nodes.values(), key=lambda node: any(b"first-of-all" in path.read_bytes() for path in record_files(node)))


def test_a_transaction_whose_commit_decision_is_lost_waits_for_a_person() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=1) as cluster:
        coordinator, away = cluster.nodes.values()
        create(coordinator, "__transaction_state", "1", "--config", "cleanup.policy=compact")
        create(coordinator, "records", "2")
        create(coordinator, "ended", "1")
        producer = begin(coordinator, "decides", "a part")
        producer.produce("ended", "the rest")
        assert producer.flush(60) == 0
        assert away.stop() == 0
        producer.commit_transaction(60)

        assert coordinator.stop() == 0
        damage_last(coordinator, b"decides")
        assert "removed" in store(coordinator, "repair", "--yes")
        for node in (coordinator, away):
            cluster.restart(node)
        begin(coordinator, "decides", "aborted").abort_transaction(60)

        place = "--topic records --partition 0 --start-offset 0"
        until("the log asks", lambda: place in away.log, 120)
        tool("transactions", "commit", *place.split(), node=coordinator)
        eventually("it is whole", lambda: values(coordinator) == ["a part"])


def test_the_repeated_marker_of_an_older_client_does_not_commit_its_next_transaction() -> None:
    with Cluster(voters=1, settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        producer = begin(node, "repeats", "before")
        producer.commit_transaction(60)
        producer.begin_transaction()
        producer.produce("records", "never committed")
        assert producer.flush(60) == 0

        assert node.stop() == 0
        # The decision is the last record that is left.
        for _ in ("Ongoing", "CompleteCommit"):
            damage_last(node, b"repeats")
        assert "removed" in store(node, "repair", "--yes")
        cluster.restart(node)

        begin(node, "repeats", "after").commit_transaction(60)
        eventually("only committed records are read", lambda: values(node) == ["before", "after"])


def test_transactions_that_their_coordinator_has_lost_are_aborted() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=1) as cluster:
        first = cluster.nodes[1]
        leader, coordinator = other_and_coordinator(cluster)
        create(first, "records", str(leader.node_id))

        producers = {name: begin(first, name, "never committed") for name in ("restarts", "vanishes")}
        survivor = begin(first, "survives", "before")
        survivor.commit_transaction(60)
        survivor.begin_transaction()
        survivor.produce("records", "never committed")
        assert survivor.flush(60) == 0

        assert coordinator.stop() == 0
        # One id loses both of its records.
        for name in (*producers, "vanishes", "survives"):
            damage_last(coordinator, name.encode())
        assert "removed" in store(coordinator, "repair", "--yes")
        cluster.restart(coordinator)

        try:
            survivor.commit_transaction(60)
        except KafkaException as error:
            assert error.args[0].fatal(), error
        else:
            raise AssertionError("a forgotten transaction is reported as committed")

        # This one stays open while the others are aborted, and through a restart of its coordinator.
        restarted = begin(first, "restarts", "after")
        eventually("all three are aborted", lambda: leader.log.count("ended a hanging transaction") == 3)
        assert coordinator.stop() == 0
        cluster.restart(coordinator)
        restarted.commit_transaction(60)
        eventually("only committed records are read", lambda: values(first) == ["before", "after"])


def test_no_part_of_a_transaction_is_committed_after_all_replicas_of_its_state_are_repaired() -> None:
    with Cluster(voters=1, settings={**SETTINGS, "transaction.state.log.replication.factor": 2}, outside=1) as cluster:
        first, second = cluster.nodes.values()
        for topic in ("records", "forgotten"):
            create(first, topic, "1")
        producer = begin(first, "survives", "a part")
        producer.produce("forgotten", "the rest")
        assert producer.flush(60) == 0
        until_in_sync(cluster, 2, "__transaction_state")

        for node in (second, first):
            assert node.stop() == 0
            damage_last(node, b"survives")
            assert "removed" in store(node, "repair", "--yes")
        for node in (first, second):
            cluster.restart(node)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=first, check=False)

        try:
            producer.commit_transaction(60)
        except KafkaException as error:
            assert error.args[0].fatal(), error
        else:
            raise AssertionError("a part of a transaction is reported as committed")


def wait_for_markers(node: Node, transactional_id: str) -> None:
    """A new producer gets its id when the coordinator has ended all that it knows."""
    Producer({"bootstrap.servers": node.bootstrap, "transactional.id": transactional_id, "log_level": 0}).init_transactions(120)


def commit_by_hand(node: Node, start_offset: int) -> None:
    tool("transactions", "commit", "--topic", "records", "--partition", 0, "--start-offset", start_offset, node=node)


def test_a_transaction_whose_marker_an_unclean_election_has_lost_does_not_end_like_the_next() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=2) as cluster:
        coordinator, leader, behind = cluster.nodes.values()
        create(coordinator, "__transaction_state", "1", "--config", "cleanup.policy=compact")
        create(coordinator, "records", "2:3", "--config", "min.insync.replicas=1")
        until_in_sync(cluster, 2, "records")
        mixed = begin(coordinator, "mixed", "mixed")
        steady = begin(coordinator, "steady", "steady")
        until_in_sync(cluster, 2, "records")
        assert behind.stop() == 0
        for producer in (mixed, steady):
            producer.commit_transaction(60)
        eventually("the leader has the markers", lambda: values(coordinator) == ["mixed", "steady"])
        mixed.begin_transaction()
        mixed.produce("records", "never committed")
        assert mixed.flush(60) == 0

        assert leader.stop() == 0
        cluster.restart(behind)
        tool("leader-election", "--election-type", "unclean", "--topic", "records", "--partition", 0, node=coordinator)
        wait_for_markers(coordinator, "mixed")

        begin(coordinator, "steady", "aborted").abort_transaction(60)
        begin(coordinator, "mixed", "aborted").abort_transaction(60)
        eventually("both are whole", lambda: values(coordinator) == ["mixed", "steady"])


def test_a_restored_coordinator_does_not_abort_what_it_has_committed() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=2) as cluster:
        first, coordinator, away = cluster.nodes.values()
        create(first, "__transaction_state", "2", "--config", "cleanup.policy=compact")
        create(first, "records", "3")
        producer = begin(first, "decides", "before")
        # A power failure leaves nothing for a person.
        for node in (coordinator, away):
            node.kill()
            (log_dirs(node)[0] / "last.run").write_text("an earlier boot\n")
            cluster.restart(node)
        producer.commit_transaction(120)

        producer.begin_transaction()
        offsets = []
        producer.produce("records", "committed", on_delivery=lambda _, record: offsets.append(record.offset()))
        assert producer.flush(60) == 0
        backup = cluster.folder / "backup"
        store(coordinator, "backup", str(backup))
        assert away.stop() == 0
        producer.commit_transaction(60)

        coordinator.kill()
        shutil.rmtree(log_dirs(coordinator)[0])
        backup.rename(log_dirs(coordinator)[0])
        for node in (away, coordinator):
            cluster.restart(node)
        wait_for_markers(first, "decides")

        commit_by_hand(away, offsets[0])
        eventually("it is whole", lambda: values(first) == ["before", "committed"])


def take_snapshot(node: Node) -> None:
    """What a power failure would leave if nothing more were synced."""
    node.kill()
    folder = log_dirs(node)[0]
    for name in ("records", "index"):
        shutil.copytree(folder / name, f"{folder}-synced/{name}")
    node.start()


def lose_power(node: Node) -> None:
    """Only the records go back, so nothing tells this from a reboot."""
    node.kill()
    folder = log_dirs(node)[0]
    for name in ("records", "index"):
        shutil.rmtree(folder / name)
        shutil.copytree(f"{folder}-synced/{name}", folder / name)
    (folder / "last.run").write_text("an earlier boot\n")
    node.start()


def test_a_commit_survives_if_only_one_partition_has_kept_its_marker() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=1) as cluster:
        first, second = cluster.nodes.values()
        create(first, "__transaction_state", "2", "--config", "cleanup.policy=compact")
        create(first, "records", "2")
        create(first, "witness", "1")
        producer = begin(first, "decides", "committed")
        producer.produce("witness", "committed")
        assert producer.flush(60) == 0
        take_snapshot(second)
        cluster.until_ready()
        producer.commit_transaction(120)
        wait_for_markers(first, "decides")

        lose_power(second)
        cluster.until_ready()
        begin(first, "decides", "after").commit_transaction(60)
        eventually("it is whole", lambda: values(first) == ["committed", "after"])


def test_an_aborted_transaction_that_has_lost_its_marker_is_not_committed_with_the_next() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=1) as cluster:
        first, second = cluster.nodes.values()
        create(first, "__transaction_state", "1", "--config", "cleanup.policy=compact")
        create(first, "records", "2")
        producer = begin(first, "aborts", "aborted")
        take_snapshot(second)
        cluster.until_ready()
        producer.abort_transaction(120)
        eventually("it is complete", lambda: "CompleteAbort" in tool("transactions", "list", node=first))

        lose_power(second)
        cluster.until_ready()
        # The producer is fenced.
        with contextlib.suppress(KafkaException, SystemError):
            producer.begin_transaction()
            producer.produce("records", "refused")
            producer.commit_transaction(60)
        begin(first, "aborts", "after").commit_transaction(60)
        eventually("only committed records are read", lambda: values(first) == ["after"])


def test_an_offline_partition_delays_no_other_transaction_after_a_restart() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=1) as cluster:
        first, away = cluster.nodes.values()
        create(first, "__transaction_state", "1", "--config", "cleanup.policy=compact")
        create(first, "records", "1")
        create(first, "offline", "2")
        producer = begin(first, "goes on", "committed")

        for node in (away, first):
            assert node.stop() == 0
        cluster.restart(first)
        producer.commit_transaction(120)


def test_a_repeated_marker_does_not_commit_the_next_transaction_of_an_expired_producer() -> None:
    expiration = {"producer.id.expiration.ms": 1000, "producer.id.expiration.check.interval.ms": 100}
    with Cluster(voters=1, settings=SETTINGS | expiration, outside=2) as cluster:
        first, coordinator, away = cluster.nodes.values()
        create(first, "__transaction_state", "2", "--config", "cleanup.policy=compact")
        create(first, "records", "1")
        create(first, "offline", "3")
        producer = begin(first, "repeats", "before")
        producer.produce("offline", "before")
        assert producer.flush(60) == 0

        # The decision stays the coordinator's last record while a partition lacks its marker.
        assert away.stop() == 0
        producer.commit_transaction(60)
        take_snapshot(coordinator)
        cluster.restart(away)
        eventually("it is complete", lambda: "CompleteCommit" in tool("transactions", "list", node=first))

        describe = ("transactions", "describe-producers", "--topic", "records", "--partition", 0)
        eventually("the producer expires", lambda: len(tool(*describe, node=first).strip().splitlines()) == 1)
        offsets = []
        producer.begin_transaction()
        producer.produce("records", "never committed", on_delivery=lambda _, record: offsets.append(record.offset()))
        assert producer.flush(60) == 0

        lose_power(coordinator)
        cluster.until_ready()
        begin(first, "repeats", "after").commit_transaction(60)
        tool("transactions", "abort", "--topic", "records", "--partition", 0, "--start-offset", offsets[0], node=first, check=False)
        eventually("the last one is read", lambda: "after" in values(first))
        assert values(first) == ["before", "after"]


def test_a_later_repair_does_not_abort_a_transaction_that_waits_for_a_person() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=1) as cluster:
        coordinator, leader = cluster.nodes.values()
        create(coordinator, "__transaction_state", "1", "--config", "cleanup.policy=compact")
        create(coordinator, "records", "2")

        def lose(transactional_id: str) -> None:
            for node in (leader, coordinator):
                assert node.stop() == 0
            for _ in ("Ongoing", "Empty"):
                damage_last(coordinator, transactional_id.encode())
            assert "removed" in store(coordinator, "repair", "--yes")
            cluster.restart(coordinator)

        def until_logged(text: str) -> None:
            # The leader looks only at partitions that somebody has used.
            tool("transactions", "describe-producers", "--topic", "records", "--partition", 0, node=leader)
            until(text, lambda: text in leader.log, 120)

        producers = [begin(coordinator, "doubted", "waits")]
        lose("doubted")
        # Once the coordinator has loaded a later record, the loss does not explain an unknown transaction any more.
        wait_for_markers(coordinator, "writes")
        assert coordinator.stop() == 0
        for node in (coordinator, leader):
            cluster.restart(node)
        until_logged("--start-offset 0")

        producers.append(begin(coordinator, "undecided", "never committed"))
        lose("undecided")
        cluster.restart(leader)
        until_logged("ended a hanging transaction")
        commit_by_hand(leader, 0)
        eventually("the person has decided", lambda: values(coordinator) == ["waits"])
