"""Tests command lines that mean something else than they seem to."""

import re
import shlex

import pytest


def start(shell, line):
    code = shell.run("palisade", "--quiet", "lock", shell.lock, *shlex.split(line), "--", "touch", "ran")
    return code, (shell.folder / "ran").exists(), shell.read("stderr")


@pytest.mark.parametrize(
    "words", ["kubectl exec db-0", "kubectl -n prod exec db-0", "other docker compose run app", "/usr/bin/podman run app", "uv run"]
)
def test_launcher_is_refused_with_two_forms_that_work(shell, words):
    code, has_run, message = start(shell, words)
    assert (code, has_run) == (125, False)
    as_command, as_locks = re.findall(r"  palisade lock (.*) -- touch …", message)
    assert " -- " in as_command
    assert shell.run("palisade", "lock", *shlex.split(as_locks), "--", "true") == 0, shell.read("stderr")


@pytest.mark.parametrize("words", ["kubectl exec -it db-0", "kubectl exec db-0 -c app", "--once 2027-01 tool a", "ssh -p 22 db"])
def test_error_about_the_options_names_the_cause(shell, words):
    code, has_run, message = start(shell, words)
    assert (code, has_run) == (125, False) and "before the first --" in message


@pytest.mark.parametrize("words", ["ssh db-0", "./script", "sudo", "/bin/sh", "git log", "deploy.sh", "--once '${TODAY}'"])
def test_unlikely_words_get_a_warning_and_run(shell, words):
    code, has_run, message = start(shell, words)
    assert (code, has_run) == (0, True) and "warning" in message


@pytest.mark.parametrize("words", ["users", "docker", "jobs/ssh exec", "/etc/passwd", "test install"])
def test_names_that_are_programs_too_run_in_silence(shell, words):
    assert start(shell, words) == (0, True, "")


def test_first_name_is_never_judged(shell):
    assert shell.run("palisade", "lock", "kubectl", "exec", "--", "true") == 0 and shell.read("stderr") == ""


@pytest.mark.parametrize("option", ["--once '$(date +%F)'", "--schedule 30 4 1 1 1", "--schedule '0 0 30 2 *'"])
def test_job_that_would_stop_in_silence_is_refused(shell, option):
    code, has_run, message = start(shell, option)
    assert (code, has_run) == (125, False) and "schedule" in message


def test_empty_text_is_no_silent_success(shell):
    assert shell.run("palisade", "lock", shell.lock, "--schedule", "@daily", "-c", " ") == 125
    assert shell.run("palisade", "-q", "lock", shell.lock, "--once", "a", "-c", "") == 125 and "is empty" in shell.read("stderr")


@pytest.mark.parametrize("words", ["{} \u2013once 7", "\u2014once 7 {}", "{} \u2212n", "{}\u00a0--once 7"])
def test_pasted_option_that_becomes_a_lock_warns(shell, words):
    shell.run("palisade", "--quiet", "lock", *words.format(shell.lock).split(" "), "--", "true")
    assert "retype it with plain hyphens" in shell.read("stderr")
    assert shell.run("palisade", "lock", f"{shell.lock}\u20132027", "--", "true") == 0
    assert shell.read("stderr") == ""
