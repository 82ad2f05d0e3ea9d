"""Frameworks with the settings for exactly once in docs/operating.md. They and the brokers are killed, frozen and cut off, and each record must be there once.

With OTTLA_TEST_LONG=1, there are more faults, in any order, and some last longer than sessions and transactions. FAULT_SEED repeats their order.
"""

import contextlib
import itertools
import json
import os
import pathlib
import random
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from connect import FILES, SHORT_TRANSACTIONS, SOON, Java, ask, settings_of_the_page
from nodes import ROOT, Cluster, Node, brokers, free_ports, pause, resume, run, tool, until
from outcomes import NotRun, require
from replication import SHORT_SESSIONS, bootstrap
from runner import PROCESSORS, Schedule

PARTITIONS = 3
# Otherwise a killed member keeps its partitions for 45 s.
SHORT_MEMBERSHIP = {"session.timeout.ms": "6000", "heartbeat.interval.ms": "1000"}
# Otherwise a worker of Connect that has lost its session waits five minutes for its former self.
WORKER = SHORT_MEMBERSHIP | {"scheduled.rebalance.max.delay.ms": "0"}
# For the clients of the test itself.
SOON_AGAIN = {"reconnect.backoff.max.ms": 500, "topic.metadata.refresh.interval.ms": 1000, "log_level": 0}


def settings_for(framework: str) -> dict[str, str]:
    """What the table in docs/operating.md names for it."""
    page = (ROOT / "docs" / "operating.md").read_text()
    (row,) = re.findall(rf"^\| {framework} \|(.*)", page, re.MULTILINE)
    return dict(re.findall(r"`([a-z.]+)=(\w+)`", row))


def lines(settings: dict[str, str]) -> str:
    return "".join(f"{key}={value}\n" for key, value in settings.items())


class Numbers:
    """Writes 0, 1, 2 and so on, until the end of the `with`. `write` gets the next ones."""

    def __init__(self, write: Callable[[range], None]) -> None:
        self.write, self.count = write, 0
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.count_up, daemon=True)

    def count_up(self) -> None:
        while not self.stopping.wait(0.05):
            self.write(range(self.count, self.count + 20))
            self.count += 20

    def __enter__(self) -> Numbers:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.thread.join()


class Course:
    """Programs copy numbers to topics. `topics` says for each how to find the number in a value."""

    def __init__(self, cluster: Cluster, programs: list[Java], topics: dict[str, Callable[[bytes], int]]) -> None:
        self.cluster, self.programs, self.topics = cluster, programs, topics
        self.found: dict[str, list[list[int]]] = {topic: [[] for _ in range(PARTITIONS)] for topic in topics}
        self.reader = Consumer({"bootstrap.servers": bootstrap(cluster), "group.id": "reader", "isolation.level": "read_committed", **SOON_AGAIN})
        self.reader.assign([TopicPartition(topic, partition, 0) for topic in topics for partition in range(PARTITIONS)])

    def behind(self, count: int) -> list[str]:
        """The topics that have fewer numbers."""
        for record in self.reader.consume(10_000, 0.1):
            if not record.error():
                before, number = self.found[record.topic()][record.partition()], self.topics[record.topic()](record.value())
                assert number > (before[-1] if before else -1), f"{record.topic()}-{record.partition()} has {number} after {before[-3:]}"
                before.append(number)
        return [topic for topic, found in self.found.items() if sum(map(len, found)) < count]

    def until_copied(self, count: int, when: str) -> None:
        began = time.monotonic()
        while behind := self.behind(count):
            assert time.monotonic() < began + 300, f"the numbers are not copied to {behind} {when}"
            for program in filter(Java.has_given_up, self.programs):
                print(f"  {program.log} has given up, and is started again")
                program.kill()
                program.start()
        print(f"  {count} numbers copied {when}, after {time.monotonic() - began:.1f} s")

    def kill_programs(self, _: Node, __: float) -> None:
        for program in self.programs:
            program.kill()
            program.start()

    def kill_broker(self, node: Node, _: float) -> None:
        node.kill()

    def freeze(self, node: Node, seconds: float) -> None:
        """The programs wake first, and find a broker that does not answer."""
        pause(node)
        for number, wait in ((signal.SIGSTOP, seconds - 1), (signal.SIGCONT, 1)):
            for program in self.programs:
                program.process.send_signal(number)
            time.sleep(wait)
        resume(node)

    def cut_off(self, node: Node, seconds: float) -> None:
        """From the other brokers and from the programs."""
        run(*node.within, "iptables", "--wait", "-A", "INPUT", "-i", "eth0", "-j", "DROP")
        time.sleep(seconds)
        self.cluster.network.heal()

    def faults(self) -> Iterator[tuple[Callable[[Node, float], None], Node, float]]:
        kinds, nodes = [self.kill_programs, self.kill_broker, self.freeze, self.cut_off], list(self.cluster.nodes.values())
        yield from zip(kinds, itertools.cycle(nodes), itertools.repeat(3))
        if os.environ.get("OTTLA_TEST_LONG"):
            seed = int(os.environ.get("FAULT_SEED") or os.environ.get("OTTLA_SEED") or time.time())
            print(f"  FAULT_SEED={seed}")
            chance = random.Random(seed)
            for kind, seconds in chance.sample(list(itertools.product(kinds, (2, 8, 25))), 3 * len(kinds)):
                yield kind, chance.choice(nodes), seconds

    def each_comes_once(self, write: Callable[[range], None]) -> None:
        with contextlib.closing(self.reader):
            with Numbers(write) as numbers:
                self.until_copied(1, "at the start")
                # Always up to one that is not written yet. Debezium's snapshot is over then: it would start anew after a kill.
                self.until_copied(numbers.count + 1, "without a fault")
                for fault, node, seconds in self.faults():
                    fault(node, seconds)
                    self.until_copied(numbers.count + 1, f"after {fault.__name__}")
                    if node not in self.cluster.running():
                        self.cluster.restart(node)
            self.until_copied(numbers.count, "at the end")
        for topic, found in self.found.items():
            assert sorted(sum(found, [])) == list(range(numbers.count)), topic


