"""Attacks in which one client tries to use up a limit that all clients share, such as the number of sessions.

Each `@case` is one attack (see README.md), and returns its evidence as text. `c` is the cluster under attack. A failed
`assert_safe` means that the attack succeeded, and a failed `require` that the attack proves nothing. `c.attack` runs a
function as two attackers: "stranger" has no access token, and "worker" may only acquire `orders/*`. "honest" is the principal
of the ordinary clients.
"""

import collections
import json
import time

import api
from api import Stream
from lab import assert_safe, case
from target import Cluster, require


def refused_stream(c):
    """Checks that a stranger can't open a stream at all, and returns the evidence."""
    answer = str(api.attempt(Stream, c.port(c.leader, "stranger")))
    assert_safe("UNAUTHENTICATED" in answer, f"the stream of a stranger: {answer}")
    return "stranger: UNAUTHENTICATED"


@case("A10-sessions")
def all_sessions():
    """One client opens sessions with a TTL of 24 h until it reaches a limit, so that nobody else can open one."""
    with Cluster() as c:
        stream = Stream(c.port(c.leader, "worker"))
        count, errors = 0, set()
        while not errors - {"OVERLOADED"}:
            opened, errors = stream.open_sessions(500)
            stream.renew(opened)
            count += len(opened)
        stream.close()
        other = c.call("open", c.follower, client="other")
        evidence = f"{refused_stream(c)}; worker: {count} sessions, then {errors}; another client: {other.code}"
        assert_safe(other.title != "LIMIT_REACHED", evidence)
        require(count >= 1000 and "LIMIT_REACHED" in errors and other.code == 200, evidence)
        return f"{evidence}; at most {c.peaks} MiB"


@case("A11-metadata")
def much_metadata():
    """One session acquires 40,000 locks with 4 KiB of metadata each, which all nodes keep in memory."""
    with Cluster() as c:
        stream = Stream(c.port(c.leader, "worker"))
        (session,), _ = stream.open_sessions(1)
        errors, acquired = set(), 0
        while not errors and acquired < 40000:
            locks = [f"orders/{acquired + number:08}{'y' * 490}" for number in range(40)]
            errors = set(stream.acquire(session, locks, 4096)) - {"OVERLOADED"}
            acquired += 40
        stream.close()
        evidence = f"{refused_stream(c)}; worker: {acquired} locks, then {errors or 'no error'}; at most {c.peaks} MiB"
        assert_safe(errors, evidence)
        require(acquired >= 1000 and errors == {"LIMIT_REACHED"}, evidence)
        c.acquire(c.session(), "orders/other", metadata="m" * 4096)
        return evidence


@case("A12-revoked")
def connections_of_a_thief():
    """A thief keeps connections open after its stolen access token is revoked, to use up the principal's quota."""
    with Cluster(connections_max=100) as c:
        port = c.port(c.leader, "worker")
        connections = [api.connect(port) for _ in range(60)]
        codes = [api.exchange(connection, *api.encode_request(port, "locks")).code for connection in connections]
        require(set(codes) == {200, 429}, f"answers {codes}")
        _, context = (c.cli(arguments, "root") for arguments in api.revoke_and_renew("worker"))
        c.access_tokens["worker"] = json.loads(context)["token"]
        renewed = c.call("locks", c.leader, "worker").code
        evidence = f"the thief has {codes.count(200)} connections; the new access token: {renewed}"
        assert_safe(renewed != 429, evidence)
        require(renewed == 200, evidence)
        return evidence


@case("A12-streams")
def all_streams():
    """One client opens 100 streams at a node that allows 100, so that nobody else can open one."""
    with Cluster(streams_max=100) as c:
        answers = [api.attempt(Stream, c.port(c.follower, caller)) for caller in ["worker"] * 100 + ["honest"]]
        streams = [answer for answer in answers if isinstance(answer, Stream)]
        for stream in streams:
            stream.close()
        evidence = f"{refused_stream(c)}; {len(streams)} streams, including the honest one; worker: {answers[-2]}"
        assert_safe(answers[-1] in streams and len(streams) == 50, evidence)
        return c.assert_no_harm(evidence)


@case("A12-watches")
def all_watches():
    """One client opens 1005 watches at a node and reads none, so that nobody else can watch there."""
    watches = []

    def attack(port):
        own = [api.watch(port) for _ in range(1005)]
        watches.extend(own)
        codes = collections.Counter(watch.status for watch in own)
        require(set(codes) == {401} if port.is_stranger else codes[200] > 400, f"answers {codes}")
        assert_safe(codes[200] <= 500, f"answers {codes}")
        return dict(codes)

    with Cluster() as c:
        evidence = c.attack(attack, [c.follower])
        other = api.watch(c.port(c.follower, "honest")).status
        evidence += f"; another client's watch: {other}"
        assert_safe(other == 200, evidence)
        return c.assert_no_harm(evidence)


@case("A12-waits")
def all_waiting_calls():
    """One client waits for a lock in 4400 unary calls at a node, so that nobody else's call can wait there."""

    def attack(port):
        channels = [api.channel(port) for _ in range(8)]
        waits = [api.wait_for_lock(port, channels[n % 8], session, n + 1, "orders/busy") for n in range(4400)]
        time.sleep(8)
        outcomes = collections.Counter(wait.code().name if wait.done() else "waits" for wait in waits)
        opened = c.call("open", c.follower, client="other")
        for channel in channels:
            channel.close()
        evidence = f"{dict(outcomes)}, another client: {opened.title or 'opened a session'}"
        is_limited = outcomes["UNAUTHENTICATED"] == 4400 if port.is_stranger else 1000 < outcomes["waits"] < 2048
        require(is_limited and opened.code == 200, evidence)
        return evidence

    with Cluster() as c:
        c.acquire(c.session(), "orders/busy")
        session = c.session("worker")
        return c.assert_no_harm(c.attack(attack, [c.follower]))
