"""Lets the conformance suite control the Python client. The argument, `sync` or `async`, selects the client.

The program reads calls as JSON lines from stdin, and prints the answers. ../conformance/README.md describes them.
"""

import asyncio
import contextlib
import dataclasses
import json
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import palisade_locks
from palisade_locks import LockLost, LockTimeout, PalisadeError

IS_ASYNC = sys.argv[1] == "async"


class Canceled(BaseException):
    """Interrupts a thread that waits for a lock, as KeyboardInterrupt does in the main thread."""


class ThreadedLock:
    """Uses a lock of the synchronous client from a thread of its own."""

    def __init__(self, lock):
        self.lock, self.thread = lock, ThreadPoolExecutor(1)

    async def __aenter__(self):
        # Python delivers signals only to the main thread. To interrupt this lock's thread, make its wait raise `Canceled`.
        # This needs the acquisition that `__enter__` waits for. So create it here, and make `_prepare` return it to `__enter__`.
        acquisition = self.lock._prepare(None)
        self.lock._prepare = lambda _: acquisition
        try:
            return await asyncio.wrap_future(self.thread.submit(self.lock.__enter__))
        except asyncio.CancelledError:
            acquisition.granted.set_exception(Canceled())
            raise

    async def __aexit__(self, *error):
        await asyncio.wrap_future(self.thread.submit(self.lock.__exit__, *error))


class Actor:
    """Has one method for each kind of call. Each call runs in its own task."""

    def __init__(self):
        # The key of both dicts is the ID of a call. `tasks` also has (ID, "work") for the task that runs the `with` block.
        self.client, self.tasks, self.holds = None, {}, {}

    def start(self, call):
        self.tasks[call["id"]] = asyncio.create_task(self.answer(call))

    async def answer(self, call):
        try:
            print_line(id=call["id"], ok=True, **await getattr(self, call["do"])(call) or {})
        except asyncio.CancelledError:
            print_line(id=call["id"], error="canceled", message="the wait was canceled")
        except PalisadeError as error:
            name = {LockTimeout: "timeout", LockLost: "lost"}.get(type(error), error.name)
            print_line(id=call["id"], error=name, message=str(error))

    async def connect(self, call):
        connect = palisade_locks.connect_async if IS_ASYNC else palisade_locks.connect
        self.client = connect(context=call["context"], ttl=call["ttl_ms"] / 1000)

    async def lock(self, call):
        options = {name: call[name] for name in ("capacity", "shared", "metadata") if name in call}
        options |= {name: call[f"{name}_ms"] / 1000 for name in ("timeout", "lock_delay") if f"{name}_ms" in call}
        lock, loop = self.client.lock(call["name"], **options), asyncio.get_running_loop()
        granted, finished = loop.create_future(), asyncio.Event()

        async def work():
            async with lock if IS_ASYNC else ThreadedLock(lock) as held:
                granted.set_result(held)
                # The async client cancels this block if the lock is lost. Ignore that, and continue until the call `unlock`.
                while not finished.is_set():
                    with contextlib.suppress(asyncio.CancelledError):
                        await finished.wait()

        working = self.tasks[call["id"], "work"] = asyncio.create_task(work())
        await asyncio.wait([granted, working], return_when=asyncio.FIRST_COMPLETED)
        held = (granted if granted.done() else working).result()
        self.holds[call["id"]] = held, finished, working
        held.on_lost(lambda: loop.call_soon_threadsafe(lambda: print_line(event="lost", lock=call["id"])))
        return {"token": held.token, "slot": held.slot, "sequencer": held.sequencer}

    async def cancel(self, call):
        self.tasks[call["of"], "work"].cancel()

    async def check(self, call):
        self.holds[call["lock"]][0].check()

    async def unlock(self, call):
        _, finished, working = self.holds[call["lock"]]
        finished.set()
        await working

    async def holder(self, call):
        holder = await (self.client.holder(call["name"]) if IS_ASYNC else asyncio.to_thread(self.client.holder, call["name"]))
        return {"holder": holder and dataclasses.asdict(holder)}


def print_line(**answer):
    print(json.dumps(answer), flush=True)


loop, actor = asyncio.new_event_loop(), Actor()
threading.Thread(target=loop.run_forever, daemon=True).start()
for line in sys.stdin:
    loop.call_soon_threadsafe(actor.start, json.loads(line))
os._exit(0)
