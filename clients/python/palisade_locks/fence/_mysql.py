"""Compares tokens in MySQL and MariaDB. mysql.sql does the comparison."""

import contextlib
import functools
import re
import secrets
import warnings
import weakref
from collections.abc import Iterator
from importlib.resources import files
from typing import Any

from .._held import Held
from .._log import log
from ._databases import DatabaseFence, _with_cursors
from ._errors import FenceError
from ._holds import is_after_release
from ._link import CONNECT_SECONDS, Link
from ._patches import unwrapped
from ._sequencer import Sequencer
from ._store_errors import _contended, _malformed, _no_claim, _no_marks, _no_share, _no_transaction, _on_replica, _stale, _unsafe

# The number of the warning in mysql.sql.
MISSING_TRIGGERS = 30100
MISSING_PROCEDURE = 1305
DEADLOCK = 1213
TRANSACTION_IS_OPEN = 1568
# The bit of the server's status.
IN_TRANSACTION = 1
IS_READ_ONLY_TRANSACTION = 1792
# This turns off MariaDB's idle timeout if the fence has set it. The new writer ID makes the triggers ignore earlier checks.
RESTORE_SESSION = """SET /*M! SESSION idle_write_transaction_timeout = CAST(
    IF(@palisade_set_timeout AND @@idle_write_transaction_timeout = 30, 0, @@idle_write_transaction_timeout) AS UNSIGNED), */
    @palisade_set_timeout = NULL, @palisade_writer = uuid()"""
# Aurora's readers set only `innodb_read_only`.
FIND_REPLICA = """SELECT 1 FROM DUAL WHERE CAST(@@global.read_only AS char) NOT IN ('0', 'OFF')
    OR CAST(@@global.innodb_read_only AS char) NOT IN ('0', 'OFF')"""
# The methods that close a connection, in order of preference. PyMySQL's `close` makes the program's own `close` fail, and that of
# Connector/Python may only return the connection to its pool.
CLOSING = ("_force_close", "disconnect", "close")

# The connections whose server accepted writes at the last look. Their checks don't spend a round trip on asking again.
_to_primaries: weakref.WeakSet[Any] = weakref.WeakSet()


class MysqlFence(DatabaseFence):
    """A fence for MySQL 8.0.29 and MariaDB 10.11 or newer. `db` is a connection of PyMySQL, Connector/Python, SQLAlchemy or Django.

    Unlike the other fences, it rolls the transaction back if the database doesn't accept the token.
    """

    _KIND = "mysql"
    SCHEMA = files(__package__).joinpath("mysql.sql").read_text("utf-8")
    # Only the program `mysql` understands DELIMITER. A driver needs one statement at a time.
    STATEMENTS = tuple(part.strip() for part in SCHEMA.split("DELIMITER //")[1].split("//\n")[:-1])
    _has_looked_for_warning = False

    @classmethod
    def create(cls, db: Any) -> None:
        """Creates the table of high-water marks and commits. Call it once for a new database. It fails if the table exists."""
        db = _with_cursors(db)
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

    @classmethod
    def install(cls, db: Any) -> None:
        """Creates or upgrades the tables and the procedures, for example in a migration. It keeps the marks, and commits."""
        link = MysqlLink(_with_cursors(db))
        for statement in cls.STATEMENTS:
            link.run(statement)

    def protect(self, db: Any, *tables: str) -> None:
        """Gives the tables triggers that refuse each write without a current token of this fence's lock, and commits.

        For a group of shards, name the lock `GROUP/shards`.
        """
        cluster, locks = self._protected_by()
        if len(locks) > 1:
            raise ValueError(f"the triggers of MySQL accept one lock, but this fence has {len(locks)}")
        with contextlib.closing(_with_cursors(db).cursor()) as cursor:
            for table in tables:
                for event in ("insert", "update", "delete"):
                    _set_trigger(cursor, table, event, cluster, locks[0])
            cursor.execute("COMMIT")

    def _link(self, db: Any) -> Link:
        return MysqlLink(db)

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
        with contextlib.closing(_with_cursors(db).cursor()) as cursor:
            _call_with(cursor, procedure, self._cluster_of(held), held)

    def _warn_once(self, db: Any) -> None:
        """Passes on the warning about missing triggers, which most drivers hide."""
        if self._has_looked_for_warning:
            return
        self._has_looked_for_warning = True
        with contextlib.closing(_with_cursors(db).cursor()) as cursor:
            cursor.execute("SELECT CAST(@palisade_warning AS char) AS warning")
            (row,) = cursor.fetchall()
        if message := row["warning"] if isinstance(row, dict) else row[0]:
            warnings.warn(message, RuntimeWarning, stacklevel=3)


