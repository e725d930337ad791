"""Collects the scenarios, and gives each one its cluster and its actors."""

import contextlib

from actor import Actor
from cluster import Cluster, wait_until
from relay import Relay

# TTLs in seconds. A scenario that waits for a loss uses the short one. A scenario that outlasts a lease uses the medium one.
# A renewal may take 55% of the TTL. With the medium one, that covers a failed leader and a stall of the machine together.
SHORT_TTL, MEDIUM_TTL, LONG_TTL = 4, 10, 30

SCENARIOS = []


def scenario(function):
    SCENARIOS.append(function)


class Test(contextlib.ExitStack):
    """One run of a scenario. `name` is a lock that no other scenario uses. Everything that the scenario starts ends with it."""

    def __init__(self, name, cluster, command):
        super().__init__()
        self.name, self.cluster, self._command = name, cluster, command

    def actor(self, context=None, ttl=LONG_TTL):
        actor = Actor(self._command, self.cluster.environment, context or self.cluster.context, ttl)
        self.callback(actor.kill)
        return actor

    def use(self, cluster):
        """Starts another cluster, and uses it for the rest of the scenario."""
        self.cluster = self.enter_context(cluster)

    def use_relay(self):
        """Starts a cluster behind a relay. Returns the relay and a context that leads through it."""
        cluster = Cluster()
        relay = Relay(cluster.endpoints)
        for options, endpoint in zip(cluster.options, relay.endpoints):
            options += ["--advertise", endpoint]
        self.use(cluster)
        return relay, cluster.write_context(endpoints=relay.endpoints)

    def context_that_starts_at(self, node):
        endpoints = self.cluster.endpoints
        return self.cluster.write_context(endpoints=endpoints[node:] + endpoints[:node])

    def state(self):
        return self.cluster.lock(self.name)

    def wait_for_queue(self, length, seconds=15):
        """Waits for at most half of the long TTL by default. So a waiter that only expires doesn't count as having left."""
        wait_until(lambda: len(self.state()["queue"]) == length, f"the queue has {length} waiters", seconds)

    def wait_for_expiry(self):
        wait_until(lambda: not self.state()["held"], "the holder's lease ends")
