"""Defines the errors of a resource, and the responses with which a service reports them."""

from typing import Any

from .._errors import LockLost, PalisadeError
from .._held import STOP_ADVICE

# For each error name: the HTTP status, and the reason under which a `Reporter` reports it to the cluster. The reason of STALE is
# unused, because stale holders are reported individually.
RESPONSES = {
    "STALE": (412, "undecided"),
    "NOT_HOLDING": (412, "not_holding"),
    "SEQUENCER_REQUIRED": (428, "no_sequencer"),
    "MALFORMED": (400, "malformed"),
    "INVALID_SIGNATURE": (401, "forged"),
    "UNKNOWN_KEY": (401, "unknown_key"),
    "WRONG_PURPOSE": (401, "wrong_purpose"),
    "WRONG_CLUSTER": (403, "wrong_cluster"),
    "WRONG_LOCK": (403, "wrong_lock"),
    "WRONG_SLOT": (403, "wrong_slot"),
    "WRONG_MODE": (403, "wrong_mode"),
    "CONTENDED": (409, "undecided"),  # Another transaction wrote at the same time.
    "CANNOT_DECIDE": (500, "undecided"),
    "REFUSED": (500, "undecided"),  # `attach` can't check a statement.
}


class FenceError(PalisadeError):
    """A fence hasn't accepted a holder. Roll back the transaction."""

    @property
    def status(self) -> int:
        """The HTTP status with which a service responds."""
        return RESPONSES[self.name][0]

    def problem(self) -> dict[str, Any]:
        """Returns the problem document (RFC 9457) for the caller of a service. It leaves out internal details."""
        detail = f"{self.detail}. {self.advice}" if self.advice else self.detail
        if self.name in ("CANNOT_DECIDE", "REFUSED"):
            detail = "the resource cannot check tokens at the moment; its admin has to repair it"
        kind = self.name.lower().replace("_", "-")
        return {"type": f"urn:palisade:{kind}", "title": self.name, "status": self.status, "detail": detail}


def refused(what: str, advice: str = "Use a connection that isn't attached.") -> FenceError:
    return FenceError("REFUSED", f"the fence cannot check {what}", advice)


def old_snapshot() -> FenceError:
    what = "a transaction whose snapshot is from before the hold's claim, because it could miss the last holder's writes"
    return refused(what, "Begin a REPEATABLE READ or SERIALIZABLE transaction inside the fenced scope.")


class StaleToken(FenceError, LockLost):
    """A newer holder has used the resource. This is also a `LockLost`, so one handler can catch both."""

    def __init__(self, lock: str, *, slot: int, presented: int, lowest_accepted: int) -> None:
        detail = f"token {presented} of {lock} (slot {slot}) is below {lowest_accepted}, the lowest that is still accepted"
        super().__init__("STALE", detail, STOP_ADVICE)
        self.lock, self.slot, self.presented, self.lowest_accepted = lock, slot, presented, lowest_accepted

    def problem(self) -> dict[str, Any]:
        tokens = {"presented": self.presented, "lowest_accepted": self.lowest_accepted}
        return {**super().problem(), "lock": self.lock, "slot": self.slot, **tokens}
