"""Three containers start as the pods of Bitnami's Helm chart 32 do: with its user, mounts, variables, logins and probe.

The chart cannot be pulled everywhere. So the scripts in chart/ are our own, and call the same functions of the image.
"""

import contextlib
import pathlib
import subprocess
import tempfile
from collections.abc import Callable

import certificates
from swapping import HERE, LIMIT_S, output

PODS = ["pod-0", "pod-1", "pod-2"]
CONFIG = "/opt/bitnami/kafka/config"
RESTRICTED = ["--user=1001:1001", "--read-only", "--tmpfs=/tmp", "--cap-drop=ALL", "--security-opt=no-new-privileges"]
PASSWORDS = {"client": "secret-1", "broker": "secret-2", "controller": "secret-3"}
VARIABLES = {
    "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
    "KAFKA_INITIAL_CONTROLLERS_FILE": "/shared/voters",
    "KAFKA_KRAFT_CLUSTER_ID": "Qml0bmFtaXNIZWxtQ2hhcg",
    "KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS": "true",
    "KAFKA_CLIENT_USERS": "app",
    "KAFKA_CLIENT_PASSWORDS_FILE": f"{CONFIG}/secrets/client",
    "KAFKA_INTER_BROKER_USER": "broker",
    "KAFKA_INTER_BROKER_PASSWORD_FILE": f"{CONFIG}/secrets/broker",
    "KAFKA_CONTROLLER_USER": "controller",
    "KAFKA_CONTROLLER_PASSWORD_FILE": f"{CONFIG}/secrets/controller",
}


def write_secrets(folder: pathlib.Path) -> None:
    certificates.Authority(folder, java=False).issue("pod", hosts=PODS)
    for role, password in PASSWORDS.items():
        (folder / role).write_text(password)
    for path in [folder, *folder.iterdir()]:
        path.chmod(0o755)


def new_volume(end: contextlib.ExitStack, image: str) -> str:
    """An empty volume of the pod's group, as `fsGroup` makes it."""
    volume = output("docker", "volume", "create")
    end.callback(output, "docker", "volume", "rm", volume)
    output("docker", "run", "--rm", "--user=0", f"--volume={volume}:/new", image, "install", "-d", "-g1001", "-m2775", "/new")
    return volume


def start_pod(end: contextlib.ExitStack, image: str, options: list[str]) -> str:
    shared = pathlib.Path(end.enter_context(tempfile.TemporaryDirectory()))
    shared.chmod(0o777)
    run = ["docker", "run", *RESTRICTED, *options, f"--volume={HERE}/chart:/chart:ro", f"--volume={shared}:/shared"]
    output(*run, "--rm", image, "bash", "-e", "/chart/prepare.sh")

    mounts = [f"--volume={shared}/server.properties:{CONFIG}/server.properties", f"--volume={shared}:{CONFIG}/certs:ro"]
    container = output(*run, "--detach", *mounts, *(f"--env={name}={value}" for name, value in VARIABLES.items()), image)
    end.callback(output, "docker", "rm", "--force", "--volumes", container)
    return container


def tool(container: str, mechanism: str, line: str, given: str = "", password: str = PASSWORDS["client"], code: int = 0) -> str:
    command = ["docker", "exec", "--interactive", container, "bash", "-e", "/chart/client.sh", mechanism, password, *line.split()]
    done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=LIMIT_S)
    assert done.returncode == code, f"{line} with {mechanism} has ended with {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def check(image: str, wait_started: Callable[[str, int], None]) -> None:
    """The pods form one closed cluster, whose records outlast them."""
    with tempfile.TemporaryDirectory() as secrets, contextlib.ExitStack() as end:
        write_secrets(pathlib.Path(secrets))
        network = output("docker", "network", "create", "--internal", f"ottla-chart-{pathlib.Path(secrets).name}")
        end.callback(output, "docker", "network", "rm", network)
        common = [f"--network={network}", f"--volume={secrets}:{CONFIG}/secrets:ro"]
        options = [[*common, f"--hostname={pod}", f"--network-alias={pod}", f"--volume={new_volume(end, image)}:/bitnami/kafka:nocopy"] for pod in PODS]

        def start_all(pods: contextlib.ExitStack) -> str:
            containers = [start_pod(pods, image, own) for own in options]
            for container in containers:
                wait_started(container, 1)
                output("docker", "exec", container, "pgrep", "-f", "kafka")
            return containers[0]

        with contextlib.ExitStack() as pods:
            first = start_all(pods)
            tool(first, "PLAIN", "topics --create --topic letters --replication-factor 3")
            tool(first, "SCRAM-SHA-256", "console-producer --topic letters --sync", given="Dearest\n")
            for mechanism in ("PLAIN", "SCRAM-SHA-256"):
                said = tool(first, mechanism, "topics --list", password="@client@", code=1)
                assert "authentication failed" in said.lower(), said

        said = tool(start_all(end), "SCRAM-SHA-512", "console-consumer --topic letters --partition 0 --offset 0 --max-messages 1")
        assert "Dearest" in said, f"the new pods do not have the record: {said}"
