"""Dead letters go back in their order and once, whatever interrupts that."""

import concurrent.futures
import contextlib
import http.client
import json
import pathlib
import re
import secrets
from collections.abc import Iterable
from typing import Any

import pytest
from console_kit import SETTINGS, Api, broker, wait
from kafka import KafkaConsumer, OffsetAndMetadata, TopicPartition
from nodes import Cluster, tool


def letters(topic: str, numbers: Iterable[int], partitions: int = 1) -> list[dict[str, Any]]:
    own = {"x-original-url": "/pay", "__connect.errors.topic": topic}
    return [{"key": str(n), "value": "odd" if n % 2 else "even", "headers": own | {"__connect.errors.partition": str(n % partitions)}} for n in numbers]


def drain(api: Api, topic: str, **search: Any) -> int:
    """Returns how many it has sent. It asks again after a 503, as a person would."""
    sent = 0
    search.setdefault("targets", ["jobs" if topic == "dead" else topic.removesuffix(".dead")])

    def has_ended() -> bool:
        nonlocal sent
        status, answer = api.ask("POST", f"topics/{topic}/send-back", search)
        if status == 503:
            return False
        assert status == 200, answer
        sent += answer["progress"]["sent"]
        search["cursor"] = answer["progress"]["cursor"]
        return search["cursor"] is None

    wait("all are sent", has_ended)
    return sent


def keys(api: Api, topic: str, partition: int = 0) -> list[int]:
    return [int(key) for key, _, _ in api.consume(topic, partition)]


def test_searches_that_overlap_send_each_letter_once(api: Api, name: str) -> None:
    api.create(name)
    api.create(dead := f"{name}.dead")
    api.produce(dead, [*letters(name, range(5000)), {"value": "no letter"}])
    preview = api.ok("POST", f"topics/{dead}/send-back", {}, dry_run="true")
    api.produce(dead, letters(name, [5000]))
    assert api.ask("POST", f"topics/{dead}/send-back", {"query": "odd", "targets": [name]})[0] == 400

    assert [drain(api, dead, q=line) for line in ("offset:1", "value=odd", "value=odd")] == [1, 2499, 0]
    assert [drain(api, dead, cursor=preview["progress"]["cursor"]), drain(api, dead), drain(api, dead)] == [2500, 1, 0]
    assert keys(api, name) == [*range(1, 5000, 2), *range(0, 5001, 2)]
    assert api.consume(name)[0][2] == [("x-original-url", b"/pay")]

    assert "reset it" in api.ok("POST", f"topics/{dead}/send-back", {}, dry_run="true")["blocked"]
    api.commit(f"ottla-send-back-{dead}", dead, 5000)
    assert drain(api, dead) == 1


def test_letters_go_only_to_confirmed_topics_and_the_others_can_follow(api: Api, name: str) -> None:
    for topic in (name, other := f"{name}.other", dead := f"{name}.dead"):
        api.create(topic)
    api.produce(dead, [*letters(name, [0]), *letters(other, [1]), *letters(name, [2])])
    path = f"topics/{dead}/send-back"
    wait("a request that confirms no topic is answered", lambda: api.ask("POST", path, {})[0] != 503)
    assert keys(api, other) == []

    preview = api.ok("POST", path, {"targets": [name]}, dry_run="true")
    assert [effect["what"] for effect in preview["effects"]] == [name]
    assert f"skips 1 dead letter for {other}" in str(preview["warnings"])
    assert [drain(api, dead), drain(api, dead), keys(api, name), keys(api, other)] == [2, 0, [0, 2], []]
    progress = api.ok("POST", path, {"targets": [name]})["progress"]
    assert (progress["skipped"], progress["skipped_topics"]) == (1, [other])

    preview = api.ok("POST", path, {}, dry_run="true")
    assert preview["progress"]["targets"] == [other] and other in preview["command"]
    assert [drain(api, dead, targets=[other]), drain(api, dead, targets=[name, other])] == [1, 0]
    assert [keys(api, name), keys(api, other), api.committed(f"ottla-send-back-{dead}", dead, 1)] == [[0, 2], [1], [3]]


