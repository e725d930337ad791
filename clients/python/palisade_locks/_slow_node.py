"""Moves a client whose checks are slow to a faster node. docs/internals/checks.md explains the rules, which all clients share."""

import asyncio
import contextlib
import math

from ._clock import monotonic
from ._engine import engine
from ._nodes import Nodes
from ._standby import ping

# A request is slow if its caller gave up and it took the first time, or if it took the second.
ABANDONED_SECONDS, SLOW_SECONDS = 0.01, 0.1
# After a comparison, only requests whose callers gave up count as slow for this long.
QUIET_SECONDS = 60
# The nodes are compared once requests have been slow for this long, without FAST_REQUESTS in a row.
PATIENCE_SECONDS, FAST_REQUESTS = 1, 20
# Any principal may make this call. It takes the same path through the leader as a check, and lists nothing.
PROBE = ("list_principals", b'{"after":"~"}')
PROBES, PROBES_SECONDS = 3, 3


class SlowNodeDetector:
    """Runs in the engine's loop."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._slow_since: float | None = None
        self._fast_requests = 0
        self._quiet_until = -math.inf
        self._is_comparing = False

    def record(self, seconds: float, *, is_abandoned: bool) -> None:
        """Takes the response time of a request, and whether its oldest caller gave up."""
        now = monotonic()
        if self._is_comparing:
            return
        if (is_abandoned and seconds >= ABANDONED_SECONDS) or (seconds >= SLOW_SECONDS and now >= self._quiet_until):
            self._fast_requests = 0
            self._slow_since = self._slow_since or now
            if now - self._slow_since >= PATIENCE_SECONDS:
                self._slow_since, self._quiet_until = None, now + QUIET_SECONDS
                self._leave(is_abandoned=is_abandoned)
        else:
            self._fast_requests += 1
            if self._fast_requests >= FAST_REQUESTS:
                self._slow_since = None

    def _leave(self, *, is_abandoned: bool) -> None:
        current = self._nodes.members.in_order()[0]
        if others := [endpoint for endpoint in self._nodes.members.reachable() if endpoint != current]:
            self._is_comparing = True
            engine().start(self._compare(current, others))
        elif is_abandoned:
            engine().pool.avoid(current, is_poll=False)

    async def _compare(self, current: str, others: list[str]) -> None:
        try:
            own, *times = await asyncio.gather(*map(self._response_time, [current, *others]))
        finally:
            self._is_comparing = False
        best, endpoint = min(zip(times, others, strict=True))
        if best * 1.25 + 0.005 < own:
            self._nodes.members.settle_at(endpoint)

    async def _response_time(self, endpoint: str) -> float:
        """Returns the shortest of several times, because the first may include a handshake."""
        best = math.inf
        with contextlib.suppress(OSError, ValueError):
            async with asyncio.timeout(PROBES_SECONDS):
                for _ in range(PROBES):
                    began = monotonic()
                    if await ping(self._nodes, endpoint, *PROBE) != 200:
                        break
                    best = min(best, monotonic() - began)
        return best
