"""Checks the fences with real databases and drivers."""

import asyncio
import contextlib
import dataclasses
import sqlite3
from types import SimpleNamespace

import asyncpg
import psycopg
import psycopg2
import pytest
from cluster import wait_until
from support import ROOT, ended_hold, run

from palisade_locks import LockLost
from palisade_locks.fence import AsyncPostgresFence, Fence, FenceError, PostgresFence, Reporter, SqliteFence, StaleToken


@pytest.fixture(params=[sqlite3, psycopg, psycopg2], ids=lambda driver: driver.__name__)
def store(request, client, name, tmp_path):
    """Returns a fence and two connections, `db` and `other`. `other` fails instead of waiting for a database lock."""
    is_sqlite, cluster_id = request.param is sqlite3, client.cluster_id()
    address = tmp_path / "test.db" if is_sqlite else request.getfixturevalue("database_url")
    fence = (SqliteFence if is_sqlite else PostgresFence)(name, cluster=cluster_id)
    with contextlib.closing(request.param.connect(address)) as db, contextlib.closing(request.param.connect(address)) as other:
        fence.create(db)
        db.commit()
        execute(other, "PRAGMA busy_timeout = 0" if is_sqlite else "SET lock_timeout = 10")
        yield SimpleNamespace(fence=fence, db=db, other=other, is_sqlite=is_sqlite, cluster_id=cluster_id)


def execute(db, statement):
    with contextlib.closing(db.cursor()) as cursor:
        cursor.execute(statement)
    db.commit()


def test_schemas_equal_those_of_the_rust_adapters():
    adapters = ROOT / "../../crates/fence/src/adapters"
    for name in ("sqlite.sql", "sqlite_guard.sql", "postgres.sql", "mysql.sql"):
        copy = ROOT / "palisade_locks/fence" / name
        assert (adapters / name).read_text() == copy.read_text(), "copy the file to palisade_locks/fence"


def test_claim_rejects_the_earlier_holder(store, client, name):
    old, new = ended_hold(client, name), ended_hold(client, name)
    store.fence.admit(store.db, old)
    store.fence.claim(store.db, new)
    store.db.commit()
    with pytest.raises(StaleToken) as caught:
        store.fence.admit(store.db, old)
    assert (caught.value.presented, caught.value.lowest_accepted) == (old.token, new.token)
    store.db.rollback()
    # `old` remembers its rejection, so a second attempt fails with another error.
    with pytest.raises(FenceError, match="NOT_HOLDING"):
        store.fence.admit(store.db, old)
    store.fence.admit(store.db, new)


def test_writer_with_plain_sql_makes_a_holder_lose_its_lock(store, cluster, client, name):
    statement = "INSERT INTO palisade_admit VALUES" if store.is_sqlite else "SELECT palisade_admit"
    with pytest.raises(LockLost, match="STALE"), client.lock(name) as held:
        execute(store.db, f"{statement} {store.cluster_id, name, 0, held.token + 1}")
        with pytest.raises(StaleToken):
            store.fence.admit(store.db, held)
        assert held.remaining == 0
    assert cluster.lock(name)["held"], "the client must not release a lost lock, which would skip the lock-delay"


def test_admit_excludes_others_until_the_transaction_ends(store, client, name):
    old, new = ended_hold(client, name), ended_hold(client, name)
    store.fence.admit(store.db, new)
    with pytest.raises(FenceError, match="CONTENDED"):
        store.fence.claim(store.other, new)
    store.other.rollback()
    store.db.rollback()
    # The rollback has also undone the new high-water mark, so the old token is accepted.
    store.fence.admit(store.db, old)


def test_admit_outside_a_transaction_fails(store, client, name):
    setattr(store.db, *(("isolation_level", None) if store.is_sqlite else ("autocommit", True)))
    with pytest.raises(FenceError, match="outside a transaction"):
        store.fence.admit(store.db, ended_hold(client, name))


