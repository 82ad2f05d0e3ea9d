"""Apache Avro's Java library is the oracle for texts, verdicts and values of generated schemas."""

import base64
import json
import os
import pathlib
import random
import subprocess
from collections.abc import Iterator
from typing import Any

import brokers
import pytest
from kit import Broker, consume, produce
from nodes import JVM_OPTIONS, tool

HERE = pathlib.Path(__file__).resolve().parent
PAIRS = 5000 if os.environ.get("OTTLA_TEST_LONG") else 300
PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
PROPERTIES = [1, -0.0, 1e-5, 12345678.5, 2**60 + 1, 'é"\\/\n\x1f', None, {"b": [True], "a": 0.25}]
Cases = list[dict[str, Any]]

# The first run downloads the library.
pytestmark = pytest.mark.timeout(900)


class Generator:
    """Each choice depends only on the seed and its place. So a few other choices give a similar schema."""

    def __init__(self, seed: int, change_rate: float) -> None:
        self.seed, self.change_rate = seed, change_rate
        self.complete: list[str] = []

    def pick(self, place: str, options: list[Any]) -> Any:
        dice = random.Random(f"{self.seed} {place}")
        usual, other = dice.choice(options), dice.choice(options)
        return other if dice.random() < self.change_rate else usual

    def dressed(self, place: str, keys: dict[str, Any], **optional: list[Any]) -> dict[str, Any]:
        """With some optional keys, in any order."""
        common: dict[str, list[Any]] = {"doc": ["", "A note."], "z": PROPERTIES, "connect.a": PROPERTIES}
        for key, options in (common | optional).items():
            if self.pick(f"{place} has {key}", [True, False]):
                keys[key] = self.pick(f"{place} {key}", options)
        return dict(random.Random(f"{self.seed} {place}").sample(list(keys.items()), len(keys)))

    def any_type(self, place: str, namespace: str) -> Any:
        kinds = [*PRIMITIVES, *["enum"] * 4, "fixed", "fixed"] + ["record", "record", "array", "map"] * (len(place) < 4)
        form = self.pick(f"{place} form", ["plain"] * 4 + ["union", "union", "known"])
        if form == "known" and self.complete:
            return self.pick(f"{place} known", self.complete)
        chosen = dict.fromkeys(self.pick(f"{place} kind {index}", kinds) for index in range(3 if form == "union" else 1))
        types = [self.of_kind(kind, place + kind[0], namespace) for kind in chosen]
        return types if form == "union" else types[0]

    def of_kind(self, kind: str, place: str, namespace: str) -> Any:
        if kind in PRIMITIVES:
            return self.pick(f"{place} short", [kind, self.dressed(place, {"type": kind})])
        if kind in ("array", "map"):
            return self.dressed(place, {"type": kind, "items" if kind == "array" else "values": self.any_type(place, namespace)})
        name = self.pick(f"{place} name", ["N", "N", "M"]) + place
        own = self.pick(f"{place} namespace", [namespace, "", "a", "a.b"])
        full_name = f"{own}.{name}".lstrip(".")
        spellings = [{"name": name, "namespace": own}, {"name": name} if own == namespace else {"name": f"{own}.{name}"}]
        keys = {"type": kind, **self.pick(f"{place} spelling", spellings)}
        optional: dict[str, list[Any]] = {"aliases": [[], [f"N{place}", f"M{place}"], [f"a.N{place}"]]}
        if kind == "fixed":
            keys["size"] = self.pick(f"{place} size", [1, 2])
        elif kind == "enum":
            keys["symbols"], optional["default"] = list(self.pick(f"{place} symbols", ["A", "BA", "AC", "AD", "ABC"])), ["A"]
        else:
            keys["fields"] = [self.field(f"{place}{index}", own) for index in range(3) if self.pick(f"{place}{index} exists", [1, 1, 1, 0])]
            if self.pick(f"{place} recursive", [True, False, False]):
                keys["fields"].append({"name": "next", "type": ["null", "int", name], "default": None})
        self.complete.append(full_name)
        return self.dressed(place, keys, **optional)

    def field(self, place: str, namespace: str) -> dict[str, Any]:
        name, alias = self.pick(f"{place} name", ["fg", "gf"])
        keys = {"name": name + place, "type": self.any_type(place, namespace)}
        return self.dressed(place, keys, default=[None, 1, 1e10, "2"], order=["ascending", "DESCENDING", "ignore"], aliases=[[alias + place]])


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    """Not the shared one, since the tests change the global level."""
    with Broker(tmp_path_factory.mktemp("oracle")) as started:
        yield started


