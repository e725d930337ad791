"""Decides what happens to each request of a batch. The section `decisions` of clients/vectors.json explains the words."""

from typing import Literal, NamedTuple

from ._rules import classify

Kind = Literal["try", "wait", "patient", "release"]
Decision = Literal["done", "repeat", "split", "fail", "restart", "lost", "report", "give up"]

# A release may fail for this long, or for one TTL if that is longer, before the client gives up its session.
STUCK_SECONDS = 30


class Result(NamedTuple):
    """What has become of one request, or of the whole call."""

    scope: Literal["request", "call"]
    status: int
    title: str
    timed_out: bool = False
    alone: bool = False


def decide(kind: Kind, result: Result, *, session_over: bool = False, stuck: bool = False) -> Decision:
    if result.status == 200:
        return "done"
    if classify(result.status, result.title) == "lost":
        # The work has ended within its local lease. So it did no harm if the session has expired or was closed since.
        is_harmless = result.scope == "call" and result.title in ("SESSION_EXPIRED", "SESSION_CLOSED")
        if kind == "release":
            return "done" if is_harmless else "lost"
        return "restart"
    if result.scope == "call" and result.status in (400, 413) and not result.alone:
        return "split"
    if kind == "release":
        return _decide_release(result, session_over=session_over, stuck=stuck)
    if result.scope == "request":
        return "repeat" if _is_temporary(result) else "fail"
    outlasts_outage = kind == "patient" and result.title == "UNAVAILABLE"
    return "repeat" if outlasts_outage or (result.timed_out and kind != "try") else "fail"


def is_stuck(ttl: float, first_failure: float, renewal_sent: float) -> bool:
    """Returns whether a release has failed for too long. It needs a later renewal, so an outage alone isn't enough."""
    return renewal_sent - first_failure >= max(ttl, STUCK_SECONDS)


def _decide_release(result: Result, *, session_over: bool, stuck: bool) -> Decision:
    if session_over:
        return "done" if result.scope == "request" else "fail"
    if stuck:
        return "give up"
    return "repeat" if result.scope == "request" and _is_temporary(result) else "report"


def _is_temporary(result: Result) -> bool:
    return result.status == 429 or result.status >= 500
