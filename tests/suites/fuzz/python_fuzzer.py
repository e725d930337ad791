"""Runs the target in `PALISADE_FUZZ_TARGET` with atheris. It takes the same variables and arguments as main.rs."""

import os
import sys
from pathlib import Path

import atheris

with atheris.instrument_imports(include=["palisade_locks"]):
    from python_targets import TARGETS

target, seeds = TARGETS[os.environ["PALISADE_FUZZ_TARGET"]]
if corpus := os.environ.get("PALISADE_FUZZ_CORPUS"):
    for at, seed in enumerate(seeds):
        Path(corpus, f"seed-{at}").write_bytes(seed)


def run(data: bytes) -> None:
    target(data)


atheris.Setup(sys.argv, run)
atheris.Fuzz()
