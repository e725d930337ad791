"""Lists every attribute that Palisade replaces in another library, and installs the replacements.

The module of each driver defines what its replacements do. A page of the manual publishes this list, and a test compares
that page with what a program really finds replaced. Monitoring agents patch the same functions and wrap connections in proxies,
before or after Palisade does, so a replacement always calls what it has replaced.
"""

import dataclasses
import functools
import gc
from collections.abc import Callable
from typing import Any

from ._errors import refused

# The flag of a class whose attributes `setattr` refuses to change.
IMMUTABLE_TYPE = 1 << 8

# What each class had before its first patch.
_originals: dict[tuple[type, str], Any] = {}
_immutable_types: set[type] = set()


@dataclasses.dataclass(frozen=True)
class Patch:
    """The attributes of one class or module that Palisade may replace. `names` separates them with spaces."""

    owner: str
    names: str
    reason: str

    def install(self, owner: Any, name: str, replacement: object) -> None:
        """Replaces an attribute of the listed owner, or of one of its subclasses or instances."""
        if name not in self.names.split():
            raise LookupError(f"{self.owner}.{name} is not in the list of patches")
        if isinstance(owner, type):
            # ddtrace puts a proxy around psycopg's cursor classes.
            owner = unwrapped(owner)
            _originals.setdefault((owner, name), getattr(owner, name, None))
        if isinstance(owner, type) and owner.__flags__ & IMMUTABLE_TYPE:
            self._force(owner, name, replacement)
        else:
            setattr(owner, name, replacement)

    def wrap(self, owner: Any, name: str, call: Callable[..., Any]) -> None:
        """Installs a function that calls `call` with the replaced function, followed by its own arguments."""
        original = getattr(owner, name)

        @functools.wraps(original)
        def replacement(*arguments: Any, **named: Any) -> Any:
            return call(original, *arguments, **named)

        self.install(owner, name, replacement)

    def _force(self, kind: type, name: str, replacement: object) -> None:
        """Changes a class that is written in C. Its dictionary is behind a read-only view, and Python caches its entries."""
        import ctypes

        (attributes,) = gc.get_referents(vars(kind))
        attributes[name] = replacement
        ctypes.pythonapi.PyType_Modified(ctypes.py_object(kind))
        if getattr(kind, name) is not replacement:
            raise refused(f"{self.owner} in this Python", "Use psycopg 3.")
        _immutable_types.add(kind)


def unpatched_method(kind: type, name: str) -> Any:
    """Returns a method of a connection's class that doesn't lead back to Palisade's patch, or `None` if there is no such method."""
    if method := _originals.get((kind, name)):
        return method
    # A subclass of psycopg2's connection shares the patches of its base class.
    base = next((each for each in kind.__mro__ if each in _immutable_types), kind)
    return _originals.get((base, name)) or getattr(kind, name, None)


def unwrapped(target: Any) -> Any:
    """Returns the object inside the proxies of monitoring agents, or the target itself."""
    while (inner := getattr(target, "__wrapped__", None)) is not None:
        target = inner
    return target


WORK = "Passes the scope on to the work"
CHECK = "Checks the token before a statement"
END = "Follows transactions, and refuses what the fence can't check"
UPKEEP = "Runs the pool's own statements outside the scope"
NOTES = "In test runs only: passes on the database's warnings"
FETCH = "execute fetchone fetchmany fetchall"
TWO_PHASE = "tpc_begin tpc_prepare tpc_commit"

ANYIO = Patch("anyio.to_thread", "run_sync", "Lets a FastAPI `def` dependency open a scope for its route")
THREAD = Patch("threading.Thread", "start run", WORK)
PROCESS = Patch("multiprocessing.process.BaseProcess", "start run", WORK)
POOL = Patch("multiprocessing.pool.Pool", "apply_async _map_async imap imap_unordered", WORK)
THREAD_EXECUTOR = Patch("concurrent.futures.ThreadPoolExecutor", "submit", WORK)
PROCESS_EXECUTOR = Patch("concurrent.futures.ProcessPoolExecutor", "submit", WORK)
LOKY_EXECUTOR = Patch("joblib.externals.loky.ProcessPoolExecutor", "submit", WORK)
EXECUTOR = Patch("concurrent.futures.Executor", "__init_subclass__", "Notices a later import of joblib")
FUTURE = Patch("concurrent.futures.Future", "add_done_callback", WORK)

