"""Shared parts of the tests: brokers that are sleeping processes, a generator that answers at once, and a measurement with both."""

import contextlib
import io
import os
import pathlib
import subprocess
import sys
import tempfile
from unittest import mock

from .. import cli, contenders, runner, workloads

FAKE_GENERATOR = [sys.executable, str(pathlib.Path(__file__).with_name("fake_generator.py"))]


class SleepingBroker:
    """A process that does nothing and can be stopped. Its port tells the fake generator which broker it stands for."""

    made = []

    def __init__(self, kind, folder):
        self.name, self.folder = kind, folder
        self.bootstrap = f"127.0.0.1:{1 if kind == 'kafka' else 2}"
        self.process, self.topics_deleted, self.configured = None, [], []
        SleepingBroker.made.append(self)

    def start(self):
        (self.folder / "data").mkdir(parents=True, exist_ok=True)
        self.process = subprocess.Popen(["sleep", "600"])

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    end = stop

    def delete_topics(self, names):
        self.topics_deleted += names

    def configure_topic(self, name, configs):
        self.configured.append((name, configs))

    dead = contenders.Contender.dead
    pids = contenders.Contender.pids
    data_folder = contenders.Contender.data_folder

    @property
    def pid(self):
        return self.process.pid

    def log_tail(self, _lines):
        return "the last words"

    def command(self, properties):
        return ["serve", str(properties)]

    def properties(self):
        return {"node.id": "1"}


def settings(folder, rounds=2, kinds=contenders.ORDER, thorough=True, warmup=0, repeat_s: float = 0):
    return runner.Settings(kinds, rounds, 0.2, warmup, thorough, FAKE_GENERATOR, pathlib.Path(folder), repeat_s)


@contextlib.contextmanager
def fault(text):
    with mock.patch.dict(os.environ, FAKE_FAULT=text):
        yield


def run(names, **changes):
    """A Runner that has measured these workloads (and those that they need), and its output."""
    SleepingBroker.made = []
    said = io.StringIO()
    with tempfile.TemporaryDirectory(prefix="bench-test-") as folder, mock.patch("bench.proc.forget_files", return_value="nothing was dropped: a test"):
        taken = runner.Runner(settings(folder, **changes), workloads.chosen("full", names), make=SleepingBroker, stream=said)
        taken.all()
    return taken, said.getvalue()


def results(names, interrupted=False, **changes):
    """A measurement in the stored form."""
    taken, _ = run(names, **changes)
    return {
        "format": cli.FORMAT, "date": "2026-01-02 03:04 UTC", "ended": "2026-01-02 03:05 UTC", "mode": "full", "rounds": 2, "seconds": 0.2, "warmup_seconds": 0,
        "interrupted": interrupted, "command": "scripts/bench.sh --full",
        "machine": {
            "cores": "2", "CPU": "a processor", "memory": "4.0 GiB", "kernel": "Linux 6.1", "machine": "a box", "file system of the data": "ext4 (rw)", "disk": "/dev/vda",
            "load average before": "0.00 0.00 0.00", "open files allowed": "1024",
        },
        "versions": {"kafka": "4.3.0", "java": "17", "ottla": "ottla 8.0.0", "commit of the sources": "0123456789ab"}, "remarks": list(cli.REMARKS),
        "brokers": [{"broker": kind, **side} for kind, side in taken.brokers.items()], "workloads": taken.workloads,
    }
