"""Two brokers with logins and ACLs. The records are on the second, and users ask the first."""

import re
from collections.abc import Iterator
from typing import Any

import pytest
from console_kit import OPENAPI, SETTINGS, Api, names, values, wait
from nodes import Cluster, tool

LOGIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin-secret"'
CLOSED = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "inter.broker.listener.name": "PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config": f'{LOGIN} user_admin="admin-secret" user_ann="ann-secret" user_olga="olga-secret";',
    "listener.name.plaintext.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:admin;User:ANONYMOUS",
    "offsets.topic.replication.factor": 1,
    "broker.session.timeout.ms": 300_000,
}


def acl(user: str, operation: str, resource_type: str, resource: str) -> dict[str, str]:
    return {"principal": f"User:{user}", "operation": operation, "resource_type": resource_type, "resource": resource}


@pytest.fixture(scope="module")
def admin() -> Iterator[Api]:
    cluster = Cluster(voters=1, outside=1, settings=SETTINGS | CLOSED)
    # Without a login, only the log tells that.
    cluster.until_ready = lambda: wait("the nodes are ready", lambda: all(" ready " in node.log for node in cluster.nodes.values()))
    with cluster:
        admin = Api(cluster.nodes[1], "admin")
        admin.when("overview", lambda overview: overview["brokers_up"] == 2)
        properties = admin.node.folder / "client.properties"
        properties.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={LOGIN};\n")
        for topic in ("mine", "hidden"):
            tool("topics", "--create", "--topic", topic, "--replica-assignment", 2, "--command-config", properties, node=admin.node)
            admin.produce(topic, [{"value": topic}], {"client.id": "hidden-client"})
            for group in ("mine", "hidden"):
                admin.commit(group, topic, 0, "--command-config", properties)
        admin.ok("POST", "acls", {"acls": [acl("ann", "read", "topic", "mine"), acl("ann", "read", "group", "mine")]})
        Api(cluster.nodes[2], "admin").when("acls", lambda answer: len(answer["acls"]) == 2)
        yield admin


@pytest.fixture
def ann(admin: Api) -> Api:
    return Api(admin.node, "ann")


def routes(name: str) -> list[tuple[str, str]]:
    filled = {"topic": name, "group": name, "user": name, "connector": name, "node": 2, "partition": 0, "offset": 0, "part": "value"}
    paths = {path: methods for path, methods in OPENAPI["paths"].items() if not path.endswith(("session", "openapi.json"))}
    return [(method.upper(), path.format(**filled)) for path, methods in paths.items() for method in methods]


def test_a_stranger_gets_nothing(admin: Api) -> None:
    assert {Api(admin.node).send(method, path)[0].status for method, path in routes("mine")} == {401}


def test_a_user_with_one_topic_sees_no_other_name(admin: Api, ann: Api) -> None:
    def everything(api: Api) -> str:
        return str([api.send(method, path)[1] for method, path in [*routes("mine"), ("GET", "/api/topics?internal=true")] if method == "GET"])

    with admin.consumer("mine") as member:
        member.subscribe(["mine", "hidden"])
        wait("the member has both topics", lambda: (member.poll(0.1), len(member.assignment()))[1] == 2)
        others = ["hidden", "hidden-client", "__consumer_offsets", "User:admin", str(admin.node.folder)]
        assert [[other in seen for other in others] for seen in map(everything, (admin, ann))] == [[True] * 5, [False] * 5]
    assert (names(ann.get("topics")["topics"]), names(ann.get("groups")["groups"]), values(ann.search("mine"))) == (["mine"],) * 3
    assert (ann.get("topics/mine")["may"], ann.get("cluster")["may"], ann.get("overview")["history"]) == (["describe", "read"], [], None)


def test_a_forbidden_name_looks_like_a_missing_one(ann: Api) -> None:
    for (method, hidden), (_, absent) in zip(routes("hidden"), routes("absent"), strict=True):
        if hidden != absent and method != "POST":
            response, text = ann.send(method, hidden)
            assert (response.status, text.replace(b"hidden", b"absent")) == (403, ann.send(method, absent)[1]), hidden


def test_changes_and_previews_need_their_right_and_are_in_the_audit_log(admin: Api, ann: Api) -> None:
    forbidden: dict[str, Any] = {
        "topics": {"name": "new"},
        "topics/mine/records": {"records": [{}]},
        "topics/mine/resend": {"records": [{"partition": 0, "offset": 0}]},
        "topics/mine/empty": {},
        "topics/mine/partitions": {"count": 2},
        "topics/mine/configs": {"configs": {"retention.ms": "1"}},
        "topics/mine/moves": {"moves": [{"partition": 0, "replicas": [1]}]},
        "nodes": {"action": "balance_off"},
        "groups/hidden/offsets": {"to": "latest"},
        "groups/mine/offsets": {"to": "latest", "topic": "hidden"},
        "brokers/2/configs": {"configs": {"log.retention.ms": "1"}},
        "users/ann": {"password": "p"},
        "acls": {"acls": [acl("ann", "all", "topic", "*")]},
        "acls/delete": {"acls": [acl("ann", "read", "topic", "mine")]},
    }
    for path, body in forbidden.items():
        assert [ann.ask("POST", path, body, dry_run=dry_run)[0] for dry_run in ("true", "false")] == [403, 403], path
    ann.when("groups/mine", lambda group: group["member_count"] == 0)
    ann.ok("POST", "groups/mine/offsets", {"to": "latest"})
    assert admin.committed("mine", "mine", 1) + admin.committed("mine", "hidden", 1) == [1, 0]
    for line in ['changed in the console principal="User:ann" host=127.0.0.1 what="Reset group mine', 'denied principal="User:ann".*api="HTTP"']:
        wait(f"the log has {line}", lambda: re.search(line, admin.node.log))