class MysqlLink(Link):
    """The drivers don't update the server's status after each statement, so this class follows the transaction itself."""

    STORE = "mysql"

    def __init__(self, raw: Any) -> None:
        super().__init__(raw)
        self._is_open = False

    @functools.cached_property
    def _cursor(self) -> Any:
        """Returns the cursor of all checks. The drivers are written in Python, where a new one for each check is slow."""
        cursor = self.own("cursor")()
        # Otherwise this link would keep a connection of PyMySQL from becoming garbage.
        if getattr(cursor, "__dict__", {}).get("connection") is self.raw:
            cursor.connection = weakref.proxy(self.raw)
        return cursor

    def look(self) -> None:
        status = getattr(self.driver, "server_status", 0) or 0
        self._is_open = bool(status & IN_TRANSACTION or getattr(self.driver, "in_transaction", False))

    def in_transaction(self) -> bool:
        return self._is_open

    def note(self, *, is_open: bool) -> None:
        self._is_open = is_open

    def begins_itself(self, sql: str) -> bool:
        getter = getattr(self.driver, "get_autocommit", None)
        return not (getter() if getter else self.driver.autocommit)

    def address(self) -> object:
        names = ("host", "port", "unix_socket", "db")
        if hasattr(self.driver, "server_host"):
            names = ("server_host", "server_port", "unix_socket", "database")
        address = tuple(getattr(self.driver, name, None) for name in names)
        return address if address[-1] else self.raw

    def server(self) -> object:
        # Unlike `address`, this must send nothing, and `database` of Connector/Python is a query.
        names = ("host", "port", "unix_socket", "db", "server_host", "server_port", "_database")
        return tuple(getattr(self.driver, name, None) for name in names)

    def end_session(self) -> None:
        self.run("KILL CONNECTION connection_id()")

    def rolls_back(self, error: Exception) -> bool:
        return error.args[:1] == (DEADLOCK,)

    def is_free(self) -> bool:
        # This fails inside a transaction that the driver hasn't noticed, which a claim would otherwise commit.
        try:
            if not self._is_open:
                self.run("SET TRANSACTION READ WRITE")
        except Exception as error:
            if error.args[:1] != (TRANSACTION_IS_OPEN,):
                raise
            self._is_open = True
        return not self._is_open

    def blocks_claim(self, held: Held | Sequencer) -> bool:
        return False

    def connect(self) -> contextlib.AbstractContextManager[Any]:
        """Only PyMySQL shows all these settings."""
        raw = self.raw
        settings = {name: getattr(raw, name) for name in ("host", "port", "unix_socket", "user", "password")}
        tls = raw.ctx if raw.ssl else None
        return contextlib.closing(type(raw)(**settings, database=raw.db, ssl=tls, connect_timeout=CONNECT_SECONDS))

    def is_standby(self) -> bool:
        self.was_standby = bool(self._read(FIND_REPLICA))
        (_to_primaries.discard if self.was_standby else _to_primaries.add)(unwrapped(self.driver))
        return self.was_standby

    def postpones_claim(self) -> bool:
        # If the procedure's owner may ignore `read_only`, a claim would write to the replica.
        return self.is_standby()

    def _is_read_only(self) -> bool:
        """Returns whether the transaction is READ ONLY, which no variable shows."""
        try:
            self._read("SELECT 1 FROM palisade_marks WHERE FALSE FOR UPDATE")
        except Exception as error:
            if error.args[:1] == (IS_READ_ONLY_TRANSACTION,):
                # Without autocommit, a transaction starts at its first table. Until then, SET TRANSACTION could make it writable.
                self._read("SELECT min(mark) FROM palisade_marks WHERE FALSE")
                return True
        return False

    def _read(self, sql: str) -> Any:
        self._cursor.execute(sql)
        return self._cursor.fetchall()

    def restore_session(self) -> None:
        with self._discarding_on_failure("remove its token"):
            self.run(RESTORE_SESSION)
        self.has_changed_session = False

    def abandon(self) -> None:
        with self._discarding_on_failure("roll back its fenced transaction"):
            self.end("rollback")

    @contextlib.contextmanager
    def _discarding_on_failure(self, step: str) -> Iterator[None]:
        """Closes the connection if its cleanup fails, because code without a lock could otherwise write under its token.

        The program's next statement reports the closed connection.
        """
        try:
            yield
        except Exception as error:
            self._discard()
            log.warning("closed a MySQL connection, because the fence could not %s: %s", step, error)
        except BaseException:
            self._discard()
            raise

    def _discard(self) -> None:
        self.is_discarded = True
        self.has_changed_session = self._is_open = False
        driver = unwrapped(self.driver)
        with contextlib.suppress(Exception):
            next(getattr(driver, name) for name in CLOSING if hasattr(driver, name))()

    def _call(self, procedure: str, cluster: str, held: Held | Sequencer) -> None:
        self.has_changed_session = True
        try:
            _call_with(self._cursor, procedure, cluster, held)
        except FenceError:
            _to_primaries.discard(unwrapped(self.driver))
            raise

    def claim_inside(self, cluster: str, held: Held | Sequencer) -> None:
        self._call("palisade_claim", cluster, held)

    def claim(self, cluster: str, held: Held | Sequencer) -> None:
        self.claim_inside(cluster, held)
        self.end("commit")

    def check(self, cluster: str, held: Held | Sequencer) -> bool:
        is_on_replica = unwrapped(self.driver) not in _to_primaries and self.is_standby()
        if not is_on_replica:
            self._call("palisade_share", cluster, held)
        elif not self._is_read_only():
            # `read_only` can be switched off in the middle of the transaction.
            raise _on_replica()
        self._is_open = True
        return not is_on_replica


