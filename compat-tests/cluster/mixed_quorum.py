"""Voters of the last release and of this version make one metadata quorum, although their Raft libraries differ."""

import re

import releases
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from nodes import Cluster, Node, eventually, tool, until
from quorum import leader, quorum, topics
from runner import Schedule

# A leader makes a snapshot after this many entries, and then drops the first half.
SNAPSHOT_ENTRIES = 2048
# Both versions send a snapshot in chunks of this size.
CHUNK_BYTES = 512 * 1024
# With so many topics of this setting, a snapshot has several chunks.
LARGE_TOPICS = 50
LARGE_VALUE = ",".join(f"{partition}:1" for partition in range(4000))
# Only openraft's log shows that it drops entries.
LOG_LEVELS = "OTTLA_LOG=info,openraft=error,openraft::replication=off,openraft::engine::handler::log_handler=info"


def mixed_cluster(old_ids: set[int]) -> Cluster:
    """Node 1 writes the first entry, and leads."""
    cluster = Cluster(kind=releases.AnyNode)
    for node in cluster.nodes.values():
        node.within = ("env", LOG_LEVELS)
    for node_id in old_ids:
        cluster.nodes[node_id].program = releases.released(releases.LAST)
    return cluster


def set_config(admin: AdminClient, topic: str, key: str, value: object) -> None:
    entry = ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType.SET)
    (done,) = admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])]).values()
    done.result()


def outgrow_the_log(node: Node) -> set[str]:
    """Writes metadata until a voter that was away needs a snapshot. Returns the topics."""
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    large = {f"large-{number}": {"leader.replication.throttled.replicas": LARGE_VALUE} for number in range(LARGE_TOPICS)}
    configs = {"small": {}, **large}
    new_topics = [NewTopic(name, 1, replica_assignment=[[node.node_id]], config=config) for name, config in configs.items()]
    for done in admin.create_topics(new_topics).values():
        done.result()
    for change in range(SNAPSHOT_ENTRIES):
        set_config(admin, "small", "retention.ms", 3_600_000 + change)

    saved, _ = until("the leader has a snapshot", lambda: re.search(r"saved a snapshot of the metadata.* bytes=(\d+)", node.log))
    assert int(saved[1]) > 2 * CHUNK_BYTES, f"the snapshot needs a first, a middle and a last chunk: {saved[0]}"
    until("it has dropped the entries", lambda: re.search(r"purge_upto.*T\d", node.log))
    return set(configs)


def check_voter_returns_by_a_snapshot(leader_is_old: bool) -> None:
    """Node 3 has the other version than the leader. At the end it is needed for the majority."""
    with mixed_cluster({1, 2} if leader_is_old else {3}) as cluster:
        away = cluster.nodes[3]
        away.kill()
        first = leader(cluster)
        names = outgrow_the_log(first)

        cluster.restart(away)
        eventually("the voter has all topics", lambda: names <= topics(away))
        until("it has the whole log", lambda: quorum(away)["MaxFollowerLag"].strip() == "0")
        assert "saved a snapshot of the metadata" not in away.log, "it has got the entries, and no snapshot"

        first.kill()
        tool("topics", "--create", "--topic", "later", "--replication-factor", 1, node=away)
        away.kill()
        cluster.restart(away)
        eventually("it has stored the snapshot", lambda: names | {"later"} <= topics(away))


@Schedule(seconds=15)
def test_an_old_voter_gets_a_snapshot_from_a_new_leader() -> None:
    check_voter_returns_by_a_snapshot(leader_is_old=False)


@Schedule(seconds=15)
def test_a_new_voter_gets_a_snapshot_from_an_old_leader() -> None:
    check_voter_returns_by_a_snapshot(leader_is_old=True)


@Schedule(seconds=10)
def test_old_and_new_voters_elect_each_other() -> None:
    """Of equal logs, the lowest id goes first. So node 2 follows node 1, and needs the vote of node 3."""
    for old_ids in ({1, 3}, {2}):
        with mixed_cluster(old_ids) as cluster:
            made = set()
            for round_number in range(3):
                victim = leader(cluster)
                victim.kill()
                made.add(name := f"after-{round_number}")
                tool("topics", "--create", "--topic", name, "--replication-factor", 1, node=cluster.running()[0])
                cluster.restart(victim)

            for node in cluster.nodes.values():
                eventually(f"node {node.node_id} has all topics", lambda: made <= topics(node))
