"""A request that reaches a session while a claim ends it gets a TCP reset instead of the database's last message."""

import pytest
from program import Program, insert
from spoiler import Spoiler

REQUESTS = {"execute": {"sql": insert(0)}, "commit": {}, "rollback": {}}


@pytest.mark.stores("postgres", "mysql")
@pytest.mark.logs("mysql: .*(connection reset|invalid connection)")
@pytest.mark.parametrize("scoped", [True, False])
def test_pool_replaces_a_connection_that_was_reset(language, new_store, start, scoped):
    store = new_store()
    with Spoiler(store.address["port"]) as spoiler:
        hold = Program(start(language), store, size=1, scoped=scoped, port=spoiler.port).lock()
        for request, fields in REQUESTS.items():
            db = hold.connect()
            db.begin()
            db.execute(insert(1))
            spoiler.must_reset = True
            db.fails(request, **fields)
            assert not spoiler.must_reset, request
            db.close()

            db = hold.connect()
            db.begin()
            assert db.execute("SELECT count(*) FROM orders") == ["0"], request
            db.do("commit")
            db.close()
