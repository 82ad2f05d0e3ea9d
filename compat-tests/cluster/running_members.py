"""Members of groups keep running while their partition loses records that they have read. They must read all new ones.

As a program, this file is one member: running_members.py CLIENT ADDRESS. It prints each value.
"""

import asyncio
import contextlib
import functools
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator

import aiokafka
import confluent_kafka
from disks import store
from losses import create, log_dirs, write
from lost_tails import SETTINGS, committed, lose_writes, prepare
from nodes import Cluster, eventually, tool
from restored_producers import with_controller_apart
from share import TOPIC

# A session that ends would hide the fault.
SESSION_MS = 300_000
QUICK = SETTINGS | {"group.initial.rebalance.delay.ms": 0}


async def read_with_aiokafka(group: str, address: str) -> None:
    """It knows no leader epochs."""
    consumer = aiokafka.AIOKafkaConsumer(
        TOPIC,
        bootstrap_servers=address,
        group_id=group,
        auto_offset_reset="earliest",
        auto_commit_interval_ms=200,
        session_timeout_ms=SESSION_MS,
    )
    async with consumer:
        async for record in consumer:
            print(record.value.decode(), flush=True)


def read_with_librdkafka(group: str, address: str, protocol: str) -> None:
    settings: dict[str, str | int] = {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 200, "log_level": 0}
    consumer = confluent_kafka.Consumer({"bootstrap.servers": address, "group.id": group, "group.protocol": protocol, **settings})
    consumer.subscribe([TOPIC])
    while True:
        if (record := consumer.poll(1)) is not None and not record.error():
            print((record.value() or b"").decode(), flush=True)


CLIENTS: dict[str, Callable[[str, str], None]] = {
    "aiokafka": lambda group, address: asyncio.run(read_with_aiokafka(group, address)),
    "librdkafka": functools.partial(read_with_librdkafka, protocol="classic"),
    "librdkafka-848": functools.partial(read_with_librdkafka, protocol="consumer"),
}


class Members:
    """One for each client, each in a group of its own."""

    def __init__(self, cluster: Cluster, node_id: int = 1) -> None:
        self.node = cluster.nodes[node_id]
        self.outputs = {client: cluster.folder / f"{client}.out" for client in CLIENTS}
        self.processes: list[subprocess.Popen[bytes]] = []
        for client, path in self.outputs.items():
            with path.open("w") as output:
                command = [sys.executable, __file__, client, self.node.bootstrap]
                self.processes.append(subprocess.Popen(command, stdout=output, stderr=output))

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def wait_for_commits(self, offset: int) -> None:
        eventually(f"all have committed {offset}", lambda: all(committed(self.node, group) == offset for group in CLIENTS), 60)

    def has_read(self, client: str, values: set[str]) -> bool:
        return values <= set(self.outputs[client].read_text().splitlines())

    @contextlib.contextmanager
    def read_through_loss(self) -> Iterator[None]:
        """The caller loses the records "lost". The members go on only when the log has passed their positions again."""
        write(self.node, TOPIC, "lost", 5)
        self.wait_for_commits(10)
        for process in self.processes:
            process.send_signal(signal.SIGSTOP)

        yield

        write(self.node, TOPIC, "new", 20)
        for process in self.processes:
            process.send_signal(signal.SIGCONT)
        new = {f"new-{number}" for number in range(20)}
        for client in CLIENTS:
            eventually(f"{client} has all new records", functools.partial(self.has_read, client, new), 60)
        self.wait_for_commits(25)


def test_running_members_skip_nothing_after_an_unclean_election() -> None:
    with Cluster(voters=1, outside=2, settings=QUICK) as cluster:
        first, leader, behind = cluster.nodes.values()
        prepare(cluster, "2:3")
        assert behind.stop() == 0
        with contextlib.closing(Members(cluster)) as members, members.read_through_loss():
            assert leader.stop() == 0
            cluster.restart(behind)
            tool("leader-election", "--election-type", "unclean", "--topic", TOPIC, "--partition", 0, node=first)

        fenced = [line for line in first.log.splitlines() if "must join again" in line]
        assert len(fenced) == 1 and "group=aiokafka" in fenced[0], fenced


def test_running_members_skip_nothing_after_a_power_failure_of_a_single_node() -> None:
    with Cluster(voters=1, settings=QUICK) as cluster:
        prepare(cluster, "1")
        with contextlib.closing(Members(cluster)) as members:
            members.wait_for_commits(5)
            with members.read_through_loss():
                lose_writes(cluster, members.node, b"lost-0")


def test_running_members_skip_nothing_if_the_first_start_of_a_restored_broker_fails() -> None:
    """With a controller apart, the only broker leads only a moment after its registration."""
    with with_controller_apart(QUICK, brokers=1) as cluster:
        node = cluster.nodes[2]
        for topic in ("__consumer_offsets", TOPIC):
            create(node, topic, "2")
        write(node, TOPIC, "kept", 5)
        with contextlib.closing(Members(cluster, node.node_id)) as members:
            members.wait_for_commits(5)
            store(node, "backup", str(cluster.folder / "backup"))

            with members.read_through_loss():
                assert node.stop() == 0
                shutil.rmtree(log_dirs(node)[0])
                shutil.move(cluster.folder / "backup", log_dirs(node)[0])
                # A broker that is no controller judges this setting right after its registration.
                node.settings["ottla.bucket.url"] = f"file://{node.write_properties()}/bucket"
                assert node.start().process.wait(60) != 0
                assert node.log.count("broker registered") == 2, node.log
                del node.settings["ottla.bucket.url"]
                cluster.restart(node)


def test_running_members_skip_nothing_after_the_restore_of_a_single_node() -> None:
    with Cluster(voters=1, settings=QUICK) as cluster:
        node = cluster.nodes[1]
        prepare(cluster, "1")
        with contextlib.closing(Members(cluster)) as members:
            members.wait_for_commits(5)
            store(node, "backup", str(cluster.folder / "backup"))
            # The restored node uses the leader epoch of this start again.
            assert node.stop() == 0
            cluster.restart(node)

            with members.read_through_loss():
                assert node.stop() == 0
                shutil.rmtree(log_dirs(node)[0])
                shutil.move(cluster.folder / "backup", log_dirs(node)[0])
                cluster.restart(node)


if __name__ == "__main__":
    CLIENTS[sys.argv[1]](*sys.argv[1:])
