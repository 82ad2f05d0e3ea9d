"""Writes the results as Markdown tables, for the documentation. Does no IO."""

import re
from collections.abc import Iterator
from typing import Any

from . import contenders, figures, goals, main_table


def tables(results: dict[str, Any]) -> dict[str, str]:
    """The tables for which something was measured, by the names of their markers."""
    found = {}
    if main_table.own(results):
        without_aims = [row[:-1] for row in (main_table.HEAD, *main_table.cells(results))]
        found["bench-main"] = f"{origin(results)}\n\n{grid(without_aims)}"
    if main_table.others(results):
        found["bench"] = table(results)
    return found


def grid(all_rows: list[list[str]]) -> str:
    head, *body = (f"| {' | '.join(map(cell, row))} |" for row in all_rows)
    return "\n".join([head, "|---" * len(all_rows[0]) + "|", *body])


def origin(results: dict[str, Any]) -> str:
    """When, where and how it was measured. The command is shown without the paths of that machine."""
    command = re.sub(r" --(json|html|data|resume)[ =]('[^']*'|\S+)", "", results["command"])
    versions, machine = results["versions"], results["machine"]
    rounds = f"{results['rounds']} rounds of {results['seconds']:g} s"
    ottla = versions.get("ottla", "Ottla")
    # A program that was built from a repository names its commit.
    if "(" not in ottla:
        ottla += f" ({versions.get('commit of the sources', 'unknown')})"
    return (
        f"{results['date'][:10]}, {machine['cores']} cores ({machine['CPU']}), {machine['memory']}, {machine['kernel']}, {machine['file system of the data'].split()[0]}; "
        f"{ottla}, Apache Kafka {versions.get('kafka', '(not measured)')}; `{command}`, {rounds}"
        + (", interrupted." if results["interrupted"] else ".")
    )


def table(results: dict[str, Any]) -> str:
    """The tables of the generator's workloads."""
    lines = [
        origin(results),
        "",
        "| workload | main figure | Kafka | Ottla | ratio | floor |",
        "|---|---|---|---|---|---|",
    ]
    # The main figures are those that have a goal. Each figure stands in only one of the tables.
    floors = {source: goals.floor(results, goal) for goal in goals.GOALS for source in goal.sources}
    others = ["", "| workload | other figure | Kafka | Ottla | ratio |", "|---|---|---|---|---|", warm_up(results)]
    for workload in main_table.others(results):
        measured = [((workload["name"], key), cells) for key, cells in compared(workload)]
        lines += rows(workload, [[*cells, floors[source]] for source, cells in measured if source in floors])
        others += rows(workload, [cells for source, cells in measured if source not in floors] + failures(workload))
    lines += others
    return "\n".join(lines)


def warm_up(results: dict[str, Any]) -> str:
    took = {side["broker"]: side["warmed_up"] for side in results["brokers"] if side["warmed_up"]}
    cells = [f"{took[kind]['seconds']:.0f}{'' if took[kind]['steady'] else ' (not steady)'}" if kind in took else "-" for kind in ("kafka", "ottla")]
    return f"| load before the first measurement | until CPU per GB was steady, s | {cells[0]} | {cells[1]} | - |"


def compared(workload: dict[str, Any]) -> Iterator[tuple[str, list[str]]]:
    """The key of each measured figure, and its cells: label, Kafka, Ottla and ratio."""
    for figure in workload["figures"]:
        if figure["better"] is None:
            continue
        kafka, ottla, ratio, _ = figures.compared(workload, figure)
        if kafka is None and ottla is None:
            continue
        medians = [figures.shown(side.median) if side else "-" for side in (kafka, ottla)]
        label = f"{cell(figure['label'])}, {figure['unit']}"
        yield figure["key"], [label, *medians, f"{ratio:.2f}" if ratio is not None else "-"]


def failures(workload: dict[str, Any]) -> list[list[str]]:
    failed = sum(1 for run in workload["runs"] if run["failed"])
    return [[f"{failed} of {len(workload['runs'])} runs failed", "", "", ""]] if failed else []


def rows(workload: dict[str, Any], cells_of_rows: list[list[str]]) -> list[str]:
    """Only the first row names the workload."""
    title = cell(f"{workload['title']} ({contenders.GUARANTEES[workload['guarantee']]['title']})")
    return [f"| {'' if number else title} | {' | '.join(cells)} |" for number, cells in enumerate(cells_of_rows)]


def cell(text: str) -> str:
    return text.replace("|", "\\|")
