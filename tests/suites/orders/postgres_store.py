"""Lets the search run on PostgreSQL."""

import itertools

import psycopg
from schedules import ConflictError, StaleError
from store_base import CLUSTER, LOCK, Store

NUMBERS = itertools.count()
RESET = """DELETE FROM versions; DELETE FROM palisade_marks;
    SELECT setval(oid, 0) FROM pg_class
        WHERE relname ^@ 'palisade_marks_by_' AND CASE WHEN relkind = 'S' THEN pg_sequence_last_value(oid) <> 0 END"""


def prepare_server(folder):
    with psycopg.connect(host=folder, user="postgres", autocommit=True) as db:
        db.execute("CREATE ROLE job LOGIN")
        # Its transactions would run beside those of the holders.
        db.execute("ALTER SYSTEM SET autovacuum = off")
        db.execute("SELECT pg_reload_conf()")


class Postgres(Store):
    ERROR = psycopg.Error
    WAYS = ("share", "admit", "connection")
    LEVELS = ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")

    def __init__(self, folder, sql):
        super().__init__()
        self.address, self.resets = {"host": folder, "dbname": f"orders{next(NUMBERS)}", "autocommit": True}, 0
        with psycopg.connect(host=folder, user="postgres", autocommit=True) as db:
            db.execute(f"CREATE DATABASE {self.address['dbname']}")
        self.admin = self.enter_context(psycopg.connect(user="postgres", **self.address))
        self.admin.execute(f"""{sql};
            CREATE TABLE versions (version int GENERATED ALWAYS AS IDENTITY, holder text, elements text);
            CREATE TABLE other (id int);
            GRANT ALL ON versions, other TO job;
            SELECT palisade_fence_tables(ARRAY['versions'], '{CLUSTER}', ARRAY['{LOCK}'], ARRAY['job'])""")

    def connect(self, holder, way):
        hold = f"-c palisade.hold={CLUSTER}:0:{self.token(holder)}:{LOCK.encode().hex()}"
        return psycopg.connect(user="job", options=hold if way == "connection" else "", **self.address)

    def run(self, db, sql):
        cursor = db.execute(sql, prepare=False)
        return cursor.fetchall() if cursor.description else None

    def statement(self, holder, action):
        begin = f"BEGIN ISOLATION LEVEL {holder.program.level}"
        if action == "begin":
            return begin
        call = f"SELECT palisade_{action.split()[0]}('{CLUSTER}', '{LOCK}', 0, {self.token(holder)})"
        return f"{begin}; {call}; COMMIT" if action in {"claim", "claim elsewhere"} else call

    def translate(self, error, holder, action):
        if action == "claim elsewhere":
            self.disconnect(self.key(holder, action))
        self.roll_back(holder)
        if error.sqlstate == "PF412":
            return StaleError()
        # With an old snapshot, a share doesn't see the holder's own claim. Without a state, the connection has ended.
        if error.sqlstate in {"40001", "40P01", "57P01", "PF428", None}:
            return ConflictError(str(error).splitlines()[0])
        return error

    def reset(self, scenario, holders):
        self.resets += 1
        if self.resets % 50 == 0:
            self.admin.execute("VACUUM versions, palisade.palisade_marks")
        self.admin.execute(RESET)
        self.prepare(scenario, holders)

    def all_wait(self, running, _):
        keys = [self.key(holder, *holder.actions[:1]) for holder in running]
        if not all(key in self.connections for key in keys):
            return False
        pids = [self.connections[key].info.backend_pid for key in keys]
        query = "SELECT count(*) FROM unnest(%s::int[]) AS pid WHERE pg_blocking_pids(pid) <> '{}'"
        return self.admin.execute(query, [pids]).fetchone()[0] == len(pids)
