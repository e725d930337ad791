"""Checks that the program opens what each release stored, and that nobody has rewritten those fixtures."""

import json
import re
import subprocess

import pytest
import stored
from cluster import PROGRAM, REPOSITORY
from releases import FORMATS, RELEASES, assert_kept, git

each_release = pytest.mark.parametrize("release", RELEASES)
each_engine = pytest.mark.parametrize("engine", stored.ENGINES)


@each_release
@each_engine
def test_killed_nodes_continue(release, engine, tmp_path):
    stored.unpack(FORMATS / release / f"{engine}.tar.xz", tmp_path)
    stored.check_nodes(PROGRAM, tmp_path)


@each_release
@each_engine
def test_backups_restore(release, engine, tmp_path):
    stored.unpack(FORMATS / release / f"{engine}.tar.xz", tmp_path)
    stored.check_backup(PROGRAM, tmp_path)


@each_engine
def test_a_directory_of_6f68d71_is_recognized(engine, tmp_path):
    stored.unpack(FORMATS / "6f68d71/data.tar.xz", tmp_path)
    cluster_id = json.loads((tmp_path / engine / "facts.json").read_text())["cluster_id"]
    data = tmp_path / engine / "n1"
    # sled writes to its files whenever it opens them.
    files = {path: path.read_bytes() for path in data.rglob("*") if path.is_file() and path.name != "db"}
    serve = "serve --insecure --name n1 --members n1=127.0.23.1:7371 --listen 127.0.23.1:7370 --peer-listen 127.0.23.1:7371"
    for command, code in [(serve.split(), 2), (["backup", tmp_path / "backup.jsonl"], 1)]:
        result = subprocess.run([PROGRAM, *command, "--data-dir", data], capture_output=True, text=True, timeout=60, check=False)
        assert result.returncode == code, result.stderr
        assert "damaged" not in result.stderr
        for text in ("release 6f68d71", cluster_id, "Keep the data directory"):
            assert text in result.stderr
    assert all(path.read_bytes() == content for path, content in files.items())


def test_released_fixtures_are_unchanged():
    """Compares with the Git history, because a list of checksums could be rewritten along with a fixture."""
    assert "54ec172" in RELEASES
    # The folder of a release is frozen by the commit that adds it. The log starts with the newest commit.
    log = git("log", "--format=", "--raw", "--no-abbrev", "--no-renames", "--diff-filter=A", "--", "tests/formats").decode()
    frozen = {path: blob for blob, path in re.findall(r"(\w+) A\t(tests/formats/[0-9a-f]{7}/.*)", log)}
    # The samples of a format version are frozen by the first release that has them.
    for release in RELEASES:
        listing = git("ls-tree", "-r", release, "tests/formats").decode()
        frozen |= {path: blob for blob, path in re.findall(r"blob (\w+)\t(.*/v\d+/.*)", listing)}
    present = [path for path in frozen if (REPOSITORY / path).is_file()]
    blobs = git("hash-object", "--", *present).decode().split()
    assert_kept(frozen, (path for path, blob in zip(present, blobs, strict=True) if frozen[path] == blob), "fixtures")
