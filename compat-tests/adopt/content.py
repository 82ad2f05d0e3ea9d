"""What the tests put into Kafka, and how they read it from either broker."""

import re
import zlib
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition, admin
from harness import CENTURY_MS, LIMIT_S, SCRAM, Site, ottla, until

PASSWORD = "alice-secret"
# Whether they see all records of a topic does not depend on the time.
STEADY = ["plain", "again", "empty", "txn", "format0", "format1"]


def client(bootstrap: str, more: dict[str, Any] | None = None) -> dict[str, Any]:
    return {"bootstrap.servers": bootstrap, "log_level": 0, **(more or {})}


def login(user: str, password: str) -> dict[str, str]:
    return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": password}


def results(futures: dict[Any, Any]) -> list[Any]:
    return [future.result(LIMIT_S) for future in futures.values()]


def send(producer: Producer, topic: str, values: list[str], partition: int = 0) -> None:
    errors: list[Any] = []
    for index, value in enumerate(values):
        producer.produce(topic, value, f"k{index % 5}", partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush(LIMIT_S)
    assert errors == [None] * len(values), errors[:3]


def write(bootstrap: str, topic: str, values: list[str], partition: int = 0) -> None:
    send(Producer(client(bootstrap, {"enable.idempotence": True})), topic, values, partition)


def partitions(bootstrap: str) -> dict[str, int]:
    topics = admin.AdminClient(client(bootstrap)).list_topics(timeout=LIMIT_S).topics
    return {name: len(topic.partitions) for name, topic in topics.items()}


def read(bootstrap: str, topics: dict[str, int], more: dict[str, Any] | None = None) -> dict[str, list[list[Any]]]:
    """Offset, time, key, start and checksum of the value of each committed record, by partition."""
    settings = {"group.id": "nobody", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 20}
    consumer = Consumer(client(bootstrap, settings | (more or {})))
    places = [(topic, index) for topic, count in topics.items() for index in range(count)]
    found: dict[str, list[list[Any]]] = {f"{topic}-{index}": [] for topic, index in places}
    left = set(found)
    try:
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for topic, index in places])
        while left:
            message: Any = consumer.poll(LIMIT_S)
            assert message is not None, f"no end of {left}"
            name, value = f"{message.topic()}-{message.partition()}", message.value()
            if not message.error():
                found[name].append([message.offset(), max(message.timestamp()[1], 0), message.key().decode(), value[:20].decode().strip(), zlib.crc32(value)])
            elif message.error().code() == KafkaError._PARTITION_EOF:
                left.discard(name)
            else:
                raise KafkaException(message.error())
    finally:
        consumer.close()
    return found


def values(bootstrap: str, topic: str) -> list[str]:
    return [record[3] for record in read(bootstrap, {topic: 1})[f"{topic}-0"]]


def position(bootstrap: str, commit: int | None = None) -> int:
    """The offset of the group `readers` in plain-0."""
    consumer = Consumer(client(bootstrap, {"group.id": "readers", "enable.auto.commit": False}))

    def ask() -> Any:
        try:
            if commit is not None:
                consumer.commit(offsets=[TopicPartition("plain", 0, commit)], asynchronous=False)
            return consumer.committed([TopicPartition("plain", 0)], LIMIT_S)
        except KafkaException as error:
            if "COORD" not in error.args[0].name():
                raise
            return None

    try:
        return int(until("the group's coordinator", ask)[0].offset)
    finally:
        consumer.close()


def end_open_transaction(bootstrap: str) -> None:
    """One that stays open across a power failure is in the way back."""
    Producer(client(bootstrap, {"transactional.id": "open"})).init_transactions(LIMIT_S)


def transact(bootstrap: str, value: str) -> None:
    """The producer that has left its transaction open comes back, and commits another one."""
    producer = Producer(client(bootstrap, {"transactional.id": "open"}))
    producer.init_transactions(LIMIT_S)
    producer.begin_transaction()
    send(producer, "txn", [value])
    producer.commit_transaction(LIMIT_S)
    until("the commit", lambda: value in values(bootstrap, "txn"))


def is_in_sync(site: Site) -> bool:
    topics = admin.AdminClient(client(site.bootstrap)).list_topics(timeout=LIMIT_S).topics
    found = [partition for topic in topics.values() for partition in topic.partitions.values()]
    return bool(found) and all(one.leader >= 0 and len(one.isrs) == len(one.replicas) for one in found)


def observe(bootstrap: str) -> dict[str, Any]:
    """What must be the same before and after a swap."""
    topics = partitions(bootstrap)
    records = read(bootstrap, {name: count for name, count in topics.items() if name in [*STEADY, "compacted"]})
    newest = {record[2]: record for record in records.pop("compacted-0")}
    return {"partitions": topics, "records": records, "compacted": newest, "position": position(bootstrap)}


def create(site: Site, topics: dict[str, tuple[int, dict[str, str]]]) -> None:
    manager = admin.AdminClient(client(site.bootstrap))
    results(manager.create_topics([admin.NewTopic(name, count, site.kind.nodes, config=config) for name, (count, config) in topics.items()]))
    until("the topics", lambda: all(set(topics) <= set(partitions(node.bootstrap)) for node in site.nodes))


