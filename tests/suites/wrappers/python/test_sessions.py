"""Checks whose open transaction a claim waits for, and what a scope does on a replica and leaves on a pooled connection."""

import asyncio
import contextlib
import importlib
import itertools
import os
import time
from concurrent.futures import ThreadPoolExecutor

import asyncpg
import databases
import greenlet
import mysql.connector
import psycopg
import psycopg2
import pymysql
import pytest
from actors import built
from cluster import REPOSITORY, free_port
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from stores import Mysql, Postgres

GRACE_SECONDS = 30
# A claim ends a transaction without a grace period after 1 s.
WORK_SECONDS = 2.5
TIMEOUT = "SELECT @@idle_write_transaction_timeout"
only_mariadb = pytest.mark.skipif("PALISADE_MYSQLD" in os.environ, reason="only MariaDB has this timeout")
numbers = itertools.count()


def insert(number):
    return f"INSERT INTO orders (id) VALUES ({number})"


def value(db, sql):
    cursor = db.cursor()
    cursor.execute(sql)
    return next(iter(cursor.fetchall() if cursor.description else ()), (None,))[0]


class Shop:
    def __init__(self, store, cluster, stack):
        self.fences = importlib.import_module("palisade_locks.fence")
        self.client = importlib.import_module("palisade_locks").connect(context=cluster.context, ttl=60)
        self.fence = (self.fences.MysqlFence if store.kind == "mysql" else self.fences.PostgresFence)("*")
        self.name = f"sessions/{next(numbers)}"
        self.store = store
        self.stack = stack
        self.address = {name: store.address[name] for name in ("host", "port", "user")}

    def connect(self, **options):
        connect, name = (pymysql.connect, "database") if self.store.kind == "mysql" else (psycopg.connect, "dbname")
        db = connect(**self.address | {name: self.store.address["database"]} | options)
        return self.stack.enter_context(contextlib.closing(db))

    @contextlib.contextmanager
    def scope(self, target):
        with self.client.lock(self.name) as held, self.fence.attach(target, held):
            yield held


@pytest.fixture
def shop(request, cluster, monkeypatch):
    monkeypatch.syspath_prepend(REPOSITORY / "clients/python")
    monkeypatch.syspath_prepend(built("python") / "packages")
    is_mysql = getattr(request, "param", "mysql") == "mysql"
    store = Mysql(request.getfixturevalue("mysql")) if is_mysql else Postgres(request.getfixturevalue("server")[1])
    with contextlib.closing(store), contextlib.ExitStack() as stack:
        yield Shop(store, cluster, stack)


both_servers = pytest.mark.parametrize("shop", ["postgres", "mysql"], indirect=True)


@both_servers
@pytest.mark.parametrize("has_other", [False, True])
def test_caller_waits_for_others_but_not_for_itself(shop, has_other):
    own, other, later = (shop.connect() for _ in range(3))

    def commit_slowly():
        time.sleep(WORK_SECONDS)
        other.commit()

    with ThreadPoolExecutor(1) as thread:
        with shop.scope(own) as held:
            value(own, insert(1))
            if has_other:
                with shop.fence.attach(other, held):
                    thread.submit(value, other, insert(2)).result()
        commit = thread.submit(commit_slowly if has_other else int)
        began = time.monotonic()
        with shop.scope(later):
            value(later, insert(3))
            later.commit()
        assert time.monotonic() - began < GRACE_SECONDS - 5
        commit.result()
    with pytest.raises((psycopg.OperationalError, pymysql.Error)):
        own.commit()
    assert shop.store.ids() == ([2, 3] if has_other else [3])


@pytest.mark.parametrize("shop", ["postgres"], indirect=True)
@pytest.mark.parametrize("owner", ["event loop", "greenlet", "executor of a loop"])
def test_other_work_of_the_same_thread_keeps_its_grace(shop, owner):
    first, later = shop.connect(), shop.connect()

    def write(db, number):
        with shop.scope(db):
            value(db, insert(number))

    async def write_in_loop():
        write(first, 1)

    async def write_in_executor(db, number):
        await asyncio.get_running_loop().run_in_executor(executor, write, db, number)

    executor = shop.stack.enter_context(ThreadPoolExecutor(1))
    if owner == "greenlet":
        greenlet.greenlet(write).switch(first, 1)
    else:
        asyncio.run(write_in_loop() if owner == "event loop" else write_in_executor(first, 1))
    with ThreadPoolExecutor(1) as thread:
        commit = thread.submit(lambda: time.sleep(WORK_SECONDS) or first.commit())
        asyncio.run(write_in_executor(later, 2)) if owner == "executor of a loop" else write(later, 2)
        commit.result()
    later.commit()
    assert shop.store.ids() == [1, 2]


