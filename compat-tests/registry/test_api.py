"""The REST API, request by request."""

import hashlib
import json
import pathlib
import uuid
from typing import Any

import pytest
from kit import MEDIA_TYPE, NEW_FIELDS, Broker, Registry, record
from nodes import tool


def reference(name: str, subject: str, version: int = 1) -> list[dict[str, Any]]:
    return [{"name": name, "subject": subject, "version": version}]


def test_only_a_change_creates_the_topic(tmp_path: pathlib.Path) -> None:
    with Broker(tmp_path) as broker:
        registry = broker.registry
        empty = {"/subjects": [], "/schemas": [], "/contexts": ["."], "/config": {"compatibilityLevel": "BACKWARD"}, "/mode": {"mode": "READWRITE"}}
        assert {path: registry.get(path) for path in empty} == empty
        assert registry.refuses("a", "{") == 42201
        registry.ok("DELETE", "/config")
        assert "_schemas" not in tool("topics", "--list", node=broker)
        assert registry.ok("POST", "/subjects/a/versions", {"schema": '{"type": "string"}'}) == {"id": 1}
        assert "cleanup.policy=compact" in tool("topics", "--describe", "--topic", "_schemas", node=broker)
        metrics = Registry(broker.metrics_port).send("GET", "/metrics")[1].decode().splitlines()
        for line in ("subjects 1", 'schemas{type="AVRO"} 1', "leader 1", 'requests_total{method="POST",status="422"} 1'):
            assert f"ottla_registry_{line}" in metrics
        for name in ["registered_count", "schemas_created", "master_slave_role"]:
            assert any(line.startswith(f"kafka_schema_registry_{name}") for line in metrics)


def test_a_schema_has_one_id_however_it_is_written(registry: Registry, name: str) -> None:
    first, second = record(name, a="int"), record(name, a="long")
    spelled = json.dumps({"fields": [{"type": {"type": "int"}, "name": "a"}], "name": name, "type": "record"}, indent=2)
    one = registry.register(name, spelled, metadata=None, ruleSet=None, references=None, unknown=1)
    assert [registry.register(name, second), registry.register(name, first), registry.register(f"{name}2", first)] == [one + 1, one, one]
    assert registry.get(f"/subjects/{name}/versions") == [1, 2]
    assert registry.get(f"/schemas/ids/{one}") == registry.get(f"/schemas/ids/{one}?subject=other") == {"schema": first}
    assert registry.get(f"/schemas/ids/{one}/schema") == registry.get(f"/subjects/{name}/versions/1/schema") == json.loads(first)
    assert registry.get(f"/schemas/ids/{one}/subjects") == [name, f"{name}2"]
    assert registry.get(f"/schemas/ids/{one}/versions?offset=1&limit=1") == [{"subject": f"{name}2", "version": 1}]
    assert registry.ok("POST", f"/subjects/{name}", {"schema": spelled}) == {"subject": name, "version": 1, "id": one, "schema": first}
    assert [found["id"] for found in registry.get(f"/schemas?subjectPrefix={name}&latestOnly=true")] == [one + 1, one]


def test_new_clients_get_the_guid(registry: Registry, name: str) -> None:
    schema, new = record(name), Registry(registry.port, NEW_FIELDS)
    guid = str(uuid.UUID(bytes=hashlib.md5(schema.encode()).digest()))
    answer = new.ok("POST", f"/subjects/{name}/versions", {"schema": schema})
    assert answer == {"id": answer["id"], "version": 1, "guid": guid, "schemaType": "AVRO", "schema": schema}
    assert new.get(f"/schemas/guids/{guid}")["schema"] == schema
    assert new.get(f"/schemas/guids/{guid}/ids") == [{"context": ".", "id": answer["id"]}]


