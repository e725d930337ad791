"""Rejects writes of stale holders in PostgreSQL, MySQL, MariaDB and SQLite, inside your own transactions.

The high-water marks are in the same table as those of the Rust adapters. So writers in all languages fence each other.
"""

from ._awaiting import follow_anyio
from ._context import detached
from ._errors import FenceError, StaleToken
from ._fence import Fence
from ._mysql import MysqlFence
from ._notices import listen_in_tests
from ._postgres import AsyncPostgresFence, PostgresFence
from ._reporter import Reporter
from ._sequencer import Sequencer
from ._sqlite import SqliteFence

__all__ = [
    "AsyncPostgresFence",
    "Fence",
    "FenceError",
    "MysqlFence",
    "PostgresFence",
    "Reporter",
    "Sequencer",
    "SqliteFence",
    "StaleToken",
    "detached",
]

follow_anyio()
listen_in_tests()
