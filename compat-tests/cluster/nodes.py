"""Several Ottla processes on this machine that make one cluster, for tests that kill, stop and start them.

A node is a folder with its data, two ports and a log. Nothing here ends a process that it did not start.
"""

import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from outcomes import NotRun, TimeLimit, require, require_root

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "compat-tests" / "oracle"))
import brokers  # noqa: E402

OTTLA = os.environ.get("OTTLA_BIN", str(ROOT / "target" / "release" / "ottla"))
CLUSTER_ID = "5L6g3nShT-eMCtK--X8aaa"
# A Java program of these tests has to start quickly, not to run fast.
JVM_OPTIONS = ("-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")

# A sentence for each panic or crash of a node or tool in this process. A test that has one fails, whatever else it saw.
crashes = []
CRASH_SIGNALS = (signal.SIGABRT, signal.SIGBUS, signal.SIGILL, signal.SIGSEGV)


def note_crash(who, output, exit_code=None):
    if panic := re.search(r"panicked at .*\n?.*", output):
        crashes.append(f"{who} {' '.join(panic[0].split())}")
    elif exit_code is not None and -exit_code in CRASH_SIGNALS:
        crashes.append(f"{who} has crashed with {signal.Signals(-exit_code).name}")


def free_ports(count):
    """Ports of 127.0.0.1 that are free at the moment, all different."""
    ports = set()
    while len(ports) < count:
        ports.add(brokers.free_port())
    return list(ports)


def until(what, condition, within_s=60.0, pause_s=None, failure=TimeLimit):
    """Waits until `condition` returns a true value. Returns that value and the time in seconds.

    Use `eventually` if lost data would keep the condition false. Without `pause_s`, the pauses grow with the wait,
    because most conditions start a tool.
    """
    began = time.monotonic()
    while True:
        value = condition()
        took = time.monotonic() - began
        if value:
            return value, took
        if took > within_s:
            raise failure(f"not within {within_s} s: {what}")
        time.sleep(min(0.02 + took / 10, 0.25) if pause_s is None else pause_s)


def eventually(what, condition, within_s=120.0, pause_s=None):
    """As `until`, for a condition on the data. If it stays false, the result is wrong, and the test is not repeated."""
    return until(what, condition, within_s, pause_s, AssertionError)


class Node:
    """One process. `settings` are server.properties keys; None removes one."""

    def __init__(self, node_id, port, settings, folder, host="127.0.0.1", within=()):
        """`within`: a command that runs the node's command, in a network of its own for example."""
        self.node_id, self.port, self.folder, self.host, self.within = node_id, port, folder, host, within
        self.settings = settings
        self.process = None

    @property
    def bootstrap(self):
        return f"{self.host}:{self.port}"

    @property
    def log(self):
        path = self.folder / "log"
        return path.read_text(errors="replace") if path.exists() else ""

    def command(self, properties):
        return [OTTLA, "serve", str(properties)]

    def write_properties(self):
        """Returns the path of the file."""
        self.folder.mkdir(parents=True, exist_ok=True)
        properties = self.folder / "server.properties"
        lines = [f"{key}={value}\n" for key, value in self.settings.items() if value is not None]
        properties.write_text("".join(lines))
        return properties

    def start(self):
        if self.process:
            note_crash(f"node {self.node_id}", "", self.process.poll())
        command = [*self.within, *self.command(self.write_properties())]
        with open(self.folder / "log", "ab") as log:
            environment = {key: value for key, value in os.environ.items() if not key.startswith("KAFKA_")}
            environment["CLUSTER_ID"] = CLUSTER_ID
            self.process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=environment)
        return self

    def is_ready(self):
        if self.process.poll() is not None:
            raise AssertionError(f"node {self.node_id} has ended:\n{self.log[-3000:]}")
        return brokers.serves(self.port, host=self.host)

    def signal(self, number):
        os.kill(self.process.pid, number)

    def kill(self):
        """As `kill -9`. Every test ends its nodes with it, so this is the place to look for panics."""
        if self.process:
            self.process.kill()
            note_crash(f"node {self.node_id}", self.log, self.process.wait())

    def stop(self):
        """As SIGTERM, and returns the exit code."""
        self.process.terminate()
        return self.process.wait(timeout=60)

    def empty(self):
        shutil.rmtree(self.folder / "data")


class KafkaNode(Node):
    """Apache Kafka, with a heap for work and not for a quick start."""

    OPTIONS = ("-Xms512m", "-Xmx1g", "-XX:+UseG1GC", "-Djava.awt.headless=true")

    def command(self, properties):
        kafka = brokers.Kafka()
        if not (self.folder / "data" / "meta.properties").exists():
            form = ("kafka.tools.StorageTool", "format", "--ignore-formatted", "-t", CLUSTER_ID, "-c", str(properties))
            subprocess.run(kafka.java(*form), check=True, capture_output=True)
        return kafka.java("kafka.Kafka", str(properties), options=self.OPTIONS)


