"""Asks the cluster whether the sender of a sequencer still holds its lock. The nodes compare all fields."""

from dataclasses import dataclass, fields
from typing import Literal

from ._http import Document
from ._nodes import Link

Mode = Literal["exclusive", "shared"]


@dataclass(frozen=True)
class CheckResult:
    """The result of `Client.check`. It is true only if the holder had its lock during the call."""

    state: str
    """`current`, `superseded`, `ended`, `wrong_lock`, `invalid_signature`, `unknown_key` or `never_granted`."""
    message: str
    token: int
    """This and the following fields are empty unless the sequencer is genuine, and matches what you have named."""
    slot: int
    mode: Mode | None
    client: str

    def __bool__(self) -> bool:
        return self.state == "current"


async def check(nodes: Link, request: Document) -> CheckResult:
    named = {name: value for name, value in request.items() if value is not None}
    # The nodes refuse an empty name. Without any, the holder of each lock would pass.
    named.setdefault("lock", "")
    result = (await nodes.ask("check_sequencer", named))["result"]
    return CheckResult(**{field.name: result[field.name] for field in fields(CheckResult)})