def test_normalize_makes_more_texts_equal(registry: Registry, name: str) -> None:
    schema = {"type": "object", "title": name}
    one = registry.register(name, json.dumps(schema, sort_keys=True), schemaType="JSON")
    other = {"schema": json.dumps(schema), "schemaType": "JSON"}
    assert registry.error("POST", f"/subjects/{name}", other) == 40403
    assert registry.ok("POST", f"/subjects/{name}?normalize=True", other)["id"] == one
    registry.ok("PUT", f"/config/{name}", {"normalize": True})
    assert registry.register(name, **other) == one


@pytest.mark.parametrize(
    ("level", "accepted"),
    {
        "NONE": "int long float double string",
        "BACKWARD": "long float double",
        "BACKWARD_TRANSITIVE": "float double",
        "FORWARD": "int long",
        "FORWARD_TRANSITIVE": "int",
        "FULL": "long",
        "FULL_TRANSITIVE": "",
    }.items(),
)
def test_levels(registry: Registry, name: str, level: str, accepted: str) -> None:
    registry.ok("PUT", f"/config/{name}", {"compatibility": "NONE"})
    for kind in ("int", "float", "long"):
        registry.register(name, record(name, amount=kind))
    assert registry.ok("PUT", f"/config/{name}", {"compatibility": level.lower()}) == {"compatibility": level}
    for kind in ("int", "long", "float", "double", "string"):
        schema = record(name, amount=kind, note=("string", ""))
        answer = registry.ok("POST", f"/compatibility/subjects/{name}/versions?verbose=true", {"schema": schema})
        assert answer["is_compatible"] == (kind in accepted.split()) == (not answer["messages"]), kind
        assert answer["is_compatible"] or registry.refuses(name, schema) == 409
    assert registry.ok("POST", f"/compatibility/subjects/{name}/versions/1", {"schema": record(name, amount="int")}) == {"is_compatible": True}


def test_deletion(registry: Registry, name: str) -> None:
    first, path = record(name, a="int"), f"/subjects/{name}"
    one, two = registry.register(name, first), registry.register(name, record(name))
    registry.ok("PUT", f"/config/{name}", {"compatibility": "NONE"})
    assert [registry.error("DELETE", f"{path}{rest}?permanent=true") for rest in ("", "/versions/1")] == [40405, 40407]
    assert registry.ok("DELETE", f"{path}/versions/1") == 1
    assert [registry.error(method, f"{path}/versions/1") for method in ("GET", "DELETE")] == [40402, 40406]
    assert registry.get(f"/schemas/ids/{one}") == {"schema": first}
    assert registry.get(f"{path}/versions?deletedOnly=true") == [1]
    assert registry.register(name, first) == one
    assert registry.get(f"{path}/versions?deleted=true") == registry.ok("DELETE", path) == [2, 3]
    assert registry.error("DELETE", path) == 40404
    assert name not in registry.get("/subjects") and name in registry.get("/subjects?deleted=true")
    assert registry.ok("DELETE", f"{path}?permanent=true") == [2, 3]
    assert (registry.error("GET", f"/schemas/ids/{one}"), registry.error("GET", f"/config/{name}")) == (40403, 40408)
    assert (registry.register(name, first), registry.get(f"{path}/versions")) == (two + 1, [1])


def test_references(registry: Registry, name: str) -> None:
    part, whole = record("Part", a="int"), record(name, part="Part")
    assert registry.refuses(name, whole, references=reference("Part", f"{name}-part")) == 42201
    registry.register(f"{name}-part", part)
    assert registry.refuses(name, '{"$ref": "Part"}', schemaType="JSON", references=reference("Part", f"{name}-part")) == 42201
    one = registry.register(name, whole, references=reference("Part", f"{name}-part", -1))
    assert registry.get(f"/schemas/ids/{one}") == {"schema": whole, "references": reference("Part", f"{name}-part")}
    inlined = record(name, part=json.loads(part))
    assert registry.get(f"/schemas/ids/{one}?format=resolved")["schema"] == inlined
    assert registry.ok("POST", f"/subjects/{name}", {"schema": inlined})["id"] == one
    assert registry.get(f"/subjects/{name}-part/versions/latest/referencedby") == [one]
    assert registry.error("DELETE", f"/subjects/{name}-part") == 42206
    registry.ok("DELETE", f"/subjects/{name}")
    registry.ok("DELETE", f"/subjects/{name}-part")
    registry.register(f"{name}-part", part)
    assert registry.get(f"/subjects/{name}-part/versions/1?deleted=true")["schema"] == part


