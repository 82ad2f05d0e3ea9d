"""A compose file runs with Kafka's image, with Ottla's, and with Kafka's again. Its group reads each record once.

Kafka's images cannot be pulled everywhere. So swap/Dockerfile builds Kafka with their users and folders.
"""

import dataclasses
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "adopt"))
import jars  # noqa: E402

CLIENT = {"bootstrap.servers": "localhost:9092", "broker.address.family": "v4", "log_level": 2}
LIMIT_S = 180
RETENTION_MS = "123456789"
# The services of swap/three.yml, with their ports. An outgoing connection could take one above 32767 between two starts.
THREE = {"kafka1": 29091, "kafka2": 29092, "kafka3": 29093}


@dataclasses.dataclass(frozen=True)
class Image:
    kafka: str
    owner: str
    volume: str
    data: str


IMAGES = {
    "wurstmeister": Image("2.8.2", "0:0", "/kafka", "/kafka/kafka-logs-HOSTNAME"),
    "bitnami": Image("3.9.1", "1001:0", "/bitnami", "/bitnami/kafka/data"),
    "cp-kafka": Image("3.9.1", "1000:1000", "/var/lib/kafka/data", "/var/lib/kafka/data"),
    "apache": Image(jars.NEWEST, "1000:1000", "/var/lib/kafka/data", "/var/lib/kafka/data"),
}


def output(*command: str) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stdout[-2000:]}"
    return done.stdout.strip()


def build(name: str) -> None:
    """Builds the images of a file in swap/."""
    image = IMAGES[name]
    tags = [f"--tag={tag}" for tag in re.findall(r"image: (\S+)", (HERE / "swap" / f"{name}.yml").read_text())]
    facts = [f"--build-arg={key}={value}" for key, value in {"OWNER": image.owner, "VOLUME": image.volume, "DATA": image.data}.items()]
    with tempfile.TemporaryDirectory() as folder:
        context = shutil.copytree(HERE / "swap", pathlib.Path(folder, "context"))
        shutil.copy(HERE.parents[1] / "scripts" / "report-errors.sh", context)
        (context / "jars").mkdir()
        for jar in jars.class_path(image.kafka).split(":"):
            shutil.copy(jar, context / "jars")
        output("docker", "build", "--quiet", *tags, *facts, str(context))


def wait_until_served(container: str, port: int = 9092) -> None:
    end = time.monotonic() + LIMIT_S
    while not jars.brokers.serves(port):
        assert output("docker", "inspect", "--format={{.State.Running}}", container) == "true", "the broker has ended"
        assert time.monotonic() < end, f"the broker does not serve after {LIMIT_S} s"
        time.sleep(0.3)


def work(turn: int, until: int, read: list[int], client: dict[str, Any] = CLIENT) -> None:
    """Writes 100 numbers. The group reads on, and leaves some for the next broker."""
    producer = Producer({**client, "enable.idempotence": True})
    for number in range(100 * turn, 100 * turn + 100):
        producer.produce("orders", str(number), partition=number % 2)
    assert producer.flush(LIMIT_S) == 0, "the records are not acknowledged"
    with Consumer({**client, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}) as consumer:
        consumer.subscribe(["orders"])
        while len(read) < until:
            message = consumer.poll(LIMIT_S)
            assert message is not None and not message.error(), f"the group has read only {len(read)} of {until} records"
            read.append(int(message.value()))
        consumer.commit(asynchronous=False)
    admin = AdminClient(client)
    [described] = admin.describe_configs([ConfigResource("topic", "orders")]).values()
    assert described.result()["retention.ms"].value == RETENTION_MS, f"the topic has lost its settings in turn {turn}"


