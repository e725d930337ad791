"""Sends HTTP/1.1 requests, and keeps connections for reuse. It follows no redirects and uses no proxies."""

import asyncio
import contextlib
import json
import socket
import ssl
import threading
import time
import weakref
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from ._context import Context

Document = dict[str, Any]

# The limit is this high because `get_lock` can return a few MiB for a lock with many holders.
RESPONSE_BYTES_MAX = 16 << 20
IDLE_CONNECTIONS_MAX = 32
# Maximum number of concurrent handshakes or reads of a process, per node and purpose. Hundreds would delay all renewals.
PERMITS_MAX = 2
# A connection that was idle for longer isn't reused, because firewalls silently drop idle connections.
IDLE_SECONDS_MAX = 30
# The first byte of a TLS alert, with which a node that uses TLS answers a request in plain text.
TLS_ALERT = b"\x15"


@dataclass(eq=False)
class Connection:
    endpoint: str
    context: Context
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    last_used: float = field(default_factory=time.monotonic)
    # A poll that waits has its own connection. If the process runs out of files, it can't take that of the renewals.
    is_poll: bool = False

    async def post(self, operation: str, body: bytes, token_base: int = 0) -> tuple[int, Document]:
        """Returns status and document. Raises `OSError` or `ValueError`, after which the connection must be closed."""
        head = f"POST /v1/{operation} HTTP/1.1\r\nHost: {self.endpoint}\r\n"
        head += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        if token_base:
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
        return not (self.reader.at_eof() or self.writer.is_closing() or time.monotonic() - self.last_used > IDLE_SECONDS_MAX)

    def close(self) -> None:
        # Abort the connection. A regular TLS shutdown waits for the node's reply, which a frozen node never sends.
        if not self.writer.is_closing():
            self.writer.transport.abort()

    def _authorization(self) -> str:
        return f"Authorization: Bearer {self.context.token}\r\n" if self.context.token else ""

    async def _read_response(self, operation: str) -> tuple[int, Document]:
        if await self.reader.readexactly(1) == TLS_ALERT:
            raise ssl.SSLError(0, "the node uses TLS, but this client has no context with an authority")
        first, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode("latin-1").lower().split("\r\n")
        status = int(first.partition(" ")[2][:3])
        headers = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
        if headers.get("transfer-encoding") == "chunked":
            body = await self._read_chunks()
        else:
            body = await self._read_bytes(int(headers.get("content-length", 0)), RESPONSE_BYTES_MAX)
        if headers.get("connection") == "close":
            self.close()
        self.last_used = time.monotonic()
        return status, parse_body(operation, status, body)

    async def _read_chunks(self) -> bytes:
        body = bytearray()
        # Unlike `readline`, `readuntil` fails if the connection ends before the line does.
        while size := int((await self.reader.readuntil()).partition(b";")[0], 16):
            body += await self._read_bytes(size, RESPONSE_BYTES_MAX - len(body))
            await self.reader.readuntil()
        while (await self.reader.readuntil()).strip():
            pass
        return bytes(body)

    async def _read_bytes(self, size: int, limit: int) -> bytes:
        if size > limit:
            raise ValueError(f"the response has more than {RESPONSE_BYTES_MAX} bytes")
        return await self.reader.readexactly(size)


class Pool:
    """Holds the connections of all clients of a process. A client owns no connections, so it needs no `close` method."""

    def __init__(self) -> None:
        self._idle: list[Connection] = []
        self._sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        # For each endpoint, the index of the address of its host that a new connection tries first.
        self._first_addresses: dict[str, int] = {}
        self._lookups: dict[tuple[str, str], asyncio.Future[Any]] = {}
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

    def put(self, connection: Connection) -> None:
        self._idle.append(connection)
        if len(self._idle) > IDLE_CONNECTIONS_MAX:
            self._idle.pop(0).close()

    def avoid(self, endpoint: str, *, is_poll: bool) -> None:
        """Makes the next request take another path. An endpoint can be a load balancer, or a name with several addresses."""
        self._first_addresses[endpoint] = self._first_addresses.get(endpoint, 0) + 1
        for connection in [each for each in self._idle if (each.endpoint, each.is_poll) == (endpoint, is_poll)]:
            self._idle.remove(connection)
            connection.close()

    async def open(self, endpoint: str, context: Context) -> Connection:
        host, _, port = endpoint.rpartition(":")
        host, tls = host.strip("[]"), context.tls()
        name = (context.server_name or host) if tls else None
        streams = await asyncio.open_connection(sock=await self._connect(endpoint, host, port), ssl=tls, server_hostname=name)
        return Connection(endpoint, context, *streams)

    def close_in_child(self) -> None:
        """Closes the inherited sockets after a fork. It sends nothing, because the parent still uses the TLS sessions."""
        for inherited in list(self._sockets):
            inherited.close()

    async def _connect(self, endpoint: str, host: str, port: str) -> socket.socket:
        first = self._first_addresses.get(endpoint, 0)
        addresses = await self._resolve(host, port)
        failure = OSError(f"{host} has no address")
        for tried in range(len(addresses)):
            family, kind, protocol, _, address = addresses[(first + tried) % len(addresses)]
            try:
                with contextlib.ExitStack() as cleanup:
                    new = cleanup.enter_context(socket.socket(family, kind, protocol))
                    self._sockets.add(new)
                    new.setblocking(False)
                    # A host name can resolve to several nodes, and one may be down. So try the next address after 1 s.
                    async with asyncio.timeout(1 if tried + 1 < len(addresses) else None):
                        await asyncio.get_running_loop().sock_connect(new, address)
                    cleanup.pop_all()
                    if tried:
                        self._first_addresses[endpoint] = first + tried
                    return new
            except OSError as error:
                failure = error
        raise failure

    async def _resolve(self, host: str, port: str) -> Any:
        """Resolves a host name in a new thread. Concurrent lookups of the same host and port share that thread.

        `loop.getaddrinfo` would use a thread pool that stops when the main thread ends, while other threads may still hold locks.
        """
        with contextlib.suppress(socket.gaierror):
            return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        loop = asyncio.get_running_loop()

        def look_up() -> None:
            result: object
            try:
                result = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
            except OSError as error:
                result = error
            loop.call_soon_threadsafe(lambda: self._lookups.pop((host, port)).set_result(result))

        if (host, port) not in self._lookups:
            self._lookups[host, port] = loop.create_future()
            run_in_thread(look_up)
        result = await asyncio.shield(self._lookups[host, port])
        if isinstance(result, OSError):
            raise result
        return result


def parse_body(operation: str, status: int, body: bytes) -> Document:
    with contextlib.suppress(ValueError, RecursionError):
        document = json.loads(body)
        if isinstance(document, dict) and status >= 400 and is_problem(document):
            return document
        if isinstance(document, dict) and status == 200 and ("granted" in document or operation not in ("batch", "poll")):
            return document
    raise ValueError(f"the response with status {status} doesn't come from a Palisade node")


def is_problem(document: Document) -> bool:
    """Returns whether a document has the fields of an error. Another server, such as a proxy, may give them other types."""
    return "title" in document and all(isinstance(document.get(name), str | None) for name in ("title", "detail", "advice"))


def run_in_thread(work: Callable[[], object]) -> None:
    try:
        threading.Thread(target=work, name="palisade-worker", daemon=True).start()
    except RuntimeError:
        # Python can't start threads while it exits.
        work()
