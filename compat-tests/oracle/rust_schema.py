#!/usr/bin/env python3
"""Writes src/base/protocol/schema/{apis,requests,responses,records}.rs from the message definitions in the reference broker's jars (needs Maven).

    rust_schema.py            writes them
    rust_schema.py --check    fails when they are not what it would write

After a change of Kafka's version in pom.xml: run it, read the diff, and adapt what the new versions mean to Ottla.
"""

import dataclasses
import pathlib
import re
import sys

from wire import schema

FOLDER = pathlib.Path(__file__).resolve().parents[2] / "src" / "base" / "protocol" / "schema"
WIDTH = 120
NEWEST = 32767
KINDS = {
    "bool": "Bool", "int8": "Int8", "int16": "Int16", "uint16": "Uint16", "int32": "Int32", "uint32": "Uint32", "int64": "Int64", "float64": "Float64",
    "uuid": "Uuid", "string": "String", "bytes": "Bytes", "records": "Bytes",
}
HEADER = "//! {}\n//! Written by compat-tests/oracle/rust_schema.py from the definitions in Apache Kafka {}. Do not edit.\n\n"
# Ottla's own tagged field for each partition of these messages: `ShareState::created_ms`. Kafka counts its tags from 0, and read.rs tracks 64.
CREATED_MS = schema.field_of({"name": "CreatedMs", "type": "int64", "taggedVersions": "0+", "tag": 63}, {})
WITH_CREATED_MS = {"InitializeShareGroupStateRequest", "ReadShareGroupStateResponse", "WriteShareGroupStateRequest"}


def camel(name):
    return name[0].lower() + name[1:]


class Unsupported(Exception):
    """Ottla's schema cannot express this definition yet."""


def default(field):
    """The call that sets a field's default. None for zero, false and empty values."""
    text = str(field.default).lower() if field.default is not None else ""
    if text == "null" or field.type == "records":
        return ".default_null()"
    number = {"": 0, "false": 0, "true": 1}.get(text)
    number = int(text, 0) if number is None else number
    return f".default({number})" if number else ""


def rest_of(field, first, last, message):
    """The calls for a field's special properties."""
    low, high = message.versions
    if field.flexible or (field.tag is not None and field.tagged != field.versions):
        raise Unsupported(f"{message.name}.{field.name}")
    out = f".from({first})" if first > low else ""
    out += f".to({last})" if last < high else ""
    nullable = max(field.nullable[0], first), min(field.nullable[1], last)
    if nullable[0] <= nullable[1]:
        if nullable[1] != last:
            raise Unsupported(f"{message.name}.{field.name} is nullable in versions {field.nullable}")
        out += f".nullable({nullable[0]})"
    out += f".tag({field.tag})" if field.tag is not None else ""
    return out + default(field) + (".ignorable()" if field.ignorable else "")


def lines(fields, message, indent):
    """Puts as many fields on a line as possible. The fields of a struct are indented if they need their own lines."""
    out, margin = [], " " * indent
    for field in fields:
        first, last = max(field.versions[0], message.versions[0]), min(field.versions[1], message.versions[1])
        if first > last:
            continue  # only in versions that Kafka has removed
        rest = rest_of(field, first, last, message) + ","
        opened, closed = ("Array(&", ")") if field.array else ("", "")
        if field.type in KINDS:
            whole = f'f("{camel(field.name)}", {opened}{KINDS[field.type]}{closed}){rest}'
        else:
            inner = lines(field.fields, message, indent + 4)
            opened, closed = f'f("{camel(field.name)}", {opened}Struct(&[', f"]){closed}){rest}"
            whole = opened + inner[0].strip()[:-1] + closed if len(inner) == 1 else None
            if whole is None or len(margin + whole) > WIDTH:
                out += [margin + opened, *inner, margin + closed]
                continue
        if out and out[-1].startswith(margin + "f(") and out[-1].endswith(",") and len(out[-1]) + 1 + len(whole) <= WIDTH:
            out[-1] += " " + whole
        else:
            out.append(margin + whole)
    return out


def rust_message(message, indent=0):
    low, high = message.versions
    flexible = message.flexible[0] if message.flexible[0] <= message.flexible[1] else None
    if flexible is not None and message.flexible[1] != NEWEST:
        raise Unsupported(f"{message.name} is flexible in versions {message.flexible}")
    stable = high - 1 if message.unstable else high
    head = f'm("{message.name}", {low}, {stable}, {high}, {"NEVER" if flexible is None else flexible}, &['
    body = "".join(f"{line}\n" for line in lines(message.fields, message, indent + 4))
    return f"{head}\n{body}{' ' * indent}])" if body else f"{head}])"


