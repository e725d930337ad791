"""Fenced scopes of one fence can be nested. Every enclosing hold must be current, not only the innermost."""

import contextlib
import signal
import threading

import pytest
from cluster import freeze
from program import Program, insert, new_name

REJECTIONS = ("stale", "lost")


@pytest.fixture
def scoped():
    return True


@pytest.mark.parametrize("overtaken", range(3))
@pytest.mark.parametrize("is_lone", [True, False])
def test_write_fails_if_any_enclosing_hold_is_stale(program, store, overtaken, is_lone):
    holds = [program.lock() for _ in range(3)]
    db = program.connect().nested(*holds)
    db.execute(insert(1))
    assert {hold.token for hold in holds} <= set(store.marks())
    holds[overtaken].overtake()
    if not is_lone:
        db.begin()
    assert db.attempt(insert(2)) in REJECTIONS
    if not is_lone:
        db.fails("commit")
    assert store.ids() == [1]
    assert [hold.is_lost() for hold in holds] == [number == overtaken for number in range(3)]


def test_outer_hold_that_is_known_to_be_lost_still_counts(program, hold, store):
    hold.overtake()
    assert hold.attempt(insert(1)) == "stale"
    program.actor.ask("release", hold=hold.label)
    assert program.connect().nested(hold, program.lock()).attempt(insert(2)) in REJECTIONS
    assert store.ids() == []


@pytest.mark.parametrize("overtaken", [None, "outer", "inner"])
def test_inner_scope_can_begin_in_the_outer_transaction(program, store, overtaken):
    """The transaction has checked the outer hold. The inner one has already claimed on another connection."""
    holds = {"outer": program.lock(), "inner": program.lock()}
    db = program.connect().nested(*holds.values())
    db.execute("SELECT 1")
    if overtaken:
        holds[overtaken].overtake()
    db.within(holds["outer"]).begin()
    results = [db.attempt(insert(1)), db.nested(*holds.values()).attempt(insert(2))]
    results.append(db.within(holds["outer"]).fails("commit"))
    assert any(results) == bool(overtaken)
    assert (2 in store.ids()) == (not overtaken)


def test_inner_hold_can_claim_in_the_outer_transaction(program, hold, store):
    db = hold.connect()
    db.begin()
    db.execute(insert(1))
    inner = program.lock()
    db.nested(hold, inner).execute(insert(2))
    db.do("commit")
    assert store.ids() == [1, 2]
    assert inner.token in store.marks()


@pytest.mark.stores("postgres", "mysql")
@pytest.mark.parametrize("overtaken", ["outer", "inner"])
def test_savepoint_rollback_undoes_no_protection(program, store, overtaken):
    """The rollback undoes both checks, so the next write must repeat them."""
    holds = {"outer": program.lock(), "inner": program.lock()}
    db = program.connect().nested(*holds.values())
    db.execute("SELECT 1")
    db.within(holds["outer"]).begin()
    db.execute("SAVEPOINT early", insert(1))
    db.nested(*holds.values()).execute(insert(2))
    db.within(holds["outer"]).execute("ROLLBACK TO SAVEPOINT early")
    # MySQL may keep the row locks of the checks. The claim then ends the session.
    holds[overtaken].overtake()
    assert db.nested(*holds.values()).attempt(insert(3))
    db.fails("commit")
    assert store.ids() == []


@pytest.mark.stores("mysql")
def test_failed_inner_check_undoes_no_protection(language, store, start):
    """A failed check rolls back the outer one too. Without autocommit, the next statement silently begins a new transaction."""
    program = Program(start(language), store, scoped=True)
    outer, inner = program.lock(), program.lock()
    db = program.connect()
    db.nested(outer, inner).execute("SELECT 1")
    db.within(None).execute("SET innodb_lock_wait_timeout = 1", "SET autocommit = 0")
    db.within(outer).execute(insert(1))
    with contextlib.closing(store.connect()) as blocker:
        store.freeze(blocker, inner.cluster, inner.name, 0, inner.token)
        assert db.nested(outer, inner).attempt(insert(2))
    outer.overtake()
    results = [db.attempt(insert(3)), db.attempt("COMMIT")]
    assert store.ids() == []
    assert all(results)


