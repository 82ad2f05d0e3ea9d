"""Runs compose files that were written for Kafka's images. Only the images' names change.

For each file the health checks must pass, and an application inside the network and one on the host must exchange messages. Then a broker
is stopped, killed, frozen and recreated under load.

run.py                    everything, with the image that scripts/image.sh builds from OTTLA_BIN
run.py cp-kafka-kraft     only this file
OTTLA_TEST_LONG=1         swaps the volumes of all four images (swapping.py), not only that of wurstmeister
OTTLA_IMAGE_NAME=NAME     with an existing image, and the tags that scripts/image.sh has made for it

It needs a container engine and the ports 9092, 9094, 9404, 29091 to 29093, 29192 and 29292.
"""

import argparse
import contextlib
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parent.parent
sys.path[:0] = [str(HERE / "application"), str(HERE.parent)]
import bitnami_chart  # noqa: E402
import certificates  # noqa: E402
import exchange  # noqa: E402
import kafka  # noqa: E402
import swapping  # noqa: E402
from kafka.admin import ConfigResource, ConfigResourceType, KafkaAdminClient, NewTopic  # noqa: E402

# The name that the command in docs/containers.md uses.
IMAGE = "ottla"
APPLICATION = "ottla-compose-application:test"
PAGE = (ROOT / "docs" / "containers.md").read_text()
HEALTHY_SECONDS = 120
# Between two questions to the engine. Each starts a program.
PAUSE_SECONDS = 0.3

# For each file: the broker's service, its address on the host, and other facts to check.
FILES = {
    "cp-kafka-zookeeper": ("kafka", "localhost:9092", {"node": 1}),
    "cp-kafka-kraft": ("broker", "localhost:9092", {"node": 1, "cluster": "MkU3OEVBNTcwNTJENDM2Qk"}),
    "cp-kafka-scripts": ("kafka0", "localhost:9092", {"node": 1, "partitions": 3, "filled": ("users", 2), "again": True}),
    "apache-kafka": ("kafka", "localhost:9092", {"node": 1, "cluster": "5L6g3nShT-eMCtK--X86sw"}),
    "apache-kafka-properties": ("kafka", "localhost:9092", {"node": 5, "partitions": 3}),
    "bitnami": ("kafka", "localhost:9094", {"node": 0}),
    "wurstmeister": ("kafka", "localhost:9094", {"partitions": 3, "compacted": "audit"}),
}

# Files with encryption or login, and the settings of a client on the host. $SECRETS is the folder with the certificates.
TLS = {"security_protocol": "SSL", "ssl_cafile": "$SECRETS/ca.pem"}
ALICE = {"sasl_mechanism": "PLAIN", "sasl_plain_username": "alice", "sasl_plain_password": "secret-1"}
SECURE = {
    "apache-kafka-ssl": TLS | {"ssl_certfile": "$SECRETS/client.crt", "ssl_keyfile": "$SECRETS/client.key"},
    "bitnami-sasl": TLS | ALICE | {"security_protocol": "SASL_SSL", "sasl_mechanism": "SCRAM-SHA-512"},
    "cp-kafka-sasl": ALICE | {"security_protocol": "SASL_PLAINTEXT"},
}
JAAS = """KafkaServer {
    org.apache.kafka.common.security.plain.PlainLoginModule required
    username="node" password="secret-0"
    user_node="secret-0" user_alice="secret-1";
};
"""

# Files with three brokers: the service that is killed. Clients on the host reach them by these addresses.
CLUSTERS = {"cluster-apache-kafka": "kafka-1", "cluster-cp-kafka": "kafka-1", "cluster-bitnami": "kafka-1", "cluster-deploy": "one"}
# Any outgoing connection of another test could take a port above 32767 while its container is down.
MOVED_PORTS = {39092: 29192, 49092: 29292}
CLUSTER_ADDRESSES = [f"localhost:{port}" for port in (29092, *MOVED_PORTS.values())]
PORTS = (9092, 9094, 9404, 29091, 29092, 29093, *MOVED_PORTS.values())

# The tags of scripts/image.sh, and where each keeps the records on the host `kafka`.
TAGS = {"apache": "/var/lib/kafka/data", "confluent": "/var/lib/kafka/data", "bitnami": "/bitnami/kafka/data", "wurstmeister": "/kafka/kafka-logs-kafka"}


class Broken(Exception):
    """The message says what is wrong."""


def docker(*arguments, check=True):
    done = subprocess.run(["docker", *arguments], capture_output=True, text=True)
    if check and done.returncode != 0:
        raise Broken(f"docker {' '.join(arguments)}: {done.stderr.strip()}")
    return done.stdout.strip()


def change_state(command, container):
    """The engine gives up a pause if it cannot freeze all threads soon, as when one of them waits for the disk."""
    end = time.monotonic() + HEALTHY_SECONDS
    while True:
        try:
            docker(command, container)
            return
        except Broken as error:
            if "unable to freeze" not in str(error) or time.monotonic() > end:
                raise
        time.sleep(PAUSE_SECONDS)


def compose_command():
    if subprocess.run(["docker", "compose", "version"], capture_output=True).returncode == 0:
        return ["docker", "compose"]
    if shutil.which("docker-compose"):
        return ["docker-compose"]
    return None


