"""The commands for backups in docs/backups.md, on an open node, a closed node and a cluster. And closed nodes that lose their disks."""

import contextlib
import itertools
import pathlib
import re
import shlex
import shutil
import subprocess
import tempfile
import threading
from collections import Counter
from collections.abc import Iterator

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from founding import makes_topic, topics
from load import flush
from losses import RECORDS, read, write
from nodes import CLUSTER_ID, OTTLA, ROOT, Cluster, Node, eventually, free_ports, tool, until
from outcomes import require_root
from replication import in_sync
from runner import Schedule

PAGE = (ROOT / "docs" / "backups.md").read_text()
# compat-tests/bucket and salvage.py run the last commands.
BACK_UP, RESTORE, RESTORE_SEVERAL, _SALVAGE_BUCKET, SALVAGE_FILES = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)


class PageNode(Node):
    """Has the folders that the page names, below its own."""

    directories: tuple[str, ...] = ("var/lib/ottla",)
    switches: tuple[str, ...] = ()

    def write_properties(self) -> pathlib.Path:
        self.settings["log.dirs"] = ",".join(str(self.folder / directory) for directory in self.directories)
        return super().write_properties()

    def command(self, properties: pathlib.Path) -> list[str]:
        return [*super().command(properties), *self.switches]

    def start(self) -> Node:
        self.logged_before = len(self.log)
        return super().start()

    @property
    def new_log(self) -> str:
        return self.log[self.logged_before :]

    def is_ready(self) -> bool:
        assert self.process.poll() is None, self.log[-3000:]
        return "ready took_ms" in self.new_log

    def run(self) -> None:
        until("it is ready", self.start().is_ready, 60)

    def refusal(self) -> str:
        assert self.start().process.wait(60) != 0
        return self.new_log

    @property
    def data(self) -> pathlib.Path:
        return self.folder / self.directories[0]

    def type(self, commands: str) -> None:
        """Runs commands of the page."""
        commands = re.sub(r"(?<= )/(?=var/|mnt/)", f"{self.folder}/", commands)
        commands = commands.replace("/mnt-", "/" + "-".join(self.folder.parts[1:]) + "-mnt-")
        script = f'set -euo pipefail\nottla() {{ {shlex.quote(OTTLA)} "$@"; }}\n{commands}'
        ran = subprocess.run(["bash", "-c", script], cwd=self.folder, capture_output=True, text=True, timeout=120)
        assert ran.returncode == 0 and "WARNING" not in ran.stderr, ran.stdout + ran.stderr

    def forget(self, ending: str) -> None:
        for folder in [*self.folder.glob(f"var/lib/*-{ending}"), *self.folder.glob(f"mnt/*/*-{ending}")]:
            shutil.rmtree(folder)


class TwoDisks(PageNode):
    directories: tuple[str, ...] = ("mnt/one/ottla", "mnt/two/ottla")


@contextlib.contextmanager
def closed_nodes(count: int) -> Iterator[list[PageNode]]:
    """Nodes for `--secure`, none of which runs. They have no node.id."""
    folder, ports = pathlib.Path(tempfile.mkdtemp(prefix="ottla-closed-")), free_ports(2 * count)
    nodes = []
    for number in range(count):
        listeners = f"SASL_SSL://127.0.0.1:{ports[number]},CONTROLLER://127.0.0.1:{ports[count + number]}"
        nodes.append(PageNode(number, ports[number], {"listeners": listeners, "metrics.address": ""}, folder / str(number)))
        nodes[-1].switches = ("--secure",)
    try:
        yield nodes
    except BaseException:
        for node in nodes:
            print(f"--- node {node.node_id}\n{node.log[-2500:]}")
        raise
    finally:
        for node in nodes:
            node.kill()
        shutil.rmtree(folder)


def modes(folder: pathlib.Path) -> dict[str, int]:
    return {path.name: path.stat().st_mode for path in (folder, *folder.iterdir())}


