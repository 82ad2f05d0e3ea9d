"""The bucket has objects of a discarded history, with the same offsets and leader epochs. No consumer may get them."""

import pathlib
import shutil

from kit import COLD, Site, Topic, first_offset, number_of, same
from nodes import eventually
from runner import Schedule
from stores import FolderStore

DISCARDED, KEPT = 1000, 2000


def roll_back(folder: pathlib.Path, snapshot: pathlib.Path) -> None:
    """Keeps the inodes, as a snapshot of a disk does. So the node does not notice it, and uses its epochs again."""
    for path in list(folder.rglob("*")):
        if path.is_file() and not (snapshot / path.relative_to(folder)).exists():
            path.unlink()
    shutil.copytree(snapshot, folder, dirs_exist_ok=True, copy_function=shutil.copyfile)


def fill(topic: Topic, history: int, offsets: range) -> None:
    """Each step of `offsets` becomes one segment."""
    producer = topic.producer({"linger.ms": 1000})
    for offset in offsets:
        topic.write(range(history + offset, history + offset + offsets.step), producer)
        topic.until_archived(offset + offsets.step)


def record_at(topic: Topic, offset: int) -> int:
    return number_of(next(topic.messages(offset)).value() or b"")


@Schedule(seconds=25)
def test_a_rebuild_takes_no_objects_of_a_discarded_history(folder: FolderStore) -> None:
    with Site(folder) as site:
        aligned, shifted, short, tied = (site.create(name, COLD) for name in ("aligned", "shifted", "short", "tied"))
        on_disk = site.create("on-disk", {"segment.ms": 1})
        ends = {aligned: 10, shifted: 10, short: 6, tied: 10, on_disk: 10}
        for topic in ends:
            fill(topic, KEPT, range(0, 2, 2))
        site.node.kill()
        disks = {disk: shutil.copytree(disk, site.folder / disk.name) for disk in (site.node.folder / "data", folder.root)}

        site.start_again()
        for topic, end in (ends | {tied: 6}).items():
            fill(topic, DISCARDED, range(2, end, 3 if topic is shifted else 2))
        epoch = aligned.described()["Partitions"][0]["LeaderEpoch"]
        discarded = {key: folder.get(key) for topic in ends for key in topic.segments(folder)}
        site.node.kill()
        for disk, snapshot in disks.items():
            roll_back(disk, snapshot)

        site.start_again()
        same(aligned.described()["Partitions"][0]["LeaderEpoch"], epoch)
        for topic, end in ends.items():
            fill(topic, KEPT, range(2, end, 2))
            topic.until_evicted(0 if topic is on_disk else end)
        same(site.node.stop(), 0)

        lost = {key: folder.get(key) for topic in (aligned, shifted, short, tied) for key in topic.segments(folder)[-2:]}
        for key in [*lost, *(key for key in on_disk.segments(folder) if first_offset(key) > 0)]:
            folder.delete(key)
        for key, content in discarded.items():
            folder.put(key, content)
        site.start_again()
        site.bucket("check", code=None)
        eventually("all chains are rebuilt", lambda: site.node.log.count("rebuilt the partition's archive") >= len(ends))
        site.alter(on_disk, "local.retention.ms=1")
        on_disk.until_evicted(10)
        on_disk.check(range(KEPT, KEPT + 10))

        # The claim starts further rebuilds, from chains that do not name the lost objects any more.
        site.bucket("claim", "--yes")
        eventually("the claim has deleted objects", lambda: len(discarded.keys() & on_disk.segments(folder)) <= 1)
        for topic, hole in {aligned: 6, shifted: 6, short: 2, tied: 2}.items():
            same(record_at(topic, hole - 1), KEPT + hole - 1)
            topic.until_unreadable(hole)

        # Both histories lead to the lost objects of this topic, so a person must choose.
        for key in discarded.keys() & tied.segments(folder):
            if first_offset(key) > 0:
                folder.delete(key)
        for key, content in lost.items():
            folder.put(key, content)
        for topic, end in ends.items():
            topic.check(range(KEPT, KEPT + end))
