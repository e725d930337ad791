"""Checks requests for several locks, which are granted, lost and released together."""

import contextlib
import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster, freeze, wait_until
from many_locks import break_lock
from proxies import actor_behind_a_proxy
from scenario import MEDIUM_TTL, SHORT_TTL, Skipped, scenario

from actor import ANSWER_SECONDS


def names_of(test, count=2):
    """Returns lock names that aren't in alphabetical order. The first one is the scenario's own lock."""
    return [test.name, *(f"{test.name}/{9 - number}" for number in range(1, count))]


def anchored_actor(test, context=None, **options):
    """Starts an actor that keeps another lock. Otherwise the end of its session would hide a lock that it has left behind."""
    actor = test.actor(context, **options)
    actor.hold(f"{test.name}/anchor", shared=True)
    return actor


def wait_until_unused(test, names):
    def is_unused(name):
        state = test.cluster.lock(name)
        return not state["held"] and not state["waiting"]

    wait_until(lambda: all(map(is_unused, names)), "nobody holds or waits for the locks", 15)


def assert_holds(test, call, names):
    """Checks that each lock has its own token and sequencer."""
    assert list(call.locks) == names, call.locks
    for name, lock in call.locks.items():
        result = test.cluster.call("check_sequencer", sequencer=lock["sequencer"], lock=name, token=lock["token"])["result"]
        assert result["state"] == "current", (name, result)


@scenario
def lock_set_is_granted_and_released_together(test):
    a, b, names = test.actor(), anchored_actor(test), names_of(test, 3)
    blocker = a.hold(names[1])
    b.lock_all(names, timeout_ms=0).fails_with("timeout")
    waiting = b.lock_all(names, metadata="transfer", lock_delay_ms=60_000)
    test.wait_for_queue(1)
    assert not test.state()["held"], "a queued request holds nothing"
    a.unlock(blocker).result()
    assert_holds(test, waiting, names)
    assert a.send("holder", name=names[2]).result()["holder"]["metadata"] == "transfer"
    b.unlock(waiting).result()
    assert_holds(test, a.lock_all(names, timeout_ms=0), names)
    assert not waiting.loss.done(), "a release isn't a loss"


@scenario
def lock_set_joins_shared_holders(test):
    a, b, (own, shared) = test.actor(), anchored_actor(test), names_of(test)
    reader = a.hold(shared, shared=True)
    held = b.lock_all([own], shared=[shared])
    assert_holds(test, held, [own, shared])
    assert held.locks[shared]["token"] == reader.token < held.locks[own]["token"]
    # The release must end the shared hold, although the other lock's token is no longer valid.
    break_lock(test, own, held.locks[own]["token"])
    a.unlock(reader).result()
    b.unlock(held).answer.result(ANSWER_SECONDS)
    wait_until_unused(test, [own, shared])


@scenario
def lock_sets_in_opposite_orders_never_deadlock(test):
    names, holders, tokens = names_of(test, 3), [], []

    def work(actor, order):
        for _ in range(10):
            held = actor.lock_all(order)
            tokens.append(held.locks[test.name]["token"])
            holders.append(held)
            time.sleep(0.005)
            assert holders == [held], "two requests hold the locks"
            holders.clear()
            actor.unlock(held).result()

    actors = [test.actor(), test.actor()]
    with ThreadPoolExecutor(4) as workers:
        for worker in [workers.submit(work, actor, order) for actor in actors for order in (names, names[::-1])]:
            worker.result()
    assert tokens == sorted(set(tokens)) and len(tokens) == 40


@scenario
def lock_set_that_times_out_leaves_every_queue(test):
    a, b, names = test.actor(), anchored_actor(test), names_of(test)
    blocker = a.hold(names[1])
    b.lock_all(names, timeout_ms=3000).fails_with("timeout")
    a.unlock(blocker).result()
    wait_until_unused(test, names)


@scenario
def lock_set_canceled_during_its_grant_leaves_no_lock(test):
    a, b, names = test.actor(), anchored_actor(test), names_of(test)
    for delay in (0, 0.001, 0.002, 0.004, 0.008, 0.015, 0.03, 0.06):
        blocker = a.hold(names[1])
        waiting = b.lock_all(names)
        test.wait_for_queue(1)
        release = a.unlock(blocker)
        time.sleep(delay)
        b.cancel(waiting)
        if "error" in waiting.answer.result(ANSWER_SECONDS):
            waiting.fails_with("canceled")
        else:
            assert_holds(test, waiting, names)
            b.unlock(waiting).result()
        release.result()
        wait_until_unused(test, names)


@contextlib.contextmanager
def lost_grant(test, names):
    """Yields an actor, its request and the first lock's token. The response with that grant is lost after the block.

    There is only one request, because a client sends no further batch of a session until it has the response to the last one.
    """
    relay, context = test.use_relay()
    actor = anchored_actor(test, context)
    # The Rust client opens a session for its first multi-lock request.
    first = actor.lock_all(names)
    first.result()
    actor.unlock(first).result()
    with relay.responses_held_back():
        call = actor.lock_all(names)
        yield actor, call, wait_until(lambda: test.state()["token"], "the cluster has granted the locks")
        relay.close_connections()