class Network:
    """A network for a cluster's nodes. Each node has a namespace and an address of its own, so that the way between two nodes can be cut. Needs root."""

    def __init__(self, count):
        require_root("make network namespaces")
        require("ip", "iptables")
        self.bridge, self.subnet = self.add_bridge()
        self.spaces = [f"{self.bridge}-{number}" for number in range(count)]
        self.links = [f"{self.bridge}x{number}" for number in range(count)]
        run("ip", "address", "add", f"{self.subnet}.1/24", "dev", self.bridge)
        run("ip", "link", "set", self.bridge, "up")
        # A container engine on this machine may have forbidden what it does not know.
        self.rule = ("FORWARD", "-i", self.bridge, "-o", self.bridge, "-j", "ACCEPT")
        run("iptables", "--wait", "-I", *self.rule)
        for number, (space, outside) in enumerate(zip(self.spaces, self.links, strict=True)):
            run("ip", "netns", "add", space)
            run("ip", "link", "add", outside, "type", "veth", "peer", "name", "eth0", "netns", space)
            run("ip", "link", "set", outside, "master", self.bridge, "up")
            for command in (f"address add {self.host(number)}/24 dev eth0", "link set eth0 up", "link set lo up"):
                run("ip", "-n", space, *command.split())

    @staticmethod
    def add_bridge():
        """Returns its name and its subnet. The kernel gives a name only once, so no other test has that subnet."""
        for number in range(1, 255):
            name = f"ottla-net{number}"
            ran = subprocess.run(["ip", "link", "add", name, "type", "bridge"], capture_output=True, text=True)
            if ran.returncode == 0:
                return name, f"10.213.{number}"
            if "File exists" not in ran.stderr:
                raise NotRun(f"it needs a network bridge, which this machine refuses: {ran.stderr.strip()}")
        raise AssertionError("all bridges ottla-net* exist: remove those of killed tests with `ip link delete`")

    def host(self, number):
        return f"{self.subnet}.{10 + number}"

    def within(self, number):
        return ("ip", "netns", "exec", self.spaces[number])

    def deafen(self, number, others):
        """The node does not hear the others any more. They still hear it."""
        for other in others:
            run(*self.within(number), "iptables", "--wait", "-A", "INPUT", "-s", self.host(other), "-j", "DROP")

    def heal(self):
        for number in range(len(self.spaces)):
            run(*self.within(number), "iptables", "--wait", "-F", "INPUT")

    def remove(self):
        # A namespace deletes its links some time after it is deleted. The next network has links with the same names.
        for link in self.links:
            run("ip", "link", "delete", link)
        for space in self.spaces:
            run("ip", "netns", "delete", space)
        run("iptables", "--wait", "-D", *self.rule)
        run("ip", "link", "delete", self.bridge)


def run(*command):
    ran = subprocess.run(command, capture_output=True, text=True)
    assert ran.returncode == 0, f"{' '.join(command)}: {ran.stderr.strip()}"


class Cluster:
    """A cluster, as a context manager: `voters` nodes that are broker and controller, and `outside` brokers that are not in the quorum."""

    def __init__(self, voters=3, outside=0, settings=None, kind=Node, has_network=False, log_dirs=1):
        count = voters + outside
        ports = free_ports(2 * count)
        self.network = Network(count) if has_network else None
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="ottla-cluster-"))
        hosts = [self.network.host(n) if has_network else "127.0.0.1" for n in range(count)]
        quorum = ",".join(f"{n + 1}@{hosts[n]}:{ports[count + n]}" for n in range(voters))
        self.nodes = {}
        for number in range(count):
            node_id, port, host, is_voter = number + 1, ports[number], hosts[number], number < voters
            listeners = f"PLAINTEXT://{host}:{port}"
            if is_voter:
                listeners += f",CONTROLLER://{host}:{ports[count + number]}"
            own = {
                "node.id": node_id,
                "process.roles": "broker,controller" if is_voter else "broker",
                "listeners": listeners,
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": quorum,
                "log.dirs": ",".join(str(self.folder / f"node-{node_id}" / name) for name in ("data", "more")[:log_dirs]),
                "metrics.address": "",
                "broker.rack": f"rack-{node_id}",
                "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
                **(settings or {}),
            }
            if kind is KafkaNode:
                own["listener.security.protocol.map"] = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
                del own["metrics.address"]
            within = self.network.within(number) if has_network else ()
            self.nodes[node_id] = kind(node_id, port, own, self.folder / f"node-{node_id}", host, within)

    def __enter__(self):
        try:
            for node in self.nodes.values():
                node.start()
            self.until_ready()
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(self, kind, error, trace):
        for node in self.nodes.values():
            node.kill()
        if self.network:
            self.network.remove()
        if kind is None:
            shutil.rmtree(self.folder)
        else:
            print(f"the nodes' logs are in {self.folder}")

    def until_ready(self, nodes=None):
        for node in nodes or self.nodes.values():
            until(f"node {node.node_id} is ready", node.is_ready, 60)

    def running(self):
        return [node for node in self.nodes.values() if node.process and node.process.poll() is None]

    def restart(self, node):
        node.start()
        self.until_ready([node])


def tool(name, *arguments, node, given=None, check=True):
    """Runs one of Ottla's tools on a node and returns its output."""
    server, arguments = ["--bootstrap-server", node.bootstrap], [*map(str, arguments)]
    # Only the subcommands of these have this option.
    command = [OTTLA, name, *arguments, *server] if name in ("bench", "cluster") else [OTTLA, name, *server, *arguments]
    # A consumer that does not end, or gives up, waits for records that may be lost.
    late = AssertionError if name == "console-consumer" else TimeLimit
    try:
        ran = subprocess.run(command, capture_output=True, text=True, timeout=90, input=given)
    except subprocess.TimeoutExpired as expired:
        raise late(str(expired)) from None
    note_crash(f"the tool {name}", ran.stderr, ran.returncode)
    if check and ran.returncode != 0:
        # The second is the load generator, which refuses to measure on a busy machine.
        is_late = re.search("TimeoutException|other programs kept it from running", ran.stdout + ran.stderr)
        failure = late if is_late else AssertionError
        raise failure(f"{' '.join(command)} ended with {ran.returncode}:\n{ran.stdout}{ran.stderr}")
    return ran.stdout + ran.stderr


def pause(node):
    node.signal(signal.SIGSTOP)


def resume(node):
    node.signal(signal.SIGCONT)