def test_an_open_node_is_restored_twice_as_the_page_says() -> None:
    with Cluster(voters=1, kind=PageNode) as cluster:
        node = cluster.nodes[1]
        write(node, "letters", "saved")
        node.type(BACK_UP)
        for _ in range(2):
            write(node, "letters", "later")
            node.kill()
            node.type(RESTORE)
            node.forget("before")
            node.run()
            assert (read(node, "letters", "saved"), read(node, "letters", "later")) == (RECORDS, 0)
        missing = subprocess.run([OTTLA, "store", "backup", node.folder / "new", node.folder / "unmounted"], capture_output=True, text=True)
        assert missing.returncode == 1 and "not a log directory" in missing.stderr and not (node.folder / "new").exists(), missing


def test_a_closed_node_is_restored_as_the_page_says_and_never_starts_open() -> None:
    with closed_nodes(1) as (node,):
        node.run()
        login = ("--command-config", shutil.copy(node.data / "secure" / "client.properties", node.folder))
        tool("console-producer", "--topic", "letters", *login, node=node, given="Dearest\n")
        before = modes(node.data / "secure")
        node.type(BACK_UP)
        node.kill()
        node.type(RESTORE)
        assert modes(node.data / "secure") == before
        node.start()
        until("it asks", lambda: "ottla.restore.alone=true" in node.new_log, 60)
        node.kill()
        node.settings["ottla.restore.alone"] = "true"
        node.run()
        assert "Dearest" in tool("console-consumer", "--topic", "letters", "--partition", 0, "--offset", "earliest", "--max-messages", 1, *login, node=node)
        node.kill()
        node.forget("before")
        node.type(RESTORE)
        node.switches, node.settings["listeners"] = (), f"PLAINTEXT://{node.bootstrap}"
        assert "ran with --secure before" in node.refusal()
        (node.data / "secure" / "token").unlink()
        assert "ran with --secure before" in node.refusal()
        shutil.rmtree(node.data / "secure")
        assert "incomplete copy of a backup" in node.refusal()
        # As 0.1.0 made it.
        shutil.rmtree(node.data / "history")
        (node.data / "last.run").write_text("backup\n")
        node.forget("monday")
        node.forget("before")
        node.type(BACK_UP + RESTORE)
        for _ in range(2):
            assert f"If you want an open broker, delete {node.data}/last.run" in node.refusal()
        (node.data / "last.run").unlink()
        node.run()
        assert read(node, "letters", "x") == 0 and "letters" in topics(node)


def test_a_closed_node_without_its_token_makes_new_passwords() -> None:
    with closed_nodes(1) as (node,):
        node.run()
        new = node.data / "secure" / "client.properties"
        tool("topics", "--create", "--topic", "letters", "--command-config", new, node=node)
        old = re.findall("password=.*", new.read_text())
        node.kill()

        (node.data / "secure" / "token").unlink()
        node.run()
        assert re.findall("password=.*", new.read_text()) != old
        assert "letters" in tool("topics", "--list", "--command-config", new, node=node)


@Schedule(seconds=20)
def test_a_backup_from_the_time_alone_waits_for_those_who_joined_later() -> None:
    with closed_nodes(3) as nodes:
        first, *others = nodes
        first.run()
        login = ("--command-config", shutil.copy(first.data / "secure" / "client.properties", first.folder))
        first.type(BACK_UP)
        for node in others:
            node.switches = ("--secure", "--join", str(first.data / "secure" / "token"))
            node.run()
        until("all have a vote", lambda: tool("metadata-quorum", *login, "describe", "--replication", node=first, check=False).count("Follower") == 2)
        tool("topics", "--create", "--topic", "together", "--replication-factor", 3, *login, node=first)

        for node in nodes:
            node.kill()
        first.type(RESTORE)
        first.start()
        until("it has decided", lambda: "ottla.restore.alone=true" in first.new_log or first.is_ready())
        assert not first.is_ready()

        for node in others:
            node.start()
        until("all are ready", lambda: all(node.is_ready() for node in nodes))
        assert "together" in tool("topics", "--list", *login, node=first)