@only_mariadb
@pytest.mark.parametrize("driver", ["pymysql", "mysql.connector"])
def test_plain_connection_gets_its_timeout_back(shop, driver):
    db = importlib.import_module(driver).connect(**shop.address, database=shop.store.address["database"], autocommit=True)
    shop.store.sql("CREATE TABLE numbered (id int AUTO_INCREMENT PRIMARY KEY)")
    with contextlib.closing(db):
        with shop.scope(db):
            value(db, "INSERT INTO numbered VALUES (NULL)")
            assert value(db, TIMEOUT) == 30
            value(db, "INSERT INTO numbered VALUES (NULL)")
        assert driver != "pymysql" or db.affected_rows() == 1
        assert (value(db, TIMEOUT), value(db, "SELECT last_insert_id()")) == (0, 2)


IN_DJANGO = f"""
import sys, django, pymysql, palisade_locks
from django.conf import settings
from django.db import connection, transaction
from palisade_locks.fence import MysqlFence
pymysql.install_as_MySQLdb()
address = dict(HOST="127.0.0.1", PORT=sys.argv[1], USER="root", NAME=sys.argv[2])
settings.configure(DATABASES=dict(default=dict(ENGINE="django.db.backends.mysql", **address)))
django.setup()
def show():
    with connection.cursor() as cursor:
        cursor.execute({TIMEOUT!r})
        print(*cursor.fetchone())
with transaction.atomic():
    with palisade_locks.connect().lock("django") as held, MysqlFence("django").attach(connection, held):
        show()
    show()
show()
"""


@only_mariadb
def test_django_gets_its_timeout_back(shop, run):
    assert run("-c", IN_DJANGO, str(shop.address["port"]), shop.store.address["database"]).split() == ["30", "30", "0"]


@only_mariadb
def test_async_engine_gets_its_timeout_back(shop):
    async def main():
        engine = create_async_engine("mysql+aiomysql://", connect_args=shop.address | {"db": shop.store.address["database"]})
        timeouts = []
        for scope in (shop.scope(engine), contextlib.nullcontext()):
            with scope:
                async with engine.begin() as db:
                    timeouts.append((await db.exec_driver_sql(TIMEOUT)).scalar())
        await engine.dispose()
        return timeouts

    assert asyncio.run(main()) == [30, 0]


@pytest.mark.parametrize("has_claimed", [False, True])
@pytest.mark.parametrize("begin", ["START TRANSACTION READ ONLY", "SET TRANSACTION READ ONLY"])
def test_mysql_replica_serves_only_read_only_transactions(shop, begin, has_claimed):
    with shop.client.lock(shop.name) as held:
        if has_claimed:
            with shop.fence.attach(primary := shop.connect(autocommit=True), held):
                value(primary, "SELECT 1")
        shop.store.sql("SET GLOBAL read_only = ON")
        shop.stack.callback(shop.store.sql, "SET GLOBAL read_only = OFF")
        with shop.fence.attach(db := shop.connect(), held):
            value(db, begin)
            assert [value(db, "SELECT count(*) FROM orders") for _ in range(2)] == [0, 0]
            db.commit()
            with pytest.raises(shop.fences.FenceError, match="replica"):
                value(db, "SELECT count(*) FROM orders")
            db.rollback()
            assert shop.store.marks() == [held.token] * has_claimed
            shop.store.sql("SET GLOBAL read_only = OFF")
            value(db, insert(1))
            db.commit()
    assert (shop.store.marks(), shop.store.ids()) == ([held.token], [1])


