"""Stores what Apache Kafka answered in a test, so that the next run needs no Kafka broker.

A recording is found by a hash of everything that decides Kafka's answers. Its users follow two rules:
- Write a recording only if Kafka's side ran to its end and agreed with Ottla.
- If a recording disagrees with Ottla, ask a live Kafka. Only that answer can fail a test.
"""

import ast
import contextlib
import gzip
import hashlib
import inspect
import json
import os
import pathlib
import re
import subprocess
import tempfile
import time
import zlib
from typing import Any

import brokers

# A recording that no run has used for so long is removed.
KEPT_FOR_S = 14 * 24 * 3600

LIVE_HELP = "ask Kafka even if its answers are recorded (OTTLA_TEST_LONG=1 does so too)"


def digest(*parts: Any) -> str:
    """A hash of the parts. A file counts with its content and not its path, a class or function with its source, anything else as JSON."""
    whole = hashlib.sha256()
    for part in parts:
        if isinstance(part, pathlib.Path):
            content = part.read_bytes()
        elif inspect.isclass(part) or inspect.isfunction(part):
            content = inspect.getsource(part).encode()
        else:
            content = json.dumps(part, sort_keys=True).encode()
        whole.update(hashlib.sha256(content).digest())
    return whole.hexdigest()


def jars(class_path: str) -> list[pathlib.Path]:
    return [pathlib.Path(jar) for jar in class_path.split(os.pathsep)]


def java_major_version() -> str:
    said = subprocess.run(["java", "-version"], capture_output=True, text=True, check=True).stderr
    found = re.search(r'version "(\d+)', said)
    if not found:
        raise RuntimeError(f"`java -version` names no version: {said!r}")
    return found[1]


def kafka_digest() -> str:
    """A hash of the Kafka broker that brokers.py starts."""
    logging = brokers.HERE / "log4j2.properties", os.environ.get("ORACLE_LOG_LEVEL")
    start = brokers.Broker, brokers.Kafka, brokers.COMMON_SETTINGS, brokers.JVM_OPTIONS
    return digest(*jars(brokers.kafka_class_path()), java_major_version(), *start, *logging)


def scenario_files(file: pathlib.Path) -> list[pathlib.Path]:
    """A file of scenarios, and the files of its folder that it imports, directly or not."""
    found, waiting = set(), [file]
    while waiting:
        path = waiting.pop()
        if path in found:
            continue
        found.add(path)
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.Import):
                imported = [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom):
                module = ".".join(filter(None, [file.parent.name if node.level else None, node.module]))
                imported = [f"{module}.{alias.name}" for alias in node.names]
            else:
                continue
            for package, _, rest in (name.partition(".") for name in imported):
                # The decorator `scenario` only registers. Its file changes with each new API, which must not outdate all recordings.
                if package == file.parent.name and rest != "scenario":
                    neighbour = file.with_name(f"{rest.partition('.')[0]}.py")
                    waiting.append(neighbour if neighbour.exists() else file.with_name("__init__.py"))
    return sorted(found)


class Recordings:
    """The recordings of one suite. `common` is a digest of what decides all of them. With `live`, none is read, but all are written."""

    def __init__(self, suite: str, common: str, live: bool = False) -> None:
        self.folder = brokers.CACHE / "recordings" / suite
        self.common = digest(common, pathlib.Path(__file__))
        self.live = live or bool(os.environ.get("OTTLA_TEST_LONG"))
        self.folder.mkdir(parents=True, exist_ok=True)
        for path in self.folder.iterdir():
            # Another run may remove it first.
            with contextlib.suppress(FileNotFoundError):
                if path.stat().st_mtime < time.time() - KEPT_FOR_S:
                    path.unlink()

    def path(self, name: str, key: str) -> pathlib.Path:
        return self.folder / f"{name}-{digest(self.common, key)[:24]}.json.gz"

    def read(self, name: str, key: str = "") -> Any:
        """The recorded value, or None if Kafka must be asked. `key` is a digest of what decides this recording alone."""
        if self.live:
            return None
        path = self.path(name, key)
        try:
            # gzip's checksum finds a damaged file.
            value = json.loads(gzip.decompress(path.read_bytes()))
            os.utime(path)
        except FileNotFoundError:
            return None
        except (OSError, EOFError, ValueError, zlib.error) as error:
            print(f"cannot read the recording {path}, so Kafka runs again: {error}")
            return None
        return value

    def write(self, name: str, value: Any, key: str = "") -> None:
        """Another run sees the whole recording or none."""
        with tempfile.NamedTemporaryFile(dir=self.folder, prefix="unfinished-", delete=False) as file:
            file.write(gzip.compress(json.dumps(value).encode()))
        os.replace(file.name, self.path(name, key))
