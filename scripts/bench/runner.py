"""Runs the measurement: starts both brokers, warms them up, and runs each workload in rounds (A B A B).

If a run fails, its reason is stored and the next run begins. Ctrl-C stops the brokers and generators, and keeps the results so far. Progress goes to standard
error. The results are a dict that can be stored as JSON.
"""

import contextlib
import dataclasses
import itertools
import os
import pathlib
import shutil
import subprocess
import sys
import time

from . import contenders, figures, generator, interval, kafka_tools, proc, warm
from .generator import LoadError
from .workloads import Workload

# If the generator uses more of a core than this, it may be the limit for a figure.
BUSY_GENERATOR = 0.95
# A run counts as disturbed if other programs use more cores than this, or if a hypervisor takes more.
BUSY_OTHERS, BUSY_STOLEN = 0.5, 0.05
# A run is made again if a hypervisor took more cores than this during one of its loads.
SPOILED_STOLEN = 0.1
# Seconds of a run in addition to its loads, to delete topics and to write data to the disk.
OVERHEAD_S = 2.0
# A broker that ends during a measurement is started again, but at most this often in total.
MOST_STARTS = 2
# Each load runs for this part of the measured seconds before it is measured, because its connections and topic are new.
LEAD = 0.25
# A part of Kafka's message for NOT_LEADER_OR_FOLLOWER.
NOT_SERVED_YET = "this error indicates that the broker is not the current leader"
# A load may take this much longer than planned, for connections, the topic and the last acknowledgements. Then it is stopped.
PATIENCE_S = 120
FAILURES = (LoadError, contenders.oracle.BrokerError, OSError, subprocess.SubprocessError)
# The default of --long-seconds.
LONG_S = 300.0
# Ottla compiles nothing while it runs. So in the main table, it gets only this part of Kafka's warm-up.
OTTLA_WARMUP = 0.1


@dataclasses.dataclass
class Settings:
    """The settings of a measurement. `kinds` are the brokers in the order of a round. `warmup` is the shortest warm-up in seconds. `thorough` adds points that
    are only needed for plots. `repeat_s` is the time for runs that are made again. `old` is the program of the kind "old"."""

    kinds: tuple
    rounds: int
    seconds: float
    warmup: float
    thorough: bool
    generator: list
    data: pathlib.Path
    repeat_s: float = 0
    long_s: float = LONG_S
    old: str | None = None
    # Whether more rounds follow until the ratio is known well enough.
    until_certain: bool = False

    def rounds_of(self, workload):
        # Two programs of Ottla differ so little that one round says nothing.
        return 1 if workload.longest_s and not self.old else self.rounds

    def seconds_of(self, workload):
        return min(workload.longest_s, self.long_s) or self.seconds

    def warmup_of(self, workload, kind):
        return self.warmup * workload.warmup_part * (1 if kind == "kafka" else OTTLA_WARMUP)


class Progress:
    """Prints progress on standard error: the current step, its result, and the remaining time."""

    def __init__(self, plan_s, stream=None):
        self.stream, self.plan_s, self.planned_done, self.began = stream or sys.stderr, plan_s, 0.0, time.monotonic()

    def say(self, text):
        print(text, file=self.stream, flush=True)

    def left(self):
        """The remaining time as text. It is estimated from the plan and from how long the finished part took compared with the plan."""
        took = time.monotonic() - self.began
        factor = min(max(took / self.planned_done, 0.3), 3.0) if self.planned_done > 20 else 1.0
        left = max(self.plan_s - self.planned_done, 0) * factor
        return f"about {left / 60:.0f} min left" if left >= 90 else f"about {left:.0f} s left"


