"""Lets the conformance suite control the Python client. The argument, `sync` or `async`, selects the client.

The program reads calls as JSON lines from stdin, and prints the answers. docs/internals/conformance.md describes them.
"""

import asyncio
import contextlib
import dataclasses
import itertools
import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import palisade_locks
from palisade_locks import LockLost, LockTimeout, PalisadeError

IS_ASYNC = sys.argv[1] == "async"


class Canceled(BaseException):
    """Interrupts a thread that waits for a lock, as KeyboardInterrupt does in the main thread."""


class JobFailed(Exception):
    """The error of a job that the call `finish` tells to fail."""


class ThreadedBlock:
    """Uses a lock or a job of the synchronous client from a thread of its own."""

    def __init__(self, manager):
        self.manager, self.thread = manager, ThreadPoolExecutor(1)

    async def __aenter__(self):
        # Python delivers signals only to the main thread. To interrupt this lock's thread, make its wait raise `Canceled`.
        # This needs the acquisition that `__enter__` waits for. So create it here, and make `_prepare` return it to `__enter__`.
        lock = getattr(self.manager, "_lock", self.manager)
        acquisition = lock._prepare(None, lock._timeout)
        lock._prepare = lambda *_: acquisition
        entering = asyncio.wrap_future(self.thread.submit(self.manager.__enter__))
        try:
            return await asyncio.shield(entering)
        except asyncio.CancelledError:
            acquisition.engine.call(lambda: acquisition.granted.fail(Canceled()))
        try:
            return await entering
        except Canceled:
            raise asyncio.CancelledError from None

    async def __aexit__(self, *error):
        await asyncio.wrap_future(self.thread.submit(self.manager.__exit__, *error))


