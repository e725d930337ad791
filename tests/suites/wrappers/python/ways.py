"""The other ways in which a Python program can write through `attach`. Each one tries to commit one row."""

import asyncio
import contextlib
import functools
import io
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pymysql
from sqlalchemy import column, table, text
from sqlalchemy.orm import Session

WAYS = []
ALL = ("postgres", "mysql", "sqlite")
ASYNC_DRIVERS = {"postgres": "postgresql+asyncpg", "mysql": "mysql+aiomysql", "sqlite": "sqlite+aiosqlite"}
DJANGO_ENGINES = {"postgres": "postgresql", "mysql": "mysql", "sqlite": "sqlite3"}
COPY = "COPY orders (id) FROM STDIN"
orders = table("orders", column("id"))


@dataclass
class Job:
    store: str
    engine: object
    fence: object
    held: object
    id: int

    @property
    def insert(self):
        return f"INSERT INTO orders (id) VALUES ({self.id})"

    def attach(self, target):
        return self.fence.attach(target, self.held)


def way(*stores):
    return lambda write: WAYS.append((stores, write))


def of(store):
    return {write.__name__: write for stores, write in WAYS if store in stores}


@way(*ALL)
def session(job):
    with Session(job.engine) as db, job.attach(db), db.begin(), db.begin_nested():
        db.execute(orders.insert().values(id=job.id))


@way(*ALL)
def connection_of_sqlalchemy(job):
    with job.engine.connect() as db, job.attach(db):
        db.execute(text(job.insert))
        db.commit()


@way(*ALL)
def worker_thread(job):
    def write():
        with job.engine.begin() as db:
            db.execute(text(job.insert))

    with job.attach(job.engine), ThreadPoolExecutor() as threads:
        threads.submit(write).result()


@way(*ALL)
def raw_connection(job):
    with job.attach(job.engine), contextlib.closing(job.engine.raw_connection()) as db:
        placeholder = "?" if job.store == "sqlite" else "%s"
        db.cursor().executemany(f"INSERT INTO orders (id) VALUES ({placeholder})", [(job.id,)])
        db.commit()


@way(*ALL)
def driver_connection(job):
    with job.attach(job.engine), job.engine.begin() as db:
        db.connection.driver_connection.cursor().execute(job.insert)


@way("postgres", "sqlite")
def lone_statement_with_rows(job):
    with job.attach(job.engine), job.engine.connect().execution_options(isolation_level="AUTOCOMMIT") as db:
        assert db.execute(text(f"{job.insert} RETURNING id")).all() == [(job.id,)]


@way("postgres", "mysql")
def two_phase_commit(job):
    with job.attach(job.engine), job.engine.connect() as db, db.begin_twophase():
        db.execute(text(job.insert))


def in_asyncio(job, write):
    from sqlalchemy.ext.asyncio import create_async_engine

    async def main():
        engine = create_async_engine(job.engine.url.set(drivername=ASYNC_DRIVERS[job.store]))
        try:
            await write(engine)
        finally:
            await engine.dispose()

    asyncio.run(main())


@way(*ALL)
def async_session(job):
    from sqlalchemy.ext.asyncio import AsyncSession

    async def write(engine):
        async with AsyncSession(engine) as db, job.attach(db), db.begin():
            await db.execute(text(job.insert))

    in_asyncio(job, write)


@way(*ALL)
def async_engine_in_autocommit_mode(job):
    async def write(engine):
        with job.attach(engine):
            async with engine.execution_options(isolation_level="AUTOCOMMIT").connect() as db:
                await db.execute(text(job.insert))

    in_asyncio(job, write)


@way("postgres")
def connection_of_asyncpg(job):
    async def write(engine):
        async with job.attach(engine), engine.connect() as db:
            await (await db.get_raw_connection()).driver_connection.execute(job.insert)

    in_asyncio(job, write)


@functools.cache
def django_model(store, url):
    import django
    from django.conf import settings
    from django.db import models

    pymysql.install_as_MySQLdb()
    database = {"ENGINE": f"django.db.backends.{DJANGO_ENGINES[store]}", "NAME": url.database}
    address = {"HOST": url.host or "", "PORT": url.port or "", "USER": url.username or ""}
    settings.configure(DATABASES={"default": database | address})
    django.setup()

    class Order(models.Model):
        id = models.IntegerField(primary_key=True)

        class Meta:
            app_label = "shop"
            db_table = "orders"

    return Order


@contextlib.contextmanager
def in_django(job):
    from django.db import connection

    model = django_model(job.store, job.engine.url)
    with job.attach(connection):
        yield connection, model


@way(*ALL)
def django_autocommit(job):
    with in_django(job) as (_, model):
        model.objects.create(id=job.id)
        assert [order.id for order in model.objects.iterator()] == [job.id]


@way(*ALL)
def django_atomic(job):
    from django.db import transaction

    with in_django(job) as (_, model), transaction.atomic(), transaction.atomic():
        model.objects.bulk_create([model(id=job.id)])


@way(*ALL)
def django_async(job):
    with in_django(job) as (_, model):
        asyncio.run(model.objects.acreate(id=job.id))


@way(*ALL)
def django_driver_connection(job):
    with in_django(job) as (connection, _):
        connection.ensure_connection()
        connection.connection.cursor().execute(job.insert)


