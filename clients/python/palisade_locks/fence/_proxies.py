"""Stand-ins for a driver's connection and cursors, which send each statement through a `Gate`."""

import contextlib
import functools
import itertools
import re
from collections.abc import Callable, Iterator
from typing import Any, Self

from ._errors import refused
from ._gate import Gate
from ._patches import unwrapped

# These reach the database without a statement, or end the transaction unseen.
UNCHECKABLE = frozenset(
    {"_start_query", "lobject", "tpc_begin", "tpc_prepare", "tpc_commit", "blobopen", "deserialize"}
    | {"cmd_query_iter", "cmd_stmt_execute", "select_db", "run_async", "driver_connection"}
)
# These can commit, or replace the connection.
RESETTING = frozenset({"autocommit", "ping", "connect", "reconnect", "reset", "reset_session", "set_isolation_level"})
# The methods of a cursor whose first argument is a statement, and its names in the drivers.
EXECUTING = frozenset({"execute", "executemany", "copy_expert"})
STATEMENT_NAMES = ("query", "sql", "operation", "statement")
# The methods of a cursor that build their own statement, and an equivalent of it.
BUILDING = {"callproc": "CALL", "copy_from": "COPY", "copy_to": "COPY"}


def text_of(gate: Gate, method: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> Callable[[], str]:
    """Returns a function that finds the statement in the arguments of a method."""

    def text() -> str:
        if method in BUILDING:
            return BUILDING[method]
        statement = arguments[0] if arguments else next((named[name] for name in STATEMENT_NAMES if name in named), None)
        if hasattr(statement, "as_string"):
            statement = statement.as_string(gate.link.driver)  # type: ignore[union-attr]
        if isinstance(statement, bytes | bytearray):
            return statement.decode(errors="replace")
        if not isinstance(statement, str):
            raise refused(f"a statement of the type {type(statement).__name__}", "Pass it as a string.")
        return statement

    return text


def _statements_of(script: str) -> Iterator[str]:
    from sqlite3 import complete_statement

    start = 0
    for semicolon in re.finditer(";", script):
        if complete_statement(statement := script[start : semicolon.end()]):
            yield statement
            start = semicolon.end()
    yield script[start:]


class Proxy:
    _raw: Any
    _gate: Gate

    def __init__(self, raw: Any, gate: Gate) -> None:
        vars(self).update(_raw=raw, _gate=gate)

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._raw, name)
        if name in UNCHECKABLE and self._gate.is_active():
            raise refused(f"`{name}`")
        return value

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._raw, name, value)


