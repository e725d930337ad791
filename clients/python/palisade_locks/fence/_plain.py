"""Attaches a hold to a driver's own connection, so that the program can go on using the same variable."""

import contextlib
import functools
from collections.abc import Iterator
from typing import Any

from ._attachment import Attachment
from ._context import innermost
from ._errors import refused
from ._gate import Gate
from ._in_place import hook, postgres_driver
from ._patches import unwrapped
from ._proxies import FencedConnection
from ._sqlite_in_place import guard_sqlite

# An attribute that each driver for the store has.
SIGNS = {"postgres": "tpc_begin", "mysql": "ping", "sqlite": "set_authorizer"}

# The attachments of each connection, by its ID. Those of `sqlite3` support no weak reference and no attribute.
_attached: dict[int, tuple[list[Attachment], Gate]] = {}


@contextlib.contextmanager
def attach_plain(target: Any, attachment: Attachment) -> Iterator[Any]:
    given = target._raw if isinstance(target, FencedConnection) else target
    # A tracer, such as that of OpenTelemetry, puts a proxy around the connection.
    raw = unwrapped(given) if attachment.store == "sqlite" else _behind_handle(unwrapped(given))
    if not hasattr(raw, SIGNS[attachment.store]):
        raise TypeError(f"a {type(attachment.fence).__name__} cannot check a connection of {type(raw).__module__}")
    attachment.database = attachment.new_link(raw).address()
    with contextlib.ExitStack() as stack:
        attachments, gate = _attached.get(id(raw)) or stack.enter_context(_first_block(raw, attachment))
        attachments.append(attachment)
        stack.callback(attachments.remove, attachment)
        # The traceback of an error refers to the connection.
        stack.callback(setattr, attachment, "error", None)
        gate.claim()
        if attachment.store == "sqlite":
            _prepare_sqlite(gate, attachment)
            if len(attachments) == 1:
                stack.enter_context(guard_sqlite(gate))
        yield FencedConnection(given, gate) if attachment.store == "sqlite" else given
        # The gate can't send a check before each kind of commit that may follow the block.
        gate.check_writes()


def _behind_handle(handle: Any) -> Any:
    """Returns the driver's connection to which a pool's handle forwards its calls, or else the handle itself."""
    owner = unwrapped(getattr(handle.cursor, "__self__", None))
    # Every driver has `autocommit`. A layer without it, such as DBUtils, may retry a rejected write on a new connection.
    return owner if not hasattr(type(handle), "cursor") and hasattr(type(owner), "autocommit") else handle


@contextlib.contextmanager
def _first_block(raw: Any, attachment: Attachment) -> Iterator[tuple[list[Attachment], Gate]]:
    attachments: list[Attachment] = []
    find = functools.partial(innermost, attachments)
    gate = Gate(attachment.new_link(raw), find) if attachment.store == "sqlite" else hook(raw, attachment, "plain", find)
    if postgres_driver(raw) == "psycopg2":
        from ._psycopg2 import refuse_stored_methods

        refuse_stored_methods(raw)
    _attached[id(raw)] = (attachments, gate)
    try:
        yield attachments, gate
    finally:
        del _attached[id(raw)]
        if attachment.store == "sqlite" or not gate.link.in_transaction():
            gate.close()


def _prepare_sqlite(gate: Gate, attachment: Attachment) -> None:
    """Covers the statements and commits of the original connection, which the gate doesn't see."""
    if not attachment.has_claimed:
        attachment.check_hold()
        with gate.unchecked():
            attachment.claim_inside(gate.link)
    raw = gate.link.raw
    if (job := attachment.job) and id(raw) not in job.kept:
        job.kept[id(raw)] = job.begin(functools.partial(_refuse_later_commit, gate, raw.total_changes))


def _refuse_later_commit(gate: Gate, earlier_changes: int) -> bool:
    raw = gate.link.raw
    # The connection may be closed.
    with contextlib.suppress(raw.ProgrammingError):
        if not gate.link.may_claim() and raw.total_changes > earlier_changes:
            raise refused("whether `sqlite3` commits after the block of `once`, so the run isn't recorded", "Commit inside it.")
    return False
