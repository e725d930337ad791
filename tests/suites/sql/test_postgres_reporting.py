"""A table that only reports rejects stale tokens, and counts the other writes. The application notices nothing."""

from pathlib import Path

import pytest
from common import CLUSTER, LOCK, NEW, OLD, hold
from postgres_common import INSERT, call, claim, outcome, protect, value

from palisade_locks.fence import PostgresFence


def report(*tables, lock=LOCK, roles=""):
    return f"SELECT palisade_report_tables('{{{','.join(tables)}}}', '{CLUSTER}', ARRAY['{lock}', '{lock}/shards'], '{{{roles}}}')"


def counts(db):
    query = "SELECT relation::text, count FROM palisade.palisade_protections(), palisade.palisade_counted(rule::jsonb)"
    return dict(db.execute(query).fetchall())


def set_up(connect, installer="postgres", roles=""):
    db = connect(installer)
    connect().execute(f"GRANT CREATE ON DATABASE {db.info.dbname} TO owner")
    connect("owner").execute("""CREATE TABLE users (id serial PRIMARY KEY); INSERT INTO users VALUES (-1), (1001), (1002);
        CREATE TABLE orders (id int, buyer int REFERENCES users ON DELETE CASCADE); INSERT INTO orders VALUES (1, -1), (2, -1);
        GRANT ALL ON users, orders, users_id_seq TO PUBLIC""")
    PostgresFence.install(db)
    db.execute(report("orders", "users", roles=roles))
    claim(db, OLD)
    return db


@pytest.mark.parametrize("installer", ["postgres", "owner"])
def test_only_stale_tokens_fail_and_only_writes_without_one_count(connect, installer):
    admin, app, stale = set_up(connect, installer), connect("app"), connect("app", hold=hold(OLD))
    claim(admin, NEW)
    for _ in range(3):
        app.execute(f"{INSERT}; UPDATE orders SET id = 7")
        assert outcome(connect("app", hold=hold(NEW)), INSERT) is None
        assert outcome(admin, f"{INSERT}; ROLLBACK") is None
        assert outcome(admin, f"{call('palisade_share', NEW)}; {INSERT}") is None
        assert {outcome(stale, INSERT), outcome(admin, f"{INSERT}; {call('palisade_share', OLD)}")} == {"PF412"}
    assert counts(admin) == {"orders": 9, "users": 0}


def test_cascade_counts_only_if_it_reaches_a_row(connect):
    admin, app = set_up(connect), connect("app")
    for user in (1001, -1, 1002):
        app.execute(f"DELETE FROM users WHERE id = {user}")
    assert counts(admin) == {"orders": 1, "users": 3}


def test_ddl_without_a_token_counts_and_the_next_table_reports_too(connect):
    admin, owner = set_up(connect), connect("owner")
    for statement in ("ALTER TABLE orders ADD note text", "DROP TABLE orders", "CREATE TABLE orders (id int)", INSERT):
        owner.execute(statement)
    assert counts(admin)["orders"] == 2


def test_application_notices_nothing_and_the_log_names_it_once(connect, postgres):
    admin, app, notices = set_up(connect), connect("app"), []
    app.add_notice_handler(notices.append)
    app.execute(f"SET application_name = {admin.info.dbname}")
    for expected in (1, 2, 3):
        app.execute("INSERT INTO users DEFAULT VALUES; UPDATE orders SET id = 7")
        assert value(app, "SELECT lastval()") == expected
    assert notices == []
    lines = Path(postgres, "log").read_text().splitlines()
    [at] = [at for at, line in enumerate(lines) if "writing to orders" in line and f"'{admin.info.dbname}'" in line]
    assert "would refuse" in lines[at] and "role app" in lines[at]
    assert "UPDATE orders SET id = 7" in next(line for line in lines[at:] if "STATEMENT" in line)


def test_lost_counters_stop_no_writer(connect):
    admin, app = set_up(connect), connect("app")
    sequences = value(admin, "SELECT string_agg(oid::regclass::text, ',') FROM pg_class WHERE relname ^@ 'palisade_count_'")
    admin.execute(f"REVOKE ALL ON {sequences} FROM PUBLIC")
    assert [outcome(app, INSERT), outcome(app, INSERT), counts(admin)["orders"]] == [None, None, 2]
    admin.execute(f"DROP SEQUENCE {sequences}")
    assert [outcome(app, INSERT), outcome(app, INSERT), counts(admin)["orders"]] == [None, None, None]


def test_only_the_roles_of_the_rule_count_and_they_need_not_exist(connect):
    admin = set_up(connect, roles="batch")
    for role in ("app", "batch", "app"):
        connect(role).execute(INSERT)
    assert counts(admin)["orders"] == 1
    admin.execute(report("orders", roles="later"))
    assert outcome(connect("app"), INSERT) is None


def test_first_step_never_follows_the_second(connect):
    admin, app = set_up(connect), connect("app")
    app.execute(INSERT)
    admin.execute(report("orders"))
    PostgresFence.install(admin)
    assert [outcome(app, INSERT), counts(admin)["orders"]] == [None, 2]
    protect(admin, "orders", "users")
    assert [outcome(admin, report("orders")), outcome(admin, report("orders", lock="other"))] == [None, "PF400"]
    assert outcome(app, INSERT) == "PF428"
    assert value(admin, "SELECT count(*) FROM pg_class WHERE relname ^@ 'palisade_count_'") == 0
    admin.execute(f"CREATE TABLE loose (id int); SELECT palisade_protect('loose', '{CLUSTER}', '{LOCK}')")
    assert outcome(admin, report("loose")) == "PF400"
