"""Gives each test of PostgreSQL and MySQL a database of its own."""

import contextlib
import itertools

import databases
import psycopg
import pymysql
import pytest
from mysql_common import close, fence, protect, run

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


@pytest.fixture(scope="session")
def socket():
    with databases.mysql() as socket:
        yield socket


@pytest.fixture
def empty(socket):
    """Returns a function that connects to a new database of MySQL or MariaDB, which has only the table `orders`."""
    name = f"test{next(numbers)}"
    with contextlib.ExitStack() as stack:

        def connect(driver=pymysql, **options):
            db = driver.connect(**{"unix_socket": socket, "user": "root", "database": name} | options)
            stack.callback(close, db)
            return db

        connect.name = name
        run(connect(database=None), f"CREATE DATABASE {name}")
        run(
            connect(autocommit=True),
            "CREATE TABLE orders (id int, paid boolean, body longtext)",
            "INSERT INTO orders (id) VALUES (7)",
        )
        yield connect


@pytest.fixture
def shop(empty):
    """Works like `empty`, but the database has the marks, and the protected table `orders` has the rows 0 to 7."""
    db = empty(autocommit=True)
    fence.create(db)
    run(db, "ALTER TABLE orders ADD PRIMARY KEY (id)", "INSERT INTO orders (id) VALUES (0), (1), (2), (3), (4), (5), (6)")
    protect(db)
    return empty
