"""An object outside the chain begins below the log start, and has records above it."""

import shutil

from kit import COLD, Site, Topic, same
from nodes import eventually
from runner import Schedule
from stores import FolderStore
from test_two_histories import KEPT, fill, roll_back


def until_swept(folder: FolderStore, topic: Topic) -> None:
    """Waits for two sweeps, because the first may have begun earlier."""
    empty = f"{topic.folder}0/{0:010}-0-0-{1:016x}"
    for _ in range(2):
        folder.put(empty, b"")
        eventually("a sweep has run", lambda: empty not in folder.sizes())


@Schedule(seconds=15)
def test_an_orphan_stays_while_it_has_the_last_copy_of_records_above_the_log_start(folder: FolderStore) -> None:
    with Site(folder) as site:
        topics = _, without_footer = [site.create(name, COLD) for name in ("with-footer", "without-footer")]
        for topic in topics:
            fill(topic, KEPT, range(0, 2, 2))
        site.node.kill()
        disks = {disk: shutil.copytree(disk, site.folder / disk.name) for disk in (site.node.folder / "data", folder.root)}

        site.start_again()
        orphans: dict[str, bytes] = {}
        for topic in topics:
            fill(topic, KEPT, range(2, 8, 6))
            key = topic.segments(folder)[-1]
            orphans[key] = folder.get(key)[: -1 if topic is without_footer else None]
        site.node.kill()
        for disk, snapshot in disks.items():
            roll_back(disk, snapshot)

        site.start_again()
        for topic in topics:
            fill(topic, KEPT, range(2, 16, 2))
            topic.until_evicted(16)
            folder.delete(topic.segments(folder)[3])
            site.delete_records(topic, 4)
        for key, content in orphans.items():
            folder.put(key, content)
        until_swept(folder, without_footer)
        same(orphans.keys() - folder.sizes().keys(), set())

        for topic in topics:
            site.delete_records(topic, 8)
        eventually("the orphans are deleted", lambda: not orphans.keys() & folder.sizes().keys())
