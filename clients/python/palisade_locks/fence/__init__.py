"""Rejects writes of stale holders in PostgreSQL and SQLite, inside your own transactions.

The high-water marks are in the same table as those of the Rust adapters. So writers in all languages fence each other.
"""

from ._databases import AsyncPostgresFence, PostgresFence, SqliteFence
from ._errors import FenceError, StaleToken
from ._fence import Fence
from ._reporter import Reporter
from ._sequencer import Sequencer

__all__ = ["AsyncPostgresFence", "Fence", "FenceError", "PostgresFence", "Reporter", "Sequencer", "SqliteFence", "StaleToken"]
