"""Workers present the token of the block that gives them their task, however and whenever they were started."""

import importlib
import multiprocessing
import os
from concurrent.futures import ProcessPoolExecutor
from multiprocessing.pool import ThreadPool

import django.conf
import django.db
import pytest
import sqlalchemy

import palisade_locks
from palisade_locks.fence import PostgresFence, StaleToken

CHECKED = "SELECT max(token) FROM palisade_holds(current_setting('palisade.shared', true))"
engine = sqlalchemy.create_engine("postgresql+psycopg://", poolclass=sqlalchemy.NullPool)
django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}})
django.setup()
client = palisade_locks.connect(ttl=60)
fence = PostgresFence("processes")


def tokens(_=None):
    with engine.begin() as db, django.db.connection.cursor() as cursor:
        cursor.execute(CHECKED)
        found = {db.exec_driver_sql(CHECKED).scalar(), cursor.fetchone()[0]}
    django.db.connection.close()
    return found


def put_tokens(queue):
    queue.put(tokens())


def in_process(context):
    queue = context.SimpleQueue()
    process = context.Process(target=put_tokens, args=[queue])
    process.start()
    process.join()
    assert process.exitcode == 0
    return queue.get()


def check(context):
    with context.Pool(1) as earlier, ThreadPool(1) as threads, ProcessPoolExecutor(1, context) as lazy:
        for _ in range(2):
            with client.lock("processes") as held, fence.attach(engine, held), fence.attach(django.db.connection, held):
                found = [
                    *earlier.map(tokens, [1]),
                    next(earlier.imap(tokens, [1])),
                    threads.apply(tokens),
                    lazy.submit(tokens).result(),
                ]
                assert found == [{held.token}] * 4, found
            assert lazy.submit(tokens).result() == earlier.apply(tokens) == {None}
        with client.lock("processes") as held, fence.attach(engine, held), fence.attach(django.db.connection, held):
            assert in_process(context) == {held.token}
            set_marks(held.token + 1)
            with pytest.raises(StaleToken):
                lazy.submit(tokens).result()
    set_marks(1)


def check_callbacks():
    seen = []
    with multiprocessing.Pool(1) as earlier, client.lock("processes") as held:
        with fence.attach(engine, held), fence.attach(django.db.connection, held):
            earlier.apply_async(abs, [1], callback=lambda _: seen.append(tokens())).get()
            seen += earlier.imap(set, (tokens() for _ in range(1)))
            # It sends the first four tasks at once, and the others from a callback.
            joblib = importlib.import_module("joblib")
            seen += joblib.Parallel(2)(joblib.delayed(engine_tokens)() for _ in range(6))
        with pytest.raises(TypeError, match="only this process renews it"):
            earlier.apply(repr, [held])
    assert seen == [{held.token}] * 8, seen


def engine_tokens():
    with sqlalchemy.create_engine("postgresql+psycopg://", poolclass=sqlalchemy.NullPool).begin() as db:
        return {db.exec_driver_sql(CHECKED).scalar()}


def set_marks(mark):
    with sqlalchemy.create_engine("postgresql+psycopg://", poolclass=sqlalchemy.NullPool).begin() as db:
        db.exec_driver_sql(f"UPDATE palisade_marks SET mark = {mark}")


def check_plain_fork():
    with client.lock("processes") as held, fence.attach(engine, held), fence.attach(django.db.connection, held):
        if (child := os.fork()) == 0:
            with pytest.raises(palisade_locks.LockLost, match="FORKED"):
                held.check()
            os._exit(0 if tokens() == {held.token} else 1)
        assert os.waitpid(child, 0)[1] == 0


if __name__ == "__main__":
    check_plain_fork()
    check_callbacks()
    for method in ("fork", "spawn"):
        check(multiprocessing.get_context(method))
    print("done")
