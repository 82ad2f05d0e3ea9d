"""The way back carries the metadata, or refuses what Kafka would lose. OTTLA_TEST_LONG takes more versions of Kafka.

Where no Kafka runs, a second adoption shows what Kafka's files have.
"""

import json
import os
import pathlib
import shutil
import socket
import struct
import subprocess
import sys
import tempfile

import content
import harness
import jars
import pytest
from confluent_kafka import Consumer, TopicPartition, admin
from harness import CLUSTER_ID, HOME, LIMIT_S, Kind, Node, Site, ottla, until
from jars import brokers
from test_volumes import tool

sys.path.append(str(harness.HERE.parent / "cluster"))
import releases

IS_LONG = bool(os.environ.get("OTTLA_TEST_LONG"))
RETENTION = "retention.ms=4000000000000"


def change_everything(site: Site) -> None:
    tool(site, "topics", "--delete", "--topic", "compacted")
    tool(site, "topics", "--alter", "--topic", "empty", "--partitions", "2")
    tool(site, "configs", "--alter", "--topic", "plain", "--add-config", RETENTION)
    tool(site, "configs", "--alter", "--user", "carol", "--add-config", "SCRAM-SHA-256=[password=carol-secret]")
    tool(site, "configs", "--alter", "--user", "CN=dan d", "--client", "app", "--add-config", "consumer_byte_rate=654321")
    tool(site, "acls", "--add", "--allow-principal", "User:carol", "--operation", "Read", "--topic", "young", "--group", "nobody")
    tool(site, "acls", "--remove", "--force", "--allow-principal", "User:alice", "--operation", "Read", "--topic", "plain")
    content.create(site, {"compacted": (1, {}), "young": (1, {})})

    for topic, partition in [("again", 0), ("compacted", 0), ("young", 0), ("empty", 1)]:
        content.write(site.bootstrap, topic, ["by Ottla"], partition)
    content.transact(site.bootstrap, "by Ottla")
    content.position(site.bootstrap, commit=77)


def check_everything(site: Site, expected: dict) -> None:
    until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
    assert content.observe(site.bootstrap) == expected
    assert content.values(site.bootstrap, "compacted") == ["by Ottla"]
    if site.kind.since(2, 8):
        assert RETENTION in tool(site, "topics", "--describe", "--topic", "plain")
        assert "cleanup.policy=compact" not in tool(site, "topics", "--describe", "--topic", "compacted")
        quotas = tool(site, "configs", "--describe", "--entity-type", "users", "--entity-type", "clients")
        assert "'CN=dan d'" in quotas and "654321" in quotas and "123456" in quotas

    users = site.node.users_bootstrap
    assert len(content.read(users, {"young": 1}, content.login("carol", "carol-secret"))["young-0"]) == 1
    assert sorted(admin.AdminClient(content.client(users, content.login("alice", content.PASSWORD))).list_topics(timeout=LIMIT_S).topics) == ["again", "empty"]
    if site.expected["token"]:
        token_id, hmac = site.expected["token"]
        file = content.login_file(site, token_id, hmac, 'tokenauth="true"')
        assert "again" in ottla("topics", "--bootstrap-server", users, "--command-config", file, "--list")
    content.transact(site.bootstrap, "by Kafka")


def committed(site: Site, topic: str, commit: int | None = None) -> int:
    content.position(site.bootstrap)
    with Consumer(content.client(site.bootstrap, {"group.id": "readers"})) as consumer:
        if commit is not None:
            consumer.commit(offsets=[TopicPartition(topic, 0, commit)], asynchronous=False)
        return consumer.committed([TopicPartition(topic, 0)], LIMIT_S)[0].offset


def leader_of(site: Site, topic: str) -> Node:
    described = tool(site, "topics", "--describe", "--topic", topic)
    return site.nodes[int(described.split("Leader:")[1].split()[0]) - 1]


def roles(site: Site) -> list[str]:
    return [line.split()[-1] for line in tool(site, "metadata-quorum", "describe", "--replication").splitlines()[1:]]


def check_epochs(folder: pathlib.Path) -> None:
    """Kafka's followers truncate by the checkpoint, so it must have the epoch of the new batches."""
    epoch = int.from_bytes(max(folder.glob("*.log")).read_bytes()[12:16], "big")
    assert f"\n{epoch} " in (folder / "leader-epoch-checkpoint").read_text()


