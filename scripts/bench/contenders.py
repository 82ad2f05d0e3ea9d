"""Starts the two brokers for a measurement: their settings, guarantees and commands. Uses compat-tests/oracle/brokers.py.

Both get the same settings, and their own defaults for everything else. Neither is tuned.
"""

import concurrent.futures
import hashlib
import os
import pathlib
import re
import shutil
import socket
import struct
import subprocess
import sys
import time

from . import proc

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
sys.path.insert(0, str(ROOT / "compat-tests" / "oracle"))
import brokers as oracle  # noqa: E402

NAMES = {"kafka": "Apache Kafka", "old": "Old Ottla", "ottla": "Ottla"}
# The order within a round. It never changes, so a slow drift (heat, other programs, the state of the disk) affects both brokers in the same way.
ORDER = ("kafka", "ottla")

# brokers.py sets these for tests. In a measurement, each broker uses its own defaults.
NOT_FOR_TESTS = dict.fromkeys(
    ["num.partitions", "auto.create.topics.enable", "offsets.topic.num.partitions", "transaction.state.log.num.partitions", "group.min.session.timeout.ms"]
)

# Deleted and expired records must leave the disk within seconds. With the defaults, minutes of load at full speed would fill it.
SETTINGS = {"log.retention.check.interval.ms": "1000", "log.segment.delete.delay.ms": "1000", "log.initial.task.delay.ms": "500"}
# Kafka syncs nothing unless a topic asks for it. Ottla syncs every write with acks=all, unless this is turned off.
OWN_SETTINGS = {"kafka": {}, "ottla": {"ottla.sync.single.replica": "false"}}
OWN_SETTINGS["old"] = OWN_SETTINGS["ottla"]
CLUSTER_ID = "b3R0bGEtYmVuY2htYXJrcw"
# Three nodes of Kafka that start at once on a busy machine need more than a minute.
CLUSTER_READY_S = 180

# For each guarantee: what an acknowledged write survives, and the topic configuration that gives this guarantee.
GUARANTEES = {
    "written": {
        "title": "nothing synced",
        "means": "an acknowledged write survives the end of the process, but not a power failure",
        "topic": {},
    },
    "synced": {
        "title": "every write synced",
        "means": "an acknowledged write is on stable storage",
        "topic": {"flush.messages": "1"},
    },
}

# The options that bin/kafka-server-start.sh and bin/kafka-run-class.sh of Kafka 4 pass to Java by default: KAFKA_HEAP_OPTS, KAFKA_JVM_PERFORMANCE_OPTS,
# KAFKA_GC_LOG_OPTS (-loggc), KAFKA_JMX_OPTS. They are repeated here because Maven Central does not have the scripts.
KAFKA_HEAP = ["-Xmx1G", "-Xms1G"]
KAFKA_PERFORMANCE = [
    "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15", "-Djava.awt.headless=true",
]
KAFKA_JMX = ["-Dcom.sun.management.jmxremote=true", "-Dcom.sun.management.jmxremote.authenticate=false", "-Dcom.sun.management.jmxremote.ssl=false"]


def gives_producer_ids(port):
    """Whether InitProducerId v0 succeeds. Kafka answers metadata requests earlier, when an idempotent producer still gets COORDINATOR_LOAD_IN_PROGRESS."""
    request = struct.pack(">hhih5s", 22, 0, 7, 5, b"ready") + struct.pack(">hi", -1, 60_000)
    try:
        with socket.create_connection(("127.0.0.1", port), 5) as connection:
            connection.settimeout(5)
            connection.sendall(struct.pack(">i", len(request)) + request)
            answer = connection.makefile("rb").read(14)
            return len(answer) == 14 and struct.unpack_from(">h", answer, 12)[0] == 0
    except OSError:
        return False


class Contender:
    """What a measured broker has in addition to a test's broker. `pid` is the broker's own process. `dead()` returns why the process has ended, or None."""

    def prepare(self):
        # Ctrl-C must reach only the measurement, which then stops the broker.
        self.own_session = True

    def start(self):
        super().start()
        deadline = time.monotonic() + self.ready_within_s
        while not gives_producer_ids(self.port):
            if time.monotonic() > deadline:
                raise oracle.BrokerError(f"{self.name} gave no producer id within {self.ready_within_s} s of its start:\n{self.log_tail()}")
            time.sleep(0.05)
        return self

    @property
    def pid(self):
        return self.process.pid

    @property
    def pids(self):
        return [self.pid]

    def dead(self):
        code = self.process.poll() if self.process else None
        return None if code is None else f"{self.name} ended with {code} while it was measured; the end of its log:\n{self.log_tail(12)}"

    def data_folder(self):
        return self.folder / "data"

    def end(self):
        """Kills the broker and removes its folder, because nothing of it is used again."""
        if self.process is not None:
            self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)

    def tool(self, *arguments):
        """Runs one of Ottla's tools on the broker, and returns its output. They also work with Kafka."""
        command = [oracle.Ottla.binary(None), *arguments, "--bootstrap-server", self.bootstrap]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        if done.returncode != 0:
            raise oracle.BrokerError(f"{' '.join(command[1:])} ended with {done.returncode}: {(done.stderr or done.stdout).strip()[-600:]}")
        return done.stdout

    def delete_topics(self, names):
        for name in names:
            self.tool("topics", "--delete", "--if-exists", "--topic", name)

    def configure_topic(self, name, configs):
        self.tool("configs", "--alter", "--entity-type", "topics", "--entity-name", name, "--add-config", ",".join(f"{key}={value}" for key, value in configs.items()))

    def properties(self):
        """The settings in its server.properties, without ports and folders, which are different each time."""
        varying = {"listeners", "advertised.listeners", "controller.quorum.bootstrap.servers", "log.dirs"}
        return {key: value for key, value in self.settings.items() if value is not None and key not in varying}


