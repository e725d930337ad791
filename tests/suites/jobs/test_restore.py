"""Tests `palisade backup` and `palisade restore` with jobs. tests/model/restored_jobs.rs tries random histories."""

import hashlib
import json

from clocked import Site, finish


def import_files(site):
    runs = [site.run("lock", "job", "--once", f"{number}.csv", "echo", "ran") for number in range(34)]
    return runs.count("ran\n")


def back_up_like_an_older_cli(site, path):
    page = site.call("backup", cursor="")
    lines = [line for line in page["lines"] if not line.startswith('{"job')]
    assert lines != page["lines"], "a backup through the API has whole jobs"
    body = "".join(f"{line}\n" for line in [json.dumps({"backup": page["header"]}), *lines])
    end = {"items": len(lines), "sha256": hashlib.sha256(body.encode()).hexdigest()}
    path.write_text(body + json.dumps({"end": end}))


def test_a_restored_job_keeps_its_keys_and_becomes_late(site, tmp_path):
    site.at("2031-01-07 04:30").invoke("30 4 * * *", options=("--keep-keys", "--grace", "1h"))
    assert import_files(site) == 34
    site.run("lock", "list", "--checkpoint", "-c", """echo '["a", "b"]' > $PALISADE_CHECKPOINT_FILE""")
    site.run("backup", tmp_path / "first")
    # A failure moves the schedule, but not the checkpoint.
    assert site.at("2031-01-08 04:30").begin("30 4 * * *", options=("--grace", "1h"), script="false").wait(60) == 1
    site.run("backup", tmp_path / "second")
    back_up_like_an_older_cli(site, tmp_path / "older")
    new = Site()
    # The tokens of the first cluster have followed its clock into the future.
    new.options[0].append(f"--tokens-above={site.call('backup', cursor='')['header']['last_token']}")
    with new:
        output, messages = finish(new.launch("-o", "json", "restore", "--yes", *sorted(tmp_path.iterdir())))
        counts = json.loads(output)["items"]
        assert (counts["jobs"]["restored"], counts["checkpoints"]["restored"], messages) == (1, 2, "")
        assert [job["lock"] for job in new.call("list_jobs")["jobs"]] == ["job"]
        assert [new.at(f"2031-01-09 {now}").job()["late"] for now in ("05:28", "05:31")] == [False, True]
        assert import_files(new) == 0


def test_a_job_that_has_only_failed_is_listed_after_a_restore(site, tmp_path):
    failed = site.launch("lock", "import", "--once", "1.csv", "--keep-keys", "false")
    assert failed.wait(60) == 1
    site.run("backup", tmp_path / "backup")
    with Site() as new:
        new.run("restore", "--yes", tmp_path / "backup")
        assert [(job["lock"], job["keeps_keys"]) for job in new.call("list_jobs")["jobs"]] == [("import", True)]


def test_restoring_an_older_backup_names_its_jobs(site, tmp_path):
    site.run("lock", "nightly", "--schedule", "@daily", "true")
    site.run("lock", "cursor", "--checkpoint", "-c", "echo 17 > $PALISADE_CHECKPOINT_FILE")
    back_up_like_an_older_cli(site, tmp_path / "older")
    with Site() as new:
        _, messages = finish(new.launch("restore", "--yes", tmp_path / "older"))
    assert "only their last 32 keys" in messages and messages.endswith(": nightly\n")