class Run:
    """One run of a workload on one broker. A workload's function uses its methods. Stores every command and result. Its topics' names begin with `name`."""

    def __init__(self, settings, broker, kind, name, guarantee="written", rates=None):
        self.broker, self.kind, self.name, self.guarantee, self.rates = broker, kind, name, guarantee, rates
        self.seconds, self.lead, self.thorough = settings.seconds, settings.seconds * LEAD, settings.thorough
        self.topics = []
        self.generator = generator.Generator(settings.generator)
        self.steps, self.warnings, self.running = [], [], []
        # For a load of the main table: how long it must warm the broker first, and what the table must say about its figures.
        self.warmup_s, self.doubts = 0, []

    @property
    def bootstrap(self):
        return self.broker.bootstrap

    def warn(self, text):
        self.warnings.append(text)

    def doubt(self, text):
        self.doubts.append(text)
        self.warn(text)

    def own_peak(self, name):
        return self.rates[name][self.kind]

    def lower_peak(self, name):
        return min(self.rates[name].values())

    def load(self, step, seconds=None, warmup_seconds=None, **options):
        return self.bench("load", step, **self.times(seconds, warmup_seconds), **options)

    def times(self, seconds=None, warmup_seconds=None):
        return {"seconds": self.seconds if seconds is None else seconds, "warmup_seconds": self.lead if warmup_seconds is None else warmup_seconds}

    def topic(self, name):
        """A topic for this run only. It is deleted at the end."""
        name = f"{self.name}-{name}"
        if name not in self.topics:
            self.topics.append(name)
        return name

    def with_topic(self, subcommand, options):
        """The options, with the topic's name and the topic configuration for the guarantee."""
        if "topic" in options:
            options = {**options, "topic": self.topic(options["topic"])}
        if subcommand == "load":
            configs = [f"{key}={value}" for key, value in contenders.GUARANTEES[self.guarantee]["topic"].items()]
            options = {**options, "topic_config": [*options.get("topic_config", []), *configs]}
        return options

    def delete_topics(self):
        try:
            self.broker.delete_topics(self.topics)
        except FAILURES as e:
            self.warn(f"cannot delete topics, so they stay on the disk: {e}")
        self.topics.clear()

    def read(self, step, **options):
        return self.bench("read", step, **options)

    def bench(self, subcommand, step, **options):
        """Runs one load. In Kafka, the leaders of a new topic may refuse requests although the metadata names them. Then the load begins a second time, and
        this is stored."""
        try:
            return self.once(subcommand, step, options)
        except LoadError as e:
            if subcommand != "load" or NOT_SERVED_YET not in str(e) or self.broker.dead():
                raise
            self.abandon()
            self.steps.append({"step": f"{step}, begun again", "command": str(e), "answer": None, "machine": None})
            time.sleep(1)
            return self.once(subcommand, step, options)

    def once(self, subcommand, step, options):
        watch = proc.Watch(self.broker.pid)
        running = self.begin(subcommand, options)
        answer = self.end(running, options)
        self.note(step, running, answer, watch)
        return answer

    def begin(self, subcommand, options):
        running = self.generator.start(subcommand, self.broker, self.with_topic(subcommand, options))
        self.running.append(running)
        return running

    def end(self, running, options):
        within_s = options.get("seconds", 0) + options.get("warmup_seconds", 0) + PATIENCE_S
        answer = self.generator.finish(running, within_s, self.broker.dead)
        self.running.remove(running)
        return answer

    def load_with_read(self, step, load, read):
        """Runs a load, and during its measured time a read of old records. Returns both results."""
        load = {**load, **self.times()}
        watch = proc.Watch(self.broker.pid)
        loading = self.begin("load", load)
        time.sleep(self.lead)
        reading = self.begin("read", read)
        old, live = self.end(reading, read), self.end(loading, load)
        self.note(f"{step}, tail", loading, live, watch)
        self.note(f"{step}, old records", reading, old, None)
        return live, old

    def kafka_tool(self, tool, *arguments):
        """Returns the output of one of Kafka's tools, with the broker's use of CPU and memory: Watch.seen() and peak_rss_bytes."""
        proc.reset_peak(self.broker.pid)
        watch = proc.Watch(self.broker.pid)
        running = kafka_tools.start(tool, *arguments)
        self.running.append(running)
        out = running.output(20 * self.seconds + PATIENCE_S, self.broker.dead)
        self.running.remove(running)
        seen = {**watch.seen(), "peak_rss_bytes": proc.memory_bytes(self.broker.pid)[1]}
        self.steps.append({"step": tool, "command": kafka_tools.shown(tool, *arguments), "output": out[-1500:], "machine": seen})
        self.note_disturbance(tool, seen)
        return out, seen

    def note(self, step, running, answer, watch):
        seen = watch.seen() if watch else None
        self.steps.append({"step": step, "command": generator.shown(running.argv, self.broker), "answer": answer, "machine": seen})
        cores = figures.generator_cores(answer)
        if cores is not None and cores > BUSY_GENERATOR:
            self.warn(f"{step}: the generator kept {cores:.2f} cores busy, so it may limit this figure, and it takes CPU time from the broker")
        self.note_disturbance(step, seen)

    def note_disturbance(self, step, seen):
        if seen and seen["others_cores"] > BUSY_OTHERS:
            self.warn(f"{step}: {seen['others_cores']:.2f} cores were used by others (other programs, or the kernel while it writes the page cache)")
        if seen and seen["stolen_cores"] > BUSY_STOLEN:
            self.warn(f"{step}: a hypervisor took {seen['stolen_cores']:.2f} cores")

    def broker_memory(self):
        return proc.memory_bytes(self.broker.pid)[0]

    def forget_caches(self):
        how = proc.forget_files(self.broker.data_folder())
        self.steps.append({"step": "cold cache", "command": how, "answer": None, "machine": None})

    def settled_disk_bytes(self, seconds):
        """The disk space of the broker's folder, after some time for deletions."""
        time.sleep(seconds)
        return proc.used_bytes(self.broker.data_folder())

    def abandon(self):
        for running in self.running:
            running.stop()
        self.running.clear()


