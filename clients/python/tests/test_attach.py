"""Checks the parts of `attach` that only Python has. tests/suites/wrappers has the scenarios of all languages."""

import asyncio
import contextlib
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import psycopg2
import pytest
from sqlalchemy import create_engine, event, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
from support import ended_hold, output_of, run

from palisade_locks.fence import AsyncPostgresFence, FenceError, PostgresFence, SqliteFence, StaleToken

INSERT = "INSERT INTO orders VALUES (1)"
fence = PostgresFence("tests/*")


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)


@pytest.fixture
def engine(database_url):
    engine = create_engine(database_url.replace("postgresql:", "postgresql+psycopg:"))
    with Session(engine) as session, session.begin():
        session.execute(text("CREATE TABLE orders (id int)"))
        # Large objects belong to no schema, so those of earlier tests still exist.
        session.execute(text("SELECT lo_unlink(oid) FROM pg_largeobject_metadata"))
        fence.create(session)
    yield engine
    engine.dispose()


@pytest.fixture
def overtake(client, name, engine, database_url):
    """Returns a function that lets a newer holder claim."""

    def overtake():
        with psycopg.connect(database_url) as db:
            fence.claim(db, ended_hold(client, name))

    return overtake


@pytest.fixture
def old(client, name):
    return ended_hold(client, name)


def write(engine):
    with engine.begin() as db:
        db.execute(text(INSERT))


def count(engine):
    with engine.connect() as db:
        return db.scalar(text("SELECT count(*) FROM orders"))


def test_plain_calls_take_a_session(engine, old, overtake):
    with Session(engine) as session:
        fence.claim(session, old)
        session.commit()
        fence.share(session, old)
        session.commit()
        overtake()
        with pytest.raises(StaleToken):
            fence.admit(session, old)


def test_each_transaction_is_checked_once(engine, old):
    with engine.begin() as db:
        db.execute(text("SET track_functions = 'pl'"))
    calls = text("SELECT pg_stat_get_xact_function_calls('palisade.palisade_share'::regproc)")
    with fence.attach(engine, old), engine.begin() as db:
        assert [db.scalar(calls) for _ in range(3)] == [1, 1, 1]


def test_threads_keep_their_own_holds(engine, client, name, old, overtake):
    current = ended_hold(client, f"{name}/other")
    overtake()
    barrier = threading.Barrier(3, timeout=60)

    def work(held):
        with fence.attach(engine, held) if held else contextlib.nullcontext():
            barrier.wait()
            try:
                write(engine)
            finally:
                barrier.wait()

    with ThreadPoolExecutor(3) as threads:
        results = [threads.submit(work, held) for held in (old, current, None)]
    assert [type(result.exception()) for result in results] == [StaleToken, type(None), type(None)]
    assert count(engine) == 2


def test_workers_of_the_block_are_fenced(engine, old, overtake):
    overtake()
    errors = []

    def work():
        try:
            write(engine)
        except FenceError as error:
            errors.append(error.name)

    with ThreadPoolExecutor(1) as threads:
        with fence.attach(engine, old):
            threads.submit(work).result()
            thread = threading.Thread(target=work)
            thread.start()
            thread.join()
        threads.submit(work).result()
    assert (errors, count(engine)) == (["STALE", "NOT_HOLDING"], 1)


@pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])
def test_tasks_keep_their_own_holds(engine, client, name, old, overtake, driver):
    current = ended_hold(client, f"{name}/other")
    overtake()

    async def main():
        shared = create_async_engine(engine.url.set(drivername=f"postgresql+{driver}"))
        barrier = asyncio.Barrier(3)

        async def work(held):
            async with fence.attach(shared, held), AsyncSession(shared) as session:
                await barrier.wait()
                await session.execute(text(INSERT))
                await session.commit()

        results = await asyncio.gather(work(old), work(current), work(current), return_exceptions=True)
        async with AsyncSession(shared) as session:
            await AsyncPostgresFence("tests/*").share(session, current)
        await shared.dispose()
        return [type(result) for result in results]

    assert asyncio.run(main()) == [StaleToken, type(None), type(None)]
    assert count(engine) == 2


@pytest.mark.parametrize("target", ["session", "engine"])
def test_flush_after_the_block_is_fenced(engine, old, overtake, target):
    overtake()
    with Session(engine) as session:
        with pytest.raises(StaleToken), session.begin(), fence.attach(session if target == "session" else engine, old):
            session.add(Order(id=1))
        session.add(Order(id=2))
        session.commit()
    assert count(engine) == 1


def test_connection_from_before_the_block_is_fenced(engine, old, overtake):
    overtake()
    with engine.connect() as db, fence.attach(engine, old), pytest.raises(StaleToken):
        db.execute(text(INSERT))


def test_session_that_a_new_holder_ends_is_a_rejection(engine, old, overtake):
    with pytest.raises(StaleToken), fence.attach(engine, old), engine.begin() as db:
        db.execute(text(INSERT))
        overtake()
        db.execute(text(INSERT))
    assert count(engine) == 0


ENDED_IN_DJANGO = """
import sys, django, psycopg, palisade_locks
from django.conf import settings
from django.db import connection, transaction
from palisade_locks.fence import PostgresFence, StaleToken
address = {"HOST": sys.argv[1], "USER": "postgres", "NAME": "postgres"}
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **address}})
django.setup()
client = palisade_locks.connect(ttl=60)
try:
    with client.lock("ended") as held, PostgresFence("ended").attach(connection, held), transaction.atomic():
        connection.cursor().execute("SELECT 1")
        with psycopg.connect(host=sys.argv[1], user="postgres") as other:
            other.execute("SELECT palisade_claim(%s, 'ended', 0, %s)", [client.cluster_id(), held.token + 1])
        connection.cursor().execute("SELECT 1")
except StaleToken:
    print("stale")
"""