def test_store_commands_of_root_leave_only_files_of_the_brokers_user() -> None:
    require_root("make files of another user")
    user = 65534
    with Cluster(voters=1, kind=PageNode) as cluster:
        node = cluster.nodes[1]
        write(node, "letters", "saved")
        node.kill()
        # As with a container's volume, only root may enter the folders above.
        subprocess.run(["chown", "-R", f"{user}:{user}", node.data], check=True)

        commands = [f"ottla store {words} --config server.properties" for words in ("check", "repair --yes", "strays --remove")]
        node.type("\n".join(["umask 077", BACK_UP, *commands, "ottla store check /var/lib/ottla-monday"]))
        foreign = [path for path in node.data.parent.rglob("*") if (path.stat().st_uid, path.stat().st_gid) != (user, user)]
        assert not foreign, foreign


def test_a_cluster_is_restored_as_the_page_says() -> None:
    with Cluster(kind=PageNode, settings={"default.replication.factor": 3, "min.insync.replicas": 2}) as cluster:
        first, second, third = nodes = list(cluster.nodes.values())
        # Each backup is newer than the one before.
        for node, topic in zip(nodes, "abc", strict=True):
            write(first, topic, "saved")
            node.type(BACK_UP)
        assert makes_topic(first, "later")
        for node in nodes:
            node.kill()
            node.type(RESTORE)
        first.start(), second.start()
        until("it says for whom it waits", lambda: re.search(r"waits for node 3 .*ottla.restore.without.nodes=3", first.new_log), 60)
        first.kill()
        first.start(), third.start()
        cluster.until_ready()
        for topic in "abc":
            until("all are in sync", lambda topic=topic: in_sync(first, topic) == [3], 60)
            assert read(first, topic, "saved") == RECORDS
        known = [topics(node) - {"__consumer_offsets"} for node in nodes]
        assert known == [set("abc")] * 3, known

        # Only one backup is left, and no other machine.
        for node in nodes:
            node.kill()
            node.forget("before")
        third.type(RESTORE)
        third.settings["ottla.restore.without.nodes"] = "1,2"
        third.run()
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=third)
        tool("configs", "--alter", "--entity-type", "topics", "--entity-name", "c", "--add-config", "min.insync.replicas=1", node=third)
        eventually("it leads", lambda: f"c:0:{RECORDS}" in tool("get-offsets", "--topic", "c", node=third, check=False))
        assert read(third, "c", "saved") == RECORDS

        # The key stays in the file, and the backup does not know that it was used.
        third.kill()
        left = shutil.copy2(third.folder / "server.properties", third.folder / "left.properties")
        third.command = lambda _: [OTTLA, "serve", str(left)]
        third.forget("before")
        third.type(RESTORE)
        third.start()
        until("it has decided", lambda: "waits for node 1" in third.new_log or third.is_ready(), 60)
        assert not third.is_ready() and "may be left from an earlier restore" in third.new_log


def test_a_backup_of_two_disks_has_no_half_transaction() -> None:
    """Each transaction writes its name to all partitions, which are on both disks."""
    partitions, stopping, committed = 4, threading.Event(), []

    def transact(name: int) -> None:
        producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": f"writer-{name}", "linger.ms": 0, "log_level": 0})
        producer.init_transactions(60)
        for number in itertools.takewhile(lambda _: not stopping.is_set(), itertools.count()):
            producer.begin_transaction()
            for partition in range(partitions):
                producer.produce("ledger", f"{name}-{number}", partition=partition)
            producer.commit_transaction(60)
            committed.append(f"{name}-{number}")

    def read_committed() -> Counter:
        """Reads up to a last record in each partition, which a transaction that nobody ends would hide."""
        producer = Producer({"bootstrap.servers": node.bootstrap, "log_level": 0})
        for partition in range(partitions):
            producer.produce("ledger", "end", partition=partition)
        flush(producer)
        settings = {"bootstrap.servers": node.bootstrap, "group.id": "none", "isolation.level": "read_committed", "enable.auto.commit": False, "log_level": 0}
        seen = Counter()
        with contextlib.closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition("ledger", partition, 0) for partition in range(partitions)])

            def has_all() -> bool:
                records = consumer.consume(10_000, 0.05)
                assert not any(record.error() and record.error().code() != KafkaError.NOT_LEADER_FOR_PARTITION for record in records)
                seen.update(record.value().decode() for record in records if not record.error())
                return seen["end"] == partitions

            eventually("no transaction hangs", has_all)
        return seen

    with Cluster(voters=1, kind=TwoDisks, settings={"transaction.state.log.num.partitions": 2}) as cluster:
        node = cluster.nodes[1]
        tool("topics", "--create", "--topic", "ledger", "--partitions", partitions, node=node)
        writers = [threading.Thread(target=transact, args=(name,)) for name in range(6)]
        for writer in writers:
            writer.start()
        try:
            until("all write", lambda: len({name.split("-")[0] for name in committed[:]}) == len(writers), 60)
            before = set(committed)
            node.type(BACK_UP)
        finally:
            stopping.set()
            for writer in writers:
                writer.join()
        assert not list(node.folder.glob("mnt/*/ottla/.backup-*"))
        node.kill()
        node.type(RESTORE_SEVERAL)
        node.run()
        # This ends their open transactions, as their time limits would.
        for name in range(len(writers)):
            Producer({"bootstrap.servers": node.bootstrap, "transactional.id": f"writer-{name}", "log_level": 0}).init_transactions(60)
        seen = read_committed()
        assert before <= set(seen) and set(seen.values()) == {partitions}, {name: count for name, count in seen.items() if count != partitions}


