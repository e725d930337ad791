"""What the fences for all databases share. The SQL files next to this one compare the tokens, and no driver is imported."""

import contextlib
from typing import Any

from .._held import Held
from ._errors import FenceError, StaleToken
from ._fence import Fence
from ._sequencer import Sequencer


class DatabaseFence(Fence):
    def claim(self, db: Any, held: Held | Sequencer) -> None:
        """Moves the high-water mark up to the token, so that earlier holders can't write. Commit this before you read."""
        with self.step(held, writes=False):
            self._compare(db, held, writes=False)

    def admit(self, db: Any, held: Held | Sequencer) -> None:
        """Checks the token at the start of a transaction that writes. Raises `StaleToken` if there is a newer holder."""
        with self.step(held):
            self._compare(db, held, writes=True)

    def _compare(self, db: Any, held: Held | Sequencer, *, writes: bool) -> None:
        raise NotImplementedError


def _driver_connection(db: Any) -> Any:
    """Returns the driver's own connection. A wrapper such as Django's has other placeholders and errors than its driver."""
    _refuse_async(db)
    with contextlib.closing(db.cursor()) as cursor:
        return cursor.connection


def _refuse_async(db: Any) -> None:
    if hasattr(db, "__aenter__") or hasattr(db, "is_in_transaction"):
        raise TypeError("this fence cannot check tokens through an async connection; for PostgreSQL, use AsyncPostgresFence")


def _stale(held: Held | Sequencer, mark: int) -> StaleToken:
    return StaleToken(held.name, slot=held.slot, presented=held.token, lowest_accepted=mark)


def _no_transaction() -> FenceError:
    detail = "the check ran outside a transaction, so a newer holder could write between the check and your write"
    return FenceError("CANNOT_DECIDE", detail, "Begin a transaction first.")


def _no_marks() -> FenceError:
    advice = "If the data is new, call `create` once. Otherwise the marks are lost, and you must restore them first."
    return FenceError("CANNOT_DECIDE", "the database has no high-water marks", advice)


def _no_claim(held: Held | Sequencer) -> FenceError:
    detail = f"token {held.token} of {held.name} has not claimed the database"
    return FenceError("CANNOT_DECIDE", detail, "Call `claim` and commit it, before you read.")


def _no_share() -> FenceError:
    advice = "If the data is new, call `create` once. If an earlier release set up the database, run `SCHEMA` to upgrade it."
    return FenceError("CANNOT_DECIDE", "the database has no `palisade_share`", advice)


def _unsafe(message: str) -> FenceError:
    """`message` names the setting, and says that a crash could lose the mark."""
    return FenceError("CANNOT_DECIDE", message.removeprefix("palisade: "), "Change this setting.")


def _malformed(message: str) -> FenceError:
    return FenceError("MALFORMED", message.removeprefix("palisade: "), "Pass the grant as you got it from the cluster.")


def _contended() -> FenceError:
    return FenceError("CONTENDED", "another write happened at the same time", "Repeat the transaction with the same token.")