def replace_disk(site: Site, processes: list, node: Node, cluster_id: str) -> None:
    if site.kind.zookeeper:
        # For a moment after the swap, the first broker is the only voter. The quorum would not outlive its disk.
        until("all brokers vote", lambda: sorted(roles(site)) == ["Follower", "Follower", "Leader"], 0.2)
    processes[node.number - 1].stop()
    shutil.rmtree(node.folders[0])
    settings = node.settings() | node.changes
    if "process.roles" in settings:
        options = [] if settings["controller.quorum.voters"] else ["--no-initial-controllers"]
        ottla("storage", "format", "-t", cluster_id, "-c", node.properties(), *options)
    processes[node.number - 1] = process = node.spawn_ottla()
    process.wait_for("it serves", lambda: brokers.serves(node.port))
    until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)


@pytest.mark.parametrize("name", ["2.8", "4.3-three", *(["1.1", "3.9", "4.3", "2.8-three"] if IS_LONG else [])])
def test_kafka_gets_every_change(name: str, tmp_path: pathlib.Path) -> None:
    """In a cluster, the node that Kafka had in sync gets a new disk, and another one misses the last records."""
    with Site.stored(name, tmp_path) as site:
        if site.kind.zookeeper:
            site.start_zookeeper()
        for node in site.nodes:
            node.changes = {}

        with site.ottla() as processes:
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
            change_everything(site)
            old = site.node
            if site.kind.nodes > 1:
                new = leader_of(site, "again")
                old = site.nodes[new.number % 3]
                replace_disk(site, processes, new, site.expected["cluster_id"])
                until("its vote", lambda: sorted(roles(site)) == ["Follower", "Follower", "Leader"], 0.5)
                assert "The way back is free" in new.adopt("--back", "--check")

            if name == "1.1":
                acl = ["--deny-principal", "User:carol", "--operation", "Read", "--topic", "you", "--resource-pattern-type", "prefixed"]
                tool(site, "acls", "--add", *acl)
                assert "ignores prefixed ACLs" in old.adopt("--back", "--check", code=1)
                tool(site, "acls", "--remove", "--force", *acl)

            files = site.files()
            said = old.adopt("--back", "--check")
            assert all(what in said for what in ["new topic young", "partitions of empty", "retention.ms of topic plain", "user carol"]), said
            assert "min.insync.replicas" not in said, "nobody has changed it"
            if site.kind.nodes > 1:
                processes[old.number - 1].stop()
                content.write(site.bootstrap, "again", ["late"])
                assert f"do not run: {old.number}." in new.adopt("--back", "--check", code=1)
            else:
                assert site.files() == files
            expected = content.observe(site.bootstrap)

        # The node that knows least comes last.
        for node in sorted(site.nodes, key=lambda node: node is old):
            assert "Stop all clients before you start Kafka" in node.adopt("--back")
        for folder in [*tmp_path.glob("data*/again-0"), *tmp_path.glob("data*/young-0")]:
            check_epochs(folder)
        with site.kafka() as processes:
            check_everything(site, expected)
            for process in processes:
                process.kill()


