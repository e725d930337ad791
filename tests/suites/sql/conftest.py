"""Gives each test of PostgreSQL and MySQL a database of its own."""

import contextlib
import itertools

import databases
import psycopg
import pymysql
import pytest
from mysql_common import close, fence, protect, run
from postgres_common import TEMPLATE, install_beside_orders

numbers = itertools.count()


@pytest.fixture(scope="session")
def postgres():
    with databases.postgres() as folder:
        with psycopg.connect(host=folder, user="postgres", autocommit=True) as db:
            db.execute("CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; CREATE ROLE batch LOGIN")
        with Database(folder, TEMPLATE) as template:
            install_beside_orders(template)
        yield folder


class Database(contextlib.ExitStack):
    """Calling it returns a new connection, whose timeout only ends a test that hangs. The first call creates the database."""

    def __init__(self, folder, name):
        super().__init__()
        self.folder, self.name, self.exists = folder, name, False

    def __call__(self, user="postgres", database=None, hold=None):
        if not self.exists:
            self.create()
        options = "-c statement_timeout=60s" + (f" -c palisade.hold={hold}" if hold else "")
        db = psycopg.connect(host=self.folder, user=user, dbname=database or self.name, autocommit=True, options=options)
        return self.enter_context(contextlib.closing(db))

    def create(self, template="template1"):
        self.exists = True
        self(database="postgres").execute(f"CREATE DATABASE {self.name} TEMPLATE {template}")
        self().execute("GRANT ALL ON SCHEMA public TO PUBLIC")


@pytest.fixture
def connect(postgres):
    """Returns a function that connects to a new, empty database."""
    with Database(postgres, f"test{next(numbers)}") as database:
        yield database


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
