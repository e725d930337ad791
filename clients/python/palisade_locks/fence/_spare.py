"""Limits the wait for the second connection of a claim.

PgBouncer accepts a client although all its connections to the server are taken. Their transactions may be waiting for our lock.
"""

import contextlib
import math
import socket
import threading
from collections.abc import Iterator

from .._clock import monotonic

WAIT_SECONDS = 1
# After a wait in vain, the pooler probably stays full for a while. Otherwise each holder would wait again.
SHORT_WAIT_SECONDS = 0.02
FULL_SECONDS = 10

# The time of the last wait in vain, for each database.
_was_full: dict[object, float] = {}


@contextlib.contextmanager
def watch_spare(address: object, descriptor: int) -> Iterator[None]:
    """Breaks the connection if the block takes too long. Most drivers have no timeout for a statement."""
    with socket.socket(fileno=socket.dup(descriptor)) as copy:
        timer = threading.Timer(SHORT_WAIT_SECONDS if _seems_full(address) else WAIT_SECONDS, _break, (address, copy))
        timer.start()
        try:
            yield
        finally:
            timer.cancel()
            timer.join()


def _seems_full(address: object) -> bool:
    return monotonic() - _was_full.get(address, -math.inf) < FULL_SECONDS


def _break(address: object, connection: socket.socket) -> None:
    # A short wait proves little, so it doesn't prolong the time of short waits.
    if not _seems_full(address):
        _was_full[address] = monotonic()
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
