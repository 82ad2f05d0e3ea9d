"""The commands of docs/cluster.md."""

import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile

from nodes import OTTLA, ROOT, Node, tool, until


def test_one_node_becomes_three_as_the_page_says() -> None:
    """Runs the commands of docs/cluster.md, then kills the first node."""
    page = (ROOT / "docs" / "cluster.md").read_text()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="ottla-page-"))
    (folder / "bin").mkdir()
    (folder / "bin" / "ottla").symlink_to(OTTLA)
    (folder / "one.properties").write_text(page.split("```properties\n")[1].split("```")[0])
    blocks = [block.split("```")[0] for block in page.split("```sh\n")[1:]]
    # A reader types slowly. Here, each node has to be there before the next command.
    waits = "until ottla topics --bootstrap-server localhost:%s --list > /dev/null 2>&1; do sleep 0.05; done\n"
    ports = {"one": 19092, "two": 19192, "three": 19292}
    blocks = [block + "".join(waits % ports[name] for name in re.findall(r"ottla serve (\w+)", block)) for block in blocks]
    # A group commits while there is one node.
    commit = "ottla console-consumer --bootstrap-server localhost:19092 --topic letters --group readers --from-beginning --max-messages 1\n"
    blocks = [block + commit if "console-producer" in block else block for block in blocks]
    script = "\n".join(["set -euo pipefail", f"cd {folder}", f"PATH={folder}/bin:$PATH", *blocks])
    with open(folder / "log", "wb") as log:
        shell = subprocess.Popen(["bash", "-c", script], stdout=log, stderr=log, start_new_session=True)
    two, three = (Node(number, port, {}, folder) for number, port in ((2, 19192), (3, 19292)))
    try:
        until("the commands have ended", lambda: shell.poll() is not None, 60)
        assert shell.returncode == 0
        said = lambda: tool("topics", "--describe", "--topic", "letters", node=two)  # noqa: E731
        until("the topic has three replicas", lambda: len(re.findall(r"Isr: \d,\d,\d", said())) == 3)
        offsets = lambda: tool("topics", "--describe", "--topic", "__consumer_offsets", node=two)  # noqa: E731
        until("the offsets have three replicas", lambda: len(re.findall(r"Isr: \d,\d,\d", offsets())) == 50)
        subprocess.run(["pkill", "-9", "-g", str(shell.pid), "-f", "ottla serve one.properties"], check=True)
        until("the others lead", lambda: "Leader: 1" not in said() and "Leader: none" not in said())
        tool("topics", "--create", "--topic", "more", "--replication-factor", 2, node=three)
        read = tool("console-consumer", "--topic", "letters", "--from-beginning", "--partition", 0, "--max-messages", 1, "--timeout-ms", 3000, node=three, check=False)
        read += tool("console-consumer", "--topic", "letters", "--from-beginning", "--partition", 1, "--max-messages", 1, "--timeout-ms", 3000, node=three, check=False)
        read += tool("console-consumer", "--topic", "letters", "--from-beginning", "--partition", 2, "--max-messages", 1, "--timeout-ms", 3000, node=three, check=False)
        assert "Dearest" in read, read
    except BaseException:
        print((folder / "log").read_text()[-3000:])
        raise
    finally:
        os.killpg(shell.pid, signal.SIGKILL)
    shutil.rmtree(folder)
