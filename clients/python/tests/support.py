"""Helpers that several test files use."""

import contextlib
import subprocess
import sys
from pathlib import Path

from cluster import CallFailed, wait_until

from palisade_locks._log import log
from palisade_locks.fence import Sequencer

ROOT = Path(__file__).resolve().parents[1]
# This limit only ends a test that hangs.
HANG_SECONDS = 120


@contextlib.contextmanager
def python(*arguments, **options):
    """Runs another interpreter until the block ends."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen([sys.executable, *arguments], **pipes | options) as process:
        try:
            yield process
        finally:
            process.kill()


def output_of(process, code=0):
    output = process.communicate(timeout=HANG_SECONDS)[0]
    assert process.returncode == code, output
    return output


def run(*arguments, **options):
    with python(*arguments, **options) as process:
        return output_of(process)


def ended_hold(client, name, **options):
    """Acquires and releases a lock, and returns its `Sequencer`.

    A `Held` knows that its hold has ended. A `Sequencer` doesn't, so a test can use it to act as a stale holder.
    """
    with client.lock(name, **options) as held:
        return Sequencer(held.name, held.token, held.slot, held.shared, held.client, held.sequencer)


def warnings_about(caplog, text):
    log.flush()
    return [message for message in caplog.messages if text in message]


def break_lock(cluster, held):
    # `cluster.call` repeats the call after a change of leader. The repeat fails if the first attempt has already broken the lock.
    with contextlib.suppress(CallFailed):
        cluster.call("break_lock", lock=held.name, token=held.token, lock_delay_ms=0)


def wait_for_queue(cluster, name, length):
    # The limit is below the tests' TTL of 60 s. So this fails if a waiter doesn't leave the queue itself, but only expires.
    wait_until(lambda: len(cluster.lock(name)["queue"]) == length, f"the queue has {length} waiters", 45)


def wait_for_release(cluster, name):
    wait_until(lambda: not cluster.lock(name)["held"], "the lock is released", 45)
