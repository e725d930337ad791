"""Checks locks, queues and semaphores on a healthy cluster."""

import time

from cluster import wait_until
from scenario import MEDIUM_TTL, scenario


@scenario
def tokens_increase_with_every_grant(test):
    last = 0
    for actor in [test.actor(), test.actor()] * 2:
        held = actor.hold(test.name)
        assert test.state()["token"] == held.token > last
        last = held.token
        actor.unlock(held).result()


@scenario
def waiter_gets_the_lock_after_release(test):
    a, b = test.actor(), test.actor()
    # The lock-delay must not apply after a release. It is long, so that the scenario fails if it does.
    held = a.hold(test.name, lock_delay_ms=60_000)
    waiting = b.lock(test.name)
    test.wait_for_queue(1)
    assert not waiting.answer.done()
    a.unlock(held).result()
    assert waiting.token > held.token


@scenario
def zero_timeout_takes_only_a_free_lock(test):
    a, b = test.actor(), test.actor()
    a.hold(test.name, timeout_ms=0)
    b.lock(test.name, timeout_ms=0).fails_with("timeout")


@scenario
def timed_out_waiter_leaves_the_queue(test):
    a, b = test.actor(), test.actor()
    a.hold(test.name)
    began = time.monotonic()
    # The timeout is long, because a client reports UNAVAILABLE instead if a slow cluster doesn't respond soon after it.
    b.lock(test.name, timeout_ms=5000).fails_with("timeout")
    assert time.monotonic() - began > 4.9
    test.wait_for_queue(0)


@scenario
def canceled_waiter_leaves_the_queue(test):
    a, b = test.actor(), test.actor()
    a.hold(test.name)
    waiting = b.lock(test.name)
    test.wait_for_queue(1)
    b.send("cancel", of=waiting.number).result()
    waiting.fails_with("canceled")
    test.wait_for_queue(0)


@scenario
def holder_and_waiter_are_renewed_for_three_ttls(test):
    a, b = test.actor(ttl=MEDIUM_TTL), test.actor(ttl=MEDIUM_TTL)
    held = a.hold(test.name)
    waiting = b.lock(test.name)
    test.wait_for_queue(1)
    queue = test.state()["queue"]
    a.assert_keeps(held, 3 * MEDIUM_TTL)
    state = test.state()
    assert (state["token"], state["queue"]) == (held.token, queue), state
    a.unlock(held).result()
    waiting.result()
    b.assert_keeps(waiting, 1)


@scenario
def second_unlock_keeps_the_next_holder(test):
    a, b = test.actor(), test.actor()
    held = a.hold(test.name)
    a.unlock(held).result()
    following = b.hold(test.name)
    a.unlock(held).result()
    state = test.state()
    assert state["held"] and state["token"] == following.token
    assert not held.loss.done(), "a release isn't a loss"


@scenario
def semaphore_admits_one_holder_per_slot(test):
    a, b, c = test.actor(), test.actor(), test.actor()
    assert {actor.lock(test.name, capacity=2).result()["slot"] for actor in (a, b)} == {0, 1}
    c.lock(test.name, capacity=2, timeout_ms=0).fails_with("timeout")
    c.lock(test.name, capacity=3).fails_with("CAPACITY_MISMATCH")


@scenario
def shared_holders_exclude_only_a_writer(test):
    a, b, c = test.actor(), test.actor(), test.actor()
    a.hold(test.name, shared=True)
    b.hold(test.name, shared=True)
    c.lock(test.name, timeout_ms=0).fails_with("timeout")


@scenario
def holder_is_found_with_its_metadata(test):
    actor = test.actor()
    # These texts have characters that need escaping in JSON and in URLs.
    name, metadata = f'{test.name}/"ü&=+%25<שלום>', '{"address": "10.0.0.1", "text": "\\ é 🔒"}'
    assert actor.send("holder", name=name).result()["holder"] is None
    held = actor.hold(name, metadata=metadata)
    assert test.cluster.lock(name)["token"] == held.token
    holder = actor.send("holder", name=name).result()["holder"]
    assert (holder["token"], holder["metadata"]) == (held.token, metadata), holder
    assert holder["client"], "a client names itself by default"


@scenario
def sequencer_is_current_until_release(test):
    actor = test.actor()
    held = actor.hold(test.name)

    def state():
        return test.cluster.call("check", items=[{"sequencer": held.result()["sequencer"]}])["results"][0]["state"]

    assert state() == "current"
    actor.unlock(held).result()
    wait_until(lambda: state() != "current", "the sequencer is no longer current", 15)


@scenario
def invalid_name_is_a_final_error(test):
    test.actor().lock("x" * 5000).fails_with("BAD_ARGUMENT")
