"""Records that wait for the bucket cost other topics neither their space nor their records."""

from confluent_kafka import KafkaError, Producer
from kit import LIMIT_S, MIB, Site, same, why
from nodes import eventually
from runner import Schedule
from test_faults import write_until_refused

SMALL = {"ottla.disk.budget.bytes": 32 * MIB}


@Schedule(seconds=10)
def test_an_open_transaction_stops_only_its_own_topic(folder):
    with Site(folder, SMALL) as site:
        blocked = site.create("blocked", {})
        other = site.create("other", {})
        producer = blocked.transactional("forgotten")
        producer.begin_transaction()
        blocked.write([0], producer)

        blocked.write(range(1, 1500))
        eventually("/why names the cause early", lambda: "open transaction" in why(site.node))
        end = write_until_refused(blocked, 1500, 6000)
        # More than the disk has left.
        other.write(range(1000))

        producer.commit_transaction(120)
        blocked.write(range(end, end + 100))
        blocked.check(range(end + 100))


@Schedule(seconds=10)
def test_an_outage_costs_a_topic_outside_the_bucket_nothing(folder):
    with Site(folder, SMALL) as site:
        local = site.create("local", {"remote.storage.enable": "false"})
        tiered = site.create("tiered", {"segment.bytes": MIB})
        local.write(range(100))
        tiered.write(range(200))
        tiered.until_archived(50)

        with folder.away():
            write_until_refused(tiered, 200, 6000)
            local.write(range(100, 200))
            eventually("/why names the cause", lambda: "because uploads fail" in why(site.node))
            local.check(range(200))


@Schedule(seconds=10)
def test_an_outage_refuses_a_short_tail_without_a_wait(folder):
    """No upload of that partition fails, because none is due. Each request that waits for one holds up its connection."""
    with Site(folder, SMALL) as site:
        topic = site.create("letters", {}, partitions=2)
        producer = Producer({**topic.client, "retries": 0, "batch.num.messages": 1})
        producer.produce("letters", b"x" * 100_000, partition=1)
        assert producer.flush(LIMIT_S) == 0

        with folder.away():
            write_until_refused(topic, 0, 6000)
            errors = []
            for _ in range(100):
                producer.produce("letters", b"x" * 10_000, partition=1, on_delivery=lambda error, _: errors.append(error and error.code()))
            assert producer.flush(LIMIT_S) == 0
            assert errors[-1] == KafkaError.KAFKA_STORAGE_ERROR


@Schedule(seconds=10)
def test_a_broker_that_does_not_reach_the_bucket_names_it_when_its_disk_fills(folder):
    """It begins no upload, so none fails."""
    with Site(folder, SMALL, outside=1) as site:
        broker = site.nodes[2]
        topic = site.create("letters", {}, replicas="2")
        topic.write(range(1))
        broker.kill()
        broker.settings["ottla.bucket.url"] = f"file://{site.file_with('no folder')}"
        site.restart(broker)
        eventually("it has looked", lambda: "cannot read this cluster's mark" in broker.log, 30)

        write_until_refused(topic, 1, 6000)
        eventually("/why names the cause", lambda: "because the bucket cannot be used" in why(broker), 30)
        assert "they come faster" not in broker.log


@Schedule(seconds=10)
def test_a_follower_with_a_small_disk_asks_for_uploads(folder):
    site = Site(folder, outside=1)
    site.nodes[2].settings |= SMALL
    with site:
        # No partition fills a segment.
        topic = site.create("letters", {}, replicas=",".join(["1:2"] * 5))
        topic.write(range(5000), partitions=5)
        assert topic.segments(folder)
        eventually("the follower is in sync", lambda: topic.in_sync() == {1, 2})
        same(sum(1 for _ in topic.messages(partitions=5)), 5000)


@Schedule(seconds=10)
def test_the_budget_deletes_nothing_of_a_topic_whose_uploads_stopped_before_the_first_one(folder):
    with Site(folder, SMALL) as site:
        topic = site.create("letters", {"remote.log.copy.disable": "true"})
        topic.check(range(write_until_refused(topic, 0, 6000)))
