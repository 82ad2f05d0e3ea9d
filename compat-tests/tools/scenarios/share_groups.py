"""kafka-share-groups."""

from command_lines import Run

from . import scenario

TOOL = "kafka-share-groups"


def fill(run: Run) -> None:
    """Creates topics with records, and two groups without members that have a position."""
    run.setup("kafka-topics", "--create", "--topic", "t-one", "--partitions", "2")
    run.setup("kafka-topics", "--create", "--topic", "t-two")
    run.setup("kafka-console-producer", "--topic", "t-two", stdin="a\nb\nc\nd\ne\n")
    for group in ("g-one", "g-two"):
        run.setup(TOOL, "--reset-offsets", "--group", group, "--topic", "t-two", "--to-earliest", "--execute")


@scenario("share_groups.show")
def show(run: Run) -> None:
    fill(run)
    run.tool(TOOL, "--list")
    run.tool(TOOL, "--list", "--state")
    run.tool(TOOL, "--list", "--state", "stable")
    run.tool(TOOL, "--list", "--state", "empty, Stable")
    for more in ([], ["--offsets"], ["--members"], ["--state"]):
        run.tool(TOOL, "--describe", "--group", "g-one", *more, err="all")
        run.tool(TOOL, "--describe", "--group", "g-one", "--verbose", *more, err="all")
        run.tool(TOOL, "--describe", "--group", "g-none", *more)
    run.tool(TOOL, "--describe", "--all-groups", err="all")


@scenario("share_groups.change")
def change(run: Run) -> None:
    fill(run)
    both = ["--reset-offsets", "--group", "g-one"]
    for to in (["--to-earliest"], ["--to-latest"], ["--to-datetime", "2020-01-01T00:00:00.000"], ["--to-datetime", "2099-01-01T00:00:00.000+02:00"]):
        run.tool(TOOL, *both, *to, "--all-topics", "--dry-run", err="all")
    run.tool(TOOL, *both, "--to-latest", "--all-topics", "--execute", err="all")
    run.tool(TOOL, *both, "--to-latest", "--topic", "t-one:1", "--execute", err="all")
    run.tool(TOOL, "--describe", "--group", "g-one", err="all")
    run.tool(TOOL, "--delete-offsets", "--group", "g-one", "--topic", "t-two")
    run.tool(TOOL, "--delete-offsets", "--group", "g-one", "--topic", "t-one", "--topic", "t-none")
    run.tool(TOOL, "--delete-offsets", "--group", "g-none", "--topic", "t-one")
    run.tool(TOOL, "--describe", "--group", "g-one", err="all")
    run.tool(TOOL, "--delete", "--group", "g-none")
    run.tool(TOOL, "--delete", "--group", "g-one", "--group", "g-none")
    run.tool(TOOL, "--delete", "--group", "g-two")
    run.tool(TOOL, "--list")


@scenario("share_groups.mistakes")
def mistakes(run: Run) -> None:
    run.setup("kafka-topics", "--create", "--topic", "t-one")
    for line in (
        ["--describe"],
        ["--describe", "--group", "g", "--members", "--state"],
        ["--describe", "--group", "g", "--state", "stable"],
        ["--describe", "--group", "g", "--all-groups"],
        ["--members", "--list"],
        ["--list", "--group", "g"],
        ["--list", "--describe", "--all-groups"],
        ["--delete"],
        ["--delete", "--group", "g", "--all-groups"],
        ["--delete", "--group", "g", "--topic", "t-one"],
        ["--delete-offsets", "--group", "g"],
        ["--group", "g"],
        ["--reset-offsets", "--group", "g"],
        ["--reset-offsets", "--group", "g", "--dry-run", "--execute"],
        ["--reset-offsets", "--dry-run", "--to-earliest", "--all-topics"],
        ["--reset-offsets", "--group", "g", "--dry-run", "--to-earliest"],
        ["--reset-offsets", "--group", "g", "--dry-run", "--all-topics"],
        ["--reset-offsets", "--group", "g", "--dry-run", "--to-earliest", "--topic", "t-none"],
        ["--reset-offsets", "--group", "g", "--dry-run", "--to-earliest", "--topic", "t-one:9"],
        ["--reset-offsets", "--group", "g", "--dry-run", "--to-earliest", "--topic", "t-one:x"],
        ["--reset-offsets", "--group", "g", "--dry-run", "--to-datetime", "yesterday", "--topic", "t-one"],
        ["--reset-offsets", "--group", "g", "--execute", "--topic", "t-one", "--from-file", "plan.csv"],
        ["--nothing"],
    ):
        run.tool(TOOL, *line)
    run.tool(TOOL, "--list", bare=True)
    run.tool(TOOL, bare=True, err="no")
    run.tool(TOOL, "--version", bare=True)
