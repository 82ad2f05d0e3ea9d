"""The main table: what the loads of Kafka's Java clients and of librdkafka cost, beside the aims. Does no IO."""

import dataclasses
from collections.abc import Iterator
from typing import Any

from . import contenders, figures


@dataclasses.dataclass(frozen=True)
class Row:
    """A figure of a workload. Its aim is the least `ratio`, or the `most` that Ottla may use."""

    key: str
    ratio: float | None = None
    most: float | None = None


ROWS = {
    "java-64k": (Row("cpu", ratio=3), Row("throughput")),
    "java-64k-synced": (Row("cpu", ratio=5), Row("throughput")),
    "java-defaults": (Row("cpu"), Row("throughput")),
    "librdkafka": (Row("cores", ratio=3), Row("memory"), Row("records"), Row("deleted")),
    "librdkafka-tenfold": (Row("cores"), Row("memory"), Row("records")),
    "java-retention": (Row("most disk", most=1), Row("written")),
    "three-nodes": (Row("cores"), Row("memory"), Row("records")),
}
HEAD = ["load", "figure", "Kafka", "Ottla", "ratio", "aim"]


def own(results: dict[str, Any]) -> list[dict[str, Any]]:
    """The stored workloads that belong to the main table, in its order."""
    return [workload for name in ROWS for workload in results["workloads"] if workload["name"] == name]


def others(results: dict[str, Any]) -> list[dict[str, Any]]:
    return [workload for workload in results["workloads"] if workload["name"] not in ROWS]


def title(workload: dict[str, Any]) -> str:
    """Names the load, and whatever makes its figures less certain."""
    runs = workload["runs"]
    duration = next((f", for {run['figures']['duration']:g} s" for run in runs if "duration" in run["figures"]), "")
    doubts = [f"{contenders.NAMES[run['broker']]}: {doubt}" for run in runs for doubt in (["a run failed"] if run["failed"] else run.get("doubts", []))]
    remarks = dict.fromkeys([str(contenders.GUARANTEES[workload["guarantee"]]["title"]), *doubts])
    return f"{workload['title']}{duration} ({'; '.join(remarks)})"


def aim(workload: dict[str, Any], row: Row, unit: str, ottla: float | None, ratio: float | None) -> str:
    if row.ratio:
        # Rounded as it is shown.
        return f"{row.ratio:g}: {'not measured' if ratio is None else 'reached' if round(ratio, 2) >= row.ratio else 'missed'}"
    if row.most:
        written = figures.by_broker(workload, "written").get("ottla")
        # With so little, a broker that deletes hardly anything would stay below the limit, too.
        if written and ottla is not None and ottla <= row.most and written.median < 2 * row.most:
            return f"{row.most:g} {unit}: too little was written"
        return f"{row.most:g} {unit}: {'not measured' if ottla is None else 'reached' if ottla <= row.most else 'missed'}"
    return ""


def cells(results: dict[str, Any]) -> Iterator[list[str]]:
    """The rows below HEAD. Only the first row of a load names it."""
    for workload in own(results):
        for number, row in enumerate(ROWS[workload["name"]]):
            figure = next(figure for figure in workload["figures"] if figure["key"] == row.key)
            *sides, ratio, _ = figures.compared(workload, figure)
            kafka, ottla = (side.median if side else None for side in sides)
            yield [
                "" if number else title(workload), f"{figure['label']}, {figure['unit']}", figures.shown(kafka), figures.shown(ottla),
                "-" if ratio is None else f"{ratio:.2f}", aim(workload, row, figure["unit"], ottla, ratio),
            ]


def lines(results: dict[str, Any]) -> Iterator[str]:
    """The table for a terminal."""
    for load, figure, kafka, ottla, ratio, aimed in [["Main table", *HEAD[1:]], *cells(results)]:
        if load:
            yield load
        yield f"    {figure:<40} {kafka:>9} {ottla:>9} {ratio:>7}  {aimed}".rstrip()
