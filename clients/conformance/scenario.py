"""Collects the scenarios, and gives each one its cluster and its actors."""

import contextlib

from actor import Actor
from cluster import Cluster, wait_until
from relay import Relay

# TTLs in seconds. SHORT_TTL is for scenarios that wait until a lock is lost. MEDIUM_TTL is for scenarios in which a lock must
# be kept through renewals. A renewal starts after 33% of the TTL and must succeed before the local lease ends at 89%. With
# MEDIUM_TTL this leaves 5.5 s, which is enough even if the leader fails and the test machine stalls at the same time.
SHORT_TTL, MEDIUM_TTL, LONG_TTL = 4, 10, 30

SCENARIOS = []


class Skipped(Exception):
    """The scenario doesn't apply to this client."""


def scenario(function):
    """Registers a function as a scenario. run.py calls it with a `Test`."""
    SCENARIOS.append(function)


class Test(contextlib.ExitStack):
    """One run of a scenario. `name` is a lock that no other scenario uses. Everything that the scenario starts ends with it."""

    def __init__(self, name, cluster, command):
        super().__init__()
        self.name, self.cluster, self._command = name, cluster, command

    def actor(self, context=None, ttl=LONG_TTL, wrapper=()):
        """Starts a process with a client. `context` is the path of a context file, and the default is that of root."""
        command = [*wrapper, *self._command]
        actor = Actor(command, self.cluster.environment, context or self.cluster.context, ttl)
        self.callback(actor.kill)
        return actor

    def use(self, cluster):
        """Starts another cluster, and uses it for the rest of the scenario."""
        self.cluster = self.enter_context(cluster)

    def use_relay(self):
        """Starts a cluster behind a relay. Returns the relay and a context that leads through it."""
        cluster = Cluster(has_fast_timers=True)
        relay = Relay(cluster.endpoints)
        for options, endpoint in zip(cluster.options, relay.endpoints):
            options += ["--advertise", endpoint]
        self.use(cluster)
        return relay, cluster.write_context(endpoints=relay.endpoints)

    def context_that_starts_at(self, node):
        """Returns a context that lists this node first, so that a client tries it first."""
        endpoints = self.cluster.endpoints
        return self.cluster.write_context(endpoints=endpoints[node:] + endpoints[:node])

    def state(self):
        """Returns the state of the scenario's lock, as the cluster reports it."""
        return self.cluster.lock(self.name)

    def wait_for_queue(self, length, seconds=15):
        """Waits until the scenario's lock has `length` waiters.

        The default limit is half of LONG_TTL. So the wait fails if a client abandons its request instead of leaving the queue:
        the cluster would remove that waiter only later, when its lease expires.
        """
        wait_until(lambda: len(self.state()["queue"]) == length, f"the queue has {length} waiters", seconds)

    def wait_for_expiry(self):
        wait_until(lambda: not self.state()["held"], "the holder's lease ends")
