"""Tells the user what makes a test pass or fail by surprise under a private cluster."""

import os
import sys

# The SQL of the fence starts its notes with the same words.
START = "palisade: in this test run, "
# The IDs of the clusters of `palisade dev -- COMMAND` start like this.
PRIVATE_CLUSTER = "7e577e577e577e57"
# This limits the memory for the lines that were told already.
LINES_MAX = 1000

_told: set[tuple[str, str]] = set()


def is_running() -> bool:
    return bool(os.environ.get("PALISADE_TEST_CLUSTER"))


def tell(line: str) -> None:
    """Test runners hide the output of tests that pass. So `palisade dev` offers a file, which it prints at the end."""
    path = os.environ.get("PALISADE_TEST_NOTES", "")
    if (path, line) in _told or len(_told) >= LINES_MAX:
        return
    _told.add((path, line))
    try:
        with open(path, "a", encoding="utf-8") as notes:
            notes.write(f"{line}\n")
    except OSError:
        print(line, file=sys.stderr)


def tell_skip(name: str, key: str) -> None:
    if is_running():
        advice = "if another test did that, give each test its own key"
        tell(f"{START}the job {name} was skipped, because it had already succeeded with the key {key}; {advice}")
