"""Attaches holds to the pools of psycopg and asyncpg, and to their async connections. The table has no triggers."""

import asyncio
import contextlib
import functools
import gc
import importlib
import io
import itertools
import weakref
from concurrent.futures import ThreadPoolExecutor

import asyncpg
import psycopg
import pytest
from actors import built
from cluster import REPOSITORY
from psycopg.rows import dict_row

WRITE = "INSERT INTO orders VALUES (1) RETURNING id"
SHARED = "SELECT current_setting('palisade.shared', true) AS value"
# This limit only ends a test that hangs.
HANG_SECONDS = 60
numbers = itertools.count()


class Shop:
    """A database with a fence for all locks."""

    def __init__(self, admin, url, cluster):
        self.fences = importlib.import_module("palisade_locks.fence")
        self.pools = importlib.import_module("psycopg_pool")
        self.client = importlib.import_module("palisade_locks").connect_async(context=cluster.context, ttl=60)
        self.fence = self.fences.PostgresFence("*", cluster="0" * 32)
        self.admin = admin
        self.url = url

    def hold(self, name=None, token=1):
        return self.fences.Sequencer(name or f"pools/{next(numbers)}", token, 0, False, "worker", "")

    def replace(self, held):
        self.fence.claim(self.admin, self.hold(held.name, held.token + 1))

    def count(self, rows="orders"):
        return self.admin.execute(f"SELECT count(*) FROM {rows}").fetchone()[0]


@pytest.fixture(scope="module")
def database(postgres, cluster):
    server = f"postgresql://postgres@127.0.0.1:{postgres[0]}"
    with psycopg.connect(f"{server}/postgres", autocommit=True) as db:
        db.execute("CREATE DATABASE pools")
    with pytest.MonkeyPatch.context() as patch, psycopg.connect(f"{server}/pools", autocommit=True) as admin:
        patch.syspath_prepend(REPOSITORY / "clients/python")
        patch.syspath_prepend(built("python") / "packages")
        shop = Shop(admin, f"{server}/pools", cluster)
        shop.fence.install(admin)
        admin.execute("CREATE TABLE orders (id int)")
        admin.execute(f"CREATE FUNCTION add_order() RETURNS int LANGUAGE sql AS '{WRITE}'")
        yield shop


@pytest.fixture
def shop(database):
    database.admin.execute("DELETE FROM orders")
    return database


@pytest.fixture(params=["greenlet", "thread"])
def bridge(request, shop, monkeypatch):
    monkeypatch.setattr("palisade_locks.fence._bridge._idle.stacks", [])
    if request.param == "thread":
        monkeypatch.setattr("palisade_locks.fence._bridge.greenlet", None)


def in_loop(test):
    @functools.wraps(test)
    def run(**fixtures):
        asyncio.run(asyncio.wait_for(test(**fixtures), HANG_SECONDS))

    return pytest.mark.usefixtures("bridge")(run)


@pytest.fixture(params=["asyncpg", "psycopg", "psycopg-autocommit"])
def open_pool(request, shop):
    """Returns a context manager for a pool with callbacks, and for its method that lends a connection."""

    @contextlib.asynccontextmanager
    async def open_pool(size=1):
        if request.param == "asyncpg":
            async with asyncpg.create_pool(shop.url, min_size=size, max_size=size, setup=lambda db: db.fetch("SELECT")) as pool:
                yield pool, pool.acquire
        else:
            kind = shop.pools.AsyncConnectionPool
            options = {"autocommit": request.param != "psycopg", "row_factory": dict_row}
            async with kind(shop.url, min_size=size, kwargs=options, check=kind.check_connection, open=False) as pool:
                yield pool, pool.connection

    return open_pool


async def value(db, sql):
    if hasattr(db, "fetchval"):
        return await db.fetchval(sql)
    cursor = await db.execute(sql)
    return (await cursor.fetchone())["value"]


async def within(manager, work):
    async with manager as entered:
        await work(entered)


async def then(first, work):
    await work(await first)


async def drain(rows):
    return [row async for row in rows]


async def with_server_cursor(db):
    async with db.transaction(), db.cursor("named") as cursor:
        await then(cursor.execute("SELECT add_order()"), drain)


