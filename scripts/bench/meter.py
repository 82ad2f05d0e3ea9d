"""Measures brokers while a client loads them. The client's own reports of acknowledged records begin and end the measured time, so its start does not count."""

import dataclasses
import json
import os
import re
import select
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

from . import proc
from .generator import LoadError

# A client that says nothing for so long has failed.
PATIENCE_S = 120


@dataclasses.dataclass(frozen=True)
class Sample:
    """The counters at one report of the client. `compilers` has the CPU seconds of Java's compiler threads, by their ids."""

    at: float
    records: int
    cpu_s: float
    compilers: dict[str, float]


@dataclasses.dataclass(frozen=True)
class Window:
    """The measured time. `cpu_s` is that of all nodes, without `compiler_s`: a Kafka that has run for days compiles nothing."""

    seconds: float
    records: int
    cpu_s: float
    compiler_s: float


def window(first: Sample, last: Sample) -> Window:
    if last.records <= first.records:
        raise LoadError("no record was acknowledged in the measured time")
    compiler_s = sum(used - first.compilers.get(thread, 0) for thread, used in last.compilers.items())
    return Window(last.at - first.at, last.records - first.records, max(last.cpu_s - first.cpu_s - compiler_s, 0), compiler_s)


def java_count(line: str, before: int) -> int | None:
    """The records that were acknowledged up to this line of kafka-producer-perf-test. The tool prints a record's failure, and goes on."""
    if "Exception" in line:
        raise LoadError(f"kafka-producer-perf-test: {line}")
    found = re.match(r"(\d+) records sent, .* max latency\.$", line)
    return before + int(found[1]) if found else None


def librdkafka_count(line: str, _before: int) -> int | None:
    return json.loads(line)["acknowledged"] if line.startswith("{") else None


def lines(process: Any, dead: Callable[[], str | None]) -> Iterator[str]:
    """The lines of a process when they come, until it ends."""
    rest, heard = b"", time.monotonic()
    while True:
        if reason := dead():
            raise LoadError(reason)
        if select.select([process.stdout], [], [], 1)[0]:
            more, heard = os.read(process.stdout.fileno(), 65536), time.monotonic()
            if not more:
                return
            *whole, rest = (rest + more).split(b"\n")
            yield from (line.decode(errors="replace") for line in whole)
        elif time.monotonic() - heard > PATIENCE_S:
            raise LoadError(f"the producer has reported nothing for {PATIENCE_S} s")


def follow(argv: list[str], count: Callable[[str, int], int | None], broker: Any, enough: Callable[[list[Sample]], bool]) -> list[Sample]:
    """Runs a producer until it ends, or until its samples are enough. The first sample has acknowledged records."""
    samples: list[Sample] = []
    said = ""
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        try:
            for line in lines(process, broker.dead):
                records = count(line, samples[-1].records if samples else 0)
                if records is None:
                    said = f"{said} {line}"[-600:]
                elif records:
                    samples.append(Sample(time.monotonic(), records, proc.total_cpu_seconds(broker.pids), proc.compiler_seconds(broker.pids)))
                    if enough(samples):
                        return samples
            if process.wait(PATIENCE_S) != 0 or not samples:
                raise LoadError(f"the producer ended with {process.returncode}:{said or ' without a word'}")
            return samples
        finally:
            process.kill()


def after(samples: list[Sample], lead_s: float) -> Sample:
    """The last sample within `lead_s` of the first one. The measured time begins with it."""
    return [sample for sample in samples if sample.at - samples[0].at <= lead_s][-1]
