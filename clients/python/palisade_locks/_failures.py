"""Notices that a member of a group gets no work done, and tells that from one bad shard.

Work that fails at about the same time is one *round*. A member is failing after three rounds, unless one of its shards has
outlived the last two. Tokens serve as the clock, because they also compare with the grants of other members.
"""

import math
from typing import Literal

ROUNDS_MAX = 3
# Work that fails later than this has achieved something.
EARLY_SECONDS = 60
PAUSE_SECONDS_MIN = 1
# The pause of a failing member ends here, so that it resumes soon after an outage that hit all members.
PAUSE_SECONDS_MAX = 8
REST_SECONDS_MIN = 30
REST_SECONDS_MAX = 300

# How the work of a shard has ended. It is "stopped" if its shard was leaving.
WorkEnd = Literal["stopped", "succeeded", "failed"]


class Failures:
    def __init__(self) -> None:
        self.newest_grant = 0
        self._rounds = 0
        self._pause = PAUSE_SECONDS_MIN
        # The first failed shard of the last round.
        self._round_token = 0
        # Shards up to this token were granted before the last round failed.
        self._round_end = 0
        self._suspicion: int | None = None

    def note(self, token: int, end: WorkEnd, seconds: float, oldest_running: int | None) -> float:
        """Returns the pause before the next request. `oldest_running` is the lowest token among the other shards of the member."""
        if end == "succeeded" or seconds >= EARLY_SECONDS:
            self._rounds = 0
            self._suspicion = None
            return PAUSE_SECONDS_MIN
        if end == "stopped" or token <= self._round_end:
            return PAUSE_SECONDS_MIN
        previous = self._round_token
        self._round_token = token
        self._round_end = self.newest_grant
        self._rounds += 1
        if self._rounds < ROUNDS_MAX or (oldest_running is not None and oldest_running < previous):
            self._pause = PAUSE_SECONDS_MIN
        else:
            self._suspicion = previous
            self._pause = min(2 * self._pause, PAUSE_SECONDS_MAX)
        return self._pause

    def take_suspicion(self) -> int | None:
        """Returns the token of a shard since whose grant all work has failed, once for each round."""
        suspicion = self._suspicion
        self._suspicion = None
        return suspicion


class Rests:
    """The times for which a failing member stays out of its group."""

    def __init__(self) -> None:
        self._seconds = 0
        self._end = -math.inf

    def begin(self, now: float) -> int:
        """Returns the length of a rest. It doubles, unless the member has worked for a long time since the last one."""
        is_recent = now < self._end + REST_SECONDS_MAX
        self._seconds = min(2 * self._seconds, REST_SECONDS_MAX) if is_recent else REST_SECONDS_MIN
        self._end = now + self._seconds
        return self._seconds
