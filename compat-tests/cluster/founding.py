"""How clusters begin and stay whole: nodes that grow into one, move, lose their folders or are copied."""

import contextlib
import pathlib
import re
import shutil
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterator

from losses import RECORDS, create, read, write
from nodes import CLUSTER_ID, OTTLA, Cluster, Node, eventually, free_ports, tool, until
from replication import in_sync
from runner import Schedule


class Machines:
    """Ports and folders for nodes 1 to `count`, none of which runs. Their quorum can change: no configuration names its voters."""

    def __init__(self, count: int) -> None:
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="ottla-founding-"))
        ports = free_ports(2 * count)
        self.clients = dict(enumerate(ports[:count], 1))
        self.controllers = dict(enumerate(ports[count:], 1))
        self.nodes: dict[int, Node] = {}

    def node(self, number: int, servers: list[int], **settings: object) -> Node:
        """A node that looks for the controllers of these nodes."""
        own = {
            "node.id": number,
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://127.0.0.1:{self.clients[number]},CONTROLLER://127.0.0.1:{self.controllers[number]}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": ",".join(f"127.0.0.1:{self.controllers[server]}" for server in servers),
            "log.dirs": self.folder / f"node-{number}" / "data",
            "metrics.address": "",
            **{key.replace("_", "."): value for key, value in settings.items()},
        }
        self.nodes[number] = Node(number, self.clients[number], own, self.folder / f"node-{number}")
        return self.nodes[number]

    def start(self, number: int, servers: list[int]) -> Node:
        node = self.node(number, servers).start()
        until(f"node {number} is ready", node.is_ready, 60)
        return node

    def grow(self) -> None:
        """Makes three voters, as docs/cluster.md does. The first node's list names only itself."""
        for number in (1, 2, 3):
            self.start(number, [1])
        for number in (2, 3):
            self.give_vote(number)

    def give_vote(self, number: int) -> None:
        settings = str(self.nodes[number].folder / "server.properties")
        assert "Added" in tool("metadata-quorum", "--command-config", settings, "add-controller", node=self.nodes[1])


@contextlib.contextmanager
def machines(count: int = 3) -> Iterator[Machines]:
    made = Machines(count)
    try:
        yield made
    except BaseException:
        for node in made.nodes.values():
            print(f"--- node {node.node_id}\n{node.log[-2500:]}")
        raise
    finally:
        for node in made.nodes.values():
            node.kill()
        shutil.rmtree(made.folder, ignore_errors=True)


def topics(node: Node) -> set[str]:
    return set(tool("topics", "--list", node=node, check=False).split())


def makes_topic(node: Node, name: str) -> bool:
    return "Created topic" in tool("topics", "--create", "--topic", name, "--replication-factor", 1, node=node, check=False)


def voters(node: Node) -> list[int]:
    said = tool("metadata-quorum", "describe", "--replication", node=node, check=False)
    return sorted(int(number) for number in re.findall(r"^(\d+)\b.*(?:Leader|Follower)", said, re.MULTILINE))


def until_all_vote(node: Node, ids: list[int]) -> None:
    """Returns when any one of these voters may fail."""

    def all_follow() -> bool:
        status = tool("metadata-quorum", "describe", "--status", node=node, check=False)
        return voters(node) == ids and re.search(r"MaxFollowerLag:\s+0$", status, re.MULTILINE) is not None

    until("all have a vote and the whole log", all_follow, 30)
    # Voters change in two steps, and the tool shows the new ones from the first on. Until the second, a majority of the old ones must agree, too.
    # A later change of the metadata is committed after the step before it.
    for _ in range(2):
        until("the quorum decides", lambda: makes_topic(node, f"after-votes-{time.monotonic_ns()}"), 30)


def test_a_plain_broker_becomes_the_first_of_three() -> None:
    """It has had no port for controllers, so nobody knew an address of it."""
    with machines() as made:
        plain = {"node.id": 1, "listeners": f"PLAINTEXT://127.0.0.1:{made.clients[1]}", "log.dirs": made.folder / "node-1" / "data", "metrics.address": ""}
        first = Node(1, made.clients[1], plain, made.folder / "node-1").start()
        made.nodes[1] = first
        until("it is ready", first.is_ready, 60)
        assert makes_topic(first, "kept")
        assert first.stop() == 0
        made.grow()
        assert voters(made.nodes[2]) == [1, 2, 3]
        made.nodes[1].kill()
        until("the others decide", lambda: makes_topic(made.nodes[2], "later"), 30)
        eventually("the new topic reaches the other node", lambda: "later" in topics(made.nodes[3]))
        assert topics(made.nodes[3]) == {"kept", "later"}


