"""Defines `Link`, through which a `Gate` runs its own statements. Each kind of database has a subclass."""

import contextlib
import weakref
from collections.abc import Callable
from typing import Any

from .._engine import prepare_for_fork
from .._held import Held
from .._outcome import Outcome
from .._pending import recording_deadline
from ._patches import unpatched_method
from ._sequencer import Sequencer

# The longest wait for the second connection of a claim. libpq accepts no shorter one.
CONNECT_SECONDS = 2


def sqlstate_of(error: BaseException | None) -> str | None:
    return getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)


class Link:
    """The statements of the fence on one DB-API connection. `driver` differs from `raw` if SQLAlchemy adapts an async driver."""

    STORE: str
    # Whether a transaction stays open after each error, until the program ends it.
    KNOWS_ROLLBACKS = False

    def __init__(self, raw: Any) -> None:
        self._raw: Callable[[], Any] = lambda: raw
        self._adapted = getattr(raw, "driver_connection", None)
        # Whether the gate has seen all statements since `look`.
        self.is_followed = False
        # Whether the fence has opened this connection for one claim.
        self.is_spare = False
        # Whether the server was a standby or a replica at the last look. It may have been promoted since.
        self.was_standby = False
        # Whether a claim or a check may have changed a setting of the session.
        self.has_changed_session = False
        # Whether the fence has closed the connection, so that its pool must replace it.
        self.is_discarded = False

    @property
    def raw(self) -> Any:
        return self._raw()

    @property
    def driver(self) -> Any:
        return self._raw() if self._adapted is None else self._adapted

    def weaken(self) -> None:
        """Lets the connection become garbage. `raw` is then `None`."""
        self._raw = weakref.ref(self.raw)

    def in_transaction(self) -> bool:
        raise NotImplementedError

    def is_closed(self) -> bool:
        """Returns whether the connection is known to be unusable. This sends nothing."""
        return self.is_discarded

    def begins_itself(self, sql: str) -> bool:
        """Returns whether the program expects this statement to begin a transaction that stays open."""
        raise NotImplementedError

    def claim(self, cluster: str, held: Held | Sequencer) -> None:
        """Claims in a transaction of its own. On a standby, this sets `was_standby` instead."""
        raise NotImplementedError

    def claim_inside(self, cluster: str, held: Held | Sequencer) -> None:
        """Claims in the open transaction. In SQLite, each check does that."""
        self.check(cluster, held)

    def is_standby(self) -> bool:
        """Asks the server whether it is a standby or a replica, and updates `was_standby`."""
        return False

    def postpones_claim(self) -> bool:
        """Works like `is_standby`, but only asks if a claim couldn't find that out without harm."""
        return False

    def restore_session(self) -> None:
        """Undoes the settings that claims and checks have changed. No fenced transaction may be open."""

    def blocks_claim(self, held: Held | Sequencer) -> bool:
        """Returns whether a claim on another connection would wait for the open transaction."""
        return True

    def require_fresh_reads(self) -> None:
        """Fails if the open transaction wouldn't see what earlier holders commit until a claim inside it."""

    def connect(self) -> contextlib.AbstractContextManager[Any]:
        """Opens another connection like this one."""
        raise NotImplementedError

    def check(self, cluster: str, held: Held | Sequencer) -> bool:
        """Checks the token. Returns whether this covers the rest of the transaction."""
        raise NotImplementedError

    def note_release(self) -> None:
        """Tells the database that the holds of the open transaction are released, so that a test run can name its later writes."""

    def has_written(self) -> bool:
        """Returns whether the open transaction has written. Only a database that can write without a check has to know."""
        return False

    def has_changed_tables(self) -> bool:
        """Returns whether the open transaction is known to have changed one of the program's tables."""
        return False

    def has_failed(self) -> bool:
        """Returns whether a commit would roll back without an error."""
        return False

    def rolls_back(self, error: Exception) -> bool:
        """Returns whether this error has undone the transaction, although `in_transaction` doesn't show that."""
        return False

    def is_pipelined(self) -> bool:
        return False

    def address(self) -> object:
        """Returns a value that is equal for connections to the same database."""
        return self.raw

    def server(self) -> object:
        """Works like `address`, but ignores the user and the session's settings."""
        return self.address()

    def end_session(self) -> None:
        """Makes the server roll back and close this session. Another thread calls this while the connection is idle."""

    def may_claim(self) -> bool:
        return not self.in_transaction()

    def is_free(self) -> bool:
        """Returns whether no transaction is open. It asks the server if the driver can be wrong."""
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
        """Returns a method of the driver, even if `attach` has replaced it."""
        raw = self._raw()
        method = unpatched_method(type(raw), name)
        return method.__get__(raw, type(raw)) if method else getattr(raw, name)

    def wait(self, record: Outcome[None] | None) -> None:
        """Waits for the record of a run. The garbage collector must not wait, because it can run in any thread."""
        if record is None or self.raw is None:
            return
        if self.driver is self.raw:
            record.wait(recording_deadline())
        else:
            # A connection can also be closed outside its event loop.
            with contextlib.suppress(Exception):
                self.raw.run_async(lambda _: record.wait_async(recording_deadline()))
        prepare_for_fork()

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