PSYCOPG_CONNECTION = Patch("psycopg.Connection", f"commit rollback close transaction _start_query _exec_command {TWO_PHASE}", END)
PSYCOPG_CURSOR = Patch("psycopg.Cursor", "execute executemany copy stream", CHECK)
PSYCOPG_SERVER_CURSOR = Patch("psycopg.ServerCursor", f"{FETCH} __next__", CHECK)
ASYNC_CONNECTION = Patch("psycopg.AsyncConnection", f"commit rollback close transaction _exec_command wait {TWO_PHASE}", END)
ASYNC_CURSOR = Patch("psycopg.AsyncCursor", "execute executemany copy stream", CHECK)
ASYNC_SERVER_CURSOR = Patch("psycopg.AsyncServerCursor", f"{FETCH} __anext__", CHECK)
PSYCOPG_POOL = Patch("psycopg_pool.ConnectionPool", "_connect _check_connection _reset_connection check", UPKEEP)
ASYNC_POOL = Patch("psycopg_pool.AsyncConnectionPool", PSYCOPG_POOL.names, UPKEEP)

PSYCOPG2_CONNECTION = Patch("psycopg2.extensions.connection", f"commit rollback close reset lobject {TWO_PHASE}", END)
PSYCOPG2_CURSOR = Patch("psycopg2.extensions.cursor", "execute executemany callproc copy_expert copy_from copy_to", CHECK)

ASYNCPG_CONNECTION = Patch(
    "asyncpg.Connection", "execute _execute _executemany _copy_in _copy_out copy_records_to_table _cleanup", CHECK
)
ASYNCPG_STATEMENT = Patch("asyncpg.prepared_stmt.PreparedStatement", "_PreparedStatement__do_execute", CHECK)
ASYNCPG_BASE_CURSOR = Patch("asyncpg.cursor.BaseCursor", "_bind _bind_exec _exec", CHECK)
ASYNCPG_CURSOR = Patch("asyncpg.cursor.Cursor", "forward", CHECK)
ASYNCPG_POOL = Patch("asyncpg.pool.PoolConnectionHolder", "acquire release", UPKEEP)

OTHER_CONNECTION = Patch(
    "any other connection",
    "cursor query cmd_query begin start_transaction transaction commit rollback close autocommit ping select_db "
    f"cmd_query_iter cmd_stmt_execute _start_query lobject blobopen deserialize run_async driver_connection {TWO_PHASE}",
    f"{CHECK}, and follows transactions",
)

SQLALCHEMY_POOLED = Patch("sqlalchemy.pool._ConnectionFairy", "cursor __class__", "Fences raw connections from the pool")
SQLALCHEMY_DIALECT = Patch("sqlalchemy.engine.Dialect", "execution_ctx_cls", "Keeps a session fenced after it reconnects")
SQLALCHEMY_ENGINE = Patch("sqlalchemy.Engine", "raw_connection", "In worker processes only: finds engines with the parent's URL")
DJANGO_DATABASE = Patch(
    "django.db.backends.base.base.BaseDatabaseWrapper",
    "connection connect create_cursor _close is_usable",
    "Fences each thread's connection, except during Django's own setup",
)
DJANGO_CURSOR = Patch("django.db.backends.utils.CursorWrapper", "cursor", CHECK)

PSYCOPG_NOTES = Patch("psycopg.BaseConnection", "__init__", NOTES)
PSYCOPG2_NOTES = Patch("psycopg2", "_connect", NOTES)
PSYCOPG2_NOTICES = Patch("psycopg2.extensions.connection", "notices", NOTES)
ASYNCPG_NOTES = Patch("asyncpg.Connection", "_process_log_message", NOTES)
