"""Checks that each kind of connection is discarded if the fence can't clean it up."""

import asyncio
import contextlib
import importlib

import mysql.connector
import pymysql
import pytest
import test_sessions
from cluster import wait_until
from sqlalchemy import URL
from sqlalchemy.ext.asyncio import create_async_engine
from test_sessions import insert, value

shop = test_sessions.shop


@pytest.fixture
def failing_removal(shop, monkeypatch):
    shop.fences.MysqlFence(shop.name, cluster=shop.client.cluster_id()).protect(shop.connect(), "orders")
    monkeypatch.setattr(importlib.import_module("palisade_locks.fence._mysql"), "RESTORE_SESSION", "SELECT missing()")


@pytest.mark.parametrize("connect", [test_sessions.Shop.connect, test_sessions.forwarded, test_sessions.from_connector_pool])
def test_plain_connection_cannot_write_after_a_failed_removal(shop, failing_removal, connect):
    db = connect(shop)
    with shop.scope(db):
        value(db, insert(1))
        db.commit()
    with pytest.raises((pymysql.Error, mysql.connector.Error)):
        value(db, insert(2))
        db.commit()
    assert shop.store.ids() == [1]
    # Connector/Python resets the session when a connection returns to its pool.
    with contextlib.suppress(mysql.connector.Error):
        shop.stack.close()


def test_async_engine_replaces_its_connection(shop, failing_removal):
    async def main():
        address = shop.address | {"db": shop.store.address["database"]}
        engine = create_async_engine("mysql+aiomysql://", connect_args=address, pool_size=1)
        with shop.scope(engine):
            async with engine.begin() as db:
                await db.exec_driver_sql(insert(1))
        with pytest.raises(Exception, match="no current token"):
            async with engine.begin() as db:
                await db.exec_driver_sql(insert(2))
        await engine.dispose()

    asyncio.run(main())
    assert shop.store.ids() == [1]


def test_failed_rollback_leaves_no_write_to_commit(shop):
    class FailingRollback(pymysql.Connection):
        def rollback(self):
            raise pymysql.OperationalError("the rollback has failed")

    db = shop.stack.enter_context(FailingRollback(**shop.address, database=shop.store.address["database"]))
    with pytest.raises(Exception, match="hold_max"), shop.client.lock(shop.name, hold_max=3) as held, shop.fence.attach(db, held):
        value(db, insert(1))
        wait_until(lambda: not held.remaining, "the lock is lost")
        db.commit()
    pytest.raises(pymysql.Error, db.commit)
    assert shop.store.ids() == []


@pytest.mark.parametrize(
    ("shop", "driver"),
    [("postgres", "postgresql+asyncpg"), ("postgres", "postgresql+psycopg_async"), ("mysql", "mysql+aiomysql")],
    indirect=["shop"],
)
def test_async_engine_learns_that_a_claim_has_ended_its_session(shop, driver, cluster):
    def take_over(held):
        cluster.run("admin", "break", shop.name, "--yes", "--lock-delay", "0s")
        wait_until(lambda: not held.remaining, "the lock is lost")
        db = shop.connect()
        with shop.scope(db):
            value(db, insert(2))
            db.commit()

    async def main():
        engine = create_async_engine(URL.create(driver, shop.address["user"], None, **server))
        async with engine.connect() as db:
            with pytest.raises(Exception, match="(?i)broke"), shop.scope(engine) as held:
                await db.exec_driver_sql(insert(1))
                take_over(held)
                await db.commit()
            assert db.invalidated
        await engine.dispose()

    server = {name: shop.store.address[name] for name in ("host", "port", "database")}
    asyncio.run(main())
    assert shop.store.ids() == [2]
