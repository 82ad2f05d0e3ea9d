"""Reading, searching, decoding and downloading records."""

import base64
import concurrent.futures
import csv
import io
import json
import os
import random
import time
import zlib
from typing import Any

import pytest
from confluent_kafka import Producer
from console_kit import Api, values, wait
from nodes import tool

NOON_MS = 1_706_702_400_000  # 2024-01-31T12:00:00Z
HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def shop(api: Api) -> str:
    api.create("shop")
    records: list[dict[str, Any]] = [
        {"key": "42", "value": '{"id":9007199254740993,"customer":{"id":17,"name":"Ann Lee"},"items":[{"n":1.5}]}', "headers": [("type", "order")]},
        {"key": "421", "value": json.dumps({"id": 9007199254740992, "customer": {"id": 170, "name": "Jürgen"}}), "headers": [("type", "reorder")]},
        {"key": "42", "value": None, "headers": [("gone", None)]},
        {"key": (-7).to_bytes(8, "big", signed=True), "value": b"\x82\xa2id\xcf" + b"\xff" * 8 + b"\x01\x92\xc3\xc0"},
        {"value": "error at http://a:1"},
        {"value": b"\x00\x00\x01\x00\x00broken"},
        {"value": '{"cut'},
        {"value": b"\x91" * 100_000},
    ]
    api.produce("shop", ({**record, "timestamp": NOON_MS + index * HOUR_MS} for index, record in enumerate(records)))
    return "shop"


@pytest.mark.parametrize(
    ("line", "offsets"),
    {
        "key:42": [0, 1, 2],
        "key=42 -is:tombstone": [0],
        "header.type:order": [0, 1],
        "header.type=order": [0],
        "header:gone": [2],
        "reorder": [1],
        'value:"Ann Lee"': [0],
        '"id":17,': [0],
        "Jürgen": [1],
        "http://a:1": [4],
        "18446744073709551615": [3],
        ".id=9007199254740993": [0],
        ".id>9007199254740992": [0, 3],
        ".customer.id>=17 .customer.name!=Jürgen": [0],
        ".items[0].n<2": [0],
        "offset:2..3": [2, 3],
        "offset:6.. partition:0": [6, 7],
        "offset:99": [],
        "offset:2.. offset:..3": [2, 3],
        "offset:5 offset:2": [],
        "partition:1 partition:0": [],
        "partition:0 partition:0,1 offset:1": [1],
        "from:2024-01-31T18:00 from:2024-01-31T13:00": [6, 7],
        "to:2024-01-31T13:00 to:2024-01-31 from:2024-01-31": [0, 1],
        "from:2024-01-31T13:00 to:2024-01-31T16:00:00+01:00": [1, 2, 3],
        f"from:2024-01-31 to:{NOON_MS}": [0],
        "from:2h": [],
        "jürgen": [1],
        "JÜRGEN": [],
        ".customer.name == 'Ann Lee'": [0],
        ".customer.id >17": [1],
        "customer.id=17": [0],
        "(Ann OR Jürgen OR error) AND NOT key=421": [0, 4],
        ".items[].n=1.5 .items[*].n>1 .items.n<2": [0],
        "key=-7": [3],
        "from:2024-01-31 18:00": [6, 7],
        "from:2024-01-31 to:2024-01-31 error": [4],
    }.items(),
)
def test_the_search_line(api: Api, shop: str, line: str, offsets: list[int]) -> None:
    assert [record["offset"] for record in api.search(shop, line)] == offsets
    assert [record["offset"] for record in api.search(shop, line, order="newest", limit=1)] == offsets[::-1]


def test_a_wrong_search_is_refused(api: Api, shop: str, name: str) -> None:
    api.create(name)
    cursor = api.get("topics/shop/records", limit=1)["cursor"]
    for query in [{"q": "from:soon"}, {"q": "offset:x"}, {"q": "is:new"}, {"q": "a " * 99}, {"order": "up"}, {"cursor": cursor[:-3]}, {"after": cursor}]:
        assert api.ask("GET", "topics/shop/records", **query)[0] == 400, query
    for line in ["a OR", "(a b) OR c", "offset:1 OR offset:2", "from:1h to:2h", ".a=~b"]:
        assert "cannot search" in api.ask("GET", "topics/shop/records", q=line)[1]["message"]
    assert api.ask("GET", f"topics/{name}/records", cursor=cursor)[0] == 400
    for path in ["topics/none/records", "topics/shop/records/1/0", "topics/shop/records/0/8", f"topics/shop/records/0/{2**63 - 1}"]:
        assert api.ask("GET", path)[0] == 404, path


