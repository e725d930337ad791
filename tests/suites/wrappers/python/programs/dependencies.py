"""FastAPI enters a `def` dependency in one thread, runs the route in another, and leaves the dependency in a third."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy
from fastapi import BackgroundTasks, Depends, FastAPI
from fastapi.responses import StreamingResponse
from sqlalchemy.orm import scoped_session, sessionmaker

import palisade_locks
from palisade_locks.fence import FenceError, PostgresFence

CHECKED = sqlalchemy.text("SELECT string_agg(lock, ',') FROM palisade_holds(current_setting('palisade.shared', true))")
engine = sqlalchemy.create_engine("postgresql+psycopg://")
sessions = scoped_session(sessionmaker(engine))
client = palisade_locks.connect(ttl=60)
fence = PostgresFence("routes/*")
app = FastAPI()
seen = {}


@contextlib.contextmanager
def block(name, target=engine):
    with client.lock(f"routes/{name}") as held, fence.attach(target, held):
        yield


def checked_lock():
    with engine.begin() as db:
        return db.scalar(CHECKED)


def locked(name: str):
    with block(name):
        yield


def locked_session(name: str):
    with block(name, sessions):
        yield


@app.get("/plain/{name}", dependencies=[Depends(locked)])
def plain(name: str):
    seen[name] = checked_lock()


@app.get("/async/{name}", dependencies=[Depends(locked)])
async def in_the_loop(name: str):
    seen[name] = checked_lock()


@app.get("/session/{name}", dependencies=[Depends(locked_session)])
def with_session(name: str):
    seen[name] = sessions.scalar(CHECKED)
    sessions.remove()


@app.get("/stream/{name}")
def stream(name: str):
    def chunks():
        with block(name):
            yield "first"
            seen[name] = checked_lock()

    return StreamingResponse(chunks())


@app.get("/later/{name}", dependencies=[Depends(locked, scope="function")])
def later(name: str, tasks: BackgroundTasks):
    tasks.add_task(lambda: seen.update({name: checked_lock()}))


@app.get("/free/{name}")
def free(name: str):
    seen[name] = checked_lock()


async def get(path):
    async def ignore(_):
        pass

    scope = {"type": "http", "method": "GET", "path": path, "headers": [], "query_string": b"", "asgi": {"spec_version": "2.4"}}
    await app(scope, asyncio.Event().wait, ignore)


async def main():
    names = {f"{kind}{number}": kind for kind in ("plain", "async", "stream", "later", "free") for number in range(2)}
    # A scoped session belongs to a thread, so two such requests could share one.
    names["scoped"] = "session"
    await asyncio.gather(*(get(f"/{kind}/{name}") for name, kind in names.items()))
    assert seen == {name: None if kind in ("later", "free") else f"routes/{name}" for name, kind in names.items()}, seen

    with pytest.raises(FenceError, match="Call `attach` in an `async def`"):
        await asyncio.to_thread(block("copy").__enter__)
    with ThreadPoolExecutor(1) as thread:
        manager = block("own")
        thread.submit(manager.__enter__).result()
        assert thread.submit(checked_lock).result() == "routes/own"
        thread.submit(manager.__exit__, None, None, None).result()


asyncio.run(main())
print("done")