@Schedule(seconds=15)
def test_closed_nodes_that_have_lost_their_disks_come_back_with_their_ids() -> None:
    with closed_nodes(3) as nodes:
        first, second, third = nodes
        first.run()
        login = ("--command-config", shutil.copy(first.data / "secure" / "client.properties", first.folder))
        join = ("env", f"OTTLA_JOIN={(first.data / 'secure' / 'token').read_text().strip()}")
        for node in (second, third):
            node.within = join
            node.run()

        def ids() -> list[str]:
            return sorted((node.data / "secure" / "node.id").read_text().strip() for node in nodes)

        def is_whole() -> bool:
            quorum = tool("metadata-quorum", *login, "describe", "--replication", node=second, check=False)
            members = re.findall(r"^(\d+)\s.*\b(Leader|Follower|Observer)\s*$", quorum, re.MULTILINE)
            return sorted(member for member, _ in members) == before and "Observer" not in quorum

        before = ids()
        until("all have a vote", is_whole, 60, 0.2)
        tool("topics", "--create", "--topic", "letters", "--replication-factor", 3, *login, node=second)
        tool("console-producer", "--topic", "letters", *login, node=second, given="Dearest\n")
        for lost in (third, first):
            lost.kill()
            shutil.rmtree(lost.data)
            if lost is first:
                assert "it was in a cluster before" in lost.refusal()
                # Nobody tells it of the cluster, but the token does.
                for other in (second, third):
                    other.kill()
                lost.within = join
                lost.start()
                until("it waits", lambda: "the cluster whose token this node has" in first.new_log, 60)
                second.start(), third.start()
                until("all are ready", lambda: all(node.is_ready() for node in nodes), 60)
            else:
                lost.run()
            assert ids() == before
            until("it has its vote again, and nobody else has one", is_whole, 60, 0.2)
            until("it is in sync", lambda: re.search(r"Isr: \d+,\d+,\d+", tool("topics", "--describe", *login, node=second)), 60, 0.2)


def test_a_scram_controller_with_an_empty_folder_joins_again() -> None:
    module = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="node" password="secret";'
    settings = {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "sasl.mechanism.controller.protocol": "SCRAM-SHA-256",
        "listener.name.controller.scram-sha-256.sasl.jaas.config": module,
    }
    cluster = Cluster(kind=PageNode, settings=settings)
    for node in cluster.nodes.values():
        user = ("--add-scram", "SCRAM-SHA-256=[name=node,password=secret]")
        subprocess.run([OTTLA, "storage", "format", "--cluster-id", CLUSTER_ID, "--config", node.write_properties(), *user], check=True, capture_output=True)
    with cluster:
        first, second, _ = cluster.nodes.values()
        assert makes_topic(first, "kept")
        second.kill()
        shutil.rmtree(second.data)
        second.run()
        assert "kept" in topics(second)