class Actor:
    """Has one method for each kind of call. Each call runs in its own task."""

    def __init__(self):
        # The key of all dicts is the ID of a call. `waiting` has the task of a `with` statement until its block begins.
        self.client, self.tasks, self.waiting, self.holds = None, {}, {}, {}

    def start(self, call):
        task = self.tasks[call["id"]] = asyncio.create_task(self.answer(call))
        task.add_done_callback(lambda _: self.tasks.pop(call["id"]))

    async def answer(self, call):
        try:
            print_line(id=call["id"], ok=True, **await getattr(self, call["do"])(call) or {})
        except asyncio.CancelledError:
            print_line(id=call["id"], error="canceled", message="the wait was canceled")
        except JobFailed:
            print_line(id=call["id"], error="failed", message="the job has failed")
        except PalisadeError as error:
            name = {LockTimeout: "timeout", LockLost: "lost"}.get(type(error), error.name)
            print_line(id=call["id"], error=name, message=str(error))

    async def connect(self, call):
        connect = palisade_locks.connect_async if IS_ASYNC else palisade_locks.connect
        self.client = connect(context=call["context"], ttl=call["ttl_ms"] / 1000)

    async def lock(self, call):
        held = await self.enter(call, self.client.lock(call["name"], **options_of(call)))
        return {"token": held.token, "slot": held.slot, "sequencer": held.sequencer}

    async def lock_all(self, call):
        names, shared = ([each["name"] for each in call["locks"] if each.get("shared", False) == mode] for mode in (False, True))
        locks = await self.enter(call, self.client.lock_all(names, shared=shared, **options_of(call)))
        ordered = [locks[each["name"]] for each in call["locks"]]
        return {"locks": [{"name": held.name, "token": held.token, "sequencer": held.sequencer} for held in ordered]}

    async def observe(self, call):
        observer = self.client.observe(call["name"])
        self.waiting[call["id"]] = asyncio.current_task()

        def report(holder):
            print_line(event="holder", observer=call["id"], holder=holder and dataclasses.asdict(holder))

        def follow():
            for holder in observer:
                loop.call_soon_threadsafe(report, holder)

        if IS_ASYNC:
            async for holder in observer:
                report(holder)
        else:
            with contextlib.closing(observer):
                await asyncio.to_thread(follow)

    async def once(self, call):
        run = await self.enter(call, self.client.once(call["name"], key=call["key"], **options_of(call)))
        return {"ran": True, "token": run.token, "idempotency_key": run.idempotency_key} if run else {"ran": False}

    async def enter(self, call, manager):
        """Returns the value of a `with` statement, whose block lasts until `unlock` or `finish`. A skipped job ends at once."""
        loop = asyncio.get_running_loop()
        granted, finished = loop.create_future(), loop.create_future()

        async def work():
            async with manager if IS_ASYNC else ThreadedBlock(manager) as value:
                self.waiting.pop(call["id"], None)
                if not value:
                    return value
                granted.set_result(value)
                # The async client cancels this block if the lock is lost. Ignore that, and continue until the call `unlock`.
                while not finished.done():
                    with contextlib.suppress(asyncio.CancelledError):
                        await asyncio.wait([finished])
                if finished.result():
                    raise JobFailed

        working = self.waiting[call["id"]] = asyncio.create_task(work())
        await asyncio.wait([granted, working], return_when=asyncio.FIRST_COMPLETED)
        self.waiting.pop(call["id"], None)
        if not granted.done():
            return working.result()
        held = getattr(granted.result(), "held", granted.result())
        self.holds[call["id"]] = held, finished, working
        held.on_lost(lambda: loop.call_soon_threadsafe(lambda: print_line(event="lost", lock=call["id"])))
        return granted.result()

    async def cancel(self, call):
        if working := self.waiting.pop(call["of"], None):
            working.cancel()

    async def check(self, call):
        self.held_of(call).check()

    def held_of(self, call):
        held = self.holds[call["lock"]][0]
        return held[call["name"]] if "name" in call else held

    async def unlock(self, call):
        _, finished, working = self.holds[call["lock"]]
        if not finished.done():
            finished.set_result(call.get("fail", False))
        await working

    finish = unlock

    async def holder(self, call):
        holder = await (self.client.holder(call["name"]) if IS_ASYNC else asyncio.to_thread(self.client.holder, call["name"]))
        return {"holder": holder and dataclasses.asdict(holder)}

    async def check_sequencer(self, call):
        request = call["request"] | options_of(call)
        self.waiting[call["id"]] = asyncio.current_task()
        result = await (self.client.check(**request) if IS_ASYNC else asyncio.to_thread(self.client.check, **request))
        return {"current": bool(result), "state": result.state, "token": result.token, "slot": result.slot}

    async def flood(self, call):
        holds = itertools.cycle([line.split()[::-1] for line in Path(call["file"]).read_text().splitlines()])
        results, start = [], threading.Event()

        def work():
            start.wait()
            while time.monotonic() < end:
                results.append(bool(self.client.check(*next(holds))))

        async def work_async():
            while time.monotonic() < end:
                results.append(bool(await self.client.check(*next(holds))))

        workers = [work_async() if IS_ASYNC else loop.run_in_executor(None, work) for _ in range(call["workers"])]
        began = time.monotonic()
        end = began + call["duration_ms"] / 1000
        start.set()
        await asyncio.gather(*workers)
        if not all(results):
            raise JobFailed
        return {"checks": len(results), "elapsed_ms": round((time.monotonic() - began) * 1000)}

    async def sequencer(self, call):
        return {"sequencer": self.held_of(call).sequencer}


def options_of(call):
    options = {name: call[name] for name in ("capacity", "shared", "metadata") if name in call}
    return options | {name: call[f"{name}_ms"] / 1000 for name in ("timeout", "lock_delay", "hold_max") if f"{name}_ms" in call}


def print_line(**answer):
    print(json.dumps(answer), flush=True)


loop, actor = asyncio.new_event_loop(), Actor()
loop.set_default_executor(ThreadPoolExecutor(2000))
threading.Thread(target=loop.run_forever, daemon=True).start()
for line in sys.stdin:
    loop.call_soon_threadsafe(actor.start, json.loads(line))
os._exit(0)
