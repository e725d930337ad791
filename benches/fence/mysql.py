#!/usr/bin/env python3
"""Measures what the fence costs in MySQL or MariaDB. Needs PyMySQL.

It starts a server of its own. That is MariaDB, unless PALISADE_MYSQLD names the `mysqld` of MySQL.
"""

import argparse
import contextlib
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pymysql  # type: ignore[import-untyped]

REPOSITORY = Path(__file__).resolve().parents[2]
SCHEMA = REPOSITORY / "crates/fence/src/adapters/mysql.sql"
CLUSTER = "01" * 16
CONNECTIONS = 16
CHECKS = ("no fence", "palisade_share", "palisade_admit")
# These errors mean a stale token, or a session that the claim has ended.
FENCED_OFF = (30412, 1317, 1927, 2006, 2013)


def connect(socket: str, database: str | None = "bench") -> Any:
    return pymysql.connect(unix_socket=socket, user="root", database=database, autocommit=True)


def run(db: Any, *statements: str) -> None:
    with db.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)


def set_up(db: Any) -> None:
    run(db, "CREATE DATABASE bench", "USE bench")
    run(db, *SCHEMA.read_text().split("DELIMITER //")[1].split("//\n")[:-1])
    rows = ", ".join(f"({row}, 0)" for row in range(CONNECTIONS))
    for table in ("plain", "fenced"):
        run(db, f"CREATE TABLE {table} (id int PRIMARY KEY, count int)", f"INSERT INTO {table} VALUES {rows}")
    for event in ("INSERT", "UPDATE", "DELETE"):
        run(db, f"CREATE TRIGGER on_{event} BEFORE {event} ON fenced FOR EACH ROW CALL palisade_require('{CLUSTER}', 'bench')")


def claim(db: Any, token: int) -> float:
    """Returns the seconds that the claim took."""
    began = time.monotonic()
    run(db, f"CALL palisade_claim('{CLUSTER}', 'bench', 0, {token})")
    return time.monotonic() - began


def begin(db: Any, check: str, token: int, row: int) -> None:
    run(db, "START TRANSACTION")
    if check != "no fence":
        run(db, f"CALL {check}('{CLUSTER}', 'bench', 0, {token})")
    table = "plain" if check == "no fence" else "fenced"
    run(db, f"UPDATE {table} SET count = count + 1 WHERE id = {row}")


def write(socket: str, check: str, token: int, row: int, seconds: int) -> int:
    """Runs transactions that write one row, and then take 10 ms. Returns their number."""
    count = 0
    with connect(socket) as db:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            begin(db, check, token, row)
            run(db, "DO sleep(0.01)", "COMMIT")
            count += 1
    return count


def rate(socket: str, check: str, seconds: int) -> float:
    began = time.monotonic()
    with ThreadPoolExecutor(CONNECTIONS) as threads:
        count = sum(threads.map(lambda row: write(socket, check, 1, row, seconds), range(CONNECTIONS)))
    return count / (time.monotonic() - began)


def compare_rates(socket: str, rounds: int, seconds: int) -> None:
    results = [{check: rate(socket, check, seconds) for check in CHECKS} for _ in range(rounds)]
    for check in CHECKS:
        ratios = [result[check] / result["no fence"] for result in results]
        median = statistics.median(result[check] for result in results)
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        print(f"{check:15} {median:6.0f} transactions/s, ratio {statistics.median(ratios):.2f} ({spread})")


def claim_against_frozen(socket: str, db: Any, token: int) -> float:
    with contextlib.ExitStack() as stack:
        for row in range(CONNECTIONS):
            begin(stack.enter_context(connect(socket)), "palisade_share", token, row)
        return claim(db, token + 1)


def claim_against_busy(socket: str, db: Any, token: int) -> float:
    with ThreadPoolExecutor(6) as threads:
        writers = [threads.submit(write, socket, "palisade_share", token, row, 60) for row in range(6)]
        time.sleep(1)
        seconds = claim(db, token + 1)
    for writer in writers:
        error = writer.exception()
        if error is None or error.args[0] not in FENCED_OFF:
            raise SystemExit(f"a stale writer ended with {error!r}")
    return seconds


def compare_claims(socket: str, db: Any, rounds: int) -> None:
    frozen, busy = [], []
    for token in range(1, 2 * rounds, 2):
        frozen.append(claim_against_frozen(socket, db, token))
        busy.append(claim_against_busy(socket, db, token + 1))
    print(f"slowest claim against {CONNECTIONS} frozen transactions: {max(frozen):.2f} s")
    print(f"slowest claim against 6 busy writers: {max(busy):.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=5, help="length of each run")
    arguments = parser.parse_args()
    sys.path.insert(0, str(REPOSITORY / "tests/support"))
    import databases  # type: ignore[import-not-found]

    with databases.mysql() as socket, connect(socket, None) as db:
        set_up(db)
        claim(db, 1)
        compare_rates(socket, arguments.rounds, arguments.seconds)
        compare_claims(socket, db, arguments.rounds)


if __name__ == "__main__":
    main()
