"""Checks whose open transaction a claim waits for, and what a scope does on a replica and leaves on a pooled connection."""

import asyncio
import contextlib
import importlib
import itertools
import os
import time
from concurrent.futures import ThreadPoolExecutor

import greenlet
import psycopg
import pymysql
import pytest
from actors import built
from cluster import REPOSITORY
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
@pytest.mark.parametrize("owner", ["event loop", "greenlet"])
def test_other_work_of_the_same_thread_keeps_its_grace(shop, owner):
    first, later = shop.connect(), shop.connect()

    def write(db, number):
        with shop.scope(db):
            value(db, insert(number))

    async def write_in_loop():
        write(first, 1)

    asyncio.run(write_in_loop()) if owner == "event loop" else greenlet.greenlet(write).switch(first, 1)
    with ThreadPoolExecutor(1) as thread:
        commit = thread.submit(lambda: time.sleep(WORK_SECONDS) or first.commit())
        write(later, 2)
        commit.result()
    later.commit()
    assert shop.store.ids() == [1, 2]
