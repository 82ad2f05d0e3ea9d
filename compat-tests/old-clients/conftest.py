"""One broker for all tests."""

from collections.abc import Iterator

import brokers
import pytest


@pytest.fixture(scope="session")
def broker() -> Iterator[brokers.Ottla]:
    settings = {"metrics.address": f"127.0.0.1:{brokers.free_port()}", "log.retention.check.interval.ms": "200", "log.initial.task.delay.ms": "0", "log.retention.ms": "-1"}
    with brokers.Ottla(settings=settings) as running:
        yield running


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """The line from which scripts/tests/part.sh takes its result."""
    counts = {name: len(terminalreporter.stats.get(name, [])) for name in ("passed", "failed", "error", "skipped")}
    terminalreporter.write_line(f"{counts['passed']} passed, {counts['failed'] + counts['error'] + counts['skipped']} failed")
