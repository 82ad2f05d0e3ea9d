"""A cluster that Kafka itself has migrated from ZooKeeper to KRaft: one broker, and a controller beside it."""

import contextlib
import dataclasses
from collections.abc import Callable, Iterator

import content
from harness import Node, Process, Site, until

NAME = "3.9-migrated"
# ZooKeeper has given it to the broker.
BROKER_ID = "1001"
CONTROLLER_ID = 100


def add_controller(site: Site) -> Node:
    """Gives the site the settings that it has after the migration."""
    controller = Node(site, CONTROLLER_ID)
    address = f"127.0.0.1:{controller.controller_port}"
    quorum: dict[str, str | None] = {"controller.quorum.voters": f"{CONTROLLER_ID}@{address}"}
    controller.changes = quorum | {"process.roles": "controller", "listeners": f"CONTROLLER://{address}", "advertised.listeners": None}
    site.node.changes = quorum | {"process.roles": "broker", "listeners": site.node.listeners(), "node.id": BROKER_ID}
    return controller


@contextlib.contextmanager
def running(controller: Node, spawn: Callable[[Node], Process]) -> Iterator[list[Process]]:
    """The controller stops last, because the broker asks it for permission to stop."""
    site = controller.site
    process = spawn(controller)
    with site.running([spawn(site.node)]) as [broker]:
        until("the partitions", lambda: content.is_in_sync(site), 0.5)
        yield [broker, process]
    process.stop()


def fill(site: Site) -> None:
    """As `content.fill`, with ZooKeeper. Then Kafka migrates (KIP-866), and gets the topic `later`."""
    with_kraft = site.kind
    with_zookeeper = dataclasses.replace(with_kraft, zookeeper=True)
    site.kind = with_zookeeper
    zookeeper = site.start_zookeeper()
    content.fill(site)

    site.kind = with_kraft
    controller = add_controller(site)
    final = {node: node.changes for node in (controller, site.node)}
    migrating = {"zookeeper.metadata.migration.enable": "true", "zookeeper.connect": site.zookeeper_connect}
    controller.changes = {**final[controller], **migrating, "inter.broker.listener.name": "PLAINTEXT"}
    site.tool("kafka.tools.StorageTool", "format", f"--cluster-id={site.expected['cluster_id']}", "-c", controller.properties())
    verbose = "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.metadata.migration=info"
    process = site.spawn("controller", site.java(verbose, "kafka.Kafka", controller.properties()))

    site.kind = with_zookeeper
    site.node.changes = {
        **migrating,
        "broker.id": BROKER_ID,
        "broker.id.generation.enable": "false",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": controller.changes["controller.quorum.voters"],
    }
    with site.kafka():
        process.wait_for("it has the metadata", lambda: "to DUAL_WRITE" in process.log())

    site.kind = with_kraft
    site.node.changes = final[site.node]
    with site.kafka():
        until("the partitions", lambda: content.is_in_sync(site), 0.5)
    process.stop()
    zookeeper.stop()

    controller.changes = final[controller]
    with running(controller, Node.spawn_kafka):
        content.create(site, {"later": (1, {})})
        content.write(site.bootstrap, "later", ["with KRaft"])
        site.expected["content"] = content.observe(site.bootstrap)
