"""Checks that the program opens what each release stored, and that nobody has rewritten those fixtures."""

import re
import shutil
import subprocess

import pytest
import stored
import stored_backup
import stored_bucket
from cluster import NODES, PROGRAM, REPOSITORY, wait_until
from releases import FIRST, FORMATS, RELEASES, RELEASES_WITH_BUCKETS, TABLE_OF_RELEASES, assert_kept, git

each_release = pytest.mark.parametrize("release", RELEASES)
each_engine = pytest.mark.parametrize("engine", stored.ENGINES)


@each_release
@each_engine
def test_killed_nodes_continue(release, engine, tmp_path):
    stored.unpack(FORMATS / release / f"{engine}.tar.xz", tmp_path)
    stored.check_nodes(PROGRAM, tmp_path)


@each_release
def test_killed_nodes_continue_years_later(release, tmp_path):
    """The fixtures grow older each day. This test finds now what their age would break."""
    stored.unpack(FORMATS / release / "segments.tar.xz", tmp_path)
    # The command `faketime` would start the node as its child, which a kill leaves running.
    library = subprocess.check_output(["faketime", "-m", "now", "printenv", "LD_PRELOAD"], text=True).strip()
    stored.check_nodes(PROGRAM, tmp_path, ["env", f"LD_PRELOAD={library}", "FAKETIME=+10y", "FAKETIME_DONT_FAKE_MONOTONIC=1"])


def test_options_of_a_job_wait_for_cluster_version_6(tmp_path):
    def start(*options):
        command = [PROGRAM, "--quiet", "lock", "scheduled", *options, "--", "echo", "ran"]
        result = subprocess.run(command, env=cluster.environment, capture_output=True, text=True, timeout=60)
        return result.returncode, result.stdout, "palisade admin upgrade" in result.stderr

    stored.unpack(FORMATS / "1e0699e/segments.tar.xz", tmp_path)
    with stored.StoredCluster(PROGRAM, tmp_path) as cluster:
        assert start("--schedule", "0 0 29 2 *") == (0, "ran\n", True)
        assert start("--once", "a.csv", "--keep-keys") == (125, "", True)
        cluster.run("admin", "upgrade")
        wait_until(lambda: start("--schedule", "0 0 29 2 *") == (0, "", False), "the node has the new version")
        job = cluster.call("list_runs", lock="scheduled")["job"]
        assert (job["schedule"]["expression"], job["successes"]) == ("0 0 29 2 *", [True, False])


def test_jobs_below_cluster_version_7_are_skipped_but_not_restored(tmp_path):
    stored.unpack(FORMATS / "4360c38/segments.tar.xz", tmp_path)
    with stored.StoredCluster(PROGRAM, tmp_path) as cluster:
        cluster.run("lock", "moved", "--schedule", "* * * * *", "true")
        cluster.run("lock", "moved", "--schedule", "0 0 29 2 *", "--skip-overtaken", "false")
        assert cluster.call("list_runs", lock="moved")["job"]["successes"] == [True]
        assert '{"job' not in cluster.run("backup", "-")
        status, problem = cluster.request(0, "/v1/restore", {"lines": ['{"job_keys":{"lock":"l","changed":1,"value":""}}']})
        assert status == 400 and "needs cluster version 7" in problem["detail"]


def test_init_restores_all_job_keys_of_a_cluster_that_had_version_1(tmp_path):
    def import_file(number):
        return cluster.run("lock", "recovered", "--once", f"{number}.csv", "--keep-keys", "echo", "ran")

    backup = tmp_path / "n1.jsonl"
    stored.unpack(FORMATS / "54ec172/segments.tar.xz", tmp_path)
    with stored.StoredCluster(PROGRAM, tmp_path) as cluster:
        cluster.run("admin", "upgrade")
        # Below version 7, a restore keeps only the last 32 keys.
        for number in range(40):
            import_file(number)
        cluster.run("backup", backup)
    for node in NODES:
        shutil.rmtree(tmp_path / f"n{node + 1}")
    cluster = stored.StoredCluster(PROGRAM, tmp_path)
    cluster.init = lambda: cluster.run("init", "--restore", backup, "--yes")
    with cluster:
        assert import_file(0) == "", "the oldest key must not run again"
        assert import_file(40) == "ran\n"


@each_release
@each_engine
def test_backups_restore(release, engine, tmp_path):
    stored.unpack(FORMATS / release / f"{engine}.tar.xz", tmp_path)
    stored.check_backup(PROGRAM, tmp_path)


@pytest.mark.parametrize("release", RELEASES_WITH_BUCKETS)
def test_publications_continue(release, s3, tmp_path):
    stored.unpack(FORMATS / release / "bucket.tar.xz", tmp_path)
    stored_bucket.check(PROGRAM, s3, tmp_path)


def test_the_list_of_releases_matches_the_fixtures():
    """A release that the list lacks would silently have no tests."""
    listed = {f"{FIRST}/{name}.tar.xz" for name in ("data", "fenced-file", "killed-segments", "killed-sled")}
    listed |= {f"{release}/{name}.tar.xz" for release in RELEASES for name in (*stored.ENGINES, "marks")}
    listed |= {f"{release}/bucket.tar.xz" for release in RELEASES_WITH_BUCKETS}
    assert {str(path.relative_to(FORMATS)) for path in FORMATS.glob("*/*.tar.xz")} == listed


def test_a_stored_backup_has_each_kind_of_line_and_the_rare_values(tmp_path):
    stored.unpack(FORMATS / "47f9a22/segments.tar.xz", tmp_path)
    lines = stored_backup.lines(tmp_path / "backup.jsonl")
    kinds = "backup settings delay_rule checkpoint job job_keys principal incident ended_hold end"
    assert {kind for line in lines for kind in line} == set(kinds.split())
    values = list(stored_backup.values(lines))
    assert {path for path, value in values if value is None} >= {
        f"[].{name}" for name in ("delay_rule.value", "checkpoint.value", "principal.value", "principal.value.credential.key_id")
    }
    rare = "checkpoint.slot principal.value.previous.key_id principal.value.overlap_until_us incident.next_holds incident.lost.slot"
    assert {path for path, value in values if value} >= {f"[].{name}" for name in rare.split()}


@pytest.mark.parametrize("release", [FIRST, *RELEASES])
def test_the_table_of_releases_has_the_release(release):
    assert f"({release}) |" in TABLE_OF_RELEASES.read_text()


def test_released_fixtures_are_unchanged():
    """Compares with the Git history, because a list of checksums could be rewritten along with a fixture."""
    # The folder of a release is frozen by the commit that adds it. The log starts with the newest commit.
    log = git("log", "--format=", "--raw", "--no-abbrev", "--no-renames", "--diff-filter=A", "--", "tests/formats").decode()
    frozen = {path: blob for blob, path in re.findall(r"(\w+) A\t(tests/formats/[0-9a-f]{7}/.*\.(?:xz|bin))$", log, re.MULTILINE)}
    # The samples of a format version are frozen by the first release that has them.
    for release in RELEASES:
        listing = git("ls-tree", "-r", release, "tests/formats").decode()
        frozen |= {path: blob for blob, path in re.findall(r"blob (\w+)\t(.*/v\d+/.*)", listing)}
    present = [path for path in frozen if (REPOSITORY / path).is_file()]
    blobs = git("hash-object", "--", *present).decode().split()
    assert_kept(frozen, (path for path, blob in zip(present, blobs, strict=True) if frozen[path] == blob), "fixtures")
