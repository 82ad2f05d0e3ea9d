#!/usr/bin/env python3
"""Starts a broker for a test in a temporary folder, waits until it is ready, and stops it. The broker is Apache Kafka 4.4.0 (the reference) or Ottla.

Both get the same server.properties, because Ottla accepts Kafka's file. Only the command differs.
As a program: brokers.py kafka|kafka3|ottla [--port N] [--set key=value]... [-- command...] runs the command, with the broker's address in OTTLA_BOOTSTRAP
and its kind in OTTLA_KIND, and returns its exit code. Without a command, the broker runs until Ctrl-C.
It must never end a process that it did not start.
"""

import argparse
import base64
import collections
import contextlib
import fcntl
import functools
import hashlib
import os
import pathlib
import random
import re
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import uuid

HERE = pathlib.Path(__file__).resolve().parent
CACHE = pathlib.Path(os.environ.get("OTTLA_CACHE", pathlib.Path.home() / ".cache" / "ottla"))

# Settings for tests that are not Kafka's defaults: one node, internal topics with one replica, groups that start without a delay.
COMMON_SETTINGS = {
    "process.roles": "broker,controller",
    "node.id": "1",
    "num.partitions": "1",
    "auto.create.topics.enable": "true",
    "offsets.topic.num.partitions": "4",
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.num.partitions": "4",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    "group.initial.rebalance.delay.ms": "0",
    "group.min.session.timeout.ms": "1000",
    "group.consumer.min.heartbeat.interval.ms": "100",
    "group.streams.min.heartbeat.interval.ms": "100",
    "group.streams.min.session.timeout.ms": "1000",
    "controller.listener.names": "CONTROLLER",
    "inter.broker.listener.name": "PLAINTEXT",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
}

JVM_OPTIONS = ["-Xms256m", "-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Djava.awt.headless=true"]


class BrokerError(Exception):
    """A broker did not start or stop. The message has the end of its log."""


# A file lock does not keep out the process that holds it. Old ports come again, or a long run would use up all of them.
RECENT_PORTS = collections.deque(maxlen=2000)
CHOOSING_PORT = threading.Lock()


@functools.cache
def port_locks():
    """A file with one byte for each port. A process locks the bytes of its ports until it ends."""
    CACHE.mkdir(parents=True, exist_ok=True)
    return os.open(CACHE / "ports.lock", os.O_WRONLY | os.O_CREAT)


