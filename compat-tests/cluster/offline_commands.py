"""`ottla store` must not report success if it has left records out."""

import fcntl
import os
import re
import shutil
import subprocess

import releases
from confluent_kafka import Producer
from disks import store
from losses import RECORDS, create, damage, log_dirs, lose_power, read, write
from nodes import OTTLA, Cluster, Node, eventually, tool, until
from salvage import BLOCK_BYTES, messages, ottla_store


def write_newest(cluster: Cluster) -> Node:
    node = cluster.nodes[1]
    create(node, "records", "1")
    write(node, "records", "older")
    write(node, "records", "newest", 1)
    return node


def test_offline_check_reports_a_lost_end_after_a_kill() -> None:
    with Cluster(1) as cluster:
        node = write_newest(cluster)
        [data] = log_dirs(node)
        node.kill()
        assert "are intact" in ottla_store("check", data)

        cluster.restart(node)
        write(node, "records", "last-one", 1)
        node.kill()
        damage(node, b"last-one")
        ottla_store("backup", node.folder / "backup", data, code=1)
        said = ottla_store("check", data, code=1)
        assert "acknowledged writes are lost" in said and "may lack their newest writes" in said and "are intact" not in said, said

        ottla_store("backup", node.folder / "backup", data)
        cluster.restart(node)
        assert read(node, "records", "older") == RECORDS


def test_offline_commands_only_warn_of_a_lost_end_after_a_power_failure() -> None:
    with Cluster(1) as cluster:
        node = write_newest(cluster)
        lose_power(node)
        damage(node, b"newest")
        assert "may lack the newest" in ottla_store("backup", node.folder / "backup", *log_dirs(node))
        assert "may lack their newest writes" in store(node, "check")


def test_offline_backup_warns_of_a_lost_end_after_an_unproven_kill() -> None:
    for program in (OTTLA, releases.released(releases.VERSION_0_2)):
        with Cluster(1, kind=releases.of(program)) as cluster:
            node = write_newest(cluster)
            [data] = log_dirs(node)
            node.kill()
            # As on a file system that can go back while it is mounted.
            (data / "history" / "continuity").unlink(missing_ok=True)
            assert "WARN" not in ottla_store("backup", node.folder / "healthy", data)

            damage(node, b"newest")
            assert "may lack the newest" in ottla_store("backup", node.folder / "backup", data)


