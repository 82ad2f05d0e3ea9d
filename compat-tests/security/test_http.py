"""HTTP on Kafka's ports gives a caller what the same port gives a Kafka client, and a foreign web page nothing."""

import base64
import http.client
import json
import socket
import ssl
import subprocess

import pytest
from conftest import Broker
from nodes import OTTLA, free_ports, until
from test_tokens import OAUTH, Provider


def basic(login):
    return {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()}


ALICE = basic("alice:wonder land")


class HttpBroker(Broker):
    """SASL_PLAINTEXT takes PLAIN and OAUTHBEARER, and SASL_SSL only SCRAM."""

    def __init__(self, folder, authority, settings=None):
        self.authority, self.provider = authority, Provider(folder)
        oauth = "listener.name.sasl_plaintext.oauthbearer.sasl"
        own = {
            "listener.name.ssl.ssl.client.auth": "required",
            "listener.name.sasl_ssl.sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.sasl_plaintext.sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER",
            f"{oauth}.jaas.config": f"{OAUTH}.OAuthBearerLoginModule required;",
            f"{oauth}.server.callback.handler.class": f"{OAUTH}.OAuthBearerValidatorCallbackHandler",
            "sasl.oauthbearer.jwks.endpoint.url": f"file://{self.provider.file}",
            "sasl.oauthbearer.expected.issuer": "https://issuer",
            "sasl.oauthbearer.expected.audience": "kafka",
        }
        super().__init__(folder, authority, own | (settings or {}))
        [self.ports["REGISTRY"]] = free_ports(1)
        self.settings.setdefault("ottla.registry.address", f"127.0.0.1:{self.ports['REGISTRY']}")

    def ask(self, port, line="GET /api/session", headers=None, body=None, certificate=None):
        connection = http.client.HTTPConnection("localhost", self.ports[port], timeout=60)
        if "SSL" in port:
            context = ssl.create_default_context(cafile=self.authority.folder / "ca.pem")
            if certificate:
                context.load_cert_chain(self.authority.settings(certificate)["ssl.keystore.location"])
            connection = http.client.HTTPSConnection("localhost", self.ports[port], timeout=60, context=context)
        connection.request(*line.split(), body=body and json.dumps(body), headers=headers or {})
        response = connection.getresponse()
        response.json = json.load(response)
        connection.close()
        return response

    def user(self, port, headers=None, **more):
        return self.ask(port, headers=headers, **more).json["user"]

    def set_password(self, user, password):
        words = ["--alter", "--entity-type", "users", "--entity-name", user, "--add-config", f"SCRAM-SHA-512=[password={password}]"]
        subprocess.run([OTTLA, "configs", "--bootstrap-server", self.address("PLAINTEXT"), *words], check=True, timeout=60)
        until("the password works", lambda: self.user("SASL_SSL", basic(f"{user}:{password}")))


@pytest.fixture(scope="module")
def broker(authority, tmp_path_factory):
    yield from HttpBroker(tmp_path_factory.mktemp("http"), authority).serving()


def test_each_listener_knows_callers_as_it_knows_kafkas_clients(broker):
    broker.set_password("carol", "first")
    assert broker.user("PLAINTEXT") == broker.user("PLAINTEXT", ALICE) == "User:ANONYMOUS"
    assert broker.user("SSL", certificate="alice") == "User:CN=alice,OU=sales"
    with pytest.raises(OSError):
        broker.user("SSL")
    logins = (None, ALICE, basic("alice:wrong"), basic("carol:first"))
    assert [broker.user("SASL_PLAINTEXT", login) for login in logins] == [None, "User:alice", None, None]
    assert [broker.user("SASL_SSL", login) for login in logins] == [None, None, None, "User:carol"]
    assert f"https://127.0.0.1:{broker.ports['SASL_SSL']}" in broker.log


def test_a_bearer_token_logs_in_where_oauthbearer_is_on(broker):
    right, wrong = ({"Authorization": f"Bearer {broker.provider.token('erin', audience)}"} for audience in ("kafka", "other"))
    assert broker.user("SASL_PLAINTEXT", right) == "User:erin"
    assert broker.user("SASL_PLAINTEXT", wrong) is None
    assert broker.user("SASL_SSL", right) is None


