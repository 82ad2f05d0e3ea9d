"""Kafka's keys, and turning the bucket on and off."""

import pathlib
import tempfile
import time

import content
import folders
import harness
from kit import COLD, EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, MIB, QUICK, Site, Topic, metric, ottla, same, says, why
from nodes import brokers, eventually, tool
from runner import Schedule

# The last release without a bucket.
OLD_RELEASE = "1d3ea90"


def let_rounds_pass(site):
    """Afterwards, whatever was due for the bucket had its turn."""
    site.create(f"witness-{time.monotonic_ns()}", COLD).fill_cold(2)


def test_kafkas_keys_are_refused_with_kafkas_messages(folder):
    with Site(None) as site:
        topic = site.create("letters", {"retention.ms": 5000, "retention.bytes": 7000})
        says(site.alter(topic, "remote.storage.enable=true", check=False), "Tiered Storage functionality is disabled in the broker.")
        site.start_again(folder.settings)
        for config, message in {
            "local.retention.ms=6000": "Value must not be more than retention.ms property value: 5000",
            "local.retention.bytes=8000": "Value must not be more than retention.bytes property value: 7000",
            "local.retention.ms=-1": "Value must not be -1 as retention.ms value is set as 5000.",
            "remote.storage.enable=false": "It is invalid to disable remote storage without deleting remote data.",
            "local.retention.ms=1000,remote.log.copy.disable=true": "must be set to the identical value",
        }.items():
            says(site.alter(topic, config, check=False), "InvalidConfigurationException", message)
        says(site.tool("configs", "--describe", "--all", "--topic", "letters"), " remote.storage.enable=true", " local.retention.ms=-2")


@Schedule(seconds=8)
def test_older_records_are_uploaded_at_a_limited_rate(store):
    with Site(None, {"log.segment.bytes": MIB}) as site:
        topic, left_out = site.create("letters", {}), site.create("local", COLD | {"remote.storage.enable": "false"})
        topic.write(range(1200))
        left_out.write(range(200))
        began = time.monotonic()
        site.start_again(store.settings | {"ottla.bucket.backlog.bytes.per.second": MIB})
        topic.until_archived(400)
        lag_bytes = metric(site.node, "kafka_server_brokertopicmetrics_remotecopylagbytes", '"letters"')
        # A slow machine can only upload less.
        uploaded_bytes, allowed_bytes = topic.bytes_in(store), (time.monotonic() - began + 3) * MIB
        assert uploaded_bytes < allowed_bytes and lag_bytes >= 10_000_000 - uploaded_bytes, (uploaded_bytes, allowed_bytes, lag_bytes)
        site.tool("configs", "--alter", "--broker-defaults", "--add-config", f"ottla.bucket.backlog.bytes.per.second={100 * MIB},log.local.retention.ms=1")
        topic.until_evicted(1200)
        topic.check(range(1200))
        same((left_out.segments(store), left_out.offset(EARLIEST_LOCAL)), ([], 0))


def test_the_records_of_an_adopted_volume_go_to_the_bucket(store):
    with tempfile.TemporaryDirectory() as folder, harness.Site.stored("3.9", pathlib.Path(folder)) as site:
        kafkas = site.files()
        site.node.changes |= store.settings | {key: value for key, value in QUICK.items() if key.endswith(".ms")} | {"log.local.retention.ms": 1}
        with site.ottla():
            topic = Topic(site.bootstrap, "plain")
            topic.until_archived(topic.offset(LATEST))
        assert site.files() == kafkas, "the way back needs Kafka's files"
        site.node.adopt("--finish")
        with site.ottla():
            for partition in range(2):
                topic.until_evicted(topic.offset(LATEST, partition), partition)
            assert content.observe(site.bootstrap) == site.expected["content"]
            ottla("bucket", "check", "--read-all", "--bootstrap-server", site.bootstrap)


@Schedule(seconds=8)
def test_the_bucket_waits_until_an_upgrade_is_finalised(store):
    cluster = folders.opened(OLD_RELEASE)
    for node in cluster.nodes.values():
        node.settings |= QUICK | node.settings | store.settings | {"log.local.retention.ms": 1, "metrics.address": f"127.0.0.1:{brokers.free_port()}"}
    with cluster:
        node = cluster.nodes[1]
        topic = Topic(node.bootstrap, "letters")
        topic.write(range(200))
        eventually("/why says what the bucket waits for", lambda: "bucket_not_finalised" in why(node))
        before = [(one.offset(), one.value()) for one in topic.messages()]
        same((store.sizes("segments/") | store.sizes("bases/"), topic.offset(EARLIEST_LOCAL), topic.offset(LATEST_TIERED)), ({}, 0, -1))
        tool("features", "upgrade", "--release-version", "4.4", node=node)
        topic.until_evicted(len(before))
        assert [(one.offset(), one.value()) for one in topic.messages()] == before


@Schedule(seconds=8)
def test_a_topic_is_made_read_only_then_turned_off_and_on_again(store):
    with Site(store) as site:
        topic = site.create("letters", COLD | {"segment.ms": 1})
        topic.fill_cold(2)
        site.alter(topic, "remote.log.copy.disable=true,local.retention.ms=-2")
        let_rounds_pass(site)
        topic.write(range(200, 400))
        let_rounds_pass(site)
        same(topic.offset(LATEST_TIERED), 199)
        topic.check(range(400))

        site.alter(topic, "remote.storage.enable=false,remote.log.delete.on.disable=true")
        eventually("the topic has left the bucket", lambda: not topic.segments(store))
        same((topic.offset(EARLIEST), topic.offset(LATEST_TIERED)), (200, -1))
        topic.check(range(200, 400), 200)

        site.alter(topic, "remote.storage.enable=true,remote.log.copy.disable=false,local.retention.ms=1")
        topic.until_evicted(400)
        topic.check(range(200, 400), 200)


def test_a_forgotten_url_loses_nothing(store):
    with Site(store) as site:
        topic = site.create("letters", COLD | {"remote.log.delete.on.disable": "true"})
        topic.fill_cold(2)
        site.start_again(dict.fromkeys(store.settings))
        same(topic.offset(EARLIEST), 0)
        topic.until_unreadable(0)
        eventually("/why names the key", lambda: "ottla.bucket.url" in why(site.node))
        topic.write(range(200, 300))
        site.start_again(store.settings)
        topic.until_evicted(300)
        topic.check(range(300))
