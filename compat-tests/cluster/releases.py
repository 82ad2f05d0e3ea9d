"""Released programs, for tests of upgrades. A release has the name of its commit.

A program comes from its packed file in OTTLA_RELEASES, by default the folder `shared/releases` beside the sources.
Without that file, it is built from the commit. Either way the cache keeps it.
"""

import contextlib
import os
import pathlib
import platform
import re
import shutil
import subprocess

import zstandard
from nodes import ROOT, Node, brokers
from outcomes import NotRun, require

RELEASES = pathlib.Path(os.environ.get("OTTLA_RELEASES", ROOT.parent / "shared" / "releases"))

# The format version of each release, oldest first. A new release needs a row here, and a stored folder (folders.py).
FORMATS = {"a3b8f0e": 1, "3264c0c": 4, "1d3ea90": 5, "3f6f476": 6}

LAST = list(FORMATS)[-1]
# The last release with that version number. It has no console, registry or bucket.
VERSION_0_1 = "1d3ea90"
# The last release without balancing.
VERSION_0_2 = "3f6f476"

FORMAT_SOURCE = ROOT / "src" / "replication" / "cluster" / "metadata" / "format.rs"
NEWEST_FORMAT = int(re.findall(r"const NEWEST_VERSION: u8 = (\d+);", FORMAT_SOURCE.read_text())[0])

# The newest release with an older format version than this build's. Only an upgrade from there has something to finalise.
OLDER_FORMAT = [name for name, version in FORMATS.items() if version < NEWEST_FORMAT][-1]


def released(name: str, repository: pathlib.Path = ROOT, cache: pathlib.Path = brokers.CACHE / "releases") -> str:
    """The path of a released program."""
    program = cache / f"ottla-{name}"
    if program.exists():
        return str(program)
    cache.mkdir(parents=True, exist_ok=True)
    with brokers.locked("releases"):
        # Another process may have made it meanwhile.
        if not program.exists():
            packed, fresh = RELEASES / f"ottla-{name}-{platform.machine()}.zst", cache / "fresh"
            if packed.exists():
                with open(packed, "rb") as source, open(fresh, "wb") as target:
                    zstandard.ZstdDecompressor().copy_stream(source, target)
            else:
                shutil.copy(build(name, repository, cache), fresh)
            fresh.chmod(0o755)
            fresh.rename(program)
    return str(program)


def build(commit: str, repository: pathlib.Path, cache: pathlib.Path) -> pathlib.Path:
    """Returns the program. All releases use one folder of sources and one target folder, so they share what is equal.

    The target folder of the tested program is not used: the release would replace that program.
    """
    require("git", "cargo")
    git = ["git", "-C", str(repository)]
    if subprocess.run([*git, "cat-file", "-e", f"{commit}^{{commit}}"], capture_output=True).returncode != 0:
        shallow = subprocess.run([*git, "rev-parse", "--is-shallow-repository"], capture_output=True, text=True)
        way_out = "the clone is shallow: run `git fetch --unshallow`" if "true" in shallow.stdout else "use a full git clone"
        raise NotRun(f"it builds the release {commit}, but {repository} lacks that commit; {way_out}, or set OTTLA_RELEASES")
    sources, target = cache.resolve() / "sources", cache.resolve() / "target"
    print(f"building the release {commit} in {sources}, which takes as long as a first build of Ottla", flush=True)
    sources.mkdir(exist_ok=True)
    # With an index of its own, git leaves the clone alone, and writes only the files that differ from the last build.
    own_index = {**os.environ, "GIT_INDEX_FILE": f"{sources}.index"}
    subprocess.run([*git, "--work-tree", sources, "read-tree", "--reset", "-u", commit], env=own_index, check=True)
    subprocess.run(["cargo", "build", "--release", "--locked", "--bin", "ottla", "--target-dir", target], cwd=sources, check=True)
    return target / "release" / "ottla"


def prepare() -> None:
    """Gets the programs before the tests start, so that a build does not count against a test's time."""
    for name in (VERSION_0_1, OLDER_FORMAT, LAST):
        # The tests meet the same error, and report it.
        with contextlib.suppress(NotRun, subprocess.CalledProcessError):
            released(name)


class AnyNode(Node):
    """A node that runs the program `program`, or the tested one."""

    program: str | None = None

    def command(self, properties: pathlib.Path) -> list[str]:
        command = super().command(properties)
        return [self.program or command[0], *command[1:]]


def of(program: str) -> type[AnyNode]:
    """The nodes of a cluster that starts with this program."""
    return type("ReleasedNode", (AnyNode,), {"program": program})


def run(program: str, name: str, *arguments: object, node: Node) -> str:
    """Runs a tool of this program on a node and returns all that it prints."""
    command = [program, name, "--bootstrap-server", node.bootstrap, *map(str, arguments)]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    return ran.stdout + ran.stderr
