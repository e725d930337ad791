"""Checks a resource whose request handlers verify sequencers through one shared client (docs/internals/checks.md)."""

import json
import socket
import threading
import time
from concurrent.futures import wait

from checks import CASES, request_of, take_holds
from cluster import Cluster, wait_until
from proxies import actor_behind_a_proxy
from relay import Relay
from scenario import MEDIUM_TTL, scenario

# A single check refuses each of these. In a batch, the first three would match any hold, and the others would fail every item.
INVALID_FIELDS = [
    {"lock": ""},
    {"token": 0},
    {"capacity": 0},
    {"lock": "x" * 513},
    {"lock": "é" * 257},
    {"lock": "two\nlines"},
    {"lock": "zero\u200bwidth"},
    {"lock": "filler\u3164"},
    {"sequencer": "x" * 4097},
    {"sequencer": "é" * 2049},
]


def hold(actor, name):
    """Returns the call that holds a lock, and the request that checks it."""
    held = actor.hold(name)
    return held, {"sequencer": held.result()["sequencer"], "lock": name}


def check(actor, request, **options):
    return actor.send("check_sequencer", request=request, **options)


def resource_behind_a_relay(test, *options):
    cluster = Cluster(*options, size=1)
    relay = Relay(cluster.endpoints)
    cluster.options[0] += ["--advertise", relay.endpoints[0]]
    test.use(cluster)
    resource = test.actor(cluster.write_context(endpoints=relay.endpoints))
    check(resource, {"sequencer": "", "lock": test.name}).result()
    return relay, resource


def wait_until_queued():
    """Gives the actor time to start its calls. If that takes longer, the scenario covers less, but still passes."""
    time.sleep(0.5)


def flood(test, actor, request, workers, seconds):
    file = test.cluster.folder / f"{test.name}.txt"
    file.write_text(f"{request['lock']} {request['sequencer']}\n")
    return actor.send("flood", file=str(file), workers=workers, duration_ms=seconds * 1000)


def assert_own_answers(test, *options):
    relay, resource = resource_behind_a_relay(test, *options)
    holds = take_holds(test)
    writer = {field: holds["writer"][field] for field in ("sequencer", "lock")}
    valid, invalid, unsigned = [], [], []
    with relay.responses_held_back():
        for index, case in enumerate(CASES * 3):
            valid.append((case, check(resource, request_of(case, holds[case["sequencer"]]))))
            invalid.append(check(resource, writer | INVALID_FIELDS[index % len(INVALID_FIELDS)]))
            unsigned.append(check(resource, writer | {"sequencer": "", "token": holds["writer"]["token"]}))
        wait_until_queued()
    for case, call in valid:
        answer = call.result()
        assert answer["current"] == (case["state"] == "current"), (case, answer)
        assert answer.get("state", case["state"]) == case["state"], (case, answer)
        assert not answer["current"] or answer["token"] == holds[case["sequencer"]]["token"], (case, answer)
    for call in invalid:
        call.fails_with("BAD_ARGUMENT", "TOO_LARGE")
    assert not any(call.result()["current"] for call in unsigned)


@scenario
def concurrent_checks_are_unaffected_by_malformed_neighbors(test):
    assert_own_answers(test)


@scenario
def concurrent_checks_adapt_to_lower_node_limits(test):
    assert_own_answers(test, "--check-items-max=3", "--body-bytes-max=4000")


@scenario
def concurrent_checks_share_requests(test):
    proxy, resource = actor_behind_a_proxy(test)
    _, request = hold(test.actor(), f"{test.name}/größe")
    gate, batches = threading.Event(), []

    def record(connection):
        batches.append(connection.fields.get("items", []))
        gate.wait()

    proxy.refusal = record
    calls = [check(resource, request | fields) for fields in [{}] * 50 + INVALID_FIELDS + [{}] * 50]
    wait_until(lambda: len(batches) >= 4, "the actor has started the invalid checks")
    wait_until_queued()
    gate.set()
    assert all(call.result()["current"] for call in calls[:50] + calls[-50:])
    assert max(map(len, batches)) >= 10, [len(batch) for batch in batches]
    for item in (item for batch in batches for item in batch):
        assert item == request, item


@scenario
def concurrent_checks_fail_if_results_are_missing(test):
    proxy, resource = actor_behind_a_proxy(test)
    _, request = hold(test.actor(), test.name)
    too_few = json.dumps(test.cluster.call("check", items=[request]))
    proxy.refusal = lambda connection: (200, too_few) if "items" in connection.fields else wait_until_queued()
    calls = [check(resource, request | {"lock": "other"}) for _ in range(20)]
    answers = [call.answer.result(40) for call in calls]
    outcomes = {answer.get("error") or answer["state"] for answer in answers}
    assert outcomes - {"wrong_lock"} == {"UNAVAILABLE"}, answers


