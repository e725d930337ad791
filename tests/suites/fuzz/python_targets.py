"""The fuzz targets for the parsers of the Python client. Each returns whether its input is accepted, and raises on a violation.

`python_fuzzer.py` runs them with atheris, and the client's own tests with `mutations`.
"""

import asyncio
import json
import random
from collections.abc import Callable, Iterator
from typing import Any, cast

from palisade_locks._context import Context
from palisade_locks._http import Connection, Document
from palisade_locks._nodes import Response
from palisade_locks._rules import Moment

BODIES = [
    (200, b'{"granted":[{"number":1,"token":9007199254740991,"sequencer":"a.b.c"}],"safe_ms":1.5e3,"queued":[]}'),
    (409, '{"title":"LOCK_HELD","detail":"\\"ü\\" is held\\n\\ud83d\\udd12","advice":null,"holders":[true]}'.encode()),
    (503, b'{"title":"NO_LEADER","detail":"wait","advice":"Try again."}'),
]
WORDS = [b"\r\n", b"0", b"-1", b"f" * 17, b"9" * 5_000, b"[" * 2_000, b"x" * 70_000, b"null", b"[]", b"{}", b"\xff", b"\x15", b";"]
# This loop never runs. A stream only needs it to create futures.
LOOP = asyncio.new_event_loop()


class Writer:
    """Discards the request."""

    def write(self, data: bytes) -> None:
        pass

    def is_closing(self) -> bool:
        return True


def sized(status: int, body: bytes) -> bytes:
    return b"HTTP/1.1 %d OK\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body)


def chunked(status: int, body: bytes) -> bytes:
    chunks = b"".join(b"%x;a=b\r\n%b\r\n" % (len(part), part) for part in (body[:11], body[11:]) if part)
    return b"HTTP/1.1 %d OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n%b0\r\nA: b\r\n\r\n" % (status, chunks)


def finish(coroutine: Any, feed: Callable[[], None]) -> Any:
    """Runs a coroutine, and calls `feed` whenever it waits."""
    try:
        while True:
            coroutine.send(None)
            feed()
    except StopIteration as stop:
        return stop.value


def receive(*packets: bytes) -> tuple[int, Document, bytes] | None:
    """Returns the status, the document and the unread bytes, or `None` if the client refuses the response."""
    reader, left = asyncio.StreamReader(loop=LOOP), [packet for packet in packets if packet]

    def feed() -> None:
        if left:
            reader.feed_data(left.pop(0))
        else:
            reader.feed_eof()

    connection = Connection("node:7170", Context(("node:7170",)), reader, cast(asyncio.StreamWriter, Writer()))
    try:
        status, document = finish(connection.post("batch", b"{}"), feed)
    except (OSError, ValueError):
        # After these errors, the client tries the next node. Others would reach the application.
        return None
    return status, document, finish(reader.read(), feed)


def has_marked_end(response: bytes) -> bool:
    """Returns whether the headers say where the body ends. Otherwise it ends with the connection."""
    head = response.partition(b"\r\n\r\n")[0].lower() + b"\r\n"
    if b"transfer-encoding" in head:
        return b"\r\ntransfer-encoding: chunked\r\n" in head
    return b"\r\ncontent-length:" in head


def python_http(data: bytes) -> bool:
    received = receive(data)
    # The comparisons use `repr`, because NaN differs from itself.
    assert repr(receive(data[: len(data) // 2], data[len(data) // 2 :])) == repr(received), "the packets change the result"
    if received is None:
        return False
    if not has_marked_end(data):
        return True
    status, document, rest = received
    response = data[: len(data) - len(rest)]
    assert receive(response[:-1]) is None, "a response without its last byte is accepted"
    assert repr(receive(response + b"next")) == repr((status, document, b"next")), "the next response is damaged"
    return True


def python_json(data: bytes) -> bool:
    """The first byte selects the status, and the rest is the body."""
    if not data:
        return False
    status, body = BODIES[data[0] % len(BODIES)][0], data[1:]
    received = receive(sized(status, body))
    assert repr(receive(chunked(status, body))) == repr(received), "chunks change the result"
    if received is None:
        return False
    assert repr(received) == repr((status, json.loads(body), b""))
    response = Response(Moment.now(), status, received[1])
    assert (response.action == "done") == (status == 200)
    if status != 200:
        error = response.error()
        assert all(isinstance(text, str) for text in (error.name, error.detail, error.advice)), "an error must have texts"
    return True


TARGETS: dict[str, tuple[Callable[[bytes], bool], list[bytes]]] = {
    "python_http": (python_http, [encode(*response) for encode in (sized, chunked) for response in BODIES]),
    "python_json": (python_json, [bytes([at]) + body for at, (_, body) in enumerate(BODIES)]),
}


def mutations(seeds: list[bytes], count: int) -> Iterator[bytes]:
    """Returns seeds with random changes, which are the same in each run."""
    chance = random.Random(0)
    for _ in range(count):
        data = bytearray(chance.choice(seeds))
        for _ in range(chance.choice([1, 1, 2, 3])):
            at, other = chance.randrange(len(data) + 1), chance.choice(seeds)
            piece = other[chance.randrange(len(other)) :][: chance.randrange(16)]
            data[at : at + chance.choice([0, 1, 1, 2, 6, 11])] = chance.choice(
                [b"", chance.randbytes(1), piece, chance.choice(WORDS)]
            )
        yield bytes(data)
