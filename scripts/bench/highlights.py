"""What a visitor sees first: README's rows, and the two plots of the benchmark page. Does no IO."""

from typing import Any

from . import figures, main_table, page, plots

# The label of a row, and its workload, figure and unit.
README_ROWS = {
    "memory at 10,000 records/s": ("librdkafka", "memory", "MB"),
    "processor time at 10,000 records/s": ("librdkafka", "cores", "cores"),
    "throughput with fsync of every write": ("java-64k-synced", "throughput", "MB/s"),
}
# The file of a plot, and its figure, unit and title.
PLOTS = {
    "benchmark-cpu.svg": ("cpu", "CPU-s/GB", "broker CPU seconds per GB"),
    "benchmark-memory.svg": ("memory", "MB", "peak memory in MB"),
}


def readme_table(results: dict[str, Any], before: str) -> str:
    """Renews the rows that were measured. The others stay as they are in `before`."""
    workloads = {workload["name"]: workload for workload in results["workloads"]}
    rows = {line.split("|")[1].strip(): line for line in before.splitlines()}
    for label, (name, key, unit) in README_ROWS.items():
        medians = plots.medians(workloads[name], key) if name in workloads else {}
        if "ottla" in medians:
            cells = [figures.shown(medians.get(kind), unit) for kind in ("ottla", "kafka")]
            rows[label] = f"| {label} | {' | '.join(cells)} |"
    return "\n".join(rows.values())


def plot_files(results: dict[str, Any]) -> dict[str, str]:
    """The plots for which something was measured, by the names of their files."""
    files = {}
    for file, (key, unit, title) in PLOTS.items():
        shown = [one for one in main_table.own(results) if any(row.key == key for row in main_table.ROWS[one["name"]])]
        rows = [(f"{workload['name']}: {title}", figures.by_broker(workload, key)) for workload in shown]
        if plot := plots.bars(rows, unit, title):
            style = f"<style>{page.STYLE}svg {{ background: var(--card); }}</style>"
            files[file] = plot.replace(">", f' width="{plots.WIDTH}">{style}', 1) + "\n"
    return files
