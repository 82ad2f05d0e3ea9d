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

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "adopt"))
import jars  # noqa: E402

CLIENT = {"bootstrap.servers": "localhost:9092", "broker.address.family": "v4", "log_level": 2}
LIMIT_S = 180
RETENTION_MS = "123456789"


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


def wait_until_served(container: str) -> None:
    end = time.monotonic() + LIMIT_S
    while not jars.brokers.serves(9092):
        assert output("docker", "inspect", "--format={{.State.Running}}", container) == "true", "the broker has ended"
        assert time.monotonic() < end, f"the broker does not serve after {LIMIT_S} s"
        time.sleep(0.3)


def work(turn: int, until: int, read: list[int]) -> None:
    """Writes 100 numbers. The group reads on, and leaves some for the next broker."""
    producer = Producer({**CLIENT, "enable.idempotence": True})
    for number in range(100 * turn, 100 * turn + 100):
        producer.produce("orders", str(number), partition=number % 2)
    assert producer.flush(LIMIT_S) == 0, "the records are not acknowledged"
    with Consumer({**CLIENT, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}) as consumer:
        consumer.subscribe(["orders"])
        while len(read) < until:
            message = consumer.poll(LIMIT_S)
            assert message is not None and not message.error(), f"the group has read only {len(read)} of {until} records"
            read.append(int(message.value()))
        consumer.commit(asynchronous=False)
    admin = AdminClient(CLIENT)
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