def test_ended_session_of_django_is_a_rejection(cluster, engine, postgres):
    assert run("-c", ENDED_IN_DJANGO, postgres) == "stale\n"


def test_nested_blocks_check_both_holds(engine, client, name, old, overtake):
    overtake()
    with fence.attach(engine, old), fence.attach(engine, ended_hold(client, f"{name}/other")), pytest.raises(StaleToken):
        write(engine)


@pytest.mark.parametrize("driver", [psycopg, psycopg2], ids=lambda driver: driver.__name__)
def test_plain_connection_is_fenced_only_in_the_block(engine, database_url, old, overtake, driver):
    with contextlib.closing(driver.connect(database_url)) as db:
        with fence.attach(db, old):
            db.cursor().execute(INSERT)
            db.commit()
            overtake()
            with pytest.raises(StaleToken):
                db.cursor().execute(INSERT)
            db.rollback()
        db.cursor().execute(INSERT)
        db.commit()
    assert count(engine) == 2


def test_block_of_psycopg2_stays_atomic_in_autocommit_mode(engine, database_url, old):
    with contextlib.closing(psycopg2.connect(database_url)) as db:
        db.autocommit = True
        with fence.attach(db, old), pytest.raises(ZeroDivisionError), db:
            db.cursor().execute(INSERT)
            raise ZeroDivisionError
    assert count(engine) == 0


def test_check_keeps_the_transaction_mode_of_psycopg(engine, database_url, old):
    with psycopg.connect(database_url) as db, fence.attach(db, old):
        db.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        db.execute(INSERT)
        assert db.execute("SHOW transaction_isolation").fetchall() == [("serializable",)]
        assert not db.autocommit
        db.rollback()
    assert count(engine) == 0


def count_large_objects(engine):
    with engine.connect() as db:
        return db.scalar(text("SELECT count(*) FROM pg_largeobject_metadata"))


@pytest.mark.parametrize("commit", ["by transaction", "after the block"])
def test_write_in_a_read_only_transaction_is_not_committed(engine, database_url, old, commit):
    with pytest.raises((FenceError, psycopg.errors.ReadOnlySqlTransaction)), psycopg.connect(database_url) as db:
        db.read_only = True
        with fence.attach(db, old), db.transaction() if commit == "by transaction" else contextlib.nullcontext():
            # Before PostgreSQL 16, this writes.
            db.execute("SELECT lo_create(0)")
    assert count_large_objects(engine) == 0


def test_earlier_large_object_of_psycopg2_is_fenced(engine, database_url, old, overtake):
    with contextlib.closing(psycopg2.connect(database_url)) as db:
        large_object = db.lobject()
        db.commit()
        with pytest.raises(StaleToken), fence.attach(db, old), db:
            overtake()
            large_object.unlink()
    assert count_large_objects(engine) == 1


def test_method_of_psycopg2_from_before_the_hooks_is_refused(engine, database_url, program):
    code = f"""
        import psycopg2
        from palisade_locks.fence import FenceError, PostgresFence
        db = psycopg2.connect({database_url!r})
        db.autocommit = True
        execute = db.cursor().execute
        for attempt in range(2):
            try:
                with client.lock(name) as held, PostgresFence(name).attach(db, held):
                    execute({INSERT!r})
            except FenceError as error:
                print(attempt, error.name)
                execute = db.cursor().execute
    """
    with program(code) as process:
        assert output_of(process) == "0 REFUSED\n"
    assert count(engine) == 1


def test_other_connections_of_psycopg2_stay_unfenced(engine, database_url, old, overtake):
    with contextlib.closing(psycopg2.connect(database_url)) as db, fence.attach(db, old):
        overtake()
        with contextlib.closing(psycopg2.connect(database_url)) as other, other:
            other.cursor().execute(INSERT)
            other.lobject()
    assert (count(engine), count_large_objects(engine)) == (1, 1)


def test_sqlite_connection_itself_is_fenced(client, name, old, tmp_path):
    fence = SqliteFence(name)
    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as db, contextlib.closing(sqlite3.connect(tmp_path / "db")) as other:
        fence.install(db)
        fence.install(db)
        db.execute("CREATE TABLE orders (id int)")
        with pytest.raises(FenceError, match="REFUSED"), fence.attach(db, old) as fenced:
            fenced.execute("CREATE TABLE later (id int)")
            fenced.execute("INSERT INTO later VALUES (1)")
            fenced.commit()
            db.execute("INSERT INTO later VALUES (1)")
        with pytest.raises(StaleToken), fence.attach(db, old), db:
            db.executescript(INSERT)
            with other:
                fence.claim(other, ended_hold(client, name))
            db.execute(INSERT)
        assert db.execute("SELECT count(*) FROM orders").fetchall() == [(1,)]
        db.execute("DROP TABLE orders")


def test_sqlite_session_may_begin_in_an_event(name, old, tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/db", connect_args={"isolation_level": None})
    with engine.begin() as db:
        SqliteFence.create(db)
    event.listen(engine, "begin", lambda db: db.exec_driver_sql("BEGIN"))
    with Session(engine) as session, SqliteFence(name).attach(session, old):
        assert session.scalar(text("SELECT mark FROM palisade_marks")) == old.token
    engine.dispose()


def test_wrong_target_is_a_clear_error(engine, name, old):
    for target in (engine, "postgresql://"):
        with pytest.raises(TypeError, match="cannot check|needs an engine"), SqliteFence(name).attach(target, old):
            pass
