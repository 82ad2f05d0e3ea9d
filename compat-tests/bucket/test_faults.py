"""A bucket that is set up wrongly, is away, or has lost something."""

import json
import shutil

import kafka
from kit import (
    COLD,
    EARLIEST,
    EARLIEST_LOCAL,
    LATEST,
    LIMIT_S,
    MIB,
    RECORD_BYTES,
    SEAM,
    SEED,
    Site,
    first_offset,
    metric,
    number_of,
    ottla,
    same,
    says,
    value_of,
    why,
)
from nodes import eventually
from proxy import PASSING_FAULTS, Fault, sometimes
from runner import Schedule
from stores import PASSWORD

BUDGET_BYTES = 128 * MIB
REMOTE = "kafka_server_brokertopicmetrics_remote"


def refusal(store, settings=None, variables=None):
    """The one line with which a new node refuses to start."""
    site = Site(store, settings)
    said = ottla("serve", site.node.write_properties(), code=2, variables=variables)
    shutil.rmtree(site.folder)
    assert PASSWORD not in said
    [sentence] = [line for line in said.splitlines() if line.startswith("ottla: ")]
    print(f"  {sentence}")
    return sentence


def test_the_start_names_what_is_wrong_with_a_folder(folder):
    says(refusal(folder, {"ottla.bucket.url": str(folder.root)}), "ottla.bucket.url", "file://")
    with folder.away():
        says(refusal(folder), str(folder.root))


def test_the_start_names_a_wrong_name_key_region_right_or_clock(minio):
    says(refusal(minio, {"ottla.bucket.url": "s3://no-such-name/prefix"}), "no-such-name", "not exist")
    says(refusal(minio, variables={"AWS_ACCESS_KEY_ID": "stranger"}), "AWS_ACCESS_KEY_ID")
    says(refusal(minio, variables={"AWS_SECRET_ACCESS_KEY": f"{PASSWORD}-not"}), "AWS_SECRET_ACCESS_KEY")
    says(refusal(minio, {"ottla.bucket.region": "eu-west-1"}), "ottla.bucket.region")
    rights = {"s3:PutObject", "s3:GetObject", "s3:DeleteObject", "s3:ListBucket"}
    for lacking in sorted(rights):
        policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": sorted(rights - {lacking}), "Resource": "arn:aws:s3:::*"}]}
        says(refusal(minio, variables=minio.minio.keys_for(json.dumps(policy))), lacking)
    with minio.proxy.failing(lambda _: Fault.WRONG_CLOCK):
        says(refusal(minio), "clock")


def check_loss(store, what, spoil):
    with Site(store) as site:
        topic = site.create("letters", COLD)
        written = topic.fill_cold(3)
        [key] = [key for key in topic.segments(store) if first_offset(key) == 100]
        intact = store.get(key)
        site.bucket("check", "--read-all")
        spoil(key, intact)
        site.start_again()
        reader = topic.messages()
        same([number_of(next(reader).value()) for _ in range(100)], written[:100])
        topic.until_unreadable(100)
        eventually("the log and /why name the object", lambda: key in site.node.log and key in why(site.node))
        eventually("a metric counts it", lambda: metric(site.node, "ottla_bucket_lost_objects") == 1)
        found = json.loads(site.bucket("check", "--read-all", "--json", code=1))
        same([(fault["what"], fault["key"], fault["topic"]) for fault in found["faults"]], [(what, key, "letters")])
        topic.check(written[200:], 200)
        # The reader has waited at the loss, and skipped nothing.
        store.put(key, intact)
        same([number_of(message.value()) for message in reader], written[100:])
        site.bucket("check", "--read-all")


def test_a_missing_object_is_an_error_that_names_it(store):
    check_loss(store, "missing", lambda key, _: store.delete(key))


def test_a_damaged_object_is_an_error_that_names_it(store):
    check_loss(store, "damaged", lambda key, intact: store.put(key, intact.replace(b"record000000100", b"record000000101")))


def test_deleting_records_is_the_way_out_when_the_newest_object_is_lost(store):
    with Site(store) as site:
        topic = site.create("letters", COLD)
        topic.fill_cold(2)
        newest = topic.segments(store)[-1]
        store.delete(newest)
        site.start_again()
        topic.write(range(200, 300))
        says(site.bucket("check", code=1), newest)
        site.delete_records(topic, 200)
        topic.until_evicted(300)
        topic.check(range(200, 300), 200)
        site.bucket("check")


def test_local_retention_waits_while_the_folder_has_vanished(folder):
    with Site(folder) as site:
        topic = site.create("letters", {"segment.ms": 1})
        topic.write(range(100))
        topic.until_archived(100)
        moved = folder.root.rename(folder.root.with_name(f"{folder.root.name}-moved"))
        eventually("the broker has noticed", lambda: "mount its drive" in why(site.node))
        site.alter(topic, "local.retention.ms=1")
        failed = metric(site.node, "ottla_bucket_errors_total", "list")
        eventually("many rounds pass", lambda: metric(site.node, "ottla_bucket_errors_total", "list") > failed + 15)
        same(topic.offset(EARLIEST_LOCAL), 0)
        moved.rename(folder.root)
        topic.until_evicted(100)