def test_a_context_has_its_own_ids_and_settings(registry: Registry, name: str) -> None:
    below, subject = f"/contexts/.{name}", f":.{name}:{name}"
    assert registry.ok("POST", f"{below}/subjects/{name}/versions", {"schema": record(name)}) == {"id": 1}
    assert registry.get(f"{below}/subjects") == [subject]
    assert subject in registry.get("/subjects") and subject not in registry.get("/subjects?subjectPrefix=")
    assert registry.get(f"{below}/schemas/ids/1") == registry.get(f"/schemas/ids/1?subject={name}") == {"schema": record(name)}
    assert registry.error("GET", f"{below}/schemas/ids/1?subject=other") == 40403
    assert registry.get(f"/subjects/{name}/versions/1")["subject"] == subject
    registry.ok("PUT", f"{below}/config", {"compatibility": "FULL"})
    assert registry.error("GET", f"/config/{subject}") == 40408
    registry.ok("PUT", f"/config/{subject}", {"normalize": True})
    assert registry.get(f"/config/{subject}?defaultToGlobal=true") == {"compatibilityLevel": "FULL", "normalize": True}
    assert registry.error("DELETE", below) == 42211
    registry.remove(subject)
    assert f".{name}" in registry.get("/contexts")
    assert registry.ask("DELETE", below) == (204, None)
    assert f".{name}" not in registry.get("/contexts")


def test_modes(registry: Registry, name: str) -> None:
    context, subject = f":.{name}:", f":.{name}:a"
    assert registry.refuses(subject, '"int"', id=70) == 42205
    registry.ok("PUT", f"/mode/{context}", {"mode": "IMPORT"})
    assert registry.register(subject, '"int"', id=70, version=5) == registry.register(subject, '"int"', id=70, version=5) == 70
    assert registry.refuses(subject, '"long"') == registry.refuses(subject, '"long"', id=70) == 42205
    registry.ok("PUT", f"/mode/{context}", {"mode": "READONLY"})
    assert registry.register(subject, '"int"') == 70
    assert registry.refuses(subject, '"long"') == registry.error("DELETE", f"/subjects/{subject}") == 42205
    assert registry.error("PUT", f"/mode/{context}", {"mode": "IMPORT"}) == 42205
    assert registry.ok("DELETE", f"/mode/{context}") == {"mode": "READONLY"}
    assert (registry.register(subject, '"long"'), registry.get(f"/subjects/{subject}/versions")) == (71, [5, 6])


def test_metadata_and_rules_are_inherited(registry: Registry, name: str) -> None:
    rule = {"name": "positive", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "message.a > 0", "disabled": False}
    registry.ok("PUT", f"/config/{name}", {"compatibilityGroup": "major", "defaultMetadata": {"properties": {"owner": "sales"}}})
    registry.register(name, record(name, a="int"), metadata={"properties": {"major": "1"}}, ruleSet={"domainRules": [rule]})
    two = registry.register(name, record(name, a="long"))
    assert registry.register(name, record(name, a="long")) == two
    found = registry.ok("POST", f"/subjects/{name}", {"schema": record(name, a="long")})
    assert (found["metadata"], found["ruleSet"]) == ({"properties": {"major": "1", "owner": "sales"}}, {"domainRules": [rule]})
    assert registry.refuses(name, '"string"') == 409
    registry.register(name, '"string"', metadata={"properties": {"major": "2"}})
    assert registry.get(f"/subjects/{name}/metadata?key=major&value=1")["id"] == two
    assert registry.refuses(name, '"bytes"', ruleSet={"migrationRules": [rule]}) == 42210


