"""Starts an actor, which is a small program around a client, and sends calls to it. docs/internals/conformance.md has the protocol."""

import contextlib
import itertools
import json
import os
import subprocess
import threading
import time
from concurrent.futures import Future
from pathlib import Path

# This limit only ends a scenario that hangs. It is far above the time that any call needs.
ANSWER_SECONDS = 40


class Call:
    """A call that was sent to an actor."""

    def __init__(self, number):
        self.number = number
        self.answer = Future()
        # Only for a `lock` call: if the client reports that the lock is lost, this gets the time of the report.
        self.loss = Future()
        # Only for an `observe` call: each holder that the client has reported, with the time of the report.
        self.reports = []

    def result(self):
        """Waits for the answer, and fails if it is an error."""
        answer = self.answer.result(ANSWER_SECONDS)
        assert "error" not in answer, f"the call failed: {answer}"
        return answer

    def fails_with(self, *errors):
        """Waits until the call fails with one of these errors, or with any error if there are none. Returns the message."""
        answer = self.answer.result(ANSWER_SECONDS)
        assert "error" in answer and (not errors or answer["error"] in errors), f"expected an error {errors}, but got {answer}"
        return answer.get("message", "")

    def lost_at(self):
        """Waits until the client reports that the lock is lost, and returns the `time.monotonic()` of the report."""
        return self.loss.result(ANSWER_SECONDS)

    @property
    def token(self):
        return self.result()["token"]

    @property
    def locks(self):
        """The locks of a `lock_all` call, by name."""
        return {lock["name"]: lock for lock in self.result()["locks"]}

    @property
    def holders(self):
        return [holder for holder, _ in self.reports]


class Actor:
    """One process with one client. Methods return a `Call` without waiting for its answer, unless they say otherwise.

    `ttl` is in seconds. An argument named `held` is the `Call` that has acquired the lock.
    """

    def __init__(self, command, environment, context, ttl):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
        self.process = subprocess.Popen(command, env=environment, **pipes)
        self._calls, self._numbers = {}, itertools.count(1)
        self._sending = threading.Lock()
        threading.Thread(target=self._read, daemon=True).start()
        self._connected = self._send("connect", context=str(context), ttl_ms=int(ttl * 1000))

    def send(self, do, **fields):
        """Sends a call without waiting for its answer. If `connect` has failed, it returns that call instead."""
        if "error" in self._connected.answer.result(ANSWER_SECONDS):
            return self._connected
        return self._send(do, **fields)

    def uses_grpc(self):
        return self._connected.result().get("grpc", False)

    def lock(self, name, **options):
        return self.send("lock", name=name, **options)

    def hold(self, name, **options):
        """Waits until the actor holds the lock."""
        call = self.lock(name, **options)
        call.result()
        return call

    def lock_all(self, names, shared=(), **options):
        locks = [{"name": name} for name in names] + [{"name": name, "shared": True} for name in shared]
        return self.send("lock_all", locks=locks, **options)

    def observe(self, name):
        return self.send("observe", name=name)

    def cancel(self, call):
        """Waits until the actor has canceled a call."""
        self.send("cancel", of=call.number).result()

    def once(self, name, key, **options):
        return self.send("once", name=name, key=key, **options)

    def finish(self, job, **options):
        return self.send("finish", lock=job.number, **options)

    def check(self, held):
        return self.send("check", lock=held.number)

    def unlock(self, held):
        return self.send("unlock", lock=held.number)

    def assert_keeps(self, held, seconds):
        """Blocks for `seconds`, and fails if the actor loses the lock meanwhile."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            time.sleep(0.25)
            self.check(held).result()
        assert not held.loss.done(), "the client has reported a loss"

    def count_connections(self):
        """Returns the number of the process's open TCP sockets."""
        process, files = Path(f"/proc/{self.process.pid}"), set()
        for file in (process / "fd").iterdir():
            with contextlib.suppress(OSError):
                files.add(os.readlink(file))
        sockets = [line.split() for table in (process / "net").glob("tcp*") for line in table.read_text().splitlines()[1:]]
        return len({f"socket:[{fields[9]}]" for fields in sockets} & files)

    @contextlib.contextmanager
    def within_connections(self, limit=10):
        """Fails if the process has more connections than that at any time during the block."""
        counts, is_done = [], threading.Event()

        def count():
            while not is_done.wait(0.02):
                counts.append(self.count_connections())

        threading.Thread(target=count, daemon=True).start()
        try:
            yield
        finally:
            is_done.set()
        assert 0 < max(counts) <= limit, f"the client had {max(counts)} connections"

    def kill(self):
        self.process.kill()
        self.process.wait()

    def _send(self, do, **fields):
        call = Call(next(self._numbers))
        self._calls[call.number] = call
        with self._sending:
            print(json.dumps({"id": call.number, "do": do, **fields}), file=self.process.stdin, flush=True)
        return call

    def _read(self):
        for line in self.process.stdout:
            answer = json.loads(line)
            if answer.get("event") == "holder":
                self._calls[answer["observer"]].reports.append((answer["holder"], time.monotonic()))
            elif "event" in answer:
                self._calls[answer["lock"]].loss.set_result(time.monotonic())
            else:
                self._calls[answer["id"]].answer.set_result(answer)
        for call in list(self._calls.values()):
            if not call.answer.done():
                call.answer.set_exception(AssertionError("the actor has exited"))
