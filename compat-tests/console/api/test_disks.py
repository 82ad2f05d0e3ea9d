"""What a disk has lost does not look empty, and does not hide the rest."""

import pathlib
import shutil

from confluent_kafka import Producer
from console_kit import broker, values


def test_a_search_names_damaged_records_and_goes_on(tmp_path: pathlib.Path) -> None:
    texts = [f"record-{index}" for index in range(5)]
    with broker(tmp_path) as api:
        api.create("a")
        # Each is too large to share a run with another one.
        api.produce("a", ({"value": text + "x" * 1_100_000} for text in texts), {"batch.num.messages": 1})
        assert api.node.stop() == 0
    for file in tmp_path.rglob("*.rec"):
        file.write_bytes(file.read_bytes().replace(b"record-2", b"damage-2"))
    texts.remove("record-2")
    with broker(tmp_path) as api:
        api.when("topics/a", lambda topic: topic["records"] == 5)
        for order, step in [("oldest", 1), ("newest", -1)]:
            slices = list(api.slices("a", order=order, max_bytes=8))
            assert [text for one in slices for text in values(one["records"])] == texts[::step]
            assert "offsets 2 to 2 are damaged" in str(slices)
        assert [api.send("GET", f"/api/topics/a/{path}")[0].status for path in ("records/0/2", "download?max_bytes=8")] == [503, 503]


def test_lists_say_that_coordinators_are_missing(tmp_path: pathlib.Path) -> None:
    settings = {"log.dirs": f"{tmp_path / 'data'},{tmp_path / 'more'}", "transaction.state.log.num.partitions": 4, "offsets.topic.num.partitions": 4}
    with broker(tmp_path, settings) as api:
        api.create("a")
        api.commit("readers", "a", 0)
        Producer({**api.kafka, "transactional.id": "writer"}).init_transactions(120)
        assert api.ask("POST", "topics/__consumer_offsets/configs", {"configs": {"cleanup.policy": "delete"}})[0] == 409
        assert api.node.stop() == 0
    shutil.rmtree(tmp_path / "more")
    (tmp_path / "more").mkdir()
    with broker(tmp_path, settings) as api:
        for things in ("groups", "transactions"):
            api.when(things, lambda answer: f"some {things} have no coordinator" in str(answer["missing_nodes"]))
