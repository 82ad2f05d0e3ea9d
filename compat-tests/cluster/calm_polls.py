"""Keeps librdkafka from taking the cores that the nodes need.

Its idempotent producer calls poll in a busy loop while a batch waits for the answers to earlier ones. No setting prevents
that, and it can take half of a test's processor time.
"""

import os
import pathlib
import subprocess
import sys
import tempfile

# Has the value of LD_PRELOAD from before the restart.
BEFORE = "OTTLA_PRELOAD_BEFORE"


def restart_with_library() -> None:
    """Starts this program again with calm_polls.c, and returns only then. Nodes and tools must never get the library."""
    if BEFORE in os.environ:
        os.environ["LD_PRELOAD"] = os.environ.pop(BEFORE)
        return

    with tempfile.TemporaryDirectory(prefix="ottla-polls-") as folder:
        path = pathlib.Path(folder, "calm_polls.so")
        subprocess.run(["cc", "-std=c23", "-shared", "-fPIC", "-o", path, pathlib.Path(__file__).with_suffix(".c")], check=True)
        # The open file outlasts its folder.
        library = os.open(path, os.O_RDONLY)
    os.set_inheritable(library, True)

    before = os.environ.get("LD_PRELOAD", "")
    variables = {"LD_PRELOAD": f"{before} /proc/self/fd/{library}", BEFORE: before}
    os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ | variables)
