"""What the stores of the search share.

The table `versions` keeps each version of the set as a new row. With one row, the store itself would notice most conflicts.
"""

import contextlib
from concurrent.futures import ThreadPoolExecutor

from cluster import REPOSITORY
from releases import source

CLUSTER, LOCK = "01" * 16, "billing"
FIRST_TOKEN = 1797491150100001
STATEMENTS = {
    "look": "SELECT count(*) FROM other",
    "commit": "COMMIT",
    "commit claim": "COMMIT",
    "savepoint": "SAVEPOINT attempt",
    "undo": "ROLLBACK TO SAVEPOINT attempt",
}


def fence_sql(name, release=None):
    return ((source(release) if release else REPOSITORY) / "crates/fence/src/adapters" / name).read_text()


def planted(sql, old, new):
    assert old in sql, f"the SQL no longer has: {old}"
    return sql.replace(old, new)


class Store(contextlib.ExitStack):
    """Subclasses have `connect`, `run`, `statement`, `translate`, `reset` and `all_wait`, and the connection `admin`."""

    # Seconds after which the search asks whether a step waits for a lock.
    PATIENCE = 0.003

    def __init__(self):
        super().__init__()
        self.first_token, self.connections = FIRST_TOKEN, {}
        self.workers = {name: self.enter_context(ThreadPoolExecutor(1)) for name in "ABC"}
        self.callback(self.close_connections)

    def close_connections(self):
        for key in list(self.connections):
            self.disconnect(key)

    def worker(self, name):
        return self.workers[name]

    def token(self, holder):
        return self.first_token + "ABC".index(holder.name)

    def key(self, holder, action=""):
        """Connections are reused, so that they take the shortcuts of a connection that has checked its token before."""
        return holder.name, "spare" if action == "claim elsewhere" else holder.program.way

    def connection(self, holder, action=""):
        key = self.key(holder, action)
        if key not in self.connections:
            self.connections[key] = self.connect(holder, key[1])
        return self.connections[key]

    def disconnect(self, key):
        self.connections.pop(key).close()

    def act(self, holder, action):
        db = self.connection(holder, action)
        try:
            if action == "disconnect":
                self.disconnect(self.key(holder))
            elif action == "read":
                rows = self.run(db, "SELECT elements FROM versions ORDER BY version DESC LIMIT 1")
                holder.seen = rows[0][0] if rows else ""
            elif action == "write":
                self.run(db, f"INSERT INTO versions (holder, elements) VALUES ('{holder.name}', '{holder.seen}{holder.name}')")
            else:
                self.run(db, STATEMENTS.get(action) or self.statement(holder, action))
        except self.ERROR as error:
            raise self.translate(error, holder, action) from error

    def roll_back(self, holder):
        """The next holder may have ended the connection."""
        try:
            self.connection(holder).rollback()
        except self.ERROR:
            self.disconnect(self.key(holder))

    def prepare(self, scenario, holders):
        """Connects the holders, and gives the mark its state at the start. If A has claimed, it has also checked its token once."""
        for holder in holders:
            # On a slow machine, a claim of the last schedule may have ended a connection just after its commit.
            try:
                self.run(self.connection(holder), "SELECT 1")
            except self.ERROR:
                self.disconnect(self.key(holder))
                self.connection(holder)
        check = {"claimed": ["claim", "begin", "share", "commit"], "admitted": ["begin", "admit", "commit"], "missing": []}
        for action in check[scenario.mark]:
            self.act(holders[0], action)

    def written(self):
        """Returns the set that each holder has written."""
        return dict(self.run(self.admin, "SELECT holder, elements FROM versions"))
