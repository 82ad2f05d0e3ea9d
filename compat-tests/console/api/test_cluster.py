"""Three nodes: each answers for all, also when one is dead."""

import json

from console_kit import SETTINGS, Api, names, values, wait
from nodes import Cluster, tool


def test_any_node_reads_and_changes_the_cluster_and_says_who_is_missing() -> None:
    with Cluster(voters=1, outside=2, settings=SETTINGS | {"broker.session.timeout.ms": 300_000}) as cluster:
        first, second, third = apis = [Api(node) for node in cluster.nodes.values()]
        first.when("overview", lambda overview: overview["brokers_up"] == 3)
        tool("topics", "--create", "--topic", "spread", "--replica-assignment", "1,2,3", node=first.node)
        numbers = [str(index) for index in range(60)]
        records = ({"value": text, "partition": index // 4 % 3, "timestamp": 1000 + index} for index, text in enumerate(numbers))
        producer = first.produce("spread", records, {"client.id": "writer"})
        # Each of the three partitions of __consumer_offsets has one of these.
        for group in "abc":
            first.commit(group, "spread", 0)
            second.when(f"groups/{group}", bool)
            second.ok("POST", f"groups/{group}/offsets", {"to": "time", "value": 1012})
            assert first.committed(group, "spread", 3) == [4, 4, 4]
        for api in apis:
            assert api.get("topics/spread")["records"] == 60
            assert values(api.search("spread", limit=7)) == values(api.search("spread", order="newest", limit=7))[::-1] == numbers
        third.when("groups", lambda answer: [group["lag"] for group in answer["groups"]] == [48] * 3)
        assert [client["nodes"] for client in second.get("flow")["producers"]] == [[1, 2, 3]]
        assert [client for client in second.get("clients")["clients"] if "broker" in client["client_id"]] == []
        del producer

        written = first.ok("POST", "topics/spread/records", {"records": [{"value": "x" * 2_000_000, "partition": 1}, {"value": "new", "partition": 0}]})
        assert [(one["partition"], one["offset"]) for one in written["positions"]] == [(1, 20), (0, 20)]
        assert third.send("GET", "/api/topics/spread/records/1/20/value")[1] == b"x" * 2_000_000
        first.ok("POST", "topics/spread/empty", {"before_offset": 19})
        second.ok("POST", "brokers/3/configs", {"configs": {"log.retention.bytes": "1000000000"}})
        first.when("brokers/3/configs", lambda answer: names(one for one in answer["configs"] if one["source"] == "broker") == ["log.retention.bytes"])
        for change, replicas in [(second.ok, [1, 2]), (second.by_command, [1, 3])]:
            assert "copies" in change("POST", "topics/spread/moves", {"moves": [{"partition": 0, "replicas": replicas}]})["effects"][0]["note"]
            second.when("topics/spread", lambda topic: topic["partitions"][0]["replicas"] == sorted(topic["partitions"][0]["in_sync"]) == replicas)

        end = second.get("topics/spread/records")["end"]
        third.ok("POST", "topics/spread/records", {"records": [{"value": "last", "partition": 2}]})
        third.node.kill()
        assert 3 in [node["node_id"] for node in second.get("topics")["missing_nodes"]]
        overview = second.when("overview", lambda overview: {"node_down", "offline_partitions"} <= {one["what"] for one in overview["findings"]})
        assert (overview["brokers_up"], overview["records"]) == (2, 4)
        second.when("brokers", lambda answer: [(node["state"], len(node["disks"])) for node in answer["brokers"]] == [("up", 1), ("up", 1), ("down", 0)])
        slices = list(second.slices("spread"))
        assert (sum(len(one["records"]) for one in slices), [one["partition"] for one in slices[-1]["unavailable"]]) == (4, [2])
        end = second.get("topics/spread/records", after=end)["end"]
        assert [second.send("GET", f"/api/topics/spread/download?q={q}")[0].status for q in ("", "partition:0")] == [503, 200]
        assert second.ask("POST", "topics/spread/empty", {})[0] == 503
        for change in (second.ok, second.by_command):
            assert "Broker 3 is down" in second.ok("POST", "topics/spread/moves", {"moves": [{"partition": 1, "replicas": [3]}]})["warnings"][0]
            first.when("brokers", lambda answer: [move["adding"] for move in answer["moves"]] == [[3]])
            change("POST", "topics/spread/moves", {"moves": [{"partition": 1, "replicas": None}]})
            second.when("brokers", lambda answer: answer["moves"] == [])

        cluster.restart(third.node)
        second.when("topics/spread/records", lambda answer: values(answer["records"]) == ["last"], after=end)
        assert second.get("topics/spread")["records"] == 6


def test_a_search_says_that_the_registry_is_away() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS | {"offsets.topic.replication.factor": 1}) as cluster:
        node, holder = cluster.nodes.values()
        api = Api(node)
        tool("topics", "--create", "--topic", "_schemas", "--replica-assignment", "2", "--config", "cleanup.policy=compact", node=node)
        tool("topics", "--create", "--topic", "jobs", "--replica-assignment", "1,1", node=node)
        schema_id = api.register("jobs-value", json.dumps({"type": "record", "name": "job", "fields": [{"name": "a", "type": "int"}]}))
        end = api.when("topics/jobs/records", lambda answer: not answer["unavailable"])["end"]
        # The key is a Long that begins like the id of a schema.
        plain = {"partition": 1, "key": (1_700_000_000_000).to_bytes(8, "big"), "value": '{"a":1}'}
        api.produce("jobs", [{"partition": 0, "value": schema_id.to_bytes(5, "big") + b"\2"}, plain])

        # A node forgets the schemas when it stops.
        assert (holder.stop(), node.stop()) == (0, 0)
        cluster.restart(node)
        api.when("topics/jobs/records", lambda answer: len(answer["records"]) == 2, key_format="hex", value_format="hex")
        for line in (".a=1", "-.a=2", "1"):
            slices = list(api.slices("jobs", q=line))
            assert [{one["partition"] for found in slices for one in found[what]} for what in ("records", "unavailable")] == [{1}, {0}], line
        assert api.search("jobs", "key:none") == api.search("jobs", "none", value_format="text") == []
        assert api.send("GET", "/api/topics/jobs/download?q=.a=1")[0].status == 503

        end = api.get("topics/jobs/records", q=".a=1 partition:0", after=end)["end"]
        cluster.restart(holder)
        api.when("topics/jobs/records", lambda answer: len(answer["records"]) == 1, q=".a=1 partition:0", after=end)


def test_a_live_search_names_the_records_that_it_has_skipped() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS) as cluster:
        node, holder = cluster.nodes.values()
        api = Api(node)
        tool("topics", "--create", "--topic", "late", "--replica-assignment", "2", node=node)
        api.produce("late", [{"value": "old"}])
        assert holder.stop() == 0
        end = api.when("topics/late/records", lambda answer: answer["unavailable"])["end"]

        cluster.restart(holder)
        api.when("topics/late/records", lambda answer: answer["records"])
        found = api.get("topics/late/records", after=end, wait_ms=1000)
        assert [(one["skipped"], "below 1 were not searched" in one["why"]) for one in found["unavailable"]] == [(True, True)]
        api.produce("late", [{"value": "new"}])
        assert values(api.search("late", after=found["end"])) == ["new"]


def test_dead_controllers_are_findings() -> None:
    cluster = Cluster(voters=3, outside=1, settings=SETTINGS)
    *controllers, broker = cluster.nodes.values()
    for node in controllers:
        node.settings |= {"process.roles": "controller", "listeners": node.settings["listeners"].split(",")[1]}
    cluster.until_ready = lambda: wait("the broker is ready", broker.is_ready)
    with cluster:
        api = Api(broker)
        nodes = api.when("brokers", lambda answer: [node["state"] for node in answer["brokers"]] == ["up"] * 4 and "'leads_quorum': True" in str(answer))
        api.when("overview", lambda overview: overview["findings"] == [])
        (leader,) = (node["node_id"] for node in nodes["brokers"] if node["leads_quorum"])
        for node_id, finding in [(leader, ("node_down", str(leader))), (leader % 3 + 1, ("no_quorum", "4"))]:
            cluster.nodes[node_id].kill()
            api.when("overview", lambda overview: finding in [(one["what"], one["name"]) for one in overview["findings"]])