class Kafka(Contender, oracle.Kafka):
    def broker_jvm_options(self):
        log = ["-Xlog:gc*:file=" + str(self.folder / "kafkaServer-gc.log") + ":time,tags:filecount=10,filesize=100M"]
        return [*KAFKA_HEAP, *KAFKA_PERFORMANCE, *log, *KAFKA_JMX]

    def format(self, properties):
        if "controller.quorum.voters" not in self.settings:
            super().format(properties)
            return
        done = subprocess.run(self.java("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(properties)), capture_output=True, text=True)
        if done.returncode != 0:
            raise oracle.BrokerError(f"kafka.tools.StorageTool format failed:\n{done.stdout}{done.stderr}")


class Ottla(Contender, oracle.Ottla):
    # Another program than that of OTTLA_BIN.
    program = None

    def binary(self):
        return self.program or super().binary()

    def end(self) -> None:
        # An instrumented program writes its counts only when it exits by itself.
        self.stop()
        super().end()

    def environment(self):
        return {**super().environment(), "CLUSTER_ID": CLUSTER_ID}


class Cluster:
    """Brokers that have not been started yet, as one cluster. Each is a controller too. For a load, it stands in for one broker."""

    def __init__(self, nodes):
        self.nodes, self.bootstrap = nodes, nodes[0].bootstrap
        self.tool, self.delete_topics = nodes[0].tool, nodes[0].delete_topics
        voters = ",".join(f"{number}@{node.settings['controller.quorum.bootstrap.servers']}" for number, node in enumerate(nodes, 1))
        for number, node in enumerate(nodes, 1):
            node.settings.update({"node.id": number, "controller.quorum.voters": voters, "controller.quorum.bootstrap.servers": None})
            node.ready_within_s = CLUSTER_READY_S

    def start(self):
        # No node serves before most of them run.
        with concurrent.futures.ThreadPoolExecutor(len(self.nodes)) as pool:
            list(pool.map(lambda node: node.start(), self.nodes))
        deadline = time.monotonic() + CLUSTER_READY_S
        while self.tool("broker-api-versions").count("(id: ") < len(self.nodes):
            if time.monotonic() > deadline:
                raise oracle.BrokerError(f"not all nodes have joined within {CLUSTER_READY_S} s:\n{self.nodes[0].log_tail()}")
            time.sleep(0.2)

    @property
    def pids(self):
        return [node.pid for node in self.nodes]

    def dead(self):
        return next(filter(None, (node.dead() for node in self.nodes)), None)

    def end(self):
        for node in self.nodes:
            node.end()


KINDS = {"kafka": Kafka, "old": Ottla, "ottla": Ottla}


def make(kind, folder):
    """A broker that has not been started yet."""
    broker = KINDS[kind](settings={**NOT_FOR_TESTS, **SETTINGS, **OWN_SETTINGS[kind]}, folder=folder)
    broker.prepare()
    return broker


def shown_command(broker):
    """The command line that started `broker`. Long parts, and parts that are different each time, are shortened."""
    program, *arguments = map(str, broker.command(broker.folder / "server.properties"))
    words, class_path_next = [program.rpartition("/")[2]], False
    for word in arguments:
        words.append("<Kafka's jars>" if class_path_next else word.replace(str(broker.folder), "<folder>").replace(str(ROOT), "."))
        class_path_next = word == "-cp"
    return " ".join(words)


def available(kind):
    """None if brokers of this kind can be started, otherwise the reason why not."""
    if kind == "ottla":
        binary = oracle.Ottla.binary(None)
        return None if os.access(binary, os.X_OK) else f"there is no program at {binary}: build it with cargo build --release, or name one in OTTLA_BIN"
    for tool in ("java", "mvn"):
        if not shutil.which(tool):
            return f"{tool} is missing"
    try:
        oracle.kafka_class_path()
    except (subprocess.SubprocessError, OSError) as e:
        return f"cannot get Apache Kafka's jars: {e}"
    return None


def digest(program):
    with open(program, "rb") as file:
        return f"sha256 {hashlib.file_digest(file, 'sha256').hexdigest()[:16]}"


def versions(kinds, old=None):
    found = {"old program": digest(old)} if old else {}
    if "kafka" in kinds:
        jar = re.search(r"kafka_2\.13-([0-9.]+)\.jar", oracle.kafka_class_path())
        found["kafka"] = jar.group(1) if jar else "unknown"
        found["java"] = proc.first_line(["java", "-version"])
    if "ottla" in kinds:
        found["ottla"] = proc.first_line([oracle.Ottla.binary(None), "--version"])
        is_guided = oracle.Ottla.binary(None).endswith("guided/ottla")
        found["ottla"] += ", profile-guided" if is_guided else ""
        found["ottla program"] = digest(oracle.Ottla.binary(None))
        found["commit of the sources"] = proc.first_line(["git", "-C", str(ROOT), "describe", "--always", "--dirty", "--abbrev=12"])
    return found
