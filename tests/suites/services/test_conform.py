"""Checks the verdicts and the advice of `palisade conform` for services that verify sequencers by RPC."""

import json
import subprocess

import pytest
import subjects
from cluster import PROGRAM, Cluster
from subjects import over_grpc, over_http

# Long enough for a claim and a read on a busy machine.
WINDOW = 0.1


@pytest.fixture(scope="module")
def cluster():
    with Cluster(size=1) as cluster:
        yield cluster


@pytest.fixture
def conform(cluster):
    """Returns a function that runs the command, and returns its scenarios by name."""

    def check(**fields):
        return cluster.call("check_sequencer", **fields)["result"]

    def run(kind, serve=over_http, window=WINDOW, change=lambda options: options):
        with serve(kind(check, window)) as (url, *options):
            command = [PROGRAM, "-o", "json", "conform", url, "--lock", subjects.LOCK, "--racers", "8", *change(options)]
            result = subprocess.run(command, env=cluster.environment, capture_output=True, text=True, timeout=120)
        report = json.loads(result.stdout)
        assert result.returncode == bool(report["wrong"])
        return {scenario["name"]: scenario for scenario in report["scenarios"]}

    return run


def failures(scenarios):
    return {name: scenario["advice"] for name, scenario in scenarios.items() if scenario["is"] == "wrong"}


@pytest.mark.parametrize(
    ("kind", "serve", "window"),
    [
        (subjects.NeverComparesInMiddleware, over_http, 0),
        (subjects.NeverComparesInMiddleware, over_grpc, 0),
        (subjects.NeverCompares, over_http, WINDOW),
        (subjects.NeverCompares, over_grpc, WINDOW),
        (subjects.ComparesOutsideItsTransaction, over_http, WINDOW),
        (subjects.ClaimsNothing, over_http, WINDOW),
    ],
)
def test_service_that_stores_a_stale_write_fails(conform, kind, serve, window):
    wrong = failures(conform(kind, serve, window))
    assert list(wrong) == ["check_then_write"] and "WHERE token <= :token" in wrong["check_then_write"]


def test_middleware_fails_without_claim_and_read(conform):
    assert "check_then_write" in failures(conform(subjects.NeverComparesInMiddleware, window=0, change=lambda options: options[:1]))


@pytest.mark.parametrize(("kind", "window"), [(subjects.Correct, WINDOW), (subjects.CorrectMiddleware, 0)])
def test_service_that_rejects_writes_in_the_window_passes(conform, kind, window):
    scenarios = conform(kind, window=window)
    assert not failures(scenarios) and scenarios["check_then_write"]["is"] == "right"


@pytest.mark.parametrize("kind", [subjects.SingleThreaded, subjects.LocksItsRowFirst, subjects.ImpatientMiddleware])
def test_correct_service_that_blocks_or_times_out_does_not_fail(conform, kind):
    assert not failures(conform(kind, window=0.002))


def test_late_response_to_an_early_write_is_no_failure(conform):
    assert not failures(conform(subjects.RespondsLate, window=0.03))


@pytest.mark.parametrize("kind", [subjects.NeverCompares, subjects.IgnoresTheBody])
def test_comparison_is_unproven_if_no_request_was_in_the_window(conform, kind):
    scenarios = conform(kind, window=0, change=lambda options: options[:2])
    assert not failures(scenarios)
    assert scenarios["check_then_write"]["is"] == "not_run" and scenarios["check_then_write"]["got"].startswith("unproven")


def test_advice_fits_the_cause(conform):
    def advice(kind, change=lambda options: options):
        return failures(conform(kind, window=0, change=change))

    assert "Let shared holders claim" in advice(subjects.RejectsSharedClaims)["shared_claim_and_write"]
    assert "`lock` in the RPC" in advice(subjects.IgnoresTheLock)["wrong_lock"]
    assert len(set(advice(subjects.ReadsTheWrongField).values())) == 1
    assert "`result.state`" in advice(subjects.ReadsTheWrongField)["stale_after_newer"]
    assert all("--write" in text for text in advice(subjects.Correct, lambda _: ["--write=POST /typo"]).values())
    assert "--read must" in advice(subjects.Correct, lambda options: [options[0], "--read=/typo"])["current_token"]
