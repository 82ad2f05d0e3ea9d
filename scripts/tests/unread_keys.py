"""Finds configuration keys that their table marks as `Works`, although no code reads them. It reads the sources as text."""

import pathlib
import re
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
ROW = re.compile(r'^ +"([a-z0-9.]+)", [A-Z]\w+, .*, (\w+)(?: internal)?:$', re.MULTILINE)
# A line of `broker_fields!`, or of a struct that is filled with `take`.
FIELD = re.compile(r'^ +(\w+): (?:[\w<>]+ = |take\(&values, )"([a-z0-9.]+)"(?:;|\)\?,)$', re.MULTILINE)
# A topic's key, and the broker's keys that are its default.
SYNONYMS = re.compile(r'"([a-z0-9.]+)" =>[\s{]*&\[(\s*\("[^\]]*)\]')
NAME = re.compile(r'"([a-z0-9.]+)"')
# These write keys, or pass them on to a broker.
NO_READERS = ("tools/", "base/config/container", "base/config/docs", "base/config/fixtures")


def product_code() -> str:
    texts = []
    for file in sorted((ROOT / "src").rglob("*.rs")):
        path = file.relative_to(ROOT / "src").as_posix()
        if not path.startswith(NO_READERS) and not re.search(r"tests(/|\.rs)|/sim/|simulation", path):
            texts.append(re.split(r"#\[cfg\(test\)\]\n(?:pub\S* )?mod \w+ \{", file.read_text())[0])
    return re.sub(r"(?m)^ *//.*", "", "\n".join(texts))


def unread_keys(code: str) -> list[str]:
    working = {name for name, effect in ROW.findall(code) if effect == "Works"}
    assert working, "the tables of keys have another form now"

    rest = SYNONYMS.sub("", FIELD.sub("", ROW.sub("", code)))
    words = set(re.findall(r"\w+", re.sub(r"pub \w+:", "", rest)))
    read = set(NAME.findall(rest))
    read |= {name for field, name in FIELD.findall(code) if field in words}
    read |= {name for of_topic, defaults in SYNONYMS.findall(code) if of_topic in read for name in NAME.findall(defaults)}
    return sorted(working - read)


def main() -> int:
    unread = unread_keys(product_code())
    for name in unread:
        print(f"no code reads {name}: make it work, or mark it as Moot or Missing in src/base/config")
    return 1 if unread else 0


if __name__ == "__main__":
    sys.exit(main())