def documented_command(start):
    """The first command in docs/containers.md that begins like this."""
    return next(line for line in PAGE.splitlines() if line.startswith(start))


def wait_healthy(container):
    end = time.monotonic() + HEALTHY_SECONDS
    while time.monotonic() < end:
        health = docker("inspect", "--format", "{{.State.Health.Status}}", container)
        if health == "healthy":
            return
        time.sleep(PAUSE_SECONDS)
    raise Broken(f"the health check says {health} after {HEALTHY_SECONDS} s")


class Project:
    """A compose file with replaced images. It is up inside the `with` block."""

    def __init__(self, command, name, replaces=True):
        self.command, self.name, self.replaces = command, f"ottla-{name.replace('/', '-')}", replaces
        # Compose takes about a second to start, so questions go to the engine, with this filter.
        self.filter = f"--filter=label=com.docker.compose.project={self.name}"
        self.broker_service = CLUSTERS.get(name) or (FILES[name][0] if name in FILES else "kafka")
        self.file = ROOT / "deploy" / "compose" / "cluster.yaml" if name == "cluster-deploy" else HERE / f"{name}.yml"

    def run(self, *arguments, check=True):
        command = [*self.command, "--project-name", self.name, "--project-directory", str(HERE), "--file", str(self.changed), *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        if check and done.returncode != 0:
            raise Broken(f"compose {' '.join(arguments)}: {done.stderr.strip()[-600:]}")
        return done.stdout.strip()

    def __enter__(self):
        self.folder = tempfile.TemporaryDirectory()
        self.changed = pathlib.Path(self.folder.name) / "docker-compose.yml"
        text = self.file.read_text().replace("image: example/application", f"image: {APPLICATION}")
        for port, moved in MOVED_PORTS.items():
            text = text.replace(str(port), str(moved))
        self.changed.write_text(text)
        if self.replaces == "override":
            typed = documented_command("docker compose config").replace("docker compose", " ".join(self.command))
            subprocess.run(typed, shell=True, check=True, cwd=self.folder.name)
            self.changed.write_text(self.run("--file", f"{self.folder.name}/ottla.yml", "config"))
        elif self.replaces:
            subprocess.run(documented_command("sed "), shell=True, check=True, cwd=self.folder.name)
        if self.replaces:
            # ZooKeeper's images cannot be pulled everywhere, and a new broker needs none.
            self.changed.write_text(re.sub(r"image: \S*zookeeper\S*", f"image: {IMAGE}", self.changed.read_text()))
        if docker("ps", "--all", "--quiet", self.filter) or docker("volume", "ls", "--quiet", self.filter):
            self.run("down", "--volumes", "--remove-orphans", check=False)
        wait_for_ports(port for port in PORTS if re.search(rf"\b{port}:\d", self.changed.read_text()))
        try:
            self.run("up", "--detach")
        except Exception:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def __exit__(self, kind, *_):
        if kind:
            print(self.run("logs", "--no-color", check=False)[-4000:])
        self.run("down", "--volumes", "--timeout", "5", check=False)
        self.folder.cleanup()

    def container(self, service):
        return docker("ps", "--all", "--quiet", self.filter, f"--filter=label=com.docker.compose.service={service}").splitlines()[0]

    def wait_healthy(self):
        wait_healthy(self.container(self.broker_service))

    def wait_application(self):
        code = docker("wait", self.container("application"))
        if code != "0":
            raise Broken(f"the application inside ended with {code}: {docker('logs', self.container('application'))}")


def look_at(address, expected):
    """Checks that the broker has the settings of its compose file."""
    admin = KafkaAdminClient(bootstrap_servers=address)
    try:
        cluster = admin.describe_cluster()
        nodes = [node["broker_id"] for node in cluster["brokers"]]
        if "node" in expected and nodes != [expected["node"]]:
            raise Broken(f"the broker's id is {nodes}, not {expected['node']}")
        if "cluster" in expected and cluster["cluster_id"] != expected["cluster"]:
            raise Broken(f"the cluster's id is {cluster['cluster_id']}, not {expected['cluster']}")
        if "partitions" in expected:
            found = len(admin.describe_topics(["orders"])[0]["partitions"])
            if found != expected["partitions"]:
                raise Broken(f"the topic has {found} partitions, not {expected['partitions']}")
        if "compacted" in expected:
            answer = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, expected["compacted"])])
            policy = answer["topic"][expected["compacted"]]["cleanup.policy"]["value"]
            if policy != "compact":
                raise Broken(f"{expected['compacted']} has cleanup.policy {policy}, not compact")
        if "filled" in expected:
            topic, wanted = expected["filled"]
            found = len(read_all([address], topic))
            if found != wanted:
                raise Broken(f"{topic} has {found} records, not {wanted}")
        return cluster["cluster_id"]
    finally:
        admin.close()


def check_file(command, name):
    """Checks a file: it becomes healthy, both applications get all messages, and its settings are in force."""
    _, address, expected = FILES[name]
    with Project(command, name) as project:
        project.wait_healthy()
        exchange.run([address], "outside", "inside")
        project.wait_application()
        cluster = look_at(address, expected)
        if "again" in expected:
            # The start may change the image's scripts. It must also work the second time.
            docker("restart", project.container(project.broker_service))
            project.wait_healthy()
            if (now := look_at(address, expected)) != cluster:
                raise Broken(f"the cluster {cluster} is {now} after a restart")


