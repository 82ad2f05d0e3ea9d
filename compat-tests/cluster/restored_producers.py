"""Transactional producers and members of groups that keep running while their only broker goes back in time."""

import pathlib
import shutil
from typing import Any

from backups import BACK_UP, RESTORE, RESTORE_SEVERAL, PageNode, TwoDisks
from bad_sectors import bad_sector
from confluent_kafka import KafkaError, KafkaException, Producer
from damage import values
from folders import TRANSACTIONAL, Clients
from hanging_transactions import SETTINGS, begin, lose_power, take_snapshot
from losses import create, log_dirs
from nodes import Cluster, Node, eventually, tool, until
from raw_batches import ask
from snapshots import generation, rolled_back
from wire import records


def write(producer: Producer, value: str) -> None:
    producer.produce("records", value)
    assert producer.flush(60) == 0


def assert_fenced(producer: Producer) -> None:
    try:
        producer.commit_transaction(60)
    except KafkaException as error:
        assert error.args[0].fatal(), error
    else:
        raise AssertionError("a transaction that has lost records is reported as committed")


def check_restore(kind: type[PageNode], restore: str) -> None:
    with Cluster(voters=1, kind=kind, settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        idle = begin(node, "idle", "before")
        idle.commit_transaction(60)
        aborts = begin(node, "aborts", "aborted")
        grows = begin(node, "grows", "a part")
        begin(node, "restarts", "aborted")
        node.type(BACK_UP)

        aborts.abort_transaction(60)
        for producer in (idle, aborts):
            producer.begin_transaction()
        for producer in (idle, aborts, grows):
            write(producer, "lost")
        with_higher_epoch = begin(node, "restarts", "lost")

        assert node.stop() == 0
        node.type(restore)
        node.run()
        # The fences outlast the process.
        node.kill()
        node.run()
        for producer in (aborts, grows, idle):
            assert_fenced(producer)

        # It must not get the producer id and epoch of the one that still runs.
        successor = begin(node, "restarts", "after")
        for end in (node.kill, node.stop):
            end()
            node.run()
        try:
            with_higher_epoch.commit_transaction(60)
        except KafkaException:
            successor.commit_transaction(60)
        else:
            raise AssertionError("a producer has committed the transaction of its successor")
        eventually("only whole transactions are read", lambda: values(node) == ["before", "after"])


def test_a_single_node_fences_producers_after_a_restore() -> None:
    check_restore(PageNode, RESTORE)


def test_a_single_node_fences_producers_after_a_restore_of_two_disks() -> None:
    check_restore(TwoDisks, RESTORE_SEVERAL)


def block_mark(directory: pathlib.Path) -> None:
    """As a full disk, for these files only."""
    for cause in ("restore", "power-failure"):
        (directory / "history" / f"fences-after-{cause}.tmp").mkdir(parents=True)


def block_fences(node: Node, are_blocked: bool) -> None:
    limit = f"max.message.bytes={70 if are_blocked else 1_000_000}"
    tool("configs", "--alter", "--topic", "__transaction_state", "--add-config", limit, node=node)


def restore_with_late_fences(node: PageNode) -> None:
    """Leaves the node stopped. Its backup has a transaction open that was aborted since."""
    create(node, "records", "1")
    producer = begin(node, "aborts", "aborted")
    block_fences(node, True)
    node.type(BACK_UP)
    block_fences(node, False)
    producer.abort_transaction(60)

    assert node.stop() == 0
    node.type(RESTORE)


def test_late_fences_let_no_record_into_a_restored_transaction() -> None:
    with Cluster(voters=1, kind=PageNode, settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        restore_with_late_fences(node)
        node.run()

        # A client that has added the partition before the restore asks no coordinator. It has the first producer id.
        batch = records.batch((b"of the next one",), producer_id=0, producer_epoch=0, base_sequence=1, attributes=TRANSACTIONAL)
        data = [{"Name": "records", "PartitionData": [{"Index": 0, "Records": batch}]}]
        answer = Clients([node]).ask("Produce", 9, {"TransactionalId": "aborts", "Acks": -1, "TimeoutMs": 10000, "TopicData": data})
        assert answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == KafkaError.NOT_ENOUGH_REPLICAS, answer

        block_fences(node, False)
        begin(node, "aborts", "after").commit_transaction(60)
        eventually("only committed records are read", lambda: values(node) == ["after"])


def test_late_fences_are_stored_although_the_disk_has_taken_no_mark() -> None:
    with Cluster(voters=1, kind=PageNode, settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        restore_with_late_fences(node)
        block_mark(node.data)
        node.run()
        assert "cannot note how this node has started" in node.new_log
        assert node.stop() == 0
        node.run()

        block_fences(node, False)
        eventually("it is aborted unasked", lambda: "CompleteAbort" in tool("transactions", "list", node=node), 60)


def with_controller_apart(settings: dict, brokers: int, log_dirs: int = 1) -> Cluster:
    cluster = Cluster(voters=1, settings=settings, outside=brokers, log_dirs=log_dirs)
    controller = cluster.nodes[1]
    controller.settings |= {"process.roles": "controller", "listeners": controller.settings["listeners"].split(",")[1]}
    controller.is_ready = lambda: True
    return cluster


def check_copy(cluster: Cluster, node: Node, takes_mark: bool = True) -> None:
    create(node, "records", str(node.node_id))
    producer = begin(node, "grows", "a part")
    assert node.stop() == 0
    shutil.copytree(log_dirs(node)[0], node.folder / "copy")
    cluster.restart(node)
    write(producer, "lost")

    assert node.stop() == 0
    shutil.rmtree(log_dirs(node)[0])
    (node.folder / "copy").rename(log_dirs(node)[0])
    if not takes_mark:
        block_mark(log_dirs(node)[0])
    cluster.restart(node)
    assert_fenced(producer)


def test_an_open_transaction_outlasts_a_move_of_the_folder_and_a_power_failure() -> None:
    with Cluster(voters=1, settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        producer = begin(node, "stays", "before the move")
        assert node.stop() == 0
        shutil.copytree(log_dirs(node)[0].rename(node.folder / "original"), log_dirs(node)[0])
        cluster.restart(node)
        write(producer, "before the power failure")

        take_snapshot(node)
        cluster.until_ready()
        lose_power(node)
        cluster.until_ready()
        producer.commit_transaction(60)
        eventually("it is read", lambda: values(node) == ["before the move", "before the power failure"])


def test_a_single_node_fences_producers_if_its_controller_is_apart() -> None:
    with with_controller_apart(SETTINGS, brokers=1) as cluster:
        check_copy(cluster, cluster.nodes[2])


def test_a_single_node_fences_producers_if_only_its_controller_notices_the_snapshot() -> None:
    check_witnessed_snapshot()


def test_a_single_node_fences_producers_if_rsync_puts_a_snapshot_back() -> None:
    check_witnessed_snapshot(keeps_times=True)


def test_a_single_node_fences_producers_if_a_snapshot_has_a_later_end_mark() -> None:
    """As in a copy of a running broker. A power failure leaves the same, and fences no producer."""
    check_witnessed_snapshot(later_files=("end-mark",))


def raise_generation(node: Node) -> None:
    # The broker tells of one generation before it writes the next, and needs the controller to learn of a topic.
    for number in range(3):
        before = generation(node)
        create(node, f"tick-{number}", "2")
        eventually("the generation rises", lambda before=before: generation(node) != before)


def check_witnessed_snapshot(keeps_times: bool = False, later_files: tuple[str, ...] = ()) -> None:
    with with_controller_apart(SETTINGS | {"broker.heartbeat.interval.ms": 100}, brokers=1) as cluster:
        node = cluster.nodes[2]
        create(node, "records", "2")
        producer = begin(node, "grows", "a part")
        with rolled_back(node, keeps_times):
            write(producer, "lost")
            raise_generation(node)
            later = {name: (log_dirs(node)[0] / name).read_bytes() for name in later_files}

        for name, content in later.items():
            (log_dirs(node)[0] / name).write_bytes(content)
        cluster.restart(node)
        assert_fenced(producer)


def test_a_log_directory_that_was_offline_fences_no_producer() -> None:
    """Its generation stays behind, although it has lost nothing."""
    with with_controller_apart(SETTINGS | {"broker.heartbeat.interval.ms": 100}, brokers=1, log_dirs=2) as cluster:
        node = cluster.nodes[2]
        create(node, "records", "2")
        producer = begin(node, "stays", "before")

        node.kill()
        with bad_sector(node, log_dirs(node)[1] / "store.properties"):
            cluster.restart(node)
            raise_generation(node)
            assert node.stop() == 0
        assert "are not served" in node.log

        cluster.restart(node)
        producer.commit_transaction(60)
        eventually("it is read", lambda: values(node) == ["before"])


def join_and_commit(node: Node) -> dict[str, Any]:
    """As an old client, which would not notice that records are gone. Returns the body of its heartbeats."""
    join = {"GroupId": "old", "SessionTimeoutMs": 600_000, "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": b""}]}
    joined, _ = until("it joins", lambda: (answer := ask(node, "JoinGroup", 0, join))["ErrorCode"] == 0 and answer)
    member = {"GroupId": "old", "MemberId": joined["MemberId"], "GenerationId": joined["GenerationId"]}
    assert ask(node, "SyncGroup", 0, member)["ErrorCode"] == 0

    topics = [{"Name": "records", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 0}]}]
    commit = {"GroupId": "old", "MemberId": joined["MemberId"], "GenerationIdOrMemberEpoch": joined["GenerationId"], "Topics": topics}
    assert ask(node, "OffsetCommit", 5, commit)["Topics"][0]["Partitions"][0]["ErrorCode"] == 0
    return member


