"""Attacks on the port where nodes talk to each other. The attackers know the IDs of the nodes.

Each `@case` is one attack (see README.md), and returns its evidence as text. `c` is the cluster under attack. A failed
`assert_safe` means that the attack succeeded, and a failed `require` that the attack proves nothing.
"""

import time

import api
import peer_api
from lab import assert_safe, case
from peer_api import INTRUDERS, Peer
from target import NODES, Cluster, require


def intrude(c, call):
    """Runs `call(peer)` against each node without a member's certificate. The node must refuse each connection.

    `INTRUDERS` lists the ways to connect, such as without TLS or with a certificate of the attacker's own authority. A call
    with a member's certificate comes first, to prove that the peer port is reachable at all.
    """
    for node in NODES:
        member = Peer(c, node, "member").node_status()
        require(not isinstance(member, str), f"the call of a member failed too: {member}")
        for way in INTRUDERS:
            answer = call(Peer(c, node, way))
            assert_safe(str(answer).startswith("refused: UNAVAILABLE"), f"with {way}: {str(answer)[:200]}")
    return f"refused connections with {', '.join(INTRUDERS)}"


def last_entry(c):
    """Returns the current term and the highest committed log index."""
    status = c.call("status", caller="root")
    return status["term"], max(node["committed"] for node in status["nodes"])


@case("A1-term")
def highest_term():
    """Vote requests with the highest term, also from a member. If a node accepted it, no later election would be possible."""
    with Cluster() as c:
        evidence = intrude(c, lambda peer: peer.vote(2**64 - 1))
        answers = [str(Peer(c, node, "member").vote(2**64 - 1)) for node in NODES]
        ready = c.is_ready(10)
        c.restart()
        ready_again = c.is_ready(30)
        evidence += f"; a member is {answers[0]}; ready: {ready}, after a restart of all nodes: {ready_again}"
        assert_safe(ready and ready_again, evidence)
        require(all(f"term {2**64 - 1}" in answer for answer in answers), evidence)
        return evidence


@case("A2-names")
def names_for_strangers():
    """Asks for the name of the cluster, the IDs of its nodes and their state."""
    with Cluster() as c:
        intrude(c, lambda peer: peer.identify("?"))
        intrude(c, lambda peer: peer.identify(api.CLUSTER))
        return intrude(c, Peer.node_status)


@case("A2-votes")
def votes_without_end():
    """Vote requests with rising terms for 8 s, so that the cluster has no leader meanwhile."""
    with Cluster() as c:
        term, end = c.term(), time.time() + 8
        while time.time() < end:
            term += 10
            evidence = intrude(c, lambda peer: peer.vote(term))
            time.sleep(0.1)
        return c.assert_no_harm(evidence)


@case("A2-append")
def append_as_leader():
    """Adds an entry to the log of each node, as the leader of a higher term."""
    with Cluster() as c:
        last = last_entry(c)
        evidence = intrude(c, lambda peer: peer.append(last[0] + 1000, last))
        assert_safe(c.term() < 1000, evidence)
        # The same message from a member proves that its format is still right.
        answers = Peer(c, c.follower, "member").append(0, (0, 0))  # with an old term, it does no harm
        require(answers and not isinstance(answers, str), f"the node cannot decode the message: {answers}")
        return evidence


@case("A2-snapshot")
def old_snapshot():
    """Replaces the state of all nodes by an older snapshot, in which the victim's lock is free."""
    with Cluster(snapshot_count=30, snapshot_catchup_entries=5) as c:
        warm_up = c.session()
        for number in range(1, 41):
            c.acquire(warm_up, f"warm-up/{number}", number, sequencer=False)
        time.sleep(1)
        state = peer_api.snapshot_state(c.nodes.data / "n1")
        c.acquire(c.session(), "orders/1")
        term, index = last_entry(c)
        evidence = intrude(c, lambda peer: peer.install_snapshot(state, term + 5, index + 100))
        assert_safe(c.held("orders/1"), evidence)
        return evidence


@case("A2-relay")
def requests_of_others():
    """Poses as a follower and passes on a request of root that breaks the victim's lock."""
    with Cluster() as c:
        token = c.acquire(c.session(), "orders/1")["token"]
        evidence = intrude(c, lambda peer: peer.break_lock("orders/1", token))
        assert_safe(c.held("orders/1"), evidence)
        answer = Peer(c, c.leader, "member").break_lock("orders/1", token)
        require(not c.held("orders/1"), f"the message has no effect even from a member: {answer}")
        return evidence


@case("A13-log")
def log_flood():
    """Tries to fill a node's log file with failed handshakes, invalid messages of a member, and refused calls of clients."""

    def refused_calls(port):
        connection, request = api.connect(port), api.encode_request(port, "who", name="billing/" + "x" * 200)
        codes = {api.exchange(connection, *request).code for _ in range(1000)}
        require(codes == {401 if port.is_stranger else 403}, f"answers {codes}")
        return f"1000 times {codes.pop()}"

    with Cluster() as c:
        member, before, start = Peer(c, 0, "member"), c.log(0).stat().st_size, time.time()
        for _ in range(10):
            intrude(c, Peer.node_status)
            require(member.send_garbage(200) == {"INVALID_ARGUMENT"}, "the node didn't decode the messages")
        evidence = c.attack(refused_calls, [0])
        kib, seconds = (c.log(0).stat().st_size - before) >> 10, time.time() - start
        evidence = f"2000 invalid messages; {evidence}; the log grew by {kib} KiB in {seconds:.0f} s"
        assert_safe(kib < max(100, 10 * seconds), evidence)
        return evidence