def check_secure(command, name):
    """A client with the right settings exchanges messages, and one without them gets nothing."""
    address = "localhost:9094"
    with tempfile.TemporaryDirectory() as folder:
        secrets = pathlib.Path(folder)
        authority = certificates.Authority(secrets)
        authority.issue("broker", hosts=["localhost", "kafka"])
        authority.issue("client")
        (secrets / "password").write_text(certificates.PASSWORD + "\n")
        (secrets / "jaas.conf").write_text(JAAS)
        for path in [secrets, *secrets.iterdir()]:
            path.chmod(0o755)
        os.environ["SECRETS"] = folder
        settings = {key: value.replace("$SECRETS", folder) for key, value in SECURE[name].items()}
        with Project(command, name) as project:
            wait_started(project.container("kafka"), 1)
            exchange.run([address], "outside", "outside", **settings)
            stranger = {"security_protocol": settings["security_protocol"], "ssl_check_hostname": False}
            if "sasl_mechanism" in settings:
                stranger = settings | {"sasl_plain_password": "wrong"}
            with contextlib.suppress(kafka.errors.KafkaError, OSError):
                found = KafkaAdminClient(bootstrap_servers=address, bootstrap_timeout_ms=3000, **stranger).list_topics()
                raise Broken(f"a client without the right settings was let in, and sees {found}")


def check_cluster(command, name):
    """Three brokers copy records to each other. One is killed under load, and nothing is lost."""
    with Project(command, name) as project:
        end = time.monotonic() + HEALTHY_SECONDS
        while len(nodes_at(CLUSTER_ADDRESSES[0])) < 3:
            if time.monotonic() > end:
                raise Broken(f"after {HEALTHY_SECONDS} s, the cluster has only the brokers {nodes_at(CLUSTER_ADDRESSES[0])}")
            time.sleep(0.1)
        admin = KafkaAdminClient(bootstrap_servers=CLUSTER_ADDRESSES)
        admin.create_topics([NewTopic("restarts", 3, 3, topic_configs={"min.insync.replicas": "2"})])
        admin.close()
        load = Load(CLUSTER_ADDRESSES)
        load.start()
        load.wait_for_more()
        docker("kill", project.container(project.broker_service))
        load.wait_for_more()
        docker("start", project.container(project.broker_service))
        load.wait_for_more()
        load.finish(CLUSTER_ADDRESSES)


def nodes_at(address):
    """The ids of the brokers that a broker knows. None while it does not answer."""
    try:
        admin = KafkaAdminClient(bootstrap_servers=address)
    except Exception:
        return []
    try:
        return sorted(node["broker_id"] for node in admin.describe_cluster()["brokers"])
    finally:
        admin.close()


class Load(threading.Thread):
    """Writes without a pause and records what was acknowledged."""

    def __init__(self, addresses):
        super().__init__(daemon=True)
        self.addresses, self.acknowledged, self.ending, self.failed = addresses, [], threading.Event(), None

    def run(self):
        try:
            producer = kafka.KafkaProducer(bootstrap_servers=self.addresses, acks="all", retries=1000, delivery_timeout_ms=60000, enable_idempotence=True)
            number = 0
            while not self.ending.is_set():
                batch = [(n, producer.send("restarts", value=b"%d" % n)) for n in range(number, number + 20)]
                number += 20
                for n, future in batch:
                    future.get(timeout=60)
                    self.acknowledged.append(n)
            producer.close()
        except Exception as error:
            self.failed = error

    def wait_for_more(self, count=100, seconds=40):
        wanted, end = len(self.acknowledged) + count, time.monotonic() + seconds
        while len(self.acknowledged) < wanted:
            if self.failed or time.monotonic() > end:
                raise Broken(f"no more messages are acknowledged: {self.failed or 'time is up'}")
            time.sleep(0.05)


    def finish(self, addresses, in_order=False):
        """Checks that the topic has all acknowledged messages once, and in order if it has only one partition."""
        self.ending.set()
        self.join(60)
        if self.failed:
            raise Broken(f"the producer failed: {self.failed}")
        values = [int(value) for value in read_all(addresses, "restarts")]
        lost = set(self.acknowledged) - set(values)
        if lost or len(values) != len(set(values)):
            raise Broken(f"{len(lost)} of {len(self.acknowledged)} acknowledged messages are lost, {len(values) - len(set(values))} came twice")
        if in_order and values != sorted(values):
            raise Broken("the messages are out of order")


def read_all(addresses, topic):
    consumer = kafka.KafkaConsumer(bootstrap_servers=addresses, auto_offset_reset="earliest")
    partitions = [kafka.TopicPartition(topic, number) for number in consumer.partitions_for_topic(topic)]
    consumer.assign(partitions)
    ends, values, end = consumer.end_offsets(partitions), [], time.monotonic() + HEALTHY_SECONDS
    while any(consumer.position(partition) < offset for partition, offset in ends.items()):
        if time.monotonic() > end:
            raise Broken(f"only {len(values)} records of {topic} can be read, but its ends are {ends}")
        values += [record.value for records in consumer.poll(timeout_ms=500).values() for record in records]
    consumer.close()
    return values