def with_own_fields(message):
    def extended(field):
        members = tuple(map(extended, field.fields))
        return dataclasses.replace(field, fields=(*members, CREATED_MS) if field.name == "Partitions" else members)

    return dataclasses.replace(message, fields=tuple(map(extended, message.fields))) if message.name in WITH_CREATED_MS else message


def of_kind(jar, kind):
    """Sorted by key."""
    return sorted((with_own_fields(m) for m in schema.messages(jar).values() if m.kind == kind), key=lambda m: m.key)


def layout(fields, version):
    return [(f.array, layout(f.fields, version) or f.type) for f in fields if schema.within(version, f.versions)]


def with_dropped_versions(message):
    """Ottla also serves the versions that Kafka 3.9 offers to clients."""
    low, old = message.versions[0], schema.of_kafka_3(message.name)
    asked = schema.of_kafka_3(message.name.replace("Response", "Request"))
    # older.rs converts no flexible version. That leaves out previews, and WriteTxnMarkers 0, which only brokers sent.
    if not old or old.versions[0] >= low or "broker" not in asked.listeners or schema.within(low, message.flexible):
        return rust_message(message, 4)
    whole = schema.definition(message.name, old.versions[0])
    for version in range(old.versions[0], low):
        if layout(whole.fields, version) != layout(old.fields, version):
            raise Unsupported(f"{message.name} in version {version}")
    return f"{rust_message(whole, 4)}.current_from({low})"


def table(name, messages):
    """An array indexed by key. None if Kafka has removed all versions."""
    places = [f"Some({with_dropped_versions(message)})" if message.versions[0] <= message.versions[1] else "None" for message in messages]
    return f"pub(super) static {name}: [Option<Message>; {len(places)}] = [\n{''.join(f'    {place},{chr(10)}' for place in places)}];\n"


def constant(name):
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", name).upper()


def api_keys(requests):
    if [message.key for message in requests] != list(range(len(requests))):
        raise Unsupported("the keys of the APIs have a gap")
    names = [message.name.removesuffix("Request") for message in requests]
    variants = "".join(f"    {name} = {key},\n" for key, name in enumerate(names))
    out = f"/// An API's key.\n#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]\n#[repr(i16)]\npub enum ApiKey {{\n{variants}}}\n\n"
    out += f"/// In the order of the keys: the API, and whether brokers offer it to clients.\npub(super) static APIS: [(ApiKey, bool); {len(names)}] = [\n"
    for message, name in zip(requests, names, strict=True):
        out += f"    (ApiKey::{name}, {str('broker' in message.listeners).lower()}),\n"
    return out + "];\n"


def files(version):
    """Name -> text."""
    uses = "use super::Kind::*;\nuse super::{Message, NEVER, f, m};\n\n"
    requests, responses = (of_kind("kafka-clients", kind) for kind in ("request", "response"))
    records = HEADER.format("Records of the coordinators' topics, and what clients and brokers put into records and metadata, field by field.", version) + uses
    for jar in ("kafka-clients", "kafka-group-coordinator", "kafka-transaction-coordinator", "kafka-share-coordinator"):
        for message in schema.messages(jar).values():
            if message.kind in ("data", "coordinator-key", "coordinator-value"):
                records += f"pub static {constant(message.name)}: Message = {rust_message(message)};\n"
    keys, values = (of_kind("kafka-group-coordinator", f"coordinator-{part}") for part in ("key", "value"))
    pairs = "".join(f"    ({key.key}, &{constant(key.name)}, &{constant(value.name)}),\n" for key, value in zip(keys, values, strict=True))
    records += f"\n/// Kind of record, key and value of `__consumer_offsets`.\npub static GROUP_RECORDS: &[(i16, &Message, &Message)] = &[\n{pairs}];\n"
    return {
        "apis.rs": HEADER.format("The APIs of Kafka.", version) + api_keys(requests),
        "requests.rs": HEADER.format("Requests, field by field.", version) + uses + table("REQUESTS", requests),
        "responses.rs": HEADER.format("Responses, field by field.", version) + uses + table("RESPONSES", responses),
        "records.rs": records,
    }


def main():
    check = sys.argv[1:] == ["--check"]
    if sys.argv[1:] and not check:
        sys.exit(__doc__)
    stale = []
    for name, text in files(schema.kafka_version()).items():
        path = FOLDER / name
        if not path.exists() or path.read_text() != text:
            stale.append(name)
            if not check:
                path.write_text(text)
    if check and stale:
        sys.exit(f"{', '.join(stale)} in src/base/protocol/schema: not what Apache Kafka {schema.kafka_version()} has. Run compat-tests/oracle/rust_schema.py")


if __name__ == "__main__":
    main()