def test_a_session_ends_with_a_logout_or_a_new_password(broker):
    def log_in():
        cookie = broker.ask("SASL_SSL", "POST /api/session", body={"user": "dave", "password": "first"}).headers["Set-Cookie"]
        assert cookie.endswith("; HttpOnly; SameSite=Strict; Secure")
        return {"Cookie": "other=1; " + cookie.partition(";")[0]}

    broker.set_password("dave", "first")
    assert broker.ask("SASL_SSL", "POST /api/session", body={"user": "dave", "password": "wrong"}).status == 401
    one, other = log_in(), log_in()
    assert broker.user("SASL_SSL", one) == "User:dave"
    moved = one["Cookie"].replace(f"-{broker.ports['SASL_SSL']}=", f"-{broker.ports['SASL_PLAINTEXT']}=")
    assert broker.user("SASL_PLAINTEXT", {"Cookie": moved}) is None
    broker.ask("SASL_SSL", "DELETE /api/session", one)
    assert (broker.user("SASL_SSL", one), broker.user("SASL_SSL", other)) == (None, "User:dave")
    broker.set_password("dave", "second")
    assert (broker.user("SASL_SSL", other), broker.user("SASL_SSL", basic("dave:first"))) == (None, None)


@pytest.mark.parametrize("line", ["GET /api/session", "GET /subjects", "DELETE /subjects/orders-value"])
def test_a_foreign_page_gets_nothing(broker, line):
    assert broker.ask("PLAINTEXT", line, {"Origin": f"http://{broker.address('PLAINTEXT')}"}).status != 403
    for headers in ({"Origin": "https://foreign.test"}, {"Host": "foreign.test", "User-Agent": "Mozilla/5.0"}):
        refused = broker.ask("PLAINTEXT", line, headers)
        assert refused.status == refused.json["error_code"] == 403 and "ottla.http.host.names" in refused.json["message"]


def test_a_request_may_come_byte_by_byte_and_with_the_next_one(broker):
    request = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"
    with socket.create_connection(("127.0.0.1", broker.ports["PLAINTEXT"]), 60) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in request[:3]:
            connection.sendall(bytes([byte]))
        connection.sendall(request[3:] + request + b"GET / HTTP/1.0\r\n\r\n")
        assert connection.makefile("rb").read().count(b" 200 OK") == 3


def test_the_registrys_own_port_has_no_console(broker):
    assert broker.ask("REGISTRY", "GET /").json == {}
    assert [broker.ask("REGISTRY", "GET /subjects", login).status for login in (None, ALICE)] == [401, 200]
    assert broker.ask("REGISTRY", headers=ALICE).status == 404


def test_a_taken_registry_port_does_not_stop_the_start(authority, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as other:
        settings = {"ottla.registry.address": f"127.0.0.1:{other.getsockname()[1]}", "ottla.console": "off"}
        for broker in HttpBroker(tmp_path, authority, settings).serving():
            assert "another process has the port of ottla.registry.address" in broker.log
            assert (broker.ask("PLAINTEXT", "GET /").status, broker.ask("PLAINTEXT").status) == (200, 404)


def test_an_address_without_connections_gets_none_at_the_registrys_port(authority, tmp_path):
    settings = {"max.connections.per.ip": "0", "max.connections.per.ip.overrides": "127.0.0.1:100"}
    for broker in HttpBroker(tmp_path, authority, settings).serving():
        assert broker.ask("REGISTRY", "GET /subjects").status == 401
        barred = http.client.HTTPConnection("127.0.0.1", broker.ports["REGISTRY"], timeout=60, source_address=("127.0.0.6", 0))
        with pytest.raises(ConnectionError):
            barred.request("GET", "/subjects")
            barred.getresponse()


def test_without_console_and_registry_a_listener_speaks_no_http(authority, tmp_path):
    for broker in HttpBroker(tmp_path, authority, {"ottla.registry.enable": "false", "ottla.console": "off"}).serving():
        for port in ("PLAINTEXT", "REGISTRY"):
            with pytest.raises(OSError):
                broker.ask(port, "GET /")
