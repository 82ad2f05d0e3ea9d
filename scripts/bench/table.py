"""Writes the measurement as text for a terminal: first the main table and the goals, then each workload, then failures and warnings. Does no IO."""

from . import contenders, figures, goals, interval, main_table


def lines(results):
    yield from head(results)
    if rival(results) == "Kafka":
        for workloads, part in ((main_table.own, main_table.lines), (main_table.others, goal_lines)):
            if workloads(results):
                yield ""
                yield from part(results)
    for workload in results["workloads"]:
        yield ""
        yield from workload_lines(workload, rival(results))
    yield ""
    yield from notes(results)


def rival(results):
    """What Ottla was compared with."""
    return "old" if "old program" in results["versions"] else "Kafka"


def head(results):
    machine, versions = results["machine"], results["versions"]
    yield f"Ottla and {contenders.NAMES[rival(results).lower()]} on this machine, {results['date']}, {results['mode']}: {results['rounds']} rounds, {results['seconds']:g} s each; {warmed_up(results)}"
    yield ", ".join(f"{key} {value}" for key, value in machine.items())
    yield ", ".join(f"{key}: {value}" for key, value in versions.items())
    yield "Order A B A B. Medians, in brackets lowest to highest. A ratio above 1 is good for Ottla. MB, GB: 10^6, 10^9 bytes of records."
    if results["interrupted"]:
        yield "INTERRUPTED: not everything was measured."


def warmed_up(results):
    """How long the warm-up of each broker took."""
    if not main_table.others(results):
        return "each load warms the brokers itself"
    told = [
        f"{contenders.NAMES[side['broker']]} {side['warmed_up']['seconds']:.0f} s{'' if side['warmed_up']['steady'] else ' (and was not steady then)'}" for side in results["brokers"]
        if side["warmed_up"]
    ]
    return f"warm-up until the figures were steady: {', '.join(told) or 'none'}"


def goal_lines(results):
    yield f"{'goal':<62} {'at least':>8} {'aim':>5} {'figure':>7}  {'verdict':<13} of"
    for v in goals.verdicts(results):
        figure = f"{v.figure:.2f}" if v.figure is not None else "-"
        medians = f": Kafka {v.kafka}, Ottla {v.ottla}, floor {goals.floor(results, v.goal)}" if v.figure is not None else ""
        yield f"{v.goal.title:<62} {v.goal.least:>8g} {v.goal.aim:>5g} {figure:>7}  {v.word:<13} {v.of}{medians}"


def ranged(summary, wide=True):
    if summary is None:
        return "-"
    text = figures.shown(summary.median)
    return f"{text} [{figures.shown(summary.low)}-{figures.shown(summary.high)}]" if wide and len(summary.values) > 1 else text


def workload_lines(workload, other="Kafka"):
    guarantee = contenders.GUARANTEES[workload["guarantee"]]["title"]
    yield f"{workload['name']}: {workload['title']} ({guarantee})"
    yield f"    {'':<58} {other:>26} {'Ottla':>26} {'ratio':>7}"
    measured = False
    for figure in workload["figures"]:
        kafka, ottla, ratio, _ = figures.compared(workload, figure)
        if kafka is None and ottla is None:
            continue
        measured = True
        label = f"{figure['label']}, {figure['unit']}"
        told = f"{ratio:>7.2f} {figures.ratio_name(figure['better'], other)}" if ratio is not None else f"{'-':>7}"
        if other == "old" and (known := interval.of(figures.ratios(workload, figure))):
            told += f" ({known})"
        yield f"    {label:<58} {ranged(kafka):>26} {ranged(ottla):>26} {told}"
    if not measured:
        yield "    no figures"
    for run in workload["runs"]:
        if run["failed"]:
            yield f"    FAILED: {run['broker']}, round {run['round']}: {' '.join(run['failed'].split())}"


def notes(results):
    """Each warning once, with the number of times it occurred."""
    counted = {}
    for workload in results["workloads"]:
        for run in workload["runs"]:
            for warning in run["warnings"]:
                counted.setdefault(f"{workload['name']}, {run['broker']}", []).append(warning)
    if counted:
        yield "Warnings:"
    for who, warnings in counted.items():
        for warning in warnings:
            yield f"    {who}: {warning}"
    yield from results["remarks"]
    yield f"Again: {results['command']}"
    for side in results["brokers"]:
        settings = " ".join(f"{key}={value}" for key, value in sorted(side["settings"].items()))
        yield f"{contenders.NAMES[side['broker']]}: {side['command']}"
        yield f"    with {settings}"


def failures(results):
    return sum(1 for workload in results["workloads"] for run in workload["runs"] if run["failed"])
