"""Gives a connection of an async driver for PostgreSQL a `Gate`. Each driver has a subclass of `Adapter`, and hooks."""

import asyncio
import contextlib
import functools
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

from .._outcome import Outcome
from .._pending import recording_deadline
from ._attachment import Attachment
from ._bridge import Wait, run_plain
from ._context import attachments_of, detached, in_context, innermost
from ._gate import Gate
from ._patches import Patch, unwrapped
from ._postgres_link import PostgresLink
from ._statements import classify

# The longest wait for the second connection of a claim.
CONNECT_SECONDS = 1

# The key is the ID of the connection. Its gate must not keep it from becoming garbage.
gates: dict[int, "AsyncGate"] = {}


class Adapter:
    """Makes an async connection look like one of DB-API, as SQLAlchemy does. Subclasses add `cursor`, `commit` and so on."""

    wait: Wait

    def __init__(self, connection: Any) -> None:
        self.driver_connection = weakref.proxy(connection)

    def run_async(self, work: Callable[[Any], Awaitable[Any]]) -> Any:
        return self.wait(work(self.driver_connection))

    @staticmethod
    def pool_of(connection: Any) -> object:
        """Returns the pool that has lent this connection, or `None`."""
        raise NotImplementedError

    async def connect(self) -> Any:
        """Opens another connection like this one."""
        raise NotImplementedError

    async def count_rows(self, sql: str) -> int:
        """Runs a text in one round trip. Returns the number of rows of its last statement."""
        raise NotImplementedError

    def hook(self, gate: "AsyncGate") -> None:
        """Adds the hooks that only a connection with a gate needs."""


class AsyncLink(PostgresLink):
    def __init__(self, adapter: Adapter) -> None:
        super().__init__(adapter)
        self._records: list[Outcome[None]] = []

    def run(self, sql: str) -> int:
        return super().run(sql) if self.is_pipelined() else int(self.raw.wait(self.raw.count_rows(sql)))

    def _can_begin_with_check(self) -> bool:
        return self.raw.autocommit and not self.in_transaction() and not self.is_pipelined()

    def _begin_with(self, begin: str, sql: str) -> int:
        return self.run(f"{begin}; {sql}")

    @contextlib.contextmanager
    def connect(self) -> Iterator[Adapter]:
        connection = self.raw.wait(asyncio.wait_for(self.raw.connect(), CONNECT_SECONDS))
        try:
            other = type(self.raw)(connection)
            other.wait = self.raw.wait
            yield other
        finally:
            self.raw.wait(connection.close())

    def wait(self, record: Outcome[None] | None) -> None:
        # A transaction can also end in a callback of the driver, which can't await.
        if record:
            self._records.append(record)

    async def wait_for_records(self) -> None:
        while self._records:
            await self._records.pop().wait_async(recording_deadline())


class AsyncGate(Gate):
    link: AsyncLink

    def __init__(self, adapter: Adapter) -> None:
        super().__init__(AsyncLink(adapter), self._find)
        # Tasks can share a connection, and `turn` orders them. A mutex of threads would block the event loop.
        self._mutex = contextlib.nullcontext()  # type: ignore[assignment]
        self.turn = asyncio.Lock()
        # The task for which the gate is calling the driver.
        self.caller: object = None
        # The blocks whose target is this connection, and not its pool.
        self.attachments: list[Attachment] = []

    def _find(self) -> tuple[Attachment, ...]:
        pooled = attachments_of(self.link.raw.pool_of(self.link.driver))
        if not self.attachments:
            return pooled
        # A task with a block of its own must not write with the token of another task.
        own = [each for each in attachments_of(self.attachments[0].database) if each in self.attachments]
        return innermost([*pooled, *(own or self.attachments)])

    async def step(self, work: Callable[..., Any], *arguments: Any) -> Any:
        """Runs a plain function that uses the gate. The caller must have the turn."""

        def run(wait: Wait) -> Any:
            self.link.raw.wait = wait
            return work(*arguments)

        self.caller = asyncio.current_task()
        try:
            return await run_plain(run)
        finally:
            self.caller = None
            # This function refers to the statement, and so to the connection.
            self.link.raw.wait = None
            await self.link.wait_for_records()

    async def call(self, work: Callable[..., Any], *arguments: Any) -> Any:
        async with self.turn:
            return await self.step(work, *arguments)

    async def execute(self, text: Callable[[], str], send: Callable[[], Awaitable[Any]]) -> Any:
        def work() -> Any:
            with self.statement(text):
                return self.link.raw.wait(send())

        async with self.turn:
            if not self._sends_nothing(text):
                return await self.step(work)
            self.caller = asyncio.current_task()
            try:
                with self.statement(text):
                    return await send()
            finally:
                self.caller = None

    def _sends_nothing(self, text: Callable[[], str]) -> bool:
        """Returns whether the rules add no statement to this one, so that they need no stack of their own."""
        if self.link.is_pipelined():
            return False
        kind = classify(text(), self.link.STORE)
        holds = (*self.find(), *self._transaction.holds.values())
        if not self.link.in_transaction():
            return kind == "begin" and all(each.has_claimed for each in holds)
        return kind == "work" and all(each.key in self._transaction.checked and not each.job for each in holds)


@contextlib.asynccontextmanager
async def entered(manager: contextlib.AbstractContextManager[Any], run: Callable[..., Awaitable[Any]]) -> AsyncIterator[Any]:
    """Uses a context manager of the gate. `run` is its `step` or its `call`."""
    value = await run(manager.__enter__)
    try:
        yield value
    except BaseException as error:
        if not await run(manager.__exit__, type(error), error, error.__traceback__):
            raise
    else:
        await run(manager.__exit__, None, None, None)


def active_gate(connection: Any, kind: type[Adapter]) -> AsyncGate | None:
    """Returns the gate through which a call of the driver must go, if any."""
    connection = unwrapped(connection)
    gate = gates.get(id(connection))
    if gate is None:
        return _add_gate(connection, kind) if attachments_of(kind.pool_of(connection)) else None
    if gate.caller is not None:
        return None if gate.caller is asyncio.current_task() else gate
    return gate if gate.is_active() else None


def _add_gate(connection: Any, kind: type[Adapter]) -> AsyncGate:
    adapter = kind(connection)
    gate = gates[id(connection)] = AsyncGate(adapter)
    adapter.hook(gate)
    weakref.finalize(connection, lambda key: gates.pop(key).close(), id(connection)).atexit = False
    return gate


@contextlib.contextmanager
def attach_connection(connection: Any, kind: type[Adapter], attachment: Attachment) -> Iterator[None]:
    connection = unwrapped(connection)
    gate = gates.get(id(connection)) or _add_gate(connection, kind)
    attachment.database = gate.link.address()
    gate.attachments.append(attachment)
    try:
        with in_context(attachment):
            yield
    finally:
        gate.attachments.remove(attachment)


def detach_method(patch: Patch, kind: type, name: str) -> None:
    """Lets an async method of a pool run without holds. Otherwise a lost lock would cost the pool its connections."""
    original = getattr(kind, name)

    @functools.wraps(original)
    async def call(*arguments: Any, **named: Any) -> Any:
        with detached():
            return await original(*arguments, **named)

    patch.install(kind, name, call)
