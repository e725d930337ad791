"""Lets the search run on MariaDB or MySQL."""

import contextlib
import itertools
import re
import subprocess

import pymysql
from schedules import ConflictError, StaleError
from store_base import CLUSTER, LOCK, Store

NUMBERS = itertools.count()
STALE, NO_CURRENT_TOKEN = 30412, 30428
# A changed record, a deadlock, and three ways in which a connection ends.
CONFLICTS = {1020, 1213, 1927, 2006, 2013}


class Mysql(Store):
    ERROR = pymysql.Error
    WAYS = ("share", "admit")
    LEVELS = ("READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")

    def __init__(self, socket, sql):
        super().__init__()
        name = f"orders{next(NUMBERS)}"
        require = f"CALL palisade_require('{CLUSTER}', '{LOCK}')"
        setup = f"""CREATE DATABASE {name}; USE {name};\n{sql}
            CREATE TABLE versions (version int AUTO_INCREMENT PRIMARY KEY, holder text, elements text);
            CREATE TABLE other (id int);"""
        for event in ("INSERT", "UPDATE", "DELETE"):
            setup += f"CREATE TRIGGER on_{event} BEFORE {event} ON versions FOR EACH ROW {require};"
        subprocess.run(["mariadb", "--no-defaults", "-u", "root", "-S", socket], input=setup, text=True, check=True)
        self.address = {"unix_socket": socket, "user": "root", "database": name, "autocommit": True}
        self.admin = self.enter_context(pymysql.connect(**self.address))

    def connect(self, *_):
        return pymysql.connect(**self.address)

    def disconnect(self, key):
        """Waits for the end of the session, because the server rolls its transaction back only then."""
        db = self.connections.pop(key)
        with contextlib.suppress(pymysql.Error):
            db.close()
        with pymysql.connect(**self.address) as watcher:
            while self.run(watcher, f"SELECT 1 FROM information_schema.processlist WHERE id = {db.thread_id()}"):
                pass

    def run(self, db, sql):
        with db.cursor() as cursor:
            for statement in sql.split("; "):
                cursor.execute(statement)
            return cursor.fetchall()

    def statement(self, holder, action):
        level = f"SET SESSION TRANSACTION ISOLATION LEVEL {holder.program.level}"
        if action == "begin":
            return f"{level}; START TRANSACTION"
        call = f"CALL palisade_{action.split()[0]}('{CLUSTER}', '{LOCK}', 0, {self.token(holder)})"
        return f"{level}; {call}" if action in {"claim", "claim elsewhere"} else call

    def translate(self, error, holder, _):
        self.roll_back(holder)
        if error.args[0] in {STALE, NO_CURRENT_TOKEN}:
            return StaleError()
        return ConflictError(error.args[1]) if error.args[0] in CONFLICTS else error

    def reset(self, scenario, holders):
        # A connection remembers which tokens it has checked, so each schedule has new ones.
        self.first_token += len(holders)
        self.run(self.admin, "TRUNCATE versions; DELETE FROM palisade_marks; DELETE FROM palisade_seats")
        self.prepare(scenario, holders)

    def waiting_for_rows(self):
        """Returns the IDs of the connections that wait. The tables in information_schema are up to 100 ms old."""
        if "MariaDB" not in self.admin.get_server_info():
            return self.waiting_in_mysql()
        status = self.run(self.admin, "SHOW ENGINE INNODB STATUS")[0][2].partition("LIST OF TRANSACTIONS")[2]
        return {int(thread) for thread in re.findall(r"^LOCK WAIT.*\n\w+ thread id (\d+)", status, re.MULTILINE)}

    def waiting_in_mysql(self):
        """MySQL's status leaves out a transaction that hasn't written, and data_locks can name the wrong thread. So this counts."""
        sessions = self.run(self.admin, "SHOW PROCESSLIST")
        busy = {row[0] for row in sessions if row[4] == "Query" and row[6] != "User sleep"} - {self.admin.thread_id()}
        ((waits,),) = self.run(self.admin, "SELECT count(*) FROM performance_schema.data_locks WHERE lock_status = 'WAITING'")
        return busy if waits == len(busy) else set()

    def all_wait(self, running, holders):
        waiting = self.waiting_for_rows()
        sleeping = {row[0] for row in self.run(self.admin, "SHOW PROCESSLIST") if row[6] == "User sleep"}

        def waits(holder):
            db = self.connections.get(self.key(holder, *holder.actions[:1]))
            # A claim polls as long as an earlier holder has a transaction.
            has_reason = any(other.is_in_transaction for other in holders if other.name < holder.name)
            return db and (db.thread_id() in waiting or (db.thread_id() in sleeping and has_reason))

        return all(map(waits, running))
