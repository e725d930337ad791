#!/usr/bin/env python3
"""Measures claims in PostgreSQL, and the checks of transactions that wait. Needs psycopg and pgbench.

It finds the server through the PG* variables, and creates and drops the database palisade_bench there.
"""

import argparse
import contextlib
import os
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg

SCHEMA = Path(__file__).resolve().parents[2] / "crates/fence/src/adapters/postgres.sql"
DATABASE = "palisade_bench"
CLUSTER = "01" * 16
CONNECTIONS = 16
# The table and the first statement of each way to check.
CHECKS = {
    "no fence": ("plain", ""),
    "--fence postgres": ("fenced", ""),
    "palisade_share": ("fenced", "SELECT palisade_share('{cluster}', 'bench', 0, {token});"),
    "palisade_admit": ("fenced", "SELECT palisade_admit('{cluster}', 'bench', 0, {token});"),
}

Connection = psycopg.Connection[Any]


@contextlib.contextmanager
def database() -> Iterator[Connection]:
    with psycopg.connect(autocommit=True) as admin:
        admin.execute(f"CREATE DATABASE {DATABASE}")
        try:
            with psycopg.connect(dbname=DATABASE, autocommit=True) as db:
                db.execute(SCHEMA.read_bytes())
                for table in ("plain", "fenced"):
                    db.execute(f"CREATE TABLE {table} AS SELECT generate_series(0, 99) AS id, 0 AS count")
                db.execute("SELECT palisade_fence('fenced', %s, ARRAY['bench'])", [CLUSTER])
                yield db
        finally:
            admin.execute(f"DROP DATABASE {DATABASE} WITH (FORCE)")


def options(token: int) -> str:
    return f"-c palisade.hold={CLUSTER}:0:{token}:{b'bench'.hex()}"


def claim(db: Connection, token: int) -> float:
    """Returns the seconds that the claim took."""
    began = time.monotonic()
    db.execute("SELECT palisade_claim(%s, 'bench', 0, %s)", [CLUSTER, token])
    return time.monotonic() - began


@contextlib.contextmanager
def writers(check: str, token: int, count: int, seconds: int) -> Iterator["subprocess.Popen[str]"]:
    """Runs transactions that write one row, and then take 10 ms."""
    table, first = CHECKS[check]
    statements = [
        "BEGIN;",
        first.format(cluster=CLUSTER, token=token),
        f"UPDATE {table} SET count = count + 1 WHERE id = :client_id;",
    ]
    environment = os.environ | {"PGOPTIONS": options(token) if check == "--fence postgres" else ""}
    with tempfile.NamedTemporaryFile("w") as script:
        print(*statements, "SELECT pg_sleep(0.01);", "COMMIT;", sep="\n", file=script, flush=True)
        command = ["pgbench", "--no-vacuum", f"--client={count}", f"--time={seconds}", f"--file={script.name}", DATABASE]
        with subprocess.Popen(command, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
            yield process


def rate(check: str, seconds: int) -> float:
    with writers(check, 1, CONNECTIONS, seconds) as process:
        output = process.communicate()[0]
    found = re.search(r"tps = ([0-9.]+)", output)
    if process.returncode != 0 or not found:
        raise SystemExit(output)
    return float(found[1])


def compare_rates(rounds: int, seconds: int) -> None:
    results = [{check: rate(check, seconds) for check in CHECKS} for _ in range(rounds)]
    for check in CHECKS:
        ratios = [result[check] / result["no fence"] for result in results]
        median = statistics.median(result[check] for result in results)
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        print(f"{check:17} {median:6.0f} transactions/s, ratio {statistics.median(ratios):.2f} ({spread})")


def claim_against_frozen(db: Connection, token: int) -> float:
    with contextlib.ExitStack() as stack:
        for row in range(CONNECTIONS):
            frozen = stack.enter_context(contextlib.closing(psycopg.connect(dbname=DATABASE, options=options(token))))
            frozen.execute("UPDATE fenced SET count = 0 WHERE id = %s", [row])
        return claim(db, token + 1)


def claim_against_busy(db: Connection, token: int) -> float:
    with writers("--fence postgres", token, 6, 60) as process:
        time.sleep(1)
        seconds = claim(db, token + 1)
        process.communicate()
    return seconds


def compare_claims(db: Connection, rounds: int) -> None:
    frozen, busy = [], []
    for token in range(1, 2 * rounds, 2):
        frozen.append(claim_against_frozen(db, token))
        busy.append(claim_against_busy(db, token + 1))
    print(f"slowest claim against {CONNECTIONS} frozen transactions: {max(frozen):.2f} s")
    print(f"slowest claim against 6 busy writers: {max(busy):.2f} s")


def multixacts(db: Connection) -> tuple[int, int]:
    db.execute("CHECKPOINT")
    [(identifiers, members)] = db.execute("SELECT next_multixact_id::text, next_multi_offset::text FROM pg_control_checkpoint()")
    return int(identifiers), int(members)


def measure_growth(db: Connection, seconds: int) -> None:
    db.execute(f"ALTER DATABASE {DATABASE} SET default_transaction_isolation = 'repeatable read'")
    before = multixacts(db)
    transactions = rate("--fence postgres", seconds) * seconds
    identifiers, members = (after - earlier for after, earlier in zip(multixacts(db), before, strict=True))
    print(f"{transactions:.0f} transactions in {seconds} s made {identifiers} multixacts with {members} members")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=5, help="length of each run")
    parser.add_argument("--growth", type=int, metavar="SECONDS", help="only measure the growth of multixacts for this time")
    arguments = parser.parse_args()
    with database() as db:
        claim(db, 1)
        if arguments.growth:
            measure_growth(db, arguments.growth)
        else:
            compare_rates(arguments.rounds, arguments.seconds)
            compare_claims(db, arguments.rounds)


if __name__ == "__main__":
    main()
