"""Defines `Link`, through which a `Gate` runs its own statements. Each kind of database has a subclass."""

import contextlib
from typing import Any

from .._held import Held
from ._sequencer import Sequencer


class Link:
    """The statements of the fence on one DB-API connection. `driver` differs from `raw` if SQLAlchemy adapts an async driver."""

    STORE: str
    # Whether a transaction stays open after each error, until the program ends it.
    KNOWS_ROLLBACKS = False

    def __init__(self, raw: Any) -> None:
        self.raw = raw
        self.driver = getattr(raw, "driver_connection", raw)

    def in_transaction(self) -> bool:
        raise NotImplementedError

    def begins_itself(self, sql: str) -> bool:
        """Returns whether the program expects this statement to begin a transaction that stays open."""
        raise NotImplementedError

    def claim(self, fence: Any, held: Held | Sequencer) -> None:
        """Claims in a transaction of its own."""
        raise NotImplementedError

    def check(self, fence: Any, held: Held | Sequencer) -> bool:
        """Checks the token. Returns whether this covers the rest of the transaction."""
        raise NotImplementedError

    def has_written(self) -> bool:
        """Returns whether the open transaction has written. Only a database that can write without a check has to know."""
        return False

    def address(self) -> object:
        """Returns a value that is equal for connections to the same database."""
        return self.raw

    def may_claim(self) -> bool:
        return not self.in_transaction()

    def look(self) -> None:
        """Finds out whether a transaction is open, after statements that the gate hasn't seen."""

    def note(self, *, is_open: bool) -> None:
        """Learns that a statement has begun or ended a transaction."""

    def prepare(self) -> None:
        """Begins the transaction that the driver would begin, unless the check does that."""

    def begin(self) -> bool:
        """Begins a transaction. Returns whether the caller has to end it."""
        self.run("BEGIN")
        self.note(is_open=True)
        return True

    def own(self, name: str) -> Any:
        """Returns a method of the driver, even if `attach` has replaced it on this connection."""
        method = getattr(type(self.raw), name, None)
        return method.__get__(self.raw) if method else getattr(self.raw, name)

    def run(self, sql: str) -> int:
        with contextlib.closing(self.own("cursor")()) as cursor:
            cursor.execute(sql)
            return int(cursor.rowcount)

    def end(self, method: str) -> None:
        """Commits or rolls back. Some drivers ignore a transaction that began with SQL."""
        self.note(is_open=False)
        self.own(method)()
        if not self.may_claim():
            self.run(method.upper())

    def abandon(self) -> None:
        """Rolls back, without hiding the error that has caused this."""
        with contextlib.suppress(Exception):
            self.end("rollback")
