"""Defines the errors of the client."""

from typing import Any


class PalisadeError(Exception):
    """An error of the cluster or of this client. `name` is stable, `detail` says what happened, and `advice` what to do."""

    def __init__(self, name: str, detail: str, advice: str = "") -> None:
        super().__init__()
        self.name, self.detail, self.advice = name, detail, advice
        self.args = (name, detail, advice)

    def __str__(self) -> str:
        return f"{self.name}: {self.detail}" + (f". {self.advice}" if self.advice else "")

    def __reduce__(self) -> tuple[Any, ...]:
        # Process pools pickle errors, and the subclasses have constructors with other arguments.
        return _restore, (type(self), self.name, self.detail, self.advice), self.__dict__


class LockTimeout(PalisadeError, TimeoutError):
    """The lock wasn't granted in time."""


class LockLost(PalisadeError):
    """The lock is no longer held, or the client can't be sure that it is. Stop the work."""


def _restore(kind: type[PalisadeError], name: str, detail: str, advice: str) -> PalisadeError:
    error = kind.__new__(kind)
    PalisadeError.__init__(error, name, detail, advice)
    return error