def test_each_format_is_found_and_a_failure_shows_the_bytes(api: Api, shop: str) -> None:
    records = api.search(shop)
    found = [(one["value"]["format"], *(failure["format"] for failure in one["value"].get("failures", []))) for one in records if one["value"]]
    assert found == [("json",), ("json",), ("msgpack",), ("text",), ("hex", "schema"), ("text", "json"), ("hex", "msgpack")]
    assert values(records)[3] == '{"id":18446744073709551615,"1":[true,null]}'
    assert [one["offset"] for one in api.search(shop, "key=-7", key_format="int")] == [3]
    assert base64.b64decode(api.get("topics/shop/records/0/5")["value"]["base64"]) == bytes.fromhex(values(records)[5]) == b"\x00\x00\x01\x00\x00broken"


@pytest.mark.parametrize(("compression", "is_shuffled"), [("none", False), ("lz4", True)])
def test_slices_have_each_record_once_and_in_order(api: Api, name: str, compression: str, is_shuffled: bool) -> None:
    chance = random.Random(zlib.crc32(os.environ.get("OTTLA_SEED", "").encode()))
    api.create(name, 5)
    # A few large records at one end make every guess about sizes wrong.
    records: list[dict[str, Any]] = [
        {
            "key": str(index),
            "value": "x" * (900_000 if index > 1490 else chance.randrange(300)),
            "partition": 0 if index > 1490 else chance.choice([0, 0, 0, 1, 2, 3]),
            "timestamp": NOON_MS + (chance.randrange(50) if is_shuffled else index),
        }
        for index in range(1500)
    ]
    api.produce(name, records, {"compression.type": compression, "batch.num.messages": 40})
    for part, limit in [("", 97), ("77", 3)]:
        for order, step in [("oldest", 1), ("newest", -1)]:
            expected = [(one["partition"], one["key"]) for one in records if part in one["key"]][::step]
            found = [(one["partition"], one["key"]["text"]) for one in api.search(name, f"key:{part}", order=order, limit=limit, max_bytes=8)]
            assert sorted(found, key=lambda one: one[0]) == sorted(expected, key=lambda one: one[0])
            assert is_shuffled or found == expected


def test_a_long_search_finds_each_rare_hit(api: Api, name: str) -> None:
    api.create(name, 3)
    api.produce(name, ({"key": str(index), "value": "x" * 20_000, "partition": index % 3, "timestamp": NOON_MS + index} for index in range(1500)))
    for order, step in [("oldest", 1), ("newest", -1)]:
        found = [one["key"]["text"] for one in api.search(name, "key:99", order=order, max_bytes=8)]
        assert found == [key for key in map(str, range(1500)) if "99" in key][::step]


def test_a_search_goes_on_when_its_records_are_deleted(api: Api, name: str) -> None:
    api.create(name)
    api.produce(name, ({"value": str(index)} for index in range(10)))
    cursors = {order: api.get(f"topics/{name}/records", order=order, limit=2)["cursor"] for order in ("oldest", "newest")}
    api.ok("POST", f"topics/{name}/empty", {"before_offset": 6})
    assert ["".join(values(api.search(name, order=order, cursor=cursor))) for order, cursor in cursors.items()] == ["6789", "76"]


