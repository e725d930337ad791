"""Keeps the list of nodes: the endpoints of the context, and the addresses that the cluster has named."""

import math

from ._clock import monotonic
from ._http import Document

# Limits the addresses that the client takes from the cluster.
LEARNED_MAX = 16
# How often the client tries to return to a leader that didn't respond.
FOLLOW_SECONDS = 60


class Members:
    def __init__(self, configured: tuple[str, ...]) -> None:
        self.configured = configured
        self.learned: tuple[str, ...] = ()
        # A learned address may lead to another cluster from here. With this number in a request, that cluster refuses it.
        self.token_base = 0
        # The endpoint that a call tries first.
        self.preferred = self._leader = ""
        self._followed_at = -math.inf

    def in_order(self) -> tuple[str, ...]:
        endpoints = self.configured + self.learned
        first = endpoints.index(self.preferred) if self.preferred in endpoints else 0
        return endpoints[first:] + endpoints[:first]

    def learn(self, named: Document) -> None:
        """Prefers the leader only if that is a configured endpoint, because other addresses may be unreachable from here."""
        self.learned = tuple(member for member in named["members"] if member not in self.configured)[:LEARNED_MAX]
        is_due = named["leader"] != self._leader or monotonic() - self._followed_at > FOLLOW_SECONDS
        self._leader, self.token_base = named["leader"], named["token_base"]
        if is_due and self._leader in self.configured:
            self.preferred, self._followed_at = self._leader, monotonic()
