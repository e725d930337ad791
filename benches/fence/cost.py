#!/usr/bin/env python3
"""Measures what a protection costs the writers of PostgreSQL whose transactions are short. Needs psql, pgbench and idle cores.

pgbench runs against equal databases in turn: without a fence, as the holder, and as a writer that `--role` exempts. It finds
the server through the PG* variables, and needs a superuser. It creates and drops databases and a role named palisade_cost*.
"""

import argparse
import contextlib
import os
import re
import statistics
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

SCHEMA = Path(__file__).resolve().parents[2] / "crates/fence/src/adapters/postgres.sql"
NAME = "palisade_cost"
CLUSTER = "01" * 16
HOLD = f"-c palisade.hold={CLUSTER}:0:1:{b'bench'.hex()}"
# The roles that need a token in the database of each writer.
WRITERS = {"plain": None, "holder": "{}", "exempt": f"{{{NAME}}}"}
TABLES = "{pgbench_accounts, pgbench_branches, pgbench_tellers, pgbench_history, parts}"
PARTS = """CREATE TABLE parts (aid int) PARTITION BY HASH (aid);
    SELECT format('CREATE TABLE part_%s PARTITION OF parts FOR VALUES WITH (MODULUS 16, REMAINDER %1$s)',
        generate_series(0, 15)) \\gexec
"""


def batch(table: str) -> str:
    return "\n".join(["BEGIN;", *(f"INSERT INTO {table} (aid) VALUES ({number});" for number in range(100)), "COMMIT;"])


# `None` stands for pgbench's own script.
LOADS = {
    "TPC-B": None,
    "one UPDATE": "\\set id random(1, 400000)\nUPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :id;",
    "100 INSERTs": batch("pgbench_history"),
    "100 INSERTs, partitions": batch("parts"),
    "COPY": "COPY pgbench_history (aid) FROM PROGRAM 'seq 50000';",
    "COPY, partitions": "COPY parts FROM PROGRAM 'seq 50000';",
}


def run(writer: str, *command: str, text: str = "") -> str:
    variables = {"PGDATABASE": f"{NAME}_{writer}", "PGOPTIONS": HOLD if writer == "holder" else ""} if writer else {}
    done = subprocess.run(command, input=text, env=os.environ | variables, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit(done.stderr)
    return done.stdout


def sql(writer: str, text: str) -> None:
    run(writer, "psql", "-X", "-v", "ON_ERROR_STOP=1", text=text)


def protect(writer: str, *, as_owner: bool) -> None:
    role = f"GRANT CREATE ON SCHEMA public TO {NAME}; SET ROLE {NAME};" if as_owner else ""
    sql(writer, role + SCHEMA.read_text())
    sql(writer, f"SELECT palisade_fence_tables('{TABLES}', '{CLUSTER}', '{{bench}}', '{WRITERS[writer]}')")
    sql(writer, f"SELECT palisade_claim('{CLUSTER}', 'bench', 0, 1)")


@contextlib.contextmanager
def databases(*, as_owner: bool) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        sql("", f"CREATE ROLE {NAME}")
        stack.callback(sql, "", f"DROP ROLE {NAME}")
        for writer, roles in WRITERS.items():
            sql("", f"CREATE DATABASE {NAME}_{writer} OWNER {NAME}")
            stack.callback(sql, "", f"DROP DATABASE {NAME}_{writer} WITH (FORCE)")
            run(writer, "pgbench", "--initialize", "--scale=4")
            sql(writer, PARTS)
            if roles:
                protect(writer, as_owner=as_owner)
        yield


def rate(writer: str, load: str, seconds: int) -> float:
    sql(writer, "TRUNCATE pgbench_history, parts")
    with tempfile.NamedTemporaryFile("w") as script:
        print(LOADS[load], file=script, flush=True)
        choice = f"--file={script.name}" if LOADS[load] else "--builtin=tpcb-like"
        output = run(writer, "pgbench", "--no-vacuum", "--client=8", f"--time={seconds}", choice)
    return float(re.findall(r"tps = ([0-9.]+)", output)[0])


def compare(load: str, rounds: int, seconds: int) -> None:
    sql("", "CHECKPOINT")
    results = [{writer: rate(writer, load, seconds) for writer in WRITERS} for _ in range(rounds)]
    line = f"{load:24} {statistics.median(result['plain'] for result in results):6.0f}/s"
    for writer in ("holder", "exempt"):
        shares = [result[writer] / result["plain"] for result in results]
        line += f"   {writer} {statistics.median(shares):.2f} ({min(shares):.2f} to {max(shares):.2f})"
    print(line, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="length of each run")
    parser.add_argument("--load", action="append", choices=LOADS, help="run only this load; can be repeated")
    parser.add_argument("--as-owner", action="store_true", help="install without a superuser, and so without event triggers")
    arguments = parser.parse_args()
    with databases(as_owner=arguments.as_owner):
        for load in arguments.load or LOADS:
            compare(load, arguments.rounds, arguments.seconds)


if __name__ == "__main__":
    main()
