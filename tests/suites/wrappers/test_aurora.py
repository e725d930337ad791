"""A reader of Aurora MySQL has `innodb_read_only` on and `read_only` off. A local server with these settings stands in for it."""

import contextlib
import signal

import databases
import pytest
from cluster import free_port
from program import Program, insert
from stores import Mysql

pytestmark = pytest.mark.stores("mysql")


def create_database(folder, port):
    """Returns a database with one order. A read-only InnoDB can't recover from a crash, so the server shuts down cleanly."""
    with databases.mysql_server(folder, port, stop=signal.SIGTERM), contextlib.closing(Mysql(port)) as store:
        store.sql(insert(1))
    return store


@pytest.fixture(scope="module")
def reader():
    port = free_port()
    with databases.mysql_folder() as folder:
        store = create_database(folder, port)
        with databases.mysql_server(folder, port, options=["--innodb-read-only"]):
            yield store


@pytest.mark.parametrize("scoped", [True, False])
def test_read_only_transaction_works_on_a_reader(language, kind, reader, start, scoped):
    db = Program(start(language), reader, scoped=scoped).lock().connect()
    for _ in range(2):
        assert db.execute("START TRANSACTION READ ONLY", "SELECT id FROM orders") == ["1"]
        db.execute("COMMIT")


def test_write_on_a_reader_is_explained(language, kind, reader, start):
    hold = Program(start(language), reader, scoped=True).lock()
    answer = hold.actor.ask("execute", hold=hold.label, sql=insert(2))
    assert "replica" in answer["message"]
