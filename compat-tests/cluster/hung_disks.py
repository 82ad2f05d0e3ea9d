"""Disks that hang without an error."""

import contextlib
import pathlib
import subprocess
import time
import urllib.error

from confirmed_retention import EAGER, write_one_key
from load import Writer, read_all
from losses import RECORDS, create, log_dirs, read, write
from nodes import Cluster, Node, eventually, free_ports, pause, resume, tool, until
from replication import SHORT_SESSIONS, Load, in_sync, until_in_sync
from runner import Schedule
from scrubs import OFTEN, rot
from status_pages import page
from wire.connection import Closed, Connection

# Followers that lag must not be what shrinks the ISR.
SETTINGS = {**SHORT_SESSIONS, "ottla.disk.stall.timeout.ms": 3000, "replica.lag.time.max.ms": 300_000}
TIERED = ("--config", "remote.storage.enable=true", "--config", f"segment.bytes={1 << 20}")
KILOBYTE = "x" * 1000


def prepare(cluster: Cluster, node: Node, below: str) -> pathlib.Path:
    """Returns a path. While it exists, the node's files in the folder `below` hang."""
    library = cluster.folder / "hang.so"
    switch = cluster.folder / "hangs"
    subprocess.run(["cc", "-std=c23", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("hang.c")], check=True)

    node.within = ("env", f"LD_PRELOAD={library}", f"HANG_WHILE={switch}", f"HANG_BELOW={node.folder.name}/{below}/")
    node.settings["metrics.address"] = f"127.0.0.1:{free_ports(1)[0]}"
    return switch


def place_new_replicas(node: Node, directory: int) -> None:
    other = log_dirs(node)[1 - directory]
    tool("configs", "--alter", "--broker", node.node_id, "--add-config", f"cordoned.log.dirs={other}", node=node)


def is_healthy(node: Node) -> bool:
    try:
        page(node, "/healthz")
    except urllib.error.HTTPError:
        return False
    return True


def refusal(node: Node, path: str) -> str:
    try:
        page(node, path)
    except urllib.error.HTTPError as error:
        return error.read().decode()
    return ""


def passes_on_as_controller(node: Node) -> bool:
    """The leader trusts the user that a controller names, so one with old passwords must pass nothing on."""
    change = {"ResourceType": 2, "ResourceName": "idle", "Configs": [{"Name": "retention.ms", "ConfigOperation": 0, "Value": "-1"}]}
    with contextlib.closing(Connection(node.settings["listeners"].rpartition("//")[2])) as connection:
        connection.send("IncrementalAlterConfigs", 1, {"Resources": [change], "ValidateOnly": True})
        try:
            return bool(connection.receive("IncrementalAlterConfigs", 1, 30)["Responses"][0]["ErrorCode"] == 0)
        except Closed:
            return False


@Schedule(seconds=20)
def test_a_node_with_a_hung_disk_hands_over_and_comes_back() -> None:
    """Its metadata log hangs, too, so it does not hear of the new leaders."""
    cluster = Cluster(settings=SETTINGS)
    well, _, sick = cluster.nodes.values()
    switch = prepare(cluster, sick, "data")
    with cluster, Load(cluster, per_second=100):
        create(well, "idle", "3:1:2")
        write(well, "idle", "before")

        switch.touch()
        until("it turns clients away", lambda: "it serves no clients" in sick.log)
        until("it has left the ISR", lambda: set(in_sync(well) + in_sync(well, "idle")) == {2})
        assert not is_healthy(sick)
        write(well, "idle", "meanwhile")
        assert "cannot follow the cluster's metadata" in refusal(sick, "/api/topics")
        assert not passes_on_as_controller(sick)

        switch.unlink()
        until("it is healthy", lambda: is_healthy(sick))
        until_in_sync(cluster, topic="idle")
        assert read(sick, "idle", "meanwhile") == RECORDS
        assert passes_on_as_controller(sick)


