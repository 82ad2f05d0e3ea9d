"""A setting or an option that overrules one refusal gives up nothing else."""

import shutil

import restored_metadata
from backups import BACK_UP, RESTORE, PageNode, closed_nodes
from disks import store
from losses import RECORDS, create, log_dirs, read, write
from lost_writes import change_group, lose, write_one_by_one
from nodes import Cluster, tool, until
from old_copies import start_with
from runner import Schedule
from salvage import ottla_store

PARTIAL = "ottla.restore.partial"
CLOSED = "ran with --secure before"
# Of a record batch.
LEADER_EPOCH_END, HEADER_BYTES = 16, 61


def restore(node: PageNode) -> None:
    node.kill()
    node.forget("before")
    node.type(RESTORE)


@Schedule(seconds=10)
def test_an_incomplete_copy_of_a_closed_node_stays_closed() -> None:
    with closed_nodes(1) as (node,):
        node.run()
        node.type(BACK_UP)
        node.switches, node.settings["listeners"] = (), f"PLAINTEXT://{node.bootstrap}"

        restore(node)
        shutil.rmtree(node.data / "secure")
        ottla_store("repair", "--yes", node.data)
        assert CLOSED in node.refusal()

        restore(node)
        shutil.rmtree(node.data / "secure")
        assert "incomplete copy of a backup" in node.refusal()
        node.settings[PARTIAL] = "true"
        for _ in range(2):
            assert CLOSED in node.refusal()

        shutil.rmtree(node.data / "secure")
        node.run()


@Schedule(seconds=10)
def test_an_incomplete_copy_without_its_secrets_starts_closed_with_new_ones() -> None:
    with closed_nodes(1) as (node,):
        node.run()
        node.type(BACK_UP)
        restore(node)
        shutil.rmtree(node.data / "secure")
        ottla_store("repair", "--yes", node.data)

        node.start()
        until("it asks", lambda: "ottla.restore.alone=true" in node.new_log, 60)
        node.kill()
        node.settings["ottla.restore.alone"] = "true"
        node.run()
        tool("topics", "--list", "--command-config", node.data / "secure" / "client.properties", node=node)


@Schedule(seconds=10)
def test_giving_up_one_node_does_not_give_up_all_that_joined_later() -> None:
    with closed_nodes(1) as (node,):
        node.run()
        node.type(BACK_UP)
        restore(node)
        node.settings["ottla.restore.without.nodes"] = "2"
        node.start()
        until("it has decided", lambda: "ottla.restore.alone=true" in node.new_log or node.is_ready(), 60)
        assert not node.is_ready()

        node.kill()
        node.settings["ottla.restore.alone"] = "true"
        node.run()


def test_a_forgotten_key_does_not_accept_a_copy_without_its_meta_properties() -> None:
    with Cluster(voters=1, kind=PageNode) as cluster:
        node = cluster.nodes[1]
        write(node, "letters", "saved")
        node.type(BACK_UP)
        restore(node)
        (node.data / "meta.properties").unlink()
        (node.data / "records" / "1.rec").write_bytes(b"")

        node.settings[PARTIAL] = "true"
        assert "counts only after a start without it" in node.refusal()
        del node.settings[PARTIAL]
        assert "incomplete copy of a backup" in node.refusal()
        node.settings[PARTIAL] = "true"
        node.run()


@Schedule(seconds=10)
def test_a_repair_does_not_let_an_outdated_log_directory_start() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, node = cluster.nodes.values()
        [old] = log_dirs(node)
        create(controller, "records", "2")
        write_one_by_one(node, "records-kept", "records-lost", "records-later")
        node.kill()
        change_group(node, b"records-lost", lose)

        start_with(node, node.folder / "new")
        cluster.until_ready()
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        write(controller, "records", "after")
        assert node.stop() == 0

        assert "removed the lost writes" in ottla_store("repair", "--yes", old)
        start_with(node, old)
        assert node.process.wait(60) != 0
        assert f"{old} may have an outdated copy" in node.log

        node.settings[PARTIAL] = "true"
        cluster.restart(node)


@Schedule(seconds=10)
def test_a_restore_of_the_controllers_does_not_let_an_outdated_log_directory_start() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, node = cluster.nodes.values()
        [old], new = log_dirs(node), node.folder / "new"
        create(controller, "records", "2")
        write(controller, "records", "before")
        restored_metadata.back_up(controller, "with-old")

        start_with(node, new)
        cluster.until_ready()
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        write(controller, "records", "after")
        restored_metadata.back_up(controller, "with-new")

        restored_metadata.restore(cluster, controller, name="with-new")
        cluster.restart(controller)
        for _ in range(2):
            start_with(node, old)
            assert node.process.wait(60) != 0
        assert node.log.count(f"{old} may have an outdated copy") >= 2

        # These metadata do not know the new directory yet.
        restored_metadata.restore(cluster, controller, name="with-old")
        cluster.restart(controller)
        start_with(node, new)
        cluster.until_ready()
        assert read(controller, "records", "after") == RECORDS


@Schedule(seconds=10)
def test_a_log_directory_from_before_an_earlier_restore_is_outdated_although_its_offsets_are_higher() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, node = cluster.nodes.values()
        [old] = log_dirs(node)
        create(controller, "records", "2")
        write(controller, "records", "before")
        restored_metadata.back_up(controller, "first")
        for number in range(30):
            create(controller, f"forgotten-{number}", "1")

        restored_metadata.restore(cluster, controller, name="first")
        cluster.restart(controller)
        start_with(node, node.folder / "new")
        cluster.until_ready()
        restored_metadata.back_up(controller, "second")

        restored_metadata.restore(cluster, controller, name="second")
        cluster.restart(controller)
        start_with(node, old)
        assert node.process.wait(60) != 0
        assert f"{old} may have an outdated copy" in node.log


def test_a_repair_without_old_copies_still_saves_a_batch_whose_offsets_are_in_doubt() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        write_one_by_one(node, "records-first", "records-doubted", "records-last")
        assert node.stop() == 0

        path = log_dirs(node)[0] / "records" / "1.rec"
        content = bytearray(path.read_bytes())
        # Its length, attributes, two deltas and two more lengths come before the value.
        batch = content.index(b"records-doubted") - 6 - HEADER_BYTES
        content[batch + LEADER_EPOCH_END - 1] ^= 64
        path.write_bytes(content)

        assert "Saved records whose offsets may be damaged" in store(node, "repair", "--yes", "--ignore-old-copies")