def check(project: Any, name: str, documented: Callable[[str], str]) -> None:
    """`project` is up with Kafka's images. `documented` finds a command of docs/containers.md by its beginning."""
    image, original = IMAGES[name], project.changed.read_text()
    read: list[int] = []

    def start_again() -> str:
        project.run("up", "--detach", "--timeout", "90")
        wait_until_served(container := project.container("kafka"))
        return container

    wait_until_served(container := project.container("kafka"))
    folder = image.data.replace("HOSTNAME", output("docker", "exec", container, "hostname"))
    admin = AdminClient(CLIENT)
    admin.create_topics([NewTopic("orders", 2, 1, config={"retention.ms": RETENTION_MS})])["orders"].result()
    del admin
    work(0, 60, read)

    subprocess.run(documented("sed "), shell=True, check=True, cwd=project.changed.parent)
    changed = set(original.splitlines()) ^ set(project.changed.read_text().splitlines())
    assert len(changed) == 2, f"one line must change: {changed}"
    container = start_again()
    work(1, 160, read)

    output("docker", "stop", "--time=90", container)
    output(*documented("docker run --rm --volumes-from").replace("CONTAINER", container).replace("FOLDER", folder).split())
    if folder != image.data:
        assert folder in output("docker", "logs", container), "the log does not name Kafka's folder"
        original = original.replace("environment:\n", f"environment:\n      KAFKA_LOG_DIRS: {folder}\n")
    project.changed.write_text(original)
    container = start_again()
    work(2, 300, read)
    assert sorted(read) == list(range(300)), f"the group has read {sorted(read)}"
    foreign = output("docker", "exec", container, "find", folder, "!", "-uid", image.owner.split(":")[0])
    assert not foreign, f"these files do not belong to Kafka's user: {foreign}"


def start_three(project: Any, client: dict[str, Any]) -> AdminClient:
    """Returns when all replicas are in sync."""
    project.run("up", "--detach")
    for service, port in THREE.items():
        wait_until_served(project.container(service), port)

    admin = AdminClient(client)
    end = time.monotonic() + LIMIT_S
    while True:
        cluster = admin.list_topics(timeout=LIMIT_S)
        partitions = [partition for topic in cluster.topics.values() for partition in topic.partitions.values()]
        if len(cluster.brokers) == len(THREE) and all(len(one.isrs) == len(one.replicas) for one in partitions):
            return admin
        assert time.monotonic() < end, f"the cluster is not whole after {LIMIT_S} s"
        time.sleep(0.5)


def check_three(project: Any, documented: Callable[[str], str]) -> None:
    """As `check`, with swap/three.yml. A topic that begins under Ottla goes back, too."""
    client = {**CLIENT, "bootstrap.servers": ",".join(f"localhost:{port}" for port in THREE.values())}
    original = project.changed.read_text()
    read: list[int] = []

    admin = start_three(project, client)
    admin.create_topics([NewTopic("orders", 2, 3, config={"retention.ms": RETENTION_MS})])["orders"].result()
    work(0, 60, read, client)
    project.run("stop", "--timeout", "90", *THREE)

    subprocess.run(documented("sed "), shell=True, check=True, cwd=project.changed.parent)
    admin = start_three(project, client)
    work(1, 160, read, client)
    admin.create_topics([NewTopic("young", 1, 3)])["young"].result()
    producer = Producer(client)
    producer.produce("young", "by Ottla")
    assert producer.flush(LIMIT_S) == 0, "the record is not acknowledged"
    project.run("stop", "--timeout", "90", *THREE)

    check = documented("for node in ").replace("NETWORK", f"{project.name}_default").replace("FOLDER", "/kafka/data")
    said = output("sh", "-c", check.replace("CONTAINERS", " ".join(map(project.container, THREE))))
    assert said.count("The way back is free") == len(THREE), said

    project.changed.write_text(project.changed.read_text().replace("image: ottla\n", "image: ottla:back\n"))
    project.run("up", "--detach")
    codes = output("timeout", str(LIMIT_S), "docker", "wait", *map(project.container, THREE)).split()
    assert codes == ["0"] * len(THREE), f"the way back has ended with {codes}"

    project.changed.write_text(original)
    start_three(project, client)
    work(2, 300, read, client)
    assert sorted(read) == list(range(300)), f"the group has read {sorted(read)}"
    with Consumer({**client, "group.id": "nobody"}) as consumer:
        consumer.assign([TopicPartition("young", 0, OFFSET_BEGINNING)])
        message = consumer.poll(LIMIT_S)
        assert message is not None and message.value() == b"by Ottla", "the new topic has not come back"
