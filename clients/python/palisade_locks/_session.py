"""Implements the session, in which a client holds and waits for all its locks. docs/internals/batches.md has its rules.

_outbox.py sends the session's requests, and _poller.py renews its lease and waits for later grants. All three run in the engine.
"""

import secrets
from collections.abc import Sequence

from ._clock import monotonic
from ._engine import engine
from ._errors import LockLost, LockTimeout, PalisadeError
from ._held import STOP_ADVICE, Held, hold_max_loss
from ._http import Document
from ._local_lease import TICK_SECONDS, LocalLease
from ._nodes import Nodes
from ._outbox import Outbox
from ._poller import Poller
from ._request import Request, parts_in
from ._response import Response
from ._rules import Lease, Moment, renewal_due
from ._threads import will_fork_in_c

# How long a busy client keeps an unused session. Other clients close it with their last release.
LINGER_SECONDS = 0.25
# The longest TTL of a session that lingers. If the program is killed meanwhile, it stays for its TTL.
LINGER_TTL_MAX = 60
# Apart from `hold_max`, a break is the only way in which a session can lose one of its locks.
BROKEN = ("LOCK_BROKEN", "an admin has broken the lock", "Stop the work. Ask the admin before you acquire the lock again.")


class Session:
    def __init__(self, nodes: Nodes, client_name: str, *, was_busy: bool, held_type: type[Held]) -> None:
        self.engine, self.nodes, self.client_name, self.key = engine(), nodes, client_name, secrets.token_hex(16)
        self.lease, self._held_type = LocalLease(nodes.ttl), held_type
        # All that wait or hold, by number, and those of them that are in a queue.
        self.requests: dict[int, Request] = {}
        self.waiters: set[Request] = set()
        # A session that is over takes no more requests, and is no longer renewed. Releases may still be under way.
        self.is_open = self.is_over = False
        # A lock has passed its `hold_max`. Closing the session would release it, and skip its lock-delay.
        self.must_expire = False
        self._lingers = was_busy and nodes.ttl <= LINGER_TTL_MAX and not will_fork_in_c()
        self.last_number = self._holds = 0
        self._used_at = monotonic()
        # The grants that wait for a renewal, because too little of the lease is left.
        self._delayed: list[Request] = []
        # The numbers that waited or held at the log entry `_active_at`.
        self._active: set[int] = set()
        self._active_at = 0
        # The time until the next renewal. It counts from the last one that has succeeded.
        self.renewal = Lease(Moment.now(), 0)
        self._outbox, self._poller = Outbox(self), Poller(self)
        self._timer = self.engine.loop.call_later(TICK_SECONDS, self._tick)
        self.engine.sessions.add(self)

    def was_just_used(self) -> bool:
        return monotonic() - self._used_at < LINGER_SECONDS

    def is_in_use(self) -> bool:
        return bool(self.requests)

    def first_waiter(self) -> str:
        """Describes the oldest request that has no lock yet. The result is empty if there is none."""
        return next((request.waiter for request in self.requests.values() if not request.held), "")

    def should_close(self) -> bool:
        return not self.requests and not self.is_over and not (self._lingers and self.was_just_used())

    def add(self, request: Request) -> None:
        self.last_number = request.number = self.last_number + 1
        self.requests[request.number] = request
        self._outbox.acquire(request)

    def is_active(self, request: Request) -> bool:
        return request.number in self.requests

    def time_out(self, request: Request, timeout: LockTimeout) -> None:
        """Ends a wait with `timeout`, as soon as the cluster has said that the lock is busy."""
        request.timeout = timeout
        if request in self.waiters:
            self.fail(request, timeout)
        else:
            self._outbox.hurry()

    def give_up(self, request: Request) -> None:
        """Ends a wait to which no node has responded in time."""
        self.fail(request, self._outbox.failure())

    def fail(self, request: Request, error: PalisadeError) -> None:
        """Ends a request that has no lock yet, and tells its caller why."""
        if self.is_active(request) and not request.held:
            self.release(request)
            request.decide(request, error)

    def refuse(self, request: Request, error: PalisadeError) -> None:
        """Applies the final error of an acquire request, which may be the repeat of a multi-lock request that is held."""
        self.fail(request, error)
        if request.held and isinstance(error, LockLost) and self.is_active(request) and request.held.remaining:
            request.is_partly_broken = True
            request.held._lose(request.loss(LockLost(*BROKEN) if error.name == BROKEN[0] else error))

    def release(self, request: Request) -> None:
        """Releases the lock of a request, or cancels it."""
        if not request.is_released:
            request.is_released = True
            self._remove(request)
            self._outbox.release(request)

    def stop(self) -> None:
        self.is_over = True
        self._timer.cancel()
        self._poller.stop()
        self.engine.sessions.discard(self)

    def check(self) -> float:
        """Returns the rest of the local lease. If that has run out, all locks are lost.

        A session that only waits continues, because the cluster keeps it through an outage.
        """
        remaining = self.lease.remaining()
        if not remaining and self._holds and not self.is_over:
            self.abandon(LockLost("NOT_RENEWED", f"could not renew it in time{self.lease.explain_end()}", STOP_ADVICE))
            if self.lease.was_paused:
                self.engine.finish_before_exit(self._poller.report_pause())
        return remaining

    def abandon(self, reason: LockLost) -> None:
        """Ends the session in this client. Its lost locks aren't released, so that they expire with their lock-delay."""
        self.stop()
        for request in list(self.requests.values()):
            self._lose(request, reason)

    def apply(self, response: Response) -> None:
        """Applies what a response to `batch` or `poll` says about the session. Responses can overtake each other."""
        document = response.document
        if document.get("active") and document["index"] > self._active_at:
            self._active, self._active_at = set(document["active"]["numbers"]), document["index"]
            for gone in [request for request in self.requests.values() if self._is_gone(request)]:
                self._lose(gone, LockLost(*BROKEN))
            self._look_for_broken_locks()
        for number, grants in _grants_by_number(document).items():
            if request := self.requests.get(number):
                self._take_grants(request, grants)
        for state in document.get("queued", ()):
            if (request := self.requests.get(state["number"])) and not request.grants:
                self._update(request, state["index"], ())
        for number in document.get("also_granted", ()):
            if (request := self.requests.get(number)) and (not request.grants or request.size > 1):
                self._outbox.acquire(request)
        if document.get("safe_ms"):
            self.lease.extend(Lease(response.sent, document["safe_ms"] / 1000), has_locks=self._holds > 0)
            self.is_open, self.renewal = True, Lease(response.sent, renewal_due(document))
        self._deliver()

    def confirm_starts(self, requests: list[Request]) -> None:
        """Delivers the locks with `hold_max` whose timers the nodes have started."""
        self._delayed += requests
        self._deliver()

    def _look_for_broken_locks(self) -> None:
        """Repeats the multi-lock requests, which stay active when one of their locks is broken. A grant may be on its way."""
        for request in self.requests.values():
            if request.size > 1 and request.was_sent and not request.is_partly_broken:
                self._outbox.acquire(request)

    def _take_grants(self, request: Request, grants: list[Document]) -> None:
        if len(grants) < request.size:
            # A poll reports only one lock of a request.
            self._outbox.acquire(request)
        elif request.grants:
            self._replace_grants(request, grants[: request.size])
        else:
            self._update(request, grants[0]["index"], grants[: request.size])

    def _update(self, request: Request, index: int, grants: Sequence[Document]) -> None:
        request.index, request.is_patient = index, True
        if self._is_gone(request):
            self._lose(request, LockLost(*BROKEN))
        elif grants:
            request.grants = grants
            self.waiters.discard(request)
            if "hold_max_ms" in request.options:
                self._outbox.start(request)
            else:
                self._delayed.append(request)
        elif request.timeout:
            self.fail(request, request.timeout)
        else:
            self.waiters.add(request)
            self._poller.await_grants()

    def _replace_grants(self, request: Request, grants: list[Document]) -> None:
        """During a rotation of the cluster key, the nodes repeat each grant with a new sequencer."""
        request.grants = grants
        if request.held:
            for held, grant in zip((request.held, *request.held._others), grants, strict=True):
                held.sequencer = grant["sequencer"]

    def _deliver(self) -> None:
        """Gives the granted locks to their callers. A grant can arrive late, for example after this process was frozen.

        If at most a quarter of the lease is left, the next renewal might not finish in time, so the grant waits for it.
        """
        if self._delayed and self.check() > self.lease.lease.safe / 4:
            delayed, self._delayed = self._delayed, []
            for request in delayed:
                if self.is_active(request):
                    self._hand_out(request)

    def _hand_out(self, request: Request) -> None:
        held, *others = [
            self._held_type({**part, "client": self.client_name}, grant, self.lease, self.nodes)
            for part, grant in zip(parts_in(request.options), request.grants, strict=True)
        ]
        if others:
            held._join(others, request.name)
        if request.limit:
            left = request.limit.remaining(Moment.now())
            if not left:
                # No work has begun, so the cancel needs no lock-delay.
                self.fail(request, hold_max_loss(request.name, request.limit))
                return
            held._state.limit = request.limit
            request.limit_timer = self.engine.loop.call_later(left, self._end_overdue, request, request.limit)
        request.held = held
        self._holds += 1
        request.decide(request, held)

    def _end_overdue(self, request: Request, limit: Lease) -> None:
        """Leaves a lock that has passed its `hold_max` to the nodes, which end it with its lock-delay."""
        assert request.held
        self.must_expire = True
        request.is_released = True
        self._remove(request)
        request.held._lose(hold_max_loss(request.name, limit))
        request.finish()

    def _is_gone(self, request: Request) -> bool:
        """Returns whether a request has ended without a release of this client."""
        return 0 < request.index <= self._active_at and request.number not in self._active

    def _lose(self, request: Request, reason: LockLost) -> None:
        if not request.held:
            self.fail(request, reason)
            return
        self._remove(request)
        # If the lease has ended, reading `remaining` sets that as the reason.
        if request.held.remaining:
            request.held._lose(request.loss(reason))

    def _remove(self, request: Request) -> None:
        if self.requests.pop(request.number, None):
            if request.limit_timer:
                request.limit_timer.cancel()
            self.waiters.discard(request)
            self._holds -= request.held is not None
            self._used_at = monotonic()

    def _tick(self) -> None:
        self._timer = self.engine.loop.call_later(TICK_SECONDS, self._tick)
        self.engine.run_inbox()
        self.check()
        if self.is_open and not self.is_over and not self.renewal.remaining(Moment.now()):
            self._poller.renew()
        self._outbox.flush()

    def leave_queues(self) -> None:
        """Runs when the process exits, and before a fork in C."""
        self._lingers = False
        for request in [request for request in self.requests.values() if not request.held]:
            self.release(request)
        if self._outbox.abort_if_unsent():
            self.stop()
        else:
            self._outbox.flush()


def _grants_by_number(document: Document) -> dict[int, list[Document]]:
    after_release = set(document.get("after_release", ()))
    grants: dict[int, list[Document]] = {}
    for grant in document.get("granted", ()):
        grant["after_release"] = grant["number"] in after_release
        grants.setdefault(grant["number"], []).append(grant)
    return grants