def test_letters_for_missing_and_internal_topics_are_skipped(api: Api, name: str) -> None:
    api.create(name)
    api.create(dead := f"{name}.dead")
    forged = ["__consumer_offsets", f"{name}.missing"]
    api.produce(dead, [one for topic in (*forged, name) for one in letters(topic, [0])])
    assert drain(api, dead, targets=[*forged, name]) == 1

    preview = api.ok("POST", f"topics/{dead}/send-back", {}, dry_run="true")
    assert (preview["progress"]["skipped_topics"], preview["effects"]) == (forged, [])
    assert "skipped" in preview["blocked"]


def test_a_letter_that_is_always_skipped_does_not_fill_the_ledger(api: Api, name: str) -> None:
    topics = [f"{name}.{index}.{'x' * 150}" for index in range(25)]
    api.create(dead := f"{name}.dead")
    api.produce(dead, letters(late := f"{name}.late", [0]))
    for index, topic in enumerate(topics):
        api.create(topic)
        api.produce(dead, letters(topic, [index]))
        assert drain(api, dead, targets=[topic]) == 1
    assert drain(api, dead, targets=topics) == 0

    api.create(late)
    assert (drain(api, dead, targets=[late, *topics]), keys(api, late)) == (1, [0])
    assert api.committed(f"ottla-send-back-{dead}", dead, 1) == [26]


def test_the_advice_of_a_full_ledger_works_and_loses_no_other_letter(api: Api, name: str) -> None:
    api.create(name)
    api.create(dead := f"{name}.dead")
    api.produce(dead, [one for index in range(20) for topic in (f"{index}.{'x' * 200}", name) for one in letters(topic, [index])])
    path, body = f"topics/{dead}/send-back", {"targets": [name]}
    assert api.ask("POST", path, body, dry_run="true")[0] == 200
    wait("it refuses", lambda: api.ask("POST", path, body)[0] == 409)

    advice = re.search(r"first at offset 0\..* before offset (\d+)", api.ask("POST", path, body)[1]["message"])
    assert advice
    api.ok("POST", f"topics/{dead}/empty", {"before_offset": int(advice[1])})
    drain(api, dead)
    assert keys(api, name) == list(range(20))


def test_a_refused_letter_stops_it_until_that_is_repaired(api: Api, name: str) -> None:
    api.create(name, 3, configs={"max.message.bytes": "500"})
    api.create(dead := f"{name}.dead")
    api.produce(dead, (one | {"value": secrets.token_urlsafe(600)} if one["key"] == "4" else one for one in letters(name, range(6), 3)))
    for _ in range(2):
        wait("it stops", lambda: "from offset 1" in api.ask("POST", f"topics/{dead}/send-back", {"targets": [name]})[1]["message"])
    assert drain(api, dead, q="-key=4") == 3

    api.ok("POST", f"topics/{name}/configs", {"configs": {"max.message.bytes": None}})
    assert (drain(api, dead), [keys(api, name, index) for index in range(3)]) == (1, [[0, 3], [1, 4], [2, 5]])


def test_a_letter_that_fits_only_compressed_goes_back(api: Api, name: str) -> None:
    api.create(name, configs={"max.message.bytes": "500"})
    api.create(dead := f"{name}.dead")
    api.produce(dead, (one | {"value": "x" * 5000} for one in letters(name, [0])))
    assert drain(api, dead) == 1
    assert [value for _, value, _ in api.consume(name)] == [b"x" * 5000]


@pytest.mark.parametrize(("line", "arrived"), [("key.id=5", [5]), ("-key.id=5", [4, 6])])
def test_a_field_of_the_key_needs_no_case(api: Api, name: str, line: str, arrived: list[int]) -> None:
    api.create(name)
    api.create(dead := f"{name}.dead")
    api.produce(dead, (one | {"key": json.dumps({"id": int(one["key"])})} for one in letters(name, [4, 5, 6])))
    assert drain(api, dead, q=line) == len(api.search(dead, line))
    assert [json.loads(key)["id"] for key, _, _ in api.consume(name)] == arrived
    assert drain(api, dead) == 3 - len(arrived)


def test_a_letter_must_be_within_each_limit(api: Api, name: str) -> None:
    api.create(name)
    api.create(dead := f"{name}.dead")
    api.produce(dead, letters(name, range(10)))
    assert [drain(api, dead, q=line) for line in ("offset:5.. offset:..7", "offset:2 offset:1", "partition:1 partition:0")] == [3, 0, 0]
    assert keys(api, name) == [5, 6, 7]


