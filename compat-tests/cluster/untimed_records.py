"""Records without a timestamp expire by the time that the broker has had them."""

from confirmed_retention import QUICK, until_cleaned
from losses import create
from nodes import Cluster, Node, eventually, tool
from raw_batches import send
from wire import records

NO_TIMESTAMP = -1


def log_start(node: Node) -> int:
    return int(tool("get-offsets", "--topic", "records", "--time", "earliest", node=node).split(":")[-1])


def send_run(node: Node, timestamp_ms: int) -> None:
    """So large that the store does not join it with another batch."""
    send(node, records.batch([bytes(900_000)], base_timestamp=timestamp_ms))


def test_an_old_timestamp_does_not_expire_new_records_without_one() -> None:
    with Cluster(voters=1, settings=QUICK) as cluster:
        [node] = cluster.nodes.values()
        create(node, "records", "1")
        for timestamp_ms in (NO_TIMESTAMP, NO_TIMESTAMP, 0):
            send_run(node, timestamp_ms)

        until_cleaned(node, 1)
        assert log_start(node) == 0


def test_records_without_a_timestamp_expire_also_after_a_restart() -> None:
    with Cluster(voters=1, settings=QUICK) as cluster:
        [node] = cluster.nodes.values()
        create(node, "records", "1")
        send_run(node, NO_TIMESTAMP)
        until_cleaned(node, 1)
        assert node.stop() == 0

        # One check only, so the earlier process must have noted their age.
        node.settings |= {"log.retention.ms": 1, "log.retention.check.interval.ms": 3_600_000}
        cluster.restart(node)
        eventually("they expire", lambda: log_start(node) == 1)
