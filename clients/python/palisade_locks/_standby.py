"""Keeps a connection to a second node, so that a renewal needs no TLS handshake after a failover."""

import asyncio
import contextlib

from ._engine import engine
from ._nodes import Nodes

# The longest TTL in seconds that gets a standby. Longer leases leave enough time for a handshake.
STANDBY_TTL_MAX = 60
TIMEOUT_SECONDS = 5


async def keep_standby(nodes: Nodes, endpoint: str) -> None:
    """Opens or uses the standby connection to this endpoint."""
    status = 0
    with contextlib.suppress(OSError, ValueError):
        async with asyncio.timeout(TIMEOUT_SECONDS):
            status = await _ping(nodes, endpoint)
    nodes.members.standby = endpoint if status == 200 else ""


async def _ping(nodes: Nodes, endpoint: str) -> int:
    pool = engine().pool
    async with pool.permit(endpoint, "standby"):
        connection = pool.take(endpoint, nodes.context, is_poll=False) or await nodes.open(endpoint)
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(connection.close)
            # Any principal may make this call, and a follower answers it without the leader.
            status, _ = await connection.post("me", b"{}", nodes.members.token_base_for(endpoint))
            if status == 200:
                cleanup.pop_all()
                pool.put(connection)
            return status
