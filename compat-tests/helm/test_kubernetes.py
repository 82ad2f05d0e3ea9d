"""The chart and the files of deploy/kubernetes in the Kubernetes of kubernetes.sh."""

import contextlib
import json
import os
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from chart import CHART, PROGRAM, ROOT, CommandError, is_spread, run, wait
from confluent_kafka import Consumer, Producer, TopicPartition

# Only kubernetes.sh sets it, so these tests never touch another cluster.
ADDRESS = os.environ["OTTLA_KUBERNETES_ADDRESS"]
PARTITIONS = 6


class Namespace:
    def __init__(self) -> None:
        self.name = f"test-{uuid.uuid4().hex[:6]}"
        run("kubectl", "create", "namespace", self.name)
        run("kubectl", "label", "namespace", self.name, "pod-security.kubernetes.io/enforce=restricted")

    def kubectl(self, line: str, stdin: str = "") -> str:
        return run("kubectl", "--namespace", self.name, *line.split(), stdin=stdin)

    def helm(self, *words: object, stdin: str = "") -> None:
        began = time.monotonic()
        run("helm", "--namespace", self.name, *words, "--wait", stdin=stdin)
        print(f"helm {words[0]} {stdin}: {time.monotonic() - began:.0f} s")

    def upgrade(self, **values: Any) -> None:
        self.helm("upgrade", "--install", "ottla", CHART, "--reuse-values", "--values", "-", stdin=json.dumps(values))

    def tool(self, line: str, stdin: str = "") -> str:
        options = f"--bootstrap-server ottla.{self.name}:9092 --command-config /tmp/admin.properties"
        return self.kubectl(f"exec -i ottla-0 -- ottla {line} {options}", stdin)

    def pod_ids(self) -> set[str]:
        return set(self.kubectl("get pods -l app.kubernetes.io/component=node -o jsonpath={.items[*].metadata.uid}").split())

    def wait_for_nodes(self, count: int) -> None:
        wait(f"there are {count} pods", lambda: len(self.pod_ids()) == count)
        wait(f"{count} nodes have their share", lambda: count == 0 or is_spread(self.tool("nodes --json"), count))


@pytest.fixture
def namespace():
    made = Namespace()
    yield made
    print(made.kubectl("get pods"))
    with contextlib.suppress(CommandError):
        print(made.kubectl("logs -l app.kubernetes.io/name=ottla --prefix --tail 25"))
    made.kubectl("delete services,statefulsets --all")
    run("kubectl", "delete", "namespace", made.name, "--wait=false")


@contextlib.contextmanager
def steady_writes(settings: dict[str, str]) -> Iterator[None]:
    """No write may fail, and each record must be there once."""
    producer = Producer({**settings, "enable.idempotence": True, "log_level": 0})
    errors: list[object] = []
    stop = threading.Event()

    def write() -> None:
        number = 0
        while not stop.wait(0.1):
            producer.produce("letters", str(number), partition=number % PARTITIONS, on_delivery=lambda error, _: errors.append(error))
            producer.poll(0)
            number += 1

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()
    assert producer.flush(120) == 0
    assert set(errors) == {None}

    consumer = Consumer({**settings, "group.id": "check", "enable.auto.commit": False})
    consumer.assign([TopicPartition("letters", partition, 0) for partition in range(PARTITIONS)])
    records = consumer.consume(len(errors), 120) + consumer.consume(1, 2)
    consumer.close()
    assert sorted(int(record.value()) for record in records) == list(range(len(errors)))
    print(f"{len(records)} records, each read once")


def test_a_secured_cluster_scales_restarts_and_loses_a_volume_under_load(namespace):
    namespace.kubectl("create secret generic token --from-file token=/dev/stdin", run(PROGRAM, "token"))
    external = {"enabled": True, "type": "NodePort"}
    namespace.upgrade(replicas=1, auth={"tokenSecret": "token"}, external=external, config={"ottla.disk.budget.bytes": 10**9})
    namespace.tool(f"topics --create --topic letters --partitions {PARTITIONS}")
    assert "zone-a" in namespace.tool("nodes")

    read = "exec ottla-0 -- cat /var/lib/kafka/data/secure"
    settings = dict(line.split("=", 1) for line in namespace.kubectl(f"{read}/librdkafka.properties").splitlines())
    del settings["ssl.ca.location"]
    settings |= {"ssl.ca.pem": namespace.kubectl(f"{read}/authority.pem"), "bootstrap.servers": f"{ADDRESS}:30092"}

    with steady_writes(settings):
        first = namespace.pod_ids()
        for count in (3, 5, 3, 5):
            namespace.upgrade(replicas=count)
            namespace.wait_for_nodes(count)
        namespace.helm("rollback", "ottla")
        namespace.wait_for_nodes(3)
        before = namespace.pod_ids()
        assert first < before

        namespace.upgrade(config={"num.partitions": 4})
        namespace.kubectl("rollout status statefulset/ottla")
        assert not before & namespace.pod_ids()

        namespace.kubectl("delete pvc/data-ottla-0 pod/ottla-0")
        wait("the empty pod is ready", lambda: namespace.kubectl("wait --for condition=Ready pod/ottla-0"))

        with pytest.raises(CommandError, match="fewerReplicas"):
            namespace.upgrade(replicas=1)
        assert len(namespace.pod_ids()) == 3
        namespace.upgrade(replicas=1, scaleDown={"fewerReplicas": True})
        namespace.wait_for_nodes(1)


def test_records_outlast_a_new_installation_and_the_switch_to_authentication(namespace):
    namespace.upgrade(restartWaitSeconds=10)
    namespace.tool("topics --create --topic letters --partitions 1")
    namespace.tool("console-producer --topic letters", "Dearest\n")
    check_forwarded_ports(namespace, 3)

    namespace.helm("uninstall", "ottla")
    namespace.wait_for_nodes(0)
    namespace.upgrade(restartWaitSeconds=10)
    namespace.upgrade(replicas=0)
    namespace.wait_for_nodes(0)

    namespace.kubectl("create secret generic token --from-file token=/dev/stdin", run(PROGRAM, "token"))
    namespace.upgrade(replicas=3, auth={"tokenSecret": "token"})
    assert namespace.tool("console-consumer --topic letters --partition 0 --offset 0 --max-messages 1") == "Dearest\n"


@pytest.mark.parametrize(("name", "pods"), [("ottla.yaml", 1), ("cluster.yaml", 3)])
def test_the_plain_files_serve_forwarded_ports(namespace, name, pods):
    namespace.kubectl("apply --filename -", (ROOT / "deploy" / "kubernetes" / name).read_text())
    namespace.kubectl("rollout status statefulset/ottla")
    check_forwarded_ports(namespace, pods)


def check_forwarded_ports(namespace: Namespace, pods: int) -> None:
    with contextlib.ExitStack() as stack:
        for ordinal in range(pods):
            command = ["kubectl", "--namespace", namespace.name, "port-forward", f"ottla-{ordinal}", f"{9094 + ordinal}:9094"]
            stack.callback(stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL)).kill)

        options = ("--bootstrap-server", "localhost:9094", "--topic", "forwarded")
        run(PROGRAM, "topics", "--create", "--partitions", 3, *options)
        # This asks each partition's leader.
        wait("all leaders answer", lambda: len(run(PROGRAM, "get-offsets", *options).split()) == 3)