class Runner:
    """`make` creates brokers. Tests use their own function."""

    def __init__(self, settings, chosen, make=contenders.make, stream=None):
        self.settings, self.chosen, self.make = settings, chosen, make
        self.progress = Progress(plan_s(chosen, settings), stream)
        self.workloads, self.interrupted, self.repeat_s = [], False, settings.repeat_s
        # By kind of broker: the running one, the number of starts, and the facts for the report.
        self.running, self.starts, self.brokers = {}, {}, {}
        self.uses_generator = not all(workload.main for workload in chosen)
        # The pairs of a broker and a workload that has run on it.
        self.warmed = set()

    def all(self, save=lambda: None):
        """Measures everything and returns the workloads in the stored form. Calls `save` after each run. After Ctrl-C, returns the results so far."""
        try:
            if self.uses_generator:
                self.warm_up_all()
            for at, workload in enumerate(self.chosen, 1):
                kept = {"name": workload.name, "title": workload.title, "guarantee": workload.guarantee, "figures": [dataclasses.asdict(figure) for figure in workload.figures], "runs": []}
                self.workloads.append(kept)
                self.rounds(workload, kept, f"[{at}/{len(self.chosen)}] {workload.name}", save)
        except KeyboardInterrupt:
            self.interrupted = True
            self.progress.say("interrupted: stopping the brokers, and showing the results so far")
        finally:
            for broker in self.running.values():
                broker.end()
        return self.workloads

    def warm_up_all(self):
        """Warms up all brokers before the first measurement, because both must run while one is measured."""
        for kind in self.settings.kinds:
            try:
                self.broker(kind)
            except FAILURES as e:
                # The first run tries again, and stores the reason if that also fails.
                self.progress.say(f"{kind} FAILED: {e}")
            self.progress.planned_done += self.settings.warmup

    def broker(self, kind):
        """Returns a warm broker of this kind. Starts one if none is running."""
        broker = self.running.get(kind)
        if broker and not broker.dead():
            return broker
        if broker:
            self.running.pop(kind).end()
        if self.starts.get(kind, 0) == MOST_STARTS:
            raise LoadError(f"{kind} has ended or failed {MOST_STARTS} times and is not started again")
        self.starts[kind] = self.starts.get(kind, 0) + 1
        folder = self.settings.data / f"{kind}-{self.starts[kind]}"
        shutil.rmtree(folder, ignore_errors=True)
        broker = self.node(kind, folder)
        try:
            broker.start()
            warmed_up = self.warm_up(broker, kind) if self.uses_generator else None
        except BaseException:
            broker.end()
            raise
        self.running[kind] = broker
        self.brokers[kind] = {"command": contenders.shown_command(broker), "settings": broker.properties(), "warmed_up": warmed_up}
        return broker

    def node(self, kind, folder):
        broker = self.make(kind, folder)
        if kind == "old":
            broker.program = self.settings.old
        return broker

    def warm_up(self, broker, kind):
        self.progress.say(f"{kind} warms up, for {self.settings.warmup:g} s at least, {self.progress.left()}")
        ctx = Run(self.settings, broker, kind, "warm-up")
        try:
            warmed_up = warm.warm_up(ctx, self.settings.warmup)
        finally:
            ctx.abandon()
        self.progress.say(f"    {'steady' if warmed_up['steady'] else 'NOT steady'} after {warmed_up['seconds']:.0f} s")
        return warmed_up

    @contextlib.contextmanager
    def broker_for(self, workload, kind):
        if not workload.own_nodes:
            yield self.broker(kind)
            return
        nodes = [self.node(kind, self.settings.data / f"{kind}-node-{number + 1}") for number in range(workload.own_nodes)]
        broker = contenders.Cluster(nodes) if len(nodes) > 1 else nodes[0]
        try:
            broker.start()
            yield broker
        finally:
            broker.end()

    def rounds(self, workload, kept, title, save):
        rounds = self.settings.rounds_of(workload)
        for number in itertools.count(1):
            if number > rounds and not (self.settings.until_certain and interval.needs_more_rounds(kept)):
                return
            for kind in self.settings.kinds:
                self.progress.say(f"{title} ({workload.title}; {contenders.GUARANTEES[workload.guarantee]['title']}), {kind}, round {number} of {max(number, rounds)}, {self.progress.left()}")
                run = self.calmest(workload, kind, number)
                kept["runs"].append(run)
                save()
                self.progress.planned_done += planned_s(workload, self.settings, kind, number)
                self.progress.say("    " + (f"FAILED: {run['failed']}" if run["failed"] else told(workload, run["figures"])))
                for warning in run["warnings"]:
                    self.progress.say(f"    note: {warning}")

    def calmest(self, workload: Workload, kind: str, number: int) -> dict:
        """Makes a run, and up to two more while a hypervisor disturbs them. Returns the one that it disturbed least, whatever its figures, or one that failed."""
        runs = [self.attempt(workload, kind, number, 1)]
        while len(runs) < 3 and not runs[-1]["failed"] and stolen_cores(runs[-1]) > SPOILED_STOLEN and self.repeat_s > 0:
            self.progress.say(f"    a hypervisor took {stolen_cores(runs[-1]):.2f} cores, so this run is made again")
            runs.append(self.attempt(workload, kind, number, len(runs) + 1))
            self.repeat_s -= runs[-1]["seconds"]
        return {**(runs[-1] if runs[-1]["failed"] else min(runs, key=stolen_cores)), "attempts": len(runs)}

    def attempt(self, workload: Workload, kind: str, number: int, attempt: int) -> dict:
        run = {"broker": kind, "round": number, "figures": {}, "steps": [], "warnings": [], "failed": None}
        began = time.monotonic()
        try:
            rates = {name: self.sustained(name) for name in workload.needs}
            with self.broker_for(workload, kind) as broker:
                name = f"{workload.name}-{number}" + (f"-{attempt}" if attempt > 1 else "")
                self.one(workload, Run(self.settings, broker, kind, name, workload.guarantee, rates), run)
        except FAILURES as e:
            run["failed"] = str(e)
        return {**run, "seconds": round(time.monotonic() - began, 2)}

    def one(self, workload: Workload, ctx: Run, run: dict) -> None:
        """Runs the workload on a warm broker. Stores the results in `run`, also if it fails in the middle."""
        broker, ctx.seconds = ctx.broker, self.settings.seconds_of(workload)
        if (broker, workload.name) not in self.warmed:
            ctx.warmup_s = self.settings.warmup_of(workload, ctx.kind)
        # Writes the data of earlier runs to the disk now, because that would slow down this run.
        os.sync()
        run["load average"] = os.getloadavg()[0]
        for pid in broker.pids:
            proc.reset_peak(pid)
        try:
            run["figures"] = {key: value for key, value in workload.run(ctx).items() if value is not None}
            if gone := broker.dead():
                raise LoadError(gone)
            self.warmed.add((broker, workload.name))
        finally:
            ctx.abandon()
            run["steps"], run["warnings"], run["doubts"] = ctx.steps, ctx.warnings, ctx.doubts
            if not broker.dead():
                ctx.delete_topics()

    def sustained(self, name):
        """{broker: records/s} from a peak workload: the median of its rounds."""
        found = next((w for w in self.workloads if w["name"] == name), None)
        rates = {kind: got.median for kind, got in figures.by_broker(found, "rate").items()} if found else {}
        without = [kind for kind in self.settings.kinds if kind not in rates]
        if without:
            raise LoadError(f"{name} has no figure for {without[0]}, which is needed for the rate of this workload")
        return rates