class FencedCursor(Proxy):
    # The rows of a lone statement. MySQL and SQLite can't commit while rows are unread.
    _rows: Iterator[Any] | None = None

    def __getattr__(self, name: str) -> Any:
        value = super().__getattr__(name)
        if name in EXECUTING or name in BUILDING:
            return functools.partial(self._execute, name)
        if name in ("copy", "stream", "executescript"):
            return getattr(self, f"_{name}")
        return FencedConnection(value, self._gate) if name == "connection" and value is not None else value

    # Frameworks use the next members for each statement, and `__getattr__` is slow.
    def execute(self, /, *arguments: Any, **named: Any) -> Any:
        return self._execute("execute", *arguments, **named)

    @property
    def description(self) -> Any:
        return self._raw.description

    @property
    def rowcount(self) -> Any:
        return self._raw.rowcount

    def close(self) -> Any:
        return self._raw.close()

    def _execute(self, method: str, /, *arguments: Any, **named: Any) -> Any:
        vars(self)["_rows"] = None
        with self._gate.statement(text_of(self._gate, method, arguments, named)) as is_lone:
            result = getattr(self._raw, method)(*arguments, **named)
            if is_lone and self._gate.link.STORE != "postgres" and self._raw.description:
                vars(self)["_rows"] = iter(self._raw.fetchall())
        # The proxy of an agent may return the cursor inside it, whose statements would skip the gate.
        return self if result is self._raw or unwrapped(result) is unwrapped(self._raw) else result

    @contextlib.contextmanager
    def _copy(self, *arguments: Any, **named: Any) -> Iterator[Any]:
        with self._gate.statement(text_of(self._gate, "copy", arguments, named)), self._raw.copy(*arguments, **named) as copy:
            yield copy

    def _stream(self, *arguments: Any, **named: Any) -> Iterator[Any]:
        with self._gate.statement(text_of(self._gate, "stream", arguments, named)):
            yield from self._raw.stream(*arguments, **named)

    def _executescript(self, script: str) -> Self:
        """Commits like `sqlite3`, and then runs one statement at a time."""
        connection = self._raw.connection
        if not isinstance(getattr(connection, "autocommit", None), bool):
            self._gate.end("commit")
        elif connection.in_transaction:
            raise refused("`executescript` in this transaction", "Send one statement at a time.")
        level = connection.isolation_level
        connection.isolation_level = None
        try:
            for statement in _statements_of(script):
                self.execute(statement).fetchall()
        finally:
            if level is not None:
                connection.isolation_level = level
        return self

    def fetchone(self) -> Any:
        return self._raw.fetchone() if self._rows is None else next(self._rows, None)

    def fetchmany(self, size: int | None = None) -> Any:
        size = self._raw.arraysize if size is None else size
        rows = [] if self._rows is None else list(itertools.islice(self._rows, size))
        # Django reads until it gets the driver's own empty value, which is a tuple in MySQL.
        return rows or self._raw.fetchmany(size)

    def fetchall(self) -> Any:
        return self._raw.fetchall() if self._rows is None else list(self._rows)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._raw if self._rows is None else self._rows)

    def __next__(self) -> Any:
        return next(self._raw if self._rows is None else self._rows)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._raw.close()


class FencedConnection(Proxy):
    def __getattr__(self, name: str) -> Any:
        value = super().__getattr__(name)
        if name in ("execute", "executemany", "executescript"):
            return lambda *arguments, **named: self._execute(name, arguments, named)
        if name in ("query", "cmd_query", "begin", "start_transaction"):
            return functools.partial(self._send, name)
        if name == "transaction":
            return lambda *arguments, **named: self._gate.block(self._gate.link.own(name)(*arguments, **named))
        if name in RESETTING and callable(value):
            return functools.partial(self._reset, name)
        return value

    def __setattr__(self, name: str, value: Any) -> None:
        super().__setattr__(name, value)
        self._gate.forget_check()

    def cursor(self, *arguments: Any, **named: Any) -> FencedCursor:
        # An agent sees only the statements of the cursors that its proxy has created.
        create = self._raw.cursor if hasattr(self._raw, "__wrapped__") else self._gate.link.own("cursor")
        return FencedCursor(create(*arguments, **named), self._gate)

    def commit(self) -> None:
        self._gate.end("commit")

    def rollback(self) -> None:
        self._gate.end("rollback")

    def close(self) -> None:
        try:
            self._gate.link.own("close")()
        finally:
            self._gate.close()

    def _execute(self, method: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> Any:
        return getattr(self.cursor(), method)(*arguments, **named)

    def _send(self, method: str, /, *arguments: Any, **named: Any) -> Any:
        text = text_of(self._gate, method, arguments, named) if method.endswith("query") else lambda: "BEGIN"
        with self._gate.statement(text) as is_lone:
            # Connector/Python can't commit before its cursor has read the rows.
            if is_lone and method == "cmd_query":
                raise refused("this cursor in autocommit mode", "Call `cursor()` inside the fenced scope.")
            return self._gate.link.own(method)(*arguments, **named)

    def _reset(self, method: str, /, *arguments: Any, **named: Any) -> Any:
        try:
            with self._gate.unchecked():
                return self._gate.link.own(method)(*arguments, **named)
        finally:
            self._gate.link.look()

    def __enter__(self) -> Self:
        self._raw.__enter__()
        return self

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> Any:
        try:
            # The block of a MySQL connection only closes it.
            if self._gate.link.STORE != "mysql":
                self._gate.end("rollback" if kind else "commit")
        finally:
            self._raw.__exit__(kind, *rest)
