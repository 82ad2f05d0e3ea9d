"""The commands of docs/bucket.md, with only the rights that it names. compat-tests/compose has those for containers."""

import os
import re
import shlex
import subprocess

from kit import LATEST_TIERED, LIMIT_S, Site, Topic, same, says
from nodes import OTTLA, ROOT, eventually
from runner import Schedule

PAGE = (ROOT / "docs" / "bucket.md").read_text()
PERMISSIONS = (ROOT / "docs" / "object-stores.md").read_text()


def blocks(language, page=PAGE):
    return re.findall(f"```{language}\n(.*?)```", page, re.DOTALL)


def typed(site, commands):
    script = f'set -euo pipefail\nottla() {{ {shlex.quote(OTTLA)} "$@"; }}\n' + commands.replace("localhost:9092", site.node.bootstrap)
    ran = subprocess.run(["bash", "-c", script], capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=LIMIT_S)
    assert ran.returncode == 0, f"{commands}{ran.stdout}{ran.stderr}"
    return ran.stdout


@Schedule(seconds=10)
def test_the_commands_of_the_page(minio):
    [policy], [properties] = blocks("json", PERMISSIONS), blocks("properties")
    os.environ.update(minio.minio.keys_for(policy.replace("my-records", minio.name)))
    settings = dict(line.split("=") for line in properties.replace("my-records", minio.name).splitlines())
    assert "ottla.bucket.endpoint" not in settings
    write, look, read_only, turn_off, check, claim = (block for block in blocks("sh") if not block.startswith("docker"))
    with Site(minio, settings) as site:
        typed(site, write)
        topic = Topic(site.node.bootstrap, "diary")
        topic.until_evicted(3)
        same(typed(site, look).split(), ["diary:0:3", "1", "2", "3"])
        says(typed(site, check), "segment")
        typed(site, claim)
        typed(site, read_only)
        assert topic.segments(minio)
        typed(site, turn_off)
        eventually("the topic has left the bucket", lambda: not topic.segments(minio))
        same(topic.offset(LATEST_TIERED), -1)