def stolen_cores(run: dict) -> float:
    return max((step["machine"]["stolen_cores"] for step in run["steps"] if step["machine"]), default=0.0)


def planned_s(workload, settings, kind, number):
    """The expected duration of one run in seconds. `number` is its round."""
    seconds = settings.seconds_of(workload)
    if workload.main:
        warmup = settings.warmup_of(workload, kind) if number == 1 or workload.own_nodes else 0
        return (warmup + OVERHEAD_S if warmup else 0) + seconds + workload.extra_s
    steps = workload.steps + (workload.plot_steps if settings.thorough else 0)
    return OVERHEAD_S + steps * seconds * (1 + LEAD) + workload.extra_s


def all_runs_s(workload, settings):
    return sum(planned_s(workload, settings, kind, number + 1) for kind in settings.kinds for number in range(settings.rounds_of(workload)))


def plan_s(chosen, settings):
    warmup = 0 if all(workload.main for workload in chosen) else settings.warmup
    return len(settings.kinds) * warmup + sum(all_runs_s(workload, settings) for workload in chosen)


def told(workload, found):
    """The first figures of a run in one line, and how busy the generator was."""
    shown = [f for f in workload.figures if f.key in found and (f.better or f.unit == "cores")]
    return ", ".join(f"{f.label} {figures.shown(found[f.key], f.unit)}" for f in shown[:4] + [f for f in shown[4:] if f.unit == "cores"]) or "no figures"
