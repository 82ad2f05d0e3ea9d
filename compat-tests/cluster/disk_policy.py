"""What a full disk keeps and what it deletes (ottla.disk.full.policy), with kafka-python on small file systems."""

import contextlib
import json
import re
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Iterator

import kafka
from nodes import Cluster, Node, eventually, free_ports, run, tool, until
from outcomes import NotRun, require_root
from replication import in_sync, until_in_sync
from runner import Schedule

LIMIT_S = 120
RECORD_BYTES = 250_000
DELETE = {"ottla.disk.full.policy": "delete"}


@contextlib.contextmanager
def small_disk(settings: dict[str, str], outside: int = 0, log_dirs: int = 1, node_id: int = 1) -> Iterator[Cluster]:
    """The first log directory of this node has 64 MiB, which is about 220 records."""
    require_root("mount a small file system")
    common = {"offsets.topic.num.partitions": 1, "offsets.topic.replication.factor": 1}
    cluster = Cluster(1, outside, common | settings, log_dirs=log_dirs)
    cluster.nodes[1].settings["metrics.address"] = f"127.0.0.1:{free_ports(1)[0]}"
    disk = cluster.nodes[node_id].folder / "data"
    disk.mkdir(parents=True)

    with contextlib.ExitStack() as stack:
        stack.push(cluster.__exit__)
        if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", disk]).returncode != 0:
            raise NotRun("it mounts a small file system, which this machine refuses")
        stack.callback(run, "umount", "--lazy", disk)
        yield cluster.__enter__()


def page(node: Node, path: str) -> str:
    with urllib.request.urlopen(f"http://{node.settings['metrics.address']}{path}", timeout=LIMIT_S) as response:
        return response.read().decode()


def create(node: Node, topic: str, replicas: str) -> None:
    tool("topics", "--create", "--topic", topic, "--replica-assignment", replicas, node=node)


