"""`ottla store repair` removes the commit marker of a transaction whose records are in the bucket.

Without a stand-in, a new replica takes the transaction and the producer's next one for the same.
"""

import struct

from kit import EARLIEST_LOCAL, LATEST, Site, ottla, same, value_of
from nodes import Node, eventually
from stores import FolderStore
from test_lost_markers import create
from test_replicas import until_in_sync

ARCHIVE_END, MARKER_OFFSET = 2, 3
MARKER_BYTES = 78
# A batch begins with its offset and with the length of the rest.
MARKER_START = struct.pack(">qi", MARKER_OFFSET, MARKER_BYTES - 12)


def spoil(node: Node, start: bytes) -> None:
    """Changes a byte shortly behind these bytes. In a marker, that is a byte of its record."""
    [path] = [path for path in (node.folder / "data" / "records").glob("*.rec") if start in path.read_bytes()]
    content = bytearray(path.read_bytes())
    content[content.index(start) + MARKER_BYTES - 8] ^= 1
    path.write_bytes(content)


def check(folder: FolderStore, *, is_evicted: bool, other_stays_open: bool = False) -> None:
    with Site(folder, outside=1) as site:
        topic = create(site, "1")
        producer, other = topic.transactional("first"), topic.transactional("other")
        producer.begin_transaction()
        for number in range(ARCHIVE_END):
            topic.write([number], producer)
        # It keeps the marker out of the bucket.
        other.begin_transaction()
        topic.write([200], other)
        producer.commit_transaction(60)
        eventually("the marker is written", lambda: topic.offset(LATEST) > MARKER_OFFSET)
        topic.until_archived(ARCHIVE_END)
        if is_evicted:
            site.alter(topic, "local.retention.ms=1")
            topic.until_evicted(ARCHIVE_END)
        site.alter(topic, "segment.ms=86400000,local.retention.ms=-2")
        if not other_stays_open:
            other.commit_transaction(60)
        topic.write([300])

        same(site.node.stop(), 0)
        spoil(site.node, MARKER_START)
        if not is_evicted:
            spoil(site.node, value_of(ARCHIVE_END - 1))
        ottla("store", "repair", "--yes", "--config", site.node.write_properties())
        site.restart(site.node)
        eventually("the log is mended", lambda: "this replica has all records again" in site.node.log)
        if other_stays_open:
            other.commit_transaction(60)

        site.reassign(topic, [1, 2])
        until_in_sync(topic, {1, 2})
        producer.begin_transaction()
        topic.write([666], producer)
        site.reassign(topic, [2])
        until_in_sync(topic, {2})
        producer.abort_transaction(60)
        topic.write([400], topic.producer())
        eventually("all have ended", lambda: topic.offset(LATEST, committed=True) == topic.offset(LATEST))
        topic.check([0, 1, 200, 300, 400])

        site.alter(topic, "cleanup.policy=compact,min.compaction.lag.ms=86400000")
        eventually("all is on the disk", lambda: topic.offset(EARLIEST_LOCAL) == 0)
        topic.check([0, 1, 200, 300, 400])


def test_an_evicted_transaction_gets_its_marker_back(folder: FolderStore) -> None:
    check(folder, is_evicted=True)


def test_an_evicted_transaction_gets_its_marker_back_while_another_is_open(folder: FolderStore) -> None:
    check(folder, is_evicted=True, other_stays_open=True)


def test_a_marker_comes_back_after_the_bucket_has_replaced_its_stand_in(folder: FolderStore) -> None:
    check(folder, is_evicted=False)
