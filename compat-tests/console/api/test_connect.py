"""What the broker sends to Kafka Connect, and what it keeps from its users. frameworks.test.js has a real worker."""

import http.server
import json
import pathlib
import threading
from collections.abc import Iterator
from typing import Any, ClassVar

import pytest
from console_kit import Api, broker
from nodes import free_ports

SECRETS = {
    "pin": "hush1",
    "database.password": "hush2",
    "connection.url": "jdbc:postgresql://db/shop?user=ann&password=hush3",
    "uri": "mongodb://ann:hush4@db",
    "producer.override.sasl.jaas.config": 'Module required password="hush5";',
    "value.converter.basic.auth.user.info": "ann:hush6",
    "transforms.mask.seed": "hush7",
    "key.converter.undeclared": "hush8",
    "region": "hush10",
    "transforms.mask.other": "hush11",
    "extra": "Authorization: Bearer hush9abc",
    "query": "SELECT decrypt(card, 'hush12') FROM orders",
    "endpoint": "https://shop.example/in/hush13",
}
PLAIN = {"connector.class": "a.Sink", "name": "db", "key.converter": "a.Converter", "transforms.mask.type": "a.Mask", "transforms.mask.field": "card"}
PLAIN |= {"errors.tolerance": "all", "consumer.override.max.poll.records": "7", "verbose": "true", "batch": "5"}
INFO = {"config": PLAIN | SECRETS, "type": "sink"}
TRACE = f"Failed with {SECRETS}\nCaused by: java.sql.SQLException: hush3, hush12, hush-of-the-worker and hush4 are wrong\n\tat a.Sink.put(Sink.java:7)"
STATUS = {"connector": {"state": "RUNNING"}, "tasks": [{"id": 0, "state": "FAILED", "trace": TRACE}]}
ANSWERS = {
    "/connectors?expand=info&expand=status": {"db": {"info": INFO, "status": STATUS}},
    "/connectors/db": INFO,
    "/connectors/db/status": STATUS,
    "/connector-plugins/a.Mask/config": [{"name": "seed", "type": "PASSWORD"}, {"name": "field", "type": "STRING"}],
    "/connector-plugins/a.Sink/config": [
        {"name": "pin", "type": "PASSWORD"},
        {"name": "batch", "type": "INT"},
        *({"name": name, "type": "STRING"} for name in ("database.password", "connection.url", "uri", "extra", "query", "endpoint")),
    ],
    "/connector-plugins/a.Open/config": [{"name": "seed", "type": "STRING"}],
}


class Worker(http.server.BaseHTTPRequestHandler):
    paths: ClassVar[list[str]] = []
    saved: ClassVar[list[Any]] = []

    def answer(self, status: int, body: Any) -> None:
        self.paths.append(self.path)
        self.send_response(status if self.headers["Authorization"] == "Basic YTpi" else 401)
        self.send_header("Location", "/elsewhere")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def do_GET(self) -> None:
        self.answer(200 if self.path in ANSWERS else 307, ANSWERS.get(self.path, {"message": "hush"}))

    def do_PUT(self) -> None:
        self.saved.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.answer(400, {"message": f"invalid: {self.saved[-1]}"})


@pytest.fixture(scope="module")
def settings() -> Iterator[dict[str, str]]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Worker) as worker:
        threading.Thread(target=worker.serve_forever, daemon=True).start()
        # The first worker is down.
        urls = ",".join(f"http://127.0.0.1:{port}" for port in (*free_ports(1), worker.server_port))
        yield {"ottla.console.connect.urls": urls, "ottla.console.connect.user.info": "a:b"}
        worker.shutdown()


@pytest.fixture(scope="module")
def console(tmp_path_factory: pytest.TempPathFactory, settings: dict[str, str]) -> Iterator[Api]:
    with broker(tmp_path_factory.mktemp("connect"), settings) as api:
        yield api


def test_who_may_not_edit_sees_no_text_of_a_plugin(tmp_path: pathlib.Path, settings: dict[str, str]) -> None:
    with broker(tmp_path, settings | {"ottla.console": "read"}) as reader:
        connector = reader.get("connectors/db")
        assert connector["config"] == PLAIN | dict.fromkeys([*SECRETS, "transforms.mask.field"])
        assert "Sink.java:7" in connector["tasks"][0]["trace"]
        for path in ("connectors", "connectors/db", "overview", "flow"):
            shown = str(reader.when(path, lambda answer: "SQLException" in str(answer)))
            assert "hush" not in shown and "are wrong" not in shown


def test_no_view_has_a_secret(console: Api) -> None:
    assert console.get("connectors/db")["config"] == PLAIN | dict.fromkeys(SECRETS)
    for path in ("connectors", "connectors/db", "overview", "flow"):
        assert "hush" not in str(console.when(path, lambda answer: "are wrong" in str(answer)))
    assert "hush" not in str(console.ask("GET", "connectors/other"))


def test_an_edit_keeps_the_secrets_and_shows_none(console: Api) -> None:
    config = PLAIN | dict.fromkeys(SECRETS) | {"pin": "hush1", "tasks.max": "2"}
    preview = console.ok("POST", "connectors/db/config", {"config": config}, dry_run="true")
    assert ([one["what"] for one in preview["effects"]], Worker.saved) == (["pin", "tasks.max"], [])

    refusal = console.ask("POST", "connectors/db/config", {"config": config})
    assert console.ask("POST", "connectors/db/config", {"config": config | {"connector.class": "a.Other"}})[0] == 400
    assert "no longer be hidden" in str(console.ask("POST", "connectors/db/config", {"config": config | {"transforms.mask.type": "a.Open"}}))
    assert Worker.saved == [PLAIN | SECRETS | {"tasks.max": "2"}]
    assert "hush" not in f"{preview}{refusal}{console.node.log}"


def test_the_mask_never_replaces_a_secret(console: Api) -> None:
    config = PLAIN | dict.fromkeys(SECRETS)
    Worker.saved.clear()
    console.ask("POST", "connectors/db/config", {"config": config | {"pin": " [hidden]\n"}})
    refusal = console.ask("POST", "connectors/db/config", {"config": config | {"connection.url": "[hidden]&ssl=true"}})
    saved, Worker.saved = Worker.saved, []
    assert saved == [PLAIN | SECRETS]
    assert refusal[0] == 400 and "connection.url has [hidden] inside" in refusal[1]["message"]


def test_a_name_stays_a_name(console: Api, api: Api) -> None:
    Worker.paths.clear()
    assert [console.ask("GET", "connectors/-", name=name)[0] for name in ("..", "a/../b", "a?b c")] == [400, 400, 503]
    assert Worker.paths == ["/connectors/a%3Fb%20c"]
    assert "ottla.console.connect.urls" in api.ask("GET", "connectors")[1]["message"]
