"""The garbage collector has decided to delete some objects, and goes on only after a rebuild has taken their records."""

import shutil

from kit import EARLIEST_LOCAL, LATEST_TIERED, Site, first_offset, same
from nodes import eventually
from runner import Schedule
from stores import FolderStore
from test_two_histories import KEPT, fill, record_at, roll_back

REBUILT = "rebuilt the partition's archive"


@Schedule(seconds=15)
def test_a_rebuild_does_not_count_on_an_object_that_an_earlier_rebuild_has_replaced(folder: FolderStore) -> None:
    with Site(folder) as site:
        topic = site.create("letters", {"segment.ms": 1})
        fill(topic, KEPT, range(0, 12, 2))
        keys = topic.segments(folder)
        replaced = {key: folder.get(key) for key in keys[-2:]}
        site.node.kill()

        folder.delete(keys[1])
        site.start_again({"log.local.retention.ms": 1})
        eventually("the replaced objects are deleted", lambda: not replaced.keys() & folder.sizes().keys())
        fill(topic, KEPT, range(12, 14, 2))
        topic.until_evicted(14)
        lost = [key for key in topic.segments(folder) if first_offset(key) >= 8]
        site.node.kill()

        for key in lost:
            folder.delete(key)
        for key, content in replaced.items():
            folder.put(key, content)
        site.start_again()
        eventually("the chain is rebuilt", lambda: topic.fetch_error(8) == 0 and site.node.log.count(REBUILT) >= 2)

        site.node.kill()
        for key in replaced:
            (folder.root / key).unlink(missing_ok=True)
        site.start_again()
        same([record_at(topic, offset) for offset in (0, 10)], [KEPT, KEPT + 10])
        assert any(first_offset(key) == 8 for key in topic.segments(folder)), "the last copy is deleted"
        same(record_at(topic, 8), KEPT + 8)


@Schedule(seconds=25)
def test_a_rebuild_does_not_count_on_the_ended_chain_of_a_topic_that_was_compacted(folder: FolderStore) -> None:
    with Site(folder, {"log.local.retention.ms": 1, "ottla.bucket.delete.interval.ms": 3_600_000}, outside=1) as site:
        _, broker = site.nodes.values()
        topic = site.create("letters", {"segment.ms": 1}, replicas="2")
        fill(topic, KEPT, range(0, 8, 2))
        topic.until_evicted(8)
        ended = topic.segments(folder)
        same(broker.stop(), 0)
        snapshot = shutil.copytree(broker.folder / "data", site.folder / "snapshot")

        site.restart(broker)
        site.alter(topic, "cleanup.policy=compact,remote.log.copy.disable=true,local.retention.ms=-2")
        eventually("the chain has ended", lambda: topic.offset(EARLIEST_LOCAL) == 0 and topic.offset(LATEST_TIERED) < 0)
        same(broker.stop(), 0)
        roll_back(broker.folder / "data", snapshot)
        site.alter(topic, "cleanup.policy=delete,remote.log.copy.disable=false")
        site.restart(broker)
        eventually("the chain is rebuilt", lambda: REBUILT in broker.log)

        for key in ended:
            folder.delete(key)
        same({first_offset(key) for key in topic.segments(folder)}, {0, 2, 4, 6})
        site.start_again()
        topic.check(range(KEPT, KEPT + 8))