def store_ledger(api: Api, dead: str, ledger: dict[str, Any]) -> None:
    with contextlib.closing(KafkaConsumer(bootstrap_servers=api.node.bootstrap, group_id=f"ottla-send-back-{dead}", enable_auto_commit=False)) as consumer:
        consumer.commit({TopicPartition(dead, 0): OffsetAndMetadata(0, json.dumps(ledger), -1)})


@pytest.mark.parametrize("line", ["-key.id=5", ".at<2026-01-31T12:00:00Z", "from:9 from:1", "to:1 to:9"])
def test_a_stored_search_keeps_its_first_rules(api: Api, name: str, line: str) -> None:
    api.create(name)
    api.create(dead := f"{name}.dead")
    api.produce(dead, (one | {"key": '{"id":5}', "value": '{"at":"2026-01-31T12:00:00.500Z"}', "timestamp": 5} for one in letters(name, [0, 1])))

    search = {"q": line, "now_ms": 0, "case": "literal", "key": "auto", "value": "auto", "readable": False}
    store_ledger(api, dead, {"sent": [{"offsets": {"start": 0, "end": 1}, "filter": search, "decoding": {"files": 0, "replacements": 0}}]})
    assert [drain(api, dead, q=line), drain(api, dead)] == [0, 1]


def interrupt_a_round(api: Api, name: str) -> str:
    """Returns the dead-letter topic."""
    api.create(name, 2)
    api.create(dead := f"{name}.dead")
    api.produce(dead, letters(name, [0, 2, 1], 2))
    assert drain(api, dead, q="offset:..1") == 2

    # What a broker leaves that dies between the two partitions.
    pending = {"letters": {"offsets": {"start": 0, "end": 3}}, "partition_count": 2, "producer_id": int(api.search(name)[0]["producer_id"]), "epoch": 0}
    store_ledger(api, dead, {"sent": [], "pending": pending})
    return dead


def test_an_interrupted_round_needs_its_topic_confirmed_too(api: Api, name: str) -> None:
    dead = interrupt_a_round(api, name)
    status, answer = api.ask("POST", f"topics/{dead}/send-back", {"targets": []})
    assert status == 409 and "not among your targets" in answer["message"]
    assert keys(api, name, 1) == []

    assert api.ok("POST", f"topics/{dead}/send-back", {"q": "key=none"}, dry_run="true")["progress"]["targets"] == [name]
    assert (drain(api, dead), keys(api, name, 1)) == (1, [1])


def test_a_forged_round_brings_no_letters_of_another_topic(api: Api, name: str) -> None:
    for topic in (name, other := f"{name}.other", dead := f"{name}.dead"):
        api.create(topic)
    api.produce(dead, [*letters(name, [0]), *letters(other, [1])])
    pending = {"letters": {"offsets": {"start": 0, "end": 2}}, "partition_count": 1, "producer_id": 999, "epoch": 0}
    store_ledger(api, dead, {"sent": [], "pending": pending})

    status, answer = api.ask("POST", f"topics/{dead}/send-back", {"targets": [name]})
    assert status == 409 and "another program uses group" in answer["message"]

    store_ledger(api, dead, {"sent": []})
    assert (drain(api, dead, targets=[name, other]), keys(api, name), keys(api, other)) == (2, [0], [1])


def test_a_round_that_was_half_written_is_completed_after_its_producer_has_expired(tmp_path: pathlib.Path) -> None:
    with broker(tmp_path, {"producer.id.expiration.ms": 1, "producer.id.expiration.check.interval.ms": 50}) as api:
        dead = interrupt_a_round(api, "jobs")
        describe = ("transactions", "describe-producers", "--topic", "jobs", "--partition", 0)
        wait("the producer has expired", lambda: len(tool(*describe, node=api.node).strip().splitlines()) == 1)
        assert drain(api, dead) == 1
        assert [keys(api, "jobs", index) for index in (0, 1)] == [[0, 2], [1]]


