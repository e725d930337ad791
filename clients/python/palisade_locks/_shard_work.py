"""Runs a member of a group for its caller: the work of each shard in a thread, or in a task of the caller's event loop."""

import asyncio
import contextlib
import threading
import traceback
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future, wait

from ._engine import engine
from ._errors import LockLost
from ._held import Shard
from ._lock import ROLLBACK_SECONDS
from ._log import log
from ._member import Member, Starter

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
    def start(shard: Shard) -> Future[None]:
        ended: Future[None] = Future()

        def run() -> None:
            try:
                with _reporting(shard):
                    work(shard)
            finally:
                ended.set_result(None)

        try:
            threading.Thread(target=run, name=f"{shard.name}[{shard.slot}]", daemon=True).start()
        except RuntimeError as error:
            log.error("could not start the work of shard %d: %s", shard.slot, error)
            ended.set_result(None)
        return ended

    member = create(start)
    running = engine().submit(member.run())
    try:
        while not running.done() and not (stop and stop.is_set()):
            wait([running], STOP_CHECK_SECONDS)
    finally:
        member.leave()
        wait([running])
    running.result()


async def run_in_tasks(create: Callable[[Starter], Member], work: Callable[[Shard], Awaitable[object]]) -> None:
    loop = asyncio.get_running_loop()

    async def run(shard: Shard) -> None:
        task = asyncio.current_task()
        assert task

        def cancel() -> None:
            delay = ROLLBACK_SECONDS if shard._loss and shard._loss.name == "STALE" else 0
            # The loop may be closed.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(lambda: loop.call_later(delay, task.cancel))

        shard.on_lost(cancel)
        with _reporting(shard):
            await work(shard)

    member = create(lambda shard: asyncio.run_coroutine_threadsafe(run(shard), loop))
    running = asyncio.wrap_future(engine().submit(member.run()))
    try:
        # Unlike `await running`, this doesn't cancel the member with the caller.
        await asyncio.wait([running])
    finally:
        member.leave()
        await asyncio.wait([running])
        error = running.exception()
    if error:
        raise error
