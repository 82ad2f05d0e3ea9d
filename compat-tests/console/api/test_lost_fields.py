"""The warning that an edited copy lacks Protobuf fields of its original."""

import base64
import pathlib

import pytest
from console_kit import Api, broker

SCHEMA = 'syntax = "proto3"; message M { int32 a = 1; M inner = 3; }'
# The copy writes -1 in ten bytes, not five. So it is longer than the original, although it lacks field 15.
UNKNOWN = b"\x08\xff\xff\xff\xff\x0f\x1a\2\x78\1"
# The copy leaves out the default. So it is shorter, and lacks nothing.
DEFAULT = b"\x08\0"


@pytest.mark.parametrize(("original", "is_lost"), [(UNKNOWN, True), (DEFAULT, False)], ids=["unknown", "default"])
def test_only_unknown_fields_of_a_registered_schema_are_lost(api: Api, name: str, original: bytes, is_lost: bool) -> None:
    api.create(name)
    schema_id = api.register(f"{name}-value", SCHEMA, "PROTOBUF")
    framed = schema_id.to_bytes(5, "big") + b"\0" + original
    value = {"text": "{}", "schema_id": schema_id, "original": base64.b64encode(framed).decode()}
    preview = api.ok("POST", f"topics/{name}/records", {"records": [{"value": value}]}, dry_run="true")
    assert ("newer fields" in str(preview["warnings"])) == is_lost


def test_only_unknown_fields_of_a_file_are_lost(tmp_path: pathlib.Path) -> None:
    (tmp_path / "m.proto").write_text(SCHEMA)
    with broker(tmp_path, {"ottla.console.protobuf.paths": tmp_path / "m.proto", "ottla.console.protobuf.topics": "orders=M"}) as api:
        api.create("orders")
        values = [{"text": "{}", "message": "M", "original": base64.b64encode(one).decode()} for one in (UNKNOWN, DEFAULT)]
        previews = [api.ok("POST", "topics/orders/records", {"records": [{"value": one}]}, dry_run="true") for one in values]
        assert ["newer fields" in str(one["warnings"]) for one in previews] == [True, False]
