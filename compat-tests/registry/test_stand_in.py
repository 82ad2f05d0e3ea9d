"""Ottla in the place of cp-schema-registry's image. compat-tests/compose has it in a container."""

import base64
import contextlib
import pathlib
import ssl
import subprocess
from collections.abc import Iterator

import pytest
from certificates import Authority
from kit import Broker, Registry, record
from nodes import OTTLA, free_ports, until

START = [OTTLA, "container", "start"]
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


def variables(keys: dict[str, str]) -> dict[str, str]:
    return {"SCHEMA_REGISTRY_" + key.upper().replace(".", "_"): value for key, value in keys.items()}


@contextlib.contextmanager
def stand_in(folder: pathlib.Path, keys: dict[str, str], scheme: str = "http") -> Iterator[int]:
    [port], log = free_ports(1), folder / "stand-in.log"
    with log.open("w") as output:
        process = subprocess.Popen(START, env=variables({"listeners": f"{scheme}://127.0.0.1:{port}", **keys}), stdout=output)
    try:
        until("it listens", lambda: "Server started" in log.read_text())
        yield port
        process.terminate()
        assert process.wait(60) == 0
    finally:
        process.kill()
        print(log.read_text())


def test_it_passes_the_registry_on_and_nothing_else(tmp_path: pathlib.Path) -> None:
    [dead] = free_ports(1)
    with Broker(tmp_path) as broker:
        keys = {"kafkastore.bootstrap.servers": f"127.0.0.1:{dead},PLAINTEXT://{broker.bootstrap}", "schema.compatibility.level": "full"}
        with stand_in(tmp_path, keys) as port:
            registry = Registry(port)
            assert registry.register("orders-value", record("Order")) == broker.registry.get("/subjects/orders-value/versions/1")["id"]
            assert registry.get("/config") == {"compatibilityLevel": "FULL"}
            assert registry.error("GET", "/api/session") == 404
            assert Registry(port, {"Origin": "https://foreign.test"}).error("DELETE", "/subjects/orders-value") == 403
            broker.kill()
            assert registry.error("GET", "/subjects") == 50003
            broker.restart()
            assert registry.get("/subjects") == ["orders-value"]


def test_it_logs_in_itself_unless_it_asks_its_callers(tmp_path: pathlib.Path) -> None:
    authority = Authority(tmp_path, java=False)
    authority.issue("broker", hosts=["localhost", "127.0.0.1"])
    trust = ssl.create_default_context(cafile=tmp_path / "ca.pem")
    users = {"sasl.enabled.mechanisms": "PLAIN", "listener.name.sasl_ssl.plain.sasl.jaas.config": f'{PLAIN} user_registry="a" user_alice="b";'}
    broker, [closed] = Broker(tmp_path, users | authority.settings("broker")), free_ports(1)
    broker.settings["listeners"] += f",SASL_SSL://127.0.0.1:{closed}"
    store = {"bootstrap.servers": f"localhost:{closed}", "security.protocol": "SASL_SSL", "sasl.jaas.config": f'{PLAIN} username="registry" password="a";'}
    keys = {f"kafkastore.{key}": value for key, value in (store | authority.settings()).items()}
    with broker:
        with stand_in(tmp_path, keys) as port:
            assert Registry(port).get("/subjects") == []
        (tmp_path / "jaas").write_text(f"KafkaClient {{ {keys.pop('kafkastore.sasl.jaas.config')} }};")
        keys["opts"] = f"-Djava.security.auth.login.config={tmp_path}/jaas"
        with stand_in(tmp_path, keys) as port:
            assert Registry(port).get("/subjects") == []
        with stand_in(tmp_path, keys | authority.settings("broker") | {"authentication.method": "BASIC"}, "https") as port:
            assert Registry(port, tls=trust).error("GET", "/subjects") == 401
            assert Registry(port, {"Authorization": "Basic " + base64.b64encode(b"alice:b").decode()}, trust).get("/subjects") == []


@pytest.mark.parametrize("key", ["kafkastore.topic", "authentication.method", "listeners", "kafkastore.bootstrap.servers", "rest.servlet.initializor.classes"])
def test_it_refuses_a_setting_that_it_cannot_honour(broker: Broker, key: str) -> None:
    ran = subprocess.run(START, env=variables({"kafkastore.bootstrap.servers": broker.bootstrap, key: "other"}), capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 2 and next(iter(variables({key: ""}))) in ran.stderr, ran.stderr


def test_it_checks_callers_by_its_own_password_file(broker: Broker, tmp_path: pathlib.Path) -> None:
    (tmp_path / "users").write_text("alice: a,admin\nbob: b,guest\n")
    (tmp_path / "jaas").write_text(f'Own {{ org.eclipse.jetty.jaas.spi.PropertyFileLoginModule required file="{tmp_path}/users"; }};')
    keys = {"authentication.method": "BASIC", "authentication.realm": "Own", "authentication.roles": "admin"}
    keys |= {"kafkastore.bootstrap.servers": broker.bootstrap, "opts": f"-Djava.security.auth.login.config={tmp_path}/jaas"}
    with stand_in(tmp_path, keys) as port:
        allowed, *others = (Registry(port, {"Authorization": "Basic " + base64.b64encode(login).decode()}) for login in (b"alice:a", b"alice:b", b"bob:b"))
        assert "compatibilityLevel" in allowed.get("/config")
        assert [other.error("GET", "/config") for other in (*others, Registry(port))] == [401] * 3