@Schedule(seconds=15)
def test_a_broker_with_a_hung_disk_leaves_the_isr_and_obeys_sigterm() -> None:
    cluster = Cluster(voters=1, outside=1, settings=SETTINGS)
    well, sick = cluster.nodes.values()
    switch = prepare(cluster, sick, "data/records")
    with cluster:
        create(well, "records", "2:1")
        write(well, "records", "before")

        switch.touch()
        writer = Writer("meanwhile", well.bootstrap, "records", 100).start()
        try:
            until("the other broker takes the records", lambda: writer.acked)
        finally:
            writer.stop()
        assert not is_healthy(sick)
        assert sick.stop() == 143

        switch.unlink()
        cluster.restart(sick)
        until_in_sync(cluster, 2)
        assert read(sick, "records", "before") == RECORDS
        assert read(sick, "records", "meanwhile") == len(writer.acked)


@Schedule(seconds=10)
def test_a_former_leader_drops_the_write_that_its_hung_disk_completes_late() -> None:
    """The leader changes long before ottla.disk.stall.timeout.ms."""
    cluster = Cluster(voters=1, outside=1, settings=SHORT_SESSIONS)
    well, sick = cluster.nodes.values()
    switch = prepare(cluster, sick, "data/records")
    with cluster:
        create(well, "records", "2:1")
        write(well, "records", "before", 1)

        switch.touch()
        once = [f"--producer-property={setting}" for setting in ("acks=1", "retries=0", "request.timeout.ms=1000")]
        tool("console-producer", "--topic", "records", *once, node=well, given="late\n", check=False)
        pause(sick)
        until("it is fenced", lambda: "broker fenced" in well.log)
        write(well, "records", "first", 1)
        write(well, "records", "second", 1)
        resume(sick)
        until("it knows its successor", lambda: "Leader: 1" in tool("topics", "--describe", "--topic", "records", node=sick))
        # Time for a fetch that must not happen.
        time.sleep(0.5)

        switch.unlink()
        write(well, "records", "after", 1)
        until_in_sync(cluster, 2)
        values = [record.value for record in read_all(well.bootstrap, "records", 1, "rack-2")]
        assert values == ["before-0", "first-0", "second-0", "after-0"], values


@Schedule(seconds=10)
def test_a_hung_disk_does_not_stop_the_other_log_directory() -> None:
    cluster = Cluster(voters=1, outside=1, settings=SETTINGS, log_dirs=2)
    well, sick = cluster.nodes.values()
    switch = prepare(cluster, sick, "more/records")
    with cluster:
        # One in each directory. They share a fetcher.
        for topic in ("one", "two"):
            create(well, topic, "1:2")
            write(well, topic, "before", 1)

        switch.touch()
        for topic in ("one", "two", "one"):
            write(well, topic, "meanwhile", 1)
        assert sorted(in_sync(well, "one") + in_sync(well, "two")) == [1, 2]

        for topic in ("new", "newer"):
            create(well, topic, "2")
            write(well, topic, "meanwhile", 1)


def test_a_broker_stops_while_a_read_of_its_scrub_hangs() -> None:
    cluster = Cluster(voters=1, settings=SETTINGS | {"ottla.disk.scrub.interval.ms": 200})
    node = cluster.nodes[1]
    switch = prepare(cluster, node, "data/records")
    node.within += ("HANG_READS=1",)
    with cluster:
        create(node, "records", "1")
        write(node, "records", "before")

        switch.touch()
        until("the read hangs", lambda: "does not answer" in node.log)
        node.process.terminate()
        # A stop that takes long is cut short because of the disk.
        assert node.process.wait(30) in (0, 143)

        switch.unlink()
        cluster.restart(node)
        assert read(node, "records", "before") == RECORDS


@Schedule(seconds=15)
def test_a_log_directory_that_hangs_stops_no_mending_in_another_one() -> None:
    cluster = Cluster(voters=1, outside=2, log_dirs=2, settings=OFTEN)
    controller, node, source = cluster.nodes.values()
    switch = prepare(cluster, node, "data/records")
    node.within += ("HANG_READS=1",)
    # More than are mended at a time.
    directories = {f"hung-{number}": 0 for number in range(5)} | {"well": 1}
    with cluster:
        for topic, directory in directories.items():
            place_new_replicas(node, directory)
            create(controller, topic, "2:3")
            write(controller, topic, topic)
        assert source.stop() == 0
        for topic, directory in directories.items():
            rot(node, f"{topic}-17".encode(), directory)
        eventually("all wait for a copy", lambda: node.log.count("cannot get missing records yet") >= len(directories), 30)

        switch.touch()
        # Each mender tries again within a second.
        time.sleep(3)
        cluster.restart(source)
        eventually("it is mended", lambda: "has all records again that any replica has topic=well" in node.log, 30)


