"""Checks observers, which follow the holder of a lock."""

import itertools
import statistics
import time

from cluster import Cluster, wait_until
from proxies import actor_behind_a_proxy
from scenario import MEDIUM_TTL, Skipped, scenario


def observing_actor(test, context=None, **options):
    actor = test.actor(context, **options)
    if actor.uses_grpc():
        raise Skipped("the Rust client observes an election with a watch")
    return actor


def tokens_of(observer):
    return [holder and holder["token"] for holder in observer.holders]


def wait_for_holder(observer, token, seconds=30):
    """Waits until the observer's latest report has this token, or no holder for `None`. Returns the time of that report."""

    def has_reported():
        assert not observer.answer.done(), f"the observer has ended: {observer.answer.result()}"
        return tokens_of(observer)[-1:] == [token]

    wait_until(has_reported, f"the observer reports the token {token}", seconds)
    return observer.reports[-1][1]


def assert_in_order(observer):
    tokens = tokens_of(observer)
    assert all(earlier != later for earlier, later in itertools.pairwise(tokens)), f"a holder is repeated: {tokens}"
    held = [token for token in tokens if token]
    assert held == sorted(held), f"the observer went back: {tokens}"


@scenario
def observer_reports_each_holder_and_stops(test):
    actor, candidate = observing_actor(test), test.actor()
    name, metadata = f'{test.name}/"ü&=+%25<שלום>', '{"address": "10.0.0.1", "text": "\\ é 🔒"}'
    first = actor.observe(name)
    wait_for_holder(first, None)
    held = candidate.hold(name, metadata=metadata)
    second = actor.observe(name)
    for observer in first, second:
        wait_for_holder(observer, held.token)
    assert second.holders == [candidate.send("holder", name=name).result()["holder"]]
    assert second.holders[0]["metadata"] == metadata
    actor.cancel(second)
    second.fails_with("canceled")
    candidate.unlock(held).result()
    wait_for_holder(first, None)
    assert (tokens_of(first), tokens_of(second)) == ([None, held.token, None], [held.token])
    began = time.monotonic()
    actor.cancel(first)
    first.fails_with("canceled")
    assert time.monotonic() - began < 5, "the observer has waited for the end of its long poll"


@scenario
def observer_is_woken_at_every_node(test):
    """Without a wake-up, a node would find each change only at its next periodic check, a second later."""
    actors = [observing_actor(test, test.cluster.write_context(endpoints=[node])) for node in test.cluster.endpoints]
    observers, candidate, delays = [actor.observe(test.name) for actor in actors], test.actor(), []
    for _ in range(7):
        for observer in observers:
            wait_for_holder(observer, None)
        time.sleep(0.1)
        began = time.monotonic()
        held = candidate.hold(test.name)
        granted = time.monotonic()
        reported = max(wait_for_holder(observer, held.token) for observer in observers)
        delays.append((reported - granted, reported - began))
        candidate.unlock(held).result()
    print(f"        the slowest report came {max(total for _, total in delays) * 1000:.0f} ms after its request", flush=True)
    assert statistics.median(delay for delay, _ in delays) < 0.5, delays


@scenario
def observer_continues_through_failovers_and_an_outage(test):
    actor, candidate = observing_actor(test, ttl=MEDIUM_TTL), test.actor()
    observer = actor.observe(test.name)

    def hand_over(*observers):
        held = candidate.hold(test.name)
        for each in observers:
            wait_for_holder(each, held.token)
        candidate.unlock(held).result()

    hand_over(observer)
    with test.cluster.killed(test.cluster.leader()):
        hand_over(observer)
    test.cluster.wait_ready()
    with test.cluster.frozen(test.cluster.leader()):
        hand_over(observer)
    with test.cluster.killed(0, 1, 2):
        late = actor.observe(test.name)
        time.sleep(20)
    test.cluster.wait_ready()
    hand_over(observer, late)
    assert_in_order(observer)


@scenario
def observer_ignores_a_response_with_an_older_state(test):
    proxy, actor = actor_behind_a_proxy(test)
    candidate, responses = test.actor(), []

    def remember(connection):
        responses.append(connection.forward(connection.fields))
        return responses[-1]

    def repeat_once(_):
        proxy.refusal = remember
        return responses[0]

    proxy.changes = {"addresses": {"leader": "", "members": [], "token_base": 1}}
    proxy.refusal = remember
    held = candidate.hold(test.name)
    observer = actor.observe(test.name)
    for _ in range(3):
        wait_for_holder(observer, held.token)
        waiting = candidate.lock(test.name)
        test.wait_for_queue(1)
        proxy.refusal = repeat_once if len(responses) > 1 else remember
        candidate.unlock(held).result()
        held = waiting
    wait_for_holder(observer, held.token)
    assert_in_order(observer)


@scenario
def hundred_observers_need_few_connections_and_no_watch(test):
    test.use(Cluster("--watches-max", "1", has_fast_timers=True))
    actor, candidate = observing_actor(test, ttl=MEDIUM_TTL), test.actor()
    names = [f"{test.name}/{number}" for number in range(100)]
    candidate.hold(test.name)
    with actor.within_connections():
        observers = [actor.observe(name) for name in names]
        for _ in range(100):
            actor.lock(test.name)
        for observer in observers:
            wait_for_holder(observer, None)
        assert [test.cluster.scrape(node)["palisade_watch_streams"] for node in range(3)] == [0, 0, 0]
        with test.cluster.killed(test.cluster.leader()):
            for observer, held in zip(observers, [candidate.lock(name) for name in names], strict=True):
                wait_for_holder(observer, held.token)


@scenario
def refused_observer_ends_no_other(test):
    actor = observing_actor(test, test.cluster.add_principal("follower", f"observe {test.name}"))
    observer = actor.observe(test.name)
    wait_for_holder(observer, None)
    actor.observe("forbidden").fails_with("PERMISSION_DENIED")
    actor.observe("").fails_with("BAD_ARGUMENT")
    actor.observe("x" * 300_000).fails_with("BAD_ARGUMENT", "TOO_LARGE")
    wait_for_holder(observer, test.actor().hold(test.name).token)
    test.cluster.call("revoke_principal", principal="follower")
    observer.fails_with("UNAUTHENTICATED")
