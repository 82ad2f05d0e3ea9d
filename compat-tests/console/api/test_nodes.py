"""The routes for nodes. The browser's test has them in a cluster."""

from console_kit import Api


def test_a_topic_is_pinned_and_its_command_unpins_it(api: Api, name: str) -> None:
    api.ok("POST", "topics", {"name": name, "partitions": 2})
    before = api.get("nodes")["pinned_partitions"]

    api.ok("POST", "nodes", {"action": "pin", "topics": [name]})
    assert api.get("nodes")["pinned_partitions"] == before + 2
    api.by_command("POST", "nodes", {"action": "unpin", "topics": [name]})
    assert api.get("nodes")["pinned_partitions"] == before


def test_the_last_node_stays_and_no_records_are_given_up(api: Api) -> None:
    removal = {"action": "remove", "node_id": api.get("nodes")["active_controller"]}
    assert api.ask("POST", "nodes", removal)[0] == 409
    assert api.ask("POST", "nodes", {**removal, "lose_records": True})[0] == 400