@pytest.mark.parametrize("shop", ["postgres"], indirect=True)
def test_claim_stays_due_until_the_standby_is_promoted(shop, server):
    async def read_with_asyncpg():
        db = await asyncpg.connect(**shop.address | {"port": port}, database=shop.store.address["database"])
        async with shop.fence.attach(db, held):
            assert [await db.fetchval("SELECT 1") for _ in range(2)] == [1, 1]
        await db.close()

    with databases.postgres_standby(*server, port := free_port()), shop.client.lock(shop.name) as held:
        asyncio.run(read_with_asyncpg())
        db, admin = shop.connect(port=port), shop.connect(port=port, autocommit=True)
        value(db, "SELECT 1")
        with shop.fence.attach(admin, held), pytest.raises(shop.fences.FenceError, match="standby"):
            value(admin, "VACUUM orders")
        with shop.fence.attach(db, held):
            assert value(db, "SELECT count(*) FROM orders") == 0
            db.commit()
            assert value(db, "SELECT count(*) FROM palisade_marks") == 0
            db.commit()
            assert value(admin, "SELECT pg_promote()")
            assert value(db, "SELECT mark FROM palisade_marks") == held.token


def write_twice_with_sqlalchemy(shop, driver, between):
    address = shop.address
    engine = create_engine(f"{driver}://{address['user']}@{address['host']}:{address['port']}/{shop.store.address['database']}")
    shop.stack.callback(engine.dispose)
    with shop.scope(engine) as held, engine.begin() as db:
        db.exec_driver_sql(insert(1))
        between(held)
        db.exec_driver_sql(insert(2))


def write_twice_with_psycopg2(shop, _, between):
    db = shop.stack.enter_context(contextlib.closing(psycopg2.connect(**shop.address, dbname=shop.store.address["database"])))
    with shop.scope(db) as held, db:
        value(db, insert(1))
        between(held)
        value(db, insert(2))


@pytest.mark.parametrize(
    ("shop", "write_twice", "driver"),
    [
        ("postgres", write_twice_with_sqlalchemy, "postgresql+psycopg"),
        ("postgres", write_twice_with_sqlalchemy, "postgresql+psycopg2"),
        ("mysql", write_twice_with_sqlalchemy, "mysql+pymysql"),
        ("postgres", write_twice_with_psycopg2, None),
    ],
    indirect=["shop"],
)
def test_failed_rollback_does_not_hide_the_loss(shop, write_twice, driver):
    """The client knows of the loss, and the next holder has terminated the session, so the rollback fails."""
    lock_lost = importlib.import_module("palisade_locks").LockLost

    def lose(held):
        with shop.fences.detached():
            shop.store.claim(shop.client.cluster_id(), held.name, 0, held.token + 1000)
            with pytest.raises(lock_lost):
                shop.fence.admit(shop.connect(), held)

    with pytest.raises(lock_lost):
        write_twice(shop, driver, lose)
    assert shop.store.ids() == []


@pytest.mark.parametrize("shop", ["mysql"], indirect=True)
def test_own_check_after_a_scope_keeps_its_token(shop):
    """The scope's token is removed before the next statement, which must not undo a check that the program has made since."""
    shop.fences.MysqlFence(shop.name, cluster=shop.client.cluster_id()).protect(shop.connect(), "orders")
    engine = create_engine(
        "mysql+pymysql://", creator=lambda: pymysql.connect(**shop.address, database=shop.store.address["database"])
    )
    shop.stack.callback(engine.dispose)
    with shop.client.lock(shop.name) as held, engine.connect() as db:
        with shop.fence.attach(engine, held), db.begin():
            db.exec_driver_sql(insert(1))
        with db.begin():
            shop.fence.share(db, held)
            db.exec_driver_sql(insert(2))
    assert shop.store.ids() == [1, 2]


class Forwarding:
    """Stands for a pool's handle, which forwards everything but has no `__wrapped__`."""

    def __init__(self, connection):
        self.connection = connection

    def __getattr__(self, name):
        return getattr(self.connection, name)


def forwarded(shop):
    return Forwarding(shop.connect())


def from_connector_pool(shop):
    database = shop.store.address["database"]
    return shop.stack.enter_context(mysql.connector.connect(**shop.address, database=database, pool_name=database, pool_size=1))


@pytest.mark.parametrize(
    ("shop", "connect"), [("postgres", forwarded), ("mysql", forwarded), ("mysql", from_connector_pool)], indirect=["shop"]
)
def test_connection_behind_a_pools_handle_is_fenced(shop, connect):
    db = connect(shop)
    with pytest.raises(shop.fences.StaleToken), shop.scope(db) as held:
        value(db, insert(1))
        db.commit()
        shop.store.claim(shop.client.cluster_id(), held.name, 0, held.token + 1000)
        value(db, insert(2))
    db.rollback()
    assert shop.store.ids() == [1]