def free_port():
    """A free port of 127.0.0.1. No other test process gets it while this one runs, not even while its broker is down.

    The system gives the ports from 32768 on to outgoing connections, and keeps each for 60 s after its connection has ended. A broker that starts again could
    not have such a port back. Compose files for Kafka use some from 29092 on.
    """
    while True:
        port = random.randrange(20000, 29000)
        with CHOOSING_PORT, socket.socket() as probe, contextlib.suppress(OSError):
            if port in RECENT_PORTS:
                continue
            probe.bind(("127.0.0.1", port))
            fcntl.lockf(port_locks(), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
            RECENT_PORTS.append(port)
            return port


def serves(port, timeout_s=1.0, host="127.0.0.1"):
    """Whether the broker answers a Metadata v1 request for no topics with at least one broker and a controller."""
    request = struct.pack(">hhih5s", 3, 1, 7, 5, b"ready") + struct.pack(">i", 0)
    try:
        with socket.create_connection((host, port), timeout_s) as conn:
            conn.settimeout(timeout_s)
            conn.sendall(struct.pack(">i", len(request)) + request)
            stream = conn.makefile("rb")
            size = stream.read(4)
            if len(size) < 4:
                return False
            body = stream.read(struct.unpack(">i", size)[0])
            return len(body) >= 8 and struct.unpack_from(">i", body, 4)[0] > 0
    except OSError:
        return False


@contextlib.contextmanager
def locked(name):
    """Lets in one thread of one process at a time."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / f"{name}.lock", "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def class_path(pom, name):
    """The class path for a pom.xml. Maven resolves it once, and it is stored below CACHE/name until the pom.xml changes."""
    wanted = hashlib.sha256(pom.read_bytes()).hexdigest()[:16]
    kept = CACHE / name / f"classpath-{wanted}"
    # Two Mavens that download the same jar can spoil it.
    with locked("maven"):
        if kept.exists():
            found = kept.read_text()
            if all(os.path.exists(jar) for jar in found.split(os.pathsep)):
                return found
        kept.parent.mkdir(parents=True, exist_ok=True)
        fresh = kept.with_name(f"{kept.name}.{os.getpid()}")
        subprocess.run(
            ["mvn", "-q", "-B", "-f", str(pom), "dependency:build-classpath", f"-Dmdep.outputFile={fresh}", "-Dmdep.includeScope=runtime"],
            check=True, stdout=sys.stderr,
        )
        fresh.rename(kept)
        return kept.read_text()


def kafka_class_path():
    """The class path of Apache Kafka with all dependencies."""
    return class_path(HERE / "pom.xml", "oracle")


def kafka_3_class_path():
    """The same for Kafka 3.9, which serves the versions that Kafka 4 has dropped."""
    return class_path(HERE / "pom-3.xml", "oracle-3")


class Broker:
    """One broker process with its own folder, as a context manager. `settings` override COMMON_SETTINGS; None removes a key."""

    def __init__(self, port=None, settings=None, folder=None, ready_within_s=60):
        self.port = port or free_port()
        self.keep_folder = folder is not None
        self.folder = pathlib.Path(folder or tempfile.mkdtemp(prefix=f"{self.name}-{self.port}-"))
        self.folder.mkdir(parents=True, exist_ok=True)
        self.settings = dict(COMMON_SETTINGS, **self.addresses(), **(settings or {}))
        self.ready_within_s = ready_within_s
        # The broker gets a session of its own, so that Ctrl-C in a terminal does not reach it before the test can stop it.
        self.own_session = False
        self.process = None

    def addresses(self):
        controller = free_port()
        return {
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{controller}",
            "log.dirs": str(self.folder / "data"),
        }

    @property
    def bootstrap(self):
        return f"127.0.0.1:{self.port}"

    @property
    def log_file(self):
        return self.folder / "broker.log"

    def log_tail(self, lines=30):
        try:
            return "\n".join(self.log_file.read_text(errors="replace").splitlines()[-lines:])
        except OSError as e:
            return f"(no log: {e})"

    def write_properties(self):
        path = self.folder / "server.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in self.settings.items() if value is not None))
        return path

    def start(self):
        properties = self.write_properties()
        self.format(properties)
        with open(self.log_file, "ab") as log:
            self.process = subprocess.Popen(
                self.command(properties), stdout=log, stderr=log, stdin=subprocess.DEVNULL, cwd=self.folder, env=self.environment(), start_new_session=self.own_session
            )
        deadline = time.monotonic() + self.ready_within_s
        while not serves(self.port):
            if self.process.poll() is not None:
                raise BrokerError(f"{self.name} ended with {self.process.returncode} before it served:\n{self.log_tail()}")
            if time.monotonic() > deadline:
                self.stop()
                raise BrokerError(f"{self.name} did not serve on {self.port} within {self.ready_within_s} s:\n{self.log_tail()}")
            time.sleep(0.05)
        return self

    def stop(self, within_s=30):
        """Sends SIGTERM, and SIGKILL if the broker still runs after `within_s`. Returns the exit code."""
        if self.process is None:
            return None
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(within_s)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
        code, self.process = self.process.returncode, None
        return code

    def kill(self):
        """Sends SIGKILL. The folder stays, so start() continues with its data."""
        self.process.kill()
        self.process.wait()
        self.process = None

    def format(self, properties):
        pass

    def environment(self):
        return dict(os.environ)

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()
        if not self.keep_folder:
            shutil.rmtree(self.folder, ignore_errors=True)


class Kafka(Broker):
    """Apache Kafka 4.4.0, one KRaft node."""

    name = "kafka"

    def broker_jvm_options(self):
        """The Java options for the broker: little memory and a quick start, for tests."""
        return JVM_OPTIONS

    @staticmethod
    def java(main, *arguments, options=JVM_OPTIONS):
        level = os.environ.get("ORACLE_LOG_LEVEL", "warn")
        log4j = [f"-Dlog4j2.configurationFile={HERE / 'log4j2.properties'}", f"-Dcompat.log.level={level}"]
        return ["java", *options, *log4j, "-cp", kafka_class_path(), main, *arguments]

    def format(self, properties):
        if (self.folder / "data" / "meta.properties").exists():
            return
        cluster_id = base64.urlsafe_b64encode(uuid.uuid4().bytes).rstrip(b"=").decode()
        while cluster_id.startswith("-"):  # it would be read as an option
            cluster_id = base64.urlsafe_b64encode(uuid.uuid4().bytes).rstrip(b"=").decode()
        command = self.java("kafka.tools.StorageTool", "format", "--standalone", "-t", cluster_id, "-c", str(properties))
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode != 0:
            raise BrokerError(f"kafka.tools.StorageTool format failed:\n{done.stdout}{done.stderr}")

    def command(self, properties):
        return self.java("kafka.Kafka", str(properties), options=self.broker_jvm_options())


class Kafka3(Kafka):
    """Apache Kafka 3.9.1, one KRaft node."""

    name = "kafka3"

    @staticmethod
    def java(main, *arguments, options=JVM_OPTIONS):
        level = os.environ.get("ORACLE_LOG_LEVEL", "warn")
        return ["java", *options, f"-Dorg.slf4j.simpleLogger.defaultLogLevel={level}", "-cp", kafka_3_class_path(), main, *arguments]


class Ottla(Broker):
    """Ottla: the program in OTTLA_BIN, or the release build in the target folder. It formats its storage itself."""

    name = "ottla"

    def binary(self):
        target = os.environ.get("CARGO_TARGET_DIR", str(HERE.parents[1] / "target"))
        return os.environ.get("OTTLA_BIN", os.path.join(target, "release", "ottla"))

    def command(self, properties):
        # Another broker may already use the default port.
        nowhere = [] if "metrics.address" in self.settings else ["--override", "metrics.address="]
        return [self.binary(), "serve", str(properties), *nowhere]

    def __exit__(self, *error):
        # A failed assertion may end only one task of the broker. Clients retry, and their tests would pass.
        self.stop()
        panic = re.search(r".*panicked at .*\n?.*", self.log_file.read_text(errors="replace"))
        super().__exit__(*error)
        if panic:
            raise BrokerError(f"{self.name} has panicked: {panic[0]}")


KINDS = {"kafka": Kafka, "kafka3": Kafka3, "ottla": Ottla}


def split_at_dashes(arguments):
    at = arguments.index("--") if "--" in arguments else len(arguments)
    return arguments[:at], arguments[at:at + 1], arguments[at + 1:]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kind", choices=sorted(KINDS))
    parser.add_argument("--port", type=int)
    parser.add_argument("--folder", help="keep the data and the log here (default: a temporary folder that is removed)")
    parser.add_argument("--set", action="append", default=[], metavar="key=value", help="a server.properties setting")
    own, _, command = split_at_dashes(sys.argv[1:])
    args = parser.parse_args(own)
    settings = dict(pair.split("=", 1) for pair in args.set)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with KINDS[args.kind](args.port, settings, args.folder) as broker:
        print(f"{broker.name} serves on {broker.bootstrap}, folder {broker.folder}", file=sys.stderr, flush=True)
        if command:
            code = subprocess.run(command, env=dict(os.environ, OTTLA_BOOTSTRAP=broker.bootstrap, OTTLA_KIND=broker.name)).returncode
            if code != 0:
                print(f"the end of the log of {broker.name}:\n{broker.log_tail()}", file=sys.stderr)
            return code
        with contextlib.suppress(KeyboardInterrupt):
            broker.process.wait()
    return 0


if __name__ == "__main__":
    sys.exit(main())
