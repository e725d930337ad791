"""Tests that a drill freezes the whole job, and finds its texts however the job writes them."""

import sys

import pytest

WAIT = '[ "$PALISADE_DRILL" = first ] || exec touch second; until [ -e second ]; do sleep 0.05; done'
PYTHON = """
import os, sys, time
print("has read")
if os.environ["PALISADE_DRILL"] == "second":
    sys.exit(open("second", "w").close())
while not os.path.exists("second"):
    time.sleep(0.05)
print("is stale")
sys.exit(1)
"""
# Each function prints its two words.
PRINTERS = {
    "no line end, in two writes": 'printf "\\r$1"; sleep 0.1; printf " $2"',
    "stderr, in color": 'printf "\\033[1;31m$1\\033[0m $2\\n" >&2',
    "after much output": 'yes | head -c 3000000; echo "$1 $2"',
}


def drill(shell, *command):
    options = ["--when", "has read", "--rejected-output", "is stale", "--run-timeout", "20s"]
    return shell.run("palisade", "-q", "drill", shell.lock, *options, "--", *command, PYTHONUNBUFFERED="")


@pytest.mark.parametrize("name", PRINTERS)
def test_texts_are_found(shell, name):
    script = f"say() {{ {PRINTERS[name]}; }}; say has read; {WAIT}; say is stale; exit 1"
    assert drill(shell, "sh", "-c", script) == 0, shell.read("stdout")


def test_python_does_not_buffer_its_texts(shell):
    assert drill(shell, sys.executable, "-c", PYTHON) == 0, shell.read("stdout")


def test_perl_does_not_buffer_its_texts(shell):
    job = """print "has read\\n"; exit !open F, ">second" if $ENV{PALISADE_DRILL} eq "second";
        sleep 1 until -e "second"; die 'is stale'"""
    assert drill(shell, "perl", "-e", job) == 0, shell.read("stdout")


def test_text_from_before_the_freeze_is_no_rejection(shell):
    assert drill(shell, "sh", "-c", f"printf 'is stale, has read'; {WAIT}; echo; exit 1") == 2
    assert "didn't print" in shell.read("stdout")


@pytest.mark.parametrize("wrapper", ["timeout 60", "setsid -w"])
def test_processes_in_other_groups_are_frozen_too(shell, wrapper):
    # The second run looks at the state of the first one. A shell has the state D while the child that it is starting is stopped.
    job = f"""[ "$PALISADE_DRILL" = first ] || grep -q '^State:.[TD]' "/proc/$(cat id)/status" || exit 9
        echo $$ > id; echo has read; {WAIT}; echo is stale; exit 1"""
    assert drill(shell, "sh", "-c", f'{wrapper} sh -c "$0"; exit', job) == 0, shell.read("stdout")


def test_daemon_of_the_first_run_serves_the_second(shell):
    daemon = "setsid -f sh -c 'touch started; until [ -e asked ]; do sleep 0.05; done; touch served' > /dev/null 2>&1"
    job = f"""await() {{ until [ -e $1 ]; do sleep 0.05; done; }}
        if [ "$PALISADE_DRILL" = first ]; then {daemon}; await started; else touch asked; await served; fi
        echo has read; {WAIT}; echo is stale; exit 1"""
    assert drill(shell, "sh", "-c", job) == 0, shell.read("stdout")


def test_job_that_fails_at_its_start_gets_no_advice_about_timing(shell):
    assert drill(shell, "false") == 2
    assert "failed" in shell.read("stdout") and "--after" not in shell.read("stdout")


def test_missing_text_leads_to_a_word_of_buffering(shell):
    assert drill(shell, "true") == 2
    assert "buffer" in shell.read("stdout")


def test_both_runs_get_one_idempotency_key(shell):
    job = f"printenv PALISADE_IDEMPOTENCY_KEY >> keys; echo has read; {WAIT}; echo is stale; exit 1"
    assert drill(shell, "sh", "-c", job) == 0, shell.read("stdout")
    first, second = shell.read("keys").split()
    assert first == second and first.startswith(f"{shell.lock}:")