@pytest.mark.stores("postgres")
def test_all_claims_come_before_the_snapshot(language, program, store):
    if language in ("go", "python"):
        pytest.skip("this wrapper refuses the transaction, because it may already have a snapshot")
    db = program.connect()
    db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    db.nested(program.lock(), program.lock()).execute(insert(1), "COMMIT")
    assert store.ids() == [1]


@pytest.mark.stores("postgres", "mysql")
@pytest.mark.parametrize("overtaken", range(2))
def test_slots_of_one_lock_are_separate_holds(language, store, start, overtaken):
    """Actors can't acquire a semaphore, so slot 1 comes from the environment. Its token is the older one."""
    if language == "python":
        pytest.skip("the actor's fence has Python's default capacity of 1")
    name = new_name()
    program = Program(start(language, PALISADE_LOCK=name, PALISADE_SLOT="1", PALISADE_TOKEN="7"), store, scoped=True)
    slots = [program.lock(name), program.from_environment(name, [name])]
    db = program.connect().nested(slots[1], slots[0])
    db.execute(insert(1))
    slots[overtaken].overtake(slot=overtaken)
    assert db.attempt(insert(2)) == "stale"
    assert store.ids() == [1]
    assert [hold.is_lost() for hold in slots] == [slot == overtaken for slot in range(2)]


@pytest.mark.stores("postgres")
def test_outer_hold_counts_if_its_release_finds_it_lost(program, store, cluster):
    """When the actor wakes, its release races with the news of the break. The result must be the same in either order."""
    db, inner = program.connect(), program.lock()
    for _ in range(5):
        outer = program.lock()
        freeze(program.actor.process)
        try:
            cluster.run("admin", "break", outer.name, "--yes")
        finally:
            threading.Timer(0.1, program.actor.process.send_signal, [signal.SIGCONT]).start()
        program.actor.ask("release", hold=outer.label)
        assert db.nested(outer, inner).attempt(insert(1)) in REJECTIONS
    assert store.ids() == []


def test_released_outer_hold_no_longer_counts(language, program, hold, store):
    """Python refuses instead, for as long as the `attach` block of the released hold is open."""
    inner = program.lock()
    hold.release()
    hold.overtake()
    error = program.connect().nested(hold, inner).attempt(insert(1))
    assert (bool(error), store.ids()) == ((True, []) if language == "python" else (False, [1]))


def test_newer_hold_replaces_an_older_one_of_the_same_lock(program, store, cluster):
    """A retry loop in Go derives each context from the last one."""
    name = new_name()
    older = program.lock(name)
    older.execute("SELECT 1")
    store.claim(older.cluster, name, 0, older.token + 1)
    assert older.attempt(insert(1)) == "stale"
    program.actor.ask("release", hold=older.label)
    # A lost lock expires instead of being released. This fails if it already has.
    with contextlib.suppress(RuntimeError):
        cluster.run("admin", "break", name, "--yes", "--lock-delay", "0s")
    newer = program.lock(name)
    program.connect().nested(older, newer).execute(insert(2))
    assert store.ids() == [2]


@pytest.mark.stores("postgres", "mysql")
def test_protected_table_rejects_a_stale_outer_hold(language, new_store, start):
    store = new_store()
    program = Program(start(language), store, scoped=True)
    outer, inner = program.lock(), program.lock()
    # In MySQL, a table has only one lock.
    patterns = [inner.name] if store.kind == "mysql" else [outer.name, inner.name]
    program.actor.do("protect", patterns=patterns, tables=["orders"], roles=[])
    db = program.connect().nested(outer, inner)
    db.execute(insert(1))
    outer.overtake()
    assert db.attempt(insert(2)) in REJECTIONS
    assert store.ids() == [1]
