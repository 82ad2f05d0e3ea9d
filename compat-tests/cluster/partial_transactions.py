"""Committed transactions of version 2 (KIP-890), of which a backup has only a part."""

import shutil

from damage import values
from disks import store
from folders import TRANSACTIONAL, Clients
from hanging_transactions import SETTINGS, begin
from losses import create, log_dirs
from nodes import Cluster, Node, eventually, tool, until
from old_copies import reassign
from wire import records


class Transaction:
    """librdkafka lacks version 2. Node 1 is the coordinator, and node 2 has the records."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.clients = Clients(list(cluster.nodes.values()))
        self.name = name
        self.sequence = 0
        given = self.ask("InitProducerId", 4, {"TransactionTimeoutMs": 600_000, "ProducerId": -1, "ProducerEpoch": -1})
        self.producer_id = given["ProducerId"]
        self.write()

    def ask(self, api: str, version: int, body: dict, address: str | None = None) -> dict:
        return self.clients.until_done(api, lambda: self.clients.ask(api, version, {"TransactionalId": self.name, **body}, address))

    def write(self) -> None:
        batch = records.batch((b"a part",), producer_id=self.producer_id, producer_epoch=0, base_sequence=self.sequence, attributes=TRANSACTIONAL)
        data = [{"Name": "records", "PartitionData": [{"Index": 0, "Records": batch}]}]
        self.ask("Produce", 12, {"Acks": -1, "TimeoutMs": 10000, "TopicData": data}, self.clients.leader("records", 0))
        self.sequence += 1

    def commit(self) -> None:
        self.ask("EndTxn", 5, {"ProducerId": self.producer_id, "ProducerEpoch": 0, "Committed": True})


def commit_after_backup(cluster: Cluster) -> None:
    """Stops the leader, so that the second of two transactions gets no marker."""
    coordinator, leader = cluster.nodes.values()
    create(coordinator, "__transaction_state", "1", "--config", "cleanup.policy=compact")
    create(coordinator, "records", "2")
    complete = Transaction(cluster, "complete")
    prepared = Transaction(cluster, "prepared")
    store(leader, "backup", str(leader.folder / "backup"))

    complete.write()
    prepared.write()
    complete.commit()
    eventually("it is complete", lambda: "CompleteCommit" in tool("transactions", "list", node=coordinator))
    assert leader.stop() == 0
    prepared.commit()


def restore(cluster: Cluster, node: Node) -> None:
    shutil.rmtree(log_dirs(node)[0])
    (node.folder / "backup").rename(log_dirs(node)[0])
    cluster.restart(node)


def restore_both(cluster: Cluster) -> None:
    coordinator, leader = cluster.nodes.values()
    commit_after_backup(cluster)
    store(coordinator, "backup", str(coordinator.folder / "backup"))
    assert coordinator.stop() == 0
    for node in (coordinator, leader):
        restore(cluster, node)


def test_a_partial_transaction_waits_for_a_person_after_the_restore_of_a_cluster() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=1) as cluster:
        coordinator, leader = cluster.nodes.values()
        restore_both(cluster)

        begin(coordinator, "complete", "after").commit_transaction(60)
        until("the log asks", lambda: leader.log.count("but a part of it may be missing") == 2, 60)
        for offset in (0, 1):
            tool("transactions", "abort", "--topic", "records", "--partition", 0, "--start-offset", offset, node=leader)
        eventually("no part is read", lambda: values(leader) == ["after"])


def test_a_partial_transaction_is_logged_if_its_coordinator_has_lost_nothing() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=1) as cluster:
        leader = cluster.nodes[2]
        commit_after_backup(cluster)
        restore(cluster, leader)
        until("the log warns", lambda: "a part of this committed transaction may be missing" in leader.log, 60)


def test_a_partial_transaction_still_waits_when_one_broker_is_left() -> None:
    with Cluster(voters=1, settings=SETTINGS, outside=1) as cluster:
        coordinator, leader = cluster.nodes.values()
        restore_both(cluster)
        reassign(coordinator, "--execute", [1])
        eventually("the partition has moved", lambda: "\tReplicas: 1\t" in tool("topics", "--describe", "--topic", "records", node=coordinator))
        assert leader.stop() == 0
        tool("cluster", "unregister", "--id", leader.node_id, node=coordinator)

        until("the log asks", lambda: coordinator.log.count("but a part of it may be missing") >= 2, 60)
        assert "ended a hanging transaction" not in coordinator.log
