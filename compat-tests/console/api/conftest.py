"""One broker for the tests that need only topics and groups of their own."""

import pathlib
import sys
import uuid
from collections.abc import Iterator

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.path += [str(ROOT / "compat-tests" / "cluster")]
import nodes  # noqa: E402
from console_kit import Api, broker  # noqa: E402


@pytest.fixture(scope="session")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with broker(tmp_path_factory.mktemp("broker")) as started:
        yield started


@pytest.fixture
def name() -> str:
    return f"t{uuid.uuid4().hex[:12]}"


@pytest.fixture(scope="session", autouse=True)
def _no_crashes() -> Iterator[None]:
    yield
    assert not nodes.crashes


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """The line from which scripts/tests/part.sh takes its result."""
    counts = {name: len(terminalreporter.stats.get(name, [])) for name in ("passed", "failed", "error", "skipped")}
    terminalreporter.write_line(f"{counts['passed']} passed, {counts['failed'] + counts['error'] + counts['skipped']} failed")
