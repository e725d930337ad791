"""Defines `Sequencer`, which a service passes to a fence in place of the `Held` of the client that sent the request."""

import base64
import json
from dataclasses import dataclass, field
from typing import Any

from .._errors import LockLost
from .._held import STOP_ADVICE, Status
from ._errors import FenceError


@dataclass
class Sequencer:
    """A grant whose signature was verified. It may be stale, so pass it to a fence when you write. The fields are as in `Held`."""

    name: str
    token: int
    slot: int
    shared: bool
    client: str
    sequencer: str = field(repr=False)
    _is_rejected: bool = field(default=False, init=False, repr=False)
    _claims: dict[object, Any] = field(default_factory=dict, init=False, repr=False, compare=False)
    # A sequencer doesn't say how the previous hold has ended.
    _is_after_release = False
    _is_inherited = False

    def check(self) -> None:
        """Raises a `FenceError` if a fence has already rejected this token."""
        if self._is_rejected:
            raise FenceError("NOT_HOLDING", f"token {self.token} of {self.name} was rejected before", STOP_ADVICE)

    def _status(self) -> Status:
        return Status.LOST if self._is_rejected else Status.HELD

    def _lose(self, _loss: LockLost) -> None:
        """Marks the token as rejected. A fence calls this method on a `Held` or a `Sequencer` whose token is stale."""
        self._is_rejected = True


def decode(part: str) -> bytes:
    """Decodes base64url. Raises `ValueError` unless it is canonical, so that each sequencer has only one encoding."""
    decoded = base64.urlsafe_b64decode(part + "==")
    if base64.urlsafe_b64encode(decoded).rstrip(b"=").decode() != part:
        raise ValueError("it isn't canonical base64url")
    return decoded


def claims_of(trusted: str) -> dict[str, Any]:
    """Returns the claims of a sequencer that was verified, or that came from the cluster. An empty text has none."""
    return dict(json.loads(decode(trusted.split(".")[1]))) if trusted else {}