def write_until_refused(topic, first, most):
    """Returns the number of the first record that was refused."""
    with kafka.KafkaProducer(bootstrap_servers=topic.servers, acks="all", enable_idempotence=False, retries=0, batch_size=MIB, linger_ms=60_000) as producer:
        for start in range(first, most, 50):
            # One batch is taken or refused as a whole.
            sent = [producer.send(topic.name, value_of(number), partition=0) for number in range(start, start + 50)]
            producer.flush(LIMIT_S)
            try:
                sent[0].get(LIMIT_S)
            except kafka.errors.KafkaStorageError:
                return start
    raise AssertionError("the broker takes far more than its budget")


@Schedule(seconds=25)
def test_writing_goes_on_while_the_bucket_is_away_until_the_disk_is_full(store):
    with Site(store, {"ottla.disk.budget.bytes": BUDGET_BYTES}) as site:
        topic = site.create("letters", {"segment.bytes": 4 * MIB})
        topic.write(range(1000))
        topic.until_archived(500)
        with store.away():
            topic.write(range(1000, 2000))
            eventually("a metric says so early", lambda: metric(site.node, "ottla_bucket_upload_failing_seconds") > 0)
            eventually("/why says so early", lambda: "bucket_unavailable" in why(site.node))
            eventually("the log says so early", lambda: "cannot copy records to the bucket" in site.node.log)
            assert metric(site.node, f"{REMOTE}copyerrors_total") > 0 and metric(site.node, "ottla_bucket_errors_total", "put") > 0
            end = write_until_refused(topic, 2000, 2 * BUDGET_BYTES // RECORD_BYTES)
            assert end * RECORD_BYTES > BUDGET_BYTES / 2, f"only {end} records fit"
            site.start_again()
            same((topic.offset(EARLIEST), topic.offset(LATEST)), (0, end))
            topic.check(range(1000, end), 1000)
        topic.write(range(end, end + 3000))
        topic.until_evicted(1500)
        topic.check(range(end + 3000))
        eventually("the warnings end", lambda: metric(site.node, "ottla_bucket_upload_failing_seconds") == 0 and '"bucket_' not in why(site.node))


@Schedule(seconds=20)
def test_failing_requests_lose_nothing_and_leave_nothing_behind(minio):
    with Site(minio) as site:
        topic, end = site.create("letters", COLD), 0
        with minio.proxy.failing(sometimes(0.25, SEED)):
            while end < 600 or set(minio.proxy.faults) != set(PASSING_FAULTS):
                topic.write(range(end, end + 50))
                end += 50
                topic.until_evicted(end)
                topic.check(range(end - 50, end), end - 50)
            site.delete_records(topic, 200)
            topic.check(range(200, end), 200)

        def has_each_segment_once():
            offsets = [first_offset(key) for key in topic.segments(minio)]
            return offsets[0] == 200 and len(offsets) == len(set(offsets))

        eventually("the bucket has each segment once", has_each_segment_once)
        eventually("no object is unneeded", lambda: json.loads(site.bucket("check", "--read-all", "--json"))["unneeded_objects"] == 0)


def test_the_metrics_count_what_happens(store):
    with Site(store) as site:
        topic = site.create("letters", SEAM)

        def remote(name):
            return metric(site.node, REMOTE + name, '"letters"')

        topic.write(range(30))
        eventually("the tail is the lag", lambda: 300_000 < remote("copylagbytes") < 310_000)
        topic.write(range(30, 400))
        site.alter(topic, "local.retention.ms=1")
        topic.until_evicted(400)
        eventually("all is in the bucket", lambda: remote("copylagbytes") == 0 and 4_000_000 < remote("logsizebytes") < 4_100_000)
        segments = len(topic.segments(store))
        assert remote("copybytes_total") >= topic.bytes_in(store) and remote("copyrequests_total") >= segments
        same(remote("copyerrors_total"), 0)
        says(site.tool("log-dirs", "--describe", "--topic-list", "letters"), '"size":0,')
        verified_bytes = remote("fetchbytes_total")
        assert 4_000_000 < verified_bytes < 8_000_000
        topic.check(range(400))
        assert 4_000_000 < remote("fetchbytes_total") - verified_bytes < 8_000_000 and remote("fetchrequests_total") >= segments
        site.delete_records(topic, 400)
        eventually("deletions are counted", lambda: remote("deleterequests_total") >= segments and remote("logsizebytes") == 0)
        assert all(metric(site.node, "ottla_bucket_requests_total", kind) for kind in ("put", "get", "list", "delete"))


@Schedule(seconds=8)
def test_an_idle_cluster_sends_no_requests(minio):
    with Site(minio, {"ottla.bucket.sweep.interval.ms": None, "ottla.bucket.delete.interval.ms": None}) as site:
        site.create("letters", COLD).fill_cold(1)
        counts = []

        def is_quiet():
            counts.append(len(minio.proxy.requests))
            return counts.count(counts[-1]) > 60

        eventually("60 rounds pass without a request", is_quiet, pause_s=0.1)
