"""The registry on several nodes."""

import concurrent.futures
import itertools
import re
import threading

import other_registry
from kit import Registry, Retrying, produce, record
from nodes import Cluster, Node, eventually, pause, resume, tool, until

SETTINGS = {"offsets.topic.num.partitions": "6", "group.initial.rebalance.delay.ms": "0"}
# A paused replica stays in sync.
PATIENT = {"broker.session.timeout.ms": "120000", "replica.lag.time.max.ms": "120000"}


def leader_with(cluster: Cluster, in_sync: int) -> Node:
    """The leader of _schemas, when so many replicas are in sync."""

    def leader() -> Node | None:
        described = tool("topics", "--describe", "--topic", "_schemas", node=cluster.running()[0], check=False)
        found = re.search(r"Leader: (\d+).*Isr: ([\d,]+)", described)
        return cluster.nodes[int(found[1])] if found and len(found[2].split(",")) == in_sync else None

    return until(f"{in_sync} replicas are in sync", leader, 120)[0]


def test_two_clients_register_while_the_leader_is_killed() -> None:
    with Cluster(settings=SETTINGS) as cluster:
        first = Retrying(cluster.nodes[1].port)
        first.ok("PUT", "/config", {"compatibility": "NONE"})
        given: list[tuple[str, int]] = []
        numbers = itertools.count()

        def register(own: Registry, other: Registry, stop: threading.Event) -> None:
            while not stop.is_set():
                schema = record(f"R{next(numbers)}")
                schema_id = own.register("shared", schema)
                assert other.get(f"/schemas/ids/{schema_id}") == {"schema": schema}
                given.append((schema, schema_id))

        for _ in range(2):
            leader, stop = leader_with(cluster, 3), threading.Event()
            one, two = (Retrying(node.port) for node in cluster.nodes.values() if node is not leader)
            with concurrent.futures.ThreadPoolExecutor() as pool:
                clients = [pool.submit(register, one, two, stop), pool.submit(register, two, one, stop)]
                try:
                    for step in (leader.kill, stop.set):
                        goal = len(given) + 40
                        until("more schemas", lambda: len(given) >= goal or any(client.done() for client in clients), 120)
                        step()
                finally:
                    stop.set()
                for client in clients:
                    client.result()
            cluster.restart(leader)
        ids = {schema_id for _, schema_id in given}
        assert len(ids) == len(given)
        for node in cluster.nodes.values():
            registry = Retrying(node.port)
            assert registry.get(f"/subjects/shared/versions/{len(given)}")["id"] == max(ids)
            pages = (registry.get(f"/schemas?offset={offset}") for offset in range(0, len(given) + 1, 1000))
            assert sorted((found["schema"], found["id"]) for page in pages for found in page) == sorted(given)


def test_a_node_without_a_replica_answers_and_never_denies_a_schema() -> None:
    with Cluster(settings=SETTINGS | {"offsets.topic.replication.factor": "1"}) as cluster:
        registries = [Retrying(node.port) for node in cluster.nodes.values()]
        for number, writer in enumerate(registries):
            schema = record(f"R{number}", a=("string", "x" * 500_000))
            writer.register(f"s{number}", schema)
            assert all(reader.get(f"/subjects/s{number}/versions/1")["schema"] == schema for reader in registries)
        leader = leader_with(cluster, 1)
        other = next(Registry(node.port) for node in cluster.nodes.values() if node is not leader)
        pause(leader)
        assert other.get("/schemas/ids/3")["schema"] == schema
        assert other.register("s2", schema) == 3
        assert {other.error("GET", "/schemas/ids/4"), other.refuses("new", '"int"')} <= {50003, 50004}
        assert other.get("/master_available") == {"master_available": False}
        resume(leader)
        assert Retrying(other.port).register("new", '"int"') >= 4


