"""Builds a release, and writes tests/formats/COMMIT with the data that it stores. It never replaces a folder.

just add-release COMMIT
"""

import os
import shutil
import sys
import tempfile
from pathlib import Path

import store
import stored
import stored_bucket
from releases import FORMATS, TABLE_OF_RELEASES, build, git, run_in


def write_marks(release, folder):
    # With the packages of `build`, the dependencies aren't compiled again.
    test = "cargo test --locked --features palisade-fence/examples,palisade-fence/redis --test stores marks_of_this_build"
    run_in(release, *test.split(), PALISADE_WRITE_MARKS=str(folder))


def record(release, s3, out):
    program = build(release)
    for name in [*stored.ENGINES, "bucket", "marks"]:
        with tempfile.TemporaryDirectory() as folder:
            if name == "marks":
                write_marks(release, Path(folder))
            elif name == "bucket":
                stored_bucket.write(program, s3, Path(folder))
            else:
                stored.write(program, name, Path(folder))
            stored.pack(Path(folder), out / f"{name}.tar.xz")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    commit = git("rev-parse", "--verify", f"{sys.argv[1]}^{{commit}}").decode()[:7]
    if os.path.exists(FORMATS / commit):
        sys.exit(f"{FORMATS / commit} exists, and a released fixture is never written again")
    with tempfile.TemporaryDirectory() as work, store.temporary_store() as s3:
        Path(work, commit).mkdir()
        record(commit, s3, Path(work, commit))
        shutil.move(Path(work, commit), FORMATS)
    print(f"recorded {commit}; add it to RELEASES in tests/support/releases.py, and its row to {TABLE_OF_RELEASES}")
