"""The controllers are restored to a time when a topic was compacted. Its records have left the disk since."""

from kit import Site, ottla, same
from nodes import eventually
from runner import Schedule
from stores import FolderStore

TIERED = "cleanup.policy=delete,local.retention.ms=1"


@Schedule(seconds=15)
def test_a_leader_finds_what_it_has_evicted_since_its_topic_was_compacted(folder: FolderStore) -> None:
    with Site(folder, outside=1) as site:
        controller, broker = site.nodes.values()
        longer, idle, compacted = (site.create(name, {"cleanup.policy": "compact", "segment.ms": 1}, replicas="2") for name in ("longer", "idle", "compacted"))
        ends = {longer: 20, idle: 10, compacted: 20}
        for topic in ends:
            topic.write(range(10), keys=100)
            topic.until_archived(10)
        ottla("store", "backup", site.folder / "backup", "--config", controller.write_properties())
        whole_chain = {key: folder.get(key) for key in idle.segments(folder)}
        for topic, end in ends.items():
            site.alter(topic, TIERED)
            topic.write(range(10, end), keys=100)
            topic.until_evicted(end)

        same(broker.stop(), 0)
        controller.kill()
        controller.empty()
        (site.folder / "backup").rename(controller.folder / "data")
        # As if the garbage collector had not come yet: this restored chain is intact, and has all offsets.
        for key, content in whole_chain.items():
            folder.put(key, content)
        site.restart(controller)
        site.alter(longer, TIERED)
        site.alter(idle, TIERED)
        # As the broker advises, to accept that the third topic is compacted again.
        (broker.folder / "data/history/retention.json").unlink(missing_ok=True)
        site.restart(broker)
        site.bucket("claim", "--yes")

        eventually("the records are readable", lambda: all(topic.fetch_error(0) == 0 for topic in ends), 60)
        for topic, end in ends.items():
            topic.write(range(end, 30), topic.producer(), keys=100)
            topic.until_archived(30)
            topic.check(range(30))
