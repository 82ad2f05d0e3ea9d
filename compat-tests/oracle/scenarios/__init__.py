"""The requests that both brokers get, one file per family of APIs. A scenario is a function of a wire.session.Session. @scenario(api) runs it
for every version of `api`, `versions=` for some of them, and `once=True` once if the version does not matter.
"""

import dataclasses
import importlib
import pkgutil
from collections.abc import Callable

from wire import schema
from wire.session import Session

Function = Callable[[Session], None]

# The APIs and versions that Ottla promises, as far as Kafka 4 has them.
PROMISED = {
    "ApiVersions": (0, 5), "Produce": (3, 13), "Fetch": (4, 18), "ListOffsets": (1, 11), "Metadata": (0, 13), "OffsetCommit": (2, 10), "OffsetFetch": (1, 10),
    "FindCoordinator": (0, 6), "JoinGroup": (0, 9), "Heartbeat": (0, 4), "LeaveGroup": (0, 5), "SyncGroup": (0, 5), "DescribeGroups": (0, 6), "ListGroups": (0, 5),
    "TxnOffsetCommit": (0, 6), "DeleteGroups": (0, 3), "OffsetDelete": (0, 0), "CreateTopics": (2, 7), "DeleteTopics": (1, 6), "CreatePartitions": (0, 3), "DeleteRecords": (0, 2),
    "InitProducerId": (0, 5), "OffsetForLeaderEpoch": (2, 4), "DescribeConfigs": (1, 4), "AlterConfigs": (0, 2), "IncrementalAlterConfigs": (0, 1),
    "DescribeLogDirs": (1, 5), "DescribeProducers": (0, 0), "DescribeCluster": (0, 2), "DescribeTopicPartitions": (0, 0), "ListConfigResources": (0, 1),
    "DescribeQuorum": (0, 2), "ElectLeaders": (0, 2), "UpdateFeatures": (0, 2),
    "DescribeAcls": (1, 3), "CreateAcls": (1, 3), "DeleteAcls": (1, 3), "AlterReplicaLogDirs": (1, 2), "AlterPartitionReassignments": (0, 1),
    "ListPartitionReassignments": (0, 0), "ConsumerGroupHeartbeat": (0, 1), "ConsumerGroupDescribe": (0, 1),
    "AddRaftVoter": (0, 1), "RemoveRaftVoter": (0, 0), "UnregisterBroker": (0, 0), "UnregisterController": (0, 0),
    "ShareGroupHeartbeat": (1, 1), "ShareGroupDescribe": (1, 1), "ShareFetch": (1, 2), "ShareAcknowledge": (1, 2), "DescribeShareGroupOffsets": (0, 1),
    "AlterShareGroupOffsets": (0, 0), "DeleteShareGroupOffsets": (0, 0),
    "DescribeClientQuotas": (0, 1), "AlterClientQuotas": (0, 1),
    "StreamsGroupHeartbeat": (0, 1), "StreamsGroupDescribe": (0, 1), "StreamsGroupTopologyDescriptionUpdate": (0, 0),
    "GetTelemetrySubscriptions": (0, 0), "PushTelemetry": (0, 0),
    "AddPartitionsToTxn": (0, 5), "AddOffsetsToTxn": (0, 4), "EndTxn": (0, 5), "WriteTxnMarkers": (1, 2),
    "DescribeTransactions": (0, 0), "ListTransactions": (0, 2),
    "SaslHandshake": (0, 1), "SaslAuthenticate": (0, 2), "DescribeUserScramCredentials": (0, 0), "AlterUserScramCredentials": (0, 0),
    "CreateDelegationToken": (1, 3), "RenewDelegationToken": (1, 2), "ExpireDelegationToken": (1, 2), "DescribeDelegationToken": (1, 3),
}

# The versions that Ottla promises although Kafka 4 has dropped them. Kafka 3.9 is their reference.
DROPPED = {api: (0, low - 1) for api, (low, _) in PROMISED.items() if low > 0 and not api.startswith(("Share", "WriteTxnMarkers"))}


@dataclasses.dataclass(frozen=True)
class Scenario:
    name: str
    api: str
    versions: tuple[int, ...]
    run: Function
    # How many brokers it needs.
    nodes: int = 1
    # Whether they have an authorizer.
    acls: bool = False
    # Whether no other scenario may run meanwhile, for example because it stops a node.
    alone: bool = False


REGISTERED: list[Scenario] = []


def scenario(
    api: str, versions: tuple[int, int] | None = None, once: bool = False, nodes: int = 1, acls: bool = False, alone: bool = False
) -> Callable[[Function], Function]:
    """Registers a function for every promised version of `api`, for those from `versions[0]` to `versions[1]`, or for the newest only (`once`). `nodes` is 1 or 3. `acls`: the
    brokers have an authorizer. `alone`: no other scenario runs meanwhile."""
    low, high = DROPPED.get(api, PROMISED[api])[0], PROMISED[api][1]
    chosen = (high,) if once else tuple(v for v in range(low, high + 1) if versions is None or versions[0] <= v <= versions[1])

    def register(function: Function) -> Function:
        REGISTERED.append(Scenario(f"{function.__module__.rpartition('.')[2]}.{function.__name__}", api, chosen, function, nodes, acls, alone))
        return function

    return register


def load() -> list[Scenario]:
    """Every scenario of every file, in the order of the files' names."""
    for module in sorted(m.name for m in pkgutil.iter_modules(__path__)):
        importlib.import_module(f"scenarios.{module}")
    for api, (low, high) in PROMISED.items():
        known = schema.request(api).versions
        if low < known[0] or high > known[1]:
            raise ValueError(f"{api} is promised at {low}-{high}; the reference broker's schema has {known[0]}-{known[1]}")
    return REGISTERED