def test_a_single_node_fences_members_if_their_directory_opens_late_after_a_snapshot() -> None:
    cluster = with_controller_apart({"broker.heartbeat.interval.ms": 100}, brokers=1, log_dirs=2)
    node = cluster.nodes[2]
    first, second = log_dirs(node)
    node.settings["cordoned.log.dirs"] = first
    with cluster:
        create(node, "__consumer_offsets", "2")
        assert node.stop() == 0
        node.settings["cordoned.log.dirs"] = second
        cluster.restart(node)
        create(node, "records", "2")
        member = join_and_commit(node)
        with rolled_back(node):
            raise_generation(node)

        with bad_sector(node, second / "store.properties"):
            cluster.restart(node)
            assert node.stop() == 0
        assert "are not served" in node.log

        cluster.restart(node)
        until("the group is loaded", lambda: ask(node, "OffsetFetch", 5, {"GroupId": "old", "Topics": None})["ErrorCode"] == 0)
        assert ask(node, "Heartbeat", 0, member)["ErrorCode"] == KafkaError.UNKNOWN_MEMBER_ID


def test_a_single_node_fences_producers_if_its_disk_takes_no_mark() -> None:
    with with_controller_apart(SETTINGS, brokers=1) as cluster:
        check_copy(cluster, cluster.nodes[2], takes_mark=False)
        assert "cannot note how this node has started" in cluster.nodes[2].log


def test_a_single_node_fences_producers_after_a_power_failure() -> None:
    with Cluster(voters=1, settings={**SETTINGS, "ottla.sync.single.replica": "false"}) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        producer = begin(node, "grows", "a part")
        take_snapshot(node)
        cluster.until_ready()
        write(producer, "lost")

        lose_power(node)
        cluster.until_ready()
        assert_fenced(producer)
        begin(node, "another", "after").commit_transaction(60)
        eventually("only whole transactions are read", lambda: values(node) == ["after"])
