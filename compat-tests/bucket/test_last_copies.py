"""The bucket loses objects, or the metadata forgets them. Every record that has a copy somewhere stays readable."""

import contextlib
import shutil
import subprocess
import time

from kit import COLD, EARLIEST, EARLIEST_LOCAL, LIMIT_S, MIB, Site, Topic, metric, ottla, same, says, value_of, why
from nodes import eventually, run, until
from outcomes import NotRun, TimeLimit, require_root
from proxy import Fault
from runner import Schedule
from stores import FolderStore
from test_commands import with_separate_controller
from test_faults import write_until_refused
from test_owners import stay
from test_replicas import until_in_sync

WARM = {"segment.ms": 1}
SMALL_DISK = {"ottla.disk.budget.bytes": 64 * MIB}


def fill(topic, segments, keys=10):
    for end in range(100, 100 * segments + 1, 100):
        topic.write(range(end - 100, end), keys=keys)
        topic.until_archived(end)


def until_intact(site):
    eventually("the bucket has all records", lambda: "missing or damaged: 0" in site.bucket("check", "--read-all", code=None))


def spoil_record(content, number):
    return content.replace(b"record%09d" % number, b"Record%09d" % number)


def spoil_disk(node, number, directory="data"):
    """Stops the node first."""
    same(node.stop(), 0)
    for path in (node.folder / directory / "records").iterdir():
        if path.suffix in (".rec", ".moved"):
            path.write_bytes(spoil_record(path.read_bytes(), number))


@contextlib.contextmanager
def vanished(store):
    if isinstance(store, FolderStore):
        moved = store.root.rename(store.root.with_name(f"{store.root.name}-moved"))
        yield
        moved.rename(store.root)
    else:
        with store.proxy.failing(lambda _: Fault.NO_SUCH_BUCKET):
            yield


def with_tail_only_leader(site):
    """Broker 2 leads, and only broker 1 has the first records on its disk. Returns the topic and its committed records."""
    topic = site.create("letters", WARM, replicas="1")
    fill(topic, 1)
    producer = topic.transactional("aborts")
    for numbers, end in (range(100, 400), producer.abort_transaction), (range(400, 500), producer.commit_transaction):
        producer.begin_transaction()
        topic.write(numbers, producer)
        end(LIMIT_S)
    topic.until_archived(502)

    site.reassign(topic, [2, 1])
    until_in_sync(topic, {1, 2})
    site.tool("leader-election", "--election-type", "preferred", "--topic", "letters", "--partition", 0)
    topic.until_evicted(502)
    return topic, [*range(100), *range(400, 500)]


def test_an_eviction_finds_lost_and_damaged_objects_and_uploads_them_again(store):
    with Site(store) as site:
        topic = site.create("letters", WARM)
        fill(topic, 4)
        damaged, lost, *_ = topic.segments(store)
        store.put(damaged, spoil_record(store.get(damaged), 0))
        store.delete(lost)
        site.alter(topic, "local.retention.ms=1")
        topic.until_evicted(400)
        eventually("a metric says why they went", lambda: metric(site.node, "ottla_log_dropped_offsets_total", '"evicted"') == 400)
        site.start_again()
        topic.check(range(400))


def test_a_follower_that_evicts_long_after_its_leader_finds_a_damaged_object(folder):
    site = Site(folder, outside=1)
    site.node.settings["log.local.retention.ms"] = 1
    with site:
        topic = site.create("letters", {"segment.ms": 1}, replicas="1:2")
        fill(topic, 2)
        topic.until_evicted(200)
        # Many retention checks pass.
        stay(folder, topic.segments(folder), seconds=2)
        damaged = topic.segments(folder)[0]
        folder.put(damaged, spoil_record(folder.get(damaged), 0))

        site.alter(topic, "local.retention.ms=1")
        eventually("the follower evicts", lambda: metric(site.nodes[2], "ottla_log_dropped_offsets_total", '"evicted"') == 200)
        site.bucket("check", "--read-all")
        topic.check(range(200))


