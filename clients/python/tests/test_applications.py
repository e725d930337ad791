"""Checks that `attach` and `once` fit the transactions, threads and drivers that an application already has."""

import asyncio
import contextlib
import gc
import sqlite3
import threading
import weakref
from multiprocessing.pool import ThreadPool

import asyncpg
import psycopg
import psycopg2
import psycopg2.sql
import pytest
import test_attach
from psycopg.rows import scalar_row
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from support import break_lock, output_of, run, wait_for_release
from test_attach import INSERT, Order, count, fence, write

import palisade_locks
from palisade_locks.fence import AsyncPostgresFence, FenceError, SqliteFence, StaleToken

engine = test_attach.engine
old = test_attach.old
overtake = test_attach.overtake
DEFERRED = "ALTER TABLE orders ADD UNIQUE (id) INITIALLY DEFERRED"


@pytest.fixture(params=[psycopg, psycopg2], ids=lambda driver: driver.__name__)
def driver(request, engine):
    return request.param


@pytest.fixture
def db(driver, database_url):
    with contextlib.closing(driver.connect(database_url)) as db:
        yield db


@pytest.fixture
def job(client, name):
    def job(db, sql=INSERT, key="today"):
        with client.once(name, key) as run:
            if run:
                with fence.attach(db, run.held):
                    db.cursor().execute(sql)
            return bool(run)

    return job


@pytest.fixture
def is_recorded(cluster, client, name):
    def is_recorded(key="today"):
        assert not cluster.lock(name)["held"]
        with client.once(name, key) as run:
            return not run

    return is_recorded


@pytest.mark.parametrize("end", ["commit", "rollback", "close"])
def test_run_is_recorded_only_at_its_commit(db, job, is_recorded, cluster, name, end):
    assert job(db, f"WITH new AS ({INSERT}) SELECT 1")
    assert cluster.lock(name)["held"]
    getattr(db, end)()
    assert is_recorded() == (end == "commit")


@pytest.mark.parametrize("fault", [INSERT, "SELECT 1 / 0", "ROLLBACK TO before"])
def test_run_is_repeated_if_the_commit_lacks_its_work(driver, db, job, is_recorded, fault):
    db.cursor().execute(DEFERRED)
    db.cursor().execute("SAVEPOINT before")
    job(db)
    with contextlib.suppress(driver.Error):
        db.cursor().execute(fault)
    with contextlib.suppress(driver.Error):
        db.commit()
    assert not is_recorded()


def test_run_that_has_only_read_is_recorded_at_once(db, job, is_recorded):
    db.cursor().execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    job(db, "SELECT count(*) FROM orders")
    assert is_recorded()


def test_thread_never_waits_for_its_pending_run(db, job, is_recorded, client, name):
    assert [job(db, key=key) for key in ("today", "today", "tomorrow")] == [True, False, True]
    with pytest.raises(RuntimeError, match="commit first"), client.lock(name):
        pass
    db.commit()
    assert is_recorded("today") and is_recorded("tomorrow")


@pytest.mark.parametrize("is_undone", [False, True])
def test_run_waits_for_an_earlier_block_of_psycopg(engine, database_url, job, is_recorded, is_undone):
    with psycopg.connect(database_url, autocommit=True) as db, db.transaction(force_rollback=is_undone):
        job(db)
        with db.transaction():
            raise psycopg.Rollback
    assert is_recorded() != is_undone


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_forgotten_connection_releases_its_run(driver, database_url, job, is_recorded, cluster, name):
    db = driver.connect(database_url)
    job(db)
    reference = weakref.ref(db)
    del db
    gc.collect()
    assert reference() is None
    wait_for_release(cluster, name)
    assert not is_recorded()


@pytest.mark.parametrize("end", ["commit", "close"])
@pytest.mark.parametrize("change", ["add", "update"])
def test_run_waits_for_unflushed_objects(engine, client, name, is_recorded, change, end):
    write(engine)
    with Session(engine) as session:
        order = session.get(Order, 1)
        with client.once(name, "today") as run, fence.attach(session, run.held):
            if change == "add":
                session.add(Order(id=2))
            else:
                order.id = 2
        getattr(session, end)()
        assert is_recorded() == (end == "commit")


@pytest.mark.parametrize("end", ["commit", "close"])
@pytest.mark.parametrize("dialect", ["asyncpg", "psycopg"])
def test_async_run_waits_for_its_commit(engine, name, is_recorded, dialect, end):
    async def main():
        pool = create_async_engine(engine.url.set(drivername=f"postgresql+{dialect}"), pool_size=1, max_overflow=0)
        async with AsyncSession(pool) as session:
            await session.execute(text("SELECT 1"))
            async with palisade_locks.connect_async(ttl=60).once(name, "today") as run, fence.attach(pool, run.held):
                await session.execute(text(f"WITH new AS ({INSERT}) SELECT 1"))
                assert marks(engine) == [run.token]
            await getattr(session, end)()
        await pool.dispose()

    asyncio.run(main())
    assert is_recorded() == (end == "commit")