@scenario
def lock_set_survives_a_lost_response(test):
    names = names_of(test)
    with lost_grant(test, names) as (_, call, token):
        assert not call.answer.done()
    assert_holds(test, call, names)
    assert call.locks[test.name]["token"] == token


@scenario
def lock_set_canceled_after_a_lost_response_leaves_no_lock(test):
    names = names_of(test)
    with lost_grant(test, names) as (actor, call, _):
        actor.cancel(call)
        # The cancellation is asynchronous, and would come too late if the client could repeat its request first.
        time.sleep(0.5)
    call.fails_with("canceled")
    wait_until_unused(test, names)


@scenario
def hundred_lock_sets_stay_queued_through_a_failover(test):
    a, b = test.actor(), test.actor(ttl=MEDIUM_TTL)
    blocker = a.hold(test.name)
    with b.within_connections():
        waiting = {f"{test.name}/{number}": b.lock_all([f"{test.name}/{number}"], shared=[test.name]) for number in range(100)}
        test.wait_for_queue(100, 30)
        queue = test.state()["queue"]
        with test.cluster.killed(test.cluster.leader()):
            assert test.state()["queue"] == queue
            a.unlock(blocker).result()
            for name, call in waiting.items():
                assert_holds(test, call, [name, test.name])
    assert {call.locks[test.name]["token"] for call in waiting.values()} == {test.state()["token"]}


@scenario
def lock_set_is_lost_with_its_lease(test):
    a, b, names = test.actor(ttl=SHORT_TTL), test.actor(), names_of(test)
    held = a.lock_all(names, lock_delay_ms=0)
    held.result()
    freeze(a.process)
    successor = b.hold(names[1])
    a.process.send_signal(signal.SIGCONT)
    for name in names:
        a.send("check", lock=held.number, name=name).fails_with("lost")
    held.lost_at()
    a.unlock(held).fails_with("lost")
    assert test.cluster.lock(names[1])["token"] == successor.token > held.locks[names[1]]["token"]


@scenario
def lock_set_is_lost_after_its_maximum_hold_time(test):
    actor, names = anchored_actor(test), names_of(test)
    held = actor.lock_all(names, hold_max_ms=3000, lock_delay_ms=60_000)
    held.result()
    held.lost_at()
    wait_until_unused(test, names)
    actor.unlock(held).fails_with("lost")
    assert all(test.cluster.lock(name)["slots"][0]["lock_delay"] for name in names)


@scenario
def lock_set_with_a_broken_lock_keeps_the_others_until_unlock(test):
    actor, names = anchored_actor(test, ttl=MEDIUM_TTL), names_of(test)
    held = actor.lock_all(names)
    break_lock(test, names[1], held.locks[names[1]]["token"])
    held.lost_at()
    actor.check(held).fails_with("lost")
    time.sleep(0.5)
    assert test.state()["held"], "the work may still be running"
    actor.unlock(held).answer.result(ANSWER_SECONDS)
    wait_until_unused(test, names)


@scenario
def lock_set_gets_sequencers_of_the_new_key(test):
    test.use(Cluster(size=1))
    actor, names = test.actor(ttl=MEDIUM_TTL), names_of(test)
    if actor.uses_grpc():
        raise Skipped("the application calls `refresh_sequencer`")
    held = actor.lock_all(names)
    held.result()
    for _ in range(2):
        test.cluster.run("key", "rotate", "--force", test.cluster.key)
    for name, lock in held.locks.items():

        def new_sequencer(name=name, old=lock["sequencer"]):
            sequencer = actor.send("sequencer", lock=held.number, name=name).result()["sequencer"]
            return sequencer != old and sequencer

        sequencer = wait_until(new_sequencer, f"{name} has a new sequencer")
        assert test.cluster.call("check_sequencer", sequencer=sequencer, lock=name)["result"]["state"] == "current"


@scenario
def invalid_lock_set_takes_no_lock(test):
    actor = test.actor(test.cluster.add_principal("one-lock", f"acquire {test.name}"))
    actor.lock_all(names_of(test)).fails_with("PERMISSION_DENIED")
    actor = test.actor()
    for names in [], [test.name] * 2, [test.name, ""], [test.name, *(f"{test.name}/{number}" for number in range(64))]:
        actor.lock_all(names).fails_with("BAD_ARGUMENT")
    assert not test.state()["held"]
    assert len(actor.lock_all([f"{test.name}/{number}" for number in range(64)]).locks) == 64


@scenario
def refused_lock_set_fails_alone(test):
    proxy, actor = actor_behind_a_proxy(test)
    problem = json.dumps({"title": "BAD_ARGUMENT", "detail": "the request has too many locks"})
    proxy.refusal = lambda connection: (400, problem) if '"locks"' in json.dumps(connection.fields) else None
    before, refused, after = actor.lock(f"{test.name}/before"), actor.lock_all(names_of(test)), actor.lock(f"{test.name}/after")
    assert "too many locks" in refused.fails_with("BAD_ARGUMENT")
    assert before.token != after.token