def value(number: int) -> bytes:
    return b"%010d" % number * (RECORD_BYTES // 10)


def write(node: Node, topic: str, numbers: range) -> None:
    with kafka.KafkaProducer(bootstrap_servers=node.bootstrap, acks="all") as producer:
        for number in numbers:
            producer.send(topic, value(number), partition=0).get(LIMIT_S)


def write_until_refused(node: Node, topic: str, first: int) -> int:
    """Returns the number of the record that was refused."""
    with kafka.KafkaProducer(bootstrap_servers=node.bootstrap, acks="all", enable_idempotence=False, retries=0) as producer:
        for number in range(first, 600):
            try:
                producer.send(topic, value(number), partition=0).get(LIMIT_S)
            except kafka.errors.KafkaStorageError:
                return number
    raise AssertionError("the disk takes far more than it has")


def start(node: Node, topic: str) -> int:
    return int(tool("get-offsets", "--topic", topic, "--time", "earliest", node=node).rsplit(":", 1)[1])


def read_all_and_commit(node: Node, topic: str, count: int) -> None:
    settings = {"group_id": "billing", "auto_offset_reset": "earliest", "consumer_timeout_ms": LIMIT_S * 1000}
    with contextlib.closing(kafka.KafkaConsumer(bootstrap_servers=node.bootstrap, **settings)) as consumer:
        consumer.assign([kafka.TopicPartition(topic, 0)])
        for number in range(count):
            record = next(consumer)
            assert record.offset == number and record.value == value(number), f"record {number} is lost"
        consumer.commit()


@Schedule(seconds=10)
def test_disk_policy_by_default_warns_then_refuses_and_keeps_every_record() -> None:
    with small_disk({}) as cluster:
        node = cluster.nodes[1]
        create(node, "orders", "1")
        write(node, "orders", range(100))
        warning = "will be full in about .*topic orders fills it"
        eventually("/why and the log warn", lambda: re.search(warning, page(node, "/why")) and re.search(warning, node.log))
        assert re.search(r'ottla_log_dir_full_in_seconds\{.*topic="orders"', page(node, "/metrics"))

        taken = write_until_refused(node, "orders", 100)
        assert taken > 160, f"only {taken} records fit"
        node.kill()
        cluster.restart(node)
        read_all_and_commit(node, "orders", taken)
        assert "policy is delete" not in node.log

        tool("configs", "--alter", "--topic", "orders", "--add-config", "ottla.disk.full.policy=delete", node=node)
        write(node, "orders", range(taken, taken + 60))
        assert start(node, "orders") > 0


@Schedule(seconds=10)
def test_disk_policy_deletes_the_oldest_records_whoever_leads_them() -> None:
    with small_disk(DELETE, outside=1) as cluster:
        node = cluster.nodes[1]
        create(node, "clicks", "2:1")
        create(node, "orders", "1:2")
        write(node, "clicks", range(140))
        write(node, "orders", range(4))
        write(node, "clicks", range(140, 200))

        eventually("the leader with the large disk deletes", lambda: start(node, "clicks") > 0)
        until_in_sync(cluster, 2, "clicks")
        read_all_and_commit(node, "orders", 4)


@Schedule(seconds=10)
def test_disk_policy_keeps_the_newest_records_beside_a_topic_that_it_must_keep() -> None:
    with small_disk(DELETE) as cluster:
        node = cluster.nodes[1]
        create(node, "clicks", "1")
        create(node, "orders", "1")
        tool("configs", "--alter", "--topic", "orders", "--add-config", "retention.ms=-1", node=node)
        write(node, "clicks", range(40))
        write_until_refused(node, "orders", 0)

        assert 0 < start(node, "clicks") <= 36, "the oldest records go, and the newest stay"
        eventually("/why names the cause", lambda: "leave the others hardly any space" in page(node, "/why"))


@Schedule(seconds=10)
def test_disk_policy_deletes_nothing_for_a_reassignment_and_new_partitions_go_elsewhere() -> None:
    with small_disk(DELETE, outside=1) as cluster:
        node = cluster.nodes[1]
        create(node, "orders", "1")
        create(node, "clicks", "2")
        write(node, "orders", range(20))
        write(node, "clicks", range(300))

        plan = cluster.folder / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "clicks", "partition": 0, "replicas": [1]}]}))
        tool("reassign-partitions", "--execute", "--reassignment-json-file", plan, node=node)
        eventually("the move waits", lambda: "no_room_for_replica" in page(node, "/why"))
        write(node, "orders", range(20, 22))

        names = (f"new-{number}" for number in range(1000))

        def new_replicas() -> set[str]:
            name = next(names)
            tool("topics", "--create", "--topic", name, "--partitions", 2, "--replication-factor", 1, node=node)
            return set(re.findall(r"Replicas: (\d+)", tool("topics", "--describe", "--topic", name, node=node)))

        until("new partitions avoid the full broker", lambda: new_replicas() == {"2"})
        tool("reassign-partitions", "--cancel", "--reassignment-json-file", plan, node=node)
        eventually("the space is free", lambda: "disk_filling" not in page(node, "/why"))
        assert (start(node, "orders"), start(node, "clicks")) == (0, 0)


@Schedule(seconds=15)
def test_disk_policy_deletes_nothing_for_a_finished_reassignment_after_a_restart() -> None:
    cluster = Cluster(1, 1, {"offsets.topic.num.partitions": 1, "offsets.topic.replication.factor": 1})
    node = cluster.nodes[1]
    node.settings["ottla.disk.budget.bytes"] = 64 << 20
    with cluster:
        create(node, "orders", "1")
        create(node, "clicks", "2")
        write(node, "orders", range(100))
        write(node, "clicks", range(128))

        plan = cluster.folder / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "clicks", "partition": 0, "replicas": [1]}]}))
        tool("reassign-partitions", "--execute", "--reassignment-json-file", plan, node=node)
        until("it has moved", lambda: "\tReplicas: 1\t" in tool("topics", "--describe", "--topic", "clicks", node=node))
        node.kill()
        cluster.restart(node)

        # Nothing shows that the broker has decided to delete nothing.
        time.sleep(4)
        assert (start(node, "orders"), start(node, "clicks")) == (0, 0)

        # A backup and a folder of 0.2.0 lack this note.
        assert node.stop() == 0
        (node.folder / "data" / ".disk-budget").unlink()
        cluster.restart(node)
        time.sleep(4)
        assert (start(node, "orders"), start(node, "clicks")) == (0, 0)

        write(node, "orders", range(100, 130))
        eventually("producers displace old records", lambda: start(node, "orders") > 0)

        assert node.stop() == 0
        node.settings["ottla.disk.budget.bytes"] = 32 << 20
        cluster.restart(node)
        eventually("a lower budget deletes unasked", lambda: start(node, "orders") + start(node, "clicks") > 140)


