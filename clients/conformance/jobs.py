"""Checks the limit on the time of a hold, and jobs that run once."""

import json
import time

from cluster import Cluster, wait_until
from scenario import LONG_TTL, MEDIUM_TTL, scenario


def record(test):
    """Returns the keys in the checkpoint of the scenario's lock."""
    return json.loads(test.state()["slots"][0]["checkpoint"])


def runs(test):
    """Returns the key and the outcome of each ended run, the oldest first."""
    return [(run["key"], run["outcome"]) for run in reversed(test.cluster.call("list_runs", lock=test.name)["runs"])]


def run_command(test, key):
    """Returns whether `palisade lock --once` has run its command."""
    return "ran" in test.cluster.run("--quiet", "lock", test.name, "--once", key, "--", "echo", "ran")


def start_job(actor, name, key, **options):
    job = actor.once(name, key, **options)
    assert job.result()["ran"], f"the job {key} was skipped"
    return job


@scenario
def hold_max_ends_only_its_lock_and_keeps_the_lock_delay(test):
    a, b = test.actor(), test.actor()
    other = a.hold(f"{test.name}/other")
    began = time.monotonic()
    held = a.hold(test.name, hold_max_ms=2000, lock_delay_ms=2000)
    waiting = b.lock(test.name)
    assert held.lost_at() - began >= 1.5
    assert not waiting.answer.done(), "the next holder has started before the loss was reported"
    assert "hold" in a.check(held).fails_with("lost").replace(test.name, "").lower()
    a.unlock(held).fails_with("lost")
    assert waiting.token > held.token
    assert time.monotonic() - began >= 4, "the lock-delay was skipped"
    a.check(other).result()
    a.unlock(other).result()


@scenario
def hold_max_of_the_last_lock_keeps_the_lock_delay(test):
    """A client that closes its unused session would release the lock a moment before the cluster's timer ends it."""
    actor = test.actor()
    held = actor.hold(test.name, hold_max_ms=1000, lock_delay_ms=20_000)
    held.lost_at()
    actor.unlock(held).fails_with("lost")
    actor.unlock(actor.hold(f"{test.name}/other")).result()
    wait_until(lambda: not test.state()["held"], "the hold ends", LONG_TTL / 2)
    actor.lock(test.name, timeout_ms=0).fails_with("timeout")


@scenario
def hold_max_counts_from_the_grant(test):
    a, b = test.actor(), test.actor()
    held = a.hold(test.name)
    waiting = b.lock(test.name, hold_max_ms=3000)
    test.wait_for_queue(1)
    a.assert_keeps(held, 3.5)
    a.unlock(held).result()
    waiting.result()
    b.unlock(waiting).result()
    assert not test.state()["held"]
    b.lock(test.name, hold_max_ms=-1).fails_with("BAD_ARGUMENT")


@scenario
def once_shares_its_record_with_the_command(test):
    actor, odd = test.actor(), 'é "<\\'
    job = start_job(actor, test.name, odd)
    assert job.result()["idempotency_key"] == f"{test.name}:{odd}"
    assert job.token == test.state()["token"]
    actor.finish(job).result()
    assert not run_command(test, odd)
    assert run_command(test, "second")
    assert [actor.once(test.name, key).result()["ran"] for key in (odd, "second")] == [False, False]
    assert record(test) == [odd, "second"]
    assert not test.state()["held"]
    assert runs(test) == [(odd, "done"), (odd, "skipped"), ("second", "done"), (odd, "skipped"), ("second", "skipped")]


@scenario
def once_repeats_a_run_that_failed_or_was_killed(test):
    a, b = test.actor(ttl=MEDIUM_TTL), test.actor()
    failing = start_job(b, test.name, "key")
    killed = a.once(test.name, "key", lock_delay_ms=0)
    test.wait_for_queue(1)
    b.finish(failing, fail=True).fails_with("failed")
    assert killed.result()["ran"]
    b.once(test.name, "key", timeout_ms=200).fails_with("timeout")
    a.kill()
    b.finish(start_job(b, test.name, "key")).result()
    assert record(test) == ["key"]
    assert runs(test) == [("key", "failed"), ("key", "lost"), ("key", "done")]


@scenario
def once_records_nothing_after_a_loss(test):
    actor = test.actor()
    overdue = start_job(actor, test.name, "key", hold_max_ms=2000, lock_delay_ms=0)
    overdue.lost_at()
    actor.finish(overdue).fails_with("lost")
    broken = start_job(actor, test.name, "key")
    test.cluster.call("break_lock", lock=test.name, token=broken.token, lock_delay_ms=0)
    actor.finish(broken).fails_with()
    assert record(test) == []


@scenario
def once_records_a_finished_job_after_an_outage(test):
    """The outage is longer than the local lease, but a cluster that restarts keeps the hold."""
    test.use(Cluster(has_fast_timers=True))
    actor = test.actor(ttl=6)
    job = start_job(actor, test.name, "key")
    with test.cluster.killed(0, 1, 2):
        finishing = actor.finish(job)
        time.sleep(6)
    finishing.result()
    assert record(test) == ["key"]


@scenario
def once_with_a_timeout_waits_for_a_cluster_that_is_down(test):
    """A scheduler doesn't repeat a tick, so a call that gave up would cost the run."""
    test.use(Cluster(has_fast_timers=True))
    actor = test.actor()
    with test.cluster.killed(0, 1, 2):
        job = actor.once(test.name, "key", timeout_ms=3_600_000)
        actor.once(f"{test.name}/short", "key", timeout_ms=500).fails_with("UNAVAILABLE")
        # This call begins last, so the outage is long enough for the job to give up, too.
        actor.once(f"{test.name}/without-timeout", "key").fails_with("UNAVAILABLE")
    assert job.result()["ran"]
    actor.finish(job).result()
    assert record(test) == ["key"]
    stranger = test.actor(test.cluster.write_context(token="wrong"))
    stranger.once(test.name, "key", timeout_ms=3_600_000).fails_with("UNAUTHENTICATED")


@scenario
def once_refuses_bad_keys_and_other_checkpoints(test):
    actor = test.actor()
    for key in (" ", "k" * 101, "a\nb"):
        actor.once(test.name, key).fails_with("BAD_ARGUMENT")
    test.cluster.run("lock", test.name, "--checkpoint", "--", "sh", "-c", 'printf "row 17" > "$PALISADE_CHECKPOINT_FILE"')
    assert "checkpoint" in actor.once(test.name, "key").fails_with("BAD_ARGUMENT").replace(test.name, "")
    wait_until(lambda: not test.state()["held"], "the lock is released", LONG_TTL / 2)
    assert test.state()["slots"][0]["checkpoint"] == "row 17"


@scenario
def test_run_says_why_a_job_was_skipped(test):
    notes = test.cluster.data / f"notes-{test.name.replace('/', '-')}"
    notes.touch()
    actor = test.actor(wrapper=["env", f"PALISADE_TEST_CLUSTER={test.cluster.context}", f"PALISADE_TEST_NOTES={notes}"])
    assert run_command(test, "today")
    assert not actor.once(test.name, "today").result()["ran"]
    assert f"the job {test.name} was skipped, because it had already succeeded with the key today;" in notes.read_text()