def check_restarts(command):
    """A broker with restart: always and a volume loses and duplicates nothing when it is stopped, killed, frozen, ended from inside and recreated."""
    name = "cp-kafka-kraft"
    _, address, _ = FILES[name]
    with Project(command, name) as project:
        project.wait_healthy()
        load = Load([address])
        load.start()
        load.wait_for_more()
        broker = project.container(project.broker_service)
        restarts = int(docker("inspect", "--format", "{{.RestartCount}}", broker))
        for step in (["pause", broker], ["unpause", broker], ["stop", broker], ["start", broker], ["kill", broker], ["start", broker]):
            change_state(*step)
            if step[0] in ("unpause", "start"):
                load.wait_for_more()
            else:
                time.sleep(0.5)
        # If the broker ends inside its container, the engine starts it again.
        docker("exec", broker, "sh", "-c", "kill -s TERM 1")
        load.wait_for_more()
        if int(docker("inspect", "--format", "{{.RestartCount}}", broker)) == restarts:
            raise Broken("the broker was ended inside its container, and restart: always did not start it again")
        project.run("up", "--detach", "--force-recreate", "--no-deps", project.broker_service)
        load.wait_for_more()
        load.finish([address], in_order=True)


def check_documented(command):
    """Runs the commands that docs/containers.md shows, in a folder with a compose file."""
    with Project(command, "cp-kafka-zookeeper") as project:
        project.wait_healthy()
        for line in PAGE.split("```sh")[2].split("```")[0].strip().splitlines():
            typed = line.split("#")[0].replace("docker compose", " ".join([*command, "--project-name", project.name]))
            done = subprocess.run(typed, shell=True, cwd=project.folder.name, capture_output=True, text=True, timeout=60)
            if done.returncode != 0:
                raise Broken(f"{line}: exit code {done.returncode}: {done.stderr.strip()}")


def check_deploy(command):
    """Runs the commands of deploy/README.md for a new broker, and checks the compose file with Prometheus and Grafana without starting it."""
    page = (ROOT / "deploy" / "README.md").read_text()
    lines = page[page.index("## Compose"):].split("```sh")[1].split("```")[0].strip().splitlines()
    project = [*command, "--project-name", "ottla-deploy"]
    broker = [*project, "--file", str(ROOT / "deploy" / "compose" / "broker.yaml")]
    try:
        for line in lines:
            typed = line.replace("docker compose", " ".join(project))
            done = subprocess.run(typed, shell=True, cwd=ROOT, capture_output=True, text=True, timeout=120)
            if done.returncode != 0:
                raise Broken(f"{line}: exit code {done.returncode}: {done.stderr.strip()}")
        if "letters" not in done.stdout.split():
            raise Broken(f"the declared topic is not among {done.stdout.split()}")
        container = subprocess.run([*broker, "ps", "--quiet", "ottla"], check=True, capture_output=True, text=True).stdout.strip()
        wait_healthy(container)
        exchange_alone("localhost:9092")
    finally:
        subprocess.run([*broker, "down", "--volumes", "--timeout", "5"], capture_output=True)
    whole = str(ROOT / "deploy" / "compose" / "compose.yaml")
    done = subprocess.run([*command, "--file", whole, "config", "--quiet"], capture_output=True, text=True)
    if done.returncode != 0:
        raise Broken(f"{whole}: {done.stderr.strip()}")


def check_bucket(command):
    """Runs the first commands of docs/bucket.md. MinIO's image cannot be pulled everywhere, so it is built from the program."""
    up, write, look, *_ = re.findall("```sh\n(.*?)```", (ROOT / "docs" / "bucket.md").read_text(), re.DOTALL)
    os.environ["MINIO_IMAGE"] = "ottla-compose-minio:test"
    with tempfile.TemporaryDirectory() as folder:
        shutil.copy(shutil.which("minio"), folder)
        pathlib.Path(folder, "Dockerfile").write_text("FROM debian:bookworm-slim\nCOPY minio /usr/bin/\n")
        docker("build", "--quiet", "--tag", os.environ["MINIO_IMAGE"], folder)
    project = [*command, "--project-name", "ottla-bucket"]
    compose = [*project, "--file", str(ROOT / "deploy" / "compose" / "bucket.yaml")]

    def start():
        wait_for_ports([9092, 9404])
        done = subprocess.run(up.replace("docker compose", " ".join(project)), shell=True, cwd=ROOT, capture_output=True, text=True, timeout=240)
        if done.returncode != 0:
            raise Broken(f"{up}: exit code {done.returncode}: {done.stderr.strip()}")
        broker = subprocess.run([*compose, "ps", "--quiet", "ottla"], check=True, capture_output=True, text=True).stdout.strip()
        wait_healthy(broker)
        return broker

    def wait_for_cold_read(broker):
        end = time.monotonic() + HEALTHY_SECONDS
        while (said := docker("exec", broker, "timeout", "120", "bash", "-ec", look).split()) != ["diary:0:3", "1", "2", "3"]:
            if time.monotonic() > end:
                raise Broken(f"the records do not come from the bucket: {said}\n{docker('logs', broker)[-2000:]}")
            time.sleep(PAUSE_SECONDS)

    try:
        broker = start()
        docker("exec", broker, "bash", "-ec", write)
        wait_for_cold_read(broker)
        subprocess.run([*compose, "down"], check=True, capture_output=True)
        wait_for_cold_read(start())
    finally:
        subprocess.run([*compose, "down", "--volumes", "--timeout", "5"], capture_output=True)


