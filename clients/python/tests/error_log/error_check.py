"""The fixtures that fail a test if it, or a program that it starts, reports an error through error_log.py."""

import re
from pathlib import Path

import error_log
import pytest

# Put this on the PYTHONPATH of a program.
DIRECTORY = Path(__file__).parent
UNCAUGHT = ("PytestUnhandledThreadExceptionWarning", "PytestUnraisableExceptionWarning")


def fail_on_uncaught_exceptions(item):
    for warning in UNCAUGHT:
        item.add_marker(pytest.mark.filterwarnings(f"error::pytest.{warning}"))


@pytest.fixture(scope="session")
def error_file(tmp_path_factory):
    error_log.watch_loggers()
    return tmp_path_factory.mktemp("errors") / "log"


@pytest.fixture(autouse=True)
def python_logs_no_unexpected_error(request, error_file, monkeypatch):
    """A test can expect errors with `@pytest.mark.logs(PATTERN)`."""
    error_file.write_text("")
    monkeypatch.setenv(error_log.VARIABLE, str(error_file))
    yield
    patterns = [marker.args[0] for marker in request.node.iter_markers("logs")]
    unexpected = [line for line in error_file.read_text().splitlines() if not any(re.search(each, line) for each in patterns)]
    assert not unexpected, "\n".join(unexpected)
