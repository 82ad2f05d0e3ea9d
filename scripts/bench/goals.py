"""Ottla's performance goals, and whether a stored measurement reaches them. Does no IO.

If a goal has several figures, the worst of them decides. A goal without a measured figure counts as "not measured".
"""

import dataclasses
from collections.abc import Iterator
from typing import Any

from . import figures


@dataclasses.dataclass(frozen=True)
class Goal:
    """`sources` are (workload, figure) pairs. The ratios of all of them must reach `least`. `floor` is a load of floors.py and its figure."""

    title: str
    least: float
    aim: float
    sources: tuple
    floor: tuple[str, str] | None = None


GOALS = (
    Goal("produce, nothing synced: CPU per GB, Kafka / Ottla", 3, 5, (("produce-6", "cpu"),), ("full speed", "cpu")),
    Goal("produce, nothing synced: throughput, Ottla / Kafka", 1.5, 2.5, (("produce-6", "throughput"),), ("full speed", "throughput")),
    Goal("the same with one consumer: CPU per GB, Kafka / Ottla", 2.5, 4, (("peak", "cpu"),), ("consumer", "cpu")),
    Goal("produce, every write synced: throughput, Ottla / Kafka", 3, 5, (("produce-6-synced", "throughput"),), ("synced", "throughput")),
    Goal("produce, every write synced: CPU per GB, Kafka / Ottla", 2.5, 4, (("produce-6-synced", "cpu"),), ("synced", "cpu")),
    Goal("1 MB/s: CPU per request, Kafka / Ottla", 5, 10, (("steady", "1: request cpu"),), ("1 MB/s", "request cpu")),
    Goal("10 MB/s: CPU per request, Kafka / Ottla", 3, 5, (("steady", "10: request cpu"),), ("10 MB/s", "request cpu")),
    Goal("60 MB/s: CPU per request, Kafka / Ottla", 3, 5, (("steady", "60: request cpu"),), ("60 MB/s", "request cpu")),
    Goal("500 slow producers: CPU per request, Kafka / Ottla", 6, 12, (("slow-500", "request cpu"),), ("single records", "request cpu")),
    Goal("read from disk, cold cache: CPU per GB, Kafka / Ottla", 1.5, 3, (("reads", "cold cpu"),), ("cold", "cpu")),
    Goal("end-to-end p99 at half load, Kafka / Ottla", 5, 5, (("latency", "half e2e p99"), ("latency-synced", "half e2e p99"))),
    Goal("50 keyed producers of small batches: throughput, Ottla / Kafka", 1.5, 3, (("keyed-50", "throughput"), ("keyed-50-synced", "throughput"))),
    Goal("memory under load, Kafka / Ottla", 4, 10, (("produce-6", "memory"), ("produce-6-synced", "memory"), ("peak", "memory"))),
)
NOTHING_BELOW = Goal("nothing in the table below 1", 1, 1, ())


@dataclasses.dataclass(frozen=True)
class Verdict:
    """The result for a goal. `figure` is the worst ratio, and `of` says which figure it belongs to. `kafka` and `ottla` are the medians with their unit. `word`
    is holds, missed or not measured."""

    goal: Goal
    figure: float | None
    of: str
    kafka: str
    ottla: str
    word: str


def ratios(results: dict[str, Any]) -> Iterator[tuple]:
    """(workload, figure, Kafka's Summary, Ottla's, ratio) of every figure that has a ratio."""
    for workload in results["workloads"]:
        for figure in workload["figures"]:
            kafka, ottla, ratio, _ = figures.compared(workload, figure)
            if ratio is not None:
                yield workload, figure, kafka, ottla, ratio


def floor(results: dict[str, Any], goal: Goal) -> str:
    """The goal's figure for a program that does nothing else, or a dash."""
    load, key = goal.floor or ("", "")
    return figures.shown(results.get("floors", {}).get(load, {}).get(key))


def verdicts(results: dict[str, Any]) -> list[Verdict]:
    everything = list(ratios(results))
    found = [verdict(goal, [row for row in everything if (row[0]["name"], row[1]["key"]) in goal.sources]) for goal in GOALS]
    return [*found, verdict(NOTHING_BELOW, everything)]


def verdict(goal: Goal, rows: list[tuple]) -> Verdict:
    if not rows:
        return Verdict(goal, None, "", "", "", "not measured")
    workload, figure, kafka, ottla, worst = min(rows, key=lambda row: row[4])
    below = sum(row[4] < goal.least for row in rows)
    of = f"{workload['name']}: {figure['label']}"
    if goal is NOTHING_BELOW:
        of = f"{below} of the {len(rows)} figures that were measured are below 1, the lowest {of}"
    elif len(goal.sources) > 1:
        measured = len(rows)
        of += f" (the worst of {measured})" if measured == len(goal.sources) else f" ({measured} of {len(goal.sources)} measured)"
    # Rounded as it is shown, so that 1.996 appears as 2.00 and reaches a goal of 2.
    word = "holds" if round(worst, 2) >= goal.least else "missed"
    return Verdict(goal, worst, of, figures.shown(kafka.median, figure["unit"]), figures.shown(ottla.median, figure["unit"]), word)
