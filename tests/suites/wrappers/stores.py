"""Gives a test a database with the marks and the table `orders`, and direct access to it. The table has no triggers."""

import contextlib
import functools
import itertools
import os
import sqlite3

import psycopg
import pymysql
import pytest
from cluster import REPOSITORY
from releases import source

numbers = itertools.count()
ORDERS = "CREATE TABLE orders (id int, body text)"
needs_current_sql = pytest.mark.skipif("PALISADE_SQL_RELEASE" in os.environ, reason="the released SQL lacks this fix")


def schema(store):
    """Returns the current SQL, or that of the commit in PALISADE_SQL_RELEASE."""
    release = os.environ.get("PALISADE_SQL_RELEASE")
    return ((source(release) if release else REPOSITORY) / f"crates/fence/src/adapters/{store}.sql").read_text()


def new_database(port, name):
    """Creates an empty database in PostgreSQL, and returns its variables."""
    with psycopg.connect(host="127.0.0.1", port=port, user="postgres", autocommit=True) as db:
        db.execute(f"CREATE DATABASE {name}")
    return {"PGHOST": "127.0.0.1", "PGPORT": str(port), "PGUSER": "postgres", "PGDATABASE": name}


class Store:
    """`address` has the fields of an actor's `open`."""

    def sql(self, statement, *values):
        with contextlib.closing(self.db.cursor()) as cursor:
            cursor.execute(statement, *([values] if values else []))
            return [row[0] for row in cursor.fetchall()] if cursor.description else []

    def ids(self):
        return self.sql("SELECT id FROM orders ORDER BY id")

    def marks(self):
        return self.sql("SELECT mark FROM palisade_marks ORDER BY mark")

    def freeze(self, connection, *hold):
        """Leaves a checked transaction open on a connection from `connect`."""
        cursor = connection.cursor()
        cursor.execute("BEGIN")
        cursor.execute(f"{'CALL' if self.kind == 'mysql' else 'SELECT'} palisade_admit(%s, %s, %s, %s)", hold)

    def close(self):
        self.db.close()


class Postgres(Store):
    kind = "postgres"

    def __init__(self, port, actors_port=None, suffix=""):
        name = f"shop{next(numbers)}{suffix}"
        server = {"host": "127.0.0.1", "port": port, "user": "postgres"}
        self.variables = new_database(port, name)
        self.connect = functools.partial(psycopg.connect, **server, dbname=name, autocommit=True)
        self.db = self.connect()
        self.address = server | {"store": self.kind, "database": name, "port": actors_port or port}
        self.sql(schema(self.kind))
        self.sql(ORDERS)

    def claim(self, *hold):
        self.sql("SELECT palisade_claim(%s, %s, %s, %s)", *hold)


class Mysql(Store):
    kind = "mysql"

    def __init__(self, port):
        name = f"shop{next(numbers)}"
        server = {"host": "127.0.0.1", "port": port, "user": "root"}
        self.connect = functools.partial(pymysql.connect, **server, database=name, autocommit=True)
        self.db = pymysql.connect(**server, autocommit=True)
        self.address = server | {"store": self.kind, "database": name}
        statements = schema(self.kind).split("DELIMITER //")[1].split("//\n")[:-1]
        for statement in (f"CREATE DATABASE {name}", f"USE {name}", *statements, ORDERS):
            self.sql(statement)

    def claim(self, *hold):
        self.sql("CALL palisade_claim(%s, %s, %s, %s)", *hold)


class Sqlite(Store):
    kind = "sqlite"

    def __init__(self, folder):
        path = str(folder / f"shop{next(numbers)}.db")
        self.db = sqlite3.connect(path, isolation_level=None, timeout=30)
        self.address = {"store": self.kind, "database": path, "host": "", "port": 0, "user": ""}
        self.db.executescript(schema(self.kind) + ORDERS)

    def claim(self, *hold):
        self.sql("INSERT INTO palisade_admit VALUES (?, ?, ?, ?)", *hold)