def test_the_topic_grows_and_another_registry_is_found_on_any_node() -> None:
    with Cluster(settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        tool("topics", "--create", "--topic", "_schemas", "--replication-factor", 1, node=node)
        registry, leader = Retrying(node.port), leader_with(cluster, 3)
        for number in itertools.count():
            with other_registry.running(node, f"registry-{number}") as coordinator_port:
                if coordinator_port != leader.port:
                    assert registry.refuses("a", '"int"') == 42205
                    break
        until("it writes", lambda: registry.ask("POST", "/subjects/a/versions", {"schema": '"int"'}) == (200, {"id": 1}))
        until("it is compacted", lambda: "cleanup.policy=compact" in tool("topics", "--describe", "--topic", "_schemas", node=node))


def test_a_silent_or_missing_coordinator_stops_changes_only_after_foreign_records() -> None:
    with Cluster(voters=1, outside=2, settings=SETTINGS | PATIENT | {"offsets.topic.replication.factor": "1"}) as cluster:
        node = cluster.nodes[1]
        tool("topics", "--create", "--topic", "_schemas", "--replica-assignment", "1", node=node)
        registry = Registry(node.port)
        for number in itertools.count():
            with other_registry.running(node, f"registry-{number}") as coordinator_port:
                if coordinator_port != node.port:
                    break
        coordinator = next(other for other in cluster.nodes.values() if other.port == coordinator_port)
        until("it writes", lambda: registry.ask("POST", "/subjects/a/versions", {"schema": '"int"'})[0] == 200)

        pause(coordinator)
        registry.register("b", '"long"')
        resume(coordinator)

        with other_registry.running(node, f"registry-{number}"):
            # Confluent's registry writes this when it starts.
            produce(node, "_schemas", [('{"keytype":"NOOP","magic":0}', None)])
            pause(coordinator)
            assert registry.refuses("c", '"bytes"') == 50003
            resume(coordinator)

            assert coordinator.stop() == 0
            until("the group has no coordinator", lambda: "Leader: none" in tool("topics", "--describe", node=node))
            assert registry.refuses("c", '"bytes"') == 50003
            coordinator.start()
            until("the group is found", lambda: registry.refuses("c", '"bytes"') == 42205)
        until("it writes again", lambda: registry.ask("POST", "/subjects/c/versions", {"schema": '"bytes"'})[0] == 200)


def test_all_nodes_agree_after_an_unclean_election() -> None:
    with Cluster(voters=1, outside=2, settings=SETTINGS | {"offsets.topic.replication.factor": "2"}) as cluster:
        reader, first, second = cluster.nodes.values()
        unclean = ("--config", "unclean.leader.election.enable=true", "--config", "min.insync.replicas=1")
        tool("topics", "--create", "--topic", "_schemas", "--replica-assignment", "2:3", *unclean, node=reader)
        registry = Retrying(reader.port)
        registry.register("kept", '"int"')
        second.kill()
        leader_with(cluster, 1)
        lost = registry.register("lost", '"long"')
        assert registry.get("/subjects") == ["kept", "lost"]
        first.kill()
        cluster.restart(second)
        assert Retrying(second.port).register("new", '"bytes"') > lost
        eventually("the reader has the new leader's log", lambda: registry.get("/subjects") == ["kept", "new"])


def test_a_node_that_is_behind_serves_no_schema_of_another_context() -> None:
    with Cluster(settings=SETTINGS) as cluster:
        registries = [Retrying(node.port) for node in cluster.nodes.values()]
        schema_id = registries[0].register("other", record("Other"))
        assert all(registry.get(f"/schemas/ids/{schema_id}") == {"schema": record("Other")} for registry in registries)

        registries[0].ok("PUT", "/mode/:.shop:", {"mode": "IMPORT"})
        registries[0].ok("POST", "/subjects/:.shop:orders-value/versions", {"schema": record("Order"), "id": schema_id, "version": 1})
        for registry in registries:
            assert registry.get(f"/schemas/ids/{schema_id}?subject=orders-value") == {"schema": record("Order")}


def test_without_a_leader_no_node_guesses_between_two_schemas_of_one_id() -> None:
    with Cluster(settings=SETTINGS | {"offsets.topic.replication.factor": "1"}) as cluster:
        first = Retrying(cluster.nodes[1].port)
        ambiguous, unique = (first.register(name, record(name)) for name in ["A", "B"])
        first.ok("PUT", "/mode/:.shop:", {"mode": "IMPORT"})
        first.ok("POST", "/subjects/:.shop:orders-value/versions", {"schema": record("Order"), "id": ambiguous, "version": 1})

        leader = leader_with(cluster, 1)
        port = next(node.port for node in cluster.nodes.values() if node is not leader)
        assert Retrying(port).get("/contexts") == [".", ".shop"]
        leader.kill()

        # For all that this node knows, the leader has given that id to :.shop:copies-value too.
        assert Registry(port).error("GET", f"/schemas/ids/{ambiguous}?subject=copies-value") in (50003, 50004)
        assert Registry(port).get(f"/schemas/ids/{unique}?subject=copies-value") == {"schema": record("B")}


def with_paused_replica(cluster: Cluster) -> None:
    """Node 2 leads _schemas, which has the subjects a and b. It commits nothing more until node 4 resumes."""
    tool("topics", "--create", "--topic", "_schemas", "--replica-assignment", "2:3:4", "--config", "min.insync.replicas=2", node=cluster.nodes[1])
    assert leader_with(cluster, 3) is cluster.nodes[2]
    for node, subject in itertools.product(cluster.nodes.values(), "ab"):
        Retrying(node.port).register(subject, '"int"')
    pause(cluster.nodes[4])


def begin_deletion(cluster: Cluster, pool: concurrent.futures.Executor) -> concurrent.futures.Future:
    """Asks node 1 to delete the subject a. Returns when node 3 has the record."""

    def sizes() -> list[str]:
        return re.findall(r'"size":(\d+)', tool("log-dirs", "--describe", "--broker-list", 3, "--topic-list", "_schemas", node=cluster.nodes[3]))

    before = sizes()
    deletion = pool.submit(Registry(cluster.nodes[1].port).ask, "DELETE", "/subjects/a")
    until("node 3 has the deletion", lambda: sizes() != before)
    return deletion


def test_a_deletion_that_survives_its_leader_is_not_repeated() -> None:
    with Cluster(voters=1, outside=3, settings=SETTINGS | PATIENT) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        with_paused_replica(cluster)
        deletion = begin_deletion(cluster, pool)
        cluster.nodes[2].kill()
        resume(cluster.nodes[4])

        # A second attempt would find the subject deleted, or delete what was registered since.
        status, answer = deletion.result()
        assert status == 500 and "may still take effect" in answer["message"], answer
        # Until the election, the node answers what it knows.
        eventually("the next leader has the deletion", lambda: Retrying(cluster.nodes[1].port).get("/subjects") == ["b"], 30)


def test_a_schema_is_not_known_while_its_deletion_waits_for_a_replica() -> None:
    with Cluster(voters=1, outside=3, settings=SETTINGS | PATIENT) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        with_paused_replica(cluster)
        assert begin_deletion(cluster, pool).result()[1]["error_code"] == 50002

        other, leader = (Registry(cluster.nodes[number].port) for number in (1, 2))
        assert other.register("b", '"int"') == leader.register("b", '"int"')
        assert list(pool.map(lambda registry: registry.refuses("a", '"int"'), (other, leader))) == [50002, 50002]

        resume(cluster.nodes[4])
        Retrying(other.port).register("a", '"int"')
        assert Retrying(other.port).get("/subjects/a/versions") == [2]
