"""Runs the command of deploy/compose/scale.yaml as processes, with ports of this machine in place of Docker's DNS."""

import os
import pathlib
import shutil
import subprocess

import yaml  # type: ignore[import-untyped]
from brokers import free_port
from chart import PROGRAM, ROOT, run, wait


class Project:
    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder
        self.addresses = {f"ottla-{number}:{port}": f"127.0.0.1:{free_port()}" for number in (1, 2, 3) for port in (9092, 9093)}
        self.containers: list[subprocess.Popen[bytes]] = []

        listeners = "listeners=PLAINTEXT://ottla-$NUMBER:9092,CONTROLLER://ottla-$NUMBER:9093"
        renames = "".join(f'set -- "${{@//{name}/{address}}}"\n' for name, address in self.addresses.items())
        stand_ins = {
            "hostname": "echo 127.0.0.1",
            "getent": 'echo "127.0.0.1 ottla-$NUMBER.network"',
            "ottla": f'set -- "$@" --override "{listeners}" --override metrics.address=\n{renames}exec "{PROGRAM}" "$@"',
        }
        for name, script in stand_ins.items():
            (folder / name).write_text(f"#!/bin/bash\n{script}\n")
            (folder / name).chmod(0o755)

    def up(self, *numbers: int) -> None:
        service = yaml.safe_load((ROOT / "deploy" / "compose" / "scale.yaml").read_text())["services"]["ottla"]
        command = [word.replace("$$", "$").replace("/var/lib/kafka/data", str(self.folder)) for word in service["command"]]
        for number in numbers:
            environment = {"NUMBER": str(number), "PATH": f"{self.folder}:{os.environ['PATH']}"}
            with open(self.folder / f"log-{number}", "wb") as log:
                self.containers.append(subprocess.Popen(command, env=environment, stdout=log, stderr=log))

    def kill(self) -> None:
        for container in self.containers:
            container.kill()
            container.wait()

    def until_logged(self, number: int, text: str) -> None:
        wait(f"node {number} logs: {text}", lambda: text in (self.folder / f"log-{number}").read_text())

    def tool(self, line: str, stdin: str = "") -> str:
        name, *arguments = line.split()
        return run(PROGRAM, name, "--bootstrap-server", self.addresses["ottla-1:9092"], *arguments, stdin=stdin)


def test_the_cluster_grows_and_its_first_node_returns_without_its_folder(tmp_path):
    project = Project(tmp_path)
    try:
        project.up(1, 2, 3)
        for number in (1, 2, 3):
            project.until_logged(number, "ready took_ms")
        wait("all vote", lambda: project.tool("metadata-quorum describe --replication").count("Follower") == 2)
        # Voters change in two steps. Each of these is committed after one of them.
        for topic in ("notes", "cards", "letters"):
            project.tool(f"topics --create --topic {topic} --replica-assignment 2:3")
        project.tool("console-producer --topic letters", "Dearest\n")

        project.kill()
        shutil.rmtree(tmp_path / "1")
        project.up(1)
        project.until_logged(1, "waiting to join")
        project.up(2, 3)
        project.until_logged(1, "ready took_ms")
        assert project.tool("console-consumer --topic letters --partition 0 --offset 0 --max-messages 1") == "Dearest\n"
    finally:
        project.kill()