def _set_trigger(cursor: Any, table: str, event: str, cluster: str, lock: str) -> None:
    """Creates the new trigger before it drops earlier ones. Otherwise a stale write could pass in between."""
    literal = f"X'{lock.encode().hex()}'"
    earlier = _triggers_of(cursor, table, event)
    # MySQL shows a body without the character set of its literal.
    kept = next((name for name, body in earlier.items() if f"('{cluster}'," in body and literal in body), None)
    if not kept:
        _create_trigger(cursor, table, event, f"CALL palisade_require('{cluster}', _utf8mb4 {literal})")
    for name in earlier.keys() - {kept}:
        cursor.execute(f"DROP TRIGGER IF EXISTS {name}")


def _triggers_of(cursor: Any, table: str, event: str) -> dict[str, str]:
    """Returns the names and bodies of the triggers that `protect` has created. It sorts them, so all workers keep the same one."""
    cursor.execute(
        "SELECT CAST(trigger_name AS char), CAST(action_statement AS char) FROM information_schema.triggers"
        " WHERE event_object_schema = database() AND event_object_table = %s ORDER BY 1",
        (table,),
    )
    rows = (row.values() if isinstance(row, dict) else row for row in cursor.fetchall())
    return {name: body for name, body in rows if re.fullmatch(f"palisade_{event}_[0-9a-f]{{16}}", name)}


def _create_trigger(cursor: Any, table: str, event: str, body: str) -> None:
    definition = f"BEFORE {event} ON `{table.replace('`', '``')}` FOR EACH ROW {body}"
    # Trigger names are unique in a database, and a renamed table keeps its triggers. So the name can't depend on the table.
    cursor.execute(f"CREATE TRIGGER palisade_{event}_{secrets.token_hex(8)} {definition}")


def _call_with(cursor: Any, procedure: str, cluster: str, held: Held | Sequencer) -> None:
    try:
        if procedure == "palisade_claim" and is_after_release(held):
            cursor.execute(f"SET @palisade_after_release = {int(held.token)}")
        # Parameters would be slower, because the drivers escape them in Python. The cluster ID has only hex digits.
        cursor.execute(
            f"CALL {procedure}('{cluster}', _utf8mb4 X'{held.name.encode().hex()}', {int(held.slot)}, {int(held.token)})"
        )
    except Exception as error:
        # The procedures roll back by themselves, but a missing one can't.
        if error.args[:1] == (MISSING_PROCEDURE,):
            cursor.execute("ROLLBACK")
        if rejection := _rejection(error, held):
            raise rejection from error
        # Connector/Python can raise warnings, although the call has succeeded.
        if error.args[:1] != (MISSING_TRIGGERS,):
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
        case (30428, *_):
            return _no_claim(held)
        case (1305, str(message), *_) if "palisade_share" in message:
            return _no_share()
        case (1290 | 1836, str(message), *_) if "read-only" in message:
            return _on_replica()
        case (1036 | 1874, *_):  # These come from `innodb_read_only`.
            return _on_replica()
        case (1146 | 1305, *_):  # The table or the procedure is missing.
            return _no_marks()
        case (1020 | 1205 | 1213, *_):  # These are a change since the snapshot, a lock timeout and a deadlock.
            return _contended()
    return None
