"""Writes the results as Markdown tables, for the documentation. Does no IO."""

from typing import Any

from . import contenders, figures, goals


def table(results: dict[str, Any]) -> str:
    versions, machine = results["versions"], results["machine"]
    rounds = f"{results['rounds']} rounds of {results['seconds']:g} s"
    ottla = versions.get("ottla", "Ottla")
    # A program that was built from a repository names its commit.
    if "(" not in ottla:
        ottla += f" ({versions.get('commit of the sources', 'unknown')})"
    lines = [
        f"{results['date'][:10]}, {machine['cores']} cores ({machine['CPU']}), {machine['memory']}, {machine['kernel']}, {machine['file system of the data'].split()[0]}; "
        f"{ottla}, Apache Kafka {versions.get('kafka', '(not measured)')}; `{results['command']}`, {rounds}"
        + (", interrupted." if results["interrupted"] else "."),
        "",
        "| in short | Kafka | Ottla | ratio | floor |",
        "|---|---|---|---|---|",
    ]
    for v in goals.verdicts(results):
        if v.figure is not None and v.goal is not goals.NOTHING_BELOW:
            lines.append(f"| {v.goal.subject} | {v.kafka} | {v.ottla} | {v.figure:.2f} | {goals.floor(results, v.goal)} |")
    lines += ["", "| workload | figure | Kafka | Ottla | ratio |", "|---|---|---|---|---|", warm_up(results)]
    for workload in results["workloads"]:
        lines += rows(workload)
    return "\n".join(lines)


def warm_up(results: dict[str, Any]) -> str:
    took = {side["broker"]: side["warmed_up"] for side in results["brokers"]}
    cells = [f"{took[kind]['seconds']:.0f}{'' if took[kind]['steady'] else ' (not steady)'}" if kind in took else "-" for kind in ("kafka", "ottla")]
    return f"| load before the first measurement | until CPU per GB was steady, s | {cells[0]} | {cells[1]} | - |"


def rows(workload: dict[str, Any]) -> list[str]:
    title = cell(f"{workload['title']} ({contenders.GUARANTEES[workload['guarantee']]['title']})")
    found = []
    for figure in workload["figures"]:
        if figure["better"] is None:
            continue
        kafka, ottla, ratio, _ = figures.compared(workload, figure)
        if kafka is None and ottla is None:
            continue
        medians = [figures.shown(side.median) if side else "-" for side in (kafka, ottla)]
        found.append(f"| {'' if found else title} | {cell(figure['label'])}, {figure['unit']} | {medians[0]} | {medians[1]} | {f'{ratio:.2f}' if ratio is not None else '-'} |")
    failed = sum(1 for run in workload["runs"] if run["failed"])
    if failed:
        found.append(f"| {'' if found else title} | {failed} of {len(workload['runs'])} runs failed | | | |")
    return found


def cell(text: str) -> str:
    return text.replace("|", "\\|")
