"""Gives each test of PostgreSQL a database of its own."""

import contextlib
import itertools

import databases
import psycopg
import pytest

numbers = itertools.count()


@pytest.fixture(scope="session")
def postgres():
    with databases.postgres() as folder:
        with psycopg.connect(host=folder, user="postgres", autocommit=True) as db:
            db.execute("CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; CREATE ROLE batch LOGIN")
        yield folder


@pytest.fixture
def connect(postgres):
    """Returns a function that connects to a new, empty database. Its timeout only ends a test that hangs."""
    name = f"test{next(numbers)}"
    with contextlib.ExitStack() as stack:

        def connect(user="postgres", database=name, hold=None):
            options = "-c statement_timeout=60s" + (f" -c palisade.hold={hold}" if hold else "")
            db = psycopg.connect(host=postgres, user=user, dbname=database, autocommit=True, options=options)
            return stack.enter_context(contextlib.closing(db))

        connect(database="postgres").execute(f"CREATE DATABASE {name}")
        connect().execute("GRANT ALL ON SCHEMA public TO PUBLIC")
        yield connect
