"""Runs scenarios on a broker, with Kafka's tools and with Ottla's. All of this decides the results on Kafka, so a change here outdates their recordings."""

import inspect
import pathlib
import tempfile
from collections.abc import Sequence

import brokers
import recordings
import runners
import scenarios
from command_lines import Run

HERE = pathlib.Path(__file__).resolve().parent

# ACLs can be made, and the tools may do everything.
SETTINGS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
# Run.settle waits for the next record of the metadata. An idle controller writes empty ones.
KAFKA_SETTINGS = {**SETTINGS, "metadata.max.idle.interval.ms": "100"}

# A scenario's name, and whose tools run it: kafka or ottla.
Side = tuple[str, str]
# Each command line with its exit code, stdout and stderr.
Noted = Sequence[tuple[str, dict[str, str]]]


def clean_up(run: Run) -> None:
    """Deletes all topics and groups before the next scenario."""
    run.kafka_side.run("kafka-topics", ["--delete", "--topic", "t[.-].*", "--if-exists", "--bootstrap-server", run.bootstrap])
    run.kafka_side.run("kafka-consumer-groups", ["--delete", "--all-groups", "--bootstrap-server", run.bootstrap])
    run.kafka_side.run("kafka-share-groups", ["--delete", "--all-groups", "--bootstrap-server", run.bootstrap])
    run.kafka_side.run("kafka-streams-groups", ["--delete", "--all-groups", "--bootstrap-server", run.bootstrap])
    run.settle()


def run_on(kind: str, sides: Sequence[Side]) -> dict[Side, Noted]:
    """Runs the sides on a new broker, kafka or ottla. Without sides, no broker starts."""
    if not sides:
        return {}
    noted: dict[Side, Noted] = {}
    settings = KAFKA_SETTINGS if kind == "kafka" else SETTINGS
    with brokers.KINDS[kind](settings=settings, ready_within_s=300) as broker, runners.KafkaTools() as kafka_tools, runners.OttlaTools() as ottla_tools:
        for name, tools in sides:
            with tempfile.TemporaryDirectory(prefix="tools-") as folder:
                run = Run(kafka_tools if tools == "kafka" else ottla_tools, kafka_tools, broker, pathlib.Path(folder), broker.bootstrap)
                try:
                    scenarios.ALL[name](run)
                finally:
                    clean_up(run)
                noted[name, tools] = run.noted
    return noted


class KafkaRecordings:
    """The results on Kafka. Those of Ottla's tools also depend on the Rust files in `tool_sources`, from which the program under test must be built."""

    def __init__(self, tool_sources: Sequence[pathlib.Path], live: bool) -> None:
        own = [HERE / name for name in ("sides.py", "command_lines.py", "ToolHost.java", "log4j2.properties")]
        wire = [brokers.HERE / "wire" / f"{name}.py" for name in ("codec", "connection", "schema")]
        java = [option for option in runners.JVM_OPTIONS if str(HERE) not in option]
        tools = runners.KafkaTools, runners.run_process, runners.MAINS, sorted(runners.OWN_MACHINE), java, *recordings.jars(runners.class_path())
        self.stored = recordings.Recordings("tools", recordings.digest(recordings.kafka_digest(), *own, *wire, *tools), live)
        for folder in tool_sources:
            if not any(folder.rglob("*.rs")):
                raise FileNotFoundError(f"{folder} has no Rust files: correct TOOL_SOURCES in {HERE / 'compare.py'}")
        of_tools = {"kafka": None, "ottla": recordings.digest(runners.OttlaTools, *(path for folder in tool_sources for path in sorted(folder.rglob("*.rs"))))}
        # Now, because somebody may edit a file during the run.
        self.keys: dict[Side, str] = {}
        for name, scenario in scenarios.ALL.items():
            files = recordings.scenario_files(pathlib.Path(inspect.getfile(scenario)))
            self.keys |= {(name, tools): recordings.digest(*files, sources) for tools, sources in of_tools.items()}

    def read(self, side: Side) -> Noted | None:
        return self.stored.read("-".join(side), self.keys[side])

    def write(self, side: Side, noted: Noted) -> None:
        """Leaves out a run in which a tool was stopped, because it took too long."""
        if all(result["exit code"] != "124" for _, result in noted):
            self.stored.write("-".join(side), noted, self.keys[side])