def test_unseen_commit_of_sqlite_after_a_run_is_refused(client, name, is_recorded):
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        SqliteFence.install(db)
        with pytest.raises(FenceError, match="Commit inside"), db, client.once(name, "today") as run:
            with SqliteFence(name).attach(db, run.held) as fenced:
                fenced.executescript("CREATE TABLE orders (id int); SELECT ';'")
                fenced.execute(INSERT)
    assert not is_recorded()


def marks(engine):
    with psycopg.connect(**engine.url.query) as db:
        return [mark for (mark,) in db.execute("SELECT mark FROM palisade_marks")]


def test_hold_after_a_read_claims_on_another_connection(engine, db, old):
    db.cursor().execute("SELECT 1")
    with fence.attach(db, old):
        db.cursor().execute(INSERT)
    assert marks(engine) == [old.token]


def test_claim_does_not_wait_for_its_own_transaction(engine, db, old):
    fence.admit(db, old)
    with fence.attach(db, old):
        db.cursor().execute(INSERT)
    db.commit()
    assert count(engine) == 1


def test_session_commits_after_several_releases(engine, client, name):
    with Session(engine) as session, session.begin():
        for number, lock in enumerate([name, name, f"{name}/other"]):
            with client.lock(lock) as held, fence.attach(session, held):
                session.add(Order(id=number))
    assert count(engine) == 3


def test_commit_after_a_loss_fails(engine, db, client, name):
    with pytest.raises(palisade_locks.LockLost), client.lock(name) as held, fence.attach(db, held):
        db.cursor().execute(INSERT)
        held._lose(palisade_locks.LockLost("LOCK_LOST", "lost"))
    with pytest.raises(palisade_locks.LockLost):
        db.commit()
    db.cursor().execute(INSERT)
    db.commit()
    assert count(engine) == 1


def test_inner_hold_of_one_lock_counts(engine, client, name, old):
    with fence.attach(engine, old), client.lock(name) as held, fence.attach(engine, held):
        write(engine)


def test_worker_outlives_the_hold_that_started_it(engine, client, name):
    with client.lock(name) as held, fence.attach(engine, held):
        workers = ThreadPool(1)
    with workers:
        workers.apply(write, [engine])


def test_thread_that_is_no_daemon_stays_fenced(engine, client, name):
    ended = threading.Event()
    errors = []

    def work():
        ended.wait()
        with pytest.raises(palisade_locks.LockLost) as error:
            write(engine)
        errors.append(error)

    thread = threading.Thread(target=work)
    with client.lock(name) as held, fence.attach(engine, held):
        thread.start()
    ended.set()
    thread.join()
    assert errors


def test_daemon_thread_stays_fenced_after_a_loss(engine, client, name):
    lost = threading.Event()
    with pytest.raises(palisade_locks.LockLost), client.lock(name, hold_max=2) as held, fence.attach(engine, held):
        workers = ThreadPool(1)
        held.on_lost(lost.set)
        assert lost.wait(60)
    with workers, pytest.raises(palisade_locks.LockLost):
        workers.apply(write, [engine])
    assert count(engine) == 0


def test_plain_calls_ignore_the_search_path(db, database_url, old):
    async def share():
        other = await asyncpg.connect(database_url, server_settings={"search_path": "tenant"})
        async with other.transaction():
            await AsyncPostgresFence(old.name).share(other, old)
        await other.close()

    db.cursor().execute("SET search_path = tenant")
    fence.claim(db, old)
    db.commit()
    asyncio.run(share())


@pytest.mark.parametrize("autocommit", [False, True])
def test_pipeline_is_checked_and_stays_atomic(engine, database_url, old, overtake, autocommit):
    with psycopg.connect(database_url, autocommit=autocommit) as db, fence.attach(db, old):
        with pytest.raises(psycopg.DataError), db.pipeline():
            db.execute(INSERT)
            db.execute("SELECT 1 / 0")
        db.rollback()
        with pytest.raises(StaleToken), db.pipeline() as pipeline:
            with db.transaction():
                db.execute(INSERT)
            db.execute(INSERT)
            pipeline.sync() if autocommit else db.execute("COMMIT")
            overtake()
            db.execute(INSERT)
        db.rollback()
    assert count(engine) == 2


def test_earlier_cursor_of_psycopg_is_fenced(engine, database_url, old, overtake):
    with psycopg.connect(database_url, autocommit=True, row_factory=scalar_row) as db:
        cursor = psycopg.ClientCursor(db)
        with pytest.raises(StaleToken), fence.attach(db, old):
            cursor.execute(INSERT)
            overtake()
            cursor.execute(INSERT)
    assert count(engine) == 1


def test_cursor_that_sql_has_declared_can_be_read(db, old):
    with fence.attach(db, old):
        db.cursor().execute("DECLARE one CURSOR FOR SELECT 1")
        with db.cursor("one") as cursor:
            assert list(cursor) == [(1,)]


