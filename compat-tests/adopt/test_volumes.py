"""Ottla on the volumes that real Kafkas have left. Java runs only where no stored volume fits."""

import fcntl
import json
import pathlib
import shutil

import content
import jars
import pytest
from confluent_kafka import KafkaException
from harness import CENTURY_MS, CLUSTER_ID, HOME, Kind, Node, Process, Site, ottla, until
from jars import brokers


def tool(site: Site, name: str, *arguments: str) -> str:
    return ottla(name, "--bootstrap-server", site.bootstrap, *arguments)


def check_metadata(site: Site) -> None:
    topics = tool(site, "topics", "--describe")
    assert f"retention.ms={CENTURY_MS}" in topics and "segment.bytes=1048576" in topics
    assert "max.message.bytes=5000" not in topics, "that was the deleted topic's"
    for stored in site.folder.glob("data*/plain-0/partition.metadata"):
        assert stored.read_text().split()[-1] in topics
    assert site.expected["cluster_id"] in ottla("cluster", "cluster-id", "--bootstrap-server", site.bootstrap)
    quotas = tool(site, "configs", "--describe", "--entity-type", "users", "--entity-type", "clients")
    assert "'CN=bob b'" in quotas and "default" in quotas and "producer_byte_rate=123456" in quotas
    if not site.kind.has_users:
        return
    users, alice = site.node.users_bootstrap, content.login("alice", content.PASSWORD)
    assert all(content.read(users, {"plain": 1, "again": 1}, alice).values())
    with pytest.raises(KafkaException, match="AUTHORIZATION"):
        content.read(users, {"empty": 1}, alice)
    logins = [("alice", content.PASSWORD, "")]
    if site.expected["token"]:
        token, password = site.expected["token"]
        logins.append((token, password, 'tokenauth="true"'))
    for login in logins:
        file = content.login_file(site, *login)
        assert ottla("topics", "--bootstrap-server", users, "--command-config", file, "--list").split() == ["again", "empty", "plain"]


def refusal(site: Site) -> str:
    before = site.files(with_ottlas=True)
    said = site.node.refusal()
    assert site.files(with_ottlas=True) == before
    return said


@pytest.mark.parametrize("name", ["4.3", "3.9", "2.8", "1.1"])
def test_everything_is_there_and_kafkas_files_stay(name: str, tmp_path: pathlib.Path) -> None:
    with Site.stored(name, tmp_path) as site:
        kafkas, everything = site.files(), site.files(with_ottlas=True)
        assert "SCRAM users: 1, ACLs: 5" in site.node.adopt("--check")
        assert site.files(with_ottlas=True) == everything
        with site.ottla() as [broker]:
            assert "SCRAM users: 1, ACLs: 5" in broker.log() and "ottla adopt --back" in broker.log()
            assert content.observe(site.bootstrap) == site.expected["content"]
            check_metadata(site)
            described = json.loads(tool(site, "log-dirs", "--describe").splitlines()[-1])
            assert {one["logDir"] for one in described["brokers"][0]["logDirs"]} == set(map(str, site.node.folders))
            content.write(site.bootstrap, "again", ["new"])
            broker.kill()
        shutil.rmtree(tmp_path / "zookeeper", ignore_errors=True)
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["second life", "new"]
        assert site.files() == kafkas
        if site.kind.zookeeper:
            homes = {path.name for path in tmp_path.glob("data*/__cluster_metadata-*")}
            assert len(homes) == site.kind.folders, "Kafka 2 stops if two have the same name"


