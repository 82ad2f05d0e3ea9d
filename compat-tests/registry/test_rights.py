"""On a closed broker, subjects have the ACLs of their topics."""

import base64
import ssl
from collections.abc import Iterator

import pytest
from certificates import Authority
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from kit import NEW_FIELDS, Broker, Registry, record
from nodes import free_ports, tool

FORBIDDEN = 40301
ACLS = {
    "writer": "--operation Write --topic orders",
    "reader": "--operation Read --topic orders",
    "owner": "--operation All --topic shop. --resource-pattern-type prefixed",
    "keeper": "--operation Read --operation Write --topic _schemas",
}
ORDER, SALARY = record("Order"), record("Salary")
Users = dict[str, Registry]


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"), java=False)


@pytest.fixture(scope="module")
def users(authority: Authority, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Users]:
    authority.issue("broker", hosts=["localhost", "127.0.0.1"])
    passwords = " ".join(f'user_{user}="secret"' for user in ACLS)
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_ssl.plain.sasl.jaas.config": f"org.apache.kafka.common.security.plain.PlainLoginModule required {passwords};",
    }
    broker = Broker(tmp_path_factory.mktemp("closed"), settings | authority.settings("broker"))
    port = next(port for port in free_ports(3) if port not in (broker.port, broker.metrics_port))
    broker.settings["listeners"] += f",SASL_SSL://127.0.0.1:{port}"
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(authority.folder / "ca.pem")
    with broker:
        for user, acl in ACLS.items():
            tool("acls", "--add", "--allow-principal", f"User:{user}", *acl.split(), node=broker)
        logins = {user: {"Authorization": "Basic " + base64.b64encode(f"{user}:secret".encode()).decode()} for user in ACLS}
        users = {user: Registry(port, login | NEW_FIELDS, tls) for user, login in logins.items()}
        for subject, schema in (("archive-value", ORDER), ("orders-value", ORDER), ("salaries-value", SALARY), (":.staff:salaries-value", SALARY)):
            users["keeper"].register(subject, schema)
        yield users | {"stranger": Registry(port, tls=tls)}


def test_confluents_client_logs_in_and_a_stranger_gets_nothing(users: Users, authority: Authority) -> None:
    writer = users["writer"]
    client = SchemaRegistryClient({"url": writer.url, "ssl.ca.location": str(authority.folder / "ca.pem"), "basic.auth.user.info": "writer:secret"})
    assert client.register_schema("orders-value", Schema(ORDER, "AVRO")) == 1
    assert {users["stranger"].ask("GET", path)[0] for path in ("/subjects", "/schemas/ids/1", "/config")} == {401}


def test_lists_and_ids_show_only_what_the_user_may_see(users: Users) -> None:
    reader = users["reader"]
    assert reader.get("/subjects") == reader.get("/schemas/ids/1/subjects") == [found["subject"] for found in reader.get("/schemas")] == ["orders-value"]
    assert reader.get("/schemas/ids/1?subject=archive-value")["subject"] == "orders-value"
    assert (reader.get("/contexts"), users["keeper"].get("/contexts")) == (["."], [".", ".staff"])
    guid = users["keeper"].get("/schemas/ids/2")["guid"]
    assert reader.get(f"/schemas/guids/{guid}/ids") == []
    for path in ("ids/2", "ids/2/schema", "ids/2/subjects", "ids/2/versions", "ids/2?subject=orders-value", f"guids/{guid}"):
        status, answer = reader.ask("GET", f"/schemas/{path}")
        assert status == 403 and "salaries" not in answer["message"], path


@pytest.mark.parametrize("subject", ["salaries-value", "missing-value", ":.staff:salaries-value"])
def test_a_forbidden_subject_and_a_missing_one_look_alike(users: Users, subject: str) -> None:
    routes = {
        "GET": "subjects/S/versions subjects/S/versions/1 subjects/S/versions/1/schema subjects/S/versions/1/referencedby subjects/S/metadata config/S mode/S",
        "POST": "subjects/S subjects/S/versions compatibility/subjects/S/versions compatibility/subjects/S/versions/1",
        "PUT": "config/S mode/S",
        "DELETE": "subjects/S subjects/S/versions/1 config/S mode/S",
    }
    for method, paths in routes.items():
        for path in paths.split():
            body = {"schema": SALARY} if method in ("POST", "PUT") else None
            assert users["owner"].error(method, "/" + path.replace("S", subject), body) == FORBIDDEN, (method, path)


def test_each_change_needs_its_operation(users: Users) -> None:
    reader, writer, owner = users["reader"], users["writer"], users["owner"]
    assert reader.refuses("orders-key", ORDER) == writer.error("DELETE", "/subjects/orders-value") == FORBIDDEN
    assert writer.error("PUT", "/config/orders-value", {"compatibility": "NONE"}) == FORBIDDEN
    owner.register("shop.Cart", ORDER)
    owner.ok("PUT", "/config/shop.Cart", {"compatibility": "NONE"})
    owner.remove("shop.Cart")
    assert owner.get("/config") == {"compatibilityLevel": "BACKWARD"}
    assert {owner.error("DELETE", path) for path in ("/config", "/mode", "/config/:.__GLOBAL:", "/contexts/.staff")} == {FORBIDDEN}
    owner.ok("PUT", "/mode/shop.Old", {"mode": "IMPORT"})
    assert owner.refuses("shop.Old", '"int"', id=1000) == FORBIDDEN


def test_aliases_and_references_need_the_right_for_their_target(users: Users) -> None:
    owner = users["owner"]
    owner.ok("PUT", "/config/shop.alias", {"alias": "salaries-value"})
    assert owner.error("GET", "/subjects/shop.alias/versions/1") == FORBIDDEN
    assert owner.get("/schemas?aliases=true") == []
    assert owner.refuses("shop.Pay", '["Salary"]', references=[{"name": "Salary", "subject": "salaries-value", "version": 1}]) == FORBIDDEN