def test_without_zookeeper_losses_are_refused(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8", tmp_path) as site:
        node = site.node
        with site.ottla():
            assert "The way back is free" in node.adopt("--back", "--check")
            assert "may still have 1000" in node.adopt("--back", "--check", "--override", "log.retention.ms=1000", code=1)
            content.create(site, {"_schemas": (1, {"cleanup.policy": "delete"})})
            assert "--entity-name '_schemas' --add-config 'retention.ms=-1'" in node.adopt("--back", "--check", code=1)
            tool(site, "topics", "--delete", "--topic", "_schemas")
            denial = ("--deny-principal", "User:carol", "--operation", "Read", "--group", "team/a", "--topic", "plain", "--deny-host", "10.0.0.0/8")
            tool(site, "acls", "--add", *denial)
            said = node.adopt("--back", "--check", code=1)
            assert "ZooKeeper cannot store the names in these ACLs" in said and "ignores ranges of addresses" in said
            tool(site, "acls", "--remove", "--force", *denial)
            change_everything(site)
            assert committed(site, "young", commit=1) == 1
            checked = node.adopt("--back", "--check", code=1)

        files = site.files()
        for said in [checked, node.adopt("--back", code=2)]:
            assert "--override zookeeper.connect=" in said
            assert "--topic young --partitions 1" in said and f"--add-config '{RETENTION}'" in said and "--remove --allow-principal 'User:alice'" in said
        assert site.files() == files

        assert "young-0" in node.adopt("--back", "--force")
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["second life", "by Ottla"]
            content.create(site, {"young": (1, {})})
            assert committed(site, "young") < 0, "the group would skip a record"

        # What has stayed behind can be read.
        node.changes["log.dirs"] = ",".join(map(str, sorted(tmp_path.glob("data1?/__cluster_metadata-100?"))))
        with site.ottla():
            assert content.values(site.bootstrap, "young") == ["by Ottla"]


@pytest.mark.parametrize("is_behind", [False, True])
def test_without_zookeeper_kafkas_leader_must_be_complete(is_behind: bool, tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        for node in site.nodes:
            node.changes |= node.quorum()
        with site.ottla() as processes:
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
            first = leader_of(site, "again")
            processes[first.number - 1].stop()
            if is_behind:
                content.write(site.bootstrap, "again", ["late"])

        for node in site.nodes:
            if node is not first:
                said = node.adopt("--back", code=2 if is_behind else 0)
                assert (f"again-0 on broker {first.number}" in said) == is_behind


def test_without_zookeeper_inherited_retention_counts(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        for node in site.nodes:
            node.changes |= node.quorum()
        # The stored records are old.
        site.node.changes |= {"log.retention.ms": None, "log.initial.task.delay.ms": "3600000"}
        with site.ottla():
            described = ["configs", "--bootstrap-server", site.node.bootstrap, "--describe", "--all", "--broker", "1"]
            until("the retention is inherited", lambda: " log.retention.ms=-1 " in ottla(*described))
            assert "log.retention.ms=-1. Kafka's properties may still have 604800000" in site.node.adopt("--back", "--check", code=1)


def test_without_zookeeper_a_new_disk_is_filled(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        for node in site.nodes:
            node.changes |= node.quorum()
        with site.ottla() as processes:
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
            replace_disk(site, processes, leader_of(site, "again"), site.expected["cluster_id"])
            content.write(site.bootstrap, "again", ["by Ottla"])
            expected = content.observe(site.bootstrap)

        for node in site.nodes:
            ottla("adopt", "--back", str(node.folders[0]))
        with site.ottla():
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
            assert content.observe(site.bootstrap) == expected


def test_reassigned_replicas_stay_where_they_are(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        with site.ottla():
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
            plan = tmp_path / "plan.json"
            plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "again", "partition": 0, "replicas": [1, 2]}]}))
            tool(site, "reassign-partitions", "--execute", "--reassignment-json-file", str(plan))
            until("node 3 has dropped it", lambda: "again-0" not in tool(site, "log-dirs", "--describe", "--broker-list", "3"))
            content.write(site.bootstrap, "again", ["by Ottla"])

        # By the metadata from the swap, only node 3 may lead, and it loses the partition now.
        assert all((node.folders[0] / "in_use_by_ottla").exists() for node in site.nodes[:2])
        for node in site.nodes:
            node.adopt("--back")
        assert (site.nodes[2].folders[0] / HOME / "replaced/again-0").is_dir()
        with site.ottla():
            assert "Replicas: 1,2\t" in tool(site, "topics", "--describe", "--topic", "again")
            assert content.values(site.bootstrap, "again") == ["second life", "by Ottla"]


