"""Runs the rendered pods and hooks as processes, with other paths and ports, and a file in place of DNS."""

import collections
import json
import os
import pathlib
import re
import socket
import ssl
import subprocess
import urllib.error
import urllib.request
from typing import Any

import pytest
from brokers import free_port
from chart import PROGRAM, CommandError, container_of, is_spread, plain_file, render, run, wait

DOMAIN = "ottla-headless.apps.svc.cluster.local"
API_SERVER = "kubernetes.default.svc.cluster.local"


class Release:
    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder
        self.ports: dict[tuple[int, str], int] = collections.defaultdict(free_port)
        self.pods: dict[int, subprocess.Popen[bytes]] = {}
        self.objects: dict[str, Any] = {}

        (folder / "ottla").symlink_to(PROGRAM)
        (folder / "getent").write_text(f'#!/bin/sh\ngrep -qxF "$2" {folder}/dns\n')
        (folder / "getent").chmod(0o755)
        (folder / "token").write_text(run(PROGRAM, "token"))
        (folder / "admin").write_text(run(PROGRAM, "token", "--client-properties", folder / "token"))
        self.resolve(API_SERVER, DOMAIN)

    def resolve(self, *names: str) -> None:
        (self.folder / "dns").write_text("".join(f"{name}.\n" for name in names))

    def configure(self, **values: Any) -> None:
        values.setdefault("auth", {"tokenSecret": "token"})
        self.objects = render(config={"ottla.disk.budget.bytes": 10**9}, **values)

    def localised(self, text: str, ordinal: int) -> str:
        def address(found: re.Match[str]) -> str:
            return f"127.0.0.1:{self.ports[int(found[1] or ordinal), found[2]]}"

        text = re.sub(rf"(?:ottla-(\d)\.{DOMAIN}|\$host|localhost|127\.0\.0\.1)?:(909\d|9404)\b", address, text)
        text = re.sub(r"/tmp/|/etc/ottla/|/var/lib/kafka/", f"{self.folder}/{ordinal}-", text)
        return text.replace("/etc/ottla-token", str(self.folder))

    def environment(self, container: Any, ordinal: int) -> dict[str, str]:
        given = {one["name"]: self.localised(one.get("value", ""), ordinal) for one in container["env"]}
        return {**given, "POD_NAME": f"ottla-{ordinal}", "PATH": f"{self.folder}:{os.environ['PATH']}"}

    def launch(self, ordinal: int) -> None:
        properties = self.objects["ConfigMap/ottla"]["data"]["server.properties"]
        (self.folder / f"{ordinal}-server.properties").write_text(self.localised(properties, ordinal))

        container = container_of(self.objects["StatefulSet/ottla"])
        command = [self.localised(word, ordinal) for word in container["command"]]
        self.pods[ordinal] = subprocess.Popen(command, env=self.environment(container, ordinal))

    def why_not_ready(self, ordinal: int) -> str:
        try:
            urllib.request.urlopen(f"http://127.0.0.1:{self.ports[ordinal, '9404']}/ready", timeout=10).close()
        except urllib.error.HTTPError as error:
            return error.read().decode()
        raise AssertionError(f"pod {ordinal} is ready")

    def start(self, ordinal: int) -> None:
        self.launch(ordinal)
        container = container_of(self.objects["StatefulSet/ottla"])
        url = f"http://127.0.0.1:{self.ports[ordinal, '9404']}{container['readinessProbe']['httpGet']['path']}"
        wait(f"pod {ordinal} is ready", lambda: urllib.request.urlopen(url, timeout=10).read())

    def kill(self, ordinal: int) -> None:
        self.pods[ordinal].kill()
        self.pods.pop(ordinal).wait()

    def before_stop(self, ordinal: int) -> str:
        container = container_of(self.objects["StatefulSet/ottla"])
        command = [self.localised(word, ordinal) for word in container["lifecycle"]["preStop"]["exec"]["command"]]
        return run(*command, env=self.environment(container, ordinal))

    def before_upgrade(self, **values: Any) -> str:
        self.configure(**values)
        container = container_of(self.objects["Job/ottla-resize"])
        command = [self.localised(word, 0) for word in container["command"]]
        if not self.pods:
            command[-1] = command[-1].replace("--timeout 30s", "--timeout 1s")
        return run(*command, env=self.environment(container, 0))

    def after_upgrade(self, wait_s: int = 120) -> str:
        container = container_of(self.objects["Job/ottla-resize-after"])
        command = [self.localised(word, 0) for word in container["command"]]
        command[-1] = command[-1].replace("-lt 120", f"-lt {wait_s}")
        return run(*command, env=self.environment(container, 0))

    def tool(self, line: str, stdin: str = "") -> str:
        server = f"127.0.0.1:{self.ports[0, '9092']}"
        return run(PROGRAM, *line.split(), "--bootstrap-server", server, "--command-config", self.folder / "admin", stdin=stdin)


@pytest.fixture
def release(tmp_path):
    made = Release(tmp_path)
    yield made
    for ordinal in list(made.pods):
        made.kill(ordinal)


