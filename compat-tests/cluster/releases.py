"""Released programs, for tests of upgrades. Their files are in OTTLA_RELEASES, by default in the folder `shared/releases` beside the sources."""

import os
import pathlib
import stat
import subprocess

import zstandard
from nodes import ROOT, Node, brokers

RELEASES = pathlib.Path(os.environ.get("OTTLA_RELEASES", ROOT.parent / "shared" / "releases"))

LAST = "1d3ea90"

# The newest release with an older format version than this build's. Only an upgrade from there has something to finalise.
OLDER_FORMAT = "3264c0c"


def released(name: str) -> str:
    """The path of a released program."""
    packed = RELEASES / f"ottla-{name}-x86_64.zst"
    program = brokers.CACHE / "releases" / f"ottla-{name}"
    if not program.exists():
        program.parent.mkdir(parents=True, exist_ok=True)
        fresh = program.with_suffix(f".{os.getpid()}")
        with open(packed, "rb") as source, open(fresh, "wb") as target:
            zstandard.ZstdDecompressor().copy_stream(source, target)
        fresh.chmod(fresh.stat().st_mode | stat.S_IXUSR)
        fresh.rename(program)
    return str(program)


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
