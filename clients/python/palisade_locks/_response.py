"""Defines `Response`, a node's answer to a call."""

from dataclasses import dataclass

from ._errors import LockLost, LockTimeout, PalisadeError
from ._http import Document
from ._rules import Action, Moment, classify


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
        return kind(name, detail, advice)
