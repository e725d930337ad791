"""Tests which signals the processes of a command get, and that the lock outlasts them."""

import os
import re
import signal
import subprocess
import sys

import pytest
from cluster import wait_until

# Writes down each signal, except for the copies that a parent such as `timeout` passes on. A copy can arrive before the signal
# itself, and also swallow it while both are pending. So a copy counts if nothing else arrives.
WORKER = """
import os, signal, sys
wanted, parent = [signal.SIGTERM, signal.SIGINT, signal.SIGHUP], os.getppid()
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
with open("signals", "w", buffering=1) as log:
    first = signal.sigwaitinfo(wanted)
    print(signal.Signals(first.si_signo).name, file=log)
    is_copy = lambda got: sys.argv[1:] and got.si_pid == parent
    overtaken = first.si_signo if is_copy(first) else None
    while got := signal.sigtimedwait(wanted, 0.4):
        if is_copy(got):
            continue
        if got.si_signo != overtaken:
            print(signal.Signals(got.si_signo).name, file=log)
        overtaken = None
"""
SCRIPTS = {
    "below a shell": "trap 'sleep 0.1; exit 1' TERM; $WORK & wait",
    "below timeout": "trap 'exit 1' TERM; timeout 1h $WORK copies",
    "detached": "trap 'exit 1' TERM; setsid -w $WORK",
    "nested": "palisade lock inner$$ -- $WORK; true",
}


def start_worker(shell, script, *wrapper):
    (shell.folder / "worker.py").write_text(WORKER)
    process = shell.start("palisade", *wrapper, shell.lock, "--", "bash", "-c", script, WORK=f"{sys.executable} worker.py")
    shell.wait_for("signals")
    return process


def lose(shell):
    shell.cluster.call("break_lock", lock=shell.lock, token=shell.cluster.lock(shell.lock)["token"], lock_delay_ms=0)


@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.parametrize("end", ["lock", "shards --count 1", "loss", "stop and loss"])
def test_each_process_gets_one_sigterm(shell, script, end):
    wrapper = start_worker(shell, SCRIPTS[script], *(["lock"] if "loss" in end else end.split()))
    token = shell.cluster.lock(shell.lock)["token"]
    if end != "loss":
        wrapper.terminate()
    if "loss" in end:
        shell.cluster.request(0, "/v1/break_lock", {"lock": shell.lock, "token": token})
    wrapper.wait(30)
    assert shell.read("signals") == "SIGTERM\n"


def test_forwarded_signal_is_not_followed_by_sigterm(shell):
    wrapper = start_worker(shell, "$WORK; true", "lock")
    wrapper.send_signal(signal.SIGHUP)
    assert (wrapper.wait(30), shell.read("signals")) == (129, "SIGHUP\n")


@pytest.mark.parametrize("name", ["HUP", "TERM"])
def test_command_decides_how_long_it_handles_a_signal(shell, name):
    script = f"trap 'sleep 0.5; exit 7' {name}; touch ready; while :; do sleep 0.05; done"
    wrapper = shell.start("palisade", "lock", shell.lock, "--kill-after", "50ms", "-c", script)
    shell.wait_for("ready")
    wrapper.send_signal(signal.Signals[f"SIG{name}"])
    assert wrapper.wait(30) == 7


@pytest.mark.parametrize(
    ("command", "code", "named", "daemons"),
    [("lock", 0, 1, 1), ("lock", 3, 2, 1), ("lock --once a", 0, 1, 1), ("lock --once a", 3, 2, 0), ("elect", 0, 2, 0)],
)
def test_unfinished_processes_are_named(shell, command, code, named, daemons):
    script = f"""sleep 100 & first=$!; setsid tail -f /dev/null &
        until [[ $(cat /proc/{{$first,$!}}/comm) == sleep?tail ]]; do :; done; exit {code}"""
    assert shell.run("palisade", "-q", *command.split(), shell.lock, "--kill-after", "200ms", "--", "bash", "-c", script) == code
    assert sorted(re.findall(r"(\w+) \(\d+\)", shell.read("stderr"))) == ["sleep", "tail"][:named]
    wait_until(lambda: len(shell.processes()) == daemons, "only a daemon is left", 10)


def test_daemon_of_a_failed_command_can_finish_under_the_lock(shell):
    script = "setsid sh -c 'sleep 0.3; touch finished' & exit 3"
    assert shell.run("palisade", "-q", "lock", shell.lock, "--kill-after", "10m", "-c", script) == 3
    assert (shell.read("finished"), shell.read("stderr")) == ("", "")


