"""Reports the result of the tests of adoption."""

import pytest


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """The line from which scripts/tests/part.sh takes its result."""
    counts = {name: len(terminalreporter.stats.get(name, [])) for name in ("passed", "failed", "error", "skipped")}
    terminalreporter.write_line(f"{counts['passed']} passed, {counts['failed'] + counts['error'] + counts['skipped']} failed")
