"""Controllers from a backup bring back settings that would delete the records of an intact broker."""

import contextlib
import pathlib
import re
import shlex
import shutil
import subprocess

from disk_policy import small_disk
from disks import store
from joining import machines, ready
from losses import RECORDS, create, log_dirs, read, write
from lost_voters import until_it_says
from nodes import OTTLA, Cluster, Node, eventually, tool
from old_copies import reassign
from replication import in_sync
from restored_metadata import back_up, described, restore
from runner import Schedule
from snapshots import rolled_back

RAISED = "retention.ms=987654321"


def refusal(cluster: Cluster) -> tuple[Node, str]:
    """Restores the controller to a shorter retention. Returns the broker, and why it does not start."""
    controller, holder = cluster.nodes.values()
    create(controller, "raised", "2", "--config", "retention.ms=1")
    create(controller, "lowered", "2", "--config", "retention.ms=-1")
    create(controller, "table", "2", "--config", "cleanup.policy=compact")
    store(controller, "backup", str(cluster.folder / "backup"))

    for topic, config in [("table", "cleanup.policy=delete"), ("lowered", "retention.ms=1"), ("raised", "retention.ms=987654321")]:
        tool("configs", "--alter", "--topic", topic, "--add-config", config, node=controller)
    note = log_dirs(holder)[0] / "history" / "retention.json"
    eventually("the broker knows it", lambda: note.exists() and "987654321" in note.read_text())
    write(controller, "raised", "kept")

    restore_controller(cluster)
    for _ in range(2):
        said = refusal_of(holder)
        assert sorted(re.findall(r"--topic (\S+)", said)) == ["raised", "table"], said
    return holder, said


def restore_controller(cluster: Cluster) -> None:
    """The broker stays down."""
    controller, holder = cluster.nodes.values()
    assert holder.stop() == 0 and controller.stop() == 0
    shutil.rmtree(log_dirs(controller)[0])
    shutil.move(cluster.folder / "backup", log_dirs(controller)[0])
    cluster.restart(controller)


def refusal_of(node: Node) -> str:
    return subprocess.run([OTTLA, "serve", node.write_properties()], capture_output=True, text=True, timeout=60).stderr


def run_printed_commands(cluster: Cluster, said: str) -> None:
    [address] = re.findall(r"CONTROLLER://([^,]+)", cluster.nodes[1].settings["listeners"])
    for command in re.findall(r"(?m)^ottla (configs .*)$", said):
        subprocess.run([OTTLA, *shlex.split(command.replace("CONTROLLER", address))], check=True, capture_output=True)