def test_a_check_has_damaged_objects_uploaded_again(folder):
    site, _, broker = with_separate_controller(folder)
    with site:
        for policy in ("delete", "compact"):
            site.tool("topics", "--create", "--topic", policy, "--config", "segment.ms=1", "--config", f"cleanup.policy={policy}")
            topic = Topic(broker.bootstrap, policy)
            fill(topic, 3, keys=300)
            key = topic.segments(folder)[0]
            folder.put(key, spoil_record(folder.get(key), 0))
            says(site.bucket("check", "--read-all", code=1), key)
            until_intact(site)


def test_older_objects_are_found_without_the_two_newest(folder):
    with Site(folder) as site:
        topic = site.create("letters", COLD)
        topic.fill_cold(4)
        lost = {key: folder.get(key) for key in topic.segments(folder)[-2:]}
        site.node.kill()
        for key in lost:
            folder.delete(key)
        site.start_again()

        topic.write(range(400, 500), topic.producer())
        topic.until_evicted(500)
        eventually("the first records are readable", lambda: topic.fetch_error(0) == 0)
        topic.until_unreadable(399)
        eventually("/why names the hole", lambda: "bucket_repair" in why(site.node))

        for key, content in lost.items():
            folder.put(key, content)
        topic.check(range(500))


@Schedule(seconds=15)
def test_a_lost_bucket_is_filled_from_a_followers_disk(folder):
    with Site(folder, outside=1) as site, contextlib.closing(FolderStore()) as empty:
        topic, committed = with_tail_only_leader(site)
        for key in topic.segments(folder):
            folder.delete(key)
        site.bucket("claim", "--yes")
        topic.check(committed)
        until_intact(site)

        # A claim under a mistyped URL forgets nothing.
        site.alter(topic, "local.retention.ms=1")
        eventually("no disk has the records", lambda: metric(site.node, "kafka_log_log_size", '"letters"') == 0)
        for store in (empty, folder):
            site.start_again(store.settings)
            site.bucket("claim", "--yes")
            if store is empty:
                eventually("a leader misses them", lambda: any("nor a replica" in why(node) for node in site.running()))
        topic.check(committed)


@Schedule(seconds=10)
def test_a_topic_that_leaves_the_bucket_keeps_what_any_replica_has(folder):
    with Site(folder, outside=1, log_dirs=2) as site:
        topic, committed = with_tail_only_leader(site)
        site.alter(topic, "remote.storage.enable=false,remote.log.delete.on.disable=true")
        eventually("the topic has left the bucket", lambda: not topic.segments(folder))
        site.reassign(topic, [2])
        until_in_sync(topic, {2})
        site.start_again()
        same((topic.offset(EARLIEST), topic.offset(EARLIEST_LOCAL)), (0, 0))
        topic.check(committed)


@Schedule(seconds=12)
def test_metadata_from_before_the_first_upload_hides_no_records(folder):
    site, controller, broker = with_separate_controller(folder)
    with site:
        site.tool("topics", "--create", "--topic", "letters", "--config", "local.retention.ms=1")
        topic = Topic(broker.bootstrap, "letters")
        ottla("store", "backup", site.folder / "backup", "--config", controller.write_properties())
        written = topic.fill_cold(3)

        same(broker.stop(), 0)
        controller.kill()
        controller.empty()
        (site.folder / "backup").rename(controller.folder / "data")
        site.start_again()
        same(topic.offset(EARLIEST), 0)
        site.bucket("claim", "--yes")
        topic.check(written)


def test_a_repaired_compacted_log_takes_its_records_from_the_bucket(folder):
    with Site(folder) as site:
        topic = site.create("table", WARM | {"cleanup.policy": "compact"})
        fill(topic, 3, keys=300)
        spoil_disk(site.node, 150)
        ottla("store", "check", "--config", site.node.write_properties(), code=1)
        ottla("store", "repair", "--yes", "--config", site.node.write_properties())
        site.start_again()
        topic.check(range(300))


