"""Runs the wrapper suite of a release, with that release's clients, against the current SQL. It compiles no Rust."""

import argparse
import functools
import os
import shutil
import subprocess
import sys
from pathlib import Path

from cluster import PROGRAM, REPOSITORY, TARGET
from releases import source

# The release uses the current Python environment, which is slow to create, and the helper that can start the current nodes.
CURRENT_FILES = ["tests/support/cluster.py", "tests/support/with-python", "tests/support/requirements.txt"]
SHARED_CACHES = ["venv", "debian", "go-cache"]


@functools.cache
def checkout(release: str) -> Path:
    """Returns a copy of a release in which the files for PostgreSQL and MySQL are the current ones."""
    folder = TARGET.resolve() / "releases" / f"{release}-current-sql"
    shutil.copytree(source(release), folder, ignore=shutil.ignore_patterns("target", "formats"), dirs_exist_ok=True)
    for name in ("postgres.sql", "mysql.sql"):
        for copy in [folder / "crates/fence/src/adapters" / name, *(folder / "clients").rglob(name)]:
            shutil.copy(REPOSITORY / "crates/fence/src/adapters" / name, copy)
    for name in CURRENT_FILES:
        shutil.copy(REPOSITORY / name, folder / name)
    (folder / "target/tmp").mkdir(parents=True, exist_ok=True)
    for name in SHARED_CACHES:
        cache, link = TARGET.resolve() / "tmp" / name, folder / "target/tmp" / name
        cache.mkdir(parents=True, exist_ok=True)
        if not link.is_symlink():
            link.symlink_to(cache)
    return folder


def environment(release: str) -> dict[str, str]:
    """Returns the variables for a release's scripts, which then build in its own folder and test the current `palisade`."""
    inherited = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    return inherited | {"CARGO_TARGET_DIR": str(checkout(release) / "target"), "PALISADE_BIN": str(PROGRAM)}


def main() -> None:
    parser = argparse.ArgumentParser(prog="run --release", description=__doc__)
    parser.add_argument("commit")
    parser.add_argument("pytest_arguments", nargs=argparse.REMAINDER)
    arguments = parser.parse_args()
    command = [checkout(arguments.commit) / "tests/suites/wrappers/run", *arguments.pytest_arguments]
    sys.exit(subprocess.run(command, env=environment(arguments.commit), check=False).returncode)


if __name__ == "__main__":
    main()