@scenario
def concurrent_checks_survive_canceled_neighbors(test):
    relay, resource = resource_behind_a_relay(test)
    _, request = hold(test.actor(), test.name)
    with relay.responses_held_back():
        calls = [check(resource, request) for _ in range(40)]
        wait_until_queued()
        # The first of these is in flight, and most others are queued.
        for call in calls[::2]:
            resource.send("cancel", of=call.number)
        for call in calls[::2]:
            call.fails_with("canceled")
        # If these waited for the default timeout, the remaining calls would time out too.
        for each in (request, request | {"sequencer": "\n"}):
            check(resource, each, timeout_ms=100).fails_with("timeout", "UNAVAILABLE")
    assert all(call.result()["current"] for call in calls[1::2])
    assert check(resource, request).result()["current"]


@scenario
def concurrent_checks_after_a_release_are_never_current(test):
    """The node has already said "current" to identical checks, and those responses arrive after the later checks have started."""
    relay, resource = resource_behind_a_relay(test)
    with relay.responses_held_back():
        key = f"{test.name}-session-key"
        grant = test.cluster.call("lock", key=key, lock=test.name, ttl_ms=60_000)
        request = {"sequencer": grant["sequencer"], "lock": test.name}
        earlier = [check(resource, request)]
        wait_until(lambda: count_current(test.cluster) > 0, "the node has answered the first check")
        earlier += [check(resource, request) for _ in range(20)]
        test.cluster.call("unlock", key=key)
        later = [check(resource, request) for _ in range(20)]
        wait_until_queued()
    assert not any(call.result()["current"] for call in later)
    for call in earlier:
        call.result()


def count_current(cluster):
    return cluster.scrape()['palisade_sequencer_checks_total{result="current"}']


@scenario
def concurrent_checks_survive_a_failover(test):
    holder = test.actor()
    _, request = hold(holder, test.name)
    released, stale = hold(holder, f"{test.name}/released")
    holder.unlock(released).result()
    for fault in (test.cluster.frozen, test.cluster.killed):
        leader = test.cluster.leader()
        resource = test.actor(test.context_that_starts_at(leader), MEDIUM_TTL)
        check(resource, request).result()
        flooding = flood(test, resource, request, workers=64, seconds=1)
        wait_until_queued()
        with fault(leader):
            calls = [check(resource, each) for each in [request, stale] * 20]
            assert [call.result()["current"] for call in calls] == [True, False] * 20
            assert flooding.result()["checks"] > 0
        test.cluster.wait_ready()


@scenario
def concurrent_checks_with_short_timeouts_leave_a_frozen_node(test):
    _, request = hold(test.actor(), test.name)
    follower = (test.cluster.leader() + 1) % 3
    resource = test.actor(test.context_that_starts_at(follower), MEDIUM_TTL)
    check(resource, request).result()

    def succeeds_quickly():
        return check(resource, request, timeout_ms=400).answer.result(40).get("current")

    with test.cluster.frozen(follower):
        wait_until(succeeds_quickly, "the client has moved to another node", 30)


@scenario
def concurrent_checks_cost_the_client_no_lock(test):
    test.use(Cluster(size=1))
    resource = test.actor(ttl=MEDIUM_TTL)
    held, request = hold(resource, test.name)
    flooding = flood(test, resource, request, workers=600, seconds=MEDIUM_TTL)
    while not flooding.answer.done():
        resource.unlock(resource.hold(f"{test.name}/other")).result()
        resource.assert_keeps(held, 1)
        assert resource.count_connections() <= 16
    assert flooding.result()["checks"] >= 600


@scenario
def concurrent_checks_time_out_together(test):
    """A check whose timeout started only when it left the queue would still be waiting when the node returns, and succeed."""
    relay, resource = resource_behind_a_relay(test)
    with relay.responses_held_back():
        calls = [check(resource, {"sequencer": "x" * 4096, "lock": test.name}) for _ in range(200)]
        wait_until(lambda: any(call.answer.done() for call in calls), "the first check times out")
        wait([call.answer for call in calls], timeout=8)
    for call in calls:
        call.fails_with("UNAVAILABLE")
    assert not check(resource, {"sequencer": "", "lock": test.name}).result()["current"]


@scenario
def concurrent_checks_reconnect_while_all_batches_are_in_flight(test):
    """The client's limit on batches must not also keep those batches from opening connections."""
    proxy, resource = actor_behind_a_proxy(test)
    closed = []

    def close_under_the_first_batches(connection):
        wait_until_queued()
        if len(connection.fields.get("items", [])) > 1 and len(closed) < 2:
            closed.append(connection)
            connection.connection.shutdown(socket.SHUT_RDWR)

    proxy.refusal = close_under_the_first_batches
    calls = [check(resource, {"sequencer": "x" * 4096, "lock": test.name}) for _ in range(100)]
    assert not any(call.result()["current"] for call in calls)
    assert closed
