"""Sends HTTP/1.1 requests, and keeps connections for reuse. It follows no redirects and uses no proxies."""

import asyncio
import contextlib
import json
import socket
import weakref
from dataclasses import dataclass, field
from typing import Any

from ._clock import monotonic
from ._context import Context
from ._framing import read_message
from ._names import Addresses, HostName
from ._sockets import new_socket

Document = dict[str, Any]

IDLE_CONNECTIONS_MAX = 32
NAMES_MAX = 1024
# Maximum number of concurrent handshakes or reads of a process, per node and purpose. Hundreds would delay all renewals.
PERMITS_MAX = 2
# A connection that was idle for longer isn't reused, because firewalls silently drop idle connections.
IDLE_SECONDS_MAX = 30
# A host name can resolve to several nodes, and one may be down. So a connection tries the next address after this time.
ADDRESS_SECONDS = 1


@dataclass(eq=False)
class Connection:
    endpoint: str
    context: Context
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    last_used: float = field(default_factory=monotonic)
    # A poll that waits has its own connection. If the process runs out of files, it can't take that of the renewals.
    is_poll: bool = False
    # Set if DNS hasn't confirmed the address. With this token base in each request, any other cluster refuses it.
    expected_base: int = 0
    # The token base in the last response, or 0 if no node has accepted the request as meant for its cluster.
    received_base: int = 0

    async def post(self, operation: str, body: bytes, token_base: int = 0) -> tuple[int, Document]:
        """Returns status and document. Raises `OSError` or `ValueError`, after which the connection must be closed."""
        head = f"POST /v1/{operation} HTTP/1.1\r\nHost: {self.endpoint}\r\n"
        head += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        if token_base := token_base or self.expected_base:
            head += f"Palisade-Token-Base: {token_base:d}\r\n"
        # The access token stays out of local variables, because error trackers record them.
        self.writer.write((head + self._authorization() + "\r\n").encode() + body)
        try:
            return await self._read_response(operation)
        except EOFError:
            raise ConnectionError("the connection was closed") from None
        except asyncio.LimitOverrunError:
            raise ValueError("the headers of the response are too long") from None

    def is_usable(self) -> bool:
        return not (self.reader.at_eof() or self.writer.is_closing() or monotonic() - self.last_used > IDLE_SECONDS_MAX)

    def close(self) -> None:
        # Abort the connection. A regular TLS shutdown waits for the node's reply, which a frozen node never sends.
        if not self.writer.is_closing():
            self.writer.transport.abort()

    def _authorization(self) -> str:
        return f"Authorization: Bearer {self.context.token}\r\n" if self.context.token else ""

    async def _read_response(self, operation: str) -> tuple[int, Document]:
        message = await read_message(self.reader)
        # After status 413, the server may not have read the whole request.
        if not message.is_reusable or message.status == 413:
            self.close()
        self.last_used = monotonic()
        self.received_base = message.token_base
        return message.status, parse_body(operation, message.status, message.body)