def test_offline_backup_refuses_a_lost_end_of_0_2() -> None:
    with Cluster(1, kind=releases.of(releases.released(releases.VERSION_0_2))) as cluster:
        node = write_newest(cluster)
        [data] = log_dirs(node)
        assert node.stop() == 0
        assert "WARN" not in ottla_store("backup", node.folder / "healthy", data)

        [file] = [file for file in data.glob("records/*.rec") if b"newest" in file.read_bytes()]
        os.truncate(file, file.read_bytes().find(b"newest") // BLOCK_BYTES * BLOCK_BYTES)
        assert "cp -a" in ottla_store("backup", node.folder / "backup", data, code=1)

        ottla_store("repair", "--yes", data)
        ottla_store("backup", node.folder / "repaired", data)


def test_offline_backup_refuses_a_damaged_or_missing_end() -> None:
    with Cluster(1) as cluster:
        node = write_newest(cluster)
        [data] = log_dirs(node)
        assert node.stop() == 0
        ottla_store("backup", node.folder / "healthy", data)
        assert "WARN" not in ottla_store("check", node.folder / "healthy")

        damage(node, b"newest")
        assert "cp -a" in ottla_store("backup", node.folder / "backup", data, code=1)
        ottla_store("repair", "--yes", data)
        ottla_store("backup", node.folder / "repaired", data)

        for file in data.glob("records/*.rec"):
            file.unlink()
        assert "cp -a" in ottla_store("backup", node.folder / "backup", data, code=1)
        assert not (node.folder / "backup").exists()


def test_offline_backup_of_a_broker_guards_against_the_retention_of_older_controllers() -> None:
    with Cluster(voters=1, outside=1, settings={"log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0}) as cluster:
        controller, holder = cluster.nodes.values()
        create(controller, "raised", "2", "--config", "retention.ms=1")
        store(controller, "backup", str(controller.folder / "backup"))
        tool("configs", "--alter", "--topic", "raised", "--add-config", "retention.ms=987654321", node=controller)
        note = log_dirs(holder)[0] / "history" / "retention.json"
        eventually("the broker knows it", lambda: note.exists() and "987654321" in note.read_text())
        write(controller, "raised", "kept")
        store(holder, "backup", str(holder.folder / "backup"))

        for node in (holder, controller):
            node.kill()
            node.empty()
            shutil.move(node.folder / "backup", log_dirs(node)[0])
        cluster.restart(controller)
        holder.start()
        eventually("the broker refuses", lambda: f"remove {note}" in holder.log, 15)
        assert holder.process.wait(30) != 0

        note.unlink()
        cluster.restart(holder)


def kill_with_spool(cluster: Cluster) -> list[bytes]:
    """Writes to the second of two nodes until its spool has the newest record. Returns all values."""
    first, node = cluster.nodes.values()
    [data] = log_dirs(node)
    # The writes of a single replica are synced, so they do not use the spool.
    create(first, "records", "2:1")
    spool = data / "records" / "spool"
    producer = Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 0, "log_level": 0})
    values: list[bytes] = []

    def append() -> bool:
        values.append(b"long-%d-" % len(values) + b"x" * 100_000)
        producer.produce("records", values[-1])
        assert producer.flush(20) == 0
        return spool.exists() and values[-1] in spool.read_bytes()

    until("the spool is in use", append, 10, pause_s=0)
    node.kill()
    return values


def test_offline_salvage_reads_the_spool() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        first, node = cluster.nodes.values()
        [data] = log_dirs(node)
        values = kill_with_spool(cluster)
        aside = shutil.copytree(data / "records", node.folder / "aside")
        # The broker may have drained its spool just before the kill.
        for path in aside.glob("*.rec"):
            if (position := path.read_bytes().find(values[-1][:20])) >= 0:
                with path.open("r+b") as file:
                    file.seek(position // BLOCK_BYTES * BLOCK_BYTES)
                    file.write(bytes(len(values[-1])))

        cluster.restart(node)
        [number] = re.findall(r'(?m)^(\d+): .*value "long-0-', ottla_store("salvage", aside))
        ottla_store("salvage", aside, "--bootstrap-server", first.bootstrap, "--to", "saved", "--only", number)
        saved = [message.value() for message in messages(first, "saved")]
        assert saved == values, f"{len(saved)} of {len(values)} records"


def test_offline_salvage_reports_a_last_write_that_has_left_no_trace() -> None:
    with Cluster(1) as cluster:
        node = write_newest(cluster)
        [data] = log_dirs(node)
        node.kill()
        ottla_store("salvage", data / "records")

        [file] = [file for file in data.glob("records/*.rec") if b"newest" in file.read_bytes()]
        os.truncate(file, file.read_bytes().find(b"newest") // BLOCK_BYTES * BLOCK_BYTES)
        assert "newest acknowledged writes" in ottla_store("salvage", data / "records", code=1)


def test_offline_backup_waits_for_another_one() -> None:
    with Cluster(1) as cluster:
        node = write_newest(cluster)
        [data] = log_dirs(node)
        other = os.open(data / "records", os.O_RDONLY)
        fcntl.flock(other, fcntl.LOCK_EX)
        with subprocess.Popen([OTTLA, "store", "backup", node.folder / "backup", data], stderr=subprocess.PIPE, text=True) as backup:
            try:
                assert backup.stderr and "waiting for another backup" in backup.stderr.readline()
                assert not (node.folder / "backup").exists()
            finally:
                os.close(other)
            assert backup.wait(60) == 0