COMMON_WAYS = [
    lambda db: db.execute(query=WRITE),
    lambda db: within(db.transaction(), lambda _: db.execute(WRITE)),
    lambda db: within(db.transaction(), lambda _: within(db.transaction(), lambda _: db.execute(WRITE))),
]
ASYNCPG_WAYS = [
    lambda db: db.fetchrow(WRITE),
    lambda db: db.execute("INSERT INTO orders VALUES ($1)", 1),
    lambda db: db.executemany(WRITE, [()]),
    lambda db: db.copy_records_to_table("orders", records=[(1,)]),
    lambda db: db.copy_to_table("orders", source=io.BytesIO(b"1\n")),
    lambda db: db.copy_from_query(WRITE, output=io.BytesIO()),
    lambda db: then(db.prepare(WRITE), lambda prepared: prepared.fetch()),
    lambda db: then(db.prepare(WRITE), lambda prepared: prepared.executemany([()])),
    lambda db: within(db.transaction(), lambda _: drain(db.cursor(WRITE))),
    lambda db: within(db.transaction(isolation="serializable"), lambda _: then(db.cursor(WRITE), lambda rows: rows.forward(1))),
]
PSYCOPG_WAYS = [
    lambda db: db.execute(psycopg.sql.SQL("INSERT INTO {} VALUES (1)").format(psycopg.sql.Identifier("orders")), prepare=True),
    lambda db: psycopg.AsyncClientCursor(db).execute(WRITE),
    lambda db: db.cursor().executemany(WRITE, [()]),
    lambda db: within(db.cursor().copy("COPY orders FROM STDIN"), lambda copy: copy.write_row([1])),
    lambda db: drain(db.cursor().stream(WRITE)),
    lambda db: within(db.pipeline(), lambda _: db.execute(WRITE)),
    with_server_cursor,
]


@pytest.mark.parametrize("target", ["pool", "connection"])
@in_loop
async def test_each_way_writes_only_for_a_current_holder(shop, open_pool, target):
    async def write(way, held):
        async with lend() as db, shop.fence.attach(pool if target == "pool" else db, held):
            await way(db)

    async with open_pool() as (pool, lend):
        for count, way in enumerate(COMMON_WAYS + (ASYNCPG_WAYS if hasattr(pool, "fetch") else PSYCOPG_WAYS), 1):
            held = shop.hold()
            await write(way, held)
            shop.replace(held)
            with pytest.raises(shop.fences.StaleToken):
                await write(way, held)
            assert shop.count() == count


@in_loop
async def test_pool_keeps_its_connection_after_a_loss(shop, open_pool):
    held = shop.hold()
    shop.replace(held)
    async with open_pool() as (pool, lend):
        async with lend() as db:
            backend = await value(db, "SELECT pg_backend_pid() AS value")
        for way in COMMON_WAYS:
            with shop.fence.attach(pool, held), pytest.raises(shop.fences.FenceError):
                await within(lend(), way)
        async with lend() as db:
            assert await value(db, "SELECT pg_backend_pid() AS value") == backend


def assert_carries(shared, held, holds):
    assert [each for each in holds if each and f":{each.name.encode().hex()}:" in (shared or "")] == ([held] if held else [])


@in_loop
async def test_tasks_carry_only_their_own_hold(shop, open_pool):
    async def work(held):
        with shop.fence.attach(pool, held) if held else contextlib.nullcontext():
            for _ in range(5):
                async with lend() as db, db.transaction():
                    await db.execute(WRITE)
                    assert_carries(await value(db, SHARED), held, holds)

    holds = [shop.hold(), shop.hold(), None]
    async with open_pool(2) as (pool, lend):
        await asyncio.gather(*map(work, holds * 2))


@in_loop
async def test_open_transaction_claims_beside_a_full_pool(shop, open_pool):
    held = shop.hold()
    async with open_pool() as (pool, lend), lend() as db, db.transaction():
        await db.execute("SELECT")
        async with shop.fence.attach(pool, held):
            await db.execute(WRITE)
        assert shop.count(f"palisade_marks WHERE lock = '{held.name}'") == 1
    assert shop.count() == 1