def test_earlier_raw_connection_is_fenced_and_real(engine, driver, old, overtake):
    pool = create_engine(engine.url.set(drivername=f"postgresql+{driver.__name__}"))
    overtake()
    with contextlib.closing(pool.raw_connection()) as raw, fence.attach(pool, old), pytest.raises(StaleToken):
        cursor = raw.cursor()
        cursor.execute(f"DELETE FROM {driver.sql.Identifier('orders').as_string(cursor)}")
    pool.dispose()


IN_DJANGO = """
import sys, django, palisade_locks
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction
from palisade_locks.fence import PostgresFence
database = {"ENGINE": "django.db.backends.postgresql", "HOST": sys.argv[1], "USER": "postgres", "NAME": "postgres"}
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["django.contrib.contenttypes"])
django.setup()
client = palisade_locks.connect(ttl=60)
fence = PostgresFence("*")
with client.lock("migrate") as held, fence.attach(connection, held):
    call_command("migrate", verbosity=0)
    connection.ops.compose_sql("SELECT %s", [1])
def job():
    with client.once("django/job", "today") as run:
        print(bool(run))
        if run:
            with fence.attach(connection, run.held), transaction.atomic():
                connection.cursor().execute("INSERT INTO orders VALUES (1)")
with transaction.atomic():
    for is_undone in (True, True, False):
        with transaction.atomic():
            job()
            transaction.set_rollback(is_undone)
job()
django.db.backends.base.base.BaseDatabaseWrapper.connect = lambda _: print("patched")
connection.connect()
"""


def test_django_migrates_and_repeats_an_undone_job(cluster, engine, postgres):
    assert run("-c", IN_DJANGO, postgres).split() == ["True", "True", "True", "False", "patched"]
    assert count(engine) == 1


def test_scoped_session_stays_fenced_after_remove(engine, old, overtake):
    registry = scoped_session(sessionmaker(engine))
    with pytest.raises(StaleToken), fence.attach(registry, old):
        for _ in range(2):
            registry.remove()
            registry.execute(text(INSERT))
            registry.commit()
            overtake()
    registry.remove()
    registry.execute(text(INSERT))
    registry.commit()
    assert count(engine) == 2


def test_connection_may_have_the_proxy_of_a_tracer(db, old, overtake):
    class Traced:
        __wrapped__ = db
        # The proxies of wrapt have this method for all objects.
        __aenter__ = None

        def __getattr__(self, name):
            return getattr(db, name)

    traced = Traced()
    with pytest.raises(StaleToken), fence.attach(traced, old) as attached:
        assert attached is traced
        overtake()
        traced.cursor().execute(INSERT)


def test_pool_resets_its_connection_without_an_error(engine, driver, old):
    pool = create_engine(engine.url.set(drivername=f"postgresql+{driver.__name__}"))
    with fence.attach(pool, old):
        for _ in range(2):
            write(pool)
    pool.dispose()


@pytest.mark.parametrize("is_subclass", [False, True])
def test_rollback_without_a_transaction_does_nothing(driver, database_url, old, is_subclass):
    calls = []

    class Counting(psycopg.Connection if driver is psycopg else psycopg2.extensions.connection):
        def rollback(self):
            calls.append("rollback")
            super().rollback()

    connect = (Counting.connect if driver is psycopg else Counting) if is_subclass else driver.connect
    with contextlib.closing(connect(database_url)) as db, fence.attach(db, old):
        db.rollback()
    assert len(calls) == is_subclass


def test_library_can_wrap_the_run_method_of_a_thread(engine, program, database_url):
    """Sentry replaces `run` like this, if it has patched `start` before the first scope."""
    code = f"""
        import sqlalchemy
        from palisade_locks.fence import PostgresFence
        start = threading.Thread.start
        def wrapping_start(thread):
            run = getattr(thread.run, "__func__", thread.run)
            thread.run = lambda: run(thread)
            start(thread)
        threading.Thread.start = wrapping_start
        engine = sqlalchemy.create_engine({database_url.replace("postgresql:", "postgresql+psycopg:")!r})
        def write():
            with engine.begin() as db:
                db.exec_driver_sql({INSERT!r})
        with client.lock(name) as held, PostgresFence(name).attach(engine, held):
            thread = threading.Thread(target=write)
            thread.start()
            thread.join()
    """
    with program(code) as process:
        output_of(process)
    assert count(engine) == len(marks(engine)) == 1


def test_commit_fails_if_the_release_reports_a_loss(engine, db, cluster, client, name):
    with pytest.raises(palisade_locks.LockLost), client.lock(name) as held, fence.attach(db, held):
        db.cursor().execute(INSERT)
        break_lock(cluster, held)
    with pytest.raises(palisade_locks.LockLost):
        db.commit()
    assert count(engine) == 0
