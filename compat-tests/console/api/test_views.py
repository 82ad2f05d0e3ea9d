"""Lists, groups of all kinds, clients, the flow, the history, the page's files, and the modes."""

import contextlib
import gzip
import json
import pathlib
import re
import socket
from typing import Any

import pytest
from confluent_kafka import ShareConsumer
from console_kit import OPENAPI, Api, broker, names, wait
from nodes import ROOT, tool
from wire.connection import Connection


def test_topics_are_filtered_sorted_and_cut(api: Api, name: str) -> None:
    for ending, count in {"a": 2, "b": 3, "c": 1}.items():
        api.create(name + ending)
        api.ok("POST", f"topics/{name}{ending}/records", {"records": [{"value": "v"}] * count})
    listed = api.get("topics", filter=name.upper(), sort="-size_bytes", skip=1, limit=1)
    assert (listed["total"], names(listed["topics"]), listed["topics"][0]["records"]) == (3, [f"{name}a"], 2)
    assert api.ask("GET", "topics", sort="colour")[0] == 400


@pytest.mark.parametrize("kind", ["classic", "consumer", "share"])
def test_a_group_shows_its_members_and_is_reset_only_without_them(api: Api, name: str, kind: str) -> None:
    api.create(name)
    api.produce(name, [{"value": "v"}] * 3)
    own, reset = {"client.id": "<i>me</i>", "group.id": name}, {"to": "offset", "value": 1, "topic": name}
    with ShareConsumer(api.kafka | own) if kind == "share" else api.consumer(name, own | {"group.protocol": kind}) as member:
        member.subscribe([name])

        def is_assigned() -> bool:
            member.poll(timeout=0.1)
            return any(one["owners"] for one in api.ask("GET", f"groups/{name}")[1].get("partitions", []))

        wait("the member has the partition", is_assigned)
        group = api.get(f"groups/{name}")
        assert (group["kind"], group["members"][0]["assigned"]) == (kind, [{"topic": name, "partitions": [0]}]) and group["findings"]
        assert "<i>me</i> on 127.0.0.1" in api.ok("POST", f"groups/{name}/offsets", reset, dry_run="true")["blocked"]
        assert api.ask("POST", f"groups/{name}/offsets", reset)[0] == 409
    api.when(f"groups/{name}", lambda group: group["member_count"] == 0)
    api.ok("POST", f"groups/{name}/offsets", reset)
    assert api.get(f"groups/{name}")["lag"] == 2
    api.by_command("POST", f"groups/{name}/offsets", {"to": "shift", "value": 1})
    assert api.get(f"groups/{name}")["lag"] == 1
    api.ok("DELETE", f"groups/{name}")
    assert api.get("groups", filter=name)["groups"] == []


def test_a_streams_group_shows_the_partitions_of_its_tasks(api: Api, name: str) -> None:
    api.create(name, 2)
    api.by_command("POST", f"groups/{name}/configs", {"configs": {"streams.initial.rebalance.delay.ms": "0"}})
    assert api.get(f"groups/{name}/configs")["configs"][0]["source"] == "group"
    empty = ["SourceTopicRegex", "StateChangelogTopics", "RepartitionSinkTopics", "RepartitionSourceTopics", "CopartitionGroups"]
    topology = {"Epoch": 0, "Subtopologies": [{"SubtopologyId": "0", "SourceTopics": [name], **{key: [] for key in empty}}]}
    beat: dict[str, Any] = {"GroupId": name, "MemberId": "m", "MemberEpoch": 0, "RebalanceTimeoutMs": 60_000, "Topology": topology, "ProcessId": "p"}
    beat |= {key: [] for key in ("ActiveTasks", "StandbyTasks", "WarmupTasks", "ClientTags")}
    with contextlib.closing(Connection(api.node.bootstrap, "streams")) as connection:

        def ask(key: str, version: int, request: Any) -> Any:
            connection.send(key, version, request)
            return connection.receive(key, version, 120)

        ask("FindCoordinator", 4, {"KeyType": 0, "CoordinatorKeys": [name]})
        wait("the member has tasks", lambda: ask("StreamsGroupHeartbeat", 1, beat)["ActiveTasks"])
        group = api.get(f"groups/{name}")
        assert (group["kind"], [one["owners"] for one in group["partitions"]]) == ("streams", [["m"], ["m"]])
        assert ask("StreamsGroupHeartbeat", 1, {"GroupId": name, "MemberId": "m", "MemberEpoch": -1})["ErrorCode"] == 0
    for partition, change in enumerate([api.ok, api.by_command]):
        change("POST", f"groups/{name}/offsets", {"to": "earliest", "topic": name, "partitions": [partition]})
    assert api.committed(name, name, 2) == [0, 0]


