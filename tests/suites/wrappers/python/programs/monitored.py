"""Uses each target and worker under an agent, and prints where the agent sees statements or context.

monitored.py AGENT before|after
"""

import asyncio
import contextlib
import itertools
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.pool import ThreadPool

import agents
from targets import TARGETS

numbers = itertools.count(1000)


def scopes(store):
    """Returns a fence, and two holds of a new lock."""
    from palisade_locks import fence

    kind = {"postgres": fence.PostgresFence, "mysql": fence.MysqlFence, "sqlite": fence.SqliteFence}[store]
    name = f"lock{next(numbers)}"
    return kind(name, cluster="0" * 32), *(fence.Sequencer(name, token, 0, False, "test", "") for token in (1, 2))


def error_of(work, *arguments):
    try:
        work(*arguments)
    except Exception as error:
        return getattr(error, "name", None) or repr(error)


def check_target(store, open_target):
    """Returns the statement of the current holder. The stale holder writes the ID 0."""
    fence, older, newer = scopes(store)
    statement = f"INSERT INTO orders (id) VALUES ({next(numbers)})"
    with open_target() as (target, write):

        def write_under(held, sql):
            with fence.attach(target, held) as attached:
                write(attached, sql)

        write_under(older, "SELECT 1")
        write_under(newer, statement)
        assert (error := error_of(write_under, older, "INSERT INTO orders (id) VALUES (0)")) == "STALE", error
    return statement


def in_thread(work):
    results = []
    thread = threading.Thread(target=lambda: results.append(work()))
    thread.start()
    thread.join()
    return results[0]


def in_executor(work):
    with ThreadPoolExecutor(1) as threads:
        return threads.submit(work).result()


def in_pool(work):
    with ThreadPool(1) as threads:
        return threads.apply(work)


def check_worker(run, context):
    """Returns whether the worker has the caller's trace."""
    fence, older, newer = scopes("postgres")
    with TARGETS["postgres"]["engine-psycopg"]() as (engine, write):
        with fence.attach(engine, newer):
            assert run(lambda: error_of(write, engine, "SELECT 1")) is None
            has_context = run(context) == context()
        with fence.attach(engine, older):
            assert run(lambda: error_of(write, engine, "INSERT INTO orders (id) VALUES (0)")) == "STALE"
    return has_context


def check_scope_that_would_end_with_its_thread():
    fence, held, _ = scopes("postgres")
    with TARGETS["postgres"]["engine-psycopg"]() as (engine, _), contextlib.ExitStack() as stack:
        assert error_of(asyncio.run, asyncio.to_thread(stack.enter_context, fence.attach(engine, held))) == "REFUSED"


def check_all(agent):
    statements = {}
    for store, targets in TARGETS.items():
        for name, open_target in targets.items():
            with agent.trace():
                try:
                    statements[name] = check_target(store, open_target)
                except Exception as error:
                    error.add_note(f"with {name}")
                    raise
    with agent.trace():
        seen = [run.__name__ for run in (in_thread, in_executor, in_pool) if check_worker(run, agent.context)]
        check_scope_that_would_end_with_its_thread()
    text = agent.statements()
    return seen + [name for name, statement in statements.items() if statement in text]


NO_AGENT = agents.Agent(contextlib.nullcontext, str, str)

if __name__ == "__main__":
    if sys.argv[2] == "after":
        check_all(NO_AGENT)
    print("seen:", *check_all(agents.start(sys.argv[1])))
