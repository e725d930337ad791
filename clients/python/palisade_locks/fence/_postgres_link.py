"""Runs the statements of the fence through the drivers for PostgreSQL, and translates their errors."""

import contextlib
import functools
import importlib
import json
import re
import socket
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from .._held import Held
from ._errors import old_snapshot
from ._holds import is_after_release, notes_of
from ._link import CONNECT_SECONDS, Link, sqlstate_of
from ._patches import unwrapped
from ._sequencer import Sequencer
from ._spare import watch_spare
from ._store_errors import _contended, _malformed, _no_claim, _no_marks, _no_share, _stale, _unsafe

POSTGRES_IS_BUSY = 1
POSTGRES_IN_TRANSACTION = 2
POSTGRES_IN_FAILED_TRANSACTION = 3
PSYCOPG2_HAS_BEGUN = 2
NOT_DURING_RECOVERY = "0A000"
PLAIN_TEXT = re.compile(r"[\w./-]+", re.ASCII)
HAS_WRITTEN = "SELECT 1 WHERE pg_current_xact_id_if_assigned() IS NOT NULL"
WRITE_LOCKS = """SELECT FROM pg_catalog.pg_locks LEFT JOIN pg_catalog.pg_class AS c ON c.oid = relation
    WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'SIReadLock')"""
# A claim or a row lock also takes a transaction ID.
HAS_CHANGED_TABLES = f"{HAS_WRITTEN} AND EXISTS ({WRITE_LOCKS} AND (relname ~ '^palisade_') IS NOT TRUE)"
HAS_CHANGED_MARKS = f"{HAS_WRITTEN} AND EXISTS ({WRITE_LOCKS} AND relname = 'palisade_marks')"
# This returns the quoted schema of the functions, whatever the search path is.
FIND_SCHEMA = """SELECT coalesce(to_regnamespace(substring(v.prosrc, '/[*] in (.*) [*]/')), n.oid::regnamespace)::text
    FROM pg_catalog.pg_proc AS f JOIN pg_catalog.pg_namespace AS n ON n.oid = f.pronamespace
    LEFT JOIN pg_catalog.pg_proc AS v ON v.proname = 'palisade_version' AND v.pronamespace = n.oid
    WHERE f.proname = 'palisade_claim' AND has_schema_privilege(n.oid, 'USAGE')
        AND (pg_function_is_visible(f.oid) OR nspname ~ '^(palisade(_[0-9]+)?|public)$')
    ORDER BY pg_function_is_visible(f.oid) DESC, f.oid LIMIT 1"""