def test_retention_that_was_raised_at_the_swap_goes_back(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla():
            content.create(site, {"_schemas": (1, {"cleanup.policy": "delete", "retention.ms": "1000"})})
        assert "log.retention.ms=-1" in ottla("adopt", "--back", str(site.node.folders[0]))

        site.node.changes = {"log.retention.ms": "1000"}
        with (site.kafka if IS_LONG else site.ottla)():
            assert " retention.ms=-1 " in tool(site, "configs", "--describe", "--all", "--topic", "again")
            assert " retention.ms=-1 " in tool(site, "configs", "--describe", "--topic", "_schemas")


def test_each_node_knows_the_retention_of_the_others(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        site.nodes[2].changes = {"log.cleaner.delete.retention.ms": "987654321", "log.cleanup.policy": "compact"}
        with site.ottla():
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
            wanted = ["log.cleaner.delete.retention.ms=987654321", "log.cleanup.policy=compact for broker 3"]
            check = [harness.OTTLA, "adopt", "--back", "--check", str(site.node.folders[0])]
            until("their values", lambda: all(value in subprocess.run(check, capture_output=True, text=True, check=False).stdout for value in wanted))
            assert "broker 1 deletes nothing by default" in ottla(*check[1:], code=1)


def test_a_dead_leaders_uncommitted_metadata_are_refused(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        with site.ottla() as processes:
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.2)
            leader = site.nodes[int(tool(site, "metadata-quorum", "describe", "--status").split("LeaderId:")[1].split()[0]) - 1]
            for node, process in zip(site.nodes, processes, strict=True):
                if node is not leader:
                    process.kill()

            # CreateTopics 2, because a client may send it to a dead node.
            name = b"never-committed"
            request = struct.pack(">hhihih", 19, 2, 0, 0, 1, len(name)) + name + struct.pack(">ihiii?", 1, 1, 0, 0, 1000, False)
            with socket.create_connection(("127.0.0.1", leader.port), LIMIT_S) as connection:
                connection.sendall(struct.pack(">i", len(request)) + request)
                until("the entry", lambda: any(name in path.read_bytes() for path in (leader.folders[0] / HOME).glob("quorum/*.log")))
            processes[leader.number - 1].kill()
        assert "may not be committed" in leader.adopt("--back", code=2)

        with site.ottla():
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.2)
        leader.adopt("--back")


def test_kafka_gets_the_retention_that_was_inherited_from_a_removed_broker(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        for node in site.nodes:
            # The stored records are old.
            node.changes = {"log.retention.ms": None, "log.initial.task.delay.ms": "3600000"}
        removed = harness.Node(site, 4)
        removed.changes = {"process.roles": "broker", "listeners": removed.listeners()}
        ottla("storage", "format", "-t", site.expected["cluster_id"], "-c", removed.properties())

        with site.ottla():
            process = removed.spawn_ottla()
            process.wait_for("its retention is inherited", lambda: " retention.ms=-1 " in tool(site, "configs", "--describe", "--all", "--topic", "again"))
            process.stop()
            ottla("cluster", "unregister", "--id", "4", "--bootstrap-server", site.bootstrap)
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
        assert "log.retention.ms=-1" in site.node.adopt("--back")


def test_the_short_retention_of_an_unregistered_broker_is_in_the_way(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        added = harness.Node(site, 4)
        added.changes = {"process.roles": "broker", "listeners": added.listeners()}
        ottla("storage", "format", "-t", site.expected["cluster_id"], "-c", added.properties())
        objection = "broker 4 has log.retention.ms=1000 from before its id was unregistered"

        def objects() -> bool:
            check = [harness.OTTLA, "adopt", "--back", "--check", str(site.node.folders[0])]
            said = subprocess.run(check, capture_output=True, text=True, timeout=LIMIT_S, check=False).stdout
            assert "The way back is" in said, said
            return objection in said

        def start() -> harness.Process:
            process = added.spawn_ottla()
            process.wait_for("it serves", lambda: brokers.serves(added.port))
            return process

        def set_retention() -> None:
            tool(site, "configs", "--alter", "--broker", "4", "--add-config", "log.retention.ms=1000")

        with site.ottla():
            process = start()
            set_retention()
            assert not objects()

            process.stop()
            ottla("cluster", "unregister", "--id", "4", "--bootstrap-server", site.bootstrap)
            process = start()
            until("the objection", objects)
            process.stop()
        assert objection in site.node.adopt("--back", code=2)

        with site.ottla():
            process = start()
            set_retention()
            until("the value counts as chosen", lambda: not objects())
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
            process.stop()
        site.node.adopt("--back")


def test_the_check_of_a_stopped_node_is_a_rehearsal(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla():
            content.write(site.bootstrap, "again", ["by Ottla"])
        home, files = site.node.folders[0] / HOME, site.files()
        assert "The way back is free" in site.node.adopt("--back", "--check")
        assert site.files() == files and not list(home.glob("back*/plan"))

        # Only the writing of segments needs this file.
        (home / "adopted-logs").unlink()
        assert "adopted-logs" in site.node.adopt("--back", "--check", code=1)


def test_a_new_disk_goes_back_after_an_adoption_by_0_2(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        with monkeypatch.context() as patch:
            patch.setattr(harness, "OTTLA", releases.released(releases.VERSION_0_2))
            with site.ottla():
                until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)

        new = site.nodes[2]
        with site.ottla() as processes:
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
            replace_disk(site, processes, new, site.expected["cluster_id"])
            until("it knows of Kafka", (new.folders[0] / "adoption/view.json").exists)
        assert (new.folders[0] / "bootstrap.checkpoint").read_text().startswith("in_use_by_ottla")
        if IS_LONG:
            kafka = new.spawn_kafka()
            assert kafka.process.wait(LIMIT_S) != 0 and "bootstrap.checkpoint" in kafka.log()

        new.adopt("--back")
        assert not (new.folders[0] / "bootstrap.checkpoint").exists()
        assert b"second life" in b"".join(path.read_bytes() for path in new.folders[0].glob("again-0/*.log"))


def test_unreadable_metadata_are_refused(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla():
            content.create(site, {"young": (1, {})})
            content.write(site.bootstrap, "young", ["by Ottla"])
        (site.node.folders[0] / HOME / "quorum/CURRENT").write_text("damage\n")
        assert "cannot read Ottla's metadata" in site.node.adopt("--back", code=2)

        site.node.adopt("--back", "--force")
        with site.ottla():
            assert content.values(site.bootstrap, "young") == ["by Ottla"]


def test_a_folder_on_another_disk_and_one_without_its_id(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site, tempfile.TemporaryDirectory(dir="/dev/shm") as disk:
        data = site.node.folders[0]
        for name in ["again-0", "empty-0", "__cluster_metadata-0"]:
            (data / name).symlink_to(shutil.move(data / name, disk))
        identity = data / "plain-0/partition.metadata"
        words = identity.read_text().split()
        identity.unlink()

        with site.ottla():
            for topic in ["again", "empty"]:
                content.write(site.bootstrap, topic, ["by Ottla"])
            expected = content.observe(site.bootstrap)
        site.node.adopt("--back")
        assert identity.read_text().split() == words and (data / "again-0").is_symlink()

        with (site.kafka if IS_LONG else site.ottla)():
            until("all partitions", lambda: content.is_in_sync(site), 0.5)
            assert content.observe(site.bootstrap) == expected
        with site.ottla():
            site.node.adopt("--finish")
        # The files behind a link stay, but Ottla needs them no longer.
        assert list(pathlib.Path(disk).glob("again-0/*.log"))
        for folder in pathlib.Path(disk).iterdir():
            shutil.rmtree(folder)
        with site.ottla():
            assert content.observe(site.bootstrap) == expected


@pytest.mark.skipif(os.geteuid() != 0, reason="it needs root")
@pytest.mark.parametrize("step", ["--back", "--finish"])
def test_root_leaves_files_of_kafkas_user(step: str, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla():
            content.create(site, {"young": (1, {})})
        data = site.node.folders[0]
        subprocess.run(["chown", "-R", "1234:1234", data], check=True)
        site.node.adopt(step)
        assert [path for path in data.rglob("*") if path.stat().st_uid != 1234] == []


if IS_LONG:

    def test_a_dynamic_quorum_gets_its_voter_back(tmp_path: pathlib.Path) -> None:
        with Site(tmp_path, Kind(jars.NEWEST, nodes=3)) as site:
            addresses = {node.number: f"127.0.0.1:{node.controller_port}" for node in site.nodes}
            voters = ",".join(f"{number}@{address}:{str(number) * 21}A" for number, address in addresses.items())
            for node in site.nodes:
                node.changes = {"controller.quorum.voters": None, "controller.quorum.bootstrap.servers": ",".join(addresses.values())}
                site.tool("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", node.properties(), "--initial-controllers", voters)
            with site.kafka() as processes:
                content.create(site, {"again": (1, {})})
                content.write(site.bootstrap, "again", ["by Kafka"])
                for process in processes:
                    process.kill()

            with site.ottla() as processes:
                until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
                replace_disk(site, processes, site.nodes[2], CLUSTER_ID)
                content.write(site.bootstrap, "again", ["by Ottla"])
            for node in site.nodes:
                node.adopt("--back")

            with site.kafka() as processes:
                until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)
                assert content.values(site.bootstrap, "again") == ["by Kafka", "by Ottla"]
                assert "Observer" not in roles(site)
                for process in processes:
                    process.kill()
