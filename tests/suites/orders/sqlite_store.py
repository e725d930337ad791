"""Lets the search run on SQLite. It has one level of isolation, so its levels are the journal modes and the ways to begin."""

import sqlite3
import tempfile

from cluster import memory_folder
from schedules import BusyError, ConflictError, StaleError
from store_base import CLUSTER, LOCK, Store

ADMIT = "INSERT INTO palisade_admit SELECT * FROM palisade_hold"


class Sqlite(Store):
    ERROR = sqlite3.Error
    WAYS = ("admit", "connection")
    LEVELS = ("DEFERRED", "IMMEDIATE", "EXCLUSIVE")

    def __init__(self, journal_mode, sql):
        super().__init__()
        self.path = f"{self.enter_context(tempfile.TemporaryDirectory(dir=memory_folder()))}/versions.db"
        self.admin = self.open()
        self.callback(self.admin.close)
        self.admin.executescript(f"""PRAGMA journal_mode = {journal_mode}; {sql};
            CREATE TABLE versions (version INTEGER PRIMARY KEY, holder, elements); CREATE TABLE other (id)""")

    def open(self):
        return sqlite3.connect(self.path, timeout=0, isolation_level=None, check_same_thread=False)

    def connect(self, holder, way):
        db = self.open()
        db.execute("CREATE TEMP TABLE palisade_hold AS SELECT ?, ?, 0, ?", [CLUSTER, LOCK, self.token(holder)])
        if way == "connection":
            db.execute(f"CREATE TEMP TRIGGER fenced BEFORE INSERT ON versions BEGIN {ADMIT}; END")
        return db

    def run(self, db, sql):
        return db.execute(sql).fetchall()

    def statement(self, holder, action):
        return f"BEGIN {holder.program.level}" if action == "begin" else ADMIT

    def translate(self, error, holder, action):
        if "stale token" in str(error):
            self.roll_back(holder)
            return StaleError()
        if "locked" not in str(error):
            return error
        # SQLite never lets a transaction that has read wait for the right to write, because that could be a deadlock.
        has_read = "reads" in holder.program.twist or holder.program.way == "connection"
        if has_read and action in {"admit", "claim inside", "write"}:
            self.roll_back(holder)
            return ConflictError(error)
        return BusyError()

    def reset(self, scenario, holders):
        self.admin.executescript("DELETE FROM versions; DELETE FROM palisade_marks")
        self.prepare(scenario, holders)

    def all_wait(self, running, _):
        return not running
