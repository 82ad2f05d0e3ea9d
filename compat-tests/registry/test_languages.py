"""The clients for Node.js, Java and Go, and the first examples of docs/registry.md."""

import json
import pathlib
import re
import subprocess
import sys

import brokers
import pytest
from kit import Broker, Registry, consume
from nodes import JVM_OPTIONS, ROOT

HERE = pathlib.Path(__file__).resolve().parent
FORMATS = ("AVRO", "JSON", "PROTOBUF")

# The first run downloads the clients.
pytestmark = pytest.mark.timeout(900)


def run(*command: str | pathlib.Path, folder: str = "") -> list[str]:
    return subprocess.run(command, cwd=HERE / folder, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()


def java(*arguments: str | pathlib.Path) -> list[str]:
    return run("java", *JVM_OPTIONS, "-cp", brokers.class_path(HERE / "java" / "pom.xml", "registry"), *arguments)


def test_node(registry: Registry) -> None:
    run(ROOT / "compat-tests" / "node" / "install.sh", HERE / "node")
    assert run("node", "clients.mjs", registry.url, folder="node") == [f"ok {client}-{kind}" for client in ("kafkajs", "confluent") for kind in FORMATS]


def test_go(registry: Registry) -> None:
    assert run("go", "run", ".", registry.url, folder="go") == [f"ok go-{kind}" for kind in FORMATS]


def test_java(registry: Registry) -> None:
    assert java("java/Client.java", registry.url) == [*(f"ok java-{kind}" for kind in FORMATS), "ok flink"]


def test_the_first_examples_of_the_page(tmp_path: pathlib.Path) -> None:
    section = (ROOT / "docs" / "registry.md").read_text().split("\n## A first Avro message\n")[1].split("\n## ")[0]
    with Broker(tmp_path) as broker:
        examples = dict(re.findall(r"```(\w+)\n(.*?)```", section.replace("localhost:9092", broker.bootstrap), re.DOTALL))
        assert run(sys.executable, "-c", examples["python"]) == ["{'item': 'tea'}"]
        (tmp_path / "Page.java").write_text((HERE / "java" / "Page.java.in").read_text().replace("EXAMPLE", examples["java"]))
        java(tmp_path / "Page.java")
        assert [value for _, value in consume(broker, "orders")] == [b"\0\0\0\0\1\x06tea", b"\0\0\0\0\1\x0ccoffee"]
        assert json.loads(run("sh", "-c", examples["sh"])[0])["version"] == 1
