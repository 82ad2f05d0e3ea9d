"""A second cluster, a copied machine and an old backup delete nothing in the bucket, until someone claims it."""

import json
import shutil

from kit import COLD, EARLIEST_LOCAL, Site, Topic, metric, ottla, same, says, why
from nodes import eventually
from runner import Schedule


def until_warned(site):
    eventually("/why names the way out", lambda: "ottla bucket claim" in why(site.node))


def back_up(site, target):
    target.parent.mkdir(exist_ok=True)
    ottla("store", "backup", target, "--config", site.node.write_properties())


def restore_at_once(node):
    """Stops the node, and puts its backup in the place of its folder. That backup knows the last base."""
    node.kill()
    backup = node.folder.parent / "backup"
    ottla("store", "backup", backup, "--config", node.write_properties())
    node.empty()
    backup.rename(node.folder / "data")


def stay(store, keys, seconds=5):
    """Watches the objects for longer than a new keeper waits before its first sweep."""
    looks = iter(range(4 * seconds, -1, -1))

    def has_watched():
        same(set(keys) - set(store.sizes()), set())
        return next(looks) == 0

    eventually("the objects stay", has_watched, pause_s=0.25)


@Schedule(seconds=15)
def test_a_second_cluster_leaves_the_bucket_alone_until_it_claims_it(store):
    with Site(store) as first:
        letters = first.create("letters", COLD)
        letters.fill_cold(1)
        # Both have the same cluster id, as two that were started from one compose file.
        with Site(store) as second:
            diary = second.create("diary", COLD)
            diary.write(range(100))
            until_warned(second)
            second.bucket("check", code=1)
            says(second.bucket("claim", code=1), "--yes")
            stay(store, letters.segments(store))
            same((diary.segments(store), diary.offset(EARLIEST_LOCAL), metric(second.node, "ottla_bucket_other_owner")), ([], 0, 1))
            letters.write(range(100, 200))
            letters.until_evicted(200)
            letters.check(range(200))
            first.bucket("check")

            second.bucket("claim", "--yes", "--lose-records")
            diary.until_evicted(100)
            until_warned(first)
            eventually("the first one's objects are deleted", lambda: not letters.segments(store))
            diary.check(range(100))
            second.bucket("check")


@Schedule(seconds=15)
def test_a_copy_beside_the_original_deletes_nothing(store):
    with Site(store) as original:
        topic = original.create("letters", COLD)
        topic.fill_cold(1)
        copy = Site(store)
        back_up(original, copy.node.folder / "data")
        topic.write(range(100, 200))
        topic.until_evicted(200)
        needed = topic.segments(store)
        with copy:
            Topic(copy.node.bootstrap, "letters").check(range(100))
            copy.tool("topics", "--delete", "--topic", "letters")
            until_warned(copy)
            stay(store, needed)
        original.bucket("claim", "--yes")
        original.start_again()
        topic.check(range(200))
        original.delete_records(topic, 200)
        eventually("the original deletes again", lambda: not topic.segments(store))


@Schedule(seconds=20)
def test_an_old_backup_deletes_no_newer_records_until_a_person_gives_them_up(store):
    with Site(store) as site:
        topic = site.create("letters", COLD)
        topic.fill_cold(1)
        back_up(site, site.folder / "backup")
        newer = site.create("newer", COLD)
        newer.fill_cold(1)
        topic.write(range(100, 200))
        topic.until_evicted(200)
        keys = topic.segments(store) + newer.segments(store)
        site.node.kill()
        site.node.empty()
        shutil.copytree(site.folder / "backup", site.node.folder / "data")
        site.start_again()
        topic.check(range(100))
        says(site.bucket("claim", code=1), "newer than this cluster's metadata")
        topic.write(range(1000, 1100), topic.producer())
        stay(store, keys)
        until_warned(site)
        says(site.bucket("claim", "--yes"), "of an unknown topic: a claim keeps")
        topic.until_evicted(200)
        eventually("the keeper deletes again", lambda: len(store.sizes("bases")) == 1)
        stay(store, keys, seconds=2)
        site.bucket("claim", "--yes", "--lose-records")
        eventually("what the backup does not know is deleted", lambda: not newer.segments(store))
        eventually("no object is unneeded", lambda: json.loads(site.bucket("check", "--json"))["unneeded_objects"] == 0)
        topic.check([*range(100), *range(1000, 1100)])


@Schedule(seconds=25)
def test_a_restored_cluster_must_claim_the_bucket_but_one_restored_node_need_not(folder):
    with Site(folder, voters=3) as site:
        topic = site.create("letters", COLD)
        topic.fill_cold(1)
        keys = topic.segments(folder)
        restore_at_once(site.nodes[3])
        eventually("the others go on without it", lambda: topic.in_sync() == {1, 2})
        site.restart(site.nodes[3])
        eventually("it is back", lambda: topic.in_sync() == {1, 2, 3})
        eventually("the bucket is the cluster's own", lambda: '"standing":"own"' in site.bucket("check", "--json", code=None))

        for node in site.nodes.values():
            node.kill()
        for node in site.nodes.values():
            restore_at_once(node)
        site.start_again()
        topic.check(range(100))
        site.tool("topics", "--delete", "--topic", "letters")
        stay(folder, keys)
        eventually("/why tells of the backup", lambda: "bucket_restored" in why(site.node))
        site.bucket("claim", "--yes")
        eventually("the cluster deletes again", lambda: not topic.segments(folder))