class PostgresLink(Link):
    STORE = "postgres"
    KNOWS_ROLLBACKS = True

    def __init__(self, raw: Any) -> None:
        super().__init__(unwrapped(raw))
        self._is_psycopg = hasattr(self.driver, "pgconn")
        self._last_status = 0
        # Whether the next check has to send the BEGIN of `begin`.
        self._owes_begin = False

    def in_transaction(self) -> bool:
        return self._status() in (POSTGRES_IN_TRANSACTION, POSTGRES_IN_FAILED_TRANSACTION)

    def is_closed(self) -> bool:
        driver = self.driver
        return bool(driver.is_closed() if hasattr(driver, "is_in_transaction") else driver.closed)

    def _status(self) -> int | None:
        if self._is_psycopg:
            # libpq shows no status while a pipeline waits for results.
            if (status := self.driver.pgconn.transaction_status) != POSTGRES_IS_BUSY:
                self._last_status = status
            elif not self.raw.autocommit:
                return POSTGRES_IN_TRANSACTION
            return self._last_status
        if self.is_closed():
            return None
        driver = self.driver
        if hasattr(driver, "is_in_transaction"):
            return POSTGRES_IN_TRANSACTION if driver.is_in_transaction() else None
        return int(driver.info.transaction_status)

    def begins_itself(self, sql: str) -> bool:
        return not self.raw.autocommit

    def has_written(self) -> bool:
        # A failed transaction can't commit.
        return self._status() == POSTGRES_IN_TRANSACTION and self.run(HAS_WRITTEN) == 1

    def has_changed_tables(self) -> bool:
        return self._status() == POSTGRES_IN_TRANSACTION and self.run(HAS_CHANGED_TABLES) == 1

    def has_failed(self) -> bool:
        return self._status() == POSTGRES_IN_FAILED_TRANSACTION

    def is_pipelined(self) -> bool:
        return self._is_psycopg and bool(self.driver.pgconn.pipeline_status)

    def look(self) -> None:
        if self.is_pipelined():
            if self.driver is self.raw:
                self.driver._pipeline.sync()
            else:
                self.raw.run_async(lambda driver: driver._pipeline.sync())
            self._status()

    def note(self, *, is_open: bool) -> None:
        self.look()

    def end(self, method: str) -> None:
        self._owes_begin = False
        self.own(method)()
        if self.in_transaction():
            self.run(method.upper())

    def address(self) -> object:
        return address_of(self.driver)

    def server(self) -> object:
        return address_of(self.driver)[:3]

    def end_session(self) -> None:
        # Unlike pg_terminate_backend, this needs no permission, and works in a failed transaction.
        with socket.socket(fileno=socket.dup(self._socket())) as copy:
            copy.shutdown(socket.SHUT_RDWR)

    def connect(self) -> contextlib.AbstractContextManager[Any]:
        info = self.raw.info
        settings = info.get_parameters() if self._is_psycopg else info.dsn_parameters
        server = {"host": info.host, "port": info.port, "dbname": info.dbname, "user": info.user, "password": info.password}
        package = importlib.import_module("psycopg" if self._is_psycopg else "psycopg2")
        return contextlib.closing(package.connect(**settings | server | {"connect_timeout": CONNECT_SECONDS}))

    @contextlib.contextmanager
    def _result(self, sql: str) -> Iterator[Any]:
        is_psycopg = self._is_psycopg and self.driver is self.raw
        with contextlib.closing(self.own("cursor")(**{"row_factory": tuple_rows} if is_psycopg else {})) as cursor:
            # psycopg 3 prepares a repeated statement under a name, which PgBouncer may not know on the next connection.
            cursor.execute(sql, **{"prepare": False} if is_psycopg else {})
            yield cursor

    def run(self, sql: str) -> int:
        with self._result(sql) as cursor:
            self.look()
            return int(cursor.rowcount)

    def _value(self, sql: str) -> str | None:
        """Returns the first value of a query. Unlike `run`, this doesn't end the implicit transaction of a pipeline."""
        with self._result(sql) as cursor:
            return first_value(cursor.fetchall())

    def begin(self) -> bool:
        if self._can_begin_with_check():
            self._owes_begin = True
            return True
        self.run("BEGIN")
        # Inside `with connection:`, psycopg2 begins a transaction even in autocommit mode, and commits it at the end.
        return not (self.raw.autocommit and getattr(self.driver, "status", None) == PSYCOPG2_HAS_BEGUN)

    def is_standby(self) -> bool:
        was_open = self.in_transaction()
        self.was_standby = self.run("SELECT 1 WHERE pg_catalog.pg_is_in_recovery()") == 1
        if not was_open and self.in_transaction():
            self.end("rollback")
        return self.was_standby

    def postpones_claim(self) -> bool:
        # On a primary, the question would cost a round trip, and take the transaction's snapshot before the claim.
        return self.was_standby and self.is_standby()

    def claim(self, cluster: str, held: Held | Sequencer) -> None:
        try:
            with watch_spare(self.address(), self._socket()) if self.is_spare else contextlib.nullcontext():
                self.was_standby = not self._begin_writable()
            if self.was_standby:
                self.end("rollback")
                return
            self.claim_inside(cluster, held)
            self.end("commit")
        except BaseException:
            self.abandon()
            raise

    def _begin_writable(self) -> bool:
        """Returns false on a standby. This overrides `default_transaction_read_only` on a primary."""
        if self.raw.autocommit:
            self.run("BEGIN")
        try:
            self.run("SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE")
        except Exception as error:
            if sqlstate_of(error) != NOT_DURING_RECOVERY:
                raise
            return False
        return True

    def _socket(self) -> int:
        driver = self.driver
        return int(driver.fileno() if hasattr(driver, "fileno") else driver._transport.get_extra_info("socket").fileno())

    def note_release(self) -> None:
        if not self.has_failed():
            self.run("SELECT set_config('palisade.released', current_setting('palisade.shared', true), true)")

    def claim_inside(self, cluster: str, held: Held | Sequencer) -> None:
        self.call("palisade_claim", cluster, held)

    def _keeps_snapshot(self) -> bool:
        # Unlike a query, SHOW takes no snapshot.
        return self._value("SHOW transaction_isolation") in ("repeatable read", "serializable")

    def blocks_claim(self, held: Held | Sequencer) -> bool:
        if self._keeps_snapshot():
            return False
        # The other connection must use the same marks, although it may have another search path.
        self._prefix(held)
        has_shared = f"strpos(current_setting('palisade.shared', true), ':{held.name.encode().hex()}:') > 0"
        return self.run(f"{HAS_CHANGED_MARKS} OR {has_shared}") == 1

    def require_fresh_reads(self) -> None:
        if self._keeps_snapshot():
            raise old_snapshot()

    def check(self, cluster: str, held: Held | Sequencer) -> bool:
        share = self._prefix(held) + _function_call("palisade_share", cluster, held)
        sql = f"SELECT {share} WHERE current_setting('transaction_read_only') = 'off'"
        with _postgres_errors(held):
            if self.is_pipelined():
                return self._value(sql) is not None
            if self._owes_begin:
                self._owes_begin = False
                return self._begin_with("BEGIN", sql) == 1
            if self._can_begin_with_check() and not self.raw.autocommit:
                return self._begin_with(self.raw._get_tx_start_command().decode(), sql) == 1
            return self.run(sql) == 1

    def _can_begin_with_check(self) -> bool:
        """Returns whether this is an idle connection of psycopg 3, with the private members that `_begin_with` needs."""
        raw = self.raw
        is_known = self.driver is raw and hasattr(raw, "_get_tx_start_command")
        return is_known and not self.in_transaction() and not self.is_pipelined()

    def _begin_with(self, begin: str, sql: str) -> int:
        """Works like `run`, but sends BEGIN in the same text. So the check adds no round trip."""
        from psycopg import errors, generators

        raw = self.raw
        # A cursor would send its own BEGIN first, and costs more time than the check.
        with raw.lock:
            raw._check_connection_ok()
            raw.pgconn.send_query(f"{begin}; {sql}".encode("ascii" if sql.isascii() else raw.info.encoding))
            results = raw.wait(generators.execute(raw.pgconn))
        if failed := [result for result in results if result.error_message]:
            raise errors.error_from_result(failed[0], encoding=raw.info.encoding)
        return int(results[-1].ntuples)

    def call(self, function: str, cluster: str, held: Held | Sequencer) -> bool:
        """Returns whether a transaction is still open after the call."""
        with _postgres_errors(held):
            self.run(f"SELECT {self._prefix(held)}{_function_call(function, cluster, held)}")
        return self.in_transaction()

    @functools.cached_property
    def _schema_key(self) -> object:
        return ("schema", self.address())

    def _prefix(self, held: Held | Sequencer) -> str:
        if not notes_of(held).get(self._schema_key):
            notes_of(held)[self._schema_key] = prefix_of(self._value(FIND_SCHEMA))
        return str(notes_of(held)[self._schema_key])


