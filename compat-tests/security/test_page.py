"""The commands of docs/security.md, and `ottla serve --secure` with a second node."""

import contextlib
import os
import pathlib
import re
import shlex
import signal
import socket
import ssl
import subprocess
from collections.abc import Iterator

import pytest
from nodes import OTTLA, ROOT, brokers, free_ports, until
from test_kerberos import runners

PAGE = (ROOT / "docs" / "security.md").read_text()


@pytest.fixture
def folder(tmp_path: pathlib.Path) -> pathlib.Path:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "ottla").symlink_to(OTTLA)
    return tmp_path


@pytest.fixture
def started() -> Iterator[list[subprocess.Popen]]:
    """Processes that end with the test, with everything that they have started."""
    processes: list[subprocess.Popen] = []
    yield processes
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def run(command: list[str], folder: pathlib.Path, log: str, started: list[subprocess.Popen]) -> subprocess.Popen:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "OTTLA_", "XDG_"))}
    environment |= {"HOME": str(folder), "PATH": f"{folder}/bin:{os.environ['PATH']}"}
    with open(folder / log, "wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output, stdin=subprocess.DEVNULL, cwd=folder, env=environment, start_new_session=True)
    started.append(process)
    return process


def blocks(title: str, language: str = "sh") -> list[str]:
    [section] = [section for section in PAGE.split("\n## ") if section.startswith(title)]
    return re.findall(f"```{language}\n(.*?)```", section, re.DOTALL)


def typed(commands: list[str], folder: pathlib.Path, started: list[subprocess.Popen]) -> str:
    """What a shell says to these commands. All must succeed."""
    shell = run(["bash", "-c", "\n".join(["set -euo pipefail", *commands])], folder, "log", started)
    try:
        assert shell.wait(110) == 0
        return (folder / "log").read_text()
    except BaseException:
        print((folder / "log").read_text()[-5000:])
        raise


def test_no_command_is_left_out() -> None:
    """compat-tests/compose/run.py has those for a container."""
    titles = ("Secure mode", "In a container", "Add TLS, SASL and ACLs", "The first users", "Delegation tokens", "The HTTP port")
    assert sum(len(blocks(title)) for title in titles) == PAGE.count("```sh")


def test_an_open_broker_becomes_a_closed_one(folder: pathlib.Path, started: list[subprocess.Popen]) -> None:
    ports = dict(zip(("19092", "19094", "9404"), free_ports(3), strict=True))

    def with_free_ports(text: str) -> str:
        return re.sub("|".join(ports), lambda found: str(ports[found[0]]), text)

    more = "metrics.address=127.0.0.1:9404\ndelegation.token.secret.key=secret\ngroup.initial.rebalance.delay.ms=0\n"
    (folder / "both.properties").write_text(with_free_ports(blocks("Add TLS, SASL and ACLs", "properties")[0] + more))
    commands = [*blocks("Add TLS, SASL and ACLs"), *blocks("Delegation tokens"), *blocks("The HTTP port")]
    # A reader types slowly, and types the password when curl asks for it.
    wait = "until curl --silent --fail http://localhost:9404/ready; do sleep 0.1; done\n"
    commands = [re.sub(r"ottla serve .*\n", lambda found: found[0] + wait, block).replace("--user alice", "--fail --user alice:wonderland") for block in commands]
    said = typed([with_free_ports(block) for block in commands], folder, started)
    assert all(part in said for part in ("Dearest", "HMAC", '"clients"')), said
    assert not brokers.serves(ports["19092"]) and not brokers.serves(ports["19094"])


def test_a_folder_gets_its_first_user(folder: pathlib.Path, started: list[subprocess.Popen]) -> None:
    """test_cluster.py starts a cluster from such folders."""
    roles = "process.roles=controller\nnode.id=1\ncontroller.quorum.voters=1@localhost:9093\n"
    (folder / "server.properties").write_text(roles + "listeners=CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\nlog.dirs=data\n")
    typed(blocks("The first users"), folder, started)
    assert (folder / "data" / "meta.properties").exists()


def test_one_switch_closes_a_broker_and_a_token_lets_a_second_one_in(folder: pathlib.Path, started: list[subprocess.Popen]) -> None:
    ports = free_ports(4)
    secure = folder / ".local" / "share" / "ottla" / "secure"
    start, ask, join = blocks("Secure mode")

    def serve(name: str, command: str, clients: int, controllers: int, *more: str) -> None:
        settings = [f"listeners=SASL_SSL://:{clients},CONTROLLER://:{controllers}", "metrics.address=", *more]
        run([*command.split(), *(f"--override={setting}" for setting in settings)], folder, f"{name}.log", started)
        until(f"{name} is ready", lambda: "ready took_ms" in (folder / f"{name}.log").read_text(), 60, 0.1)

    def tool(*words: str, given: str = "", port: int = ports[0], file: str = "client.properties") -> str:
        command = [OTTLA, *words, "--bootstrap-server", f"localhost:{port}", "--command-config", str(secure / file)]
        ran = subprocess.run(command, input=given, capture_output=True, text=True, timeout=60)
        return ran.stdout + ran.stderr

    serve("one", start, ports[0], ports[1])
    # The commands that the broker prints, with Kafka's own producer.
    java = shlex.join(["java", *runners.JVM_OPTIONS, "-cp", runners.class_path(), runners.MAINS["kafka-console-producer"]])
    printed = re.findall(r"^    (\S.*)", (folder / "one.log").read_text(), re.MULTILINE)
    said = typed([f'kafka-console-producer.sh() {{ {java} "$@"; }}', *printed, ask.replace("9092", str(ports[0]))], folder, started)
    assert {"letters", "Dearest"} <= set(said.splitlines()), said

    (folder / "token").write_text((secure / "token").read_text())
    serve("two", join, ports[2], ports[3], f"log.dirs={folder / 'two'}")
    until("both are brokers of one cluster", lambda: len(re.findall(r"\(id: ", tool("broker-api-versions"))) == 2, 30, 0.2)
    assert "Created" in tool("topics", "--create", "--topic", "copies", "--replication-factor", "2")
    tool("console-producer", "--topic", "copies", given="Dearest\n")
    assert "Dearest" in tool("console-consumer", "--topic", "copies", "--from-beginning", "--max-messages", "1", port=ports[2])
    (secure / "wrong.properties").write_text((secure / "client.properties").read_text().replace('password="', 'password="x'))
    for port in (ports[0], ports[2]):
        assert "Authentication failed" in tool("topics", "--list", port=port, file="wrong.properties")
        assert not brokers.serves(port)
    # Python's default since 3.13.
    strict = ssl.create_default_context(cafile=secure / "authority.pem")
    strict.verify_flags |= ssl.VERIFY_X509_STRICT
    strict.wrap_socket(socket.create_connection(("localhost", ports[0]), 30), server_hostname="localhost").close()
