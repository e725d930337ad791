"""Tests of an application that write without a token. The migration runs in another process."""

import asyncio
import subprocess
import sys

import asyncpg
import psycopg
import psycopg2
import pytest

MIGRATION = """import psycopg
from palisade_locks.fence import PostgresFence
with psycopg.connect() as db:
    for table in ("by_psycopg", "by_psycopg2", "by_asyncpg"):
        db.execute(f"CREATE TABLE {table} (id int)")
        PostgresFence("orders").protect_tables(db, table)
"""


@pytest.fixture(scope="module", autouse=True)
def migrated():
    subprocess.run([sys.executable, "-c", MIGRATION], check=True)


@pytest.mark.parametrize("driver", [psycopg, psycopg2])
def test_write(driver):
    db = driver.connect("options='-c client_min_messages=error'")
    db.cursor().execute(f"INSERT INTO by_{driver.__name__} VALUES (1)")
    db.close()


def test_async_write():
    async def write():
        async with asyncpg.create_pool(min_size=1, max_size=1) as pool:
            await pool.execute("INSERT INTO by_asyncpg VALUES (1)")

    asyncio.run(write())
