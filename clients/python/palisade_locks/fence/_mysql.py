"""Compares tokens in MySQL and MariaDB. mysql.sql does the comparison."""

import contextlib
import re
import warnings
from importlib.resources import files
from typing import Any

from .._held import Held
from ._databases import (
    DatabaseFence,
    _contended,
    _malformed,
    _no_claim,
    _no_marks,
    _no_share,
    _no_transaction,
    _refuse_async,
    _stale,
    _unsafe,
)
from ._errors import FenceError
from ._sequencer import Sequencer

# The number of the warning in mysql.sql.
MISSING_TRIGGERS = 30100
MISSING_PROCEDURE = 1305


class MysqlFence(DatabaseFence):
    """A fence for MySQL 8.0.29 and MariaDB 10.11 or newer. `db` is a connection of PyMySQL, Connector/Python or Django.

    Unlike the other fences, it rolls the transaction back if the database doesn't accept the token.
    """

    SCHEMA = files(__package__).joinpath("mysql.sql").read_text("utf-8")
    # Only the program `mysql` understands DELIMITER. A driver needs one statement at a time.
    STATEMENTS = tuple(part.strip() for part in SCHEMA.split("DELIMITER //")[1].split("//\n")[:-1])
    _has_looked_for_warning = False

    @classmethod
    def create(cls, db: Any) -> None:
        """Creates the table of high-water marks and commits. Call it once for a new database. It fails if the table exists."""
        _refuse_async(db)
        statements = [statement for statement in cls.STATEMENTS if re.search("^CREATE ", statement, re.MULTILINE)]
        marks = next(statement for statement in statements if "TABLE IF NOT EXISTS palisade_marks" in statement)
        statements.remove(marks)
        with contextlib.closing(db.cursor()) as cursor:
            cursor.execute("SHOW TABLES LIKE 'palisade_marks'")
            # Nothing is replaced, and the marks come last. So of two workers, the one that fails can use everything at once.
            if not cursor.fetchall():
                for statement in statements:
                    cursor.execute(statement.replace("/*M! OR REPLACE */ PROCEDURE", "PROCEDURE IF NOT EXISTS"))
            cursor.execute(marks.replace("IF NOT EXISTS ", ""))

    def share(self, db: Any, held: Held | Sequencer) -> None:
        """Works like `admit`, but lets the transactions of one holder run side by side. It needs an earlier `claim`."""
        with self.step(held):
            self._call(db, "palisade_share", held)
        self._warn_once(db)

    def admit(self, db: Any, held: Held | Sequencer) -> None:
        """Checks the token at the start of a transaction that writes. Raises `StaleToken` if there is a newer holder."""
        super().admit(db, held)
        self._warn_once(db)

    def _compare(self, db: Any, held: Held | Sequencer, *, writes: bool) -> None:
        self._call(db, "palisade_admit" if writes else "palisade_claim", held)

    def _call(self, db: Any, procedure: str, held: Held | Sequencer) -> None:
        _refuse_async(db)
        with contextlib.closing(db.cursor()) as cursor:
            try:
                cursor.execute(f"CALL {procedure}(%s, %s, %s, %s)", (self._cluster, held.name, held.slot, held.token))
            except Exception as error:
                # The procedures roll back by themselves, but a missing one can't.
                if error.args[:1] == (MISSING_PROCEDURE,):
                    cursor.execute("ROLLBACK")
                if rejection := _rejection(error, held):
                    raise rejection from error
                # Connector/Python can raise warnings, although the call has succeeded.
                if error.args[:1] != (MISSING_TRIGGERS,):
                    raise

    def _warn_once(self, db: Any) -> None:
        """Passes on the warning about missing triggers, which most drivers hide."""
        if self._has_looked_for_warning:
            return
        self._has_looked_for_warning = True
        with contextlib.closing(db.cursor()) as cursor:
            cursor.execute("SELECT CAST(@palisade_warning AS char) AS warning")
            (row,) = cursor.fetchall()
        if message := row["warning"] if isinstance(row, dict) else row[0]:
            warnings.warn(message, RuntimeWarning, stacklevel=3)


def _rejection(error: Exception, held: Held | Sequencer) -> FenceError | None:
    """Translates an error of the driver. Most drivers hide the SQLSTATE, but all start their arguments with number and text."""
    match error.args:
        case (30412, str(message), *_) if mark := re.search(r"lowest accepted is (\d+)", message):
            return _stale(held, int(mark[1]))
        case (30400, str(message), *_):
            return _malformed(message.rpartition("palisade: ")[2])
        case (30500, str(message), *_):
            return _unsafe(message.rpartition("palisade: ")[2])
        case (30425, *_):
            return _no_transaction()
        case (30428, *_):
            return _no_claim(held)
        case (1305, str(message), *_) if "palisade_share" in message:
            return _no_share()
        case (1146 | 1305, *_):  # The table or the procedure is missing.
            return _no_marks()
        case (1020 | 1205 | 1213, *_):  # These are a change since the snapshot, a lock timeout and a deadlock.
            return _contended()
    return None
