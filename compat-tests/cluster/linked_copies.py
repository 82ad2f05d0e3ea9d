"""People copy a stopped node with `cp -al`, and run the copy for a trial. Both then share all files."""

import hashlib
import pathlib

from losses import RECORDS, create, read, write
from nodes import Cluster, Node, run

# The kernel holds the lock, and the second file only reserves space.
WITHOUT_CONTENT = ("LOCK", ".spare")


def checksums(folder: pathlib.Path) -> dict[pathlib.Path, str]:
    files = [path for path in folder.rglob("*") if path.is_file() and path.name not in WITHOUT_CONTENT]
    return {path: hashlib.sha1(path.read_bytes()).hexdigest() for path in files}


def run_in(cluster: Cluster, node: Node, folder: pathlib.Path) -> None:
    node.settings["log.dirs"] = folder
    cluster.restart(node)


def test_a_copy_by_hard_links_and_its_original_each_keep_their_records() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        original, copy = node.folder / "data", node.folder / "copy"
        create(node, "records", "1")
        write(node, "records", "before")
        assert node.stop() == 0
        run("cp", "-al", str(original), str(copy))
        before = checksums(original)

        run_in(cluster, node, copy)
        write(node, "records", "trial")
        assert node.stop() == 0
        assert [path for path, checksum in checksums(original).items() if checksum != before[path]] == []

        run_in(cluster, node, original)
        write(node, "records", "after")
        node.kill()

        for folder, trial, after in [(original, 0, RECORDS), (copy, RECORDS, 0)]:
            run_in(cluster, node, folder)
            assert [read(node, "records", name) for name in ("before", "trial", "after")] == [RECORDS, trial, after]
            assert node.stop() == 0
