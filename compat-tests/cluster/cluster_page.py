"""The commands of docs/cluster.md, as a reader pastes them: all at once, with nothing between them."""

import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile

from load import read_all
from nodes import OTTLA, ROOT, Network, Node, eventually, note_crash, tool, until
from runner import Schedule


@Schedule(seconds=25)
def test_the_three_commands_of_the_page_grow_and_shrink_a_single_broker() -> None:
    """Each node has a network, a host name and a home folder of its own, as on four machines."""
    found, join, remove = (ROOT / "docs" / "cluster.md").read_text().split("```sh\n")[1].split("```")[0].splitlines()
    names = ("first", "second", "third", "fourth")
    network = Network(len(names))
    folder = pathlib.Path(tempfile.mkdtemp(prefix="ottla-page-"))
    (folder / "ottla").symlink_to(pathlib.Path(OTTLA).resolve())
    (folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{network.host(n)} {name}\n" for n, name in enumerate(names)))
    started: list[subprocess.Popen[bytes]] = []

    def on(machine: int, line: str) -> list[str]:
        setup = f"hostname {names[machine]}; mount --bind {folder}/hosts /etc/hosts"
        variables = (f"HOME={folder / names[machine]}", f"PATH={folder}:{os.environ['PATH']}")
        return [*network.within(machine), "unshare", "--uts", "--mount", "env", "-i", *variables, "bash", "-ec", f"{setup}; exec {line}"]

    def serve(machine: int, line: str) -> None:
        with open(folder / "log", "ab") as log:
            started.append(subprocess.Popen(on(machine, line), stdout=log, stderr=log))

    def ottla(line: str) -> str:
        return subprocess.check_output(on(0, f"ottla {line} --bootstrap-server localhost:9092"), text=True, timeout=90)

    def holders() -> set[str]:
        return set(",".join(re.findall(r"\tReplicas: ([\d,]+)", ottla("topics --describe --topic letters"))).split(","))

    try:
        serve(0, "ottla")
        ottla("topics --create --topic letters --partitions 6")
        ottla("console-producer --topic letters <<< Dearest")
        started[0].terminate()
        assert started[0].wait(60) == 0

        for machine, line in enumerate((found, join, join, join)):
            serve(machine, line)
        until("each node has its share", lambda: holders() == {"1", "2", "3", "4"}, 120, 0.5)
        subprocess.run(on(0, remove), check=True, timeout=120)
        until("node 2 has nothing", lambda: holders() == {"1", "3", "4"}, 120, 0.5)
        assert ottla("console-consumer --topic letters --from-beginning --max-messages 1") == "Dearest\n"
    except BaseException:
        print(f"the nodes' log is in {folder}")
        raise
    finally:
        for process in started:
            process.kill()
            note_crash("a command of the page", (folder / "log").read_text(), process.wait())
        network.remove()
    shutil.rmtree(folder)


@Schedule(seconds=15, exclusive="the ports of the page")
def test_one_node_becomes_three_as_the_page_says() -> None:
    """Then the first node is killed."""
    page = (ROOT / "docs" / "cluster.md").read_text().split("## With Kafka's configuration")[1]
    folder = pathlib.Path(tempfile.mkdtemp(prefix="ottla-page-"))
    (folder / "ottla").symlink_to(pathlib.Path(OTTLA).resolve())
    (folder / "one.properties").write_text(page.split("```properties\n")[1].split("```")[0])
    script = "".join(["set -euo pipefail\nPATH=$PWD:$PATH\n", *re.findall(r"```sh\n(.*?)```", page, re.DOTALL), "jobs -p > nodes\n"])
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
