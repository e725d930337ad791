"""A connection's second palisade_share with the same token takes a shorter path. These tests show that it checks as much."""

import pytest
from common import CLUSTER, LOCK, NEW, OLD, holder
from mysql_common import ERRORS, IS_MARIADB, claim, fence, run

from palisade_locks.fence import FenceError, MysqlFence, StaleToken


@pytest.fixture
def db(shop):
    """Returns a connection in autocommit mode that has passed one check."""
    db = shop(autocommit=True)
    claim(db, OLD)
    share(db).rollback()
    return db


def share(db, token=OLD):
    db.begin()
    fence.share(db, holder(token))
    return db


def test_repeated_share_runs_few_statements(db):
    def count():
        [(_, statements)] = run(db, "SHOW SESSION STATUS LIKE 'Queries'")
        return int(statements)

    before = count()
    share(db).commit()
    # The whole check has more than 20.
    assert count() - before < 12


def test_repeated_share_rejects_and_takes_the_token(shop, db):
    share(db).commit()
    claim(shop(), NEW)
    with pytest.raises(StaleToken):
        share(db)
    with pytest.raises(ERRORS, match="no current token"):
        run(db, "DELETE FROM orders")
    run(share(db, NEW), "DELETE FROM orders", "COMMIT")


def test_repeated_share_locks_the_mark(shop, db):
    share(db)
    with pytest.raises(ERRORS):
        run(shop(), "SELECT * FROM palisade_marks FOR UPDATE NOWAIT")
    run(share(shop()), "DELETE FROM orders WHERE id = 1", "COMMIT")


@pytest.mark.parametrize("between", ["DO 0", "DO release_all_locks()"])
def test_claim_ends_a_transaction_with_a_repeated_share(shop, db, between):
    run(db, between)
    share(db)
    claim(shop(init_command="SET innodb_lock_wait_timeout = 5"), NEW)
    with pytest.raises(ERRORS):
        db.commit()


def test_repeated_share_needs_a_transaction(db):
    with pytest.raises(FenceError, match="outside a transaction"):
        fence.share(db, holder(OLD))


def test_repeated_share_in_a_read_only_transaction_locks_nothing(shop, db):
    run(db, "START TRANSACTION READ ONLY")
    fence.share(db, holder(OLD))
    assert run(shop(), "SELECT mark FROM palisade_marks FOR UPDATE NOWAIT") == [(OLD,)]


def test_other_lock_or_slot_is_no_repetition(db):
    both = MysqlFence(LOCK, LOCK.upper(), cluster=CLUSTER, capacity=2)
    for other in (holder(OLD, LOCK.upper()), holder(OLD, slot=1)):
        share(db).commit()
        db.begin()
        with pytest.raises(FenceError, match="has not claimed"):
            both.share(db, other)


@pytest.mark.parametrize("setting", ["innodb_flush_log_at_trx_commit", "sync_binlog"])
def test_repeated_share_reads_the_settings_again(db, setting):
    run(db, f"SET GLOBAL {setting} = 0")
    try:
        with pytest.raises(FenceError, match=setting):
            share(db)
    finally:
        run(db, f"SET GLOBAL {setting} = 1")


@pytest.mark.skipif(not IS_MARIADB, reason="only MariaDB has this timeout")
def test_repeated_share_sets_the_timeout_again(db):
    run(db, "SET idle_write_transaction_timeout = 0")
    assert run(share(db), "SELECT @@idle_write_transaction_timeout") == [(30,)]
