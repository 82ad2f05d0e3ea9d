"""`ottla bucket` in a closed cluster and with a separate controller, and the ways out of a wrong URL."""

import contextlib
import json
import re

from kit import COLD, EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, Site, Topic, first_offset, ottla, page, same, says, why
from nodes import Node, eventually, pause, resume
from runner import Schedule
from stores import FolderStore

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


class ProbedNode(Node):
    """Neither a controller nor a closed broker answers a stranger's Metadata request."""

    def is_ready(self):
        assert self.process.poll() is None, f"node {self.node_id} has ended:\n{self.log[-3000:]}"
        with contextlib.suppress(OSError):
            page(self.settings["metrics.address"], "/ready")
            return True
        return False


def with_separate_controller(store, settings=None):
    """Returns the cluster, its controller and its broker."""
    site = Site(store, settings, outside=1, kind=ProbedNode)
    controller, broker = site.nodes.values()
    listener = controller.settings["listeners"].split(",")[1]
    controller.settings |= {"process.roles": "controller", "listeners": listener}
    controller.port = int(listener.rsplit(":", 1)[1])
    # The tools ask the first node.
    site.nodes = {broker.node_id: broker, controller.node_id: controller}
    return site, controller, broker


def until_said(node, words):
    eventually(f"/why and the log say: {words}", lambda: words in why(node) and words in node.log)


@Schedule(seconds=15)
def test_a_separate_controller_keeps_the_bucket_and_needs_its_url(folder):
    site, controller, broker = with_separate_controller(folder)
    controller.settings["ottla.bucket.url"] = None
    with site, contextlib.closing(FolderStore()) as other:
        site.tool("topics", "--create", "--topic", "letters", "--config", "local.retention.ms=1")
        topic = Topic(broker.bootstrap, "letters")
        topic.write(range(100))
        says(site.bucket("check", code=1), "node 1", "has no ottla.bucket.url")
        until_said(broker, "give the controllers the same ottla.bucket.url")

        def restart_controller(store):
            controller.kill()
            controller.settings |= store.settings
            site.restart(controller)

        restart_controller(other)
        until_said(broker, "give all nodes the same ottla.bucket.url")
        same((topic.segments(folder), topic.offset(EARLIEST_LOCAL)), ([], 0))

        restart_controller(folder)
        topic.until_evicted(100)
        report = json.loads(ottla("bucket", "check", "--json", "--read-all", "--bootstrap-controller", controller.bootstrap))
        assert report["segments"] > 0, report
        says(site.bucket("claim", "--yes"), "generation 2")
        site.delete_records(topic, 100)
        eventually("the controller deletes", lambda: not topic.segments(folder))


def test_the_commands_need_their_rights(folder):
    acls = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:admin;User:ANONYMOUS"}
    site, _, broker = with_separate_controller(folder, acls)
    broker.settings |= {
        "listeners": f"SASL_PLAINTEXT://{broker.bootstrap}",
        "inter.broker.listener.name": "SASL_PLAINTEXT",
        "listener.security.protocol.map": "SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{PLAIN} username="admin" password="secret" user_admin="secret" user_operator="secret";',
    }

    def login(user):
        path = site.folder / f"{user}.properties"
        path.write_text(f'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN} username="{user}" password="secret";\n')
        return f"--command-config={path}"

    with site:
        for right, commands in ("Describe", [["check"]]), ("Alter", [["check", "--read-all"], ["claim", "--yes"]]):
            for command in commands:
                says(site.bucket(*command, login("operator"), code=1), f"needs the right {right}")
            site.tool("acls", "--add", "--allow-principal", "User:operator", "--operation", right, "--cluster", login("admin"))
            for command in commands:
                site.bucket(*command, login("operator"))


def test_an_empty_bucket_is_not_used_until_it_is_claimed(folder):
    with contextlib.closing(FolderStore()) as empty, Site(folder) as site:
        cold, warm = site.create("cold", COLD), site.create("warm", {"segment.ms": 1})
        cold.fill_cold(1)
        warm.write(range(100))
        warm.until_archived(100)

        site.start_again(empty.settings)
        until_said(site.node, "set the former URL again")
        site.start_again(folder.settings)
        cold.write(range(100, 200), cold.producer())
        cold.until_evicted(200)
        cold.check(range(200))

        site.start_again(empty.settings)
        site.alter(warm, "local.retention.ms=1")
        cold.write(range(200, 300), cold.producer())
        says(site.bucket("check", code=1), "mount its drive", "ottla bucket claim")
        says(site.bucket("claim", code=1), "cold-0, offsets 0 to 199", "warm-0, offsets 0 to 99")
        same((empty.sizes("segments/"), warm.offset(EARLIEST_LOCAL), cold.offset(LATEST_TIERED)), ({}, 0, 199))

        site.bucket("claim", "--yes")
        warm.until_evicted(100)
        cold.until_evicted(300)
        site.start_again()
        warm.check(range(100))
        # Only a person gives records up.
        same(cold.offset(EARLIEST), 0)
        cold.until_unreadable(0)
        site.delete_records(cold, 200)
        cold.check(range(200, 300), 200)
        site.bucket("check", "--read-all")


@Schedule(seconds=20)
def test_the_next_leader_of_the_quorum_takes_over_from_a_paused_keeper(folder):
    with Site(folder, voters=3) as site:
        status = site.tool("metadata-quorum", "describe", "--status")
        keeper = site.nodes.pop(int(re.search(r"LeaderId:\s+(\d+)", status)[1]))
        # The tools ask the first node, so the keeper comes last.
        site.nodes[keeper.node_id] = keeper
        other = site.running()[0]
        site.create("letters", COLD, replicas=str(other.node_id))
        topic = Topic(other.bootstrap, "letters")
        topic.fill_cold(2)
        site.delete_records(topic, 100)
        pause(keeper)
        topic.write(range(200, 300))
        topic.until_evicted(300)
        eventually("the next keeper deletes", lambda: first_offset(topic.segments(folder)[0]) == 100 and len(folder.sizes("bases/")) == 1)
        resume(keeper)
        check = ("bucket", "check", "--read-all", "--bootstrap-server", keeper.bootstrap)
        eventually("the former keeper passes the command on", lambda: ottla(*check, code=None).startswith("checked segments"))
        topic.check(range(100, 300), 100)
        assert not any("ottla bucket claim" in node.log for node in site.nodes.values())