def new_cluster() -> Cluster:
    return Cluster(voters=1, outside=1, settings={"log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0})


def test_the_printed_commands_undo_a_restored_retention() -> None:
    with new_cluster() as cluster:
        holder, said = refusal(cluster)
        run_printed_commands(cluster, said)
        cluster.restart(holder)
        assert read(holder, "raised", "kept") == RECORDS


def test_the_printed_commands_also_undo_other_restored_settings_that_delete() -> None:
    later = {
        "lag": "min.compaction.lag.ms=604800000",
        "tombstones": "delete.retention.ms=604800000",
        "full": "ottla.disk.full.policy=refuse",
        "bucket": "remote.log.delete.on.disable=false",
    }
    with new_cluster() as cluster:
        controller, holder = cluster.nodes.values()
        create(controller, "lag", "2", "--config", "cleanup.policy=compact", "--config", "max.compaction.lag.ms=1000")
        create(controller, "tombstones", "2", "--config", "cleanup.policy=compact")
        create(controller, "full", "2", "--config", "ottla.disk.full.policy=delete")
        create(controller, "bucket", "2", "--config", "remote.storage.enable=false", "--config", "remote.log.delete.on.disable=true")
        store(controller, "backup", str(cluster.folder / "backup"))
        tool("configs", "--alter", "--topic", "lag", "--delete-config", "max.compaction.lag.ms", node=holder)
        for topic, config in later.items():
            tool("configs", "--alter", "--topic", topic, "--add-config", config, node=holder)

        restore_controller(cluster)
        run_printed_commands(cluster, refusal_of(holder))
        cluster.restart(holder)
        for topic, config in later.items():
            assert config in tool("configs", "--describe", "--topic", topic, node=holder)


def test_a_person_can_accept_a_restored_retention() -> None:
    with new_cluster() as cluster:
        holder, said = refusal(cluster)
        [note] = re.findall(r"remove (\S+)$", said)
        subprocess.run(["rm", note], check=True)
        cluster.restart(holder)
        eventually("they are deleted", lambda: f"raised:0:{RECORDS}" in tool("get-offsets", "--topic", "raised", "--time", "earliest", node=holder))


def test_controllers_with_restored_metadata_set_the_later_retention_again() -> None:
    for voters in (1, 3):
        cluster = Cluster(voters, settings={"log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0})
        for node in cluster.nodes.values():
            node.settings["metadata.log.dir"] = node.folder / "metadata"
        with cluster:
            check_reapplied(cluster)


def test_older_metadata_in_the_only_log_directory_delete_nothing_even_with_a_damaged_note() -> None:
    with Cluster(1, settings={"log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0}) as cluster:
        node = cluster.nodes[1]
        [data] = log_dirs(node)
        create(node, "raised", "1", "--config", "retention.ms=1")
        store(node, "backup", str(node.folder / "backup"))
        tool("configs", "--alter", "--topic", "raised", "--add-config", "retention.ms=987654321", node=node)
        note = data / "history" / "controller-retention.json"
        eventually("it is noted", lambda: note.exists() and "987654321" in note.read_text())
        write(node, "raised", "kept")

        assert node.stop() == 0
        shutil.rmtree(data / "quorum")
        (node.folder / "backup" / "quorum").rename(data / "quorum")
        intact = note.read_text()
        note.write_text(intact[:-9])
        assert node.start().process.wait(60) != 0 and f"remove {note}" in node.log

        note.write_text(intact)
        cluster.restart(node)
        assert "retention.ms=987654321" in tool("configs", "--describe", "--topic", "raised", node=node)
        assert read(node, "raised", "kept") == RECORDS


def test_a_run_without_a_log_directory_keeps_the_retention_of_its_topics_noted() -> None:
    with Cluster(1, settings={"log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0}, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        first, second = log_dirs(node)
        topics = [f"raised{number}" for number in range(4)]
        for topic in topics:
            create(node, topic, "1", "--config", "retention.ms=1")
        store(node, "backup", str(node.folder / "backup"))
        for topic in topics:
            tool("configs", "--alter", "--topic", topic, "--add-config", "retention.ms=987654321", node=node)
            write(node, topic, "kept")

        assert node.stop() == 0
        away = second.rename(node.folder / "away")
        cluster.restart(node)
        assert node.stop() == 0
        away.rename(second)

        shutil.rmtree(first / "quorum")
        [saved] = node.folder.glob("backup/*/quorum")
        saved.rename(first / "quorum")
        cluster.restart(node)
        for topic in topics:
            assert "retention.ms=987654321" in tool("configs", "--describe", "--topic", topic, node=node), topic


def raise_retention(node: Node, topic: str, directory: pathlib.Path) -> None:
    tool("configs", "--alter", "--topic", topic, "--add-config", RAISED, node=node)
    eventually("it is noted", lambda: any("987654321" in note.read_text() for note in directory.glob("history/*retention.json")))


def is_raised(node: Node, topic: str) -> bool:
    return RAISED in tool("configs", "--describe", "--topic", topic, node=node)


def test_a_log_directory_that_has_missed_a_restore_sets_the_later_retention_again() -> None:
    with Cluster(1, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        first, second = log_dirs(node)
        create(node, "raised", "1", "--config", "retention.ms=3600000")
        store(node, "backup", str(node.folder / "backup"))
        raise_retention(node, "raised", second)
        assert node.stop() == 0

        away = second.rename(node.folder / "away")
        shutil.rmtree(first)
        shutil.move(next(node.folder.glob(f"backup/*-{first.name}")), first)
        cluster.restart(node)
        assert not is_raised(node, "raised")
        assert node.stop() == 0

        away.rename(second)
        assert node.start().process.wait(60) != 0 and "ottla.restore.partial=true" in node.log
        node.settings["ottla.restore.partial"] = "true"
        cluster.restart(node)
        assert is_raised(node, "raised")


@Schedule(seconds=12)
def test_the_backup_of_an_observer_sets_the_later_retention_again() -> None:
    with machines(2) as (voter, observer):
        ready(voter.start("--cluster"))
        ready(observer.start("--join", voter.bootstrap))
        create(voter, "raised", "2", "--config", "retention.ms=3600000")
        back_up(voter)
        raise_retention(voter, "raised", log_dirs(observer)[0])
        back_up(observer)

        for machine in (observer, voter):
            machine.kill()
            machine.empty()
            shutil.copytree(machine.folder / "backup", log_dirs(machine)[0])
        until_it_says(voter.start(), "ottla.restore.alone=true")
        voter.kill()
        voter.settings["ottla.restore.alone"] = "true"
        ready(voter.start(), observer.start())
        assert is_raised(observer, "raised")


@Schedule(seconds=12)
def test_a_broker_that_came_too_late_for_a_restore_knows_the_later_retention_in_the_next() -> None:
    with new_cluster() as cluster:
        controller, late = cluster.nodes.values()
        assert late.stop() == 0
        tool("cluster", "unregister", "--id", late.node_id, node=controller)
        create(controller, "records", "1", "--config", "retention.ms=3600000")
        back_up(controller)

        cluster.restart(late)
        reassign(controller, "--execute", [2])
        eventually("it has moved", lambda: "\tReplicas: 2\t" in described(controller))
        raise_retention(controller, "records", log_dirs(late)[0])
        write(controller, "records", "kept")

        restore(cluster, controller)
        cluster.restart(controller)
        eventually("the old copy leads", lambda: "Leader: 1" in described(controller))
        run_printed_commands(cluster, refusal_of(late))
        cluster.restart(late)
        eventually("the newer copy is kept", lambda: "has gone on without this broker's copy" in late.log)

        restore(cluster, controller)
        cluster.restart(controller)
        assert late.start().process.wait(60) != 0 and RAISED in late.log.splitlines()[-2]


@Schedule(seconds=8)
def test_a_broker_that_follows_a_controllers_snapshot_keeps_the_later_retention() -> None:
    with Cluster(voters=1, outside=1, log_dirs=2) as cluster:
        controller, holder = cluster.nodes.values()
        first, second = log_dirs(holder)
        create(controller, "raised", "2", "--config", "retention.ms=3600000")
        with rolled_back(controller):
            raise_retention(controller, "raised", first)
            assert holder.stop() == 0
        cluster.restart(controller)
        for number in range(10):
            create(controller, f"other-{number}", "1")

        holder.settings["log.dirs"] = f"{second},{first}"
        assert "two histories" in refusal_of(holder)
        (second / ".quorum.id").unlink()
        run_printed_commands(cluster, refusal_of(holder))
        cluster.restart(holder)
        assert is_raised(holder, "raised")


def check_reapplied(cluster: Cluster) -> None:
    nodes = list(cluster.nodes.values())
    create(nodes[0], "raised", ":".join(map(str, cluster.nodes)), "--config", "retention.ms=1")
    for node in nodes:
        store(node, "backup", str(node.folder / "backup"))
    tool("configs", "--alter", "--topic", "raised", "--add-config", "retention.ms=987654321,retention.bytes=99999999", node=nodes[0])
    notes = [log_dirs(node)[0] / "history" / "controller-retention.json" for node in nodes]
    eventually("all know it", lambda: all(note.exists() and "987654321" in note.read_text() for note in notes))
    write(nodes[0], "raised", "kept")

    for node in nodes:
        node.kill()
        shutil.rmtree(node.folder / "metadata")
        [saved] = node.folder.glob("backup/*metadata")
        saved.rename(node.folder / "metadata")
        assert node.start().process.wait(60) != 0 and "ottla.restore.partial=true" in node.log
        node.settings["ottla.restore.partial"] = "true"
    for node in nodes:
        node.start()
    cluster.until_ready()
    assert "retention.ms=987654321" in tool("configs", "--describe", "--topic", "raised", node=nodes[0])
    assert "retention.bytes=99999999" not in tool("configs", "--describe", "--topic", "raised", node=nodes[0]), "no limit is lowered"
    eventually("the logs are compared", lambda: in_sync(nodes[0], "raised") == [len(nodes)])
    assert read(nodes[0], "raised", "kept") == RECORDS

    tool("configs", "--alter", "--topic", "raised", "--add-config", "retention.ms=12345", node=nodes[0])
    assert nodes[0].stop() == 0
    cluster.restart(nodes[0])
    assert "retention.ms=12345" in tool("configs", "--describe", "--topic", "raised", node=nodes[0])


def test_a_broker_notes_a_retention_that_is_raised_just_before_its_stop() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, holder = cluster.nodes.values()
        create(controller, "records", "2")
        for retention_ms in range(900_000_001, 900_000_004):
            tool("configs", "--alter", "--topic", "records", "--add-config", f"retention.ms={retention_ms}", node=holder)
            assert holder.stop() == 0
            assert str(retention_ms) in (log_dirs(holder)[0] / "history" / "retention.json").read_text()
            cluster.restart(holder)


def fill_to_the_last_byte(node: Node) -> None:
    (log_dirs(node)[0] / "records" / "ballast").unlink(missing_ok=True)
    with contextlib.suppress(OSError), open(log_dirs(node)[0] / "records" / "filler", "ab", buffering=0) as filler:
        while filler.write(bytes(1 << 20)):
            pass


def test_a_restore_does_not_trust_a_note_that_a_full_disk_has_left_outdated() -> None:
    with small_disk({}, outside=2, node_id=2) as cluster:
        controller, holder, removed = cluster.nodes.values()
        history = log_dirs(holder)[0] / "history"
        create(controller, "raised", "2", "--config", "retention.ms=123456789")
        write(controller, "raised", "kept")
        store(controller, "backup", str(cluster.folder / "backup"))
        eventually("the broker has noted it", lambda: "123456789" in (history / "retention.json").read_text())
        assert removed.stop() == 0

        fill_to_the_last_byte(holder)
        tool("configs", "--alter", "--topic", "raised", "--add-config", "retention.ms=-1", node=controller)
        eventually("the disk takes no note", lambda: "cannot note the topics' retention" in holder.log)
        tool("cluster", "unregister", "--id", removed.node_id, node=controller)
        eventually("a rare note gets spare space", lambda: '"ids":[1,2]' in (history / "brokers.json").read_text(), 20)

        holder.kill()
        assert controller.stop() == 0
        controller.empty()
        shutil.move(cluster.folder / "backup", log_dirs(controller)[0])
        cluster.restart(controller)
        holder.start()
        assert holder.process.wait(30) != 0
        assert f"remove {history}/retention.json.tmp" in holder.log

        (history / "retention.json.tmp").unlink()
        cluster.restart(holder)
