"""What the tests of PostgreSQL's rules, rights and marks share."""

import psycopg
from common import CLUSTER, LOCK, OLD

from palisade_locks.fence import PostgresFence

INSERT = "INSERT INTO orders VALUES (1)"
# The database that conftest.py has prepared with `install_beside_orders`. A copy needs a tenth of the CPU time of an installation.
TEMPLATE = "installed"


def install_beside_orders(connect, installer="postgres"):
    connect("owner").execute("CREATE TABLE orders AS SELECT 1 AS id; GRANT ALL ON orders TO PUBLIC")
    PostgresFence.install(connect(installer))


def set_up(connect, installer="postgres", roles=()):
    """Protects a table of the role `owner`, and claims with OLD. Returns the installer's connection."""
    is_copy = installer == "postgres" and not connect.exists
    if is_copy:
        connect.create(TEMPLATE)
    db = connect(installer)
    connect().execute(f"GRANT CREATE ON DATABASE {db.info.dbname} TO owner")
    if not is_copy:
        install_beside_orders(connect, installer)
    protect(db, "orders", roles=roles)
    claim(db, OLD)
    return db


def protect(db, *tables, lock=LOCK, roles=()):
    PostgresFence(lock, cluster=CLUSTER).protect_tables(db, *tables, roles=roles)


def call(function, token, lock=LOCK):
    return f"SELECT {function}('{CLUSTER}', '{lock}', 0, {token})"


def claim(db, token, lock=LOCK):
    db.execute(call("palisade_claim", token, lock))


def outcome(db, statement):
    """Runs a statement, and returns its SQLSTATE if it fails."""
    try:
        db.execute(statement)
    except psycopg.Error as error:
        print(statement[:200], "->", error)
        return error.sqlstate or "ended"
    return None


def value(db, query):
    return db.execute(query).fetchone()[0]