def exchange_alone(address):
    """A client on the host writes to the declared topic and reads it."""
    producer = kafka.KafkaProducer(bootstrap_servers=address, acks="all")
    producer.send("letters", b"Dearest").get(timeout=20)
    producer.close()
    consumer = kafka.KafkaConsumer("letters", bootstrap_servers=address, auto_offset_reset="earliest", consumer_timeout_ms=10000)
    values = [next(consumer).value]
    partitions = len(consumer.partitions_for_topic("letters"))
    consumer.close()
    if values != [b"Dearest"] or partitions != 4:
        raise Broken(f"the topic has {partitions} partitions and {values}")


def check_declared(_):
    """A ready broker has the topics of OTTLA_BOOTSTRAP_FILE, and has run the scripts of /docker-entrypoint-initdb.d once."""
    with tempfile.TemporaryDirectory() as folder:
        here = pathlib.Path(folder)
        here.chmod(0o755)
        (here / "topics.yaml").write_text("topics:\n  - name: letters\n    partitions: 4\n    configs: {cleanup.policy: compact}\n")
        (here / "first.sh").write_text("echo ran >> /var/lib/kafka/data/.ran\n")
        mounts = ["--volume", f"{here}/topics.yaml:/topics.yaml:ro", "--volume", f"{here}/first.sh:/docker-entrypoint-initdb.d/first.sh:ro"]
        broker = docker("run", "--detach", "--publish", "9092:9092", "--env", "OTTLA_BOOTSTRAP_FILE=/topics.yaml", *mounts, IMAGE)
        try:
            wait_started(broker, 1)
            admin = KafkaAdminClient(bootstrap_servers="localhost:9092")
            found = len(admin.describe_topics(["letters"])[0]["partitions"])
            admin.close()
            docker("restart", broker)
            wait_started(broker, 2)
            ran = docker("exec", broker, "cat", "/var/lib/kafka/data/.ran")
            if (found, ran) != (4, "ran"):
                raise Broken(f"the declared topic has {found} partitions, the script said {ran!r}")
        finally:
            docker("rm", "--force", "--volumes", broker)