@pytest.mark.parametrize(("choice", "arrived"), [("send", [1]), ("skip", [])])
def test_an_old_round_that_its_topic_cannot_show_waits_for_a_choice(api: Api, choice: str, arrived: list[int]) -> None:
    dead = interrupt_a_round(api, name := f"unconfirmed-{choice}")
    api.ok("POST", f"topics/{name}/configs", {"configs": {"cleanup.policy": "compact"}})
    for _ in range(2):
        wait("it refuses", lambda: "may arrive twice" in str(api.ask("POST", f"topics/{dead}/send-back", {"targets": [name]})))

    assert [drain(api, dead, unconfirmed=choice), drain(api, dead)] == [len(arrived), 0]
    assert [keys(api, name, index) for index in (0, 1)] == [[0, 2], arrived]


def test_a_deleted_batch_is_known_by_its_producer(api: Api, name: str, tmp_path: pathlib.Path) -> None:
    dead = interrupt_a_round(api, name)
    (tmp_path / "offsets.json").write_text(json.dumps({"version": 1, "partitions": [{"topic": name, "partition": 0, "offset": 2}]}))
    tool("delete-records", "--offset-json-file", tmp_path / "offsets.json", node=api.node)
    assert (drain(api, dead), keys(api, name, 1)) == (1, [1])


def test_a_schema_that_comes_or_goes_between_searches(api: Api, name: str) -> None:
    def schema(record: str) -> str:
        return json.dumps({"type": "record", "name": record, "fields": [{"name": "state", "type": "string"}]})

    def import_as(record: str, schema_id: int) -> None:
        assert api.send("PUT", f"/mode/{name}-{record}", {"mode": "IMPORT"})[0].status == 200
        assert api.send("POST", f"/subjects/{name}-{record}/versions", {"schema": schema(record), "id": schema_id})[0].status == 200

    api.create(name)
    api.create(dead := f"{name}.dead")
    early = api.register(f"{name}-Early", schema("Early"))
    late = early + 1
    api.produce(dead, (one | {"value": schema_id.to_bytes(5, "big") + b"\x08open"} for one, schema_id in zip(letters(name, [0, 1]), (early, late), strict=True)))
    assert drain(api, dead, q=".state=open") == 1

    for query in ("", "?permanent=true"):
        api.send("DELETE", f"/subjects/{name}-Early{query}")
    status, answer = api.ask("POST", f"topics/{dead}/send-back", {"targets": [name]})
    assert status == 409 and f"no schema {early}" in answer["message"]

    import_as("Early", early)
    import_as("Late", late)
    assert [drain(api, dead, q=".state=open"), drain(api, dead), keys(api, name)] == [1, 0, [0, 1]]

    api.commit(f"ottla-send-back-{dead}", dead, 0)
    assert drain(api, dead, q=".state=open") == 2
    for query in ("", "?permanent=true"):
        api.send("DELETE", f"/subjects/{name}-Early{query}")
    import_as("Other", early)
    wait("it refuses", lambda: "to another schema" in str(api.ask("POST", f"topics/{dead}/send-back", {"targets": [name]})))


@pytest.mark.parametrize("by_alias", [False, True])
def test_a_search_keeps_the_context_of_its_schemas(api: Api, name: str, by_alias: bool) -> None:
    def schema(*fields: str) -> str:
        return json.dumps({"type": "record", "name": name, "fields": [{"name": field, "type": "int"} for field in fields]})

    def import_as(subject: str) -> None:
        assert api.send("POST", f"/subjects/:.{name}:{subject}/versions", {"schema": schema("b", "a"), "id": schema_id})[0].status == 200

    api.create(name)
    api.create(dead := f"{name}.dead")
    schema_id = api.register(f"{name}-other", schema("a", "b"))
    assert api.send("PUT", f"/mode/:.{name}:", {"mode": "IMPORT"})[0].status == 200
    import_as("swapped")
    payloads = (b"\2\0", b"\0\2", b"\0\0")
    api.produce(dead, (one | {"value": schema_id.to_bytes(5, "big") + payload} for one, payload in zip(letters(name, range(3)), payloads, strict=True)))
    assert drain(api, dead, q=".a=1") == 1

    if by_alias:
        api.send("PUT", f"/config/{dead}-value", {"alias": f":.{name}:swapped"})
    else:
        import_as(f"{dead}-value")
    assert drain(api, dead, q=".a=1") == 1

    for path in [f"/config/{dead}-value"] if by_alias else [f"/subjects/:.{name}:{dead}-value{query}" for query in ("", "?permanent=true")]:
        assert api.send("DELETE", path)[0].status == 200
    assert (drain(api, dead), keys(api, name)) == (1, [0, 1, 2])


