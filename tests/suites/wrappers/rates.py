"""The benchmark of the wrappers, which benches/fence/wrappers starts. Each transaction writes one row, and then takes 10 ms."""

import argparse
import contextlib
import statistics

import databases
from actors import LANGUAGES, Actor
from cluster import Cluster, free_port
from program import Program
from stores import Mysql, Postgres

CONNECTIONS = 16
WORK = {
    "postgres": "WITH added AS (INSERT INTO orders (id) VALUES (1) RETURNING id) SELECT pg_sleep(0.01)::text FROM added",
    "mysql": "INSERT INTO orders (id) VALUES (sleep(0.01))",
}


def compare(program, rounds, seconds):
    """Prints the median ratio of rounds that run without and with the wrapper in turn."""

    def rate(hold):
        load = {"connections": CONNECTIONS, "seconds": seconds, "sql": WORK[program.store.kind]}
        return program.actor.do("bench", hold=hold, **load)["transactions"] / seconds

    hold = program.lock().label
    # The first run opens the connections, and warms up a compiler.
    rate(hold)
    results = [(rate(None), rate(hold)) for _ in range(rounds)]
    ratios = [fenced / plain for plain, fenced in results]
    plain = statistics.median(plain for plain, _ in results)
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    name = f"{program.actor.language}, {program.store.kind}"
    print(f"{name:17} {plain:6.0f} transactions/s without a fence, ratio {statistics.median(ratios):.2f} ({spread})", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3, help="length of each run")
    parser.add_argument("languages", nargs="*", default=LANGUAGES)
    arguments = parser.parse_args()
    postgres = free_port()
    mysql = free_port()
    with Cluster() as cluster, databases.postgres_on_port(postgres), databases.mysql(mysql):
        for language in arguments.languages:
            for store in (Postgres(postgres), Mysql(mysql)):
                with contextlib.closing(store), Actor(language, cluster.environment) as actor:
                    compare(Program(actor, store, size=CONNECTIONS), arguments.rounds, arguments.seconds)


if __name__ == "__main__":
    main()
