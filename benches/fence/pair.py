#!/usr/bin/env python3
"""Compares the rates of this checkout's SQL with those of a release. Needs psycopg, PyMySQL and idle cores.

It starts PostgreSQL and MariaDB with their data in memory, so no flush hides a cost. Each transaction has one UPDATE. One
connection for each side runs a few of them in turn, so that a change in the machine's speed hits both sides alike.
"""

import argparse
import importlib
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import psycopg
import pymysql  # type: ignore[import-untyped]

REPOSITORY = Path(__file__).resolve().parents[2]
ADAPTERS = "crates/fence/src/adapters"
CLUSTER = "01" * 16
ARGUMENTS = f"'{CLUSTER}', 'bench', 0, 1"
HOLD = f"-c palisade.hold={CLUSTER}:0:1:{b'bench'.hex()}"
TABLE = "CREATE TABLE counts (id int PRIMARY KEY, count int)"
ROW = "INSERT INTO counts VALUES (1, 0)"
UPDATE = "UPDATE counts SET count = count + 1 WHERE id = 1"
TRANSACTIONS_PER_TURN = 10
SIDES = ("released", "present")


def fence_sql(name: str, side: str, release: str) -> str:
    if side == "present":
        return (REPOSITORY / ADAPTERS / name).read_text()
    return subprocess.check_output(["git", "-C", REPOSITORY, "show", f"{release}:{ADAPTERS}/{name}"], text=True)


def seconds_of_turn(cursor: Any, statements: list[str]) -> float:
    began = time.perf_counter()
    for statement in statements * TRANSACTIONS_PER_TURN:
        cursor.execute(statement)
    return time.perf_counter() - began


def compare(name: str, cursors: dict[str, Any], statements: list[str], rounds: int, other: str = "the release's") -> None:
    """Prints the rate of the second cursor, as a share of that of the first."""
    first, second = sides = list(cursors)
    ratios = []
    for number in range(rounds):
        seconds = {side: seconds_of_turn(cursors[side], statements) for side in (sides if number % 2 else reversed(sides))}
        ratios.append(seconds[first] / seconds[second])
    low, median, high = statistics.quantiles(ratios, n=4)
    print(f"{name:24} {median:.3f} of {other} rate; half of the rounds are from {low:.3f} to {high:.3f}", flush=True)


def compare_postgres(folder: str, release: str, rounds: int) -> None:
    def connect(database: str, options: str = "") -> Any:
        return psycopg.connect(host=folder, user="postgres", dbname=database, options=options, autocommit=True).cursor()

    for side in SIDES:
        connect("postgres").execute(f"CREATE DATABASE {side}")
        protect = f"SELECT palisade_fence('counts', '{CLUSTER}', '{{bench}}'), palisade_claim({ARGUMENTS})"
        connect(side).execute(f"{fence_sql('postgres.sql', side, release)}; {TABLE}; {ROW}; {protect}")
    compare("PostgreSQL, connection", {side: connect(side, HOLD) for side in SIDES}, [UPDATE], rounds)
    for check in ("share", "admit"):
        statements = ["BEGIN", f"SELECT palisade_{check}({ARGUMENTS})", UPDATE, "COMMIT"]
        compare(f"PostgreSQL, {check}", {side: connect(side) for side in SIDES}, statements, rounds)

    rules = {
        "exempt": "palisade_fence_tables('{counts}', %s, '{bench}', '{job}')",
        "counted": "palisade_report_tables('{counts}', %s, '{bench}')",
    }
    connect("postgres").execute("CREATE ROLE job")
    for name, rule in rules.items():
        connect("postgres").execute(f"CREATE DATABASE {name}")
        connect(name).execute(f"{fence_sql('postgres.sql', 'present', release)}; {TABLE}; {ROW}")
        connect(name).execute(f"SELECT {rule}", [CLUSTER])
    compare("PostgreSQL, only counted", {name: connect(name) for name in rules}, [UPDATE], rounds, "an exempt writer's")


def compare_mariadb(socket: str, release: str, rounds: int) -> None:
    cursors = {side: pymysql.connect(unix_socket=socket, user="root", autocommit=True).cursor() for side in SIDES}
    trigger = f"CREATE TRIGGER on_{{0}} BEFORE {{0}} ON counts FOR EACH ROW CALL palisade_require('{CLUSTER}', 'bench')"
    for side, cursor in cursors.items():
        procedures = fence_sql("mysql.sql", side, release).split("DELIMITER //")[1].split("//\n")[:-1]
        protect = [*map(trigger.format, ["INSERT", "UPDATE", "DELETE"]), f"CALL palisade_claim({ARGUMENTS})"]
        for statement in [f"CREATE DATABASE {side}", f"USE {side}", *procedures, TABLE, ROW, *protect]:
            cursor.execute(statement)
    for check in ("share", "admit"):
        compare(
            f"MariaDB, {check}", cursors, ["START TRANSACTION", f"CALL palisade_{check}({ARGUMENTS})", UPDATE, "COMMIT"], rounds
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="a commit")
    parser.add_argument("--rounds", type=int, default=500)
    arguments = parser.parse_args()
    sys.path.insert(0, str(REPOSITORY / "tests/support"))
    databases = importlib.import_module("databases")
    with databases.postgres() as folder:
        compare_postgres(folder, arguments.release, arguments.rounds)
    with databases.mysql() as socket:
        compare_mariadb(socket, arguments.release, arguments.rounds)


if __name__ == "__main__":
    main()
