"""The benchmark of the wrappers, which benches/fence/wrappers starts. It uses pgbench's tables, and no sleeps."""

import argparse
import contextlib
import os
import statistics
import subprocess
import time

import databases
from actors import LANGUAGES, Actor
from cluster import Cluster, free_port
from program import Program, new_name
from stores import Mysql, Postgres

CONNECTIONS = 4
REQUESTS = 12
LARGE_POOL = 20
TABLES = [f"pgbench_{name}" for name in ("accounts", "tellers", "branches", "history")]
READ = "SELECT abalance FROM pgbench_accounts WHERE aid = {random}"
TPC_B = [
    "UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = {random}",
    READ,
    "UPDATE pgbench_tellers SET tbalance = tbalance + 1 WHERE tid = mod({random}, 100) + 1",
    "UPDATE pgbench_branches SET bbalance = bbalance + 1 WHERE bid = mod({random}, 10) + 1",
    "INSERT INTO pgbench_history (tid, bid, aid, delta, mtime) VALUES (1, 1, {random}, 1, now())",
]
LOADS = {
    "TPC-B": {"sql": TPC_B, "lone": False},
    "lone read": {"sql": [READ], "lone": True},
}


def new_store(port):
    """The schema `protected` has a second copy of the tables."""
    store = Postgres(port)
    store.sql("CREATE SCHEMA protected")
    for schema in ("public", "protected"):
        environment = os.environ | store.variables | {"PGOPTIONS": f"-c search_path={schema}"}
        subprocess.run(["pgbench", "--initialize", "--scale=10"], env=environment, capture_output=True, check=True)
    store.sql("CHECKPOINT")
    return store


def new_mariadb_store(port):
    store = Mysql(port)
    for table, prefix, rows in (("accounts", "a", 100_000), ("tellers", "t", 100), ("branches", "b", 10)):
        store.sql(f"CREATE TABLE pgbench_{table} ({prefix}id int PRIMARY KEY, {prefix}balance int)")
        store.sql(f"INSERT INTO pgbench_{table} SELECT seq, 0 FROM seq_1_to_{rows}")
    store.sql("CREATE TABLE pgbench_history (tid int, bid int, aid int, delta int, mtime datetime)")
    return store


def rate(program, seconds, load):
    began = time.monotonic()
    result = program.actor.do("bench", **{"holds": [None], "plain": False} | load, connections=CONNECTIONS, seconds=seconds)
    assert result["errors"] == 0
    return result["transactions"] / (time.monotonic() - began)


def compare(program, rounds, seconds):
    """Prints the median shares of the plain pool's rate. Each round runs all variants, and every second one in reverse."""
    hold = program.lock()
    program.actor.do("protect", patterns=[hold.name], tables=[f"protected.{table}" for table in TABLES], roles=[])
    for name, load in LOADS.items():
        inside = load | {"holds": [hold.label]}
        variants = {"plain": load | {"plain": True}, "outside": load, "inside": inside}
        if not load["lone"]:
            variants["protected"] = inside | {"sql": [sql.replace("pgbench_", "protected.pgbench_") for sql in load["sql"]]}
        orders = [list(variants)[:: (-1) ** number] for number in range(rounds + 1)]
        # The first round opens the connections, and warms up a compiler.
        _, *results = [{variant: rate(program, seconds, variants[variant]) for variant in order} for order in orders]
        print(f"{program.actor.language}, {name}: {statistics.median(result['plain'] for result in results):.0f}/s")
        for variant in list(variants)[1:]:
            low, median, high = statistics.quantiles(result[variant] / result["plain"] for result in results)
            print(f"  {variant:9} {median:.2f} (quartiles {low:.2f} and {high:.2f})", flush=True)


def compare_clients(current, earlier, rounds, seconds):
    """Prints the current client's TPC-B rate inside one fenced scope, as a share of an earlier client's in the same database."""
    loads = {program: LOADS["TPC-B"] | {"holds": [program.lock().label]} for program in (current, earlier)}
    orders = [[current, earlier][:: (-1) ** number] for number in range(rounds + 1)]
    _, *results = [{program: rate(program, seconds, loads[program]) for program in order} for order in orders]
    low, median, high = statistics.quantiles(result[current] / result[earlier] for result in results)
    print(
        f"{current.actor.language}, TPC-B inside with the release: {statistics.median(result[earlier] for result in results):.0f}/s"
    )
    print(f"  current   {median:.2f} (quartiles {low:.2f} and {high:.2f})", flush=True)


def time_requests(program):
    began = time.monotonic()
    program.actor.do("requests", name=new_name(), count=REQUESTS)
    return time.monotonic() - began


def compare_pools(small, large, rounds):
    """Prints how much longer requests take if the waiters for their lock have all connections."""
    orders = [[small, large][:: (-1) ** number] for number in range(rounds + 1)]
    _, *results = [{program: time_requests(program) for program in order} for order in orders]
    low, median, high = statistics.quantiles(result[small] / result[large] for result in results)
    milliseconds = statistics.median(result[large] for result in results) * 1000
    print(f"{small.actor.language}, {REQUESTS} requests on a pool of {LARGE_POOL}: {milliseconds:.0f} ms")
    print(f"  pool of {CONNECTIONS}: {median:.2f} times as long (quartiles {low:.2f} and {high:.2f})", flush=True)


def measure(language, port, environment, arguments):
    with (
        contextlib.closing(new_mariadb_store(port) if arguments.mariadb else new_store(port)) as store,
        Actor(language, environment) as actor,
        Actor(language, environment, release=arguments.against) as other,
    ):
        program = Program(actor, store, size=CONNECTIONS, scoped=True)
        if arguments.against:
            compare_clients(program, Program(other, store, size=CONNECTIONS, scoped=True), arguments.rounds, arguments.seconds)
            return
        compare_pools(program, Program(other, store, size=LARGE_POOL, scoped=True), arguments.rounds)
        compare(program, arguments.rounds, arguments.seconds)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seconds", type=float, default=1, help="length of each run")
    parser.add_argument("--against", metavar="COMMIT", help="only compare TPC-B in a fenced scope with the clients of this release")
    parser.add_argument("--mariadb", action="store_true", help="with --against, use MariaDB instead of PostgreSQL")
    parser.add_argument("languages", nargs="*", default=LANGUAGES)
    arguments = parser.parse_args()
    if arguments.mariadb and not arguments.against:
        parser.error("--mariadb needs --against")
    port = free_port()
    with Cluster(size=1) as cluster, databases.mysql(port) if arguments.mariadb else databases.postgres_on_port(port):
        for language in arguments.languages:
            measure(language, port, cluster.environment, arguments)


if __name__ == "__main__":
    main()
