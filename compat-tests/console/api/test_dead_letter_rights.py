"""Dead letters are no way to read or write without the right. The first node leads the quorum, and the second forwards."""

from collections.abc import Iterator

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from console_kit import SETTINGS, Api, wait
from nodes import Cluster
from test_closed import CLOSED, acl
from test_send_back import drain, keys, letters

TOPIC = "errors.deadletterqueue.topic.name"
COPY = "errors.deadletterqueue.copy.record.enable"


@pytest.fixture(scope="module")
def admins() -> Iterator[list[Api]]:
    cluster = Cluster(voters=1, outside=1, settings=SETTINGS | CLOSED)
    # Without a login, only the log tells that.
    cluster.until_ready = lambda: wait("the nodes are ready", lambda: all(" ready " in node.log for node in cluster.nodes.values()))
    with cluster:
        admins = [Api(node, "admin") for node in cluster.nodes.values()]
        admins[0].when("overview", lambda overview: overview["brokers_up"] == 2)
        for topic in ("dlq.own", "dlq.foreign", "secret"):
            admins[0].create(topic)

        rights = [("alter_configs", "group", "*"), ("write", "topic", "dlq.own"), ("read", "topic", "dlq.own")]
        grant(admins, *(acl(user, *right) for user in ("ann", "olga") for right in rights), acl("olga", "read", "topic", "*"))
        yield admins


def grant(admins: list[Api], *acls: dict[str, str]) -> None:
    count = len(admins[0].get("acls")["acls"]) + len(acls)
    admins[0].ok("POST", "acls", {"acls": list(acls)})
    for admin in admins:
        admin.when("acls", lambda answer: len(answer["acls"]) == count)


def may_set(api: Api, group: str, configs: dict[str, str], way: str = "incremental", validate_only: bool = False) -> bool:
    if way == "console":
        status, answer = api.ask("POST", f"groups/{group}/configs", {"configs": configs}, dry_run=str(validate_only).lower())
        assert status in (200, 403), answer
        return status == 200

    client = AdminClient(dict(api.kafka))
    if way == "whole":
        futures = client.alter_configs([ConfigResource(ResourceType.GROUP, group, set_config=configs)], validate_only=validate_only)
    else:
        entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in configs.items()]
        futures = client.incremental_alter_configs([ConfigResource(ResourceType.GROUP, group, incremental_configs=entries)], validate_only=validate_only)
    try:
        next(iter(futures.values())).result(120)
    except KafkaException as refusal:
        assert refusal.args[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED, refusal
        return False
    return True


@pytest.mark.parametrize("node", [0, 1])
@pytest.mark.parametrize("way", ["incremental", "whole", "console"])
def test_a_new_target_needs_write_and_copies_need_read(admins: list[Api], name: str, way: str, node: int) -> None:
    ann, olga = (Api(admins[node].node, user) for user in ("ann", "olga"))
    for validate_only in (True, False):
        assert not may_set(ann, name, {TOPIC: "dlq.foreign"}, way, validate_only)
        assert not may_set(ann, name, {COPY: " TRUE"}, way, validate_only)
        assert not may_set(ann, name, {TOPIC: "dlq.own", COPY: "true"}, way, validate_only)
    assert "dlq." not in str([one["value"] for one in admins[0].get(f"groups/{name}/configs")["configs"]])

    assert may_set(ann, name, {TOPIC: "dlq.own"}, way)
    assert may_set(olga, name, {TOPIC: "dlq.own", COPY: "true"}, way)


@pytest.mark.parametrize("way", ["incremental", "whole", "console"])
def test_a_stored_target_can_be_kept_or_removed_but_not_moved_with_its_copies(admins: list[Api], name: str, way: str) -> None:
    ann, stored = Api(admins[1].node, "ann"), {TOPIC: "dlq.foreign", COPY: "true"}
    assert may_set(admins[0], name, stored)
    assert may_set(ann, name, stored | {"share.delivery.count.limit": "3"}, way)
    assert not may_set(ann, name, stored | {TOPIC: "dlq.own"}, way)

    assert may_set(ann, name, stored | {COPY: "false"}, way)
    assert not may_set(Api(ann.node, "olga"), name, stored, way)
    assert may_set(ann, name, {TOPIC: ""}, way)


def test_a_missing_target_needs_create(admins: list[Api], name: str) -> None:
    ann, topic = Api(admins[1].node, "ann"), f"dlq.{name}"
    grant(admins, acl("ann", "write", "topic", topic))
    assert not may_set(ann, name, {TOPIC: topic})
    grant(admins, acl("ann", "create", "topic", topic))
    assert may_set(ann, name, {TOPIC: topic})


@pytest.mark.parametrize(
    ("differences", "is_allowed"),
    [
        ({}, False),
        ({"resource": "not-yet"}, False),
        ({"resource": "not-yet.", "pattern": "prefixed"}, False),
        ({"resource": "not-yet", "principal": "User:*", "operation": "all"}, False),
        ({"principal": "User:ann"}, True),
        ({"operation": "write"}, True),
        ({"host": "192.0.2.1"}, True),
    ],
)
def test_one_denied_topic_forbids_copies(admins: list[Api], name: str, differences: dict[str, str], is_allowed: bool) -> None:
    denial = acl("olga", "read", "topic", "secret") | {"permission": "deny"} | differences
    count = len(admins[0].get("acls")["acls"])
    grant(admins, denial)
    try:
        copies = {TOPIC: "dlq.own", COPY: "true"}
        assert may_set(Api(admins[0].node, "olga"), name, copies, validate_only=True) == is_allowed
        assert may_set(admins[0], name, copies, validate_only=True)
    finally:
        admins[0].ok("POST", "acls/delete", {"acls": [denial]})
        admins[0].when("acls", lambda answer: len(answer["acls"]) == count)


def test_no_letter_goes_back_to_a_confirmed_topic_without_write(admins: list[Api], name: str) -> None:
    admin, ann = admins[0], Api(admins[0].node, "ann")
    admin.create(name)
    admin.produce(name, [*letters("secret", [0]), *letters("dlq.own", [1])])
    grant(admins, acl("ann", "read", "topic", name), acl("ann", "read", "group", f"ottla-send-back-{name}"))

    assert drain(ann, name, targets=["secret", "dlq.own"]) == 1
    assert (keys(admin, "secret"), keys(admin, "dlq.own")) == ([], [1])
