"""Builds the errors with which the fences translate those of their database."""

from .._held import Held
from ._errors import FenceError, StaleToken
from ._sequencer import Sequencer


def _stale(held: Held | Sequencer, mark: int) -> StaleToken:
    return StaleToken(held.name, slot=held.slot, presented=held.token, lowest_accepted=mark)


def _no_transaction() -> FenceError:
    detail = "the check ran outside a transaction, so a newer holder could write between the check and your write"
    return FenceError("CANNOT_DECIDE", detail, "Begin a transaction first.")


def _no_marks() -> FenceError:
    advice = "If the data is new, call `create` once. Otherwise the high-water marks are lost; restore them first."
    return FenceError("CANNOT_DECIDE", "the database has no high-water marks", advice)


def _no_claim(held: Held | Sequencer) -> FenceError:
    detail = f"token {held.token} of {held.name} has not claimed the database"
    return FenceError("CANNOT_DECIDE", detail, "Call `claim` and commit it, before you read.")


def _no_share() -> FenceError:
    advice = "If the data is new, call `create` once. If an earlier release set up the database, run `SCHEMA` to upgrade it."
    return FenceError("CANNOT_DECIDE", "the database has no `palisade_share`", advice)


def _unsafe(message: str) -> FenceError:
    """`message` names the setting, and says that a crash could lose the mark."""
    return FenceError("CANNOT_DECIDE", message.removeprefix("palisade: "), "Change this setting or table.")


def _on_replica() -> FenceError:
    detail = "the server is a read-only replica or standby, where the fence cannot check a statement that might write"
    return FenceError("CANNOT_DECIDE", detail, "Connect to the primary, or read in a READ ONLY transaction.")


def _malformed(message: str) -> FenceError:
    return FenceError("MALFORMED", message.removeprefix("palisade: "), "Pass the grant as you got it from the cluster.")


def _contended() -> FenceError:
    return FenceError("CONTENDED", "another write happened at the same time", "Retry the transaction with the same token.")