@Schedule(seconds=10)
def test_a_repaired_log_takes_its_records_from_the_bucket_after_its_directory_was_offline(folder):
    with Site(folder, log_dirs=2) as site:
        node = site.node
        second = node.folder / "more"
        topic = site.create("letters", WARM)
        site.reassign(topic, [1], log_dirs=[str(second)])
        fill(topic, 3)
        spoil_disk(node, 150, second.name)
        says(ottla("store", "repair", "--yes", second), "removed 1 damaged")

        offline = second.rename(node.folder / "offline")
        site.restart(node)
        same(node.stop(), 0)
        offline.rename(second)
        site.restart(node)
        topic.check(range(300))


def check_full_disk_keeps_last_copy(store, fault):
    with Site(store, SMALL_DISK) as site:
        topic = site.create("letters", WARM)
        fill(topic, 10)
        with fault(store):
            end = write_until_refused(topic, 1000, 13_000)
            failed = metric(site.node, "ottla_bucket_errors_total", "list")
            eventually("many rounds pass", lambda: metric(site.node, "ottla_bucket_errors_total", "list") > failed + 30)
            topic.check(range(end))


@Schedule(seconds=15)
def test_a_full_disk_keeps_the_last_copy_while_the_bucket_has_vanished(store):
    check_full_disk_keeps_last_copy(store, vanished)


@Schedule(seconds=15)
def test_a_full_disk_keeps_the_last_copy_while_the_folder_is_unreadable(folder):
    check_full_disk_keeps_last_copy(folder, FolderStore.unreadable)


def check_restart_in_outage_keeps_last_copy(store, fault):
    with Site(store, SMALL_DISK) as site:
        topic = site.create("letters", WARM)
        fill(topic, 10)
        with fault(site, topic), store.away():
            site.start_again()
            end = write_until_refused(topic, 1000, 13_000)
            # Longer than a bucket may be silent before that counts as an outage.
            with contextlib.suppress(TimeLimit):
                until("the records have left the disk", lambda: topic.offset(EARLIEST_LOCAL) > 0, 5)
            same(topic.offset(EARLIEST_LOCAL), 0)

        topic.until_evicted(100)
        topic.check(range(end))


@Schedule(seconds=20)
def test_a_restart_in_an_outage_does_not_forget_a_lost_object(minio):
    @contextlib.contextmanager
    def lose_object(site, topic):
        minio.delete(topic.segments(minio)[0])
        with minio.proxy.failing(lambda request: Fault.DROP if request.method == "PUT" else None):
            site.bucket("check", code=None)
            eventually("the broker knows of the loss", lambda: "the bucket lacks records" in why(site.node))
            yield

    check_restart_in_outage_keeps_last_copy(minio, lose_object)


@Schedule(seconds=20)
def test_a_restart_in_an_outage_does_not_forget_the_losses_of_a_claimed_bucket(minio):
    @contextlib.contextmanager
    def claim_empty_bucket(site, topic):
        for key in topic.segments(minio):
            minio.delete(key)
        with minio.proxy.failing(lambda request: Fault.DROP if request.method == "PUT" and topic.folder in request.target else None):
            site.bucket("claim", "--yes")
            eventually("the broker knows of the loss", lambda: "the bucket lacks records" in why(site.node))
            yield

    check_restart_in_outage_keeps_last_copy(minio, claim_empty_bucket)


@Schedule(seconds=15)
def test_a_broker_that_was_down_during_a_claim_keeps_the_last_copy_in_an_outage(minio):
    with Site(minio, SMALL_DISK, outside=1) as site:
        node = site.nodes[2]
        topic = site.create("letters", WARM, replicas="2")
        fill(topic, 10)
        keys = topic.segments(minio)
        same(node.stop(), 0)
        for key in keys:
            minio.delete(key)
        site.bucket("claim", "--yes")

        with minio.away():
            node.start()
            site.until_ready()
            topic = Topic(node.bootstrap, "letters")
            end = write_until_refused(topic, 1000, 13_000)
            # Longer than a bucket may be silent before that counts as an outage.
            with contextlib.suppress(TimeLimit):
                until("the records have left the disk", lambda: topic.offset(EARLIEST_LOCAL) > 0, 5)
            same(topic.offset(EARLIEST_LOCAL), 0)

        topic.until_evicted(100)
        topic.check(range(end))