def check_one_switch(_):
    """Runs the commands of docs/security.md for two closed containers. Then one for clients on the host, which is made again under another name."""
    lines = (ROOT / "docs" / "security.md").read_text().split("## In a container")[1].split("```sh")[1].split("```")[0].strip().splitlines()
    secure = "/var/lib/kafka/data/secure"
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as end:
        end.callback(docker, "network", "rm", "ottla-secure", check=False)
        for line in lines:
            said = subprocess.run(line, shell=True, cwd=folder, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout.strip()
            if "docker run" in line:
                end.callback(docker, "rm", "--force", "--volumes", said)
                wait_started(said, 1)
        create = ["--create", "--topic", "letters", "--replication-factor", "2", "--command-config", f"{secure}/client.properties"]
        docker("exec", "ottla-one", "ottla", "topics", "--bootstrap-server", "ottla-two:9092", *create)

        volume = docker("volume", "create")
        end.callback(docker, "volume", "rm", "--force", volume)
        options = ["--env", "OTTLA_SECURE=true", "--env", "KAFKA_ADVERTISED_LISTENERS=SASL_SSL://localhost:9092", "--volume", f"{volume}:/var/lib/kafka/data"]
        wait_for_ports([9092])
        for offset in (0, 1):
            broker = docker("run", "--detach", "--publish", "9092:9092", *options, IMAGE)
            end.callback(docker, "rm", "--force", broker)
            wait_started(broker, 1)
            if offset == 0:
                docker("cp", f"{broker}:{secure}/authority.pem", folder)
                password = docker("exec", broker, "sed", "-n", "s/^sasl.password=//p", f"{secure}/librdkafka.properties")
            login = {"sasl_mechanism": "PLAIN", "sasl_plain_username": "admin", "sasl_plain_password": password, "ssl_cafile": f"{folder}/authority.pem"}
            with kafka.KafkaProducer(bootstrap_servers="localhost:9092", security_protocol="SASL_SSL", **login) as producer:
                if (found := producer.send("letters", b"Dearest").get(timeout=40).offset) != offset:
                    raise Broken(f"the record has the offset {found}, not {offset}")
            docker("stop", broker)


def check_little_memory(_):
    """A container with a limit of 128 MB takes more than that at once from 200 producers, while consumers read."""
    broker = docker("run", "--detach", "--memory", "128m", "--memory-swap", "128m", IMAGE)
    try:
        wait_started(broker, 1)
        load = ["--producers", "200", "--batch-bytes", "1000000", "--consumers", "3", "--warmup-seconds", "1", "--seconds", "4"]
        clients = ["docker", "run", "--rm", "--network", f"container:{broker}", IMAGE, "ottla", "bench", "load", *load]
        done = subprocess.run(clients, capture_output=True, text=True, timeout=180)
        # On a busy machine the load generator refuses to measure. That says nothing about the broker.
        if "other programs kept it from running" in done.stderr:
            print(f"REPEATED memory: {done.stderr.strip().splitlines()[-1]}", flush=True)
            done = subprocess.run(clients, capture_output=True, text=True, timeout=180)
        state = docker("inspect", "--format", "{{.State.Status}}, killed for its memory: {{.State.OOMKilled}}", broker)
        if done.returncode != 0 or state != "running, killed for its memory: false":
            raise Broken(f"the broker is {state}; the load ended with {done.returncode}: {done.stderr.strip()[-600:]}")
    finally:
        docker("rm", "--force", "--volumes", broker)


def check_registry(command):
    """The registry's service answers at its name and port, with the broker's schemas."""
    with Project(command, "cp-schema-registry") as project:
        wait_healthy(project.container("schema-registry"))
        inside = ("exec", project.container("kafka"))
        docker(*inside, "cub", "sr-ready", "schema-registry", "8085", "60")
        curl = (*inside, "curl", "--silent", "--show-error", "--fail", "--noproxy", "*")
        docker(*curl, "--json", r'{"schema": "\"string\""}', "http://schema-registry:8085/subjects/orders-value/versions")
        for address in ("kafka:29092", "kafka:8081"):
            if (found := docker(*curl, f"http://{address}/subjects")) != '["orders-value"]':
                raise Broken(f"{address} has the subjects {found}")


def check_untidy(command: list[str]) -> None:
    """Swaps with `ottla compose`. Topics survive new containers, and a mounted file closes its broker."""
    login = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="app" password="placeholder";'
    as_chart = f""". /opt/bitnami/scripts/libkafka.sh; retry_while 'pgrep -f kafka-server-star[t]'; wait-for-port --timeout=60 9092
        kafka_common_conf_set /tmp/c security.protocol SASL_PLAINTEXT; kafka_common_conf_set /tmp/c sasl.mechanism PLAIN
        kafka_common_conf_set /tmp/c sasl.jaas.config '{login}'; replace_in_file /tmp/c placeholder secret
        keytool -keystore /tmp/trust -alias CARoot -import -file /etc/ssl/certs/ca-certificates.crt -storepass secret -noprompt
        [ "$(grep -c BEGIN /tmp/trust)" = 1 ]
        kafka-topics.sh --bootstrap-server localhost:9092 --command-config /tmp/c --list"""
    scripts = {
        "leftover": "kafka-topics --zookeeper zookeeper:2181/leftover --create --topic kept; cub sr-ready registry 8081 60",
        "hintless": "kafka-topics.sh --zookeeper zookeeper:2181/hintless --create --topic kept",
        "closed": as_chart,
        "redpanda": "rpk cluster info; rpk cluster health; rpk topic create kept -p 2; cub sr-ready localhost 18081 60",
        "seeded": "ub kafka-ready 2 60 -b seeded:9092",
        "strimzi": "ub kafka-ready 1 60 -b ubuntu:9092",
        "ubuntu": "cub kafka-ready 1 60 -z zookeeper:2181/strimzi",
    }
    with Project(command, "untidy", replaces="override") as project:
        for service, script in scripts.items():
            wait_started(project.container(service), 1)
            docker("exec", project.container(service), "bash", "-ec", script)

        keeping = ["leftover", "hintless", "redpanda"]
        project.run("rm", "--stop", "--force", "-v", *keeping)
        project.run("up", "--detach", *keeping)
        for service in keeping:
            wait_started(project.container(service), 1)
            docker("exec", project.container(service), "kafka-topics", "--bootstrap-server", "localhost:9092", "--describe", "--topic", "kept")


def check_stays_closed(_: list[str]) -> None:
    """Bitnami's rules drop neither a variable that closes the broker, nor client certificates that can be checked."""
    folder = "/opt/bitnami/kafka/config"
    keys = ["ZOOKEEPER_CONNECT=zookeeper", "LISTENERS=PLAINTEXT://:9092,SSL://:9094", "SSL_KEYSTORE_LOCATION=/keys/key-java.p12", "SSL_KEYSTORE_PASSWORD=store-secret"]
    options = [f"--volume={ROOT}/src/base/security/tls/fixtures:/keys:ro", *(f"--env=KAFKA_CFG_{key}" for key in keys)]
    old = "--env=ALLOW_PLAINTEXT_LISTENER=yes"
    for truststore, wanted in [("trust-java.p12", "none"), ("trust-open.p12", "required")]:
        script = f"""cp /keys/{truststore} {folder}/certs/kafka.truststore.jks; echo listeners=PLAINTEXT://:9092 >{folder}/server.properties
            /opt/bitnami/scripts/kafka/setup.sh; cat /tmp/kafka-server.properties"""
        written = docker("run", "--rm", *options, old, IMAGE, "bash", "-ec", script)
        if f"ssl.client.auth={wanted}" not in written or "SSL://:9094" not in written:
            raise Broken(f"with {truststore}, the broker would start with:\n{written}")

    only_tls = ["--env=KAFKA_CFG_LISTENERS=SSL://:9094", "--env=KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SSL"]
    script = f"cp /keys/trust-java.p12 {folder}/certs/kafka.truststore.jks; ! /opt/bitnami/scripts/kafka/setup.sh 2>&1"
    with_acls = "--env=KAFKA_CFG_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer"
    for more in [[], [old, *only_tls], [old, with_acls], [old, "--env=KAFKA_CFG_LISTENERS=PLAINTEXT://127.0.0.1:9092,SSL://:9094"]]:
        said = docker("run", "--rm", *options, *more, IMAGE, "bash", "-ec", script)
        if "KAFKA_TLS_CLIENT_AUTH=none" not in said:
            raise Broken(f"with {more}, a broker with an unreadable truststore said: {said}")


def check_tags() -> None:
    """Each tag follows the rules of its image, although a leftover variable points to another."""
    for tag, folder in TAGS.items():
        leftover = "KAFKA_ADVERTISED_HOST_NAME=kafka" if tag == "bitnami" else "ALLOW_PLAINTEXT_LISTENER=yes"
        options = ["--hostname=kafka", f"--env={leftover}", "--env=KAFKA_LISTENERS=PLAINTEXT://:9092"]
        broker = docker("run", "--detach", *options, f"{IMAGE}:{tag}")
        try:
            wait_started(broker, 1)
            if f"rules of the {tag} image" not in (said := swapping.output("docker", "logs", broker)):
                raise Broken(f"{IMAGE}:{tag} follows other rules: {said[:300]}")
            docker("exec", broker, "ls", f"{folder}/meta.properties")
        finally:
            docker("rm", "--force", "--volumes", broker)


def check_swap(command, name):
    swapping.build(name)
    with Project(command, f"swap/{name}", replaces=False) as project:
        swapping.check(project, name, documented_command)


def check_swap_of_three(command: list[str]) -> None:
    swapping.build("wurstmeister")
    with Project(command, "swap/three", replaces=False) as project:
        swapping.check_three(project, documented_command)


def check_users(_):
    """The program takes another user only for a folder in which a broker has run as that user. It keeps no capability."""
    of_broker = "printf 'version=0\\nbroker.id=1\\n' > meta.properties"
    for made, options, wanted in [
        ("true", [], 1000),
        (of_broker, [], 0),
        (f"{of_broker}; chown 1001 meta.properties", [], 1001),
        (of_broker, ["--user=1234"], 1234),
        (of_broker, ["--cap-drop=ALL"], 1000),
        (of_broker, ["--security-opt=no-new-privileges"], 1000),
        (f"{of_broker}; chmod g+w meta.properties", [], 1000),
        (f"{of_broker}; mv meta.properties other; ln -s other meta.properties", [], 1000),
        ("echo other > meta.properties", [], 1000),
    ]:
        with contextlib.ExitStack() as end:
            volume = docker("volume", "create")
            end.callback(docker, "volume", "rm", "--force", volume)
            docker("run", "--rm", "--user=0", f"--volume={volume}:/data", "--workdir=/data", IMAGE, "sh", "-c", made)
            # This tool prints a line and waits.
            ask = "coproc ottla zookeeper-server-start; read -ru ${COPROC[0]}; cat /proc/$COPROC_PID/task/*/status"
            status = docker("run", "--rm", f"--volume={volume}:/data", "--env=KAFKA_LOG_DIRS=/data", *options, IMAGE, "bash", "-c", ask)
            users, capabilities = ({*" ".join(re.findall(rf"{key}:(.*)", status)).split()} for key in ("Uid", "CapPrm"))
            if users != {str(wanted)} or (wanted != 0 and capabilities != {"0" * 16}):
                raise Broken(f"after `{made}` with {options}: user {users}, capabilities {capabilities}; wanted {wanted} and none")


def wait_started(broker, times):
    end = time.monotonic() + HEALTHY_SECONDS
    while docker("logs", broker).count("Kafka Server started") < times:
        if time.monotonic() > end:
            raise Broken(f"the broker did not start: {docker('logs', broker)[-600:]}")
        time.sleep(PAUSE_SECONDS)


def check_refusals(_):
    """A wrong setting ends the container with exit code 2 and one sentence that names the variable."""
    for variables, parts in [
        ({"KAFKA_NUM_PARTITIONS": "many"}, ["num.partitions", "many", "KAFKA_NUM_PARTITIONS"]),
        ({"KAFKA_LISTENERS": "OUTSIDE://:9094"}, ["OUTSIDE", "KAFKA_LISTENERS", "listener.security.protocol.map"]),
        ({"KAFKA_LISTENERS": "PLAINTEXT://:9092", "KAFKA_ADVERTISED_LISTENERS": "SSL://host:9093"}, ["SSL://host:9093", "PLAINTEXT", "KAFKA_ADVERTISED_LISTENERS"]),
        ({"KAFKA_BROKER_ID": "1", "KAFKA_NODE_ID": "2"}, ["KAFKA_BROKER_ID", "KAFKA_NODE_ID", "equal"]),
        ({"KAFKA_CFG_NUM_PARTITIONS": "1", "KAFKA_NUM_PARTITIONS": "2"}, ["KAFKA_CFG_NUM_PARTITIONS", "KAFKA_NUM_PARTITIONS"]),
        ({"KAFKA_BROKER_RACK_FILE": "/run/secrets/rack"}, ["KAFKA_BROKER_RACK_FILE", "/run/secrets/rack", "cannot be read"]),
    ]:
        flags = [part for name, value in variables.items() for part in ("--env", f"{name}={value}")]
        done = subprocess.run(["docker", "run", "--rm", *flags, IMAGE], capture_output=True, text=True, timeout=30)
        messages = [line for line in done.stderr.splitlines() if line.startswith("ottla: ")]
        if done.returncode != 2 or len(messages) != 1 or not all(part in messages[0] for part in parts):
            raise Broken(f"{variables}: exit code {done.returncode}, said {done.stderr.strip()!r}; wanted 2 and one sentence with {parts}")
    with tempfile.TemporaryDirectory() as locked:
        os.chmod(locked, 0o555)
        said = docker("run", "--rm", f"--volume={locked}:/bitnami", IMAGE, "bash", "-c", "! timeout 30 ottla container start 2>&1")
    if "which is in your volume" not in said:
        raise Broken(f"with a volume that cannot be written, the broker said: {said}")
    volume = docker("volume", "create")
    try:
        mount = ["--volume", f"{volume}:/var/lib/kafka/data"]
        docker("run", "--rm", *mount, IMAGE, "sh", "-c", "mkdir /var/lib/kafka/data/__cluster_metadata-0; printf 'version=1\\nnode.id=1\\ncluster.id=a\\n' > /var/lib/kafka/data/meta.properties")
        done = subprocess.run(["docker", "run", "--rm", *mount, IMAGE], capture_output=True, text=True, timeout=30)
        if done.returncode == 0 or "has no metadata.version" not in done.stderr:
            raise Broken(f"a volume of Apache Kafka's: exit code {done.returncode}, said {done.stderr.strip()!r}")
    finally:
        docker("volume", "rm", "--force", volume)


def prepare():
    """Builds the two images."""
    if given := os.environ.get("OTTLA_IMAGE_NAME"):
        docker("tag", given, IMAGE)
        name = given.removesuffix(":latest")
        separator = "-" if ":" in name.rpartition("/")[2] else ":"
        for tag in [*TAGS, "back"]:
            docker("tag", f"{name}{separator}{tag}", f"{IMAGE}:{tag}", check=False)
    else:
        # The tags of an earlier run would hide that the script makes none.
        docker("rmi", "--no-prune", *(f"{IMAGE}:{tag}" for tag in [*TAGS, "back"]), check=False)
        subprocess.run(documented_command("scripts/image.sh"), shell=True, check=True, cwd=ROOT)
    with tempfile.TemporaryDirectory() as folder:
        context = pathlib.Path(folder)
        for file in (HERE / "application").iterdir():
            if file.is_file():
                shutil.copy(file, context)
        package = pathlib.Path(kafka.__file__).parent
        shutil.copytree(package, context / "site-packages" / "kafka", ignore=shutil.ignore_patterns("__pycache__"))
        docker("build", "--quiet", "--tag", APPLICATION, str(context))


def wait_for_ports(ports):
    """Waits until no outgoing connection of another program has one of the ports. The system keeps such a port for 60 s after the connection has ended."""
    end = time.monotonic() + 90
    for port in ports:
        while time.monotonic() < end:
            with socket.socket() as probe, contextlib.suppress(OSError):
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(("0.0.0.0", port))
                break
            time.sleep(0.1)


def check_ports():
    for port in PORTS:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                sys.exit(f"port {port} is in use, and the compose files need it")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"of {', '.join([*FILES, *SECURE, *CLUSTERS])}, documented, deploy, declared, switch, memory, restarts, refusals, users, registry, untidy, closed, tags, chart, bucket, swap-IMAGE, swap-three")
    parser.add_argument("--without", metavar="NAME", help="leave this one out")
    args = parser.parse_args()
    wanted = args.names
    command = compose_command()
    if subprocess.run(["docker", "info"], capture_output=True).returncode != 0 or command is None:
        sys.exit("there is no container engine with compose here")
    check_ports()
    prepare()
    checks = {name: lambda name=name: check_file(command, name) for name in FILES}
    checks |= {name: lambda name=name: check_secure(command, name) for name in SECURE}
    checks |= {name: lambda name=name: check_cluster(command, name) for name in CLUSTERS}
    for name, check in {"documented": check_documented, "deploy": check_deploy, "declared": check_declared, "switch": check_one_switch, "memory": check_little_memory, "restarts": check_restarts, "refusals": check_refusals, "users": check_users, "registry": check_registry, "untidy": check_untidy, "closed": check_stays_closed}.items():
        checks[name] = lambda check=check: check(command)
    checks["tags"] = check_tags
    checks["chart"] = lambda: bitnami_chart.check(IMAGE, wait_started)
    if shutil.which("minio"):
        checks["bucket"] = lambda: check_bucket(command)
    elif not wanted or "bucket" in wanted:
        print("NOT RUN bucket: it needs minio in the path, as under `scripts/test.sh compose`")
    swapped = swapping.IMAGES if wanted or os.environ.get("OTTLA_TEST_LONG") else ["wurstmeister"]
    checks |= {f"swap-{name}": lambda name=name: check_swap(command, name) for name in swapped}
    checks["swap-three"] = lambda: check_swap_of_three(command)
    if args.without:
        del checks[args.without]
    passed = failed = 0
    for name in wanted or checks:
        began = time.monotonic()
        try:
            checks[name]()
            passed += 1
            print(f"ok   {name} ({time.monotonic() - began:.1f} s)", flush=True)
        except Exception as error:
            failed += 1
            print(f"FAIL {name} ({time.monotonic() - began:.1f} s): {error}", flush=True)
    print(f"{passed} passed, {failed} failed")
    return int(failed > 0 or passed == 0)


if __name__ == "__main__":
    sys.exit(main())