def test_a_search_crosses_the_gaps_of_compaction(api: Api, name: str) -> None:
    api.create(name, configs={"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
    kept = ["0", "1", "777", "2999"]
    records = ({"key": str(index) if str(index) in kept else "same", "value": "x" * 1000} for index in range(3000))
    producer = api.produce(name, records, {"batch.num.messages": 50})

    def is_compacted() -> bool:
        producer.produce(name, "x", "same")
        return producer.flush(120) == 0 and api.ask("GET", f"topics/{name}/records/0/2998")[0] == 404

    wait("the topic is compacted", is_compacted)
    for order, step in [("oldest", 1), ("newest", -1)]:
        assert [one["key"]["text"] for one in api.search(name, "offset:..2999", order=order, limit=1)] == kept[::step]


def test_live_waits_for_new_records_and_counts_those_left_out(api: Api, name: str) -> None:
    api.create(name)
    api.produce(name, [{"value": "old"}])
    end = api.get(f"topics/{name}/records")["end"]
    began = time.monotonic()
    assert api.get(f"topics/{name}/records", after=end, wait_ms=300)["records"] == [] and time.monotonic() - began >= 0.3
    with concurrent.futures.ThreadPoolExecutor() as threads:
        waiting = threads.submit(api.when, f"topics/{name}/records", lambda one: one["records"], after=end, wait_ms=10_000, limit=2)
        api.ok("POST", f"topics/{name}/records", {"records": [{"value": str(index)} for index in range(5)]})
    assert (values(waiting.result()["records"]), waiting.result()["remaining"]) == (["4", "3"], 3)
    assert api.search(name, after=waiting.result()["end"]) == []


def test_records_of_transactions_are_marked(api: Api, name: str) -> None:
    api.create(name)
    slow, quick = (Producer({**api.kafka, "transactional.id": f"{name}-{which}", "transaction.timeout.ms": 600_000}) for which in ("slow", "quick"))
    for producer in (slow, quick):
        producer.list_topics(name, 120)
        producer.init_transactions(120)
    for producer, fate in [(quick, "aborted"), (slow, "open"), (quick, "committed"), (quick, "aborted")]:
        producer.begin_transaction()
        producer.produce(name, fate)
        assert producer.flush(120) == 0
        if fate != "open":
            (producer.abort_transaction if fate == "aborted" else producer.commit_transaction)(120)
    wait("the markers are written", lambda: [one["transaction"] for one in api.search(name)] == ["aborted", "open", "committed", "aborted"])
    assert values(api.search(name, "-is:aborted", order="newest", limit=1)) == ["committed", "open"]
    (shown,) = api.when("transactions", lambda answer: len(answer["transactions"]) == 1)["transactions"]
    assert (shown["transactional_id"], shown["topics"]) == (f"{name}-slow", [{"topic": name, "partitions": [0]}])
    assert "not committed" in api.ok("POST", f"topics/{name}/resend", {"records": [{"partition": 0, "offset": 0}]}, dry_run="true")["warnings"][0]
    slow.abort_transaction(120)


def test_a_large_value_is_cut_but_searched_and_downloaded_whole(api: Api, name: str) -> None:
    api.create(name)
    value = ("€" * 3_400_000 + "needle").encode()
    api.produce(name, [{"value": value}])
    (found,) = api.search(name, "needle", order="newest")
    assert found["value"] == {"format": "text", "text": "€" * 1365, "size_bytes": len(value), "cut": True}
    response, body = api.send("GET", f"/api/topics/{name}/records/0/0/value")
    assert body == value and response.headers["Content-Disposition"].startswith("attachment")


def test_downloads_stay_text_and_say_if_they_are_partial(api: Api, name: str) -> None:
    api.create(name)
    texts = ["=1+1", ' @a,"b"\nc', "<b>bold</b>"]
    api.produce(name, ({"value": text} for text in texts))
    path = f"/api/topics/{name}/download?order=oldest"
    rows = csv.DictReader(io.StringIO(api.send("GET", f"{path}&format=csv")[1].decode()))
    assert [row["value"] for row in rows] == [f"'{texts[0]}", f"'{texts[1]}", texts[2]]
    first, begin = api.send("GET", f"{path}&limit=2")
    second, rest = api.send("GET", f"{path}&cursor={first.headers['Ottla-Cursor']}")
    assert ["partial" in one.headers["Content-Disposition"] for one in (first, second)] == [True, False]
    assert [base64.b64decode(json.loads(line)["value"]["base64"]).decode() for line in (begin + rest).splitlines()] == texts


def test_a_quota_slows_a_search(api: Api, name: str) -> None:
    api.create(name)
    api.produce(name, ({"value": "x" * 100_000} for _ in range(5)), {"batch.num.messages": 1})
    quota = ("configs", "--alter", "--entity-type", "clients", "--entity-name", "ottla-web")
    tool(*quota, "--add-config", "consumer_byte_rate=1", node=api.node)
    try:
        assert api.get("quotas")["quotas"] == [{"entity": {"client-id": "ottla-web"}, "values": {"consumer_byte_rate": 1}}]
        held = api.when(f"topics/{name}/records", lambda one: one["scanned_bytes"] == 0)
    finally:
        tool(*quota, "--delete-config", "consumer_byte_rate", node=api.node)
    assert len(api.search(name, order="newest", cursor=held["cursor"])) == 5


@pytest.mark.parametrize(
    ("kind", "schema", "payload", "shown_as"),
    [
        ("AVRO", '{"type":"record","name":"A","fields":[{"name":"id","type":["null","long"]}]}', b"\x02\xce\x49", "avro"),
        ("PROTOBUF", 'syntax = "proto3"; message A { int64 id = 1; }', b"\x00\x08\xe7\x24", "protobuf"),
        ("JSON", '{"type":"object","properties":{"id":{"type":"integer"}}}', b'{"id":4711}', "json_schema"),
    ],
)
def test_a_schema_decodes_and_encodes(api: Api, name: str, kind: str, schema: str, payload: bytes, shown_as: str) -> None:
    api.create(name)
    schema_id = api.register(f"{name}-value", schema, kind)
    head = b"\0" + schema_id.to_bytes(4, "big")
    api.ok("POST", f"topics/{name}/records", {"records": [{"value": {"text": '{"id":4711}', "schema_id": schema_id}}]})
    assert api.ask("POST", f"topics/{name}/records", {"records": [{"value": {"text": '{"id":"x"}', "schema_id": schema_id}}]})[0] == 400
    assert api.consume(name) == [(None, head + payload, [])]
    indexes = int(kind == "PROTOBUF")
    api.produce(name, [{"value": head + payload[:-1]}, {"value": payload[indexes:], "headers": [("__value_schema_id", head + payload[:indexes])]}])
    found = [(one["offset"], one["value"]["format"], one["value"]["schema_id"]) for one in api.search(name, ".id=4711 471")]
    assert found == [(0, shown_as, schema_id), (2, shown_as, schema_id)]
    assert f"schema {schema_id}" in api.get(f"topics/{name}/records/0/1")["value"]["failures"][0]["why"]


def test_the_caller_chooses_the_case_and_learns_how_the_line_was_read(api: Api, shop: str) -> None:
    assert [len(api.search(shop, line, case=case)) for line, case in [("JÜRGEN", "ignore"), ("jürgen", "exact")]] == [1, 0]
    understood = api.get("topics/shop/records", q=f"a OR .b == C from:{NOON_MS}", case="smart")["understood"]
    assert understood == {"terms": ['contains "a" in any case or field .b = "C"'], "from_ms": NOON_MS, "to_ms": None}


def test_case_is_ignored_only_if_nothing_matches_exactly(api: Api, name: str) -> None:
    api.create(name)
    api.produce(name, [{"value": value} for value in ("FAILED", "failed", "PAID", "Paid")])
    wanted = {"failed": ["failed"], "-failed": ["FAILED", "PAID", "Paid"], "paid": ["PAID", "Paid"], "open": []}
    assert {line: values(api.search(name, line, limit=1)) for line in wanted} == wanted
    assert api.get(f"topics/{name}/records", q="paid")["understood"]["terms"] == ['contains "paid" in any case']


@pytest.mark.parametrize("case", ["literal", "ignore"])
def test_times_in_fields_are_compared_as_instants(api: Api, name: str, case: str) -> None:
    api.create(name)
    schema_id = api.register(f"{name}-value", json.dumps({"type": "record", "name": name, "fields": [{"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}}]}))
    records = [{"value": {"text": json.dumps({"at": NOON_MS * 1000 + micros}), "schema_id": schema_id}} for micros in (-1, 0, 1)]
    api.ok("POST", f"topics/{name}/records", {"records": records})
    api.produce(name, [{"value": '{"at":"2024-01-31T07:00:00-05:00","code":"1-2-3"}'}])

    wanted = {
        ".at>=2024-01-31T12:00:00Z": [1, 2, 3],
        ".at>2024-01-31T14:00:00+02:00": [2],
        ".at<=2024-01-31T14:00+02:00": [0, 1, 3],
        ".at=2024-01-31T12:00:00.000Z": [1, 3],
        ".at!=2024-01-31T12:00Z": [0, 2],
        '.at<"2024-01-31 12:00"': [0],
        ".at:2024-01-31": [0, 1, 2, 3],
        ".code=01-02-03": [],
    }
    assert {line: [one["offset"] for one in api.search(name, line, case=case)] for line in wanted} == wanted


def test_a_line_that_finds_text_is_not_read_as_operators(api: Api, name: str) -> None:
    api.create(name)
    api.produce(name, [{"value": value} for value in ("404 NOT FOUND", "state=A x == y", '{"state":"A","note":""}')])
    wanted = {"NOT FOUND": [0], "state=A": [1], "x == y": [1], ".note= A": [2], "NOT state": [0], "state == B": [], ".state = A": [2]}
    assert {line: [one["offset"] for one in api.search(name, line)] for line in wanted} == wanted
    assert len(api.search(name, "state=A", case="exact")) == 2


@pytest.mark.parametrize("later_bytes", [1, 10_000_000])
def test_to_finds_the_records_behind_a_later_one(api: Api, name: str, later_bytes: int) -> None:
    api.create(name)
    later = [{"value": "x" * (later_bytes // 20), "timestamp": NOON_MS + HOUR_MS}] * 20
    api.produce(name, [{"value": "early", "timestamp": NOON_MS}, *later, {"value": "late", "timestamp": NOON_MS}])
    for order in ("oldest", "newest"):
        assert sorted(values(api.search(name, f"to:{NOON_MS}", order=order, limit=1))) == ["early", "late"]
    assert values(api.search(name, f"to:{NOON_MS}", times_in_order=True)) == ["early"]


@pytest.mark.parametrize("old_records", [1, 30])
def test_old_records_at_the_end_do_not_hide_their_partition(api: Api, name: str, old_records: int) -> None:
    api.create(name, 2)
    records = [{"value": str(index), "partition": index % 2, "timestamp": NOON_MS + index} for index in range(400)]
    api.produce(name, records + [{"value": "old", "partition": 1, "timestamp": 1}] * old_records)
    assert {"399", "398"} <= set(values(api.get(f"topics/{name}/records")["records"]))
    assert len(api.search(name, order="newest")) == 400 + old_records


def test_readable_records_and_columns(api: Api, name: str) -> None:
    api.create(name)
    event = {"before": None, "after": {"id": 7, "tags": ["a", "b"]}, "source": {}, "op": "c"}
    value = json.dumps({"schema": {"name": "x" * 5000}, "payload": event})
    api.produce(name, [{"key": NOON_MS.to_bytes(8, "big"), "value": value, "headers": [("retry_topic-attempts", b"\0\0\0\3")]}])

    (found,) = api.search(name, f".after.id=7 key={NOON_MS}", readable=True, columns=".after.tags[],.none,header.retry_topic-attempts")
    assert found["key"] == {"format": "int", "text": str(NOON_MS), "size_bytes": 8, "cut": False}
    assert (json.loads(found["value"]["summary"]), found["columns"]) == ({"op": "c", "after": event["after"]}, ["a, b", None, "3"])
    assert api.search(name)[0]["key"]["format"] == "hex"


def test_flat_names_backslashes_and_optional_items_are_found(api: Api, name: str) -> None:
    api.create(name)
    item = {"type": "record", "name": "Item", "fields": [{"name": "sku", "type": "int"}]}
    schema_id = api.register(f"{name}-value", json.dumps({"type": "array", "items": ["null", item]}))
    api.produce(name, [{"value": json.dumps({"http.status": 500, "file": r"C:\tmp"})}, {"value": schema_id.to_bytes(5, "big") + b"\2\2\x0e\0"}])
    assert [len(api.search(name, line)) for line in (".http.status>499", r"C:\tmp", ".sku=7")] == [1, 1, 1]


def test_decimals_of_kafka_connect_are_numbers(api: Api, name: str) -> None:
    api.create(name)
    money = {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
    fields = [{"field": "fees", "type": "array", "items": money}, money | {"field": "price"}, {"field": "raw", "type": "bytes"}]
    value = json.dumps({"schema": {"type": "struct", "fields": fields}, "payload": {"price": "B88=", "fees": ["+w==", None, 1234], "raw": "B88="}})
    api.produce(name, [{"value": value}])

    (found,) = api.search(name, ".price>10 19.99", readable=True)
    assert json.loads(found["value"]["summary"]) == {"price": 19.99, "fees": [-0.05, None, 1234], "raw": "B88="}
    assert values([found]) == values(api.search(name, ".payload.price=B88=")) == [value]