@Schedule(seconds=15)
def test_a_leader_tells_a_follower_of_each_hole_that_it_finds(minio):
    with Site(minio, outside=1) as site:
        topic = site.create("letters", WARM | {"local.retention.ms": 1}, replicas="1")
        fill(topic, 1)
        topic.until_evicted(100)
        site.alter(topic, "local.retention.ms=-2")
        for end in range(200, 600, 100):
            topic.write(range(end - 100, end))
            topic.until_archived(end)

        site.reassign(topic, [2, 1])
        until_in_sync(topic, {1, 2})
        site.tool("leader-election", "--election-type", "preferred", "--topic", "letters", "--partition", 0)
        topic.until_evicted(500)

        # A reader meets only the first hole. Broker 1 has the last copy of the second.
        first, _, third, *_ = topic.segments(minio)
        first_content = minio.get(first)
        with minio.proxy.failing(lambda request: Fault.DROP if request.method == "PUT" and topic.folder in request.target else None):
            minio.delete(first)
            minio.delete(third)
            site.tool("console-consumer", "--topic", "letters", "--partition", 0, "--offset", 0, "--timeout-ms", 1000, check=False)
            eventually("the follower knows of the loss", lambda: "the bucket lacks records" in why(site.nodes[1]))

        minio.put(first, first_content)
        topic.check(range(500))


@Schedule(seconds=20)
def test_a_restart_in_an_outage_does_not_forget_that_the_bucket_has_vanished(minio):
    @contextlib.contextmanager
    def vanish(site, _):
        with vanished(minio):
            eventually("the broker knows of the loss", lambda: "the bucket lacks records" in why(site.node))
            site.node.kill()
        yield

    check_restart_in_outage_keeps_last_copy(minio, vanish)


@Schedule(seconds=20)
def test_a_full_disk_keeps_the_last_copy_of_an_unreadable_object(folder):
    with Site(folder, SMALL_DISK) as site:
        topic = site.create("letters", WARM)
        fill(topic, 10)
        oldest = folder.root / topic.segments(folder)[0]
        # ELOOP stands in for EIO.
        oldest.unlink()
        oldest.symlink_to(oldest)

        end = write_until_refused(topic, 1000, 13_000)
        # Longer than a bucket may be silent before that counts as an outage.
        with contextlib.suppress(TimeLimit):
            until("the records have left the disk", lambda: topic.offset(EARLIEST_LOCAL) > 0, 5)
        topic.check(range(end))

        eventually("the log names the way out", lambda: "move it out of the folder" in site.node.log)
        oldest.unlink()
        topic.until_evicted(100)
        topic.check(range(end))


@contextlib.contextmanager
def new_disk(point):
    require_root("mount a file system")
    point.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "tmpfs", point]).returncode != 0:
        raise NotRun("it mounts a file system, which this machine refuses")
    try:
        yield point
    finally:
        run("umount", "--recursive", "--lazy", point)


@Schedule(seconds=20)
def test_an_old_copy_of_the_bucket_below_the_mount_point_takes_no_last_copy(folder):
    site, _, broker = with_separate_controller(folder)
    with new_disk(folder.root.with_name("other-disk")) as other_disk, contextlib.ExitStack() as stack:
        point = other_disk / "bucket"
        point.mkdir()
        run("mount", "--bind", folder.root, point)
        broker.settings["ottla.bucket.url"] = point.as_uri()
        stack.enter_context(site)
        eventually("the bucket has a base", lambda: folder.sizes("bases"))
        old = other_disk / "old"
        shutil.copytree(folder.root / "bases", old / "bases")
        site.tool("topics", "--create", "--topic", "letters", "--config", "local.retention.ms=1")
        topic = Topic(broker.bootstrap, "letters")
        topic.fill_cold(1)

        run("umount", "--lazy", point)
        (old / "bases").rename(point / "bases")
        topic.write(range(100, 200))
        # The broker gets the time for a wrong eviction.
        with contextlib.suppress(TimeLimit):
            until("the records have left the disk", lambda: topic.offset(EARLIEST_LOCAL) == 200, 5)
        run("mount", "--bind", folder.root, point)
        topic.until_evicted(200)
        topic.check(range(200))