@way("postgres")
def django_copy(job):
    with in_django(job) as (connection, _), connection.cursor() as cursor, cursor.copy(COPY) as copy:
        copy.write_row([job.id])


def postgres(job, driver, **options):
    url = job.engine.url
    address = {"host": url.host, "port": url.port, "user": url.username, "dbname": url.database}
    return contextlib.closing(__import__(driver).connect(**address, **options))


@way("postgres")
def psycopg_transaction(job):
    with postgres(job, "psycopg") as db, job.attach(db), db.transaction():
        db.execute(job.insert)


@way("postgres")
def psycopg_copy(job):
    with postgres(job, "psycopg") as db, job.attach(db):
        db.autocommit = True
        with db.cursor().copy(COPY) as copy:
            copy.write_row([job.id])


@way("postgres")
def psycopg_stream(job):
    with postgres(job, "psycopg") as db, job.attach(db):
        list(db.cursor().stream(f"{job.insert} RETURNING id"))
        db.commit()


@way("postgres")
def psycopg_pipeline(job):
    with postgres(job, "psycopg") as db, job.attach(db), db.pipeline():
        db.execute(job.insert)
        db.commit()


@way("postgres")
def psycopg_earlier_cursor(job):
    with postgres(job, "psycopg") as db, db.cursor() as cursor, job.attach(db):
        cursor.execute(job.insert)
        db.commit()


@way("postgres")
def psycopg2_copy(job):
    with postgres(job, "psycopg2") as db, job.attach(db), db:
        db.cursor().copy_from(io.StringIO(f"{job.id}\n"), "orders", columns=["id"])


@way("postgres")
def psycopg2_batch_with_own_cursor(job):
    from psycopg2.extras import DictCursor, execute_batch

    with postgres(job, "psycopg2") as db, job.attach(db) as fenced, fenced:
        execute_batch(fenced.cursor(cursor_factory=DictCursor), "INSERT INTO orders (id) VALUES (%s)", [(job.id,)])


@way("postgres")
def psycopg2_earlier_cursor(job):
    with postgres(job, "psycopg2") as db, db.cursor() as cursor, job.attach(db):
        db.autocommit = True
        cursor.execute(job.insert)


@way("postgres")
def psycopg2_cursor_factory(job):
    from psycopg2.extras import RealDictCursor

    with postgres(job, "psycopg2") as db, job.attach(db):
        db.autocommit = True
        db.cursor(cursor_factory=RealDictCursor).execute(job.insert)


@way("postgres")
def psycopg2_connection_factory(job):
    from psycopg2.extras import NamedTupleConnection

    with postgres(job, "psycopg2", connection_factory=NamedTupleConnection) as db, job.attach(db), db:
        db.cursor().executemany("INSERT INTO orders (id) VALUES (%s)", [(job.id,)])


@way("postgres")
def psycopg2_large_object(job):
    with postgres(job, "psycopg2") as db, job.attach(db):
        db.lobject().unlink()
        db.cursor().execute(job.insert)
        db.commit()


@way("postgres")
def psycopg2_two_phase_commit(job):
    with postgres(job, "psycopg2") as db, job.attach(db):
        db.tpc_begin(db.xid(1, "order", "shop"))


def mysql(job, connect=pymysql.connect, **options):
    url = job.engine.url
    return contextlib.closing(connect(host=url.host, port=url.port, user=url.username, database=url.database, **options))


@way("mysql")
def pymysql_earlier_cursor(job):
    with mysql(job) as db, db.cursor() as cursor, job.attach(db):
        db.begin()
        cursor.execute(job.insert)
        db.commit()


@way("mysql")
def pymysql_unbuffered_cursor(job):
    with mysql(job, autocommit=True) as db, job.attach(db), db.cursor(pymysql.cursors.SSCursor) as cursor:
        cursor.execute(job.insert)
        cursor.execute("SELECT id FROM orders")
        assert cursor.fetchall() == [(job.id,)]


@way("mysql")
def pymysql_procedure(job):
    with mysql(job) as db, job.attach(db):
        db.cursor().callproc("work")


@way("mysql")
def connector(job):
    from mysql.connector import connect

    with mysql(job, connect) as db, job.attach(db):
        db.cursor().execute(job.insert)
        db.commit()


@way("mysql")
def connector_earlier_cursor(job):
    from mysql.connector import connect

    with mysql(job, connect) as db, db.cursor() as cursor, job.attach(db):
        cursor.execute(job.insert)
        db.commit()


@way("mysql")
def pymysql_after_a_read(job):
    with mysql(job) as db:
        db.cursor().execute("SELECT id FROM orders")
        with job.attach(db):
            db.cursor().execute(job.insert)
        db.commit()


@way("sqlite")
def sqlite_itself(job):
    with contextlib.closing(sqlite3.connect(job.engine.url.database)) as db, job.attach(db), db:
        db.execute(job.insert)


@way("sqlite")
def sqlite_value_of_the_block(job):
    with contextlib.closing(sqlite3.connect(job.engine.url.database)) as db, job.attach(db) as fenced, fenced:
        fenced.execute(job.insert)


@way("sqlite")
def sqlite_script(job):
    with contextlib.closing(sqlite3.connect(job.engine.url.database)) as db, job.attach(db) as fenced:
        fenced.executescript(job.insert)