def three_nodes() -> Cluster:
    streams = {f"group.streams.{least}{key}": ms for least in ("", "min.") for key, ms in SHORT_MEMBERSHIP.items()}
    replicas = {"default.replication.factor": 3, "min.insync.replicas": 2}
    return Cluster(settings=SOON | SHORT_SESSIONS | streams | replicas, has_network=True)


def create(cluster: Cluster, *topics: str) -> None:
    for topic in topics:
        tool("topics", "--create", "--topic", topic, "--partitions", PARTITIONS, node=cluster.nodes[1])


def application(cluster: Cluster, name: str, main: str, suite: str, settings: dict[str, str]) -> Java:
    """A program of applications/, with the libraries of a suite. It writes to the topic `name`."""
    folder, classes = cluster.folder / name, cluster.folder / "classes"
    folder.mkdir()
    jars = brokers.class_path(ROOT / "compat-tests" / suite / "pom.xml", suite)
    if not (classes / f"{main}.class").exists():
        source = pathlib.Path(__file__).with_name("applications") / f"{main}.java"
        run("javac", "-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-proc:none", "-cp", jars, "-d", str(classes), str(source))
    common = {"application.id": name, "bootstrap.servers": bootstrap(cluster), "state.dir": str(folder / "state")}
    return Java(main, folder, lines(common | settings), f"{classes}:{jars}")


@Schedule(seconds=90, exclusive=PROCESSORS)
def test_streams_spring_and_flink_copy_each_record_once() -> None:
    require("java", "javac", "mvn")
    streams = settings_for("Kafka Streams")
    applications = {
        "classic": ("StreamsCopy", "java", streams | SHORT_MEMBERSHIP),
        "streams": ("StreamsCopy", "java", streams | {"group.protocol": "streams"}),
        "spring": ("SpringCopy", "spring", SHORT_MEMBERSHIP | {"isolation.level": "read_committed", "auto.offset.reset": "earliest", "transaction.timeout.ms": "10000"}),
        "flink": ("FlinkCopy", "flink", settings_for("Apache Flink, `KafkaSink`")),
    }
    with three_nodes() as cluster, contextlib.ExitStack() as stack:
        create(cluster, "numbers", *applications)
        programs = [stack.enter_context(application(cluster, name, *how)) for name, how in applications.items()]
        writer = Producer({"bootstrap.servers": bootstrap(cluster), "enable.idempotence": True, "max.in.flight": 1, **SOON_AGAIN})

        def write(numbers: range) -> None:
            for number in numbers:
                writer.produce("numbers", str(number), "one key")
            writer.poll(0)

        Course(cluster, programs, dict.fromkeys(applications, int)).each_comes_once(write)


@Schedule(seconds=25, exclusive=PROCESSORS, is_long=True)
def test_mirrormaker_copies_each_record_once() -> None:
    require("java", "mvn")
    with three_nodes() as new, Cluster(voters=1) as old:
        create(old, "numbers")
        create(new, "numbers")
        writer = Producer({"bootstrap.servers": old.nodes[1].bootstrap, "transactional.id": "writer", "log_level": 0})
        writer.init_transactions()

        def write(numbers: range) -> None:
            # The copy must not have what was aborted.
            for end in (writer.abort_transaction, writer.commit_transaction):
                writer.begin_transaction()
                for number in numbers:
                    writer.produce("numbers", str(number), partition=number % PARTITIONS)
                writer.flush()
                end()

        settings = settings_of_the_page(kafka=old.nodes[1].bootstrap, ottla=bootstrap(new)) + lines(settings_for("MirrorMaker 2"))
        # Only this topic is on the old cluster, which has one node.
        settings = re.sub(r"(?m)^(?!offset-syncs)(.*replication\.factor)=1$", r"\1=3", settings)
        settings += f"listeners=http://127.0.0.1:{free_ports(1)[0]}\n"
        settings += lines({f"ottla.{key}": value for key, value in WORKER.items()}) + f"ottla.{SHORT_TRANSACTIONS}"
        with Java("org.apache.kafka.connect.mirror.MirrorMaker", new.folder, settings) as mirror:
            Course(new, [mirror], {"numbers": int}).each_comes_once(write)


