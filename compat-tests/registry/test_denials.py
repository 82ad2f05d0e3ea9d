"""Where rights meet: a Deny, a locked _schemas, allow.everyone.if.no.acl.found, and references."""

import base64
import pathlib
from collections.abc import Iterator

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import SerializationContext
from kit import NEW_FIELDS, Broker, Registry, record
from nodes import Node, free_ports, tool

FORBIDDEN = 40301
MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
PAY = record("Pay", bonus="int")


class Closed(Broker):
    """`registry` asks as a super user, and `ann` as a user without ACLs."""

    def __init__(self, folder: pathlib.Path) -> None:
        settings = {
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "allow.everyone.if.no.acl.found": "true",
            "super.users": "User:ANONYMOUS",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{MODULE} user_ann="secret";',
        }
        super().__init__(folder, settings)

        port = next(port for port in free_ports(3) if port not in (self.port, self.metrics_port))
        self.settings["listeners"] += f",SASL_PLAINTEXT://127.0.0.1:{port}"
        self.ann = Registry(port, {"Authorization": "Basic " + base64.b64encode(b"ann:secret").decode(), **NEW_FIELDS})

    def acl(self, permission: str, operation: str, topic: str, user: str = "ann") -> None:
        tool("acls", "--add", f"--{permission}-principal", f"User:{user}", "--operation", operation, "--topic", topic, node=self)

    def lock_store(self) -> None:
        self.acl("allow", "All", "_schemas", user="registry")


@pytest.fixture
def broker(tmp_path: pathlib.Path) -> Iterator[Closed]:
    closed = Closed(tmp_path)
    with closed:
        closed.registry.register("pay-value", PAY)
        yield closed


def test_a_locked_store_keeps_out_users_without_an_acl(broker: Closed) -> None:
    ann = broker.ann
    assert ann.get("/subjects") == ["pay-value"]

    broker.lock_store()
    assert ann.get("/subjects") == []
    assert ann.error("GET", "/schemas/ids/1") == ann.refuses("new", PAY) == FORBIDDEN
    assert ann.error("DELETE", "/subjects/pay-value") == ann.error("PUT", "/mode", {"mode": "READONLY"}) == FORBIDDEN

    broker.acl("allow", "Write", "pay")
    assert ann.register("pay-value", PAY) == 1


def test_a_deny_wins_over_a_right_on_the_store(broker: Closed) -> None:
    ann = broker.ann
    broker.acl("allow", "All", "_schemas")
    broker.acl("deny", "All", "pay")
    assert ann.error("GET", "/schemas/ids/1") == ann.refuses("pay-value", PAY) == ann.error("DELETE", "/subjects/pay-value") == FORBIDDEN


def test_nothing_is_removed_without_delete(broker: Closed) -> None:
    ann = broker.ann
    broker.acl("allow", "Write", "*")
    assert ann.error("DELETE", "/subjects/pay-value") == FORBIDDEN

    broker.registry.ok("DELETE", "/subjects/pay-value")
    assert {ann.error("PUT", path, {"mode": "IMPORT"}) for path in ("/mode", "/mode/pay-value")} == {FORBIDDEN}
    ann.ok("PUT", "/mode/pay-value?force=true", {"mode": "IMPORT"})
    assert ann.refuses("pay-value", '"int"', id=9, version=1) == FORBIDDEN
    assert ann.get("/schemas/ids/1")["schema"] == PAY


def test_who_may_only_write_sees_no_text(broker: Closed) -> None:
    broker.acl("allow", "Write", "_schemas")
    for body, wanted in (({"schema": '"string"'}, 409), ({"metadata": {"properties": {"a": "b"}}}, 200)):
        status, answer = broker.ann.ask("POST", "/subjects/pay-value/versions", body)
        assert status == wanted and "bonus" not in str(answer)


def test_a_refused_record_shows_no_forbidden_schema(broker: Closed) -> None:
    broker.lock_store()
    strategy = "confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject.RecordNameStrategy"
    tool("topics", "--create", "--topic", "open", "--config", "confluent.value.schema.validation=true", "--config", strategy, node=broker)
    login = broker.folder / "ann.properties"
    login.write_text(f'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={MODULE} username="ann" password="secret";')

    listener = Node(1, broker.ann.port, {}, broker.folder)
    said = tool("console-producer", "--topic", "open", "--command-config", login, node=listener, given="\0\0\0\0\1\n", check=False)
    assert "schema validation" in said and "Pay" not in said


def test_a_consumer_reads_the_references_of_its_schemas(broker: Closed) -> None:
    registry = broker.registry
    registry.register("pay-value", record("Pay", bonus="long"))
    registry.register("Job", record("Job", pay="Pay"), references=[{"name": "Pay", "subject": "pay-value", "version": 1}])
    staff = registry.register("staff-value", record("Staff", job="Job"), references=[{"name": "Job", "subject": "Job", "version": 1}])
    registry.ok("DELETE", "/subjects/staff-value")
    broker.lock_store()
    broker.acl("allow", "Read", "staff")

    ann = broker.ann
    decode = AvroDeserializer(SchemaRegistryClient({"url": ann.url, "basic.auth.user.info": "ann:secret"}))
    assert decode(staff.to_bytes(5, "big") + b"\x0e", SerializationContext("staff", "value")) == {"job": {"pay": {"bonus": 7}}}
    assert ann.get("/schemas/ids/1")["schema"] == ann.ok("POST", "/subjects/pay-value", {"schema": PAY})["schema"]
    assert {ann.error("GET", f"/subjects/pay-value/versions/{version}") for version in (2, 3, "latest")} == {FORBIDDEN}

    broker.acl("deny", "All", "pay")
    assert ann.error("GET", "/subjects/pay-value/versions/1") == ann.error("GET", f"/schemas/ids/{staff}?format=resolved") == FORBIDDEN


def test_a_reference_opens_no_foreign_schema(broker: Closed) -> None:
    ann = broker.ann
    to_pay = {"name": "Pay", "subject": "pay-value", "version": 1}
    to_job = {"name": "Job", "subject": "Job", "version": 1}
    broker.registry.register("Job", record("Job", pay="Pay"), references=[to_pay])
    broker.lock_store()
    broker.acl("allow", "All", "staff")

    ann.ok("PUT", "/config/staff-key", {"alias": "pay-value"})
    assert ann.error("GET", "/subjects/staff-key/versions/1") == FORBIDDEN
    assert ann.refuses("staff-value", '"Pay"', references=[to_pay | {"subject": "staff-key"}]) == 42201
    for reference in (to_pay, to_job, to_pay | {"version": -1}, to_pay | {"version": 2}, to_pay | {"subject": ":.:pay-value"}):
        for path in ("/subjects/staff-value/versions", "/subjects/:.own:staff-value/versions", "/subjects/staff-value", "/compatibility/subjects/staff-value/versions"):
            assert ann.error("POST", path, {"schema": '"Pay"', "references": [reference]}) == FORBIDDEN

    broker.registry.register("staff-value", record("Staff", job="Job"), references=[to_job])
    assert ann.get("/schemas/ids/1")["schema"] == PAY
    broker.acl("deny", "Read", "Job")
    assert ann.error("GET", "/schemas/ids/1") == ann.error("GET", "/schemas/ids/2") == FORBIDDEN