@pytest.fixture(scope="module")
def cases(broker: Broker) -> Cases:
    """Java's answers. The old schema of each pair is registered."""
    pairs = [[json.dumps(Generator(seed, rate).of_kind("record", "r", ""), indent=seed % 2) for rate in (0, 0.12)] for seed in range(PAIRS)]
    command = ["java", *JVM_OPTIONS, "-cp", brokers.class_path(HERE / "avro" / "pom.xml", "avro"), HERE / "avro" / "Oracle.java"]
    answers = json.loads(subprocess.run(command, input=json.dumps(pairs).encode(), check=True, stdout=subprocess.PIPE).stdout)
    for seed, (answer, (old, new)) in enumerate(zip(answers, pairs, strict=True)):
        answer |= {"subject": f"oracle-{seed}", "id": broker.registry.register(f"oracle-{seed}", old), "new": new}
        answer["value"] = b"\0" + answer["id"].to_bytes(4, "big") + base64.b64decode(answer["binary"])
    return answers


def test_the_canonical_text_is_javas(broker: Broker, cases: Cases) -> None:
    for case in cases:
        assert broker.registry.get(f"/schemas/ids/{case['id']}")["schema"] == case["text"]
        assert broker.registry.register(case["subject"], case["text"]) == case["id"]


@pytest.mark.parametrize("level", ["BACKWARD", "FORWARD"])
def test_the_verdicts_are_javas(broker: Broker, cases: Cases, level: str) -> None:
    assert PAIRS / 5 < sum(not case[level] for case in cases) < PAIRS * 4 / 5
    assert len({kind for case in cases for kind in case[level]}) == 6
    broker.registry.ok("PUT", "/config", {"compatibility": level})
    for case in cases:
        answer = broker.registry.ok("POST", f"/compatibility/subjects/{case['subject']}/versions/1?verbose=true", {"schema": case["new"]})
        assert answer["is_compatible"] == (not case[level]), case
        # Java also says TYPE_MISMATCH for a missing field whose type is an enum with a default.
        messages = str(answer).replace("READER_FIELD", "TYPE_MISMATCH READER_FIELD")
        assert all(kind in messages for kind in case[level]), (case, answer)


def test_the_consumer_prints_javas_json(broker: Broker, cases: Cases, name: str) -> None:
    produce(broker, name, [(None, case["value"]) for case in cases])
    printed = tool("avro-console-consumer", "--topic", name, "--from-beginning", "--max-messages", PAIRS, node=broker)

    def rounded(text: str) -> Any:
        """The last digit of a float depends on the version of Java."""
        return json.loads(text, parse_float=lambda digits: pytest.approx(float(digits)))

    # What the tool says on standard error comes last.
    for line, case in zip(printed.split("\n")[:PAIRS], cases, strict=True):
        # Java prints nothing for a record without fields.
        assert json.loads(line) == rounded(case["json"] or "{}")


def test_the_producer_writes_javas_bytes(broker: Broker, cases: Cases, name: str) -> None:
    some = sorted(cases, key=lambda case: len(case["text"]))[-15:]
    for case in some:
        tool("avro-console-producer", "--topic", name, "--property", f"use.schema.id={case['id']}", node=broker, given=case["json"])
    assert [value for _, value in consume(broker, name)] == [case["value"] for case in some]
