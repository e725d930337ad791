"""Upgrades the database of each release while its holders write."""

import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import REPOSITORY, wait_until
from common import CLUSTER, LOCK, NEW, OLD, hold, released, releases_with
from postgres_common import INSERT, call, claim, outcome, protect, set_up, value

from palisade_locks.fence import PostgresFence


def test_installed_file_is_made_from_its_source():
    assert subprocess.run([REPOSITORY / "scripts/postgres-sql.sh", "--check"], check=False).returncode == 0
    # Linux limits one argument, as in `psql -c "$(palisade fence print postgres)"`.
    assert len(PostgresFence.SCHEMA.encode()) < 128 * 1024


def install_release(connect, release, installer):
    """Protects a table in the best way of a release. Returns the connections and statements of its holders."""
    sql, db = released("postgres.sql", release), connect(installer)
    connect("owner").execute("CREATE TABLE orders (id int); GRANT ALL ON orders TO app")
    db.execute(f"{sql}; GRANT SELECT, INSERT, UPDATE ON palisade_marks TO app")
    claim(db, OLD)
    holders = [(connect("app"), f"{call('palisade_admit', OLD)}; {INSERT}")]
    if "palisade_fence(target" in sql:
        db.execute(f"SELECT palisade_fence('orders', '{CLUSTER}', ARRAY['{LOCK}'])")
        holders += [(connect("app", hold=hold(OLD)), INSERT), (connect("app"), f"{call('palisade_share', OLD)}; {INSERT}")]
    elif "FUNCTION palisade_protect(" in sql:
        db.execute(f"SELECT palisade_protect('orders', '{CLUSTER}', '{LOCK}')")
    else:
        db.execute(f"CREATE TRIGGER fenced BEFORE INSERT ON orders EXECUTE FUNCTION palisade_require('{CLUSTER}', '{LOCK}')")
    return holders


# `owner` may create no schema, so its installation stays where it is.
@pytest.mark.parametrize("installer", ["postgres", "owner"])
@pytest.mark.parametrize("release", [*releases_with("postgres.sql"), "6f68d71"])
def test_upgrade_under_load_fails_no_holder_and_admits_no_other(connect, release, installer):
    holders, db, is_done = install_release(connect, release, installer), connect(installer), threading.Event()
    writers = [*holders, (connect("app"), INSERT), (connect("app"), f"{call('palisade_admit', OLD - 1)}; {INSERT}")]

    def write(writer):
        outcomes = set()
        while not is_done.wait(0.002):
            outcomes.add(outcome(*writer))
        return outcomes

    with ThreadPoolExecutor(len(writers)) as threads:
        results = threads.map(write, writers)
        try:
            for step in (lambda: None, lambda: PostgresFence.install(db), lambda: protect(db, "orders")):
                step()
                goal = value(db, "SELECT count(*) + 30 FROM orders")
                wait_until(lambda goal=goal: value(db, "SELECT count(*) FROM orders") > goal, "the holders write")
        finally:
            is_done.set()
    assert list(results) == [{None}] * len(holders) + [{"PF428"}, {"PF412"}]
    claim(connect("app"), NEW)
    assert {outcome(*holder) for holder in holders} == {"PF412"}
    db.execute(f"SELECT palisade_uninstall(); {INSERT}")
    assert value(db, "SELECT count(*) FROM pg_proc WHERE proname ^@ 'palisade'") == 0


@pytest.mark.parametrize("release", releases_with("postgres.sql"))
def test_upgrade_brings_the_takeover_of_version_6(connect, release):
    [(frozen, write), *_] = install_release(connect, release, "postgres")
    successor = connect()
    PostgresFence.install(successor)
    assert value(successor, "SELECT palisade_version()") == 6
    frozen.execute(f"BEGIN; {write}")
    successor.execute("SET lock_timeout = '50ms'")
    claim(successor, NEW)
    assert outcome(frozen, "COMMIT")


def test_upgrade_stores_the_rules_of_version_3(connect):
    install_release(connect, "4b18279", "postgres")
    admin = connect()
    PostgresFence.install(admin)
    connect("owner", hold=hold(OLD)).execute("DROP TABLE orders; CREATE TABLE orders (id int)")
    assert outcome(admin, INSERT) == "PF428"


def test_published_marks_keep_their_name(connect):
    holders = install_release(connect, "4b18279", "postgres")
    admin = connect()
    admin.execute("CREATE PUBLICATION feed FOR ALL TABLES")
    PostgresFence.install(admin)
    assert value(admin, "SELECT schemaname FROM pg_publication_tables WHERE tablename = 'palisade_marks'") == "public"
    assert value(admin, "SELECT count(*) FROM palisade.palisade_rules") == 0
    assert {outcome(*holder) for holder in holders} == {None}
    claim(connect("app"), NEW)
    assert {outcome(*holder) for holder in holders} == {"PF412"}


# The file of 54ec172 fails in a database that has marks.
@pytest.mark.parametrize("release", [release for release in releases_with("postgres.sql") if release != "54ec172"])
def test_migration_of_a_release_weakens_nothing(connect, release):
    admin = set_up(connect)
    admin.execute(f"{released('postgres.sql', release)}; SELECT palisade_protect('orders', '{CLUSTER}', '{LOCK}')")
    connect("owner").execute(f"{call('palisade_admit', NEW)}; {INSERT}")
    assert value(admin, "SELECT mark FROM palisade.palisade_marks") == NEW
    assert outcome(connect(hold=hold(OLD)), INSERT) == "PF412"
    for statement in ("DROP TABLE orders", f"SET LOCAL session_replication_role = replica; {INSERT}"):
        assert outcome(admin, statement) == "PF428"
