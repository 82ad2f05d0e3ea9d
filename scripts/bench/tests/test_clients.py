"""Tests what is counted while real clients make the load, and that a load which has not done its work is noticed."""

import os
import unittest
from unittest import mock

from .. import clients, main_table, meter, workloads
from ..generator import LoadError

REPORT = "echo '500 records sent, 1992.0 records/sec (1.95 MB/sec), 4.1 ms avg latency, 9.0 ms max latency.'"


def followed(script):
    broker = mock.Mock(pids=[os.getpid()], dead=lambda: None)
    return meter.follow(["sh", "-c", script], meter.java_count, broker, lambda samples: len(samples) == 2)


def with_offsets(**by_time):
    ctx = mock.Mock()
    ctx.broker.tool = lambda *words: "".join(f"t:{partition}:{offset}\n" for partition, offset in enumerate(by_time[words[-1]]))
    return ctx


class Meter(unittest.TestCase):
    def test_adds_up_the_reports_and_stops_the_producer(self):
        self.assertEqual([sample.records for sample in followed(f"{REPORT}; echo other; {REPORT}; exec sleep 600")], [500, 1000])

    def test_fails_with_the_producer(self):
        for script, said in ((f"{REPORT}; echo TimeoutException; {REPORT}", "TimeoutException"), (f"{REPORT}; echo lost; exit 3", "with 3: lost")):
            with self.assertRaisesRegex(LoadError, said):
                followed(script)

    def test_leaves_out_the_lead_and_the_compilers(self):
        samples = [meter.Sample(10, 1, 5, {}), meter.Sample(12, 100, 7, {"a": 1, "ended": 9}), meter.Sample(16, 500, 12, {"a": 2, "new": 1})]
        self.assertEqual(meter.window(meter.after(samples, 3), samples[-1]), meter.Window(seconds=4, records=400, cpu_s=3, compiler_s=2))


class Checks(unittest.TestCase):
    def test_find_missing_records(self):
        clients.check_stored(with_offsets(latest=[5, 5]), "t", 10)
        with mock.patch("bench.meter.PATIENCE_S", 0), self.assertRaisesRegex(LoadError, "all 11 acknowledged"):
            clients.check_stored(with_offsets(latest=[5, 5]), "t", 11)

    def test_find_a_partition_without_retention(self):
        self.assertEqual(clients.deleted_percent(with_offsets(latest=[100, 100], earliest=[90, 70]), "t", 20), 80)
        with self.assertRaisesRegex(LoadError, "retention has not worked"):
            clients.deleted_percent(with_offsets(latest=[100, 100], earliest=[90, 0]), "t", 20)

    def test_doubt_a_wrong_rate_and_a_cold_broker(self):
        for records, compiler_s, doubts in ((1000, 0, []), (900, 0, ["900 records/s instead of 1,000"]), (1000, 0.5, ["not fully warm"])):
            said = []
            clients.figures_of(mock.Mock(doubt=said.append, broker=mock.Mock(pids=[])), meter.Window(1, records, 1, compiler_s), 500, 1000)
            self.assertEqual(said, doubts)


class MainTable(unittest.TestCase):
    def test_has_rows_for_all_its_workloads(self):
        for workload in workloads.MAIN:
            self.assertLessEqual({row.key for row in main_table.ROWS[workload.name]}, {figure.key for figure in workload.figures})

    def test_judges_the_disk_only_if_enough_was_written(self):
        for used, written, word in ((0.9, 5, "reached"), (1.1, 5, "missed"), (0.9, 1, "too little was written")):
            workload = {"runs": [{"broker": "ottla", "figures": {"written": written}}]}
            self.assertEqual(main_table.aim(workload, main_table.Row("most disk", most=1), "GB", used, None), f"1 GB: {word}")