def test_commands_wait_for_a_node_that_is_not_there_yet() -> None:
    """Each cause of a wait stays until the command has named it. With little time, the commands give up."""
    with machines() as made, contextlib.ExitStack() as stack:
        first = made.start(1, [1])
        assert makes_topic(first, "letters")
        # It looks for the quorum where none is.
        second = made.node(2, [3])
        impatient = made.folder / "impatient.properties"
        impatient.write_text(second.write_properties().read_text() + "request.timeout.ms=3000\ndefault.api.timeout.ms=3000\n")
        vote = ("metadata-quorum", "--command-config", second.write_properties(), "add-controller")
        copy = ("reassign-partitions", "--topic", "letters", "--replication-factor", "2", "--execute")
        log = made.folder / "commands.log"
        output = stack.enter_context(open(log, "ab"))
        commands = [subprocess.Popen([OTTLA, name, "--bootstrap-server", first.bootstrap, *rest], stdout=output, stderr=output) for name, *rest in (vote, copy)]
        for command in commands:
            stack.callback(command.kill)
        until("both wait", lambda: "Unable to read meta.properties" in log.read_text() and "2 replicas need 2 brokers" in log.read_text())
        second.start()
        until("the quorum does not know the node", lambda: "is not ready to receive requests. Trying" in log.read_text())
        said = tool("metadata-quorum", "--command-config", impatient, "add-controller", node=first, check=False)
        assert "TimeoutException" in said and "Added" not in said, said
        second.kill()
        made.start(2, [1])
        assert [command.wait(90) for command in commands] == [0, 0], log.read_text()
        assert voters(first) == [1, 2]
        until("it has two replicas", lambda: "Isr: 1,2" in tool("topics", "--describe", "--topic", "letters", node=first))


def test_the_first_node_joins_again_without_its_folder() -> None:
    """Its list names only itself. The others tell it of their quorum before it begins one."""
    with machines() as made:
        made.grow()
        assert makes_topic(made.nodes[1], "kept")
        made.nodes[1].kill()
        made.nodes[1].empty()
        made.start(1, [1])
        assert topics(made.nodes[1]) == {"kept"}, made.nodes[1].log
        until("it has a vote again", lambda: voters(made.nodes[1]) == [1, 2, 3], 30)
        until("it says what its list lacks", lambda: "controller.quorum.bootstrap.servers names 1 of 3 controllers" in made.nodes[1].log)


def test_a_second_cluster_ends_when_the_first_one_is_there() -> None:
    with machines() as made:
        made.grow()
        for node in made.nodes.values():
            node.kill()
        made.nodes[1].empty()
        second = made.start(1, [1])
        assert topics(second) == set()
        for number in (2, 3):
            made.node(number, [1, 2, 3]).start()
        until("the second cluster ends", lambda: second.process.poll() is not None, 30)
        assert "second metadata quorum" in second.log
        second.start()
        until("it does not begin again", lambda: second.process.poll() is not None, 30)
        second.empty()
        made.start(1, [1, 2, 3])
        until("it has a vote again", lambda: voters(made.nodes[1]) == [1, 2, 3], 30)


def test_a_node_joins_a_first_one_that_has_moved() -> None:
    with machines(2) as made:
        made.start(1, [1]).stop()
        made.controllers[1] = free_ports(1)[0]
        made.start(1, [1])
        made.start(2, [1])


