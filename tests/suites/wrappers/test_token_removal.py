"""The statement that removes the token from a MySQL connection fails, but the connection survives."""

import pytest
from program import Program, insert
from spoiler import Spoiler

# A wrapper may log the failure, and a pool the connection that it loses.
pytestmark = [pytest.mark.stores("mysql"), pytest.mark.logs("(?i)uuix|connection")]


@pytest.fixture
def fresh(new_store):
    return new_store()


@pytest.fixture
def spoiler(fresh):
    with Spoiler(fresh.address["port"]) as spoiler:
        yield spoiler


@pytest.fixture
def hold(language, fresh, spoiler, start, scoped):
    """Returns a hold in a pool with one connection. The removal after its first write fails."""
    program = Program(start(language), fresh, size=1, scoped=scoped, port=spoiler.port)
    hold = program.lock()
    program.actor.do("protect", patterns=[hold.name], tables=["orders"], roles=[])
    spoiler.replace_once("uuid()", "uuix()", after=insert(1))
    return hold


@pytest.mark.parametrize("scoped", [True, False])
@pytest.mark.parametrize("is_lone", [True, False])
def test_pool_discards_a_connection_that_keeps_its_token(hold, fresh, spoiler, is_lone):
    if is_lone:
        hold.execute(insert(1))
    else:
        db = hold.connect()
        db.begin()
        db.execute(insert(1))
        db.do("commit")
        db.close()
    plain = hold.program.connect()
    assert plain.attempt(insert(2))
    assert spoiler.has_spoiled
    plain.close()
    hold.execute(insert(3))
    assert fresh.ids() == [1, 3]


@pytest.mark.parametrize("scoped", [True])
def test_open_connection_cannot_write_with_a_leftover_token(hold, fresh, spoiler):
    db = hold.program.connect()
    db.within(hold).execute(insert(1))
    db.within(None)
    assert db.attempt(insert(2))
    assert db.attempt(insert(3))
    assert spoiler.has_spoiled
    assert fresh.ids() == [1]
