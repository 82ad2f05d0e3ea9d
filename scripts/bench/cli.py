"""The command line: chooses workloads, durations and output files, runs the measurement, and sets the exit code."""

import argparse
import contextlib
import datetime
import json
import os
import pathlib
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile

from . import contenders, floors, markdown, page, proc, runner, table, workloads

ROOT = contenders.ROOT
FORMAT = 2
# Number of rounds, and measured seconds per run.
MODES = {"short": (2, 8.0), "full": (2, 12.0)}
# The shortest warm-up of a broker. Java has compiled the important code after about 90 seconds.
WARMUP_S = 90.0
# With less free space, a run at full speed may fill the disk.
ENOUGH_FREE_BYTES = 30e9
REMARKS = (
    "Both brokers get the same settings. Everything else has the broker's default. Kafka runs with the Java options of its own start script.",
    "Both brokers run all the time, but only one has load. Topics are deleted after each run, so that the disk does not fill up.",
    "A broker is warm when its CPU time per GB has changed by less than 5 % for a while.",
    "Broker CPU is the user and system time of the broker's process during the measured time, from /proc. The work of kernel threads is not included, for example writing the page "
    "cache to the disk, which Kafka relies on. It is part of 'cores used by others' in each step.",
    "Memory is the resident memory of the broker's process. It does not include the page cache.",
    "The load generators run on the same machine as the brokers, so the results also show the generators' CPU use.",
    "Without syncs, Kafka lets the kernel decide when data goes to the disk. Ottla syncs in the background, after each MiB, but at most every 50 ms.",
    "Requests are Produce and Fetch requests. A broker that answers faster gets more of them, so CPU per request must be compared together with CPU.",
    "Latencies begin at the time for which a record was scheduled. So if a broker stalls, the records that had to wait count too.",
    "Half load is half of the peak of the slower broker, and the same rate for both. The peak is the median of the workload 'peak' or 'peak-synced' in this measurement.",
    "Consumers start without a delay: group.initial.rebalance.delay.ms is 0 for both brokers.",
)


class Usage(Exception):
    """The request is not possible. The message says why, and what to do instead."""


def parser():
    p = argparse.ArgumentParser(
        prog="scripts/bench.sh", description="Compares Ottla and Apache Kafka with the same load and the same guarantees, after a warm-up, and prints one table. "
        "The goals come first; a ratio above 1 is good for Ottla.", epilog="Exit code: 0: everything was measured, whether the goals are reached or not. 1: something failed. 2: wrong arguments. 130: interrupted.",
    )
    mode = p.add_mutually_exclusive_group()
    mode.add_argument("--short", dest="mode", action="store_const", const="short", help="only the workloads for the goals, within half an hour (default)")
    mode.add_argument("--full", dest="mode", action="store_const", const="full", help="every workload, longer, within an hour")
    p.add_argument("--only", nargs="+", default=[], metavar="NAME", help="only these workloads, and those that they need")
    p.add_argument("--list", action="store_true", help="print the workloads and their duration, without measuring")
    p.add_argument("--rounds", type=int, help="runs of each workload on each broker (2)")
    p.add_argument("--seconds", type=float, help="measured seconds per run (8; with --full 12)")
    p.add_argument("--warmup", type=float, default=WARMUP_S, help="the shortest warm-up of each broker in seconds (90); it continues until the broker's CPU use is steady")
    p.add_argument("--repeat-minutes", type=float, default=0, metavar="N", help="spend up to N more minutes to repeat runs that a hypervisor has disturbed (0)")
    p.add_argument("--brokers", default="kafka,ottla", help="kafka, ottla or both (kafka,ottla)")
    p.add_argument("--data", metavar="FOLDER", help="where the brokers' data goes (beside the results); choose a disk, not memory")
    p.add_argument("--json", metavar="FILE", help="the file for the results (bench-results/DATE/results.json)")
    p.add_argument("--html", metavar="FILE", help="the file for the HTML page (bench-results/DATE/report.html)")
    p.add_argument("--generator", metavar="COMMAND", help="use this load generator instead of 'OTTLA_BIN bench', for example from another build")
    p.add_argument("--publish", action="store_true", help="also write the table to docs/benchmarks.md")
    p.add_argument("--readme", metavar="FILE", help="print the Markdown table of a results file, without measuring")
    p.add_argument("--report", metavar="FILE", help="print the table of a results file (and write --html), without measuring")
    p.set_defaults(mode="short")
    return p


def main(arguments=None):
    args = parser().parse_args(arguments)
    try:
        if args.readme:
            print(markdown.table(stored(args.readme)))
            return 0
        if args.report:
            return report(args)
        return measure(args, sys.argv[1:] if arguments is None else arguments)
    except Usage as e:
        print(f"scripts/bench.sh: {e}", file=sys.stderr)
        return 2


def stored(path):
    try:
        results = json.loads(pathlib.Path(path).read_text())
    except (OSError, ValueError) as e:
        raise Usage(f"{path} cannot be read as a results file: {e}") from e
    if not isinstance(results, dict) or results.get("format") != FORMAT:
        raise Usage(f"{path} is not a results file of format {FORMAT}: use a file from scripts/bench.sh --json")
    return results


def report(args):
    results = stored(args.report)
    print("\n".join(table.lines(results)))
    if args.html:
        pathlib.Path(args.html).write_text(page.page(results))
    return 0