@Schedule(seconds=10)
def test_disk_policy_deletes_nothing_while_another_log_directory_has_room() -> None:
    with small_disk(DELETE, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        create(node, "orders", "1")
        write(node, "orders", range(300))
        eventually("a replica has moved", lambda: "moved a replica to another log directory" in node.log, 30)
        read_all_and_commit(node, "orders", 300)


@Schedule(seconds=10)
def test_disk_policy_is_delete_with_a_budget_which_all_log_directories_share() -> None:
    with Cluster(1, settings={"ottla.disk.budget.bytes": 64 << 20}, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        create(node, "old", "1")
        create(node, "new", "1")
        write(node, "old", range(110))
        write(node, "new", range(125))

        eventually("the oldest records go", lambda: start(node, "old") > 0)
        assert start(node, "new") == 0
        assert "ottla.disk.full.policy is delete, because ottla.disk.budget.bytes is set" in node.log


@Schedule(seconds=10)
def test_disk_policy_leaves_a_small_budget_to_the_records() -> None:
    """The first record file of each directory is made before the budget is known, and two of them exceed it."""
    settings = {"ottla.disk.budget.bytes": 32 << 20, "ottla.disk.full.policy": "refuse"}
    with Cluster(1, settings=settings, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        for topic in ("idle", "orders"):
            create(node, topic, "1")
        write(node, "orders", range(80))
        read_all_and_commit(node, "orders", 80)


@Schedule(seconds=15)
def test_disk_policy_deletes_nothing_whose_files_a_backup_holds() -> None:
    with small_disk(DELETE) as cluster:
        node = cluster.nodes[1]
        disk = node.folder / "data"
        create(node, "orders", "1")
        write(node, "orders", range(130))
        # The links that `ottla store backup` makes. It cannot write into its own log directory.
        (backup := disk / ".backup").mkdir()
        for file in (disk / "records").glob("*.rec"):
            (backup / file.name).hardlink_to(file)

        taken = write_until_refused(node, "orders", 130)
        eventually("/why names the backup", lambda: "move the backup to another disk" in page(node, "/why"))
        assert start(node, "orders") == 0

        shutil.rmtree(backup)
        write(node, "orders", range(taken, taken + 60))
        assert start(node, "orders") > 0


@Schedule(seconds=10)
def test_disk_policy_takes_a_huge_retention_for_none() -> None:
    with Cluster(1, settings={"ottla.disk.budget.bytes": 64 << 20}) as cluster:
        node = cluster.nodes[1]
        tool("topics", "--create", "--topic", "history", "--config", f"retention.ms={2**63 - 1}", node=node)
        create(node, "clicks", "1")
        write(node, "history", range(20))
        write(node, "clicks", range(300))

        eventually("old records go", lambda: start(node, "clicks") > 0)
        assert start(node, "history") == 0


@Schedule(seconds=10)
def test_disk_policy_deletes_nothing_for_a_budget_in_the_wrong_unit() -> None:
    with Cluster(1) as cluster:
        node = cluster.nodes[1]
        create(node, "orders", "1")
        write(node, "orders", range(20))
        assert node.stop() == 0
        node.settings["ottla.disk.budget.bytes"] = 500
        cluster.restart(node)

        # Nothing shows that the broker has decided to delete nothing.
        time.sleep(4)
        assert start(node, "orders") == 0
        assert "Its unit is bytes" in node.log

        tool("configs", "--alter", "--broker", 1, "--add-config", "ottla.disk.budget.bytes=-1", node=node)
        write(node, "orders", range(20, 30))
        read_all_and_commit(node, "orders", 30)


@Schedule(seconds=30)
def test_disk_policy_first_deletes_what_share_groups_have_read() -> None:
    """One group has its coordinator on the full broker, and one on the other."""
    settings = {"offsets.topic.num.partitions": "2", "share.coordinator.state.topic.num.partitions": "1"}
    with small_disk(DELETE | settings, outside=1) as cluster:
        node = cluster.nodes[1]
        for name in ("a", "b"):
            create(node, name, "1")
            write(node, name, range(10))
            tool("share-groups", "--reset-offsets", "--group", name, "--topic", name, "--to-earliest", "--execute", node=node)

        create(node, "busy", "1")
        write(node, "busy", range(400))
        assert start(node, "busy") > 0
        assert (start(node, "a"), start(node, "b")) == (0, 0)


@Schedule(seconds=15)
def test_disk_policy_knows_the_groups_of_other_brokers_without_the_right_to_describe_them() -> None:
    """Kafka's brokers need only ClusterAction, so they often have no other right."""
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    settings = {"authorizer.class.name": authorizer, "allow.everyone.if.no.acl.found": "true"}
    with small_disk(DELETE | settings, outside=1) as cluster:
        node = cluster.nodes[1]
        for topic, replica in (("__consumer_offsets", "2"), ("consumed", "1"), ("shared", "1"), ("busy", "1")):
            create(node, topic, replica)
        for kind, topic in (("consumer-groups", "consumed"), ("share-groups", "shared")):
            write(node, topic, range(10))
            tool(kind, "--reset-offsets", "--group", topic, "--topic", topic, "--to-earliest", "--execute", node=node)
        tool("acls", "--add", "--allow-principal", "User:ANONYMOUS", "--operation", "All", "--cluster", node=node)
        tool("acls", "--add", "--deny-principal", "User:ANONYMOUS", "--operation", "Describe", "--group", "*", node=node)
        # The tool cannot print its result any more.
        tool("acls", "--add", "--deny-principal", "User:ANONYMOUS", "--operation", "Describe", "--cluster", node=node, check=False)
        assert "consumed" not in tool("consumer-groups", "--list", node=cluster.nodes[2])

        write(node, "busy", range(400))
        assert start(node, "busy") > 0
        assert (start(node, "consumed"), start(node, "shared")) == (0, 0)


@Schedule(seconds=30)
def test_disk_policy_remembers_a_group_whose_coordinator_is_offline() -> None:
    with small_disk(DELETE, outside=1) as cluster:
        node, coordinator = cluster.nodes.values()
        for topic, replica in (("__consumer_offsets", "2"), ("unread", "1"), ("busy", "1")):
            create(node, topic, replica)
        write(node, "unread", range(10))
        tool("consumer-groups", "--reset-offsets", "--group", "billing", "--topic", "unread", "--to-earliest", "--execute", node=node)
        write(node, "busy", range(300))

        assert coordinator.stop() == 0
        # So long an answer counts anyway.
        time.sleep(10)
        write(node, "busy", range(300))
        assert start(node, "busy") > 300 and start(node, "unread") == 0


def test_disk_policy_takes_records_soon_after_a_retention_is_lowered() -> None:
    with small_disk({"log.initial.task.delay.ms": "0"}) as cluster:
        node = cluster.nodes[1]
        create(node, "orders", "1")
        taken = write_until_refused(node, "orders", 0)

        tool("configs", "--alter", "--topic", "orders", "--add-config", "retention.ms=1", node=node)
        eventually("the records are deleted", lambda: start(node, "orders") == taken, 30)
        write(node, "orders", range(taken, taken + 60))


@Schedule(seconds=10)
def test_disk_policy_keeps_a_full_follower_out_of_the_isr_until_it_has_room() -> None:
    """Below `min.insync.replicas` the high watermark stands still, so the follower has all committed records."""
    with small_disk({}, outside=1) as cluster:
        follower, leader = cluster.nodes[1], cluster.nodes[2]
        create(leader, "old", "1")
        create(leader, "orders", "2:1")
        tool("configs", "--alter", "--topic", "orders", "--add-config", "min.insync.replicas=2", node=leader)
        write(leader, "old", range(150))
        with kafka.KafkaProducer(bootstrap_servers=leader.bootstrap, acks=1, enable_idempotence=False) as producer:
            for number in range(100):
                producer.send("orders", value(number), partition=0).get(LIMIT_S)
        until_in_sync(cluster, 1, "orders")

        with kafka.KafkaProducer(bootstrap_servers=leader.bootstrap, acks="all", enable_idempotence=False, retries=0) as producer:
            for _ in range(500):
                with contextlib.suppress(kafka.errors.NotEnoughReplicasError):
                    producer.send("orders", b"refused", partition=0).get(LIMIT_S)
                    raise AssertionError("the follower has no room for this record")
        assert follower.log.count("this broker cannot store records") < 10

        tool("topics", "--delete", "--topic", "old", node=leader)
        until_in_sync(cluster, 2, "orders")
        read_all_and_commit(leader, "orders", 100)


@Schedule(seconds=10)
def test_disk_policy_keeps_a_full_leader_that_min_insync_replicas_needs() -> None:
    with small_disk({}, outside=1) as cluster:
        node = cluster.nodes[1]
        for topic in ("orders", "clicks"):
            create(node, topic, "1:2")
        tool("configs", "--alter", "--topic", "orders", "--add-config", "min.insync.replicas=2", node=node)
        taken = write_until_refused(node, "orders", 0)

        # The broker has had the same time to give up the first topic.
        write(node, "clicks", range(20))
        assert "Leader: 2" in tool("topics", "--describe", "--topic", "clicks", node=node)
        assert "Leader: 1" in tool("topics", "--describe", "--topic", "orders", node=node)
        read_all_and_commit(node, "orders", taken)


@Schedule(seconds=10)
def test_disk_policy_sends_little_to_a_full_follower_and_never_waits_for_it() -> None:
    with small_disk({"replica.lag.time.max.ms": "600000"}, outside=1, node_id=2) as cluster:
        leader, follower = cluster.nodes.values()
        create(leader, "orders", ",".join(["1:2"] * 100))
        with kafka.KafkaProducer(bootstrap_servers=leader.bootstrap, acks=1, enable_idempotence=False) as producer:
            for number in range(400):
                producer.send("orders", value(number), partition=number % 100).get(LIMIT_S)
        until("the follower is full", lambda: "this broker cannot store records" in follower.log)

        def sent_bytes() -> float:
            return sum(map(float, re.findall(r"(?m)^\w+_replicationbytesout_total\S* (\S+)$", page(leader, "/metrics"))))

        def is_quiet() -> bool:
            before_bytes = sent_bytes()
            assert before_bytes > 0
            time.sleep(3)
            return sent_bytes() - before_bytes < 20 * RECORD_BYTES

        eventually("the follower no longer fetches a batch of each partition every second", is_quiet, 30)

        # With nothing left to copy, the follower returns to the ISR.
        offsets = cluster.folder / "offsets.json"
        offsets.write_text(json.dumps({"version": 1, "partitions": [{"topic": "orders", "partition": 0, "offset": -1}]}))
        tool("delete-records", "--offset-json-file", offsets, node=leader)
        until("it is in sync", lambda: in_sync(leader, "orders")[0] == 2)
        until("it is full", lambda: follower.log.rfind("low on space") > follower.log.rfind("space again"))
        write(leader, "orders", range(20))
