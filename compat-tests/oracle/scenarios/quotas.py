"""DescribeClientQuotas and AlterClientQuotas, and what clients above a quota are told."""

import contextlib
from collections.abc import Iterator
from typing import Any

from wire.records import batch
from wire.session import Session

from scenarios import fetch, produce, scenario

EXACT, DEFAULT, ANY = range(3)
RATE = {"producer_byte_rate": 1e9}


def entity(**parts: Any) -> list:
    return [{"EntityType": kind.replace("_", "-"), "EntityName": name} for kind, name in parts.items()]


def entry(parts: list[dict[str, Any]], **ops: Any) -> dict[str, Any]:
    """None removes a quota."""
    return {"Entity": parts, "Ops": [{"Key": key, "Value": value or 0, "Remove": value is None} for key, value in ops.items()]}


def alter(s: Session, label: str, *entries: Any, validate_only: bool = False, **how: Any) -> Any:
    return s.ask(label, "AlterClientQuotas", {"Entries": list(entries), "ValidateOnly": validate_only}, **how)


def describe(s: Session, label: str, *components: Any, strict: bool = False, version: int | None = None) -> Any:
    """`components`: (type, kind of match, name)."""
    wanted = [{"EntityType": kind, "MatchType": match, "Match": name} for kind, match, name in components]
    return s.ask(label, "DescribeClientQuotas", {"Components": wanted, "Strict": strict}, version=version)


# Its versions set and remove the quota of the same address.
@scenario("DescribeClientQuotas", alone=True)
def described(s: Session) -> None:
    user, client = s.name("user"), s.name("client")
    entities = [entity(user=user), entity(client_id=client), entity(user=user, client_id=client), entity(user=user, client_id=None), entity(user=None, client_id=client),
                entity(ip="192.0.2.7")]
    keys = [{"connection_creation_rate": 12345}] + [{"producer_byte_rate": 1e9, "consumer_byte_rate": 2e9, "request_percentage": 1234.5, "controller_mutation_rate": 1e6}] * 5
    try:
        s.quiet("AlterClientQuotas", {"Entries": [entry(e, **k) for e, k in zip(entities, reversed(keys), strict=True)], "ValidateOnly": False}, 1)
        name = ("user", EXACT, user)
        s.until(lambda: len(s.quiet("DescribeClientQuotas", {"Components": [{"EntityType": "user", "MatchType": EXACT, "Match": user}], "Strict": False}, 1)["Entries"]) == 3,
                "the quotas are there")
        describe(s, "a user", name)
        describe(s, "a user, strict", name, strict=True)
        describe(s, "a client", ("client-id", EXACT, client))
        describe(s, "both", name, ("client-id", EXACT, client), strict=True)
        describe(s, "with the default client", name, ("client-id", DEFAULT, None), strict=True)
        describe(s, "with any client", name, ("client-id", ANY, None))
        describe(s, "an address", ("ip", EXACT, "192.0.2.7"), strict=True)
        describe(s, "any address", ("ip", ANY, None))
        describe(s, "nothing, strict", strict=True)
        describe(s, "an unknown user", ("user", EXACT, "nobody"))
    finally:
        s.quiet("AlterClientQuotas", {"Entries": [entry(e, **dict.fromkeys(k)) for e, k in zip(entities, reversed(keys), strict=True)], "ValidateOnly": False}, 1)


@scenario("DescribeClientQuotas")
def odd_filters(s: Session) -> None:
    describe(s, "empty type", ("", EXACT, "x"))
    describe(s, "unknown type", ("group", EXACT, "x"))
    describe(s, "exact without a name", ("user", EXACT, None))
    describe(s, "default with a name", ("user", DEFAULT, "x"))
    describe(s, "any with a name", ("user", ANY, "x"))
    describe(s, "unknown match", ("user", 3, None))
    describe(s, "twice", ("user", ANY, None), ("user", EXACT, "x"))
    describe(s, "address and user", ("ip", ANY, None), ("user", ANY, None))


@scenario("AlterClientQuotas")
def altered(s: Session) -> None:
    user = s.name("user")
    one, both = entity(user=user), entity(user=user, client_id=None)
    try:
        alter(s, "only checked", entry(one, **RATE), validate_only=True)
        alter(s, "set", entry(one, producer_byte_rate=1e9, request_percentage=1000.5), entry(both, controller_mutation_rate=1e6))
        alter(s, "the same again", entry(one, **RATE))
        alter(s, "changed and removed", entry(one, producer_byte_rate=2e9, request_percentage=None))
        s.until(lambda: "2000000000" in str(s.quiet("DescribeClientQuotas", {"Components": [{"EntityType": "user", "MatchType": EXACT, "Match": user}], "Strict": True}, 1)),
                "the new quota is there")
        describe(s, "after it", ("user", EXACT, user), version=1)
        alter(s, "one that is not there is removed", entry(one, consumer_byte_rate=None))
        alter(s, "an unknown key is removed", entry(one, nothing=None))
    finally:
        alter(s, "removed", entry(one, producer_byte_rate=None), entry(both, controller_mutation_rate=None))
    alter(s, "nothing")
    alter(s, "no ops", entry(one))


