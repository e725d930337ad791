#!/usr/bin/env python3
"""Measures how the cost of the fence grows with partitions, and with tables of other locks. Needs psycopg and idle cores.

It starts PostgreSQL and a node. PALISADE_BIN names the program. All cases of a comparison take turns.
"""

import importlib
import itertools
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import psycopg

REPOSITORY = Path(__file__).resolve().parents[2]
SCHEMA = (REPOSITORY / "crates/fence/src/adapters/postgres.sql").read_text()
ROUNDS = 40
WAYS = {
    "PARTITION OF": "CREATE TABLE part_{0} PARTITION OF parts FOR VALUES IN ({0})",
    "ATTACH": "CREATE TABLE part_{0} (day int); ALTER TABLE parts ATTACH PARTITION part_{0} FOR VALUES IN ({0})",
}

Connection = psycopg.Connection[Any]
numbers = itertools.count()


def new_database(folder: str) -> Connection:
    name = f"bench{next(numbers)}"
    with psycopg.connect(host=folder, user="postgres", autocommit=True) as admin:
        admin.execute(f"CREATE DATABASE {name}")
    return psycopg.connect(host=folder, user="postgres", dbname=name, autocommit=True)


def medians(cases: list[Callable[[], float]]) -> list[float]:
    rounds = [[case() for case in cases] for _ in range(ROUNDS)]
    return [statistics.median(seconds) * 1000 for seconds in zip(*rounds, strict=True)]


def with_partitions(folder: str, count: int, is_fenced: bool) -> Connection:
    db = new_database(folder)
    db.execute("CREATE TABLE parts (day int) PARTITION BY LIST (day)")
    for _ in range(count):
        db.execute(WAYS["PARTITION OF"].format(next(numbers)))
    if is_fenced:
        db.execute(f"{SCHEMA}; SELECT palisade_fence('parts', 'cluster', '{{bench}}')")
    db.execute("ANALYZE")
    return db


def add_partition(db: Connection, way: str) -> float:
    number, began = next(numbers), time.perf_counter()
    db.execute(WAYS[way].format(number))
    seconds = time.perf_counter() - began
    db.execute(f"ALTER TABLE parts DETACH PARTITION part_{number}; DROP TABLE part_{number}")
    return seconds


def compare_partitions(folder: str) -> None:
    databases = [with_partitions(folder, count, is_fenced) for count in (10, 1000) for is_fenced in (False, True)]
    for way in WAYS:
        few, few_fenced, many, many_fenced = medians([partial(add_partition, db, way) for db in databases])
        small, large = few_fenced - few, many_fenced - many
        print(f"{way}: the fence adds {small:.1f} ms beside 10 partitions, and {large:.1f} ms beside 1,000 ({large / small:.2f})")


def start_job(cluster: Any, folder: str, database: str) -> float:
    command = [cluster.programs[0], "lock", "bench", "--fence", "postgres", "--", "true"]
    environment = cluster.environment | {"DATABASE_URL": f"host={folder} user=postgres dbname={database}"}
    began = time.perf_counter()
    subprocess.run(command, env=environment, check=True)
    return time.perf_counter() - began


def compare_jobs(cluster: Any, folder: str) -> None:
    cluster_id, cases = cluster.call("get_status")["cluster_id"], list[Callable[[], float]]()
    for others in (0, 300):
        db = new_database(folder)
        db.execute(SCHEMA)
        for name in ["bench", *(f"other_{number}" for number in range(others))]:
            db.execute(f"CREATE TABLE {name} (id int); SELECT palisade_fence('{name}', '{cluster_id}', '{{{name}}}')")
        db.execute("ANALYZE")
        cases.append(partial(start_job, cluster, folder, db.info.dbname))
    alone, beside = medians(cases)
    print(f"a job takes {alone:.0f} ms alone, and {beside:.0f} ms beside 300 tables of other locks ({beside / alone:.2f})")


def main() -> None:
    sys.path.insert(0, str(REPOSITORY / "tests/support"))
    with importlib.import_module("databases").postgres() as folder, importlib.import_module("cluster").Cluster(size=1) as cluster:
        compare_partitions(folder)
        compare_jobs(cluster, folder)


if __name__ == "__main__":
    main()
