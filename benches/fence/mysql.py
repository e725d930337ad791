#!/usr/bin/env python3
"""Measures what the fence costs in MySQL or MariaDB. Needs PyMySQL.

It starts a server of its own. That is MariaDB, unless PALISADE_MYSQLD names the `mysqld` of MySQL.
"""

import argparse
import contextlib
import functools
import os
import statistics
import sys
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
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
SHORT_CONNECTIONS = 8
# With this length of a run, five rounds of all loads take less than 60 s.
SHORT_SECONDS = 1.5
UPDATE = "UPDATE {table} SET count = count + 1 WHERE id = {row}"
INSERT = "INSERT INTO {table}_log (count) VALUES ({row})"
SHORT_LOADS = {
    "short transaction": [UPDATE, "SELECT count FROM {table} WHERE id = {row}", UPDATE, UPDATE, INSERT],
    "one UPDATE": [UPDATE],
    "100 INSERTs": [INSERT] * 100,
}
BULK_ROWS = 1000
# The kernel counts CPU time in steps of 10 ms, so each run repeats its statement until the server has used this much.
BULK_CPU_SECONDS = 0.5
BULK_LOADS = {
    "INSERT": "INSERT INTO {table}_log (count) VALUES " + ", ".join(f"({row})" for row in range(BULK_ROWS)),
    "UPDATE": f"UPDATE {{table}}_log SET count = count + 1 ORDER BY id LIMIT {BULK_ROWS}",
}


def connect(socket: str, database: str | None = "bench", **options: Any) -> Any:
    return pymysql.connect(unix_socket=socket, user="root", database=database, autocommit=True, **options)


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
        run(db, f"CREATE TABLE {table}_log (id bigint AUTO_INCREMENT PRIMARY KEY, count int)")
    require = f"CALL palisade_require('{CLUSTER}', 'bench')"
    for table in ("fenced", "fenced_log"):
        for event in ("INSERT", "UPDATE", "DELETE"):
            run(db, f"CREATE TRIGGER {table}_{event} BEFORE {event} ON {table} FOR EACH ROW {require}")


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


def transaction(load: str, table: str) -> list[str]:
    statements = SHORT_LOADS[load]
    if table == "fenced":
        statements = [f"CALL palisade_share('{CLUSTER}', 'bench', 0, 1)", *statements]
    # Without the fence, a lone statement needs no transaction.
    return ["START TRANSACTION", *statements, "COMMIT"] if len(statements) > 1 else statements


def repeat(socket: str, load: str, table: str, row: int) -> float:
    """Returns the transactions per second of one connection. Each is one request, or the driver's time would hide the cost."""
    text = "; ".join(transaction(load, table)).format(table=table, row=row)
    with connect(socket, client_flag=pymysql.constants.CLIENT.MULTI_STATEMENTS, ssl_disabled=True) as db:
        run(db, text)
        count, began = 0, time.monotonic()
        while time.monotonic() < began + SHORT_SECONDS:
            run(db, text)
            count += 1
        return count / (time.monotonic() - began)


def short_rate(socket: str, load: str, table: str) -> float:
    with ProcessPoolExecutor(SHORT_CONNECTIONS) as processes:
        return sum(processes.map(functools.partial(repeat, socket, load, table), range(SHORT_CONNECTIONS)))


def compare_short_loads(socket: str, rounds: int) -> None:
    for load in SHORT_LOADS:
        rates = [(short_rate(socket, load, "plain"), short_rate(socket, load, "fenced")) for _ in range(rounds)]
        ratios = [fenced / plain for plain, fenced in rates]
        median = statistics.median(plain for plain, _ in rates)
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        print(f"{load:17} {median:6.0f} unfenced transactions/s, ratio {statistics.median(ratios):.2f} ({spread})")


def cpu_seconds(pid: int) -> float:
    """Returns the user and system time of all threads of a process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def bulk_cost(db: Any, pid: int, load: str, table: str) -> float:
    """Returns the server's CPU seconds for a transaction with one bulk statement."""
    check = [f"CALL palisade_share('{CLUSTER}', 'bench', 0, 1)"] if table == "fenced" else []
    statements = ["START TRANSACTION", *check, BULK_LOADS[load].format(table=table), "COMMIT"]
    count, began = 0, cpu_seconds(pid)
    while (used := cpu_seconds(pid) - began) < BULK_CPU_SECONDS:
        run(db, *statements)
        count += 1
    return used / count


def compare_bulk_loads(socket: str, db: Any, rounds: int) -> None:
    pid = int(Path(socket).with_name("pid").read_text())
    for load in BULK_LOADS:
        orders = [("plain", "fenced")[:: (-1) ** number] for number in range(rounds)]
        costs = [{table: bulk_cost(db, pid, load, table) for table in order} for order in orders]
        ratios = [cost["fenced"] / cost["plain"] for cost in costs]
        plain, fenced = (statistics.median(cost[table] for cost in costs) * 1000 for table in ("plain", "fenced"))
        summary = f"ratio {statistics.median(ratios):.0f} ({min(ratios):.0f} to {max(ratios):.0f})"
        print(f"{load} of {BULK_ROWS} rows: {plain:.1f} ms of server CPU time unfenced, {fenced:.0f} ms fenced, {summary}")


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
    parser.add_argument("--seconds", type=int, default=5, help="length of each run without --short")
    parser.add_argument("--short", action="store_true", help="measure transactions without sleeps, where the cost shows most")
    parser.add_argument("--bulk", action="store_true", help="measure the server's CPU time for statements with 1,000 rows")
    arguments = parser.parse_args()
    sys.path.insert(0, str(REPOSITORY / "tests/support"))
    import databases  # type: ignore[import-not-found]

    with databases.mysql() as socket, connect(socket, None) as db:
        set_up(db)
        claim(db, 1)
        if arguments.bulk:
            compare_bulk_loads(socket, db, arguments.rounds)
            return
        if arguments.short:
            compare_short_loads(socket, arguments.rounds)
            return
        compare_rates(socket, arguments.rounds, arguments.seconds)
        compare_claims(socket, db, arguments.rounds)


if __name__ == "__main__":
    main()
