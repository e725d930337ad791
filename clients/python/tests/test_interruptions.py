"""Raises an exception at each point of a statement at which a signal handler can, and checks that no lock stays held."""

import asyncio
import itertools
import sys

from support import wait_for_release

from palisade_locks import connect_async


class TimeIsUp(TimeoutError):
    """Signal handlers often raise this kind of `OSError`, which the client must not take for its own."""


class Interrupter:
    """Python runs signal handlers when a function begins and after a call into C. This raises at one of these points."""

    def __init__(self, point):
        self.left = point

    def __call__(self, frame, event, _argument):
        # An exception in a callback of the event loop would never reach the statement.
        if event in ("call", "c_return") and "palisade_locks" in frame.f_code.co_filename and frame.f_code.co_name != "wake":
            self.left -= 1
            if self.left == 0:
                raise TimeIsUp


def interrupt_everywhere(work, afterwards):
    for point in itertools.count(1):
        interrupter = Interrupter(point)
        # An error tracker keeps the exception, and thus the frames of the client.
        error = None
        try:
            work(interrupter)
        except TimeIsUp as raised:
            error = raised
        finally:
            sys.setprofile(None)
        if interrupter.left > 0:
            assert point > 50
            return
        assert error, f"the exception at point {point} was swallowed"
        afterwards()


def test_with_statement_always_releases(cluster, client, name):
    lock = client.lock(name)

    def work(interrupter):
        sys.setprofile(interrupter)
        with lock:
            pass

    interrupt_everywhere(work, lambda: wait_for_release(cluster, name))
    assert not lock._entered._blocks


def test_async_with_statement_always_releases(cluster, name):
    lock = connect_async(ttl=60).lock(name)

    async def work(interrupter):
        sys.setprofile(interrupter)
        try:
            async with lock:
                pass
        finally:
            sys.setprofile(None)

    interrupt_everywhere(lambda interrupter: asyncio.run(work(interrupter)), lambda: wait_for_release(cluster, name))


def test_interrupted_acquire_holds_nothing(cluster, client, name):
    lock = client.lock(name)

    def work(interrupter):
        sys.setprofile(interrupter)
        lock.acquire()

    interrupt_everywhere(work, lambda: wait_for_release(cluster, name))
    lock.release()


def test_interrupted_job_always_releases(cluster, client, name):
    keys = itertools.count()

    def work(interrupter):
        job = client.once(name, key=str(next(keys)))
        sys.setprofile(interrupter)
        with job as run:
            assert run

    interrupt_everywhere(work, lambda: wait_for_release(cluster, name))
