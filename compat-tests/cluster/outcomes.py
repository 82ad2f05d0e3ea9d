"""Why a test does not pass. The type of its exception decides whether it gets a second try.

Only a time limit does, because a busy machine reaches one by chance. Every other failure is final: a second try
that passes would hide a lost record.
"""

import os
import shutil
import subprocess


class TimeLimit(AssertionError):
    """Something took too long, and that says nothing about the data."""


class NotRun(Exception):
    """This machine lacks what the test needs. The message says what."""


def require(*programs: str) -> None:
    for program in programs:
        if shutil.which(program) is None:
            raise NotRun(f"it needs {program}, which is not installed")


def require_root(purpose: str) -> None:
    if os.geteuid() != 0:
        raise NotRun(f"it needs root to {purpose}")


def is_time_limit(error: BaseException) -> bool:
    if isinstance(error, TimeLimit | subprocess.TimeoutExpired):
        return True
    # A call of confluent-kafka that got no answer. Other suites import this file, and do not have that package.
    return type(error).__name__ == "KafkaException" and error.args[0].name() == "_TIMED_OUT"


def only_time_limits(error: BaseException | None) -> bool:
    """Also looks at the errors before this one: a clean-up that takes too long must not hide a wrong result."""
    if error is None:
        return True
    return is_time_limit(error) and only_time_limits(error.__cause__) and only_time_limits(error.__context__)