def fill_topics(site: Site) -> None:
    manager = admin.AdminClient(client(site.bootstrap))
    until("all brokers", lambda: len(manager.list_topics(timeout=LIMIT_S).brokers) == site.kind.nodes)
    small = "1048576" if site.kind.since(4) else "200000"
    formats = {} if site.kind.since(3) else {"format0": "0.9.0", "format1": "0.10.2"}
    create(site, {
        "plain": (2, {"retention.ms": CENTURY_MS, "segment.bytes": small}),
        "compacted": (1, {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}),
        "again": (1, {"max.message.bytes": "5000"}),
        **{name: (1, {}) for name in ["gone", "empty", "txn"]},
        **{name: (1, {"message.format.version": version, "retention.ms": "-1"}) for name, version in formats.items()},
    })
    producer = Producer(client(site.bootstrap, {"enable.idempotence": True, "batch.num.messages": 7}))
    send(producer, "plain", [f"large {index}".ljust(12000) for index in range(100)])
    for codec in ["none", "gzip", "snappy", "lz4"]:
        packer = Producer(client(site.bootstrap, {"compression.type": codec}))
        for topic, partition in [("plain", 1), *((name, 0) for name in formats)]:
            send(packer, topic, [f"{codec} {index}".ljust(100) for index in range(10)], partition)
    results(manager.delete_records([TopicPartition("plain", 1, 3)]))
    for topic in ["gone", "again"]:
        send(producer, topic, ["deleted"])
    results(manager.delete_topics(["gone", "again"], operation_timeout=60))
    until("the deletion", lambda: not {"gone", "again"} & set(partitions(site.bootstrap)))
    # With ZooKeeper, the name is still taken for a moment.
    until("the name", lambda: not manager.create_topics([admin.NewTopic("again", 1, 1)], validate_only=True)["again"].exception(LIMIT_S))
    create(site, {"again": (1, {})})
    write(site.bootstrap, "again", ["second life"])

    def is_compacted() -> bool:
        send(producer, "compacted", [f"value {index}" for index in range(20)])
        return bool(read(site.bootstrap, {"compacted": 1})["compacted-0"][0][0] > 0)

    until("a compaction", is_compacted)
    position(site.bootstrap, commit=42)


def fill_transactions(site: Site) -> None:
    for name in ["committed", "aborted", "open"]:
        producer = Producer(client(site.bootstrap, {"transactional.id": name, "transaction.timeout.ms": 900000}))
        producer.init_transactions(LIMIT_S)
        producer.begin_transaction()
        send(producer, "txn", [f"{name} {index}" for index in range(3)])
        if name != "open":
            (producer.commit_transaction if name == "committed" else producer.abort_transaction)(LIMIT_S)
    until("the commit", lambda: len(values(site.bootstrap, "txn")) == 3)


def fill_acls(site: Site) -> None:
    """Alice may read `plain`. She could read `txn` once. A prefix lets her read `again`, but not `empty`."""
    def rule(name: str, pattern: str = "LITERAL", permission: str = "ALLOW", resource: str = "TOPIC") -> tuple[Any, ...]:
        return (resource, name, pattern, "User:alice", "*", "READ", permission)

    rules = [rule("plain"), rule("txn"), rule("empty"), rule("empty", permission="DENY"), rule("*", resource="GROUP")]
    rules.append(rule("ag", "PREFIXED") if site.kind.since(2) else rule("again"))
    manager = admin.AdminClient(client(site.bootstrap))
    results(manager.create_acls([admin.AclBinding(*one) for one in rules]))
    until("the ACL's removal", lambda: results(manager.delete_acls([admin.AclBindingFilter(*rule("txn"))]))[0])


def fill_users(site: Site) -> list[str]:
    """Returns the id and the password of a delegation token, if this Kafka is new enough."""
    at = ["--zookeeper", site.zookeeper_connect] if not site.kind.since(3) else ["--bootstrap-server", site.bootstrap]
    alter = ["kafka.admin.ConfigCommand", *at, "--alter", "--entity-type", "users", "--entity-name"]
    site.tool(*alter, "CN=bob b", "--entity-type", "clients", "--entity-default", "--add-config", "producer_byte_rate=123456")
    if not site.kind.has_users:
        return []
    site.tool(*alter, "alice", "--add-config", f"SCRAM-SHA-256=[password={PASSWORD}]")
    if not site.kind.since(2, 8):
        return []
    file = login_file(site, "alice", PASSWORD)
    arguments = ["--bootstrap-server", site.node.users_bootstrap, "--command-config", file, "--create", "--max-life-time-period", "-1"]
    # The jars of newer brokers do not have the tool.
    said = ottla("delegation-tokens", *arguments) if site.kind.since(3, 5) else site.tool("kafka.admin.DelegationTokenCommand", *arguments)
    return list(re.findall(r"(\S{22}) +(\S{86}==)", said)[0])


def login_file(site: Site, user: str, password: str, more: str = "") -> str:
    file = site.folder / "client.properties"
    file.write_text(f'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={SCRAM} username="{user}" password="{password}" {more};\n')
    return str(file)


def fill(site: Site, with_users: bool = True) -> None:
    """Starts Kafka, fills it, notes what it tells its clients, and ends it."""
    with site.kafka() as processes:
        fill_topics(site)
        fill_acls(site)
        token = fill_users(site) if with_users else []
        fill_transactions(site)
        cluster_id = admin.AdminClient(client(site.bootstrap)).list_topics(timeout=LIMIT_S).cluster_id
        site.expected = {"content": observe(site.bootstrap), "token": token, "cluster_id": cluster_id}
        if site.kind.killed:
            # Kafka notes the start of a log only now and then.
            starts = [folder / "log-start-offset-checkpoint" for folder in site.node.folders]
            until("a checkpoint", lambda: any("plain 1 3" in file.read_text() for file in starts))
            for process in processes:
                process.kill()