@pytest.mark.parametrize("way", ["ok", "by_command"])
def test_users_and_acls_are_added_and_deleted(admin: Api, name: str, way: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NEW_PASSWORD", "first")
    change, user, question = getattr(admin, way), Api(admin.node, name), acl(name, "read", "topic", "mine")
    change("POST", f"users/{name}", {"password": "first"})
    assert {"name": name, "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"]} in admin.when("users", lambda found: "SHA-512" in str(found))["users"]
    assert f"{name}-secret" not in str(admin.ok("POST", f"users/{name}", {"password": f"{name}-secret"})) + admin.node.log
    assert not admin.get("acls/check", **question)["allowed"]
    acls = {"acls": [acl(name, "describe_configs", "cluster", ""), acl(name, "read", "topic", "mi") | {"pattern": "prefixed", "host": "127.0.0.1"}]}
    change("POST", "acls", acls)
    assert "Prefixed mi" in admin.when("acls/check", lambda answer: answer["allowed"], **question)["because"]
    assert not admin.get("acls/check", **question, host="192.0.2.1")["allowed"]
    user.when("topics/mine/records", lambda answer: values(answer["records"]) == ["mine"])
    assert "admin-secret" not in str(user.get("brokers/2/configs"))
    change("POST", "acls/delete", acls)
    change("DELETE", f"users/{name}")
    admin.when("acls", lambda answer: len(answer["acls"]) == 2)
    admin.when("users", lambda answer: answer["users"] == [])
    assert user.ask("GET", "topics")[0] == 401


def test_a_schema_of_another_subject_stays_unknown(admin: Api, ann: Api) -> None:
    schema_id = admin.register("hidden-value", '{"type":"record","name":"A","fields":[{"name":"hidden","type":"int"}]}')
    admin.ok("POST", "topics/mine/records", {"records": [{"value": {"text": '{"hidden":1}', "schema_id": schema_id}}]})
    admin.when("topics/mine/records/0/1", lambda record: record["value"]["format"] == "avro")
    assert "hidden" not in str(ann.search("mine")) and ann.search("mine", "hidden") == []
    admin.register("mine-value", '{"type":"record","name":"A","fields":[{"name":"hidden","type":"int"}]}')
    ann.when("topics/mine/records/0/1", lambda record: record["value"]["format"] == "avro")


def test_connectors_and_the_group_of_dead_letters_need_rights(ann: Api) -> None:
    changes: list[tuple[str, Any]] = [("connectors", {"name": "a", "config": {}}), ("connectors/a/config", {"config": {}}), ("connectors/a/actions", {"action": "pause"}), ("topics/mine/send-back", {})]
    assert {ann.ask("POST", path, body, dry_run="true")[0] for path, body in changes} == {403}
    assert {ann.ask("GET", path)[0] for path in ("connectors", "connectors/a", "connector-plugins", "topics/hidden/count")} == {403}
    assert {ann.ask("DELETE", path)[0] for path in ("connectors/a", "groups/mine/offsets/mine")} == {403}


def test_no_dead_letter_goes_back_by_a_search_that_the_user_cannot_decode(admin: Api, ann: Api) -> None:
    admin.create("dead")
    schema_id = admin.register("private", '{"type": "record", "name": "Private", "fields": [{"name": "n", "type": "int"}]}')
    admin.produce("dead", [{"value": schema_id.to_bytes(5, "big") + b"\2", "headers": {"__connect.errors.topic": "mine"}}])
    admin.ok("POST", "acls", {"acls": [acl("ann", "read", "topic", "dead"), acl("ann", "read", "group", "ottla-send-back-dead")]})
    wait("it is refused", lambda: "that you may read" in str(ann.ask("POST", "topics/dead/send-back", {"q": ".n=1", "targets": ["mine"]})))


def test_the_commands_for_nodes_name_only_topics_that_the_user_may_describe(admin: Api) -> None:
    acls = {"acls": [acl("olga", "alter", "cluster", ""), acl("olga", "describe", "topic", "mine")]}
    admin.ok("POST", "acls", acls)
    properties = admin.node.folder / "olga.properties"
    properties.write_text((admin.node.folder / "client.properties").read_text().replace("admin", "olga"))

    def answer(command: str) -> str:
        return str(tool("nodes", *command.split(), "--json", "--command-config", properties, node=admin.node, check=False))

    commands = ("may-restart 2", "remove 2 --fewer-replicas --dry-run")
    wait("her topic is named", lambda: all("mine" in answer(command) for command in commands))
    assert not any("hidden" in answer(command) for command in commands)
    admin.ok("POST", "acls/delete", acls)