def address_of(driver: Any) -> tuple[object, ...]:
    if hasattr(driver, "is_in_transaction"):
        return (driver._addr, driver._params.database, driver._params.user, str(driver._params.server_settings))
    info = driver.info
    return (info.host, info.port, info.dbname, info.user, info.options)


def prefix_of(schema: str | None) -> str:
    return f"{schema}." if schema else ""


def tuple_rows(_cursor: object) -> Any:
    """Replaces the program's row factory in psycopg 3."""
    return tuple


def first_value(rows: Sequence[Any]) -> str | None:
    if not rows:
        return None
    (value,) = rows[0].values() if isinstance(rows[0], Mapping) else rows[0]
    return value.decode() if isinstance(value, bytes) else str(value)


def _function_call(function: str, cluster: str, held: Held | Sequencer) -> str:
    token = token_argument(function, held, str(int(held.token)))
    return f"{function}({_text(cluster)}, {_text(held.name)}, {int(held.slot)}, {token})"


def token_argument(function: str, held: Held | Sequencer, token: str) -> str:
    """After a release, a setting gives the transactions of earlier holders more time for their commit."""
    if function == "palisade_share" or not is_after_release(held):
        return token
    return f"set_config('palisade.after_release', {token}::text, true)::bigint"


def _text(value: str) -> str:
    """Returns an expression for a text. The drivers have different placeholders, and hex needs no quoting."""
    if PLAIN_TEXT.fullmatch(value):
        return f"'{value}'::text"
    return f"convert_from(decode('{value.encode().hex()}', 'hex'), 'UTF8')"


def _texts(values: Sequence[str]) -> str:
    return f"ARRAY[{', '.join(map(_text, values))}]::text[]"


@contextlib.contextmanager
def _postgres_errors(held: Held | Sequencer) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        # SQLAlchemy replaces the errors of asyncpg.
        original = error.__cause__ if hasattr(error.__cause__, "sqlstate") else error
        fields: Any = getattr(original, "diag", original)
        message = getattr(fields, "message_primary", None) or str(error)
        match getattr(fields, "sqlstate", None):
            case "PF412":
                # postgres.sql raises PF412 for a stale token, and PF500 for an unsafe setting.
                detail = getattr(fields, "message_detail", None) or fields.detail
                raise _stale(held, json.loads(detail)["mark"]) from error
            case "PF500":
                raise _unsafe(message) from error
            case "PF400":
                raise _malformed(message) from error
            case "PF428":
                raise _no_claim(held) from error
            case "42883" if "palisade_share" in message:
                raise _no_share() from error
            case "42883" | "42P01" | "3F000":  # The function, the table or the schema is missing.
                raise _no_marks() from error
            case "40001" | "40P01" | "55P03":  # These are a serialization failure, a deadlock and a lock timeout.
                raise _contended() from error
        raise
