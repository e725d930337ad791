"""Defines `Response`, a node's answer to a call."""

from dataclasses import dataclass

from ._errors import LockLost, LockTimeout, PalisadeError
from ._http import Document
from ._rules import Action, Moment, classify

UPGRADE_ADVICE = "Upgrade the nodes to 0.5.0 or newer."
# Older nodes refuse a multi-lock request with one of these texts, depending on their release.
LOCKS_ARE_UNKNOWN = ('"locks" is unknown', "unknown field `locks`")


@dataclass
class Response:
    """`sent` is when the copy that was answered was sent. The local lease counts from that moment."""

    sent: Moment
    status: int
    document: Document
    # 0 unless a node has accepted the request as meant for its cluster.
    token_base: int = 0

    @property
    def action(self) -> Action:
        return classify(self.status, self.document.get("title"))

    def error(self) -> PalisadeError:
        kind = {"timeout": LockTimeout, "lost": LockLost}.get(self.action, PalisadeError)
        name, detail, advice = (self.document.get(name) or "" for name in ("title", "detail", "advice"))
        if name == "UNKNOWN_CALL":
            advice = "This client needs newer nodes, so upgrade the nodes first."
        elif self.status == 400 and any(text in detail for text in LOCKS_ARE_UNKNOWN):
            name, detail, advice = "UNKNOWN_CALL", "these nodes cannot grant several locks in one request", UPGRADE_ADVICE
        return kind(name, detail, advice)
