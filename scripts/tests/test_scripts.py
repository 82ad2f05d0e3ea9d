"""Tests of the scripts that run the tests, with small parts and suites in the place of the real ones."""

import hashlib
import os
import pathlib
import shlex
import shutil
import subprocess
import sys
import tempfile
import unittest

import linters
import run
import unread_keys
from copy_sources import copy_sources

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]


class InFolder(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="ottla-scripts-"))
        self.addCleanup(shutil.rmtree, self.folder)

    def script(self, name: str, text: str) -> pathlib.Path:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/usr/bin/env bash\n{text}\n")
        path.chmod(0o755)
        return path

    def call(self, *command: object, **variables: str) -> subprocess.CompletedProcess[str]:
        """Runs a command without the variables of the test run around it."""
        own = {name: value for name, value in os.environ.items() if not name.startswith(("OTTLA_", "PROPTEST_", "RESULTS")) and name != "CI"}
        return subprocess.run(
            [str(word) for word in command], cwd=self.folder, env=own | variables, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, text=True, timeout=300, check=False,
        )


class Checks(InFolder):
    def test_a_file_in_a_new_language_has_no_linter(self) -> None:
        for name, text, linter in (("new.rb", "puts 1", None), ("tool", "#!/usr/bin/perl", None), ("start", "#!/bin/sh", "shellcheck")):
            (self.folder / name).write_text(text)
            self.assertEqual(linters.linter_of(str(self.folder / name)), linter)

    def test_a_key_is_read_only_if_its_field_is(self) -> None:
        code = '    "a.ms", Int, Null, Any, Low, ReadOnly, Works:\n    a_ms: i32 = "a.ms";\n'
        self.assertEqual(unread_keys.unread_keys(code), ["a.ms"])
        self.assertEqual(unread_keys.unread_keys(code + "sleep(config.a_ms)"), [])


class Scheduling(unittest.TestCase):
    def next_name(self, waiting: str, running: str, jobs: int | None = None, has_program: bool = True) -> str | None:
        plans = run.plans(HERE / "parts.txt", [*running.split(), *waiting.split()], has_program)
        first = run.next_plan([plan for plan in plans if plan.name in waiting.split()], [plan for plan in plans if plan.name in running.split()], 2, jobs)
        return first.name if first else None

    def test_the_build_comes_before_the_first_part_that_needs_it(self) -> None:
        def names(given: str, has_program: bool) -> str:
            return " ".join(plan.name for plan in run.plans(HERE / "parts.txt", given.split(), has_program))

        self.assertEqual(names("format lints rust java", False), "format lints build rust java")
        self.assertEqual(names("java lints", False), "build java lints")
        self.assertEqual(names("java cluster package", False), "optimised java cluster release package")
        self.assertEqual(names("format build lints cluster", False), "format optimised build lints cluster")
        self.assertEqual(names("java cluster", True), "java cluster")
        self.assertEqual(names("java lints", True), "java lints")
        self.assertEqual(names("java rust", True), "java build rust")

    def test_only_parts_without_the_program_run_during_the_build(self) -> None:
        self.assertEqual(self.next_name("java lints scripts", "build", has_program=False), "scripts")

    def test_a_lock_holds_back_only_those_that_need_it(self) -> None:
        self.assertEqual(self.next_name("rust java", "lints"), "java")
        self.assertEqual(self.next_name("rust java", "cluster", jobs=2), "java")

    def test_the_compiler_needs_no_free_core_but_waits_for_its_turn(self) -> None:
        self.assertEqual(self.next_name("lints java", "adopt console"), "lints")
        self.assertIsNone(self.next_name("java lints", "adopt console"))
        self.assertIsNone(self.next_name("lints java", "build adopt console"))
        self.assertIsNone(self.next_name("little-memory simulation", "adopt console"))

    def test_only_the_background_runs_beside_a_load_generator(self) -> None:
        self.assertIsNone(self.next_name("go", "little-memory"))
        self.assertEqual(self.next_name("build", "little-memory"), "build")
        self.assertEqual(self.next_name("little-memory go", "node"), "go")
        self.assertEqual(self.next_name("little-memory go", "build"), "little-memory")

    def test_nothing_starts_while_the_cores_are_busy(self) -> None:
        self.assertIsNone(self.next_name("go", "bucket java"))
        self.assertEqual(self.next_name("go", "rust java", jobs=3), "go")
        self.assertIsNone(self.next_name("go", "node", jobs=1))


