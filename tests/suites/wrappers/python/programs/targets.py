"""The targets of `attach`. Each function yields a target, and a function that commits a statement through the value of the block.

The databases are reached through Unix sockets, so the programs need no network.
"""

import asyncio
import contextlib
import functools
import os
import sqlite3

import asyncpg
import django.conf
import django.db
import psycopg
import psycopg2
import psycopg_pool
import pymysql
import sqlalchemy

MYSQL = {"unix_socket": os.environ["MYSQL_SOCKET"], "user": "root", "database": os.environ["MYSQL_DATABASE"]}
SQLITE = os.environ["SQLITE_FILE"]
django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}})
django.setup()


def with_cursor(db, sql):
    db.cursor().execute(sql)
    db.commit()


def with_chained_calls(db, sql):
    db.execute("SELECT 1").execute(sql)
    db.commit()


def with_own_cursor(db, sql):
    psycopg.ClientCursor(db).execute(sql)
    db.commit()


def with_engine(engine, sql):
    with engine.begin() as db:
        db.exec_driver_sql(sql)


def with_pool(pool, sql):
    with pool.connection() as db:
        db.execute(sql)


async def with_async_cursor(db, sql):
    await db.cursor().execute(sql)
    await db.commit()


async def with_async_pool(pool, sql):
    async with pool.connection() as db:
        await db.execute(sql)


async def with_asyncpg(target, sql):
    await target.fetch(sql)


@contextlib.contextmanager
def plain(connect, write=with_cursor):
    with contextlib.closing(connect()) as db:
        yield db, write


@contextlib.contextmanager
def engine(url, **options):
    engine = sqlalchemy.create_engine(url, connect_args=options)
    yield engine, with_engine
    engine.dispose()


@contextlib.contextmanager
def pool():
    with psycopg_pool.ConnectionPool(min_size=1) as pool:
        yield pool, with_pool


@contextlib.contextmanager
def in_django():
    yield django.db.connection, lambda db, sql: db.cursor().execute(sql)
    django.db.connection.close()


@contextlib.contextmanager
def in_loop(connect, write):
    async def wait_for(call, *arguments):
        return await call(*arguments)

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        target = loop.run_until_complete(wait_for(connect))
        yield target, lambda *arguments: loop.run_until_complete(write(*arguments))
        loop.run_until_complete(wait_for(target.close))


async def open_async_pool():
    pool = psycopg_pool.AsyncConnectionPool(min_size=1, open=False)
    await pool.open()
    return pool


# An agent may replace `connect` later, so each entry looks it up again.
TARGETS = {
    "postgres": {
        "psycopg": lambda: plain(psycopg.connect),
        "psycopg-own-cursor": lambda: plain(psycopg.connect, with_own_cursor),
        "psycopg-pool": pool,
        "psycopg-async": lambda: in_loop(psycopg.AsyncConnection.connect, with_async_cursor),
        "psycopg-async-pool": lambda: in_loop(open_async_pool, with_async_pool),
        "psycopg2": lambda: plain(functools.partial(psycopg2.connect, "")),
        "asyncpg": lambda: in_loop(asyncpg.connect, with_asyncpg),
        "asyncpg-pool": lambda: in_loop(functools.partial(asyncpg.create_pool, min_size=1), with_asyncpg),
        "engine-psycopg": lambda: engine("postgresql+psycopg://"),
        "engine-psycopg2": lambda: engine("postgresql+psycopg2://"),
        "django": in_django,
    },
    "mysql": {
        "pymysql": lambda: plain(functools.partial(pymysql.connect, **MYSQL)),
        "engine-pymysql": lambda: engine("mysql+pymysql://", **MYSQL),
    },
    "sqlite": {
        "sqlite3": lambda: plain(functools.partial(sqlite3.connect, SQLITE)),
        "sqlite3-chained": lambda: plain(functools.partial(sqlite3.connect, SQLITE), with_chained_calls),
        "engine-sqlite3": lambda: engine(f"sqlite:///{SQLITE}"),
    },
}
