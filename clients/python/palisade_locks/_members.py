"""Keeps the list of nodes: the endpoints of the context, and the addresses that the cluster has named."""

import math
import random

from ._clock import monotonic
from ._http import Document

# Limits the addresses that the client takes from the cluster.
LEARNED_MAX = 16
# How often the client tries to return to a leader that didn't respond.
FOLLOW_SECONDS = 60
# Replaces that time after the client has left a slow node, which may have been the leader.
SETTLED_SECONDS = 600
# After a failover, a client moves to the new leader at a random time in this range, which spreads the handshakes.
MOVE_SECONDS = (2, 20)
# The range of the time between two uses of the standby connection.
STANDBY_SECONDS = (10, 20)

# Forked workers must get different numbers, and the application's seeded sequence must stay as it is.
_random = random.SystemRandom()


class Members:
    def __init__(self, configured: tuple[str, ...]) -> None:
        self.configured = configured
        self.learned: tuple[str, ...] = ()
        # A learned address may lead to another cluster from here. With this number in a request, that cluster refuses it.
        self.token_base = 0
        # The endpoint that a call tries first.
        self.preferred = self._leader = ""
        # The endpoint that a call tries second, because a connection to it is open (_standby.py).
        self.standby = ""
        self._members: list[str] = []
        self._follow_at = self._standby_at = -math.inf
        # Selects the next candidate for the standby.
        self._turn = _random.getrandbits(16)

    def in_order(self) -> tuple[str, ...]:
        endpoints = self.configured + self.learned
        first = endpoints.index(self.preferred) if self.preferred in endpoints else 0
        others = endpoints[first + 1 :] + endpoints[:first]
        return (endpoints[first], *sorted(others, key=lambda endpoint: endpoint != self.standby))

    def reachable(self) -> tuple[str, ...]:
        """Leaves out the learned addresses, unless the context shows that the members' addresses work from here."""
        works_from_here = any(member in self.configured for member in self._members)
        return self.configured + self.learned if works_from_here else self.configured

    def is_node(self, endpoint: str) -> bool:
        """Returns whether this is the address of one particular node, and so not that of a load balancer."""
        return len(self._members) > 1 and endpoint in self._members

    def token_base_for(self, endpoint: str) -> int:
        return 0 if endpoint in self.configured else self.token_base

    def due_standby(self) -> str | None:
        """Returns the endpoint that should get a standby request now, if any."""
        if monotonic() < self._standby_at:
            return None
        self._standby_at = monotonic() + _random.uniform(*STANDBY_SECONDS)
        first = self.in_order()[0]
        others = [endpoint for endpoint in self.reachable() if endpoint != first]
        if self.standby in others:
            return self.standby
        self._turn += 1
        return others[self._turn % len(others)] if others else None

    def settle_at(self, endpoint: str) -> None:
        """Prefers a node that has proved faster than the current one."""
        self.preferred, self._follow_at = endpoint, monotonic() + SETTLED_SECONDS

    def learn(self, named: Document) -> None:
        """Prefers the leader only if that is a configured endpoint, because other addresses may be unreachable from here."""
        self.learned = tuple(member for member in named["members"] if member not in self.configured)[:LEARNED_MAX]
        if self._leader and named["leader"] != self._leader:
            self._follow_at = monotonic() + _random.uniform(*MOVE_SECONDS)
        self._members = named["members"]
        self._leader, self.token_base = named["leader"], named["token_base"]
        if monotonic() >= self._follow_at and self._leader in self.configured:
            self._follow_at = monotonic() + FOLLOW_SECONDS
            if (current := self.in_order()[0]) != self._leader:
                self.standby = current
            self.preferred = self._leader