def test_two_of_three_voters_move_at_once() -> None:
    """They know each other's new addresses from their configuration. The third one and a broker still have the old one."""
    with Cluster(outside=1) as cluster:
        old = cluster.nodes[1].settings["controller.quorum.voters"]
        moving, new = (cluster.nodes[1], cluster.nodes[2]), old
        for node in moving:
            node.kill()
            port, fresh = re.search(rf"{node.node_id}@127.0.0.1:(\d+)", old)[1], free_ports(1)[0]
            new = new.replace(f":{port}", f":{fresh}")
            node.settings["listeners"] = node.settings["listeners"].replace(f":{port}", f":{fresh}")
        for node in moving:
            node.settings["controller.quorum.voters"] = new
            node.start()
        cluster.until_ready(moving)
        for node in cluster.nodes.values():
            until(f"node {node.node_id} reaches the quorum", lambda node=node: makes_topic(node, f"made-on-{node.node_id}"), 30)
        # Now each vote counts.
        moving[0].kill()
        until("the others decide", lambda: makes_topic(cluster.nodes[4], "last"), 30)


def tear(log: pathlib.Path) -> None:
    """Ends the file with its longest record, of which one page is missing, as after a power failure. RocksDB's log has blocks of 32 KiB, with pieces of records."""
    written, at, begin, records = log.read_bytes(), 0, 0, []
    while at + 7 <= len(written):
        left = 32768 - at % 32768
        if left < 7:
            at += left
            continue
        _, length, kind = struct.unpack_from("<IHB", written, at)
        if kind in (1, 2):
            begin = at
        at += 7 + length
        if kind in (1, 4):
            records.append((begin, at))
    begin, end = max(records, key=lambda record: record[1] - record[0])
    page = (begin // 4096 + 1) * 4096
    log.write_bytes(written[:page] + bytes(4096) + written[page + 4096 : end])


def test_the_quorum_log_survives_a_power_failure() -> None:
    with machines(1) as made:
        node = made.start(1, [1])
        tool("topics", "--create", "--topic", "kept", node=node)
        sync_mark = node.folder / "data" / "quorum" / "SYNCED"
        before = sync_mark.read_bytes()
        tool("topics", "--create", "--topic", "large", "--partitions", 3000, node=node)
        node.kill()
        # The power fails before the sync of that write ends.
        sync_mark.write_bytes(before)
        tear(max((node.folder / "data" / "quorum").glob("*.log"), key=lambda file: file.stat().st_size))
        made.start(1, [1])
        assert topics(node) == {"kept"}
        assert "the last write to the quorum's log was incomplete" in node.log


@Schedule(seconds=15)
def test_a_copied_machine_is_kept_out() -> None:
    with machines(4) as made:
        made.grow()
        original = made.nodes[2]
        original.kill()
        shutil.copytree(original.folder / "data", made.folder / "copy" / "data")
        made.start(2, [1])
        original = made.nodes[2]
        settings = {**original.settings, "log.dirs": made.folder / "copy" / "data", "controller.quorum.bootstrap.servers": f"127.0.0.1:{made.controllers[1]}"}
        settings["listeners"] = f"PLAINTEXT://127.0.0.1:{made.clients[4]},CONTROLLER://127.0.0.1:{made.controllers[4]}"
        copy = Node(2, made.clients[4], settings, made.folder / "copy").start()
        try:
            until("the copy gives up", lambda: copy.process.poll() is not None, 60)
            assert "another process is node 2, too" in copy.log, copy.log
            others = made.nodes[1].log + made.nodes[3].log
            assert "another process says that it is this node, which is alive" in others
            assert original.process.poll() is None
            assert makes_topic(original, "later")
        finally:
            copy.kill()


def test_every_controller_answers_tools() -> None:
    with machines() as made:
        made.grow()
        outside = made.folder / "outside"
        port = free_ports(1)[0]
        settings = {**made.nodes[1].settings, "node.id": 9, "process.roles": "broker", "listeners": f"PLAINTEXT://127.0.0.1:{port}", "log.dirs": outside / "data"}
        made.nodes[9] = Node(9, port, settings, outside).start()
        until("node 9 is ready", made.nodes[9].is_ready, 60)

        def ask(number: int, name: str, *arguments: str) -> str:
            command = [OTTLA, name, "--bootstrap-controller", f"127.0.0.1:{made.controllers[number]}", *arguments]
            # Less than request.timeout.ms: a tool that gets its answer only with a second try does not pass.
            ran = subprocess.run(command, capture_output=True, text=True, timeout=25)
            assert ran.returncode == 0, ran.stdout + ran.stderr
            return ran.stdout

        for number in (1, 2, 3):
            status = ask(number, "metadata-quorum", "describe", "--status")
            assert CLUSTER_ID in status and re.search(r'CurrentObservers:.*"id": 9', status), status
            change = ["--entity-type", "brokers", "--entity-name", str(number % 3 + 1), "--alter"]
            assert "Completed" in ask(number, "configs", *change, "--add-config", "log.retention.ms=77000")
            assert re.search(r"kraft.version.*FinalizedVersionLevel: 1", ask(number, "features", "describe"))
        removed = tool("metadata-quorum", "remove-controller", "--controller-id", 3, node=made.nodes[1])
        assert "Removed KRaft controller 3" in removed and "did not answer" not in removed, removed


def test_a_broker_does_not_register_with_a_second_quorum() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, broker = cluster.nodes[1], cluster.nodes[2]
        tool("topics", "--create", "--topic", "letters", "--replica-assignment", 2, node=broker)
        tool("console-producer", "--topic", "letters", node=broker, given="Dearest\n")
        assert (broker.stop(), controller.stop()) == (0, 0)

        disk = (controller.folder / "data").rename(controller.folder / "unmounted")
        until("a second quorum runs", controller.start().is_ready)
        broker.start()
        until("the broker says why it waits", lambda: "two metadata quorums" in broker.log)
        assert broker.bootstrap not in tool("nodes", "--json", node=controller)

        controller.kill()
        controller.empty()
        disk.rename(controller.folder / "data")
        controller.start()
        cluster.until_ready()
        assert "Dearest" in tool("console-consumer", "--topic", "letters", "--partition", 0, "--offset", 0, "--max-messages", 1, node=broker)

        # The way out, if the first quorum is lost for good.
        broker.kill()
        controller.kill()
        controller.empty()
        (broker.folder / "data" / ".quorum.id").unlink()
        controller.start()

        obstacle = broker.folder / "data" / ".quorum.id.new"
        obstacle.mkdir()
        assert broker.start().process.wait(120) != 0 and "storing the id of the metadata quorum" in broker.log
        obstacle.rmdir()
        broker.start()
        cluster.until_ready()


def become_broker(node: Node) -> None:
    node.settings["process.roles"] = "broker"
    node.settings["listeners"] = f"PLAINTEXT://{node.bootstrap}"


def test_a_former_controller_does_not_register_with_a_second_quorum() -> None:
    with machines(2) as made:
        quorums = {number: f"{number}@127.0.0.1:{port}" for number, port in made.controllers.items()}
        former = made.node(1, [], controller_quorum_bootstrap_servers=None, controller_quorum_voters=quorums[1])
        until("it is ready", former.start().is_ready)
        create(former, "letters", "1")
        write(former, "letters", "kept")
        assert former.stop() == 0
        before = dict(former.settings)

        empty = made.node(2, [], controller_quorum_bootstrap_servers=None, controller_quorum_voters=quorums[2], process_roles="controller")
        empty.settings["listeners"] = f"CONTROLLER://127.0.0.1:{made.controllers[2]}"
        empty.start()
        become_broker(former)
        former.settings["controller.quorum.voters"] = quorums[2]
        former.start()
        until("it joins, or says why not", lambda: "two metadata quorums have this cluster id" in former.log or former.is_ready())
        assert not former.is_ready(), "it has joined the second quorum"

        former.kill()
        empty.kill()
        former.settings = before
        until("it is ready again", former.start().is_ready)
        assert read(former, "letters", "kept") == RECORDS


def test_a_former_controller_goes_on_as_a_broker_of_its_own_quorum() -> None:
    with machines() as made:
        made.grow()
        first, _, former = made.nodes.values()
        create(first, "letters", "3")
        write(first, "letters", "before")
        tool("metadata-quorum", "remove-controller", "--controller-id", 3, node=first)
        assert former.stop() == 0

        become_broker(former)
        until("it is ready", former.start().is_ready)
        write(former, "letters", "after")
        assert (read(former, "letters", "before"), read(former, "letters", "after")) == (RECORDS, RECORDS)
        assert "two metadata quorums" not in former.log


def test_a_former_controller_goes_on_as_a_broker_while_the_others_list_it_as_a_voter() -> None:
    with Cluster() as cluster:
        first, _, former = cluster.nodes.values()
        create(first, "letters", "3")
        write(first, "letters", "before")
        assert former.stop() == 0

        become_broker(former)
        former.settings["controller.quorum.voters"] = first.settings["controller.quorum.voters"].rsplit(",", 1)[0]
        cluster.restart(former)
        write(former, "letters", "after")
        assert (read(former, "letters", "before"), read(former, "letters", "after")) == (RECORDS, RECORDS)
        assert "two metadata quorums" not in former.log


LOST_METADATA = "has records, but has lost its metadata"
# Nodes that agree to begin a cluster are ready sooner than this.
FOUNDING_S = 4


def start_together(nodes: list[Node]) -> None:
    for node in nodes:
        node.start()
    for node in nodes:
        until(f"node {node.node_id} is ready", node.is_ready)


@contextlib.contextmanager
def voters_with_other_addresses() -> Iterator[list[Node]]:
    """Three voters with records. None can tell which address in `controller.quorum.bootstrap.servers` is its own."""
    with machines() as made:
        servers = ",".join(f"127.0.0.2:{port}" for port in made.controllers.values())
        for number, port in made.controllers.items():
            listeners = f"PLAINTEXT://127.0.0.1:{made.clients[number]},CONTROLLER://:{port}"
            advertised = f"PLAINTEXT://127.0.0.1:{made.clients[number]},CONTROLLER://127.0.0.1:{port}"
            made.node(number, [], listeners=listeners, advertised_listeners=advertised, controller_quorum_bootstrap_servers=servers)
        nodes = list(made.nodes.values())
        start_together(nodes)

        create(nodes[0], "letters", "1:2:3", "--config", "min.insync.replicas=2")
        write(nodes[0], "letters", "kept")
        yield nodes


def stop_together(nodes: list[Node]) -> None:
    for node in nodes:
        node.process.terminate()
    assert [node.process.wait(60) for node in nodes] == [0] * len(nodes)


def lose_metadata(node: Node) -> None:
    (node.folder / "data" / "quorum").rename(node.folder / "quorum")


def put_metadata_back(node: Node) -> None:
    node.kill()
    shutil.rmtree(node.folder / "data" / "quorum")
    (node.folder / "quorum").rename(node.folder / "data" / "quorum")


def assert_no_cluster_begins(nodes: list[Node], lost: list[Node]) -> None:
    def is_any_ready() -> bool:
        return any(node.is_ready() for node in nodes)

    until("they begin a cluster, or say why not", lambda: all(LOST_METADATA in node.log for node in lost) or is_any_ready())
    deadline = time.monotonic() + FOUNDING_S
    until("they have had time to begin one", lambda: is_any_ready() or time.monotonic() > deadline)
    assert not is_any_ready(), "a new cluster has begun over the records"


def assert_records_are_kept(node: Node) -> None:
    eventually("all replicas are in sync", lambda: in_sync(node, "letters") == [3], 60)
    assert read(node, "letters", "kept") == RECORDS


def test_voters_that_all_lost_their_metadata_begin_no_cluster() -> None:
    with voters_with_other_addresses() as nodes:
        stop_together(nodes)
        for node in nodes:
            lose_metadata(node)
            node.start()
        assert_no_cluster_begins(nodes, lost=nodes)

        for node in nodes:
            put_metadata_back(node)
        start_together(nodes)
        assert_records_are_kept(nodes[0])


def test_an_empty_voter_begins_no_cluster_with_two_that_lost_their_metadata() -> None:
    with voters_with_other_addresses() as nodes:
        empty, *lost = nodes
        stop_together(nodes)
        empty.empty()
        for node in lost:
            lose_metadata(node)
        for node in nodes:
            node.start()
        assert_no_cluster_begins(nodes, lost)

        for node in lost:
            put_metadata_back(node)
        start_together(lost)
        until("the empty node joins them", empty.is_ready)
        assert_records_are_kept(empty)


def test_one_voter_that_lost_its_metadata_comes_back_by_itself() -> None:
    with voters_with_other_addresses() as nodes:
        lost = nodes[0]
        assert lost.stop() == 0
        lose_metadata(lost)

        until("it is ready", lost.start().is_ready)
        assert_records_are_kept(lost)
        until_all_vote(lost, [1, 2, 3])
