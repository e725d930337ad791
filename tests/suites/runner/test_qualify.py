"""Checks that .ci/qualify vouches for a binary only after that binary has passed every step."""

import hashlib

import pytest
from sample_project import Checkout

# A step notes its name and what the binary under test prints. A file in the folder `$NOTES` makes it fail.
STEP = """echo "$1:$("$PALISADE_BIN")" >> "$NOTES/ran"
[ ! -e "$NOTES/$1-fails" ]
"""
STEPS = """
step chaos extra-alone '' '' '' 'sh step chaos'
step aging extra-alone '' '' '' 'sh step aging'
"""


@pytest.fixture
def checkout(tmp_path):
    checkout = Checkout(tmp_path / "checkout", "", {"step": STEP})
    real = (checkout.folder / ".ci/qualify-steps").read_text()
    checkout.write(".ci/qualify-steps", f"{real}\nNAMES=()\nbuild() {{ :; }}\n{STEPS}")
    return checkout


def qualify(checkout, version, *arguments, **options):
    """Returns the steps that ran, and the verdict."""
    binary = checkout.notes / "palisade"
    binary.write_text(f"#!/bin/sh\necho {version}\n")
    binary.chmod(0o755)
    ran = checkout.run(binary, *arguments, script="qualify", **options)
    verdict, _, identity = checkout.output.splitlines()[-1].rpartition(": ")
    assert identity == f"{version}, SHA-256 {hashlib.sha256(binary.read_bytes()).hexdigest()}"
    return ran, verdict.removeprefix("::: ")


def fail_aging(checkout, version):
    (checkout.notes / "aging-fails").touch()
    assert qualify(checkout, version, code=1) == ([f"chaos:{version}", f"aging:{version}"], "NOT QUALIFIED")
    (checkout.notes / "aging-fails").unlink()


def test_the_same_binary_continues_after_a_failure(checkout):
    fail_aging(checkout, "first")
    assert qualify(checkout, "first") == (["aging:first"], "QUALIFIED with 2 I/O threads")


def test_another_binary_starts_again(checkout):
    fail_aging(checkout, "first")
    assert qualify(checkout, "second")[0] == ["chaos:second", "aging:second"]


@pytest.mark.parametrize("argument", ["aging", "--without=aging", "--list", "--tools"])
def test_a_part_of_the_steps_gives_no_verdict(checkout, argument):
    assert qualify(checkout, "first", argument)[1] == f"no verdict, because this run used {argument}"


def test_a_shortened_step_gives_no_verdict(checkout):
    assert qualify(checkout, "first", PALISADE_CHAOS_RUNS="1")[1] == "no verdict, because this run used PALISADE_CHAOS_RUNS"