def test_the_flow_the_findings_and_the_history_show_a_stuck_group(api: Api, name: str) -> None:
    api.create(name)
    producer = api.produce(name, [{"value": "old", "timestamp": 1000}] * 7, {"client.id": f"writer-{name}"})
    api.commit(name, name, 0)
    with api.consumer(name) as member:
        member.subscribe([name])

        def stuck_flow() -> Any:
            member.poll(0.1)
            producer.produce(name, "new", timestamp=1000)
            producer.flush(120)
            flow = api.get("flow", filter=f"writer-{name}")
            return any(group["stuck"] for group in flow["groups"]) and flow

        flow = wait("the group is stuck", stuck_flow)
        ((write,),) = (one["writes"] for one in flow["producers"])
        assert write["topic"] == name and write["records_per_second"] > 0 and flow["topics"][0]["bytes_in_per_second"] > 0
        assert flow["groups"][0]["topics"][0]["read_per_second"] == 0
        assert (name, "standing_still") in [(one["name"], one["what"]) for one in api.get("overview")["findings"]]
        assert [name] in [client["groups"] for client in api.get("clients")["clients"]]
    api.when(f"groups/{name}", lambda group: group["history"] and group["history"]["series"]["lag"][-1] >= 7)
    assert any(api.get(f"topics/{name}")["history"]["series"]["records_in_per_second"])
    api.when("overview", lambda overview: all(map(any, overview["history"]["series"].values())))


def test_a_stranger_sees_the_flow_but_not_who_is_on_other_hosts(api: Api, name: str) -> None:
    api.create(name)
    _connected = api.produce(name, [{"value": "x"}], {"client.id": name})
    hosts = ("127.0.0.2", "127.0.0.3")
    for host in hosts:
        with socket.create_connection(("127.0.0.1", api.node.port), 120, (host, 0)) as wrong:
            wrong.sendall(b"\x7f" * 16)
    api.when("clients", lambda found: all(host in str(found["closed"]) for host in hosts))
    (known,) = api.get("flow", filter=name)["producers"]
    assert (known["host"], known["user"]) == ("127.0.0.1", "User:ANONYMOUS") and known["software"]

    stranger = Api(api.node, own_host="127.0.0.2")
    (seen,) = stranger.get("flow", filter=name)["producers"]
    assert (seen["client_id"], seen["writes"][0]["topic"]) == (name, name)
    assert (seen["host"], seen["user"], seen["software"]) == ("", "", None)
    found = stranger.get("clients", filter="127.0.0.1")
    assert found["total"] == 0 and [one.split(":")[0] for one in names(found["closed"])] == ["127.0.0.2"]


def test_the_first_file_names_all_modules() -> None:
    page = ROOT / "src/broker/web/console/page"
    named = re.findall(r'"console/(.*\.js)"', (page / "index.html").read_text())
    assert sorted(named) == sorted(str(file.relative_to(page)) for file in page.rglob("*.js"))


def test_the_files_of_the_page(api: Api) -> None:
    page, compressed_bytes = ROOT / "src/broker/web/console/page", 0
    for file in (one for one in page.rglob("*") if one.suffix in (".html", ".css", ".js", ".svg")):
        path = "/" if file.name == "index.html" else f"/console/{file.relative_to(page)}"
        response, body = api.send("GET", path, headers={"Accept": "text/html", "Accept-Encoding": "br, gzip"})
        assert gzip.decompress(body) == file.read_bytes() and "default-src 'none'" in response.headers["Content-Security-Policy"], path
        assert api.send("GET", path, headers={"Accept": "text/html", "If-None-Match": response.headers["ETag"]})[0].status == 304
        compressed_bytes += len(body)
    assert 0 < compressed_bytes < 150_000
    assert (api.send("GET", "/")[1], api.send("GET", "/console/none.js")[0].status) == (b"{}", 404)
    assert json.loads(api.send("GET", "/api/openapi.json")[1]) == OPENAPI
    assert api.get("session")["mode"] == "write"


def test_with_a_properties_file_the_console_only_reads(tmp_path: pathlib.Path) -> None:
    # Each route takes one of these bodies.
    bodies = [{}, {"name": "b"}, {"configs": {}}, {"count": 2}, {"moves": []}, {"records": []}, {"to": "latest"}, {"password": "p"}, {"acls": []}]
    bodies += [{"name": "b", "config": {}}, {"config": {}}, {"action": "pause"}, {"action": "balance_off"}]
    with broker(tmp_path, {"ottla.console": None}) as api:
        tool("topics", "--create", "--topic", "1", node=api.node)
        for pattern, methods in OPENAPI["paths"].items():
            for method in set(methods) - {"get"} if not pattern.endswith(("session", "search")) else []:
                path = re.sub("{.*?}", "1", pattern.removeprefix("/api/"))
                assert {api.ask(method.upper(), path, body)[0] for body in bodies} - {400} == {403}, pattern
        assert api.get("topics/1")["may"] == ["describe", "read", "describe_configs"]
        api.when("overview", lambda overview: overview["findings"] == [])
        assert "read-only" in api.ok("DELETE", "topics/1", dry_run="true")["blocked"]


def test_one_key_switches_the_console_off(tmp_path: pathlib.Path) -> None:
    with broker(tmp_path, {"ottla.console": "off"}) as api:
        assert [api.send("GET", path)[0].status for path in ("/api/topics", "/console/index.html")] == [404, 404]