@pytest.mark.parametrize("end", ["lock", "elect", "shards --count 1", "loss"])
def test_first_process_can_let_its_workers_finish(shell, end):
    script = """task() { until [ -e draining ]; do sleep 0.05; done; sleep 0.2; touch $1; }; export -f task
        task plain & plain=$!; setsid bash -c 'task detached' & detached=$!
        trap 'touch draining; wait $plain $detached; exit 1' TERM; $WORK & wait"""
    wrapper = start_worker(shell, script, *end.replace("loss", "lock").split(), "--signal-first-only", "--kill-after", "10m")
    if end == "loss":
        lose(shell)
    else:
        wrapper.terminate()
    wrapper.wait(30)
    assert [shell.read(name) for name in ("plain", "detached", "signals")] == ["", "", "SIGTERM\n"]


def test_loss_kills_the_workers_of_a_first_process_that_drains_too_long(shell):
    wrapper = start_worker(shell, "trap : TERM; $WORK; true", "lock", "--signal-first-only", "--kill-after", "200ms")
    lose(shell)
    assert (wrapper.wait(30), shell.read("signals")) == (123, "")
    wait_until(lambda: not shell.processes(), "all processes have ended", 10)


@pytest.mark.parametrize(("end", "code"), [("loss", 123), ("signal", 143), ("guard", 125), ("wrapper", -9)])
def test_job_whose_last_processes_are_cut_off_is_not_done(shell, end, code):
    script = "echo $PPID > guard; setsid -f sleep 100; (tail -s 0.05 --pid=$$ -f /dev/null; sleep 0.3; touch late; sleep 100) &"
    wrapper = shell.start("palisade", "-q", "lock", shell.lock, "--once", "a", "--kill-after", "10m", "-c", script)
    shell.wait_for("late")
    assert shell.cluster.lock(shell.lock)["held"]
    ends = {"signal": wrapper.terminate, "wrapper": wrapper.kill, "guard": lambda: os.kill(int(shell.read("guard")), 9)}
    ends.get(end, lambda: lose(shell))()
    assert wrapper.wait(30) == code
    wait_until(lambda: not shell.processes(), "all processes have ended", 10)
    assert shell.cluster.call("list_runs", lock=shell.lock)["done_keys"] == []


def test_lock_outlasts_the_processes_of_a_killed_guard(shell):
    script = """setsid sh -c 'trap "" TERM; touch ready; sleep 100' & until test -e ready; do :; done; kill -9 $PPID; wait"""
    # The first `sleep` becomes a child of `palisade`, but isn't a part of the command.
    wrapper = f'sleep 100 & echo $!; exec palisade lock {shell.lock} --kill-after 300ms -c "$0"'
    assert shell.run("sh", "-c", wrapper, script) == 137
    assert shell.processes() == [int(shell.read("stdout"))]


def test_watcher_of_the_loss_does_not_delay_the_end(shell):
    script = "(cat /dev/fd/$PALISADE_LOST_FD; echo lost) &"
    assert shell.run("palisade", "-q", "lock", shell.lock, "--kill-after", "10m", "-c", script) == 0
    assert shell.read("stdout") + shell.read("stderr") == ""


def test_first_process_of_a_container_reaps_orphans(shell):
    script = "orphan=$(sleep 0.1 & echo $!); timeout 10 tail -s 0.05 --pid=$orphan -f /dev/null"
    assert shell.run("unshare", "-rpf", "--mount-proc", "palisade", "lock", shell.lock, "--foreground", "-c", script) == 0


def test_last_processes_finish_without_proc(shell):
    job = f"mount -t tmpfs none /proc; palisade lock {shell.lock} -c '(sleep 0.3; echo late) &'; echo end"
    assert (shell.run("unshare", "-rm", "sh", "-ec", job), shell.read("stdout")) == (0, "late\nend\n")


def test_ctrl_c_reaches_the_script_if_the_command_handles_it(shell):
    job = "trap 'exit 20' INT; read line; touch ready; while :; do sleep 0.05; done"
    script = f"""trap 'exit 9' INT; palisade lock {shell.lock} -c "{job}"; exit 0"""
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal) as screen:
        command = ["setsid", "--ctty", "bash", "-c", script]
        deploy = subprocess.Popen(command, cwd=shell.folder, env=shell.environment, stdin=screen, stdout=screen)
        keys.write(b"\n")
        shell.wait_for("ready")
        keys.write(b"\x03")
        assert deploy.wait(30) == 9