@pytest.mark.parametrize("name", ["4.3", "1.1"])
def test_a_closed_broker_never_comes_up_open(name: str, tmp_path: pathlib.Path) -> None:
    with Site.stored(name, tmp_path) as site:
        node, usual = site.node, dict(site.node.changes)
        node.changes = usual | {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,USERS:PLAINTEXT,CONTROLLER:PLAINTEXT"}
        assert "login" in refusal(site)
        node.changes = usual | {"authorizer.class.name": None}
        assert "Kafka has ACLs" in refusal(site) and "Kafka has ACLs" in node.adopt("--check", code=1)
        node.changes["ottla.adopt.allow.open"] = "true"
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["second life"]
        del node.changes["ottla.adopt.allow.open"]
        assert "Kafka has ACLs" in refusal(site)


def test_refusals_name_their_cause_and_change_nothing(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        node = site.node
        node.changes = {"log.dirs": str(node.folders[0])}
        assert "in none of these folders" in refusal(site)
        node.changes = {"log.dirs": str(node.folders[1])}
        assert "metadata.log.dir" in refusal(site)
        node.changes = {"node.id": "2", "controller.quorum.voters": f"2@127.0.0.1:{node.controller_port}"}
        assert "Set node.id=1" in refusal(site)
        node.changes = {}
        assert "has not adopted" in node.adopt("--finish", code=2)
        with open(next(node.folders[0].glob("__cluster_metadata-0/*.log")), "r+b") as log:
            log.seek(2000)
            log.write(b"damage" * 10)
        assert "is damaged" in refusal(site)
        with open(log.name, "r+b") as log:
            log.truncate(12 + int.from_bytes(log.read(12)[8:], "big"))
        assert "but it had reached" in refusal(site)


def test_only_one_broker_has_the_folders(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        node, lock = site.node, site.node.folders[1] / ".lock"
        with site.ottla(), open(lock, "r+") as file:
            with pytest.raises(BlockingIOError):
                fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            assert "another process of Ottla" in node.adopt("--back", code=2)
        with open(lock, "r+") as file:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            assert "Kafka is running" in node.refusal() and "Kafka is running" in node.adopt("--finish", code=2)
        assert "adopted together" in ottla("adopt", "--back", str(node.folders[0]), code=2)
        assert "already formatted" in ottla("storage", "format", "--ignore-formatted", "-t", site.expected["cluster_id"], "-c", node.properties())


def test_a_volume_that_is_not_mounted_comes_back(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        second = site.node.folders[1]
        with site.ottla():
            pass
        second.rename(tmp_path / "away")
        second.mkdir()
        with site.ottla() as [broker]:
            assert "Is its volume mounted?" in broker.log()
        second.rmdir()
        (tmp_path / "away").rename(second)
        with site.ottla():
            assert content.observe(site.bootstrap) == site.expected["content"]
        shutil.rmtree(second / HOME)
        assert "--keep kafka" in refusal(site)
        site.node.adopt("--keep", "kafka")
        with site.ottla():
            assert content.observe(site.bootstrap) == site.expected["content"]


def test_the_way_back_notices_what_has_changed(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        node = site.node
        node.changes["log.dirs"] = f"{node.folders[0]},{tmp_path / 'added'}"
        with site.ottla():
            tool(site, "features", "upgrade", "--release-version", "4.4")
        assert str(tmp_path / "added") in ottla("adopt", "--back", str(node.folders[0]), code=2)
        assert "group.version" in node.adopt("--back", code=2)
        node.adopt("--back", "--force")


def test_a_finished_folder_is_never_taken_for_a_new_one(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        with site.ottla():
            pass
        shutil.rmtree(site.node.folders.pop())
        assert "--force" in site.node.adopt("--finish", code=2)
        site.node.adopt("--finish", "--force")
        shutil.rmtree(site.node.folders[0] / HOME)
        assert "Ottla's files are missing" in refusal(site)


def test_without_zookeeper_nothing_is_deleted(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8", tmp_path) as site:
        node = site.node
        node.changes = {"zookeeper.connection.timeout.ms": "1", "log.retention.ms": "1"}
        assert "does not answer" in refusal(site)
        node.changes["zookeeper.connect"] = None
        assert "users and ACLs of this broker are in ZooKeeper" in refusal(site)
        node.changes |= {"ottla.adopt.zookeeper.connect": "none", "allow.everyone.if.no.acl.found": "true"}
        assert "would open every topic" in refusal(site)
        del node.changes["allow.everyone.if.no.acl.found"]
        with site.ottla() as [broker]:
            assert "unlimited retention" in broker.log()
            assert "retention.ms=-1" in tool(site, "topics", "--describe", "--topic", "plain")
            compacted = tool(site, "topics", "--describe", "--topic", "compacted")
            assert "cleanup.policy=compact" in compacted and f"min.compaction.lag.ms={2**63 - 1}" in compacted
            assert content.observe(site.bootstrap) == site.expected["content"]


def test_keys_of_old_kafkas_open_nothing(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8", tmp_path) as site:
        node = site.node
        from_files = dict(node.changes)
        node.changes = from_files | {"authorizer.zookeeper.url": "127.0.0.1:1/acls", "allow.everyone.if.no.acl.found": "true"}
        assert "Kafka keeps its ACLs at 127.0.0.1:1/acls" in refusal(site)
        node.changes["allow.everyone.if.no.acl.found"] = "false"
        node.adopt("--check")

        node.changes = from_files | {"listeners": None, "advertised.listeners": None, "host.name": "127.0.0.1", "port": str(node.port)}
        assert f"Set listeners=PLAINTEXT://127.0.0.1:{node.port}" in node.adopt("--check", code=1)

        node.changes = from_files | {"confluent.tier.enable": "true"}
        assert "tiered storage" in refusal(site)


def test_a_first_user_that_kafka_has_deleted_stays_deleted(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"OTTLA_IMAGE": "bitnami", "KAFKA_CLIENT_USERS": "gone", "KAFKA_CLIENT_PASSWORDS": "old"}.items():
        monkeypatch.setenv(name, value)
    with Site.stored("4.3", tmp_path) as site, site.ottla():
        users = tool(site, "configs", "--describe", "--entity-type", "users")
        assert "'alice'" in users and "'gone'" not in users


def test_the_only_user_that_kafka_has_had_stays_deleted(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Site(tmp_path, Kind(jars.NEWEST)) as site:
        first_user = ("--add-scram", "SCRAM-SHA-256=[name=gone,password=old]")
        site.tool("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", site.node.properties(), *first_user)
        with site.kafka():
            tool(site, "configs", "--alter", "--user", "gone", "--delete-config", "SCRAM-SHA-256")

        for name, value in {"OTTLA_IMAGE": "bitnami", "KAFKA_CLIENT_USERS": "gone", "KAFKA_CLIENT_PASSWORDS": "old"}.items():
            monkeypatch.setenv(name, value)
        formatted = site.node.folders[0] / f"__cluster_metadata-0/{0:020}-{0:010}.checkpoint"
        intact = formatted.read_bytes()
        formatted.write_bytes(intact[:-1])
        assert f"cannot read {formatted}, which names the first SCRAM users" in site.node.refusal()

        formatted.write_bytes(intact)
        with site.ottla():
            assert "'gone'" not in tool(site, "configs", "--describe", "--entity-type", "users")


def test_javas_option_for_ipv4_keeps_ipv6_closed(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KAFKA_OPTS", "-Djava.net.preferIPv4Stack=true")
    with Site.stored("4.3", tmp_path) as site:
        node = site.node
        node.changes["listeners"] = node.settings()["listeners"].replace(node.bootstrap, f":{node.port}")
        registry_port = brokers.free_port()
        node.changes["ottla.registry.address"] = f":{registry_port}"
        with site.ottla() as [broker]:
            broker.wait_for("it is ready", lambda: " ready " in broker.log())
            assert f'"PLAINTEXT": 0.0.0.0:{node.port}' in broker.log()
            # A socket for both families is not in this list.
            assert f" 00000000:{registry_port:04X} " in pathlib.Path("/proc/net/tcp").read_text()


@pytest.mark.parametrize(("choice", "last"), [("kafka", "second life"), ("ottla", "by Ottla")])
def test_people_choose_between_two_histories(choice: str, last: str, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla():
            content.write(site.bootstrap, "again", ["by Ottla"])
        # Kafka gets the same batch again, at the next offset.
        segment = next(tmp_path.glob("data1a/again-0/*.log"))
        batch = segment.read_bytes()
        segment.write_bytes(batch + (1).to_bytes(8, "big") + batch[8:])
        for said in [refusal(site), site.node.adopt("--back", code=2), site.node.adopt("--finish", code=2)]:
            assert "two histories" in said and "again-0" in said
        site.node.adopt("--keep", choice)
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["second life", last]
        assert (tmp_path / "data1a/__cluster_metadata-1000").exists() == (choice == "kafka")
        site.node.adopt("--back", code=0 if choice == "kafka" else 2)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_no_way_back_without_the_records_in_the_bucket(end: str, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        (tmp_path / "bucket").mkdir()
        site.node.changes = {"ottla.bucket.url": f"file://{tmp_path}/bucket", "ottla.bucket.interval.ms": "100", "log.local.retention.ms": "100", "log.retention.check.interval.ms": "100"}
        with site.ottla() as (broker,):
            content.create(site, {"young": (1, {})})
            for topic in ["again", "empty", "young"]:
                content.write(site.bootstrap, topic, ["a", "b"])
            until("the eviction", lambda: {"empty:0:2", "young:0:2"} <= set(tool(site, "get-offsets", "--time", "-4").split()))
            # This sync also covers the eviction.
            content.write(site.bootstrap, "again", ["c"])
            getattr(broker, end)()
        site.node.changes = {}
        assert "there: empty-0 (offsets 0 to 1), young-0 (offsets 0 to 1)." in site.node.adopt("--back", code=2)
        assert "young-0" in site.node.adopt("--back", "--force")
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["second life", "a", "b", "c"]


@pytest.mark.parametrize(("name", "fate"), [("4.3-three", "outdated"), ("4.3-three", "lost"), ("2.8-three", "whole")])
def test_three_nodes(name: str, fate: str, tmp_path: pathlib.Path) -> None:
    """Node 1 begins the quorum, whatever it has."""
    with Site.stored(name, tmp_path) as site:
        first = site.node
        if site.kind.zookeeper:
            assert "also has the brokers 2, 3" in refusal(site)
            for node in site.nodes:
                node.changes |= node.quorum()
        elif fate == "outdated":
            first.changes = {"controller.quorum.voters": f"1@127.0.0.1:{first.controller_port}"}
            assert "has 3 voters" in refusal(site)
            first.changes = {}
            log = next(first.folders[0].glob("__cluster_metadata-0/*.log"))
            log.write_bytes(log.read_bytes().split(b"plain")[0])
            (first.folders[0] / ".kafka_cleanshutdown").unlink(missing_ok=True)
            for snapshot in log.parent.glob("*.snapshot"):
                snapshot.unlink()
            assert "ACLs: 0" in first.adopt("--check")
        else:
            shutil.rmtree(first.folders[0])
            ottla("storage", "format", "-t", site.expected["cluster_id"], "-c", first.properties())
        # A node that waits for the others can be killed.
        early = site.nodes[2].spawn_ottla()
        early.wait_for("the adoption", lambda: "adopted Apache Kafka's data" in early.log())
        early.kill()
        with site.ottla() as processes:
            until("all replicas in sync", lambda: content.is_in_sync(site))
            assert content.observe(site.bootstrap) == site.expected["content"]
            check_metadata(site)
            content.write(site.bootstrap, "again", ["new"])
            if fate == "whole":
                processes[2].stop()
                site.nodes[2].adopt("--keep", "kafka")
                assert "goes on with Ottla's history" in site.nodes[2].refusal()
            assert content.values(first.bootstrap, "again") == ["second life", "new"]


def lose_last_epoch(folders: list[pathlib.Path], losing: pathlib.Path) -> None:
    """Makes the last batch of plain-0 the only one of leader epoch 1. One log directory has not synced it."""
    for folder in folders:
        segment = max(path for path in folder.glob("plain-0/*.log") if path.stat().st_size)
        batches = segment.read_bytes()
        last = 0
        while (end := last + 12 + int.from_bytes(batches[last + 8 : last + 12], "big")) < len(batches):
            last = end
        offset = int.from_bytes(batches[last : last + 8], "big")

        epochs = segment.parent / "leader-epoch-checkpoint"
        if folder != losing:
            segment.write_bytes(batches[: last + 12] + (1).to_bytes(4, "big") + batches[last + 16 :])
            epochs.write_text(f"0\n2\n0 0\n1 {offset}\n")
            continue

        segment.write_bytes(batches[:last])
        epochs.write_text("0\n1\n0 0\n")
        for path in folder.glob("plain-0/*.snapshot"):
            path.unlink()
        for path in folder.glob("re*-offset-checkpoint"):
            path.write_text(path.read_text().replace("plain 0 100", f"plain 0 {offset}"))


@pytest.mark.parametrize(("name", "last_in_sync", "unclean"), [("4.3-three", 3, [3]), ("4.3-three", 3, [1, 2, 3]), ("2.8-three", 2, [1, 2, 3])])
def test_a_kafka_that_has_lost_power_gets_its_newest_records_from_the_others(name: str, last_in_sync: int, unclean: list[int], tmp_path: pathlib.Path) -> None:
    with Site.stored(name, tmp_path) as site:
        folders = [node.folders[0] for node in site.nodes]
        lose_last_epoch(folders, folders[last_in_sync - 1])
        for node in site.nodes:
            node.changes |= node.quorum()
            if node.number in unclean:
                (node.folders[0] / ".kafka_cleanshutdown").unlink()

        with site.ottla():
            until("all replicas in sync", lambda: content.is_in_sync(site))
            assert content.observe(site.bootstrap) == site.expected["content"]


def has_leader(node: Node) -> bool:
    described = ottla("topics", "--bootstrap-server", node.bootstrap, "--describe", "--topic", "plain")
    return described.split("Leader:")[1].split()[0].isdigit()


@pytest.mark.parametrize("is_one_lost", [False, True])
def test_a_kafka_that_has_lost_power_waits_for_brokers_that_are_swapped_later(is_one_lost: bool, tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        late, voter, last = site.nodes
        lose_last_epoch([node.folders[0] for node in site.nodes], voter.folders[0])
        for node in site.nodes:
            node.changes |= node.quorum() | {"controller.quorum.voters": f"{voter.number}@127.0.0.1:{voter.controller_port}"}
            if node is not voter:
                node.changes |= {"process.roles": "broker", "listeners": node.listeners()}
            (node.folders[0] / ".kafka_cleanshutdown").unlink()

        def start_and_see_it_wait() -> Process:
            process = voter.spawn_ottla()
            process.wait_for("it serves", lambda: brokers.serves(voter.port))
            until("a decision", lambda: "partitions wait for brokers" in process.log() or has_leader(voter))
            assert not has_leader(voter)
            return process

        start_and_see_it_wait().stop()
        # It does not count as the only broker at its second start either.
        start_and_see_it_wait()

        late.spawn_ottla()
        if is_one_lost:
            ottla("cluster", "unregister", "--bootstrap-server", voter.bootstrap, "--id", str(last.number), "--force")
        else:
            last.spawn_ottla()
        until("a leader", lambda: has_leader(voter))
        assert content.read(voter.bootstrap, {"plain": 1})["plain-0"] == site.expected["content"]["records"]["plain-0"]
