"""A former replica that has waited for the bucket does not trust what it knew before the wait. A removal waits with it."""

from kit import EARLIEST_LOCAL, Site, same
from nodes import eventually
from runner import Schedule
from stores import FolderStore
from test_last_copies import WARM, fill, spoil_disk, until_intact
from test_replicas import until_in_sync


@Schedule(seconds=12)
def test_a_waiting_former_replica_stays_if_the_leader_is_damaged_meanwhile(folder: FolderStore) -> None:
    site = Site(folder, {"ottla.stray.delete.delay.ms": 0}, outside=1)
    leader, former = site.nodes.values()
    # Only the former replica loses its way to the bucket.
    link = folder.root.with_name("link")
    link.symlink_to(folder.root)
    former.settings["ottla.bucket.url"] = link.as_uri()
    with site:
        topic = site.create("letters", WARM, replicas="1:2")
        fill(topic, 1)
        site.alter(topic, "segment.ms=86400000")
        topic.write(range(100, 110))
        until_in_sync(topic, {1, 2})

        link.unlink()
        site.reassign(topic, [1])
        eventually("it waits", lambda: "set a replica aside" in former.log)
        spoil_disk(leader, 105)
        site.restart(leader)

        link.symlink_to(folder.root)
        ends = ("a former replica on this broker may still have", "deleted partitions")
        eventually("it stays or goes", lambda: any(end in former.log for end in ends))
        assert "deleted partitions" not in former.log, "the last intact copy is deleted"

        site.reassign(topic, [1, 2])
        until_in_sync(topic, {1, 2})
        topic.check(range(110))


@Schedule(seconds=15)
def test_a_removal_waits_for_a_former_replica_whose_object_is_lost(folder: FolderStore) -> None:
    with Site(folder, outside=1) as site:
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
        site.restart(former)

        removed = "is removed from the cluster and idles"
        site.tool("nodes", "remove", 2)
        eventually("it waits or is removed", lambda: removed in former.log or "the bucket has lost" in site.tool("nodes"))
        assert removed not in former.log, "the node with the last copy is removed"

        site.tool("nodes", "remove", 2, "--cancel")
        site.reassign(topic, [1, 2])
        until_intact(site)
        until_in_sync(topic, {1, 2})
        site.tool("nodes", "remove", 2, "--fewer-replicas", "--wait")
        former.kill()
        topic.check(range(300))


@Schedule(seconds=15)
def test_a_former_replica_that_has_missed_the_handover_asks_a_leader_with_followers(folder: FolderStore) -> None:
    with Site(folder, outside=2) as site:
        former = site.nodes[3]
        topic = site.create("letters", WARM, replicas="1:2:3")
        fill(topic, 1)
        until_in_sync(topic, {1, 2, 3})
        same(former.stop(), 0)
        until_in_sync(topic, {1, 2})
        site.reassign(topic, [1, 2])
        eventually("the replica is removed", lambda: topic.described()["Partitions"][0]["ReplicaNodes"] == [1, 2])

        site.restart(former)
        site.tool("nodes", "remove", 3, "--fewer-replicas", "--wait")
        assert "the leader has read its own copy" in former.log, "nobody has checked that the others have its records"
