"""Gives the parsers of responses some seeded mutations, and the inputs with which the suite `fuzz` has found bugs."""

import asyncio
from typing import cast

import pytest
from python_targets import LOOP, TARGETS, chunked, finish, mutations, receive, sized

from palisade_locks._framing import Message, read_message


@pytest.mark.parametrize("target", TARGETS)
def test_mutated_responses_break_no_rule(target: str) -> None:
    run, seeds = TARGETS[target]
    assert all(run(seed) for seed in seeds)
    accepted = 0
    for data in mutations(seeds, 3_000):
        try:
            accepted += run(data)
        except Exception as error:
            error.add_note(f"the input of {target} is {data!r}")
            raise
    assert 0 < accepted < 3_000


def test_every_truncated_response_is_refused() -> None:
    for response in (sized(200, b'{"granted":[]}'), chunked(200, b'{"granted":[]}')):
        assert receive(response) == (200, {"granted": []}, b"")
        assert not any(receive(response[:length]) for length in range(len(response)))


@pytest.mark.parametrize("body", [b'{"title":[1]}', b'{"title":"A","detail":1}', b'{"title":"A","advice":{"a":1}}'])
def test_an_error_with_other_types_is_foreign(body: bytes) -> None:
    assert receive(sized(503, body)) is None


BODY = b'{"granted":[]}'
OK = b"HTTP/1.1 200 OK\r\n"
CHUNKS = b"e\r\n" + BODY + b"\r\n0\r\n\r\n"


def read(response: bytes) -> Message:
    reader = asyncio.StreamReader(loop=LOOP)
    reader.feed_data(response)
    return cast(Message, finish(read_message(reader), reader.feed_eof))


@pytest.mark.parametrize(
    "response, is_reusable",
    [
        (OK + b"\r\n" + BODY, False),
        (b"HTTP/1.0 200 OK\r\nContent-Length: 14\r\n\r\n" + BODY, False),
        (b"HTTP/1.0 200 OK\r\nContent-Length: 14\r\nConnection: Keep-Alive\r\n\r\n" + BODY, True),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\nContent-Length: 3\r\n\r\n" + sized(200, BODY), True),
        (b"HTTP/1.1 200\r\nContent-Length: 14, 14\r\nContent-Length:\r\n 14\r\n\r\n" + BODY, True),
        (OK + b"Content-Length: 14\r\nConnection: te, Close\r\n\r\n" + BODY, False),
        (OK + b"Transfer-Encoding: identity\r\nTransfer-Encoding: Chunked\r\n\r\n" + CHUNKS, True),
        (OK + b"Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n" + CHUNKS, False),
        (OK + b"Content-Length: 3\r\nTransfer-Encoding: identity\r\n\r\n" + BODY, False),
    ],
)
def test_body_ends_where_rfc_9112_says(response: bytes, is_reusable: bool) -> None:
    assert read(response) == (200, BODY, is_reusable, 0)


@pytest.mark.parametrize("status", [204, 304])
def test_some_statuses_have_no_body(status: int) -> None:
    assert read(sized(status, BODY)) == (status, b"", True, 0)


@pytest.mark.parametrize(
    "response",
    [
        OK + b"Content-Length: 2\r\nContent-Length: 14\r\n\r\n" + BODY,
        OK + b"Content-Length: +1_4\r\n\r\n" + BODY,
        OK + b"Transfer-Encoding: chunked\r\n\r\n0x" + CHUNKS,
        OK + b"Transfer-Encoding: chunked\r\n\r\n" + CHUNKS.replace(b"}", b"}more"),
        b"HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + CHUNKS,
        b"HTTP/1.1 101 Switching\r\n\r\n" + sized(200, BODY),
        b"HTTP/1.1 100 Continue\r\n\r\n" * 17 + sized(200, BODY),
        sized(200, BODY).replace(b"HTTP", b"RTSP"),
    ],
)
def test_invalid_framing_is_refused(response: bytes) -> None:
    assert receive(response) is None