class Summary(InFolder):
    def parts(self, commands: dict[str, str], **variables: str) -> tuple[int, str]:
        """Runs parts with these commands. Returns the exit code and the summary."""
        (self.folder / "parts.txt").write_text("build 0.1\nclient 0.1 program\none 0.1\ntwo 0.1\n")
        cases = "".join(f"{name}) {command} ;;\n" for name, command in commands.items())
        self.script("part.sh", f"result() {{ printf '%s\\t%s\\t%s\\n' \"$@\" >>\"$RESULTS\"; }}\ncase $1 in\n{cases}esac")
        done = self.call(sys.executable, HERE / "run.py", "--folder", self.folder, "--builds", "built", *commands, **variables)
        self.output = done.stdout
        return done.returncode, done.stdout.partition("== summary\n")[2]

    def test_parts_overlap_and_their_output_does_not(self) -> None:
        code, summary = self.parts({
            "one": "echo first; until [ -e two ]; do sleep 0.1; done; echo second; result one 2 0",
            "two": "echo third; touch two; result two 3 0",
        }, OTTLA_SEED="7")
        self.assertIn("== one\nfirst\nsecond\n\n== two\nthird\n", self.output)
        self.assertRegex(summary, r"(?m)^two +3 passed, 0 failed +\d+ s, +\d+ s of CPU$")
        self.assertIn("OTTLA_SEED=7", summary)
        self.assertEqual((code, summary.splitlines()[-1]), (0, "5 passed, 0 failed"))

    def test_clients_get_the_built_program(self) -> None:
        code, _ = self.parts({"build": "sleep 0.3; mkdir -p built/build; touch built/build/ottla; result build 0 0", "client": '[ -e "$OTTLA_BIN" ] && result client 1 0'})
        self.assertEqual(code, 0)

    def test_after_a_failed_build_only_the_other_parts_run(self) -> None:
        code, summary = self.parts({"build": "result build 0 1", "client": "result client 1 0", "one": "result one 2 0"})
        self.assertIn("because the build failed: client", summary)
        self.assertEqual((code, summary.splitlines()[-1]), (1, "2 passed, 1 failed"))

    def test_a_part_that_breaks_off_or_says_nothing_has_failed(self) -> None:
        code, summary = self.parts({"one": "result one 1 0; exit 3", "two": "true"})
        self.assertEqual((code, summary.splitlines()[-1]), (1, "1 passed, 2 failed"))

    def test_what_did_not_run_fails_only_in_ci(self) -> None:
        commands = {"one": "echo 'NOT RUN cut: it needs root'; result one 1 0", "two": "result two missing 'no Go'; result advisories missing offline"}
        code, summary = self.parts(commands)
        self.assertIn("not run: cut: it needs root\nnot run: two: no Go\n", summary)
        self.assertEqual(code, 0)
        code, summary = self.parts(commands, CI="true")
        self.assertEqual((code, summary.splitlines()[-1]), (1, "1 passed, 2 failed"))

    def test_repeated_tests_are_named(self) -> None:
        code, summary = self.parts({"one": "echo 'REPEATED a::b: not within 30 s: a leader'; result one 1 0"})
        self.assertIn("REPEATED one, a::b: not within 30 s: a leader\n", summary)
        self.assertEqual(code, 0)


def of_cargo(*reasons: str) -> str:
    panics = "".join(f"thread 'why::t{number}' (41) panicked at tests/main.rs:46:9:\n{reason}\n" for number, reason in enumerate(reasons))
    return f"{panics}test result: FAILED. 5 passed; {len(reasons)} failed; 0 ignored;\n"


