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
            # Any principal may make this call, and a follower answers it without the leader.
            status = await ping(nodes, endpoint, "me", b"{}")
    nodes.members.standby = endpoint if status == 200 else ""


async def ping(nodes: Nodes, endpoint: str, operation: str, body: bytes) -> int:
    """Sends a request to one node, and returns the status of the response."""
    pool = engine().pool
    async with pool.permit(endpoint, operation):
        connection = pool.take(endpoint, nodes.context, is_poll=False) or await nodes.open(endpoint)
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(connection.close)
            status, _ = await connection.post(operation, body, nodes.members.token_base_for(endpoint))
            if status == 200:
                cleanup.pop_all()
                pool.put(connection)
            return status
