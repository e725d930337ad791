#!/usr/bin/env python3
"""Shows what limits a lone read inside a block. pgbench sends the statements of the wrappers in several ways, without a wrapper."""

import argparse
import importlib
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

HOLD = f"'{'0' * 32}', 'bench', 0, 1"
REPOSITORY = Path(__file__).resolve().parents[2]
SCHEMA = REPOSITORY / "crates/fence/src/adapters/postgres.sql"
READ = "SELECT abalance FROM pgbench_accounts WHERE aid = :aid;"
CHECK = f"SELECT palisade.palisade_share({HOLD});"
VARIANTS = {
    "plain": [READ],
    "BEGIN, check, read, COMMIT": ["BEGIN;", CHECK, READ, "COMMIT;"],
    "the same without the check": ["BEGIN;", READ, "COMMIT;"],
    "check and read in one round trip": ["\\startpipeline", CHECK, READ, "\\endpipeline"],
}


def run(folder: str, program: str, *arguments: str, text: str = "") -> str:
    command = [program, "--host", folder, "--username", "postgres", *arguments, "postgres"]
    return subprocess.run(command, input=text, capture_output=True, text=True, check=True).stdout


def rate(folder: str, lines: list[str], protocol: str) -> float:
    with tempfile.NamedTemporaryFile("w") as script:
        print("\\set aid random(1, 100000)", *lines, sep="\n", file=script, flush=True)
        output = run(folder, "pgbench", "--no-vacuum", "--client=4", "--time=1", f"--protocol={protocol}", f"--file={script.name}")
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=6)
    rounds = parser.parse_args().rounds
    sys.path.insert(0, str(REPOSITORY / "tests/support"))
    databases = importlib.import_module("databases")
    with databases.postgres() as folder:
        run(folder, "pgbench", "--initialize")
        run(folder, "psql", "--set=ON_ERROR_STOP=1", text=f"{SCHEMA.read_text()} SELECT palisade_claim({HOLD});")
        for protocol in ("extended", "prepared"):
            orders = [list(VARIANTS)[:: (-1) ** number] for number in range(rounds)]
            results = [{name: rate(folder, VARIANTS[name], protocol) for name in order} for order in orders]
            for name in list(VARIANTS)[1:]:
                print(f"{protocol}, {name}: {statistics.median(result[name] / result['plain'] for result in results):.2f}")


if __name__ == "__main__":
    main()