def test_store_that_can_lose_marks_is_refused(store, client, name):
    held = ended_hold(client, name)
    execute(store.other, "PRAGMA synchronous = NORMAL" if store.is_sqlite else "SET synchronous_commit = off")
    with pytest.raises(FenceError, match="a crash could lose"):
        store.fence.admit(store.other, held)
    store.other.rollback()
    execute(store.db, "DROP TABLE palisade_marks" if store.is_sqlite else "DROP TABLE palisade.palisade_marks CASCADE")
    with pytest.raises(FenceError, match="no high-water marks"):
        store.fence.admit(store.db, held)


def test_each_slot_has_its_own_mark(store, client, name):
    fence = type(store.fence)(name, cluster=store.cluster_id, capacity=2)
    with client.lock(name, capacity=2) as first, client.lock(name, capacity=2) as second:
        fence.admit(store.db, second)
        fence.admit(store.db, first)


@pytest.mark.parametrize("connect", [asyncpg.connect, lambda url: psycopg.AsyncConnection.connect(url, autocommit=True)])
def test_async_drivers_reject_the_earlier_holder(client, name, database_url, connect):
    fence = AsyncPostgresFence(name, cluster=client.cluster_id())
    old, new = ended_hold(client, name), ended_hold(client, name)

    async def main():
        db = await connect(database_url)
        await fence.create(db)
        await fence.claim(db, new)
        with pytest.raises(StaleToken, match=f"below {new.token}"):
            async with db.transaction():
                await fence.admit(db, old)
        async with db.transaction():
            await fence.admit(db, new)
        with pytest.raises(FenceError, match="outside a transaction"):
            await fence.admit(db, new)
        with pytest.raises(TypeError, match="AsyncPostgresFence"):
            PostgresFence(name, cluster=client.cluster_id()).admit(db, new)
        await db.close()

    asyncio.run(main())


DJANGO_WITH_SQLITE = """
import django, palisade_locks.fence
from django.conf import settings
from django.db import connection, transaction
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
django.setup()
client = palisade_locks.connect(ttl=60)
fence = palisade_locks.fence.SqliteFence("django", cluster=client.cluster_id())
fence.create(connection)
with client.lock("django") as held, transaction.atomic():
    fence.admit(connection, held)
print(connection.cursor().execute("SELECT mark FROM palisade_marks").fetchall() == [(held.token,)])
"""


def test_sqlite_fence_accepts_the_connection_of_django(cluster):
    warning, result = run("-c", DJANGO_WITH_SQLITE).splitlines()
    assert "fence.transaction" in warning
    assert result == "True"


def test_holder_outside_the_scope_is_rejected(client, name):
    fence, held = Fence(name, cluster=client.cluster_id()), ended_hold(client, name)
    for error, change in {"WRONG_LOCK": {"name": "other"}, "WRONG_SLOT": {"slot": 1}, "WRONG_MODE": {"shared": True}}.items():
        with pytest.raises(FenceError, match=error), fence.step(dataclasses.replace(held, **change)):
            pass
    with pytest.raises(FenceError, match="WRONG_CLUSTER"), Fence(name, cluster="0" * 32).step(held):
        pass
    shared = ended_hold(client, name, shared=True)
    with fence.step(shared, writes=False), Fence(name, cluster=client.cluster_id(), shared_writers=True).step(shared):
        pass


def test_rejections_reach_the_cluster(cluster, client, name):
    fence = SqliteFence(name, cluster=client.cluster_id(), reporter=Reporter(client, "ledger"))
    old, new = ended_hold(client, name), ended_hold(client, name)
    db = sqlite3.connect(":memory:")
    fence.create(db)
    fence.claim(db, new)

    # A change of leader can lose a report, so repeat the stale write until the cluster shows it. Each write uses a copy of `old`,
    # because a `Sequencer` remembers its rejection. The write with slot 1 adds a rejection of another kind, WRONG_SLOT.
    def write_and_get_rejections():
        for held in (dataclasses.replace(old), dataclasses.replace(old, slot=1)):
            with pytest.raises(FenceError):
                fence.admit(db, held)
        return cluster.lock(name)["rejections"]

    (rejection,) = wait_until(write_and_get_rejections, "the cluster shows the rejection")
    assert rejection["resource"] == "ledger"
    assert rejection["stale"].items() >= {"token": old.token, "lowest_accepted": new.token, "client": old.client}.items()
    db.close()
