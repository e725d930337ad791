"""Fetches the public keys of a cluster, and verifies the signatures of sequencers with the package `cryptography`."""

import asyncio
import contextlib
import json
import math
import re
from dataclasses import dataclass
from typing import Any, Self

from ._clock import monotonic
from ._errors import PalisadeError
from ._log import log
from ._nodes import Link
from .fence import FenceError, Sequencer
from .fence._sequencer import claims_of, decode

try:
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
except ImportError as missing:
    raise ImportError("palisade_locks.web needs the package `cryptography`; install it, or the extra `web`") from missing

TEXT_BYTES_MAX = 4096
# The minimum time between fetches. Otherwise requests with made-up key IDs could flood the cluster with fetches.
FETCH_PAUSE_SECONDS = 2
# Keys older than this are fetched again. So a key that the cluster has removed is trusted at most this long, unless fetches fail.
AGE_SECONDS_MAX = 300
# The hex digits of weak keys begin like this. Anybody can sign for such a key, because it is a point of small order.
WEAK = re.compile("0[01]0{60}|e[cde]f{60}|26e8958fc2b227b0|c7176a703d4dd84f")


@dataclass
class Unverified:
    """A sequencer (a JWT) that has been parsed, but whose signature hasn't been checked yet."""

    text: str
    header: dict[str, Any]
    signature: bytes

    @classmethod
    def parse(cls, text: str | None) -> Self:
        if text is None:
            advice = "Send the sequencer in the header Palisade-Sequencer."
            raise FenceError("SEQUENCER_REQUIRED", "only the holder of a lock can write here", advice)
        # Servers join repeated headers with a comma, so a request with two sequencers is malformed as well.
        if len(text) <= TEXT_BYTES_MAX:
            with contextlib.suppress(ValueError, RecursionError):
                head, _, signature = map(decode, text.split("."))
                header = json.loads(head)
                if isinstance(header, dict) and isinstance(header.get("kid"), str) and len(signature) == 64:
                    return cls(text, header, signature)
        raise _malformed()

    def verify(self, keys: dict[str, Ed25519PublicKey]) -> Sequencer:
        if not keys:
            raise FenceError("CANNOT_DECIDE", "could not fetch the public keys of the cluster yet", "Check the context.")
        if self.header["kid"] not in keys:
            advice = "Fetch a new sequencer, and retry once."
            raise FenceError("UNKNOWN_KEY", "the sequencer was signed with an unknown key", advice)
        try:
            keys[self.header["kid"]].verify(self.signature, self.text.rpartition(".")[0].encode())
        except InvalidSignature:
            raise FenceError("INVALID_SIGNATURE", "the signature of the sequencer is invalid") from None
        if (self.header.get("alg"), self.header.get("typ")) != ("EdDSA", "palisade-sequencer+jwt"):
            raise FenceError("WRONG_PURPOSE", "the cluster has signed this text for another purpose", "Send the sequencer.")
        match claims_of(self.text):
            case {"iss": str(), "sub": str(name), "token": int(token), "slot": int(slot), "mode": mode, "client": str(client)}:
                return Sequencer(name, token, slot, mode != "x", client, self.text)
        raise _malformed()


class Keys:
    """The keys of a cluster. They are fetched when a request needs them, so a forked worker needs no setup."""

    def __init__(self, nodes: Link) -> None:
        self.by_id: dict[str, Ed25519PublicKey] = {}
        self._nodes = nodes
        # The pytest fixture moves a client to another cluster, which has other keys.
        self._asked = nodes.nodes
        self._fetched_at = self._tried_at = -math.inf
        self._fetch: asyncio.Task[None] | None = None

    def is_refresh_due(self, unverified: Unverified) -> bool:
        now = monotonic()
        is_needed = unverified.header["kid"] not in self.by_id or now - self._fetched_at > AGE_SECONDS_MAX
        return self._asked is not self._nodes.nodes or (is_needed and now - self._tried_at > FETCH_PAUSE_SECONDS)

    async def refresh(self, unverified: Unverified) -> None:
        """Fetches the keys if that is due. Run it in the background loop (_engine.py). Concurrent requests share one fetch."""
        if not self.is_refresh_due(unverified):
            return
        if not self._fetch or self._fetch.done() or self._fetch.get_loop() is not asyncio.get_running_loop():
            self._fetch = asyncio.create_task(self._fetch_keys())
        # If the last fetch failed, the cluster may be down. Then a request uses the known keys and doesn't wait for this fetch.
        has_failed = self._tried_at > self._fetched_at
        if not (self.by_id and has_failed):
            await asyncio.wait([self._fetch], timeout=FETCH_PAUSE_SECONDS if self.by_id else None)

    async def _fetch_keys(self) -> None:
        try:
            self.by_id = usable_keys(json.loads((await self._nodes.ask("get_keys", {}))["jwks"]))
            self._fetched_at = self._tried_at = monotonic()
        except (PalisadeError, ValueError, KeyError) as error:
            self._tried_at = monotonic()
            log.warning("could not fetch the public keys of the cluster: %s", error)
        self._asked = self._nodes.nodes


def usable_keys(jwks: dict[str, Any]) -> dict[str, Ed25519PublicKey]:
    """Skips weak and malformed keys, so that one of them doesn't make the service reject every holder."""
    keys = {}
    for key in jwks["keys"]:
        with contextlib.suppress(ValueError, KeyError, TypeError):
            public = decode(key["x"])
            if (key["kty"], key["crv"], key.get("use", "sig")) == ("OKP", "Ed25519", "sig") and not WEAK.match(public.hex()):
                keys[key["kid"]] = Ed25519PublicKey.from_public_bytes(public)
    if not keys:
        raise ValueError("the cluster has no usable key")
    return keys


def _malformed() -> FenceError:
    return FenceError("MALFORMED", "the text is not a sequencer", "Send one sequencer, exactly as you got it from the cluster.")