@scenario("AlterClientQuotas")
def refused(s: Session) -> None:
    user = entity(user=s.name("user"))
    alter(s, "no entity", entry([], **RATE))
    alter(s, "unknown type", entry(entity(group="x"), **RATE))
    alter(s, "empty name", entry(entity(user=""), **RATE))
    alter(s, "address and user", entry(entity(user="x", ip="192.0.2.7"), connection_creation_rate=9))
    alter(s, "not an address", entry(entity(ip="300.1.2.3.4"), connection_creation_rate=9))
    alter(s, "key of users for an address", entry(entity(ip="192.0.2.7"), **RATE))
    alter(s, "key of addresses for a user", entry(user, connection_creation_rate=9))
    alter(s, "unknown key", entry(user, nothing=9))
    for value in (-1, 1e-9, 0.5, 1e30, 2.0**63):
        alter(s, f"rate {value}", entry(user, producer_byte_rate=value), validate_only=True)
        alter(s, f"percentage {value}", entry(user, request_percentage=value), validate_only=True)
        alter(s, f"connections {value}", entry(entity(ip="192.0.2.7"), connection_creation_rate=value), validate_only=True)
    alter(s, "an entity twice", entry(user, **RATE), entry(user, consumer_byte_rate=1e9), validate_only=True)
    twice = entry(user, **RATE)
    twice["Ops"] *= 2
    alter(s, "a key twice", twice, validate_only=True)
    alter(s, "a type twice", entry(user + entity(user=s.name("other")), **RATE), validate_only=True)
    alter(s, "one of two is wrong", entry(user, nothing=1), entry(entity(client_id=s.name("client")), **RATE), validate_only=True)


@contextlib.contextmanager
def limited(s: Session, **rates: float) -> Iterator[str]:
    """The id of a client with these quotas."""
    client = s.name("limited")
    set_quotas = {"Entries": [entry(entity(client_id=client), **rates)], "ValidateOnly": False}
    s.quiet("AlterClientQuotas", set_quotas, 1)
    wanted = {"Components": [{"EntityType": "client-id", "MatchType": EXACT, "Match": client}], "Strict": True}
    s.until(lambda: s.quiet("DescribeClientQuotas", wanted, 1)["Entries"], "the quota is there")
    try:
        yield client
    finally:
        s.quiet("AlterClientQuotas", {"Entries": [entry(entity(client_id=client), **dict.fromkeys(rates))], "ValidateOnly": False}, 1)


@scenario("Produce", once=True)
def producing_too_much(s: Session) -> None:
    topic = s.topic("much")
    with limited(s, producer_byte_rate=10_000) as client:
        s.ask("within the quota", "Produce", produce.body(topic, batch([b"x" * 90_000])), connection=s.connect(client))
        s.ask("above it", "Produce", produce.body(topic, batch([b"x" * 180_000])), connection=s.connect(client))


@scenario("Fetch", once=True)
def fetching_too_much(s: Session) -> None:
    topic = s.topic("much")
    for _ in range(2):
        s.append(topic[0], [b"x" * 87_000])
    # A limit of one byte means one batch.
    with limited(s, consumer_byte_rate=10_000) as client:
        s.ask("within the quota", "Fetch", fetch.body(topic, fetch.part(0, 0, limit=1)), connection=s.connect(client))
        s.ask("above it", "Fetch", fetch.body(topic, fetch.part(0, 1, limit=1)), connection=s.connect(client))
        s.ask("above it, for a session", "Fetch", fetch.body(topic, fetch.part(0, 1, limit=1), SessionId=0, SessionEpoch=0), connection=s.connect(client))


@scenario("Fetch", once=True)
def fetching_a_batch_that_is_always_too_much(s: Session) -> None:
    topic = s.topic("long")
    s.append(topic[0], [b"x" * 17_000])
    with limited(s, consumer_byte_rate=1000) as client:
        s.ask("above the quota", "Fetch", fetch.body(topic, fetch.part()), connection=s.connect(client))


def creation(s: Session, name: str, partitions: int) -> dict[str, Any]:
    return {"Topics": [{"Name": s.name(name), "NumPartitions": partitions, "ReplicationFactor": 1}], "timeoutMs": 30000}


@scenario("CreateTopics", versions=(5, 7))
def creating_too_much(s: Session) -> None:
    with limited(s, controller_mutation_rate=0.1) as client:
        s.ask("the first topic", "CreateTopics", creation(s, "first", 12), connection=s.connect(client))
        s.ask("above the quota", "CreateTopics", creation(s, "second", 1), connection=s.connect(client))


@scenario("CreatePartitions", versions=(2, 3))
def adding_too_much(s: Session) -> None:
    topic, _ = s.topic("grows")
    with limited(s, controller_mutation_rate=0.1) as client:
        for label, count in (("the first time", 13), ("above the quota", 14)):
            more = {"Topics": [{"Name": topic, "Count": count, "Assignments": None}], "TimeoutMs": 30000, "ValidateOnly": False}
            s.ask(label, "CreatePartitions", more, connection=s.connect(client))


@scenario("DeleteTopics", versions=(4, 5))
def deleting_too_much(s: Session) -> None:
    topics = [s.topic("first", partitions=12)[0], s.topic("second")[0]]
    with limited(s, controller_mutation_rate=0.1) as client:
        for topic in topics:
            s.ask(f"a topic, {topics.index(topic)} before", "DeleteTopics", {"TopicNames": [topic], "TimeoutMs": 30000}, connection=s.connect(client))
