"""A former replica that has waited for the bucket does not trust what it knew before the wait."""

from kit import Site
from nodes import eventually
from runner import Schedule
from stores import FolderStore
from test_last_copies import WARM, fill, spoil_disk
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
