"""Causes the events that monitoring must notice, with real processes."""

import contextlib
import signal
import subprocess

from cluster import PROGRAM, freeze, wait_until

TTL_SECONDS = 4


@contextlib.contextmanager
def holder(cluster, lock, *options):
    """Runs `palisade lock` with a short lease, from the start of its command to the end of the block."""
    command = [PROGRAM, "lock", "-q", lock, "--ttl", f"{TTL_SECONDS}s", "--lock-delay", "0s", *options, "-c", "echo; cat"]
    with subprocess.Popen(command, env=cluster.environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline(), "the command didn't start"
            yield process
        finally:
            process.kill()


def wait_for_expiry(cluster, lock):
    wait_until(lambda: not cluster.lock(lock)["held"], "the holder's lease ends")


def crash_run(cluster, lock, key):
    with holder(cluster, lock, "--once", key) as process:
        process.kill()
    wait_for_expiry(cluster, lock)


def pause_holder(cluster, lock):
    """Freezes a holder until it has lost its lock, and then lets it exit."""
    with holder(cluster, lock) as process:
        freeze(process)
        wait_for_expiry(cluster, lock)
        process.send_signal(signal.SIGCONT)
        process.wait(60)


def drill(cluster, lock, is_rejected):
    """Runs a drill whose late write is rejected or accepted, and returns its exit code."""
    job = f'[ "$PALISADE_DRILL" != first ] || {{ kill -STOP 0; exit {int(is_rejected)}; }}'
    command = [PROGRAM, "drill", lock, "--after", "60s", "--", "sh", "-c", job]
    return subprocess.run(command, env=cluster.environment, capture_output=True, timeout=120, check=False).returncode
