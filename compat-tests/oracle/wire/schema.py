"""Kafka's message schemas, from the JSON files in the reference broker's jars. This file contains no facts about single messages."""

import dataclasses
import functools
import json
import os
import re
import zipfile

import brokers

NO_VERSIONS = (1, 0)


@dataclasses.dataclass(frozen=True)
class Field:
    """A field of a message. `type` is Kafka's type name, and for an array that of its elements. Ranges are inclusive pairs of versions."""

    name: str
    type: str
    array: bool
    versions: tuple
    nullable: tuple
    tagged: tuple
    tag: int | None
    default: object
    fields: tuple  # the fields of a struct, otherwise ()
    flexible: tuple | None  # only if it differs from the message's
    ignorable: bool  # may be left out in versions without the field


@dataclasses.dataclass(frozen=True)
class Message:
    """A message. `kind` is request, response, data, header, coordinator-key or coordinator-value. `key` is the API's key, or the record type in a coordinator's
    topic."""

    name: str
    kind: str
    key: int | None
    listeners: tuple  # of a request: broker, controller
    versions: tuple
    flexible: tuple
    fields: tuple
    unstable: bool  # the newest version is not offered yet


def within(version, versions):
    return versions[0] <= version <= versions[1]


def version_range(text):
    """'3+' -> (3, 32767), '1-4' -> (1, 4), '2' -> (2, 2), 'none' -> an empty range."""
    if not text or text == "none":
        return NO_VERSIONS
    low, dash, high = text.partition("-")
    if low.endswith("+"):
        return int(low[:-1]), 32767
    return int(low), int(high) if dash else int(low)


def field_of(spec, structs):
    kind = spec["type"]
    array = kind.startswith("[]")
    kind = kind[2:] if array else kind
    members = spec.get("fields") or structs.get(kind) or ()
    # If a field is tagged in all of its versions, the schema may name the versions only once.
    return Field(
        name=spec["name"], type=kind, array=array, versions=version_range(spec.get("versions") or spec["taggedVersions"]), nullable=version_range(spec.get("nullableVersions")),
        tagged=version_range(spec.get("taggedVersions")), tag=spec.get("tag"), default=spec.get("default"),
        fields=tuple(field_of(m, structs) for m in members),
        flexible=version_range(spec["flexibleVersions"]) if "flexibleVersions" in spec else None, ignorable=bool(spec.get("ignorable")),
    )


def message_of(spec):
    structs = {s["name"]: s["fields"] for s in spec.get("commonStructs", [])}
    fields = tuple(field_of(f, structs) for f in spec.get("fields", []))
    unstable = bool(spec.get("latestVersionUnstable"))
    versions, flexible = version_range(spec["validVersions"]), version_range(spec.get("flexibleVersions"))
    return Message(spec["name"], spec["type"], spec.get("apiKey"), tuple(spec.get("listeners", ())), versions, flexible, fields, unstable)


def jar_path(jar, class_path=brokers.kafka_class_path):
    [path] = [p for p in class_path().split(os.pathsep) if re.fullmatch(rf"{jar}-[0-9.]+\.jar", os.path.basename(p))]
    return path


def kafka_version():
    return re.search(r"-([0-9.]+)\.jar$", jar_path("kafka-clients"))[1]


@functools.cache
def messages(jar="kafka-clients", class_path=brokers.kafka_class_path):
    """name -> Message, for all messages in a jar of the reference broker, including those that have no version any more."""
    found = {}
    with zipfile.ZipFile(jar_path(jar, class_path)) as archive:
        for name in sorted(archive.namelist()):
            if re.fullmatch(r"common/message/\w+\.json", name):
                text = re.sub(r"^\s*//.*$", "", archive.read(name).decode(), flags=re.MULTILINE)
                spec = json.loads(text)
                found[spec["name"]] = message_of(spec)
    return found


def of_kafka_3(name):
    """None if the message is newer."""
    return messages("kafka-clients", brokers.kafka_3_class_path).get(name)


def merged(fields, old_fields, first_current):
    """Kafka 4's fields, and in their places those that only the dropped versions have."""
    out, at = list(fields), 0
    for old in old_fields:
        if old.versions[1] < first_current and old.name not in [field.name for field in out]:
            out.insert(at, old)
        for place, field in enumerate(out):
            if field.name == old.name:
                out[place], at = dataclasses.replace(field, fields=merged(field.fields, old.fields, first_current)), place + 1
    return tuple(out)


@functools.cache
def definition(name, version):
    """Kafka 3 defines the versions that Kafka 4 has dropped."""
    message = messages()[name]
    is_dropped = version is not None and version < message.versions[0]
    if not (old := is_dropped and of_kafka_3(name)):
        return message
    return dataclasses.replace(message, versions=(old.versions[0], message.versions[1]), fields=merged(message.fields, old.fields, message.versions[0]))


def request(api, version=None):
    return definition(api + "Request", version)


def response(api, version=None):
    return definition(api + "Response", version)
