"""A short measurement with the real generator and real brokers. Its figures mean nothing. It checks that everything runs, and that the report is complete.

Apache Kafka takes part if Java and its jars are available. Otherwise only Ottla is measured, and the output says so. Test discovery does not find this file
(its name does not begin with test), because it needs a built Ottla. No check depends on the speed of the machine.
"""

import json
import os
import pathlib
import subprocess
import sys
import tempfile
import unittest

from .. import contenders, generator, main_table, page, table

# Each subcommand of the generator, each guarantee, and a workload that needs a peak.
WORKLOADS = ["produce-6-synced", "steady", "latency", "reads", "commits", "group", "connections"]


class Smoke(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        why = contenders.available("kafka")
        cls.kinds = ["ottla"] if why else ["kafka", "ottla"]
        if why:
            print(f"measured without Apache Kafka: {why}", file=sys.stderr)
        folder = cls.enterClassContext(tempfile.TemporaryDirectory(prefix="bench-smoke-"))
        files = {"json": pathlib.Path(folder, "r.json"), "html": pathlib.Path(folder, "r.html")}
        command = [
            sys.executable, "-m", "bench", "--only", *WORKLOADS, "--brokers", ",".join(cls.kinds), "--rounds", "1", "--seconds", "1", "--warmup", "0.5",
            "--json", str(files["json"]), "--html", str(files["html"]),
        ]
        path = os.pathsep.join(filter(None, [str(contenders.ROOT / "scripts"), os.environ.get("PYTHONPATH")]))
        cls.done = subprocess.run(command, stdout=subprocess.PIPE, text=True, env={**os.environ, "PYTHONPATH": path}, timeout=900)
        cls.left = sorted(p.name for p in pathlib.Path(folder).iterdir())
        cls.results = json.loads(files["json"].read_text()) if files["json"].exists() else None
        cls.page = files["html"].read_text() if files["html"].exists() else ""

    def runs(self) -> list[tuple[dict, dict]]:
        return [(workload, run) for workload in self.results["workloads"] for run in workload["runs"]]

    def test_ended_well_and_left_only_its_files(self) -> None:
        failed = [f"{workload['name']}, {run['broker']}: {run['failed']}" for workload, run in self.runs() if run["failed"]]
        self.assertEqual(failed, [])
        self.assertEqual(self.done.returncode, 0)
        self.assertEqual(self.left, ["r.html", "r.json"])

    def test_measured_every_workload_on_every_broker(self) -> None:
        self.assertEqual(
            sorted((workload["name"], run["broker"]) for workload, run in self.runs()), sorted((name, kind) for name in [*WORKLOADS, "peak"] for kind in self.kinds)
        )

    def test_has_every_figure_that_is_compared(self) -> None:
        for workload, run in self.runs():
            for figure in workload["figures"]:
                # The CPU time of one second may be too small for the kernel's clock.
                if figure["better"]:
                    self.assertIn(figure["key"], run["figures"], f"{workload['name']}, {run['broker']}")
                    if not figure["unit"].startswith("CPU"):
                        self.assertGreater(run["figures"][figure["key"]], 0, f"{workload['name']}, {run['broker']}: {figure['label']}")

    def test_noted_every_command_with_its_answer(self) -> None:
        for workload, run in self.runs():
            self.assertTrue(run["steps"], workload["name"])
            for step in run["steps"]:
                self.assertTrue(step["command"])
                if step["command"].startswith("ottla bench load"):
                    self.assertGreater(generator.field(step["answer"], "produced.records"), 0)

    def test_measured_the_floors(self) -> None:
        for load in ("synced", "consumer", "cold"):
            self.assertGreater(self.results["floors"][load]["cpu"], 0, load)

    def test_report_has_all_parts(self) -> None:
        lines = self.done.stdout.splitlines()
        for begin in ("goal ", "produce-6-synced: ", "latency: ", "Again: scripts/bench.sh", "Ottla: ottla"):
            self.assertTrue(any(line.startswith(begin) for line in lines), begin)
        for part in ("<svg", "Machine and versions", "Every run and its commands"):
            self.assertIn(part, self.page)

    def test_report_can_be_made_again_from_its_results(self) -> None:
        self.assertEqual(page.page(self.results), self.page)
        self.assertEqual(list(table.lines(self.results)), self.done.stdout.splitlines()[: len(list(table.lines(self.results)))])


class Clients(unittest.TestCase):
    def test_load_ottla_and_fill_the_main_table(self) -> None:
        """Only with OTTLA_TEST_LONG, all loads run, and on Kafka too."""
        names, kinds = (list(main_table.ROWS), "kafka,ottla") if os.environ.get("OTTLA_TEST_LONG") else (["librdkafka", "three-nodes"], "ottla")
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="bench-smoke-")))
        command = [
            sys.executable, "-m", "bench", "--only", *names, "--brokers", kinds, "--rounds", "1", "--seconds", "0.5", "--long-seconds", "1", "--warmup", "0",
            "--json", str(folder / "r.json"), "--html", str(folder / "r.html"),
        ]
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True, env={**os.environ, "PYTHONPATH": str(contenders.ROOT / "scripts")}, timeout=1800)
        self.assertEqual(done.returncode, 0, done.stdout)
        of_ottla = [row[main_table.HEAD.index("Ottla")] for row in main_table.cells(json.loads((folder / "r.json").read_text()))]
        self.assertEqual(len(of_ottla), sum(len(main_table.ROWS[name]) for name in names))
        self.assertNotIn("-", of_ottla)