def of_pytest(reason: str) -> str:
    return f"____ test_one ____\ncommon.py:30: in wait_until\n    assert in_time\nE   AssertionError: {reason}\nclient 1: 5 passed, 1 failed, 0 skipped\n"


def of_maven(reason: str) -> str:
    return f"[ERROR] Failures: \n[ERROR]   AdminTest.topics:31 {reason}\n5 passed, 1 failed\n"


class Repeating(InFolder):
    LATE = "not within 30s: the node is ready"

    def suite(self, runner: str, first: str, second: str = "1 passed, 0 failed\n") -> tuple[list[str], str]:
        """Runs a suite that prints `first`, and in later runs `second`. Returns the arguments of each run, and the result."""
        for name, text in {"first": first, "second": second, "runs": "", "results": ""}.items():
            (self.folder / name).write_text(text)
        suite = self.script("suite", 'if [ -s runs ]; then cat second; else cat first; fi; echo "run $*" >>runs')
        self.output = self.call(sys.executable, HERE / "count.py", "--repeat", runner, "label", suite, RESULTS="results").stdout
        return (self.folder / "runs").read_text().splitlines(), " ".join((self.folder / "results").read_text().split()[1:])

    def test_cargo_repeats_only_the_late_test(self) -> None:
        for reason in (self.LATE, "API 0 version 9: Resource temporarily unavailable (os error 11)"):
            self.assertEqual(self.suite("cargo", of_cargo(reason)), (["run ", "run -- --exact why::t0"], "6 0"))
            self.assertIn(f"REPEATED why::t0: {reason}\n", self.output)

    def test_other_suites_are_repeated_as_a_whole(self) -> None:
        late = {"pytest": of_pytest("not within 30 s: a group coordinator"), "maven": of_maven("java.util.concurrent.TimeoutException")}
        for runner, output in late.items():
            self.assertEqual(self.suite(runner, output, "6 passed, 0 failed\n"), (["run ", "run "], "6 0"))

    def test_a_test_is_repeated_only_once(self) -> None:
        runs, result = self.suite("cargo", of_cargo(self.LATE), of_cargo(self.LATE).replace("5 passed", "0 passed"))
        self.assertEqual((len(runs), result), (2, "5 1"))

    def test_a_late_test_that_does_not_run_again_has_failed(self) -> None:
        self.assertEqual(self.suite("cargo", of_cargo(self.LATE, self.LATE))[1], "6 1")

    def test_nothing_is_repeated_in_doubt(self) -> None:
        for runner, output in [
            ("cargo", of_cargo("not within 30s: the member has all records")),
            ("cargo", of_cargo(self.LATE, "assertion `left == right` failed")),
            ("cargo", of_cargo(self.LATE) + "test result: FAILED. 0 passed; 1 failed; 0 ignored;\n"),
            ("cargo", of_cargo(self.LATE) + "process didn't exit successfully: `store` (signal: 6, SIGABRT)\n"),
            ("cargo", "broker: thread 'writer' panicked at store.rs:1:1:\n" + of_cargo(self.LATE)),
            ("pytest", of_pytest("not within 30 s: 100 records")),
            ("maven", of_maven("only 3 of 4 records came")),
            ("maven", of_maven("java.util.concurrent.TimeoutException") + "thread 'writer' panicked at store.rs:1:1:\n"),
        ]:
            with self.subTest(output):
                runs, result = self.suite(runner, output)
                self.assertEqual(len(runs), 1)
                self.assertNotEqual(result.split()[1], "0")

    def test_a_sum_is_not_added_to_its_parts(self) -> None:
        self.assertEqual(self.suite("cargo", "test result: ok. 2 passed; 0 failed; 0 ignored;\n2 passed, 0 failed\n")[1], "2 0")

    def test_ignored_tests_and_no_tests_are_failures(self) -> None:
        self.assertEqual(self.suite("cargo", "test result: ok. 2 passed; 0 failed; 1 ignored;\n")[1], "2 1")
        self.assertEqual(self.suite("cargo", "nothing\n")[1], "0 1")


