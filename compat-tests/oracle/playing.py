"""Starts a broker for the scenarios, and plays a scenario on it. All of this decides Kafka's answers, so a change here outdates their recordings."""

import contextlib
import dataclasses
import functools
import pathlib
import traceback
from collections.abc import Iterator
from typing import Any

import brokers
import clusters
import recordings
from scenarios import Scenario
from wire.normal import State, normalise
from wire.session import Session

HERE = pathlib.Path(__file__).resolve().parent

BROKER_SETTINGS = {"num.partitions": "2", "auto.create.topics.enable": "true", "group.min.session.timeout.ms": "1000", "group.initial.rebalance.delay.ms": "0",
    # The scenarios write records from 2023, which must not expire during a slow run.
    "log.initial.task.delay.ms": "86400000",
    "log.cleaner.backoff.ms": "200",
    # A group of the new protocol gets each new assignment at once.
    "group.consumer.assignment.interval.ms": "0"}

# Everybody may do everything until the first ACLs exist, so that scenarios can make them.
ACL_SETTINGS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}


@dataclasses.dataclass(frozen=True)
class Target:
    """The broker that gets the requests, and its cluster if it has one."""

    address: str
    cluster: clusters.Cluster | None = None


@contextlib.contextmanager
def started(kind: str, cluster: bool, acls: bool) -> Iterator[Target]:
    """`kind` is one of brokers.KINDS."""
    if cluster:
        with clusters.running({"kafka": clusters.Kafka, "ottla": clusters.Ottla}[kind]) as running:
            yield Target(running.bootstrap, running)
    else:
        with brokers.KINDS[kind](settings={**BROKER_SETTINGS, **(ACL_SETTINGS if acls else {})}, ready_within_s=clusters.PATIENCE_S) as broker:
            yield Target(broker.bootstrap)


@dataclasses.dataclass
class Played:
    """One scenario on one broker. Each of `answers` is [label, API, version, normalised answer]. After an error, the earlier answers still count."""

    run_id: str
    answers: list[list[Any]]
    error: str | None = None
    # A recording has none, nor has a broker that took no connection.
    session: Session | None = None


def play(scenario: Scenario, version: int, target: Target, run_id: str) -> Played:
    try:
        session = Session(target.address, scenario.name.replace(".", "-").replace("_", "-"), version, run_id, target.cluster)
    except OSError as e:
        return Played(run_id, [], f"cannot connect to {target.address}: {e}")
    error = None
    try:
        scenario.run(session)
    except Exception as e:  # a scenario that fails on an unexpected answer is a result, and the others must continue
        where = traceback.extract_tb(e.__traceback__)[-1]
        spot = next((f for f in reversed(traceback.extract_tb(e.__traceback__)) if "/scenarios/" in f.filename), where)
        error = f"{type(e).__name__}: {e} (line {spot.lineno} of {pathlib.Path(spot.filename).name})"
    finally:
        session.close()
    return Played(run_id, normalised(session), error, session)


def normalised(session: Session) -> list[list[Any]]:
    state = State(session.address, session)
    return [[step.label, step.api, step.version, normalise(state, step.api, step.answer)] for step in session.steps]


@functools.cache
def digest_of_file(name: str) -> str:
    return recordings.digest(*recordings.scenario_files(HERE / "scenarios" / f"{name}.py"))


class KafkaRecordings:
    """Kafka's answers, by scenario and version. A recording keeps its run id: Ottla must get the same names, because checksums and partitions follow from them."""

    def __init__(self, cluster: bool, acls: bool, live: bool, old: bool) -> None:
        wire = [path for path in sorted((HERE / "wire").glob("*.py")) if path.name != "difference.py"]
        nodes = [HERE / "clusters.py", clusters.Node.write_properties, clusters.CLUSTER_ID] if cluster else []
        kafka_3 = [HERE / "pom-3.xml", brokers.Kafka3] if old else []
        common = recordings.digest(recordings.kafka_digest(), pathlib.Path(__file__), *wire, *nodes, *kafka_3, acls)
        self.stored = recordings.Recordings("oracle", common, live)

    def read(self, scenario: Scenario, version: int) -> Played | None:
        found = self.stored.read(f"{scenario.name}-v{version}", digest_of_file(scenario.name.partition(".")[0]))
        return found and Played(found["run_id"], found["answers"])

    def write(self, scenario: Scenario, version: int, played: Played) -> None:
        value = {"run_id": played.run_id, "answers": played.answers}
        self.stored.write(f"{scenario.name}-v{version}", value, digest_of_file(scenario.name.partition(".")[0]))
