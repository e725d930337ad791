"""Builds a release, and writes tests/formats/COMMIT with what it offers and what it stores. It never replaces a folder.

The JSON files have only the difference from the previous release.

just add-release COMMIT
"""

import json
import os
import shutil
import sys
import tempfile
from pathlib import Path

import commands
import difference
import rust_api
import store
import stored
import stored_bucket
from cluster import NODES, REPOSITORY, Cluster
from releases import FORMATS, TABLE_OF_RELEASES, build, git, predecessor, recorded, run_in, source
from replay import Player
from steps import STEPS


def observe(program):
    """Plays all steps, and returns the description of each result. The last one is that of the audit log."""
    cluster = Cluster("--audit")
    cluster.programs = [program for _ in NODES]
    with cluster, Player(cluster, program) as player:
        return [*map(player.play, STEPS), player.audit_fields()]


def record_calls(program):
    # Keep only what three runs agree on. The rest depends on timing.
    *results, audit = (sorted(set.intersection(*runs)) for runs in zip(*(observe(program) for _ in range(3)), strict=True))
    return {"steps": [step | {"result": result} for step, result in zip(STEPS, results, strict=True)], "audit": audit}


def write_marks(release, folder):
    suite = source(release) / "tests/suites/stores"
    if not (suite / "released.rs").exists():
        shutil.copy(REPOSITORY / "tests/suites/stores/released.rs", suite)
        with open(suite / "main.rs", "a") as main:
            main.write("mod released;\n")
    # With the packages of `build`, the dependencies aren't compiled again.
    test = "cargo test --locked --features palisade-fence/examples,palisade-fence/redis --test stores marks_of_this_build"
    run_in(release, *test.split(), PALISADE_WRITE_MARKS=str(folder))


def write_difference(base: str, document: object, path: Path) -> None:
    earlier = recorded(base, path.name)
    stored = {"base": base, "difference": difference.between(earlier, document)}
    path.write_text(json.dumps(stored, indent=1, ensure_ascii=False) + "\n")
    rebuilt = difference.apply(earlier, json.loads(path.read_text())["difference"])
    assert rebuilt == document, f"the difference in {path.name} doesn't rebuild what the release has answered"


def record(release, s3, out):
    program = build(release)
    documents = {
        "commands.json": sorted(set(commands.command_lines(program))),
        "calls.json": record_calls(program),
        "rust.json": rust_api.public_names(source(release), source(release) / "target"),
    }
    for name, document in documents.items():
        write_difference(predecessor(release), document, out / name)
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
    print(f"recorded {commit}; add its row to {TABLE_OF_RELEASES}, and commit that page with {FORMATS / commit}")
