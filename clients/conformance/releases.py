"""Checks that a release arrives despite refusals and limits, or that the client gives up its session and says so.

Each actor keeps another lock. That renews the session, so a lock whose release is lost would stay held.
"""

import json
import time

from cluster import Cluster, wait_until
from many_locks import call_for_each
from proxies import actor_behind_a_proxy
from scenario import LONG_TTL, MEDIUM_TTL, scenario


def wait_for_releases(test, names):
    for name in names:
        wait_until(lambda name=name: not test.cluster.lock(name)["held"], f"{name} is released", 20)


def refuse_releases(connection, is_refused):
    """Passes a batch on without the chosen releases, and reports these as failed. Returns None if there are none."""
    releases = connection.fields.get("release", [])
    failed = [
        {"number": each["number"], "title": "LIMIT_REACHED", "status": 409, "detail": "no room"}
        for each in filter(is_refused, releases)
    ]
    if not failed:
        return None
    return connection.forward(connection.fields | {"release": [each for each in releases if not is_refused(each)]}, failed)


@scenario
def release_arrives_after_thousands_of_denials(test):
    actor = test.actor(test.cluster.add_principal("denied", f"acquire {test.name}", f"acquire {test.name}/*"))
    held, other = actor.hold(test.name), actor.hold(f"{test.name}/other")
    # A session has room for 4,096 results.
    for _ in range(18):
        for call in [actor.lock(f"forbidden/{number}") for number in range(250)]:
            call.fails_with("PERMISSION_DENIED")
    actor.unlock(held).result()
    assert actor.hold(test.name).token > held.token
    actor.check(other).result()


@scenario
def releases_arrive_under_lowered_limits(test):
    test.use(Cluster("--body-bytes-max", "4096", "--client-requests-per-second", "100"))
    actor = test.actor(test.cluster.add_principal("limited", f"acquire {test.name}", f"acquire {test.name}/*"))
    other = actor.hold(test.name)
    names = [f"{test.name}/{number}" for number in range(200)]
    call_for_each(actor.unlock, call_for_each(actor.lock, names))
    wait_for_releases(test, names[::20])
    actor.check(other).result()


@scenario
def releases_are_halved_for_a_proxy_with_a_small_limit(test):
    proxy, actor = actor_behind_a_proxy(test, LONG_TTL)
    proxy.changes = {"addresses": {"leader": "", "members": [], "token_base": 1}}
    other = actor.hold(test.name)
    names = [f"{test.name}/{number}" for number in range(30)]
    held, refused = call_for_each(actor.lock, names), []

    def refuse_large(connection):
        # The releases collect meanwhile.
        time.sleep(0 if refused else 0.3)
        if len(connection.fields.get("release", [])) <= 4:
            return None
        refused.append(connection.fields)
        return 413, "<html>request entity too large</html>"

    proxy.refusal = refuse_large
    call_for_each(actor.unlock, held)
    assert refused
    wait_for_releases(test, names)
    actor.check(other).result()


@scenario
def releases_pass_those_that_keep_failing(test):
    proxy, actor = actor_behind_a_proxy(test, LONG_TTL)
    held, other = actor.hold(test.name), actor.hold(f"{test.name}/other")
    # These are more than fit in one batch.
    blocked = call_for_each(actor.lock, [f"{test.name}/{number}" for number in range(600)])
    tokens = {call.token for call in blocked}
    proxy.refusal = lambda connection: refuse_releases(connection, lambda release: release.get("token") in tokens)
    for call in [actor.unlock(each) for each in blocked]:
        call.answer.result(40)
    actor.unlock(held).result()
    assert not test.state()["held"]
    proxy.refusal = lambda connection: None
    wait_for_releases(test, [f"{test.name}/0", f"{test.name}/599"])
    actor.check(other).result()


@scenario
def release_that_stays_stuck_ends_the_session(test):
    proxy, actor = actor_behind_a_proxy(test, MEDIUM_TTL)
    held, other = actor.hold(test.name, lock_delay_ms=0), actor.hold(f"{test.name}/other")
    proxy.refusal = lambda connection: refuse_releases(connection, lambda release: True)
    began = time.monotonic()
    actor.unlock(held)
    assert other.loss.result(60) - began >= 30
    assert "LIMIT_REACHED" in actor.check(other).fails_with("lost")
    proxy.refusal = lambda connection: None
    assert actor.hold(test.name).token > held.token


@scenario
def nodes_without_hold_max_fail_only_its_caller(test):
    proxy, actor = actor_behind_a_proxy(test)
    problem = json.dumps({"title": "BAD_ARGUMENT", "detail": "unknown field `hold_max_ms`"})
    proxy.refusal = lambda connection: (400, problem) if "hold_max_ms" in json.dumps(connection.fields) else None
    calls = [actor.lock(f"{test.name}/{number}", **({"hold_max_ms": 5000} if number == 5 else {})) for number in range(10)]
    assert "hold_max_ms" in calls.pop(5).fails_with("BAD_ARGUMENT")
    assert len({call.token for call in calls}) == 9
