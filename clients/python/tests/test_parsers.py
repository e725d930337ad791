"""Gives the parsers of responses some seeded mutations, and the inputs with which the suite `fuzz` has found bugs."""

import pytest
from python_targets import TARGETS, chunked, mutations, receive, sized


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
