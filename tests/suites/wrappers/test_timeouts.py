"""A holder whose role has short timeouts takes over from a frozen one. tests/suites/sql has the other combinations."""

import contextlib

import psycopg
import pymysql
import pytest
from program import Program, insert
from stores import needs_current_sql

pytestmark = needs_current_sql


@pytest.fixture
def impatient_store(kind, new_store):
    """Yields a database whose new connections have short timeouts."""
    store = new_store()
    if kind == "mysql":
        store.sql("SET GLOBAL innodb_lock_wait_timeout = 1, GLOBAL lock_wait_timeout = 1")
    else:
        for setting in ("lock_timeout = '50ms'", "statement_timeout = '3s'"):
            store.sql(f"ALTER ROLE postgres IN DATABASE {store.address['database']} SET {setting}")
    yield store
    if kind == "mysql":
        store.sql("SET GLOBAL innodb_lock_wait_timeout = DEFAULT, GLOBAL lock_wait_timeout = DEFAULT")


@pytest.mark.stores("postgres", "mysql")
def test_takeover_succeeds_under_short_timeouts(language, impatient_store, start):
    store = impatient_store
    program = Program(start(language), store, scoped=True)
    # The second hold follows a release, so its claim asks for the grace period.
    for number in (1, 2):
        hold = program.lock(f"timeouts-{language}-{store.kind}")
        with contextlib.closing(store.connect()) as frozen:
            store.freeze(frozen, hold.cluster, hold.name, 0, hold.token - 1)
            hold.execute(insert(number))
            with pytest.raises((psycopg.Error, pymysql.Error)):
                frozen.cursor().execute("COMMIT")
        hold.release()
    assert store.ids() == [1, 2]
