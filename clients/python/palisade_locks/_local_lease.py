"""Defines `LocalLease`, which a session shares with the `Held` of each of its locks. Any thread can read it."""

from ._errors import PalisadeError
from ._rules import Lease, Moment, describe_pause
from ._threads import new_mutex

# The time between two checks of the lease. A later check shows that the process was paused.
TICK_SECONDS = 0.1


class LocalLease:
    def __init__(self, ttl: float) -> None:
        self._ttl, self._mutex = ttl, new_mutex()
        self._checked = Moment.now()
        self.lease = Lease(self._checked, 0)
        # Once the lease has ended, a late renewal must not bring its locks back.
        self._has_ended = True
        # The longest pause of the process that no renewal has reported. Only a long one has a text.
        self.pause, self._pause_text = 0.0, ""
        # The last error of a node since the last renewal.
        self.failure: PalisadeError | None = None

    def remaining(self) -> float:
        with self._mutex:
            now = Moment.now()
            if (pause := now.since(self._checked) - TICK_SECONDS) > self.pause:
                self.pause, self._pause_text = pause, describe_pause(self._checked, now, self._ttl)
            self._checked, remaining = now, self.lease.remaining(now)
            self._has_ended = self._has_ended or not remaining
            return 0.0 if self._has_ended else remaining

    def extend(self, lease: Lease, *, has_locks: bool) -> None:
        with self._mutex:
            if self.remaining() or not has_locks:
                self.lease, self._has_ended, self.failure = self.lease.longer(lease, Moment.now()), False, None

    def forget_pause(self, reported: float) -> None:
        with self._mutex:
            if self.pause == reported and not self._has_ended:
                self.pause, self._pause_text = 0.0, ""

    @property
    def was_paused(self) -> bool:
        """Whether the process had a pause that is long enough to explain the end of the lease."""
        return bool(self._pause_text)

    def explain_end(self) -> str:
        """Returns why the lease wasn't renewed, as a suffix for a message."""
        if self._pause_text:
            return f", because {self._pause_text}"
        return f" ({self.failure.name}: {self.failure.detail})" if self.failure else ""