class Pool:
    """Holds the connections of all clients of a process. A client owns no connections, so it needs no `close` method."""

    def __init__(self) -> None:
        self._idle: list[Connection] = []
        self._sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        # For each endpoint, the index of the address of its host that a new connection tries first.
        self._first_addresses: dict[str, int] = {}
        self._names: dict[str, HostName] = {}
        self._permits: weakref.WeakValueDictionary[tuple[str, str], asyncio.Semaphore] = weakref.WeakValueDictionary()

    def permit(self, endpoint: str, purpose: str) -> asyncio.Semaphore:
        """Returns the semaphore for using a new connection. Each purpose has its own, so a renewal waits behind nothing else."""
        return self._permits.setdefault((endpoint, purpose), asyncio.Semaphore(PERMITS_MAX))

    def take(self, endpoint: str, context: Context, *, is_poll: bool) -> Connection | None:
        """Removes and returns the most recently used idle connection with this endpoint and context, if there is one."""
        for connection in self._idle[::-1]:
            if not connection.is_usable():
                self._idle.remove(connection)
                connection.close()
            elif (connection.endpoint, connection.context, connection.is_poll) == (endpoint, context, is_poll):
                self._idle.remove(connection)
                return connection
        return None

    def has_idle(self, endpoint: str, context: Context, *, is_poll: bool) -> bool:
        return any((each.endpoint, each.context, each.is_poll) == (endpoint, context, is_poll) for each in self._idle)

    def put(self, connection: Connection) -> None:
        self._idle.append(connection)
        if len(self._idle) > IDLE_CONNECTIONS_MAX:
            self._idle.pop(0).close()

    def keep_only(self, contexts: set[Context]) -> None:
        """Closes the idle connections with other contexts, and those that are too old for another request."""
        for connection in [each for each in self._idle if each.context not in contexts or not each.is_usable()]:
            self._idle.remove(connection)
            connection.close()

    def avoid(self, endpoint: str, *, is_poll: bool) -> None:
        """Makes the next request take another path. An endpoint can be a load balancer, or a name with several addresses."""
        self._first_addresses[endpoint] = self._first_addresses.get(endpoint, 0) + 1
        for connection in [each for each in self._idle if (each.endpoint, each.is_poll) == (endpoint, is_poll)]:
            self._idle.remove(connection)
            connection.close()

    def name_of(self, endpoint: str) -> HostName:
        if endpoint not in self._names:
            if len(self._names) >= NAMES_MAX:
                del self._names[next(iter(self._names))]
            self._names[endpoint] = HostName(endpoint)
        return self._names[endpoint]

    async def open(self, endpoint: str, context: Context, token_base: int = 0) -> Connection:
        """`token_base` identifies the client's cluster, and is 0 until it is known."""
        name, tls = self.name_of(endpoint), context.tls()
        addresses, is_current = await name.resolve(can_verify=bool(tls or token_base))
        connected = await self._connect(endpoint, addresses, is_current=is_current)
        server_name = (context.server_name or name.host) if tls else None
        streams = await asyncio.open_connection(sock=connected, ssl=tls, server_hostname=server_name)
        return Connection(endpoint, context, *streams, expected_base=0 if is_current else token_base)

    def close_in_child(self) -> None:
        """Closes the inherited sockets after a fork. It sends nothing, because the parent still uses the TLS sessions."""
        for inherited in list(self._sockets):
            inherited.close()

    async def _connect(self, endpoint: str, addresses: Addresses, *, is_current: bool) -> socket.socket:
        first = self._first_addresses.get(endpoint, 0)
        failure = OSError(f"{endpoint} has no address")
        for tried in range(len(addresses)):
            family, kind, protocol, _, address = addresses[(first + tried) % len(addresses)]
            try:
                with contextlib.ExitStack() as cleanup:
                    new = cleanup.enter_context(new_socket(family, kind, protocol))
                    self._sockets.add(new)
                    new.setblocking(False)
                    async with asyncio.timeout(ADDRESS_SECONDS if tried + 1 < len(addresses) or not is_current else None):
                        await asyncio.get_running_loop().sock_connect(new, address)
                    cleanup.pop_all()
                    if tried:
                        self._first_addresses[endpoint] = first + tried
                    return new
            except OSError as error:
                failure = error
        raise failure


def parse_body(operation: str, status: int, body: bytes) -> Document:
    with contextlib.suppress(ValueError, RecursionError):
        document = json.loads(body)
        if isinstance(document, dict) and status >= 400 and is_problem(document):
            return document
        if isinstance(document, dict) and status == 200 and is_result(operation, document):
            return document
    if status == 413:
        return {"title": "TOO_LARGE", "detail": "a proxy has refused the request as too large", "advice": "Raise its limit."}
    raise ValueError(f"the response with status {status} doesn't come from a Palisade node")


def is_result(operation: str, document: Document) -> bool:
    if operation == "check_sequencer":
        return isinstance(document.get("result"), dict) and "state" in document["result"]
    if operation == "check":
        results = document.get("results")
        return isinstance(results, list) and all(isinstance(result, dict) and "state" in result for result in results)
    if operation == "observe_holders":
        return isinstance(document.get("changed"), list) and isinstance(document.get("index"), int)
    return "granted" in document or operation not in ("batch", "poll")


def is_problem(document: Document) -> bool:
    """Returns whether a document has the fields of an error. Another server, such as a proxy, may give them other types."""
    return "title" in document and all(isinstance(document.get(name), str | None) for name in ("title", "detail", "advice"))
