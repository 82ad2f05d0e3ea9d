"""What went wrong in other brokers, and what the administrator is told, with requests that no real client would send."""

import contextlib
import pathlib
import re
import struct
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest
from certificates import PASSWORD, Authority
from conftest import AUTHORIZER, Broker
from nodes import OTTLA, free_ports, tool, until
from wire.connection import Closed, Connection

ALICE, ADMIN = b"\0alice\0wonder land", b'\0admin\0root"'
CLUSTER_AUTHORIZATION_FAILED, UNSUPPORTED_SASL_MECHANISM, SASL_AUTHENTICATION_FAILED = 31, 33, 58
TOKEN_OWNER_MISMATCH, TOKEN_AUTHORIZATION_FAILED = 63, 65
BROKER = {"ResourceType": 4, "ResourceName": "1"}
LIFETIME_MS = 1500


@pytest.fixture(scope="module")
def broker(authority: Authority, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    settings = {
        "authorizer.class.name": AUTHORIZER,
        "super.users": "User:ANONYMOUS;User:admin",
        "metrics.address": f"127.0.0.1:{free_ports(1)[0]}",
        "delegation.token.secret.key": "key of tokens",
        "config.providers": "file",
        "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
        **authority.store("keystore", "broker", "PKCS12"),
    }
    yield from Broker(tmp_path_factory.mktemp("traps"), authority, settings).serving()


@pytest.fixture(scope="module")
def forgetful(authority: Authority, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    yield from Broker(tmp_path_factory.mktemp("forgetful"), authority, {"connections.max.reauth.ms": str(LIFETIME_MS)}).serving()


class Client(Connection):
    def __init__(self, broker: Broker, protocol: str = "SASL_PLAINTEXT") -> None:
        super().__init__(broker.address(protocol))

    def ask(self, api: str, version: int = 1, **fields: Any) -> dict[str, Any]:
        self.send(api, version, fields)
        return self.receive(api, version, timeout_s=60)

    def log_in(self, token: bytes) -> dict[str, Any]:
        assert self.ask("SaslHandshake", Mechanism="PLAIN")["ErrorCode"] == 0
        return self.ask("SaslAuthenticate", AuthBytes=token)


def page(broker: Broker, path: str) -> str:
    with urllib.request.urlopen(f"http://{broker.settings['metrics.address']}{path}", timeout=60) as answer:
        return answer.read().decode()


def test_nothing_is_answered_before_the_login_or_after_its_end(forgetful: Broker) -> None:
    early, late = Client(forgetful), Client(forgetful)
    assert late.log_in(ALICE)["SessionLifetimeMs"] == LIFETIME_MS
    time.sleep(LIFETIME_MS / 1000)
    for client in (early, late):
        with pytest.raises(Closed):
            client.ask("Metadata", Topics=[])


@pytest.mark.parametrize(("token", "error"), [(ALICE, 0), (ADMIN, SASL_AUTHENTICATION_FAILED)], ids=["same", "other"])
def test_a_connection_may_log_in_again_at_once_but_only_as_the_same_user(forgetful: Broker, token: bytes, error: int) -> None:
    client = Client(forgetful)
    assert client.log_in(ALICE)["ErrorCode"] == 0
    assert client.log_in(token)["ErrorCode"] == error


def test_a_lifetime_that_is_no_number_stops_the_start(authority: Authority, tmp_path: pathlib.Path) -> None:
    node = Broker(tmp_path, authority, {"listener.name.sasl_ssl.plain.connections.max.reauth.ms": "1h"}).start()
    try:
        assert node.process.wait(30) != 0 and "connections.max.reauth.ms" in node.log
    finally:
        node.kill()


def test_only_the_administrator_learns_why_a_login_failed(broker: Broker) -> None:
    assert Client(broker).log_in(b"\0nobody\0guess") == Client(broker).log_in(b"\0alice\0guess")
    assert Client(broker).ask("SaslHandshake", Mechanism="GSSAPI")["ErrorCode"] == UNSUPPORTED_SASL_MECHANISM
    with pytest.raises(Closed):
        Client(broker, "SASL_SSL").ask("ApiVersions")
    for reason in ("there is no user", "wrong password for", "has the SASL mechanisms", "on a TLS port"):
        until(f"the log says: {reason}", lambda: reason in broker.log)
        until(f"/why says: {reason}", lambda: reason in page(broker, "/why"))


def test_altering_a_configuration_reads_no_file(broker: Broker, tmp_path: pathlib.Path) -> None:
    """CVE-2026-112375: the error about a wrong value had the file's text."""
    (tmp_path / "file").write_text("key=hidden-text\n")
    change = {"Name": "log.retention.ms", "ConfigOperation": 0, "Value": f"${{file:{tmp_path}/file:key}}"}
    for token in (ALICE, ADMIN):
        client = Client(broker)
        client.log_in(token)
        [answer] = client.ask("IncrementalAlterConfigs", Resources=[BROKER | {"Configs": [change]}])["Responses"]
        assert answer["ErrorCode"] != 0 and "hidden-text" not in str(answer)
        assert (answer["ErrorCode"] == CLUSTER_AUTHORIZATION_FAILED) == (token == ALICE)


def test_the_audit_log_names_the_rule_and_nothing_shows_a_secret(broker: Broker) -> None:
    tool("configs", "--alter", "--entity-type", "broker-loggers", "--entity-name", "1", "--add-config", "ottla.audit=DEBUG", node=broker)
    tool("configs", "--alter", "--entity-type", "users", "--entity-name", "carol", "--add-config", "SCRAM-SHA-512=[password=top secret]", node=broker)
    tool("acls", "--add", "--allow-principal", "User:alice", "--operation", "DescribeConfigs", "--cluster", node=broker)
    tool("acls", "--add", "--deny-principal", "User:alice", "--operation", "All", "--topic", "diary", node=broker)
    Client(broker).log_in(b"\0admin\0mistyped")
    client = Client(broker)
    client.log_in(ALICE)
    configs = str(client.ask("DescribeConfigs", Resources=[BROKER | {"ConfigurationKeys": None}], IncludeSynonyms=True))
    client.ask("Metadata", Topics=[{"Name": "diary"}])
    for line in ("credential set.*carol", "logged in.*User:alice.*PLAIN", "allowed.*Allow User:alice DescribeConfigs", "denied.*Deny User:alice All"):
        until(f"the log has: {line}", lambda: re.search(line, broker.log))
    assert "ssl.keystore.password" in configs
    for text in (configs, broker.log, page(broker, "/why"), page(broker, "/metrics")):
        assert [secret for secret in (PASSWORD, "wonder land", "top secret", "mistyped", "key of tokens") if secret in text] == []


def test_tokens_of_others_need_rights(broker: Broker) -> None:
    alice, admin = Client(broker), Client(broker)
    alice.log_in(ALICE)
    admin.log_in(ADMIN)
    for_bob = {"OwnerPrincipalType": "User", "OwnerPrincipalName": "bob", "MaxLifetimeMs": -1}
    token = admin.ask("CreateDelegationToken", 3, **for_bob)
    assert alice.ask("CreateDelegationToken", 3, **for_bob)["ErrorCode"] == TOKEN_AUTHORIZATION_FAILED
    assert alice.ask("DescribeDelegationToken", Owners=None)["Tokens"] == []
    for api in ("RenewDelegationToken", "ExpireDelegationToken"):
        assert alice.ask(api, Hmac=token["Hmac"])["ErrorCode"] == TOKEN_OWNER_MISMATCH
    tool("acls", "--add", "--allow-principal", "User:alice", "--operation", "CreateTokens", "--operation", "DescribeTokens", "--user-principal", "User:bob", node=broker)
    assert len(alice.ask("DescribeDelegationToken", Owners=None)["Tokens"]) == 1
    assert alice.ask("CreateDelegationToken", 3, **for_bob)["ErrorCode"] == 0


def test_the_type_of_an_owner_does_not_hide_whom_a_token_stands_for(broker: Broker) -> None:
    alice = Client(broker)
    alice.log_in(ALICE)

    def acl(effect: str, user: str, *more: str) -> None:
        tool("acls", "--add", f"--{effect}-principal", "User:alice", "--operation", "CreateTokens", "--user-principal", user, *more, node=broker)

    def create(kind: str) -> dict[str, Any]:
        return alice.ask("CreateDelegationToken", 3, OwnerPrincipalType=kind, OwnerPrincipalName="admin", MaxLifetimeMs=-1)

    acl("allow", "User:app-", "--resource-pattern-type", "prefixed")
    token = create("User:app-")
    assert (token["ErrorCode"], token["PrincipalType"], token["PrincipalName"]) == (0, "User", "app-:admin")

    acl("allow", "*")
    acl("deny", "User:admin")
    assert [create(kind)["ErrorCode"] for kind in ("User", "Other", "")] == [TOKEN_AUTHORIZATION_FAILED] * 3


def test_a_removal_that_nobody_confirms_fails(broker: Broker) -> None:
    right = ("--allow-principal", "User:ann", "--operation", "Read", "--topic", "revoked")
    tool("acls", "--add", *right, node=broker)
    command = [OTTLA, "acls", "--bootstrap-server", broker.bootstrap, "--remove", *right]
    for answer, code, stays in (("", 1, True), ("next-topic\n", 1, True), ("n\n", 0, True), ("y\n", 0, False)):
        assert subprocess.run(command, input=answer, capture_output=True, text=True).returncode == code, answer
        assert ("User:ann" in tool("acls", "--list", "--topic", "revoked", node=broker)) == stays


def test_a_denial_for_a_garbled_name_keeps_its_client_out(authority: Authority, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "bmp.conf").write_text("[req]\ndistinguished_name=dn\nstring_mask=MASK:0x800\n[dn]\n")
    with monkeypatch.context() as patch:
        patch.setenv("OPENSSL_CONF", str(tmp_path / "bmp.conf"))
        authority.issue("bo")
    properties = tmp_path / "bo.properties"
    own = {"security.protocol": "SSL", "default.api.timeout.ms": "2000", "request.timeout.ms": "1000"}
    properties.write_text("".join(f"{key}={value}\n" for key, value in (own | authority.settings("bo")).items()))

    settings = {"authorizer.class.name": AUTHORIZER, "super.users": "User:ANONYMOUS", "ssl.client.auth": "required"}
    with contextlib.contextmanager(Broker(tmp_path, authority, settings).serving)() as broker:

        def topics() -> str:
            command = [OTTLA, "topics", "--list", "--bootstrap-server", broker.address("SSL"), "--command-config", properties]
            return subprocess.run(command, capture_output=True, text=True).stdout

        tool("topics", "--create", "--topic", "diary", node=broker)
        tool("acls", "--add", "--allow-principal", "User:CN=bo", "--topic", "diary", node=broker)
        assert "diary" in topics()

        denial = ("--deny-principal", r"User:CN=\00b\00o", "--topic", "diary")
        tool("acls", "--add", *denial, node=broker)
        assert "diary" not in topics()
        until("the log says why", lambda: "older versions read as" in broker.log)

        tool("acls", "--remove", "--force", *denial, node=broker)
        assert "diary" in topics()


def test_sizes_and_counts_of_a_stranger_take_no_memory(broker: Broker) -> None:
    """CVE-2026-111108 and CVE-2026-111115."""

    def peak_kb() -> int:
        return int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{broker.process.pid}/status").read_text())[1])

    before = peak_kb()
    versions, huge = struct.pack(">hhih", 18, 3, 1, -1), b"\xff\xff\xff\xff\x07"
    # The number of tagged fields and the size of one, in the header and in the body, and the length of a name.
    for rest in (huge, b"\1\0" + huge, b"\0\2a\2b" + huge, b"\0\2a\2b\1\0" + huge, b"\0" + huge):
        client = Client(broker)
        client.send_frame(versions + rest)
        with pytest.raises(Closed):
            client.receive_frame()
    # The broker does not wait for the rest of a request that is too large for a login.
    client = Client(broker)
    client.send_bytes(struct.pack(">i", 1 << 20) + versions)
    with pytest.raises(Closed):
        client.receive_frame(20)
    assert broker.is_ready() and peak_kb() - before < 100_000
