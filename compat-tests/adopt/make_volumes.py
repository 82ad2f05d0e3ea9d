"""Lets real Kafkas write the volumes in volumes/: `make_volumes.py [NAME...]`, with the Python of python/venv.sh."""

import json
import pathlib
import subprocess
import sys
import tempfile

import content
import migration
from harness import HERE, STORED, Site


def make(name: str) -> None:
    with tempfile.TemporaryDirectory() as temporary, Site(pathlib.Path(temporary), STORED[name]) as site:
        zookeeper = site.start_zookeeper() if site.kind.zookeeper else None
        fill = migration.fill if name == migration.NAME else content.fill
        fill(site)
        if zookeeper:
            zookeeper.stop()
        (site.folder / "expected.json").write_text(json.dumps(site.expected))
        folders = sorted(path.name for path in site.folder.iterdir() if path.is_dir())
        archive = HERE / "volumes" / f"{name}.tar.gz"
        subprocess.run(["tar", "--sparse", "--numeric-owner", "-czf", archive, "-C", site.folder, "expected.json", *folders], check=True)
        print(f"{archive.name}: {archive.stat().st_size} bytes", flush=True)


if __name__ == "__main__":
    for wanted in sys.argv[1:] or STORED:
        make(wanted)