def test_a_secured_cluster_grows_and_shrinks(release):
    release.configure(replicas=1)
    release.start(0)
    release.tool("topics --create --topic letters --partitions 1 --replication-factor 1")
    release.tool("console-producer --topic letters", stdin="Dearest\n")

    trust = ssl.create_default_context(cafile=release.folder / "0-data" / "secure" / "authority.pem")
    with socket.create_connection(("127.0.0.1", release.ports[0, "9092"])) as connection:
        trust.wrap_socket(connection, server_hostname="ottla.apps").close()

    release.before_upgrade(replicas=2)
    release.start(1)
    release.tool("reassign-partitions --topic letters --replication-factor 2 --execute")
    wait("both nodes have the topic", lambda: is_spread(release.tool("nodes --json"), 2))
    assert json.loads(release.tool("nodes --json"))["pinned_partitions"] == 0

    assert "Node 2 may restart" in release.before_stop(1)
    with pytest.raises(CommandError, match=r"(?s)exit code 1.*Node 2 holds"):
        release.tool("nodes may-restart 1")
    release.tool("nodes may-restart 2 --release")

    with pytest.raises(CommandError, match="fewerReplicas=true"):
        release.before_upgrade(replicas=1)
    release.before_upgrade(replicas=1, scaleDown={"fewerReplicas": True})
    assert [node["status"] for node in json.loads(release.tool("nodes --json"))["nodes"]] == ["up", "removed"]

    # A removed pod gets ready after a restart, so it stops no rollout.
    release.kill(1)
    release.start(1)
    assert release.tool("console-consumer --topic letters --partition 0 --offset 0 --max-messages 1") == "Dearest\n"

    release.tool("nodes balance --off")
    with pytest.raises(CommandError, match="add --yes"):
        release.tool("nodes balance --on")
    assert "Balancing is off" in release.tool("nodes")


def test_a_cluster_that_does_not_answer_can_be_repaired_but_not_shrunk(release):
    with pytest.raises(CommandError, match="exit code 3"):
        release.tool("nodes --timeout 1s")

    release.resolve(API_SERVER, DOMAIN, f"ottla-4.{DOMAIN}")
    assert "The upgrade goes on" in release.before_upgrade(replicas=5)
    with pytest.raises(CommandError, match="ottla-4 cannot be emptied"):
        release.before_upgrade(replicas=3)

    release.resolve()
    with pytest.raises(CommandError, match="DNS does not answer"):
        release.before_upgrade(replicas=3)


def test_a_token_is_refused_while_pods_run_without_one(release):
    release.configure(replicas=1, auth={"tokenSecret": ""})
    release.start(0)
    with pytest.raises(CommandError, match="replicas=0"):
        release.before_upgrade(replicas=1)

    release.kill(0)
    release.resolve(API_SERVER)
    assert "The upgrade goes on" in release.before_upgrade(replicas=1)


def test_a_stopped_cluster_is_resized_when_it_starts(release):
    def restart(replicas):
        for ordinal in list(release.pods):
            release.kill(ordinal)
        release.configure(replicas=replicas)
        for ordinal in range(replicas):
            release.launch(ordinal)

    release.configure(replicas=1)
    assert "does not answer" in release.after_upgrade(wait_s=1)

    release.start(0)
    release.tool("topics --create --topic letters --partitions 2 --replication-factor 1")
    release.before_upgrade(replicas=2)
    release.start(1)
    release.before_upgrade(replicas=1, scaleDown={"fewerReplicas": True})

    restart(2)
    release.after_upgrade()
    release.tool("reassign-partitions --topic letters --replication-factor 2 --execute")
    wait("the removed node is back", lambda: is_spread(release.tool("nodes --json"), 2))

    release.configure(replicas=1)
    with pytest.raises(CommandError, match="fewerReplicas=true"):
        release.after_upgrade(wait_s=2)


def test_only_the_first_pod_of_the_single_node_starts(tmp_path):
    (tmp_path / "ottla").write_text('#!/bin/sh\necho "$PPID $*"\n')
    (tmp_path / "ottla").chmod(0o755)
    command = container_of(plain_file("ottla.yaml")["StatefulSet/ottla"])["command"]
    path = f"{tmp_path}:{os.environ['PATH']}"

    # No shell stays in between, so signals reach the broker. A container's `args` do too.
    started = run(*command, "--override", "a=b", env={"PATH": path, "POD_NAME": "ottla-0"})
    assert started == f"{os.getpid()} serve /etc/ottla/server.properties --override a=b\n"
    for name in ("ottla-1", "ottla-10"):
        with pytest.raises(CommandError, match="Helm chart"):
            run(*command, env={"PATH": path, "POD_NAME": name})


@pytest.mark.parametrize("replicas", [2, 5])
def test_the_first_pod_with_an_empty_volume_begins_no_cluster_alone(release, replicas):
    release.configure(replicas=replicas)
    release.launch(0)
    wait("it waits for the other pods", lambda: "the other voters" in release.why_not_ready(0))
