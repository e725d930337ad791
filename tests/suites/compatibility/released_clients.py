"""Runs the client libraries of the last release against the tested program, with that release's conformance scenarios."""

import os
import subprocess
import sys

from cluster import PROGRAM, REPOSITORY, TARGET
from releases import LAST, run_in, source

LANGUAGES = ["python", "go", "java", "node", "rust"]
# Each text selects the scenarios whose names contain it. These use each operation of a client, and wait for no lease.
SHORT = [
    "waiter_gets_the_lock_after_release",
    "zero_timeout_takes_only_a_free_lock",
    "canceled_waiter_leaves_the_queue",
    "semaphore_admits_one_holder_per_slot",
    "holder_is_found_with_its_metadata",
    "check_compares_all_named_fields",
    "lock_set_joins_shared_holders",
    "observer_reports_each_holder_and_stops",
    "once_shares_its_record_with_the_command",
]
# These add renewals, losses, maximum hold times, rejected requests and failovers.
LONG = [
    *SHORT,
    "tokens_increase_with_every_grant",
    "timed_out_waiter_leaves_the_queue",
    "holder_and_waiter_are_renewed_for_three_ttls",
    "second_unlock_keeps_the_next_holder",
    "shared_holders_exclude_only_a_writer",
    "sequencer_is_current_until_release",
    "invalid_",
    "lock_set_is_granted_and_released_together",
    "lock_set_survives_a_lost_response",
    "lock_set_is_lost_after_its_maximum_hold_time",
    "lock_set_with_a_broken_lock",
    "hundred_lock_sets_stay_queued_through_a_failover",
    "hold_max_counts_from_the_grant",
    "once_records_nothing_after_a_loss",
    "observer_is_woken_at_every_node",
]


def build_actor(language, folder):
    # Go uses the build cache of this checkout, and Rust the dependencies that the release has compiled.
    variables = {} if language == "rust" else {"CARGO_TARGET_DIR": str(TARGET.resolve())}
    run_in(LAST, f"clients/{language}/build-actor", folder, **variables)
    return folder / language


def play(actor, scenarios):
    """Runs scenarios on a new cluster, and returns their report."""
    # The release's own `cluster.py` doesn't initialize its nodes, so the scenarios must import the current one.
    environment = os.environ | {"PYTHONPATH": str(REPOSITORY / "tests/support"), "PALISADE_BIN": str(PROGRAM)}
    command = [sys.executable, source(LAST) / "clients/conformance/run.py", *(f"--only={text}" for text in scenarios), actor]
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    assert done.returncode == 0, done.stdout
    assert all(text in done.stdout for text in scenarios), "the release has no scenario for one of these texts"
    return f"--- {actor.name} of {LAST}\n{done.stdout}"
