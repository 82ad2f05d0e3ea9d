"""Protobuf without a registry."""

import base64
import json
import pathlib

from console_kit import broker

ORDER = """syntax = "proto3"; package shop;
import "common/money.proto"; import "google/protobuf/timestamp.proto";
message Id { int32 number = 1; }
message Order { common.Money net_price = 1; google.protobuf.Timestamp at = 2; }"""


def test_a_disabled_registry_is_no_outage(tmp_path: pathlib.Path) -> None:
    with broker(tmp_path, {"ottla.registry.enable": "false"}) as api:
        api.create("orders")
        api.produce("orders", [{"value": b"\0\0\0\0\1framed"}, {"value": '{"a":1}'}])
        assert len(api.search("orders", ".a=1")) == 1


def test_files_decode_search_and_encode(tmp_path: pathlib.Path) -> None:
    folder = tmp_path / "protos"
    (folder / "common").mkdir(parents=True)
    (folder / "order.proto").write_text(ORDER)
    (folder / "unrelated.proto").write_text("not Protobuf")
    settings = {"ottla.console.protobuf.paths": folder, "ottla.console.protobuf.topics": "ord*=shop.Order,orders:key=shop.Id"}
    key, value = b"\x08\7", b"\x0a\2\x08\x63\x12\2\x08\1"

    with broker(tmp_path, settings) as api:
        api.create("orders")
        api.produce("orders", [{"key": key, "value": value}, {"value": b"\xff"}])
        assert "order.proto" in api.search("orders")[0]["value"]["failures"][0]["why"]
        assert "order.proto" in api.get("topics/orders/records", q=".net_price.cents=99")["unavailable"][0]["why"]
        (folder / "common/money.proto").write_text('syntax = "proto3"; package common; message Money { int32 cents = 1; }')

        (found,) = api.search("orders", ".net_price.cents=99 key.number=7")
        assert json.loads(found["value"]["text"]) == {"netPrice": {"cents": 99}, "at": "1970-01-01T00:00:01Z"}
        assert "no shop.Order" in api.search("orders")[1]["value"]["failures"][0]["why"]

        copy = {part: {"text": found[part]["text"], "message": found[part]["message"]} for part in ("key", "value")}
        api.ok("POST", "topics/orders/records", {"records": [copy]})
        assert api.consume("orders")[2] == (key, value, [])
        copy["value"]["original"] = base64.b64encode(value + b"\x18\1").decode()
        assert "newer fields" in api.ok("POST", "topics/orders/records", {"records": [copy]}, dry_run="true")["warnings"][0]
        assert api.ask("POST", "topics/orders/records", {"records": [{"value": {"text": "{}", "message": "common.Money"}}]})[0] == 400