@contextlib.contextmanager
def postgres() -> Iterator[tuple[int, Callable[[str], None]]]:
    """A PostgreSQL server in a folder of its own: its port, and a function that runs a statement."""
    # Debian keeps these programs out of the path.
    programs = max((server.parent for server in pathlib.Path("/usr/lib/postgresql").glob("*/bin/postgres")), default=None)
    if programs is None:
        raise NotRun("it needs PostgreSQL, which is not installed")
    # The server refuses to run as root.
    user = "postgres" if os.geteuid() == 0 else None
    port = free_ports(1)[0]
    address = ("-h", "127.0.0.1", "-p", str(port))
    with tempfile.TemporaryDirectory(prefix="ottla-postgres-") as folder, open(f"{folder}/log", "w+b") as log, contextlib.ExitStack() as stack:

        def call(program: str, *arguments: str, **more: Any) -> None:
            subprocess.run([programs / program, *arguments], check=True, stdout=log, stderr=log, **more)

        def sql(statement: str) -> None:
            call("psql", "-X", "--quiet", *address, "-U", "debezium", "-d", "postgres", "-c", statement)

        def is_ready() -> bool:
            return subprocess.run([programs / "pg_isready", *address], stdout=log).returncode == 0

        if user:
            shutil.chown(folder, user)
        own = {"user": user, "group": user, "cwd": folder}
        try:
            call("initdb", "--no-sync", "--no-locale", "--encoding=UTF8", "--auth=trust", "--username=debezium", "data", **own)
            options = ("-D", "data", "-p", str(port), "-k", folder, "-c", "listen_addresses=127.0.0.1", "-c", "wal_level=logical")
            server = subprocess.Popen([programs / "postgres", *options], stdout=log, stderr=log, **own)
            stack.callback(server.wait, 20)
            # It ends at once, with all its processes.
            stack.callback(server.send_signal, signal.SIGQUIT)
            until("PostgreSQL answers", is_ready)
            yield port, sql
        except BaseException:
            log.seek(0)
            print(log.read().decode(errors="replace")[-3000:])
            raise


@Schedule(seconds=35, exclusive=PROCESSORS, is_long=True)
def test_debezium_and_a_file_source_write_each_record_once() -> None:
    require("java", "mvn")
    with three_nodes() as cluster, postgres() as (port, sql):
        sql("CREATE TABLE numbers (number int PRIMARY KEY)")
        create(cluster, "shop.public.numbers", "lines")
        address = f"http://127.0.0.1:{free_ports(1)[0]}"
        worker = {"bootstrap.servers": bootstrap(cluster), "group.id": "connect", "listeners": address}
        for kind in ("offset", "config", "status"):
            worker |= {f"{kind}.storage.topic": f"connect-{kind}", f"{kind}.storage.replication.factor": "3"}
        for kind in ("key", "value"):
            worker |= {f"{kind}.converter": "org.apache.kafka.connect.json.JsonConverter", f"{kind}.converter.schemas.enable": "false"}
        worker |= WORKER | settings_for("Kafka Connect, source connectors")
        connector = {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "plugin.name": "pgoutput",
            "database.hostname": "127.0.0.1",
            "database.port": str(port),
            "database.user": "debezium",
            "database.dbname": "postgres",
            "topic.prefix": "shop",
        }
        for key, value in settings_for("Debezium").items():
            (connector if key == "exactly.once.support" else worker)[key] = value
        given = cluster.folder / "given"
        given.touch()
        source = {"connector.class": f"{FILES}SourceConnector", "file": str(given), "topic": "lines", "exactly.once.support": "required"}

        def write(numbers: range) -> None:
            sql(f"INSERT INTO numbers SELECT generate_series({numbers[0]}, {numbers[-1]})")
            with open(given, "a") as file:
                file.writelines(f"{number}\n" for number in numbers)

        topics = {"shop.public.numbers": lambda value: json.loads(value)["after"]["number"], "lines": lambda value: int(json.loads(value))}
        with Java("org.apache.kafka.connect.cli.ConnectDistributed", cluster.folder, lines(worker) + SHORT_TRANSACTIONS) as connect:
            for name, config in (("shop", connector), ("file", source)):
                until(f"{name} is configured", lambda: ask("PUT", f"{address}/connectors/{name}/config", config), 180, 0.2)
            Course(cluster, [connect], topics).each_comes_once(write)