@Schedule(seconds=12)
def test_a_deleted_topic_frees_a_bucket_that_takes_no_writes(minio):
    with Site(minio) as site:
        topic = site.create("letters", COLD)
        topic.fill_cold(1)
        assert topic.segments(minio)
        with minio.proxy.failing(lambda request: Fault.BUSY if request.method == "PUT" else None):
            site.start_again()
            site.tool("topics", "--delete", "--topic", "letters")
            eventually("its objects are deleted", lambda: not topic.segments(minio))
        eventually("the log names them", lambda: "TopicDeleted" in site.node.log)


def test_a_timestamp_in_the_future_keeps_nothing_on_the_disk(folder):
    with Site(folder) as site:
        topic = site.create("letters", COLD)
        topic.writer.produce(topic.name, value_of(0), partition=0, timestamp=int(time.time() + 3000) * 1000)
        topic.write(range(1, 100))
        topic.until_evicted(100)
        topic.check(range(100))


def test_a_restart_does_not_forget_a_damaged_object(folder):
    with Site(folder) as site:
        topic = site.create("letters", WARM)
        fill(topic, 3)
        key = topic.segments(folder)[0]
        folder.put(key, spoil_record(folder.get(key), 0))
        site.start_again({"log.local.retention.ms": 1})
        topic.until_evicted(300)
        topic.check(range(300))


def test_a_damaged_disk_is_mended_before_its_topic_leaves_the_bucket(folder):
    with Site(folder) as site:
        topic = site.create("letters", WARM)
        fill(topic, 3)
        spoil_disk(site.node, 150)
        site.start_again()
        site.alter(topic, "remote.storage.enable=false,remote.log.delete.on.disable=true")
        eventually("the topic has left the bucket", lambda: not topic.segments(folder))
        topic.check(range(300))


@Schedule(seconds=10)
def test_a_reassignment_does_not_remove_the_last_copy(folder):
    with Site(folder, outside=1) as site:
        topic, committed = with_tail_only_leader(site)
        folder.delete(topic.segments(folder)[0])
        plan = site.file_with({"version": 1, "partitions": [{"topic": "letters", "partition": 0, "replicas": [2]}]})
        says(site.tool("reassign-partitions", "--execute", "--reassignment-json-file", plan, check=False), "last copy")
        until_intact(site)
        site.reassign(topic, [2])
        until_in_sync(topic, {2})
        topic.check(committed)


@Schedule(seconds=15)
def test_a_former_replica_brings_a_lost_object_back_after_restarts(folder):
    with Site(folder, {"ottla.stray.delete.delay.ms": 0}, outside=1, log_dirs=2) as site:
        former = site.nodes[2]
        topic = site.create("letters", WARM, replicas="2")
        fill(topic, 3)
        site.reassign(topic, [1, 2])
        until_in_sync(topic, {1, 2})

        same(former.stop(), 0)
        until_in_sync(topic, {1})
        same(topic.offset(EARLIEST_LOCAL), 300)
        site.reassign(topic, [1])
        eventually("the replica is removed", lambda: topic.described()["Partitions"][0]["ReplicaNodes"] == [1])
        folder.delete(topic.segments(folder)[0])

        former.start()
        site.until_ready()
        site.start_again()
        site.reassign(topic, [2])
        until_in_sync(topic, {2})
        topic.check(range(300))
        until_intact(site)


@Schedule(seconds=8)
def test_a_replica_that_was_repaired_while_it_was_set_aside_is_mended_when_it_returns(folder):
    with Site(folder, outside=1) as site:
        topic = site.create("letters", {"remote.storage.enable": "false"}, replicas="1:2")
        topic.write(range(100))
        node = site.nodes[2]
        spoil_disk(node, 40)
        site.reassign(topic, [1])
        says(ottla("store", "repair", "--yes", "--config", node.write_properties()), "removed 1 damaged")

        site.restart(node)
        site.reassign(topic, [2])
        until_in_sync(topic, {2})
        topic.check(range(100))
