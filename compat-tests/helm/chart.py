"""Renders the chart, and runs commands."""

import json
import os
import pathlib
import subprocess
import time
from collections.abc import Callable
from typing import Any

import yaml  # type: ignore[import-untyped]

ROOT = pathlib.Path(__file__).resolve().parents[2]
CHART = ROOT / "deploy" / "helm"
PROGRAM = pathlib.Path(os.environ.get("OTTLA_BIN", ROOT / "target" / "release" / "ottla")).resolve()


class CommandError(Exception):
    pass


def run(*command: object, stdin: str = "", env: dict[str, str] | None = None) -> str:
    done = subprocess.run([str(word) for word in command], input=stdin, env=env, text=True, capture_output=True, timeout=600, check=False)
    if done.returncode != 0:
        raise CommandError(f"exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def wait(what: str, condition: Callable[[], object], limit_s: float = 180) -> None:
    deadline = time.monotonic() + limit_s
    last: Exception | None = None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (CommandError, OSError) as error:
            last = error
        time.sleep(0.5)
    raise AssertionError(f"never true: {what}. {last or ''}")


def render(**values: Any) -> dict[str, Any]:
    """The objects by "Kind/name"."""
    text = run("helm", "template", "ottla", CHART, "--namespace", "apps", "--values", "-", stdin=json.dumps(values))
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(text) if one}


def plain_file(name: str) -> dict[str, Any]:
    """The objects of a file in deploy/kubernetes, by "Kind/name"."""
    text = (ROOT / "deploy" / "kubernetes" / name).read_text()
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(text)}


def container_of(workload: Any) -> Any:
    return workload["spec"]["template"]["spec"]["containers"][0]


def is_spread(state_json: str, count: int) -> bool:
    """Whether `ottla nodes --json` shows that exactly the first nodes have replicas, and that nothing moves."""
    state = json.loads(state_json)
    used = [node["id"] for node in state["nodes"] if node["replicas"] > 0 and node["status"] == "up"]
    return used == list(range(1, count + 1)) and state["plan"]["moves_left"] == 0
