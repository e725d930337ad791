"""Finds the releases, what was recorded of them, and their source code.

As a script, it prints the release before this checkout. With `--build`, it compiles that release and prints its program's path.
"""

import functools
import json
import os
import shutil
import subprocess
import sys
import tempfile

import difference
from cluster import REPOSITORY, TARGET

FORMATS = REPOSITORY / "tests/formats"
TABLE_OF_RELEASES = REPOSITORY / "CHANGELOG.md"
# The releases whose programs and data must work with this checkout. `just add-release` has written a folder for each of them.
RELEASES = sorted(path.parent.name for path in FORMATS.glob("*/calls.json"))


def git(*arguments):
    return subprocess.run(["git", "-C", REPOSITORY, *arguments], check=True, stdout=subprocess.PIPE).stdout


def recorded(release, name):
    """Returns a whole document of a release, also if its file has only the difference from the release `base`."""
    stored = json.loads((FORMATS / release / name).read_text())
    if isinstance(stored, dict) and "base" in stored:
        return difference.apply(recorded(stored["base"], name), stored["difference"])
    return stored


def predecessor(commit: str) -> str:
    """Returns the newest release among the ancestors of a commit."""
    ancestors = git("rev-list", "--topo-order", f"{commit}^@").decode().split()
    return next(ancestor[:7] for ancestor in ancestors if ancestor[:7] in RELEASES)


@functools.cache
def source(release):
    """Returns a folder with the files of a release. It is kept, because `build` compiles in it."""
    folder = TARGET.resolve() / "releases" / release
    if not folder.exists():
        if subprocess.run(["git", "-C", REPOSITORY, "cat-file", "-e", release], check=False).returncode:
            raise RuntimeError(f"this clone lacks the commit {release}; run `git fetch --unshallow`")
        folder.parent.mkdir(parents=True, exist_ok=True)
        unfinished = tempfile.mkdtemp(dir=folder.parent)
        subprocess.run(["tar", "-x", "-C", unfinished], input=git("archive", release), check=True)
        try:
            os.rename(unfinished, folder)
        except OSError:
            # Another suite was faster.
            shutil.rmtree(unfinished)
    return folder


def run_in(release, *command, **variables):
    """Runs a command in the source of a release, with that release's own target folder and Python modules."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    environment |= {"CARGO_TARGET_DIR": str(source(release) / "target")} | variables
    subprocess.run(command, cwd=source(release), env=environment, check=True)


def build(release):
    """Compiles a release, and returns the path of its program."""
    run_in(release, "cargo", "build", "--locked", "--workspace", "--bin", "palisade")
    return source(release) / "target/debug/palisade"


def assert_kept(released, current, what):
    """Fails and lists the members of `released` that aren't in `current`."""
    assert released, f"found no {what} in the release"
    lost = sorted(set(released) - set(current))
    assert not lost, f"these released {what} are gone or have changed (see docs/guarantees.md):\n" + "\n".join(lost)


if __name__ == "__main__":
    previous = predecessor("HEAD")
    print(build(previous) if sys.argv[1:] == ["--build"] else previous)
