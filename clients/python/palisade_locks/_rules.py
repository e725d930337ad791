"""Computes local leases and delays, and classifies responses. Times are in seconds.

The clients in all languages follow the same rules, and test them with clients/vectors.json.
"""

from datetime import timedelta
from typing import Literal, NamedTuple, Self

from . import _clock

Action = Literal["done", "another node", "timeout", "lost", "error"]
Seconds = float | timedelta

# The client subtracts this share from `hold_max`, because the cluster's clock may be faster.
HOLD_MAX_DRIFT = 0.01
HEDGE_SECONDS_MAX = 2.0


class Moment(NamedTuple):
    """A point in time on two clocks, because the monotonic clock can stop while the machine is suspended."""

    monotonic: float
    overall: float

    @classmethod
    def now(cls) -> Self:
        return cls(_clock.monotonic(), _clock.overall())

    def since(self, earlier: Self) -> float:
        """Returns the elapsed time on the clock that has advanced more, so that a lease ends early rather than late."""
        return max(self.monotonic - earlier.monotonic, self.overall - earlier.overall)


class Lease(NamedTuple):
    """A local lease. It lasts for `safe` seconds after the call was sent."""

    sent: Moment
    safe: float

    def remaining(self, now: Moment) -> float:
        return max(0.0, self.safe - now.since(self.sent))

    def longer(self, other: Self, now: Moment) -> Self:
        return other if other.remaining(now) > self.remaining(now) else self


def seconds(duration: Seconds) -> float:
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def describe_pause(before: Moment, after: Moment, ttl: float) -> str:
    """Explains the time between two checks of a lease. It is empty if the process was running."""
    gap = after.since(before)
    if gap < ttl / 4:
        return ""
    if after.monotonic - before.monotonic > gap / 2:
        return f"this process was paused for about {gap:.1f} s; the TTL is {ttl:g} s"
    return f"the machine was suspended for about {gap:.0f} s, or its clock was set ahead"


def renewal_due(response: dict[str, int]) -> float:
    """Returns the time from sending a call until the next renewal.

    The response says when to renew (`renew_ms`) and how long the local lease lasts (`safe_ms`). Until its first renewal, a
    session lives for at most 60 s, even if its TTL is longer. The local lease could then end before `renew_ms`, so the result
    is at most half of `safe_ms`.
    """
    return min(response["renew_ms"], response["safe_ms"] / 2) / 1000


def hedge_delay(ttl: float) -> float:
    """Returns how long the client waits for a node before it also asks the next one."""
    return min(HEDGE_SECONDS_MAX, max(0.25, ttl / 10))


def poll_wait(ttl: float) -> float:
    """Returns how long a node may keep a poll open. A node that hangs delays a grant by this time."""
    return min(ttl / 3, 20)


def poll_hedge_delay(ttl: float) -> float:
    """Returns the hedge delay of a poll that waits."""
    return poll_wait(ttl) + 1


def share(count: int, members: int, rank: int) -> int:
    """Returns the number of shards of a member. The oldest has rank 0. A join raises no share, and a departure lowers none."""
    return count // members + (rank < count % members)


def classify(status: int, title: str | None) -> Action:
    """Returns what the client does with a response, given its HTTP status and the name of its error (`title`)."""
    if status == 200:
        return "done"
    if status in (401, 429) or status >= 500:
        return "another node"
    if title in ("WAIT_TIMED_OUT", "LOCK_HELD", "LOCK_HAS_WAITERS", "IN_LOCK_DELAY"):
        return "timeout"
    if status == 410 or title in ("NOT_HELD", "ALREADY_ENDED", "REQUEST_TOO_OLD"):
        return "lost"
    return "error"