def test_other_proto_files_do_not_change_what_was_sent(tmp_path: pathlib.Path) -> None:
    def with_fields(fields: str) -> contextlib.AbstractContextManager[Api]:
        (tmp_path / "job.proto").write_text(f'syntax = "proto3"; message Job {{ {fields} }}')
        return broker(tmp_path, {"ottla.console.protobuf.paths": tmp_path / "job.proto", "ottla.console.protobuf.topics": "dead=Job"})

    with with_fields("int32 a = 1; int32 b = 2;") as api:
        api.create("jobs")
        api.create("dead")
        api.produce("dead", (one | {"value": value} for one, value in zip(letters("jobs", [0, 1]), (b"\x08\7", b"\x10\7"), strict=True)))
        assert drain(api, "dead", q=".a=7") == 1

    with with_fields("int32 b = 1; int32 a = 2;") as api:
        wait("it refuses", lambda: "files have changed" in str(api.ask("POST", "topics/dead/send-back", {"targets": ["jobs"]})))
        api.produce("dead", letters("jobs", [2]))
        assert drain(api, "dead", q="offset:2..") == 1

    with with_fields("int32 a = 1; int32 b = 2;") as api:
        assert (drain(api, "dead"), keys(api, "jobs")) == (1, [0, 2, 1])


def test_a_killed_broker_sends_no_letter_twice(tmp_path: pathlib.Path) -> None:
    with broker(tmp_path) as api, concurrent.futures.ThreadPoolExecutor() as threads:
        api.create("jobs", 2)
        api.create("dead")
        api.produce("dead", letters("jobs", range(6000), 2))
        for reached in (1, 2500):
            running = threads.submit(drain, api, "dead")
            api.when("topics/jobs", lambda topic: topic["records"] >= reached)
            api.node.kill()
            with contextlib.suppress(OSError, http.client.HTTPException):
                running.result()
            api.node.start()
            wait("the broker is ready", api.node.is_ready)

        drain(api, "dead")
        assert [keys(api, "jobs", index) for index in (0, 1)] == [list(range(index, 6000, 2)) for index in (0, 1)]


def test_two_people_on_two_brokers_at_once() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS | {"offsets.topic.replication.factor": 2}) as cluster, concurrent.futures.ThreadPoolExecutor() as threads:
        apis = [Api(node) for node in cluster.nodes.values()]
        apis[0].when("overview", lambda overview: overview["brokers_up"] == 2)
        for topic in ("jobs", "dead"):
            tool("topics", "--create", "--topic", topic, "--replica-assignment", "1,2", node=apis[0].node)
        apis[0].produce("dead", (one | {"partition": index // 50} for index, one in enumerate(letters("jobs", range(100), 2))))

        list(threads.map(lambda api: drain(api, "dead"), apis))
        assert [keys(apis[0], "jobs", index) for index in (0, 1)] == [list(range(index, 100, 2)) for index in (0, 1)]
        assert apis[1].get("topics/jobs/count")["records"] == 100


def test_a_search_sends_back_while_the_registry_has_no_leader() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS | {"offsets.topic.replication.factor": 1}) as cluster:
        node, holder = cluster.nodes.values()
        api = Api(node)
        for topic, replicas in (("jobs", "1"), ("dead", "1"), ("__consumer_offsets", "1"), ("_schemas", "2")):
            policy = "compact" if topic.startswith("_") else "delete"
            tool("topics", "--create", "--topic", topic, "--replica-assignment", replicas, "--config", f"cleanup.policy={policy}", node=node)
        schema_id = api.register("jobs-value", json.dumps({"type": "record", "name": "job", "fields": [{"name": "a", "type": "int"}]}))
        api.produce("dead", (one | {"value": schema_id.to_bytes(5, "big") + bytes([2 * a])} for a, one in enumerate(letters("jobs", range(3)))))
        assert len(api.search("dead", ".a=1")) == 1

        assert holder.stop() == 0
        assert api.ok("POST", "topics/dead/send-back", {"q": ".a=1", "targets": ["jobs"]})["progress"]["sent"] == 1
        cluster.restart(holder)
        assert (drain(api, "dead"), keys(api, "jobs")) == (2, [1, 0, 2])
