"""kafka-acls. The brokers have an authorizer, and their clients are super users."""

from command_lines import Run

from . import scenario

TOOL = "kafka-acls"
# After a sentence on standard output, Java prints where it was thrown.
TRACE = [r"\n(?:(?:java|joptsimple)\.(?s:.*))?\Z"]
# The first ACL of a list has a space before it, and the lists have another order in each run.
LIST = [r"(?m)^ ?\t"]
ADD, REMOVE = ["--add", "--allow-principal", "User:ann"], ["--remove", "--force"]


@scenario("acls.changes")
def changes(run: Run) -> None:
    try:
        run.tool(TOOL, "--list")
        run.tool(TOOL, *ADD, "--operation", "Read", "--topic", "t-a")
        run.tool(TOOL, *ADD, "--operation", "Read", "--topic", "t-a")
        run.tool(TOOL, *ADD, "--operation", "read", "--operation", "Write", "--topic", "t-a", sort=True, ignore=LIST)
        run.tool(TOOL, *ADD, "--operation", "Describe", "--topic", "t-a", "--group", "t-g", sort=True, ignore=LIST)
        run.tool(TOOL, "--add", "--allow-principal", "User:bob", "--producer", "--topic", "t-a", "--idempotent", "--transactional-id", "t-x", sort=True, ignore=LIST)
        run.tool(TOOL, "--add", "--allow-principal", "User:bob", "--consumer", "--topic", "t-b", "--group", "t-g", sort=True, ignore=LIST)
        run.tool(TOOL, "--add", "--allow-principal", "User:bob", "--producer", "--consumer", "--topic", "t-b", "--group", "t-g", sort=True, ignore=LIST)
        run.tool(TOOL, "--add", "--deny-principal", "User:carl", "--deny-host", "10.0.0.1", "--topic", "t-", "--resource-pattern-type", "prefixed")
        run.tool(TOOL, "--list", sort=True, ignore=LIST)
        run.tool(TOOL, "--list", "--topic", "t-a", sort=True, ignore=LIST)
        run.tool(TOOL, "--list", "--topic", "t-a", "--resource-pattern-type", "match", sort=True, ignore=LIST)
        run.tool(TOOL, "--list", "--principal", "User:ann", sort=True, ignore=LIST)
        run.tool(TOOL, "--list", "--topic", "t-a", "--principal", "User:bob", "--principal", "User:none", sort=True, ignore=LIST)
        run.tool(TOOL, *REMOVE, "--allow-principal", "User:ann", "--operation", "Read", "--topic", "t-a")
        run.tool(TOOL, *REMOVE, "--allow-principal", "User:bob", "--consumer", "--topic", "t-b", "--group", "t-g")
        run.tool(TOOL, "--list", sort=True, ignore=LIST)
        by_prefix = ("--allow-principal", "User:dan", "--producer", "--idempotent", "--topic", "t-", "--resource-pattern-type", "prefixed")
        for action in (["--add"], REMOVE):
            run.tool(TOOL, *action, *by_prefix, sort=True, ignore=LIST)
            run.tool(TOOL, "--list", "--cluster", sort=True, ignore=LIST)
        run.tool(TOOL, *REMOVE, "--topic", "t-a", "--resource-pattern-type", "match")
        run.tool(TOOL, "--list", sort=True, ignore=LIST)
    finally:
        for resource in (["--topic", "t-a"], ["--topic", "t-b"], ["--topic", "t-", "--resource-pattern-type", "any"], ["--group", "t-g"], ["--transactional-id", "t-x"], ["--cluster"]):
            run.tool(TOOL, *REMOVE, *resource)
    run.tool(TOOL, "--list")


@scenario("acls.mistakes")
def mistakes(run: Run) -> None:
    topic = ["--topic", "t-a"]
    for wrong in (
        ["--add", *topic], ADD, [*ADD, *topic, "--resource-pattern-type", "any"], [*ADD, *topic, "--resource-pattern-type", "odd"],
        ["--add", "--allow-principal", "ann", *topic], [*ADD, "--cluster", "--resource-pattern-type", "prefixed"], ["--list", "--add"], [*topic],
        [*ADD, "--producer"], [*ADD, *topic, "--producer", "--operation", "Read"], [*ADD, *topic, "--consumer"], [*ADD, *topic, "--principal", "User:ann"],
        ["--list", "--allow-principal", "User:ann"], [*ADD, *topic, "--idempotent"], [*ADD, "--topic", ""], ["--list", "--principal", "ann"],
    ):
        run.tool(TOOL, *wrong, ignore=TRACE)
    for resource in (topic, ["--cluster"], ["--group", "t-g"], ["--transactional-id", "x"], ["--delegation-token", "x"], ["--user-principal", "User:x"]):
        # The operations of a type have another order in each run.
        run.tool(TOOL, *ADD, *resource, "--operation", "Odd", ignore=[r"\[.*\]"])
    run.tool(TOOL, "--list", "--bootstrap-controller", "{c}")
    run.tool(TOOL, "--list", "--bootstrap-controller", "{c}", bare=True)
