"""The commands of docs/cluster.md, as a reader pastes them: all at once, with nothing between them."""

import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile

from load import read_all
from nodes import OTTLA, ROOT, Node, eventually, note_crash, tool, until
from runner import Schedule


@Schedule(seconds=15, exclusive="the ports of the page")
def test_one_node_becomes_three_as_the_page_says() -> None:
    """Then the first node is killed."""
    page = (ROOT / "docs" / "cluster.md").read_text()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="ottla-page-"))
    (folder / "target" / "release").mkdir(parents=True)
    (folder / "target" / "release" / "ottla").symlink_to(pathlib.Path(OTTLA).resolve())
    (folder / "one.properties").write_text(page.split("```properties\n")[1].split("```")[0])
    script = "".join(["set -euo pipefail\n", *re.findall(r"```sh\n(.*?)```", page, re.DOTALL), "jobs -p > nodes\n"])
    with open(folder / "log", "wb") as log:
        shell = subprocess.Popen(["bash", "-c", script], cwd=folder, stdout=log, stderr=log, start_new_session=True)
    two, three = (Node(number, port, {}, folder) for number, port in ((2, 19192), (3, 19292)))

    def described(topic: str) -> str:
        return tool("topics", "--describe", "--topic", topic, node=two)

    try:
        # One of them is a consumer, which never ends if its record is lost.
        eventually("the commands have ended", lambda: shell.poll() is not None, 240)
        assert shell.returncode == 0
        assert "\nDearest\n" in two.log
        for topic, partitions in (("letters", 3), ("__consumer_offsets", 50)):
            until(f"{topic} has three replicas", lambda: len(re.findall(r"Isr: \d,\d,\d", described(topic))) == partitions)
        os.kill(int((folder / "nodes").read_text().split()[0]), signal.SIGKILL)
        until("the others lead", lambda: not re.search("Leader: (1|none)", described("letters")))
        tool("topics", "--create", "--topic", "more", "--replication-factor", 2, node=three)
        assert [record.value for record in read_all(three.bootstrap, "letters", 3, "")] == ["Dearest"]
    except BaseException:
        print(two.log[-3000:])
        raise
    finally:
        os.killpg(shell.pid, signal.SIGKILL)
        note_crash("a command of the page", two.log)
    shutil.rmtree(folder)