def test_a_version_in_the_request_must_be_the_next(registry: Registry, name: str) -> None:
    one = registry.register(name, record(name), version=1)
    assert registry.refuses(name, record(name), version=3) == 42201
    assert registry.register(name, record(name)) == registry.register(name, record(name), version=-1) == one


def test_older_python_clients_get_the_guid(registry: Registry, name: str) -> None:
    python = Registry(registry.port, {"User-Agent": "python-httpx/0.28.1"})
    guid = python.ok("POST", f"/subjects/{name}/versions", {"schema": record(name)})["guid"]
    assert python.ok("POST", f"/subjects/{name}", {"schema": record(name)})["guid"] == guid
    assert "guid" not in registry.get(f"/subjects/{name}/versions/1")


def test_reserved_fields(registry: Registry, name: str) -> None:
    registry.ok("PUT", f"/config/{name}", {"validateFields": True})
    registry.register(name, record(name), metadata={"properties": {"confluent:reserved": "a, b"}})
    assert registry.refuses(name, record(name, b=("int", 0))) == registry.refuses(name, record(name), metadata={}) == 409


def test_an_alias_leads_to_its_subject(registry: Registry, name: str) -> None:
    registry.ok("PUT", f"/config/{name}-alias", {"alias": name})
    registry.register(f"{name}-alias", '"int"')
    assert [(found["subject"], found["aliases"]) for found in registry.get(f"/schemas?subjectPrefix={name}&aliases=true")] == [(name, [f"{name}-alias"])]


def test_what_clients_do_to_paths_and_headers(registry: Registry, name: str) -> None:
    registry.register(f"{name}%2F%C3%A4.proto", '"int"')
    assert registry.get(f"//subjects/?subjectPrefix={name}") == [f"{name}/ä.proto"]
    assert registry.get("/associations/resources//orders?resourceType=topic") == registry.get("/associations/resources/-/orders") == []
    for accept, expected in {"text/html, *; q=.2": MEDIA_TYPE, "application/json, */*": "application/json"}.items():
        assert registry.send("GET", "/config/", headers={"Accept": accept})[0].headers["Content-Type"] == expected
    assert registry.send("GET", "/config", headers={"Accept": "text/*"})[0].status == 406
    body = '{"compatibility": "FULL"}'
    assert registry.send("PUT", f"/config/{name}", body.encode(), {"Content-Type": "text/plain"})[0].status == 415
    assert registry.send("PUT", f"/config/{name}", body.encode("utf-16"))[0].status == 200


def test_bad_input_gets_its_code(registry: Registry, name: str) -> None:
    versions = f"/subjects/{name}/versions"
    cases: list[tuple[str, str, Any, int]] = [
        ("GET", versions, None, 40401),
        ("GET", f"{versions}/0", None, 42202),
        ("GET", "/schemas/ids/x", None, 404),
        ("GET", "/schemas/guids/x", None, 40403),
        ("GET", "/subjects/%FF/versions", None, 400),
        ("GET", f"/mode/{name}", None, 40409),
        ("PUT", "/subjects", {}, 405),
        ("POST", versions, None, 422),
        ("POST", versions, [], 400),
        ("POST", versions, {}, 42201),
        ("POST", versions, {"schema": '"int"', "schemaType": "XML"}, 42201),
        ("POST", versions, {"schema": '"int"', "references": [{}]}, 42201),
        ("POST", versions, {"schema": '"int"', "propagateSchemaTags": True}, 42205),
        ("POST", versions, {"schema": '"int"', "metadata": {"properties": {"a": "x" * 1_100_000}}}, 42209),
        ("POST", versions, {"schema": "x" * 5_000_000}, 42209),
        ("POST", "/subjects/a%00/versions", {"schema": '"int"'}, 42208),
        ("PUT", f"/config/{name}", {"compatibility": "SIDEWAYS"}, 42203),
        ("PUT", f"/mode/{name}", {"mode": "SLOW"}, 42204),
    ]
    assert [registry.error(*case[:3]) for case in cases] == [case[3] for case in cases]
