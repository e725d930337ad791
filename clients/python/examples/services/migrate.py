"""Creates the table of the other programs, and the SQL of the fence. DATABASE_URL names the database."""

import os

import psycopg

from palisade_locks.fence import PostgresFence

with psycopg.connect(os.environ["DATABASE_URL"]) as db:
    db.execute("CREATE TABLE orders (line text)")
    PostgresFence.create(db)
