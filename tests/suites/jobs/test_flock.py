"""Runs ordinary shell jobs under flock and under `palisade lock`, and compares their files, output and exit codes."""

import os
from pathlib import Path

import pytest

# Each job has its exit code, so that it can't pass by failing in both runs.
JOBS = {
    "output": (0, "echo out; echo error >&2"),
    "exit code": (3, "echo partial > file; exit 3"),
    "missing program": (127, "no-such-program"),
    "killed": (137, "kill -KILL $$"),
    "input": (0, "sort -r > sorted"),
    "closed pipe": (141, "set -o pipefail; yes | head -n 2"),
    "descriptor": (0, "echo progress >&7"),
    "umask, limits and signals": (0, "umask; ulimit -n; nice; grep SigBlk /proc/self/status; trap -p; touch file"),
    "process substitution": (0, "seq 100000 | tee >(sleep 0.3; sort -r | gzip -9n > dump.gz) > copy"),
    "two inputs": (1, "diff <(seq 3) <(seq 4)"),
    "log": (0, "exec > >(sleep 0.3; tee log) 2>&1; echo one; echo two >&2"),
    "log of a failure": (4, "exec 2> >(sleep 0.3; cat > log); echo broken >&2; exit 4"),
    "xargs": (0, "seq 8 | xargs -P 4 -I{} sh -c 'sleep 0.05; echo {} > part-{}'"),
    "xargs fails": (123, "seq 4 | xargs -P 2 -n 1 test 3 !="),
    "timeout": (124, "timeout 0.2 sleep 100"),
    "timeout in the background": (0, "timeout 100 sh -c 'sleep 0.3; echo done > file' &"),
    "nohup": (0, "nohup sh -c 'sleep 0.3; echo done' > log 2>&1 &"),
    "disown": (0, "(sleep 0.3; echo done > file) & disown"),
    "job control": (0, "set -m; (sleep 0.3; echo done > file) &"),
    "chain of orphans": (0, "next() { if (($1)); then next $(($1 - 1)) & else echo done > file; fi; }; next 200"),
    "wait": (5, "(exit 5) & wait $!"),
    "coprocess": (0, "coproc { sleep 0.3; cat > file; }; echo row >&${COPROC[1]}"),
    "named pipe": (0, "mkfifo pipe; (sleep 0.3; gzip -n > rows.gz) < pipe & seq 100 > pipe; rm pipe"),
    "exit trap": (0, "sleep 100 & trap 'kill -KILL $!; wait $! 2> /dev/null; echo clean' EXIT"),
    "tar": (0, "mkdir a b; seq 9 > a/rows; tar -C a -cz . | tar -C b -xz"),
    "make": (0, r"printf 'all: a b\na b:\n\techo $@ > $@\n' > Makefile; make -s -j 2"),
    "inner flock": (1, "flock inner flock -n inner true"),
    "mail after a failure": (1, "echo alarm | setsid -f sh -c 'sleep 0.3; cat > mail'; false"),
}
AS_OWNER = "setpriv --reuid postgres --regid postgres --clear-groups " if os.geteuid() == 0 else ""
PG_CTL = f"{AS_OWNER}{max(Path('/usr/lib/postgresql').glob('*/bin/pg_ctl'))} -s -D data"
# These jobs leave a daemon. The second script runs after the wrapper has ended, and needs that daemon.
DAEMONS = {
    "background mailer": ("echo report | setsid -f sh -c 'until rm go 2>&-; do sleep 0.05; done; cat > mail'", "touch go"),
    "late detach": ("(sleep 0.3; exec setsid sh -c 'until rm go 2>&-; do sleep 0.05; done; echo up > mail') &", "touch go"),
    "pg_ctl": (
        f"""{PG_CTL} init -o '--no-sync -A trust' && {PG_CTL} start -l data/log -o "-h '' -k $PWD/data" """,
        f"{PG_CTL} stop -m immediate && rm -r data && echo stopped > mail",
    ),
}


def observe(shell, wrapper, script, afterwards="true"):
    """Returns what the next holder of the lock finds."""
    folder = shell.folder / wrapper.split()[0]
    folder.mkdir()
    folder.chmod(0o777)
    run = f'cd {folder}; umask 027; seq 3 | {wrapper} bash -c "$0" 7> seventh; code=$?; {afterwards}; {wrapper} true; exit $code'
    code = shell.run("sh", "-c", run, script)
    files = {path.relative_to(folder): (path.stat().st_mode, path.read_bytes()) for path in folder.rglob("*") if path.is_file()}
    return code, shell.read("stdout"), shell.read("stderr"), files


def compare(shell, code, *scripts):
    expected = observe(shell, "flock ../lock", *scripts)
    assert expected[0] == code, expected
    assert observe(shell, f"palisade lock {shell.lock} --", *scripts) == expected


@pytest.mark.parametrize("name", JOBS)
def test_job_has_the_same_result(shell, name):
    compare(shell, *JOBS[name])


@pytest.mark.parametrize("name", DAEMONS)
def test_daemon_outlives_its_job(shell, name):
    script, afterwards = DAEMONS[name]
    compare(shell, 0, script, f"{afterwards}; timeout 10 sh -c 'until test -s mail; do sleep 0.05; done' || exit 99")
