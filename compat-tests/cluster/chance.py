"""Faults in a random order, while clients write and read, and a group commits what it has read.

The output has the seed, and OTTLA_TEST_SEED repeats it. OTTLA_TEST_SECONDS is how long it goes on.
"""

import os
import random
import time

from founding import until_all_vote
from group import Group
from nodes import Cluster, Node, pause, resume, tool
from replication import SHORT_SESSIONS, TOPIC, Load, bootstrap, until_in_sync
from runner import PROCESSORS, Schedule

SECONDS = int(os.environ.get("OTTLA_TEST_SECONDS") or 15)


class Faults:
    def __init__(self, cluster: Cluster, group: Group, chance: random.Random) -> None:
        self.cluster, self.chance = cluster, chance
        # So that the worst comes as often as the rest.
        self.all = [self.kill, self.kill_two, self.stop, self.pause, self.cut_off, self.empty, self.move_leaders, group.replace_member]

    def wait(self, most_s: float) -> None:
        time.sleep(self.chance.choice([0, 0.05, 0.3, 1]) * most_s)

    def any_node(self) -> Node:
        return self.chance.choice([*self.cluster.nodes.values()])

    def kill(self) -> None:
        node = self.any_node()
        node.kill()
        self.wait(2)
        self.cluster.restart(node)

    def kill_two(self) -> None:
        """For a moment there is no quorum."""
        first, second = self.chance.sample([*self.cluster.nodes.values()], 2)
        first.kill()
        self.wait(1)
        second.kill()
        self.wait(2)
        first.start()
        second.start()
        self.cluster.until_ready([first, second])

    def stop(self) -> None:
        node = self.any_node()
        assert node.stop() == 0
        self.wait(1)
        self.cluster.restart(node)

    def pause(self) -> None:
        node = self.any_node()
        pause(node)
        self.wait(5)
        resume(node)

    def cut_off(self) -> None:
        """The node does not hear some others, and perhaps they do not hear it."""
        number = self.chance.randrange(len(self.cluster.nodes))
        others = [other for other in range(len(self.cluster.nodes)) if other != number]
        unheard = self.chance.sample(others, self.chance.randint(1, len(others)))
        self.cluster.network.deafen(number, unheard)
        if self.chance.random() < 0.5:
            for other in unheard:
                self.cluster.network.deafen(other, [number])
        self.wait(6)
        self.cluster.network.heal()

    def empty(self) -> None:
        until_in_sync(self.cluster)
        node = self.any_node()
        node.kill()
        node.empty()
        self.cluster.restart(node)
        # Another node must not fail before this one has the records and its vote again.
        until_in_sync(self.cluster)
        until_all_vote(node, list(self.cluster.nodes))

    def move_leaders(self) -> None:
        tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=self.cluster.running()[0], check=False)


@Schedule(seconds=30, exclusive=PROCESSORS)
def test_no_record_is_lost_whatever_happens() -> None:
    seed = int(os.environ.get("OTTLA_TEST_SEED") or os.environ.get("OTTLA_SEED") or time.time())
    print(f"  OTTLA_TEST_SEED={seed}", flush=True)
    chance = random.Random(seed)
    voters, protocol = chance.choice([3, 5]), chance.choice(["classic", "consumer"])
    print(f"  {voters} nodes, and a group of the {protocol} protocol")
    with (
        Cluster(voters, settings=SHORT_SESSIONS, has_network=True) as cluster,
        Load(cluster) as load,
        Group(bootstrap(cluster), TOPIC, load.writers, protocol) as group,
    ):
        faults, end = Faults(cluster, group, chance), time.monotonic() + SECONDS
        happened = []
        while time.monotonic() < end:
            fault = chance.choice(faults.all)
            happened.append(fault.__name__)
            try:
                fault()
                if chance.random() < 0.7:
                    until_in_sync(cluster)
            except BaseException:
                print(f"  after {len(happened)} faults, the last ones were {happened[-5:]}")
                raise
        until_in_sync(cluster)
        print(f"  {len(happened)} faults: {', '.join(f'{name} {happened.count(name)}' for name in sorted(set(happened)))}")
