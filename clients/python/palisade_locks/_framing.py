"""Reads one HTTP response from a stream. RFC 9112, section 6.3, says where its body ends."""

import asyncio
import re
import ssl
from typing import NamedTuple

# The limit is this high because `get_lock` can return a few MiB for a lock with many holders.
RESPONSE_BYTES_MAX = 16 << 20
# The number of responses with status 1xx that may come before the final one.
INTERIM_MAX = 16
TRAILERS_MAX = 100
# The first byte of a TLS alert, with which a node that uses TLS answers a request in plain text.
TLS_ALERT = b"\x15"
STATUS_LINE = re.compile(r"http/1\.([0-9]) ([1-9][0-9][0-9])(?: .*)?", re.DOTALL)
CHUNK_LINE = re.compile(rb"([0-9a-fA-F]{1,16})[ \t]*(?:;.*)?\r?\n")


class Head(NamedTuple):
    status: int
    is_old: bool
    # Names and values are in lower case. The values of a repeated header are joined with commas.
    headers: dict[str, str]

    def items_of(self, name: str) -> list[str]:
        return [item.strip(" \t") for item in self.headers[name].split(",")] if name in self.headers else []


class Message(NamedTuple):
    status: int
    body: bytes
    # The connection can carry another request.
    is_reusable: bool
    # The header Palisade-Token-Base, or 0.
    token_base: int = 0


async def read_message(reader: asyncio.StreamReader) -> Message:
    """Raises `ValueError`, `EOFError`, `OSError` or `LimitOverrunError`, after which the connection must be closed."""
    head = await _read_final_head(reader)
    message = await _read_body(reader, head)
    token_base = head.headers.get("palisade-token-base", "").strip()
    return message._replace(token_base=int(token_base)) if token_base.isdecimal() else message


async def _read_body(reader: asyncio.StreamReader, head: Head) -> Message:
    options = head.items_of("connection")
    is_reusable = "close" not in options and (not head.is_old or "keep-alive" in options)
    if head.status in (204, 304):
        return Message(head.status, b"", is_reusable)
    if "transfer-encoding" in head.headers:
        if head.is_old:
            raise ValueError("the response has a Transfer-Encoding, which HTTP/1.0 lacks")
        if [coding for coding in head.items_of("transfer-encoding") if coding][-1:] == ["chunked"]:
            # With both headers, a proxy may see another end of the response than this client.
            return Message(head.status, await _read_chunks(reader), is_reusable and "content-length" not in head.headers)
    elif "content-length" in head.headers:
        return Message(head.status, await _read_bytes(reader, _length_of(head), RESPONSE_BYTES_MAX), is_reusable)
    return Message(head.status, await _read_until_closed(reader), False)


async def _read_final_head(reader: asyncio.StreamReader) -> Head:
    for _ in range(INTERIM_MAX + 1):
        first = await reader.readexactly(1)
        if first == TLS_ALERT:
            raise ssl.SSLError(0, "the node uses TLS, but this client has no context with a CA certificate")
        head = _parse_head(first + await reader.readuntil(b"\r\n\r\n"))
        if head.status == 101:
            raise ValueError("the server has switched to another protocol")
        if head.status >= 200:
            return head
    raise ValueError(f"the server has sent more than {INTERIM_MAX} responses with status 1xx")


def _parse_head(data: bytes) -> Head:
    # A line that begins with white space continues the one before.
    text = data.decode("latin-1").lower().replace("\r\n ", " ").replace("\r\n\t", " ")
    first, *lines = text.split("\r\n")[:-2]
    match = STATUS_LINE.fullmatch(first)
    if not match:
        raise ValueError("the response isn't HTTP/1.1")
    headers: dict[str, str] = {}
    for line in lines:
        name, _, value = line.partition(":")
        name = name.rstrip(" \t")
        headers[name] = f"{headers[name]},{value}" if name in headers else value
    return Head(int(match[2]), match[1] == "0", headers)


def _length_of(head: Head) -> int:
    first, *others = set(head.items_of("content-length"))
    if others or not (first.isascii() and first.isdigit()):
        raise ValueError("the response has an invalid Content-Length")
    return int(first)


async def _read_chunks(reader: asyncio.StreamReader) -> bytes:
    body = bytearray()
    # Unlike `readline`, `readuntil` fails if the connection ends before the line does.
    while size := _chunk_size(await reader.readuntil()):
        body += await _read_bytes(reader, size, RESPONSE_BYTES_MAX - len(body))
        if (await reader.readuntil()).strip(b"\r\n"):
            raise ValueError("a chunk of the response is longer than its size")
    for _ in range(TRAILERS_MAX + 1):
        if not (await reader.readuntil()).strip():
            return bytes(body)
    raise ValueError(f"the response has more than {TRAILERS_MAX} trailers")


def _chunk_size(line: bytes) -> int:
    if match := CHUNK_LINE.fullmatch(line):
        return int(match[1], 16)
    raise ValueError("a chunk of the response has an invalid size")


async def _read_bytes(reader: asyncio.StreamReader, size: int, limit: int) -> bytes:
    if size > limit:
        raise _too_long()
    return await reader.readexactly(size)


async def _read_until_closed(reader: asyncio.StreamReader) -> bytes:
    body = bytearray()
    try:
        while piece := await reader.read(1 << 16):
            body += piece
            if len(body) > RESPONSE_BYTES_MAX:
                raise _too_long()
    except ConnectionResetError:
        # A proxy that hasn't read the whole request resets the connection. The status counts, and JSON shows a missing end.
        pass
    return bytes(body)


def _too_long() -> ValueError:
    return ValueError(f"the response has more than {RESPONSE_BYTES_MAX} bytes")
