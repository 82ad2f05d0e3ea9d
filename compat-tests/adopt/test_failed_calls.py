"""System calls fail during a swap, as on NFS or a failing disk. With OTTLA_TEST_LONG: at every place."""

import itertools
import os
import pathlib
import shutil
import subprocess

import content
import pytest
from harness import HERE, OTTLA, Site, until
from jars import brokers

# More calls than any check repeats.
BURST = 8
STRIDE = BURST - 1 if os.environ.get("OTTLA_TEST_LONG") else 997


@pytest.fixture(scope="module")
def failing(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    library = tmp_path_factory.mktemp("failing") / "failing.so"
    subprocess.run(["cc", "-std=c23", "-shared", "-fPIC", "-o", library, HERE.parent / "cluster" / "failing.c"], check=True)
    return library


@pytest.mark.parametrize("step", ["swap", "restart", "--back", "--finish"])
def test_failed_calls_lose_nothing(step: str, failing: pathlib.Path, tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        node, expected, note = site.node, site.expected["content"], tmp_path / "has-failed"
        if step != "swap":
            with site.ottla():
                for partition in range(2):
                    content.write(site.bootstrap, "plain", ["new"], partition)
                expected = content.observe(site.bootstrap)
        saved = [folder.rename(tmp_path / f"saved-{folder.name}") for folder in node.folders]
        arguments = ["adopt", step, "--config"] if step.startswith("--") else ["serve"]

        def has_failed(number: int) -> bool:
            for folder, copy in zip(node.folders, saved, strict=True):
                shutil.rmtree(folder, ignore_errors=True)
                subprocess.run(["cp", "-a", "--sparse=always", copy, folder], check=True)
            note.unlink(missing_ok=True)

            calls = [f"FAIL_IN={tmp_path}/data", f"FAIL_AT={number}", f"FAIL_COUNT={BURST}", f"FAIL_NOTE={note}"]
            victim = site.spawn("victim", ["env", f"LD_PRELOAD={failing}", *calls, OTTLA, *arguments, node.properties()])
            until("its end", lambda: victim.process.poll() is not None or brokers.serves(node.port), 0.01)
            victim.kill()
            print(f"from call {number} on:\n{victim.log()[-600:]}")
            return note.exists()

        rounds = 0
        for _ in itertools.takewhile(has_failed, itertools.count(1, STRIDE)):
            rounds += 1
            if step == "--back":
                node.adopt("--back")
            with site.ottla() as [broker]:
                if step == "--finish":
                    node.adopt("--finish")
                assert content.observe(site.bootstrap) == expected
                broker.kill()
        assert rounds > 0, "the library does not see the calls"


@pytest.mark.parametrize("has_adopted_anew", [False, True])
def test_failed_calls_let_no_disk_of_an_earlier_adoption_in(has_adopted_anew: bool, failing: pathlib.Path, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        node, added, note = site.node, tmp_path / "added", tmp_path / "has-failed"
        node.folders.append(added)
        with site.ottla():
            pass
        node.folders.remove(added)
        node.adopt("--keep", "kafka")
        if has_adopted_anew:
            with site.ottla():
                pass
        node.folders.append(added)
        siblings = (added / ".log.dirs").read_text()
        saved = shutil.copytree(node.folders[0], tmp_path / "saved")

        for number in itertools.count(1, BURST):
            note.unlink(missing_ok=True)
            calls = [f"FAIL_IN={added}", f"FAIL_AT={number}", f"FAIL_COUNT={BURST}", f"FAIL_NOTE={note}"]
            victim = site.spawn("victim", ["env", f"LD_PRELOAD={failing}", *calls, OTTLA, "serve", node.properties()])
            until("its end", lambda: victim.process.poll() is not None or "is offline" in victim.log() or brokers.serves(node.port), 0.01)
            victim.kill()
            # The disk may stay offline. A broker that takes it in notes its neighbours there.
            assert (added / ".log.dirs").read_text() == siblings, f"from call {number} on"
            if not note.exists():
                break
            shutil.rmtree(node.folders[0])
            shutil.copytree(saved, node.folders[0])
        assert number > 1, "the library does not see the calls"
        assert ("from different adoptions" if has_adopted_anew else "has data of Ottla") in victim.log()
