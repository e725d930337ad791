"""Defines the context manager of `attach`, which chooses the hooks for its target."""

import asyncio
import contextlib
from typing import Any, Generic, TypeVar

from .._errors import LockLost
from .._held import Held
from ._gate import Attachment
from ._patches import unwrapped
from ._plain import attach_plain
from ._sequencer import Sequencer
from ._workers import reach_workers

T = TypeVar("T")
# Drivers and ORMs use these names for the errors of a broken connection.
CONNECTION_ERRORS = {"OperationalError", "InterfaceError", "PostgresConnectionError"}


class Attached(Generic[T]):
    """Works with `with` and with `async with`."""

    def __init__(self, fence: Any, target: T, held: Held | Sequencer) -> None:
        if not isinstance(held, Held | Sequencer):
            raise TypeError(f"`attach` needs the value of `with client.lock(...)`, or `run.held`, but got {type(held).__name__}")
        self._fence = fence
        self._target = target
        self._held = held
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> T:
        attachment = Attachment(self._fence, self._held, None)
        attachment.check_scope()
        reach_workers()
        target: T = self._stack.enter_context(_hooks(self._target, attachment))
        self._stack.callback(setattr, attachment, "is_over", True)
        return target

    def __exit__(self, *error: Any) -> None:
        self._stack.__exit__(*error)
        if loss := _hidden_loss(error[1]):
            raise loss

    async def __aenter__(self) -> T:
        if isinstance(self._held, Held) and not self._held.sequencer:
            # The first check would ask the cluster for its ID, and block the event loop.
            await asyncio.to_thread(Attachment(self._fence, self._held, None).cluster)
        return self.__enter__()

    async def __aexit__(self, *error: Any) -> None:
        self.__exit__(*error)


def _hidden_loss(error: BaseException | None) -> LockLost | None:
    """Returns the loss that a failed rollback has replaced. The rollback fails if the next holder has terminated the session."""
    earlier = error
    while earlier and any(kind.__name__ in CONNECTION_ERRORS for kind in type(earlier).__mro__):
        earlier = earlier.__context__
    return earlier if earlier is not error and isinstance(earlier, LockLost) else None


def _hooks(target: Any, attachment: Attachment) -> contextlib.AbstractContextManager[Any]:
    # A framework is imported only if the target comes from it.
    packages = {kind.__module__.partition(".")[0] for kind in (*type(target).__mro__, *type(unwrapped(target)).__mro__)}
    if "sqlalchemy" in packages:
        from ._sqlalchemy import attach_sqlalchemy

        return attach_sqlalchemy(target, attachment)
    if "django" in packages:
        from ._django import attach_django

        return attach_django(target, attachment)
    is_async = hasattr(unwrapped(target), "__aenter__")
    if packages & {"asyncpg", "psycopg_pool"} or ("psycopg" in packages and is_async and hasattr(target, "cursor")):
        return _postgres_hooks(target, attachment, packages)
    if is_async or not hasattr(target, "cursor"):
        accepted = "an engine or session of SQLAlchemy, a pool or connection of psycopg or asyncpg, or another sync connection"
        raise TypeError(f"`attach` needs {accepted}, but got {type(target).__name__}")
    return attach_plain(target, attachment)


def _postgres_hooks(target: Any, attachment: Attachment, packages: set[str]) -> contextlib.AbstractContextManager[Any]:
    attachment.require_store("postgres", "PostgreSQL")
    if "asyncpg" in packages:
        from ._asyncpg import attach_asyncpg

        return attach_asyncpg(target, attachment)
    if "psycopg_pool" in packages:
        from ._psycopg_pool import attach_psycopg_pool

        return attach_psycopg_pool(target, attachment)
    from ._psycopg_async import attach_psycopg_async

    return attach_psycopg_async(target, attachment)
