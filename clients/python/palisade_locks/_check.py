"""Asks the cluster whether the sender of a sequencer still holds its lock. The nodes compare all fields."""

import re
from dataclasses import dataclass
from typing import Literal

from ._check_queue import Check, CheckQueue
from ._clock import monotonic
from ._engine import engine, prepare_for_fork
from ._http import Document
from ._nodes import CALLER_SECONDS, Link
from ._rules import Seconds, seconds

Mode = Literal["exclusive", "shared"]

# The nodes refuse longer texts.
LOCK_BYTES_MAX, SEQUENCER_BYTES_MAX = 512, 4096
SLOTS_MAX = 2**31 - 1
NUMBER_RANGES = {"slot": range(SLOTS_MAX), "capacity": range(1, SLOTS_MAX), "token": range(1, 2**63)}
# The invisible characters that Python considers printable.
IGNORABLE = re.compile(r"[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]")


@dataclass(frozen=True)
class CheckResult:
    """The result of `Client.check`. It is true only if the holder had its lock during the call."""

    state: str
    """`current`, `superseded`, `ended`, `wrong_lock`, `invalid_signature`, `unknown_key` or `never_granted`."""
    message: str
    token: int
    """This and the following fields are empty unless the sequencer is genuine, and matches what you have named."""
    slot: int
    mode: Mode | None
    client: str

    def __bool__(self) -> bool:
        return self.state == "current"


class Checker:
    """Passes one client's checks to the engine, and waits for their results."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._queue: CheckQueue | None = None

    def check(self, request: Document, timeout: Seconds | None) -> CheckResult:
        deadline = _deadline(timeout)
        queue, check = self._submit(request)
        try:
            if not check.outcome.wait(deadline) and timeout is not None:
                raise queue.timeout_error()
        finally:
            queue.withdraw(check)
            prepare_for_fork()
        return _result_of(check)

    async def check_async(self, request: Document, timeout: Seconds | None) -> CheckResult:
        deadline = _deadline(timeout)
        queue, check = self._submit(request)
        try:
            if not await check.outcome.wait_async(deadline) and timeout is not None:
                raise queue.timeout_error()
        finally:
            queue.withdraw(check)
            prepare_for_fork()
        return _result_of(check)

    def _submit(self, request: Document) -> tuple[CheckQueue, Check]:
        if isinstance(request.get("sequencer"), bytes | bytearray):
            raise TypeError('the sequencer must be a str; convert a raw header with .decode("latin-1")')
        named = {name: value for name, value in request.items() if value is not None}
        # The nodes refuse an empty name. Without any, the holder of each lock would pass.
        named.setdefault("lock", "")
        current, queue = engine(), self._queue
        # A forked child has a new engine.
        if queue is None or queue.engine is not current:
            queue = self._queue = CheckQueue(current, self._link.nodes)
        if not is_batchable(named):
            return queue, Check(named, current.submit(self._check_alone(named)))
        return queue, queue.submit(named)

    async def _check_alone(self, request: Document) -> Document:
        result: Document = (await self._link.ask("check_sequencer", request))["result"]
        return result


def _deadline(timeout: Seconds | None) -> float:
    return monotonic() + (CALLER_SECONDS if timeout is None else min(seconds(timeout), CALLER_SECONDS))


def _result_of(check: Check) -> CheckResult:
    result = check.outcome.get()
    return CheckResult(result["state"], result["message"], result["token"], result["slot"], result["mode"], result["client"])


def is_batchable(request: Document) -> bool:
    """Returns whether a request is valid and means the same in a batch.

    There, one invalid item would fail all the others, an empty lock name or a token of 0 would match any hold, and a token without
    a sequencer would be checked as an unsigned grant.
    """
    sequencer, lock = request.get("sequencer", ""), request["lock"]
    if not (_is_visible_text(lock, LOCK_BYTES_MAX) and _is_visible_text(sequencer, SEQUENCER_BYTES_MAX)):
        return False
    if not lock or (not sequencer and "token" in request):
        return False
    for name, allowed in NUMBER_RANGES.items():
        if name in request and not (type(request[name]) is int and request[name] in allowed):
            return False
    return request.get("mode") in (None, "exclusive", "shared")


def _is_visible_text(text: object, bytes_max: int) -> bool:
    if not (isinstance(text, str) and text.isprintable() and len(text.encode()) <= bytes_max):
        return False
    return text.isascii() or not IGNORABLE.search(text)