def measure(args, arguments):
    rounds, seconds = (preset if given is None else given for given, preset in zip((args.rounds, args.seconds), MODES[args.mode], strict=True))
    warmup = args.warmup
    if rounds < 1 or seconds <= 0 or warmup < 0:
        raise Usage("--rounds is at least 1, --seconds more than 0, --warmup not below 0")
    kinds = tuple(kind for kind in contenders.ORDER if kind in args.brokers.split(","))
    if not kinds or set(args.brokers.split(",")) - set(contenders.ORDER):
        raise Usage(f"--brokers {args.brokers}: kafka, ottla, or both with a comma between them")
    try:
        chosen = workloads.chosen(args.mode, args.only)
    except ValueError as e:
        raise Usage(str(e)) from e
    thorough = args.mode == "full"
    if args.list:
        print("\n".join(listed(chosen, kinds, rounds, seconds, warmup, thorough)))
        return 0
    for kind in kinds:
        if why := contenders.available(kind):
            raise Usage(f"{kind} cannot be measured: {why}; use --brokers to measure only one broker")
    if any(workload.kafka_jars for workload in chosen) and (why := contenders.available("kafka")):
        raise Usage(f"kafka-tools needs Kafka's jars: {why}")
    folder = ROOT / "bench-results" / datetime.datetime.now().strftime("%Y-%m-%d-%H%M%S")
    files = {"json": pathlib.Path(args.json or folder / "results.json"), "html": pathlib.Path(args.html or folder / "report.html")}
    for file in files.values():
        file.parent.mkdir(parents=True, exist_ok=True)
    data_root = pathlib.Path(args.data or files["json"].parent)
    data_root.mkdir(parents=True, exist_ok=True)
    data = pathlib.Path(tempfile.mkdtemp(prefix="bench-data-", dir=data_root.resolve()))
    program = shlex.split(args.generator) if args.generator else [contenders.oracle.Ottla.binary(None), "bench"]
    settings = runner.Settings(kinds, rounds, seconds, warmup, thorough, program, data, 60 * args.repeat_minutes)
    try:
        results = take(settings, chosen, args.mode, arguments)
    finally:
        shutil.rmtree(data, ignore_errors=True)
    code = show(results, files)
    if args.publish and code == 0:
        subprocess.run([sys.executable, ROOT / "scripts" / "doc_tables.py", "bench", files["json"]], check=True)
    return code


def listed(chosen, kinds, rounds, seconds, warmup, thorough):
    for workload in chosen:
        needs = f"; needs {', '.join(workload.needs)}" if workload.needs else ""
        took = runner.plan_s([workload], kinds, rounds, seconds, 0, thorough)
        yield f"{workload.name:<17} {contenders.GUARANTEES[workload.guarantee]['title']:<19} {took:>5.0f} s  {workload.title}{needs}"
    yield f"total with warm-up: about {runner.plan_s(chosen, kinds, rounds, seconds, warmup, thorough) / 60:.0f} min"


def take(settings, chosen, mode, arguments):
    """Runs the measurement and returns the results in the stored form."""
    proc.raise_file_limit()
    machine, remarks = proc.machine(settings.data), list(REMARKS)
    if shutil.disk_usage(settings.data).free < ENOUGH_FREE_BYTES:
        remarks.append(f"Less than {ENOUGH_FREE_BYTES / 1e9:.0f} GB were free: a fast broker may have filled the disk. --data names another folder.")
    if machine["file system of the data"].startswith(("tmpfs", "overlay")):
        remarks.append("The data was on tmpfs or overlay, where syncs are faster or slower than on a real disk. --data names another folder.")
    for remark in remarks[len(REMARKS):]:
        print(f"note: {remark}", file=sys.stderr)
    began = datetime.datetime.now(datetime.timezone.utc)
    run = runner.Runner(settings, chosen)
    run.progress.say(f"{len(chosen)} workloads, {settings.rounds} rounds, {run.progress.left()}")
    with interruptible():
        measured = run.all()
        lowest = {} if run.interrupted else floors.measure(settings, {workload.name for workload in chosen})
    return {
        "format": FORMAT, "date": began.strftime("%Y-%m-%d %H:%M UTC"), "ended": datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d %H:%M UTC"),
        "mode": mode, "rounds": settings.rounds, "seconds": settings.seconds, "warmup_seconds": settings.warmup, "interrupted": run.interrupted,
        "command": shlex.join(["scripts/bench.sh", *arguments]), "machine": machine, "versions": contenders.versions(settings.kinds), "remarks": remarks,
        "brokers": [{"broker": kind, **side} for kind, side in run.brokers.items()], "workloads": measured, "floors": lowest,
    }


@contextlib.contextmanager
def interruptible():
    """Makes SIGTERM stop the measurement like Ctrl-C, so that no broker keeps running."""

    def interrupt(*_):
        raise KeyboardInterrupt

    before = signal.signal(signal.SIGTERM, interrupt)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)


def show(results, files):
    files["json"].write_text(json.dumps(results, indent=1) + "\n")
    files["html"].write_text(page.page(results))
    print("\n".join(table.lines(results)))
    for name, file in files.items():
        print(f"{name}: {os.path.relpath(file)}")
    failed = table.failures(results)
    if failed:
        print(f"{failed} run{'s' if failed > 1 else ''} failed")
    return 130 if results["interrupted"] else 1 if failed else 0
