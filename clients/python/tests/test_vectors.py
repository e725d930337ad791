"""Checks _rules.py against clients/vectors.json, which has the test cases that the clients in all languages share."""

import json

import pytest
from support import ROOT

from palisade_locks import PalisadeError, _record
from palisade_locks._decisions import Result, decide, is_stuck
from palisade_locks._http import parse_body
from palisade_locks._rules import Lease, Moment, classify, hedge_delay, poll_hedge_delay, renewal_due, share

VECTORS = json.loads((ROOT.parent / "vectors.json").read_text())


def cases(section):
    return pytest.mark.parametrize("case", VECTORS[section]["cases"])


@cases("lease")
def test_renewal_is_due_before_the_lease_ends(case):
    assert renewal_due(case) == case["renew_ms"] / 1000
    assert renewal_due(case | {"safe_ms": case["first_safe_ms"]}) < case["first_safe_ms"] / 1000


@cases("remaining")
def test_lease_follows_the_faster_clock(case):
    sent, now = map(Moment, case["steady"], case["wall"])
    assert Lease(sent, case["safe_ms"]).remaining(now) == case["remaining_ms"]


@cases("renewals")
def test_longest_renewal_counts(case):
    start = Moment(0, 0)
    lease = Lease(start, 0)
    for answer in case["answers"]:
        lease = lease.longer(Lease(Moment(answer["sent"], answer["sent"]), answer["safe_ms"]), start)
    assert lease.remaining(start) == case["safe_until"]


@cases("hedge_delay")
def test_hedge_delay_depends_on_the_ttl(case):
    ttl = case["ttl_ms"] / 1000
    assert (int(hedge_delay(ttl) * 1000), int(poll_hedge_delay(ttl) * 1000)) == (case["renew"], case["poll"])


@cases("answers")
def test_each_response_has_its_action(case):
    try:
        document = parse_body("batch", case["status"], case.get("page") or json.dumps({"title": case.get("title")}))
    except ValueError:
        assert case["do"] == "another node"
    else:
        assert classify(case["status"], document.get("title")) == case["do"]


@cases("decisions")
def test_each_request_has_its_decision(case):
    result = Result(case["scope"], case["status"], case["title"], case.get("timed_out", False), case.get("alone", False))
    flags = {name: case.get(name, False) for name in ("session_over", "stuck")}
    expected = {kind: case[kind] for kind in ("try", "wait", "patient", "release") if kind in case}
    assert {kind: decide(kind, result, **flags) for kind in expected} == expected


@cases("stuck")
def test_release_is_stuck_only_after_a_late_renewal(case):
    assert is_stuck(case["ttl_ms"] / 1000, case["first_failure"] / 1000, case["renewal_sent"] / 1000) == case["stuck"]


@cases("once_keys")
def test_keys_are_checked(case):
    key = case["text"] * case["times"]
    if case["valid"]:
        assert _record.checked_key(key) == key
    else:
        pytest.raises(PalisadeError, _record.checked_key, key).match("BAD_ARGUMENT")


@cases("once_records")
def test_records_are_those_of_the_command_line(case):
    if case["do"] == "refuse":
        pytest.raises(PalisadeError, _record.parse_keys, "job", case["checkpoint"]).match("BAD_ARGUMENT.*checkpoint")
        return
    keys = _record.parse_keys("job", case["checkpoint"])
    assert (None if case["key"] in keys else _record.with_key(keys, case["key"])) == case.get("saved")


@cases("once_limits")
def test_record_keeps_the_newest_keys_that_fit(case):
    keys = [f"{run}" + case["fill"] * ((100 - len(str(run))) // len(case["fill"].encode())) for run in range(100)]
    record = ""
    for key in keys:
        record = _record.with_key(_record.parse_keys("job", record), key)
    assert json.loads(record) == keys[-case["kept"] :]


@cases("shares")
def test_shares_are_those_of_the_other_clients(case):
    members = len(case["shares"])
    assert [share(case["count"], members, rank) for rank in range(members)] == case["shares"]