class Panics(InFolder):
    def test_a_panic_of_the_broker_fails_a_suite_that_has_passed(self) -> None:
        # It answers every request with one broker.
        answer = r"""
import re, socket, sys
print(sys.argv[2], flush=True)
with socket.create_server(("127.0.0.1", int(re.search(r"//[\d.]+:(\d+)", open(sys.argv[1]).read())[1]))) as server:
    while True:
        connection = server.accept()[0]
        connection.sendall(bytes([0, 0, 0, 8, 0, 0, 0, 7, 0, 0, 0, 1]))
"""
        broker = self.script("broker", f'exec {shlex.join([sys.executable, "-c", answer])} "$2" "$SAYS"')
        for says, code in [("ready", 0), ("thread 'writer' panicked at store.rs:1:1:", 1)]:
            done = self.call(sys.executable, ROOT / "compat-tests" / "oracle" / "brokers.py", "ottla", "--", "true", OTTLA_BIN=str(broker), SAYS=says)
            self.assertEqual((done.returncode, "has panicked" in done.stdout), (code, code == 1), done.stdout)


class InCopy(InFolder):
    """The scripts in a folder without git."""

    def setUp(self) -> None:
        super().setUp()
        for name in ("scripts", ".ci"):
            shutil.copytree(ROOT / name, self.folder / name, ignore=shutil.ignore_patterns("bench", "__pycache__"))
        for name in ("Cargo.lock", ".python-version"):
            shutil.copy(ROOT / name, self.folder)

    def shell(self, text: str, **variables: str) -> str:
        start = ". scripts/lib.sh; . scripts/tests/tools.sh; PATH=$PWD/bin:$PATH"
        return self.call("bash", "-c", f"{start}; {text}", OTTLA_CACHE=str(self.folder / "cache"), **variables).stdout

    def test_the_seed_comes_from_the_commit_or_the_user(self) -> None:
        show = "choose_seed; printenv PROPTEST_RNG_SEED"
        self.script("bin/git", "exit 128")
        self.assertRegex(self.shell(show), r"^OTTLA_SEED=(\d+)\n\1\n$")
        self.assertEqual(self.shell(show), self.shell(show))
        self.script("bin/git", "echo 00000ff123456789")
        self.assertEqual(self.shell(show), "OTTLA_SEED=255\n255\n")
        self.assertEqual(self.shell(show, OTTLA_SEED="7"), "OTTLA_SEED=7\n7\n")
        self.assertIn("must be a number", self.shell(show, OTTLA_SEED="seven"))

    def test_the_versions_of_debian_12_are_too_old(self) -> None:
        self.script("bin/npm", "")
        for tool, program, debian, enough in [
            ("go", "go", "go1.19.8", "go1.27.0"),
            ("node", "node", "v18.19.0", "v26.0.0"),
            ("python", "python3", "Python 3.11.2", "Python 3.15.0"),
            ("jdk", "javac", "javac 17.0.15", "javac 25"),
            ("mvn", "mvn", "Apache Maven 3.8.7", "Apache Maven 3.10.0 [4234abd]"),
            ("gcc", "cc", "12", "16.2.0"),
        ]:
            check = f"has_tool {tool} || why_missing {tool}"
            self.script(f"bin/{program}", f"echo '{debian}'")
            self.assertRegex(self.shell(check), r"^it needs .* or later", debian)
            self.script(f"bin/{program}", f"echo '{enough}'")
            self.assertEqual(self.shell(check), "", enough)

    def test_a_virtual_environment_is_made_again_for_other_requirements_or_another_python(self) -> None:
        python = "python" + (ROOT / ".python-version").read_text().strip()
        self.script(f"bin/{python}", 'if [ "$1" = -c ]; then cat version; else mkdir -p "$4/bin" && cp pip "$4/bin"; fi')
        self.script("pip", '[ ! -e offline ] && echo installing')

        def installs(version: str, requirements: str) -> bool:
            (self.folder / "version").write_text(version)
            (self.folder / "requirements.txt").write_text(requirements)
            return "installing" in self.shell("scripts/venv.sh clients requirements.txt")

        (self.folder / "offline").touch()
        self.assertFalse(installs("first", "a==1"))
        (self.folder / "offline").unlink()
        self.assertTrue(installs("first", "a==1"))
        self.assertFalse(installs("first", "a==1"))
        self.assertTrue(installs("first", "a==2"))
        self.assertTrue(installs("second", "a==2"))

    def test_node_is_installed_only_if_its_checksum_is_right(self) -> None:
        name = self.shell("echo node-v$NODE_VERSION-linux-$(uname -m | sed 's/x86_64/x64/; s/aarch64/arm64/')").strip()
        served = self.folder / "mirror" / name.split("-")[1]
        self.script(f"{served}/{name}/bin/node", "")
        self.script("bin/micromamba", "exit 1")
        self.shell(f"cd {served} && tar -czf {name}.tar.gz {name}")
        install = "install_without_root node >/dev/null 2>&1; ls $TOOLS/node-*/bin 2>/dev/null"
        for checksum, installed in [("0" * 64, ""), (hashlib.sha256((served / f"{name}.tar.gz").read_bytes()).hexdigest(), "node\n")]:
            (served / "SHASUMS256.txt").write_text(f"{checksum}  {name}.tar.gz\n")
            self.assertEqual(self.shell(install, NODEJS_ORG_MIRROR=served.parent.as_uri()), installed)

    def test_rustup_adds_what_is_missing(self) -> None:
        self.script("bin/cargo", '[ "$1" = fmt ]')
        self.script("bin/rustup", 'echo "$*" >>added')
        self.shell("apt_install() { :; }; install_tools format lints")
        self.assertEqual((self.folder / "added").read_text(), "component add clippy\n")

    def test_a_reused_target_folder_sees_changes_and_no_new_clone(self) -> None:
        source = self.folder / "scripts" / "rocksdb-cxx"
        self.assertEqual(self.call(".ci/reuse-target", "kept").returncode, 0)
        os.utime(self.folder / "kept" / "seen" / "scripts" / "rocksdb-cxx", (1000, 1000))
        self.call(".ci/reuse-target", "kept")
        self.assertEqual(source.stat().st_mtime, 1000)
        source.write_text("changed")
        self.call(".ci/reuse-target", "kept")
        self.assertGreater(source.stat().st_mtime, 1000)

    def test_the_copy_of_the_sources_is_new_exactly_where_the_tree_has_changed(self) -> None:
        tree, copy = self.folder / "tree", self.folder / "copy"
        subprocess.check_call(["git", "init", "--quiet", tree])
        for name in ("same", "changed", "deleted"):
            (tree / name).write_text("old")
        copy_sources(tree, copy)

        (tree / "changed").write_text("new")
        (tree / "deleted").unlink()
        for file in [*copy.iterdir(), tree / "changed"]:
            os.utime(file, (1000, 1000))
        copy_sources(tree, copy)

        found = {file.name: (file.read_text(), file.stat().st_mtime > 1000) for file in copy.iterdir()}
        self.assertEqual(found, {"same": ("old", False), "changed": ("new", True)})

    def test_a_reused_target_folder_loses_its_dependencies_last(self) -> None:
        self.script("bin/cargo", "")
        own, dependency = (self.folder / "kept" / "release" / name / "file" for name in ("incremental", "deps"))
        for file in (own, dependency):
            file.parent.mkdir(parents=True)
            file.write_bytes(os.urandom(4 << 20))
        for most_mb, left in [("20", (True, True)), ("6", (False, True)), ("2", (False, False))]:
            self.shell(".ci/reuse-target kept", OTTLA_TARGET_MOST_MB=most_mb)
            self.assertEqual((own.exists(), dependency.exists()), left)


if __name__ == "__main__":
    result = unittest.main(exit=False).result
    failed = len(result.failures) + len(result.errors) + len(result.skipped)
    print(f"{max(result.testsRun - failed, 0)} passed, {failed} failed")
    sys.exit(1 if failed else 0)
