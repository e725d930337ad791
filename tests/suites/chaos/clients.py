"""Calls the client of one language through its actor, and records the answers in the history."""

import concurrent.futures
import dataclasses
import queue
import threading
import time

import network
from cluster import TARGET
from history import now

from actor import Actor, Call

LANGUAGES = ["rust", "python", "python-async", "go", "java", "node"]
# With the other clients, an unlock can succeed although the lock has expired instead, because the work has ended in time.
CONFIRM_RELEASES = {"rust"}
EXAMPLES = TARGET / "debug/examples"
TTL_SECONDS, WAIT_MS = 3, 5_000
# A call that takes longer hangs. Each call has a limit of at most 15 s, but its client may be frozen meanwhile.
HANG_SECONDS = 180
# No fault explains these errors. `unknown` is the Go actor's word for an error without a name.
DEFECTS = {"INTERNAL", "BAD_ARGUMENT", "BAD_CONTEXT", "UNAUTHENTICATED", "PERMISSION_DENIED", "KEY_IN_USE", "unknown"}


@dataclasses.dataclass
class Grant:
    """A hold that a client was told about. Times are those of `history.now`."""

    client: "Client"
    actor: Actor
    call: Call
    lock: str
    is_shared: bool
    token: int
    slot: int
    sequencer: str
    received: int
    # When the last `check` was sent that the client has answered with "still held". `None` if there was none.
    used_until: int | None = None

    @property
    def hold(self):
        return {"lock": self.lock, "slot": self.slot, "token": self.token}


class Client:
    """Threads can share it. Its methods wait for the answer, and return `None` or `False` if the call fails."""

    def __init__(self, language, actors, nodes, history):
        self.name, self.group, self._nodes, self._history = language, network.new_group(), nodes, history
        self._program = EXAMPLES / "actor" if language == "rust" else actors / language
        # Faults put functions here. The worker of the shared set calls one of them between its read and its write.
        self.interruptions = queue.SimpleQueue()
        self._mutex = threading.Lock()
        self.actor = self._start()

    def restart(self):
        with self._mutex:
            killed, self.actor = self.actor, self._start()
            killed.kill()

    def close(self):
        self.actor.kill()

    def lock(self, name, **options):
        start = now()
        actor, call, answer = self._ask(None, "lock", name=name, timeout_ms=WAIT_MS, **options)
        if "error" in answer:
            return self._record_failure(start, f"lock {name}", answer)
        is_shared = options.get("shared", False)
        grant = Grant(self, actor, call, name, is_shared, answer["token"], answer["slot"], answer["sequencer"], now())
        self._history.record(self.name, start, grant.received, "granted", hold=grant.hold, shared=is_shared)
        return grant

    def check(self, grant):
        """Returns whether the client says that it still holds the lock."""
        start = now()
        if "error" in self._ask(grant.actor, "check", lock=grant.call.number)[2]:
            return False
        grant.used_until = start
        return True

    def unlock(self, grant):
        if grant.used_until:
            self._history.record(self.name, grant.received, grant.used_until, "used", hold=grant.hold, shared=grant.is_shared)
        start = now()
        answer = self._ask(grant.actor, "unlock", lock=grant.call.number)[2]
        if "error" in answer:
            self._record_failure(start, f"unlock {grant.lock}", answer)
        elif self.name in CONFIRM_RELEASES:
            self._history.record(self.name, start, now(), "released", hold=grant.hold)

    def read_holder(self, name):
        start = now()
        answer = self._ask(None, "holder", name=name)[2]
        if "error" in answer:
            return self._record_failure(start, f"holder {name}", answer)
        tokens = [answer["holder"]["token"]] if answer["holder"] else []
        self._history.record(self.name, start, now(), "holders", lock=name, tokens=tokens)

    def _start(self):
        with_log = ["sh", "-c", 'exec "$@" 2>> "$0"', self._nodes.folder / f"{self.name}.log"]
        command = [*with_log, *network.in_group(self.group), self._program]
        return Actor(command, self._nodes.environment, self._nodes.context, TTL_SECONDS)

    def _ask(self, actor, do, **fields):
        """Sends a call to `actor`, or to the present one if that is `None`. Returns the actor, the call and the answer."""
        with self._mutex:
            actor = actor or self.actor
            call = actor.send(do, **fields) if actor is self.actor else None
        deadline = time.monotonic() + HANG_SECONDS
        while actor is self.actor:
            if concurrent.futures.wait([call.answer], 0.2).done and not call.answer.exception():
                return actor, call, call.answer.result()
            with self._mutex:
                assert actor is not self.actor or actor.process.poll() is None, f"the actor {self.name} has exited"
            assert time.monotonic() < deadline, f"{self.name} hasn't answered `{do}` within {HANG_SECONDS} s"
        return actor, call, {"error": "killed"}

    def _record_failure(self, start, call, answer):
        self._history.record(self.name, start, now(), "unknown", call=f"{call}: {answer['error']} {answer.get('message', '')}")
        assert answer["error"] not in DEFECTS, f"`{call}` of {self.name} has failed with {answer}"