@in_loop
async def test_once_waits_for_the_enclosing_commit(shop, open_pool):
    async def job():
        async with shop.client.once(name, key="january") as run:
            if run:
                async with shop.fences.PostgresFence(name).attach(pool, run.held):
                    await db.execute(WRITE)
            return bool(run)

    name = shop.hold().name
    async with open_pool() as (pool, lend), lend() as db:
        with contextlib.suppress(KeyError):
            async with db.transaction():
                assert await job()
                raise KeyError
        async with db.transaction():
            assert await job()
        assert not await shop.client.holder(name)
        assert not await job()


@pytest.mark.parametrize("table", ["orders", "palisade_marks"])
@in_loop
async def test_waiting_statement_can_be_canceled(shop, open_pool, table):
    async with open_pool() as (pool, lend), shop.fence.attach(pool, shop.hold()):
        with shop.admin.transaction():
            shop.admin.execute(f"LOCK {table}")
            task = asyncio.create_task(within(lend(), COMMON_WAYS[0]))
            while not shop.count("pg_locks WHERE NOT granted"):
                await asyncio.sleep(0.01)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
        await within(lend(), COMMON_WAYS[0])
    assert shop.count() == 1


@in_loop
async def test_asyncpg_runs_maintenance_and_follows_the_schema(shop):
    async with asyncpg.create_pool(shop.url, min_size=1, max_size=1) as pool, shop.fence.attach(pool, shop.hold()):
        for change in ("VACUUM orders", "ALTER TABLE orders ADD note text", "ALTER TABLE orders DROP note"):
            await pool.execute(change)
            await pool.fetch("SELECT * FROM orders")


@in_loop
async def test_tasks_share_a_connection_that_then_becomes_garbage(shop):
    db = await psycopg.AsyncConnection.connect(shop.url, autocommit=True)
    async with db, shop.fence.attach(db, shop.hold()):
        async for _ in db.cursor().stream("SELECT generate_series(1, 3)"):
            break
        await asyncio.gather(*map(db.execute, [WRITE, "SELECT 1 / 0", WRITE]), return_exceptions=True)
    assert shop.count() == 2
    reference = weakref.ref(db)
    del db
    await asyncio.sleep(0)
    gc.collect()
    assert reference() is None


@in_loop
async def test_cursor_from_before_the_block_is_fenced(shop, open_pool):
    held = shop.hold()
    shop.replace(held)
    with pytest.raises(shop.fences.StaleToken):
        async with open_pool() as (pool, lend), lend() as db, db.transaction(), contextlib.AsyncExitStack() as stack:
            if hasattr(db, "fetch"):
                fetch = (await db.cursor(WRITE)).fetchrow
            else:
                await db.execute("DECLARE early CURSOR FOR SELECT add_order()")
                fetch = (await stack.enter_async_context(db.cursor("early"))).fetchone
            async with shop.fence.attach(pool, held):
                await fetch()
    assert shop.count() == 0


@pytest.fixture(params=[False, True], ids=["implicit", "autocommit"])
def sync_pool(request, shop):
    kind = shop.pools.ConnectionPool
    with kind(shop.url, min_size=2, kwargs={"autocommit": request.param}, check=kind.check_connection) as pool:
        pool.wait()
        yield pool


def test_sync_pool_fences_an_earlier_cursor_and_stays_whole(shop, sync_pool):
    held = shop.hold()
    shop.replace(held)
    with pytest.raises(shop.fences.StaleToken), sync_pool.connection() as db, db.cursor() as cursor:
        with shop.fence.attach(sync_pool, held):
            cursor.executemany(WRITE, [()])
    with shop.fence.attach(sync_pool, held):
        sync_pool.check()
        with pytest.raises(shop.fences.FenceError), sync_pool.connection() as db, db.transaction():
            db.execute(WRITE)
    assert (shop.count(), sync_pool.get_stats()["connections_num"]) == (0, 2)


def test_threads_carry_only_their_own_hold(shop, sync_pool):
    def work(held):
        with shop.fence.attach(sync_pool, held) if held else contextlib.nullcontext():
            for _ in range(5):
                with sync_pool.connection() as db, db.transaction():
                    with db.cursor().copy("COPY orders FROM STDIN") as copy:
                        copy.write_row([1])
                    assert_carries(db.execute(SHARED).fetchone()[0], held, holds)

    holds = [shop.hold(), shop.hold(), None]
    with ThreadPoolExecutor(6) as threads:
        list(threads.map(work, holds * 2))
    assert shop.count() == 30
