"""The actor for Python. Its pool is an engine of SQLAlchemy, and ways.py has the other targets of `attach`."""

import contextlib
import json
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import ways
from sqlalchemy import URL, create_engine, event

import palisade_locks
from palisade_locks.fence import FenceError, MysqlFence, PostgresFence, SqliteFence, StaleToken

FENCES = {"postgres": PostgresFence, "mysql": MysqlFence, "sqlite": SqliteFence}
DRIVERS = {"postgres": "postgresql+psycopg", "mysql": "mysql+pymysql", "sqlite": "sqlite"}
# PyMySQL uses TLS if the server offers it, which would hide its statements from spoiler.py.
OPTIONS = {"postgres": {"prepare_threshold": None}, "mysql": {"ssl_disabled": True}, "sqlite": {"timeout": 30}}


def first_column(db, sql):
    result = db.exec_driver_sql(sql, execution_options={"no_parameters": True})
    return {"rows": [str(row[0]) for row in result] if result.returns_rows else []}


class Actor:
    def __init__(self):
        self.client = palisade_locks.connect(ttl=60)
        self.holds = {}
        self.blocks = {}
        self.fences = {}
        self.connections = {}
        # The holds whose scopes enclose the current request, outermost first.
        self.outer = []

    def attached(self, hold):
        return self.fences[hold].attach(self.engine, self.holds[hold]) if hold else contextlib.nullcontext()

    @contextlib.contextmanager
    def using(self, connection, hold):
        db, first_hold = self.connections[connection]
        with contextlib.ExitStack() as scopes:
            for each in (*self.outer, hold if self.fence else first_hold):
                scopes.enter_context(self.attached(each))
            yield db

    def do_open(self, store, host, port, user, database, size, scoped=False):
        self.fence = FENCES[store]("*") if scoped else None
        self.store = store
        url = URL.create(DRIVERS[store], user or None, None, host or None, port or None, database)
        self.engine = create_engine(url, pool_size=size, max_overflow=0, connect_args=OPTIONS[store])
        self.plain_engine = create_engine(url, pool_size=size, max_overflow=0, connect_args=OPTIONS[store])
        if scoped and store == "sqlite":
            # A scope can begin after a transaction's first write, when the fence can no longer raise this setting.
            event.listen(self.engine, "connect", lambda db, _: db.execute("PRAGMA synchronous = EXTRA"))

    def do_lock(self, hold, name):
        self.blocks[hold] = contextlib.ExitStack()
        return self.keep(hold, self.blocks[hold].enter_context(self.client.lock(name, lock_delay=0)))

    def do_environment(self, hold):
        return self.keep(hold, palisade_locks.Held.from_environment())

    def keep(self, hold, held):
        self.holds[hold] = held
        return {"token": held.token, "cluster": self.client.cluster_id()}

    def do_release(self, hold):
        self.blocks[hold].close()

    def do_lost(self, hold):
        return {"lost": not self.holds[hold].remaining}

    def do_wrap(self, hold, patterns):
        self.fences[hold] = self.fence or FENCES[self.store](*patterns)

    def do_protect(self, patterns, tables, roles):
        fence = FENCES[self.store](*patterns)
        with self.engine.begin() as db:
            fence.install(db)
            if self.store == "mysql":
                fence.protect(db, *tables)
            else:
                fence.protect_tables(db, *tables, roles=roles)

    def do_report(self, patterns, tables, roles):
        with self.engine.begin() as db:
            PostgresFence.install(db)
            PostgresFence(*patterns).report_tables(db, *tables, roles=roles)

    def do_unprotect(self, patterns, tables):
        with self.engine.begin() as db:
            PostgresFence(*patterns).unprotect_tables(db, *tables)

    def do_requests(self, name, count):
        def request(_):
            with self.engine.begin() as db:
                db.exec_driver_sql("SELECT 1")
                with self.client.lock(name) as held, self.fence.attach(self.engine, held):
                    db.exec_driver_sql("INSERT INTO orders (id) VALUES (0)")

        with ThreadPoolExecutor(count) as threads:
            list(threads.map(request, range(count)))

    def do_connect(self, connection, hold):
        with self.attached(hold):
            self.connections[connection] = (self.engine.connect().execution_options(isolation_level="AUTOCOMMIT"), hold)

    def do_close(self, connection, hold=None):
        with self.using(connection, hold) as db:
            db.close()

    def do_execute(self, sql, connection=None, hold=None):
        if connection:
            with self.using(connection, hold) as db:
                return first_column(db, sql)
        with self.attached(hold), self.engine.connect() as db:
            return first_column(db.execution_options(isolation_level="AUTOCOMMIT"), sql)

    def do_begin(self, connection, read_only, hold=None):
        with self.using(connection, hold) as db:
            db.commit()
            db.execution_options(isolation_level=db.default_isolation_level)
            db.begin()
            if read_only and self.store != "sqlite":
                db.exec_driver_sql("SET TRANSACTION READ ONLY")

    def do_commit(self, connection, hold=None):
        with self.using(connection, hold) as db:
            try:
                db.commit()
            finally:
                self.do_rollback(connection, hold)

    def do_rollback(self, connection, hold=None):
        with self.using(connection, hold) as db:
            db.rollback()
            db.execution_options(isolation_level="AUTOCOMMIT")

    def do_claim(self, connection, hold, patterns):
        FENCES[self.store](*patterns).claim(self.connections[connection][0], self.holds[hold])

    def do_share(self, connection, hold, patterns):
        FENCES[self.store](*patterns).share(self.connections[connection][0], self.holds[hold])

    def do_admit(self, connection, hold, patterns):
        FENCES[self.store](*patterns).admit(self.connections[connection][0], self.holds[hold])

    def do_ways(self):
        return {"ways": list(ways.of(self.store))}

    def do_write(self, hold, way, id):
        job = ways.Job(self.store, self.engine, self.fences[hold], self.holds[hold], id)
        ways.of(self.store)[way](job)

    def do_bench(self, holds, plain, connections, seconds, sql, lone):
        end = time.monotonic() + seconds
        engine = self.plain_engine if plain else self.engine
        if lone:
            engine = engine.execution_options(isolation_level="AUTOCOMMIT")

        def work(number):
            hold = holds[number % len(holds)]
            with self.attached(hold):
                return repeat(engine, [text.replace("{hold}", hold or "none") for text in sql], end)

        with ThreadPoolExecutor(connections) as threads:
            results = list(threads.map(work, range(connections)))
        return {name: sum(counts[name] for counts in results) for name in results[0]}


def repeat(engine, texts, end):
    counts = {"transactions": 0, "errors": 0}
    while time.monotonic() < end:
        number = str(random.randint(1, 100_000))
        try:
            with engine.begin() as db:
                for text in texts:
                    first_column(db, text.replace("{random}", number))
            counts["transactions"] += 1
        except Exception:
            counts["errors"] += 1
            time.sleep(0.01)
    return counts


def kind_of(error):
    if isinstance(error, StaleToken):
        return "stale"
    if isinstance(error, palisade_locks.LockLost):
        return "lost"
    if isinstance(error, FenceError) and error.name == "REFUSED":
        return "refused"
    return "fence" if isinstance(error, palisade_locks.PalisadeError) else "database"


def main():
    actor = Actor()
    for line in sys.stdin:
        request = json.loads(line)
        actor.outer = request.pop("outer", [])
        try:
            answer = getattr(actor, "do_" + request.pop("do"))(**request) or {}
        except (TypeError, AttributeError, KeyError):
            raise
        except Exception as error:
            answer = {"error": kind_of(error), "message": str(error)}
        print(json.dumps(answer), flush=True)


main()
