"""Runs a member of a group for its caller: the work of each shard in a thread, or in a task of the caller's event loop."""

import asyncio
import contextlib
import threading
import traceback
from collections.abc import Awaitable, Callable, Iterator

from ._clock import monotonic
from ._engine import engine, prepare_for_fork
from ._errors import LockLost
from ._failures import WorkEnd
from ._held import Shard
from ._lock import ROLLBACK_SECONDS
from ._log import log
from ._member import Member, Starter
from ._outcome import Outcome
from ._threads import greenlet_starter, start_thread

# How often a waiting caller looks at its `stop` event.
STOP_CHECK_SECONDS = 0.1


@contextlib.contextmanager
def _reporting(shard: Shard) -> Iterator[None]:
    """Logs the error of one shard's work, so that the other shards continue."""
    try:
        yield
    except LockLost as loss:
        log.warning("stopped the work of shard %d: %s", shard.slot, loss)
    except Exception:
        log.error("the work of shard %d of %s has failed:\n%s", shard.slot, shard.name, traceback.format_exc())


def run_in_threads(create: Callable[[Starter], Member], work: Callable[[Shard], object], stop: threading.Event | None) -> None:
    start_greenlet = greenlet_starter()

    def start(shard: Shard) -> Outcome[WorkEnd]:
        ended: Outcome[WorkEnd] = Outcome()

        def run() -> None:
            end: WorkEnd = "failed"
            try:
                with _reporting(shard):
                    work(shard)
                    end = "succeeded"
            finally:
                shard._engine.call(lambda: ended.succeed(end))

        try:
            if start_greenlet:
                start_greenlet(run)
            else:
                start_thread(run, f"{shard.name}[{shard.slot}]")
        except RuntimeError as error:
            log.error("could not start the work of shard %d: %s", shard.slot, error)
            ended.succeed("failed")
        return ended

    member = create(start)
    running = None
    try:
        running = engine().submit(member.run())
        while not running.is_done and not (stop and stop.is_set()):
            running.wait(monotonic() + STOP_CHECK_SECONDS)
    finally:
        member.leave()
        if running:
            running.wait()
            prepare_for_fork()
    running.get()


async def run_in_tasks(create: Callable[[Starter], Member], work: Callable[[Shard], Awaitable[object]]) -> None:
    loop = asyncio.get_running_loop()

    async def run(shard: Shard) -> WorkEnd:
        task = asyncio.current_task()
        assert task

        def cancel() -> None:
            delay = ROLLBACK_SECONDS if shard._loss and shard._loss.name == "STALE" else 0
            # The loop may be closed.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(lambda: loop.call_later(delay, task.cancel))

        shard._when_lost(cancel)
        with _reporting(shard):
            await work(shard)
            return "succeeded"
        return "failed"

    def start(shard: Shard) -> Outcome[WorkEnd]:
        ended: Outcome[WorkEnd] = Outcome()

        def report(task: asyncio.Task[WorkEnd]) -> None:
            end: WorkEnd = "failed" if task.cancelled() or task.exception() else task.result()
            shard._engine.call(lambda: ended.succeed(end))

        def create_task() -> None:
            task = loop.create_task(run(shard))
            tasks.add(task)
            task.add_done_callback(tasks.discard)
            task.add_done_callback(report)

        # `check_loop` deals with a closed loop.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(create_task)
        return ended

    def check_loop() -> None:
        if loop.is_closed():
            member.abandon(LockLost("LOCK_LOST", "the event loop of `own_shards` was closed"))

    async def take_part() -> None:
        engine().checks.add(check_loop)
        try:
            await member.run()
        finally:
            engine().checks.discard(check_loop)

    tasks: set[asyncio.Task[WorkEnd]] = set()
    member = create(start)
    running = engine().submit(take_part())
    try:
        await running.wait_async()
    finally:
        member.leave()
        if not loop.is_closed():
            await running.wait_async()
            prepare_for_fork()
    running.get()