@Schedule(seconds=20)
def test_compaction_goes_on_beside_a_pass_that_hangs() -> None:
    """No client writes to that directory, so only the pass can show that it hangs."""
    rate = "log.cleaner.io.max.bytes.per.second"
    cluster = Cluster(voters=1, log_dirs=2, settings=SETTINGS | {"log.cleaner.backoff.ms": 100})
    node = cluster.nodes[1]
    switch = prepare(cluster, node, "more/records")
    with cluster:
        tool("configs", "--alter", "--broker", 1, "--add-config", f"{rate}=1", node=node)
        for directory, topic in enumerate(("well", "hung")):
            place_new_replicas(node, directory)
            create(node, topic, "1", *EAGER, "--config=flush.messages=1")
        write_one_key(node, "hung")

        switch.touch()
        tool("configs", "--alter", "--broker", 1, "--delete-config", rate, node=node)
        until("the pass hangs", lambda: "does not answer" in node.log)
        write_one_key(node, "well")
        eventually("the other topic is compacted", lambda: read(node, "well", "value") < RECORDS, 30)

        switch.unlink()
        until("it is healthy", lambda: is_healthy(node))
        eventually("the pass ends", lambda: read(node, "hung", "value") < RECORDS, 30)
        assert read_all(node.bootstrap, "hung", 1, "")[-1].value == f"value-{RECORDS - 1}"


def add_bucket(cluster: Cluster) -> pathlib.Path:
    bucket = cluster.folder / "bucket"
    bucket.mkdir()
    cluster.nodes[1].settings |= {"ottla.bucket.url": bucket.as_uri(), "ottla.bucket.interval.ms": 100}
    return bucket


def until_archived(bucket: pathlib.Path, least_bytes: int) -> None:
    until("some are archived", lambda: sum(path.stat().st_size for path in bucket.rglob("*") if path.is_file()) > least_bytes)


def check_retention_goes_on(key: str) -> None:
    cluster = Cluster(voters=1, log_dirs=2, settings=SETTINGS | {"log.retention.check.interval.ms": 200, "log.initial.task.delay.ms": 0})
    node = cluster.nodes[1]
    bucket = add_bucket(cluster) if key.startswith("local.") else None
    switch = prepare(cluster, node, "more")
    with cluster:
        for directory, topic in enumerate(("well", "hung")):
            place_new_replicas(node, directory)
            create(node, topic, "1", *(TIERED if bucket else ()))
            write(node, topic, KILOBYTE, 4000)
        if bucket:
            until_archived(bucket, 5 << 20)

        switch.touch()
        tool("configs", "--alter", "--topic", "hung", "--add-config", f"{key}=1", node=node)
        until("its retention hangs", lambda: "does not answer" in node.log)
        tool("configs", "--alter", "--topic", "well", "--add-config", f"{key}=1", node=node)
        eventually("the other one goes on", lambda: "dropped records from the disk topic=well" in node.log, 30)


@Schedule(seconds=10)
def test_retention_goes_on_beside_a_log_directory_that_hangs() -> None:
    check_retention_goes_on("retention.ms")


@Schedule(seconds=10)
def test_local_retention_goes_on_beside_a_log_directory_that_hangs() -> None:
    check_retention_goes_on("local.retention.ms")


@Schedule(seconds=20)
def test_a_full_disk_evicts_beside_a_log_directory_that_hangs() -> None:
    cluster = Cluster(voters=1, log_dirs=2, settings=SETTINGS | {"ottla.disk.budget.bytes": 64 << 20})
    node = cluster.nodes[1]
    bucket = add_bucket(cluster)
    switch = prepare(cluster, node, "more")
    with cluster:
        for directory, topic in enumerate(("well", "hung")):
            place_new_replicas(node, directory)
            create(node, topic, "1", *TIERED)
        # These are the oldest records, so they are evicted first.
        write(node, "hung", KILOBYTE, 4000)
        until_archived(bucket, 2 << 20)

        switch.touch()
        for _ in range(16):
            write(node, "well", KILOBYTE, 5000)
        assert "does not answer" in node.log
