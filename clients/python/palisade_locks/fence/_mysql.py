"""Compares tokens in MySQL and MariaDB. mysql.sql does the comparison."""

import contextlib
import re
from importlib.resources import files
from typing import Any

from .._held import Held
from ._databases import DatabaseFence, _contended, _malformed, _no_marks, _no_transaction, _refuse_async, _stale, _unsafe
from ._errors import FenceError
from ._sequencer import Sequencer


class MysqlFence(DatabaseFence):
    """A fence for MySQL 8.0.29 and MariaDB 10.11 or newer. `db` is a connection of PyMySQL, Connector/Python or Django.

    Unlike the other fences, it rolls the transaction back if the database doesn't accept the token.
    """

    SCHEMA = files(__package__).joinpath("mysql.sql").read_text("utf-8")
    # Only the program `mysql` understands DELIMITER. A driver needs one statement at a time.
    STATEMENTS = tuple(part.strip() for part in SCHEMA.split("DELIMITER //")[1].split("//\n")[:-1])

    @classmethod
    def create(cls, db: Any) -> None:
        """Creates the table of high-water marks and commits. Call it once for a new database. It fails if the table exists."""
        _refuse_async(db)
        with contextlib.closing(db.cursor()) as cursor:
            for statement in cls.STATEMENTS:
                cursor.execute(statement)

    def _compare(self, db: Any, held: Held | Sequencer, *, writes: bool) -> None:
        _refuse_async(db)
        procedure = "palisade_admit" if writes else "palisade_claim"
        with contextlib.closing(db.cursor()) as cursor:
            try:
                cursor.execute(f"CALL {procedure}(%s, %s, %s, %s)", (self._cluster, held.name, held.slot, held.token))
            except Exception as error:
                if rejection := _rejection(error, held):
                    raise rejection from error
                raise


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
        case (1146 | 1305, *_):  # The table or the procedure is missing.
            return _no_marks()
        case (1020 | 1205 | 1213, *_):  # These are a change since the snapshot, a lock timeout and a deadlock.
            return _contended()
    return None
