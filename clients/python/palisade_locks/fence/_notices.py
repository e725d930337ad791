"""Passes on the notes that the fence in PostgreSQL sends during a test run. The drivers would drop them.

Tests also write through connections that no block has seen. So under a private cluster, this hooks all connections.
"""

import functools
import gc
import importlib
from collections.abc import Callable
from typing import Any

from .. import _test_run
from . import _patches


def listen_in_tests() -> None:
    if _test_run.is_running():
        _listen()


@functools.cache
def _listen() -> None:
    for package, listen in (("psycopg", _to_psycopg), ("psycopg2", _to_psycopg2), ("asyncpg", _to_asyncpg)):
        try:
            driver = importlib.import_module(package)
        except ImportError:
            continue
        listen(driver)


def instances_of(kind: type) -> list[Any]:
    # `isinstance` would evaluate each lazy object of a framework.
    return [each for each in gc.get_objects() if issubclass(type(each), kind)]


def _pass_on(message: str | None) -> None:
    if message and _test_run.START in message:
        _test_run.tell(message[message.index(_test_run.START) :].splitlines()[0])


def _after(patch: _patches.Patch, owner: Any, name: str, action: Callable[..., None]) -> None:
    """Makes a function also call `action`, with its result and its arguments."""

    def call(original: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        result = original(*arguments, **named)
        action(result, *arguments)
        return result

    patch.wrap(owner, name, call)


def _to_psycopg(driver: Any) -> None:
    def add_handler(connection: Any) -> None:
        connection.add_notice_handler(lambda notice: _pass_on(notice.message_primary))

    _after(_patches.PSYCOPG_NOTES, driver.BaseConnection, "__init__", lambda _, connection, *rest: add_handler(connection))
    for connection in instances_of(driver.BaseConnection):
        add_handler(connection)


class Notices(list[str]):
    def append(self, notice: str) -> None:
        _pass_on(notice)
        super().append(notice)


def _to_psycopg2(driver: Any) -> None:
    def replace_list(connection: Any, *_: object) -> None:
        if type(connection.notices) is list:
            _patches.PSYCOPG2_NOTICES.install(connection, "notices", Notices(connection.notices))

    _after(_patches.PSYCOPG2_NOTES, driver, "_connect", replace_list)
    for connection in instances_of(driver.extensions.connection):
        replace_list(connection)


def _to_asyncpg(driver: Any) -> None:
    def pass_on(_result: None, _connection: Any, fields: dict[str, str], *_: object) -> None:
        _pass_on(fields.get("M"))

    # A pool removes the listeners of each connection that it gets back, and warns about them.
    _after(_patches.ASYNCPG_NOTES, driver.Connection, "_process_log_message", pass_on)
