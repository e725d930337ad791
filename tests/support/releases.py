"""Lists the releases, and finds their data and their source code.

As a script, it compiles the last release and prints the path of its binary.
"""

import functools
import os
import shutil
import subprocess
import tempfile

from cluster import REPOSITORY, TARGET

FORMATS = REPOSITORY / "tests/formats"
TABLE_OF_RELEASES = REPOSITORY / "CHANGELOG.md"
# Each release has a folder in `FORMATS`. The data of the first one needs a migration, so it has tests of its own.
FIRST = "6f68d71"
# The releases whose data opens as it is, from the oldest to the newest.
RELEASES = ["54ec172", "b73de67", "4b18279", "1e0699e", "4360c38", "f995069", "47f9a22"]
RELEASES_WITH_BUCKETS = RELEASES[RELEASES.index("1e0699e") :]
# Programs that follow the manual of this release must keep working, and so must a rolling upgrade from it.
LAST = RELEASES[-1]


def git(*arguments):
    return subprocess.run(["git", "-C", REPOSITORY, *arguments], check=True, stdout=subprocess.PIPE).stdout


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
    print(build(LAST))
