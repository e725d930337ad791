"""Starts threads and blocks callers, also in a process that gevent has patched.

gevent turns threads into greenlets, which all stop while one of them calls a C library. Renewals must continue then, so the
client's own threads are always real ones. The patch can come before or after the import, so each call looks for it again.
"""

import _thread
import contextlib
import functools
import importlib
import os
import sys
import threading
import time
from collections.abc import Callable
from types import ModuleType
from typing import Any

from ._clock import monotonic

Work = Callable[[], object]


def unpatched(module: ModuleType, name: str) -> Any:
    """Returns a function or class of the standard library as it was before gevent's patch."""
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original(module.__name__, name)
    return getattr(module, name)


def new_mutex() -> contextlib.AbstractContextManager[object]:
    """Returns a reentrant mutex that is written in C. An exception from a signal handler can't leave it locked."""
    mutex: contextlib.AbstractContextManager[object] = unpatched(_thread, "RLock")()
    return mutex


def run_in_thread(work: Work) -> None:
    try:
        start_thread(work, "palisade-worker")
    except RuntimeError:
        # Python can't start threads while it exits.
        work()


def start_thread(work: Work, name: str) -> None:
    if _is_patched():
        unpatched(_thread, "start_new_thread")(work, ())
    else:
        threading.Thread(target=work, name=name, daemon=True).start()


def wait_until_gone(native_id: int, deadline: float) -> None:
    """Waits until the system has removed a thread that has run its last line of Python.

    Such a thread still cleans up for OpenSSL, under a global mutex. After a fork at that moment, the child can never use TLS.
    Without /proc, this only gives the thread a moment.
    """
    sleep = unpatched(time, "sleep")
    sleep(0.005)
    while os.path.exists(f"/proc/self/task/{native_id}") and monotonic() < deadline:
        sleep(0.001)


def greenlet_starter() -> Callable[[Work], None] | None:
    """Returns a function with which any thread can start a greenlet next to the caller, or `None` without gevent.

    The application's code must run there, because its sockets and greenlets belong to that thread.
    """
    if not _is_patched():
        return None
    gevent = sys.modules["gevent"]
    hub = gevent.get_hub()
    # The event loop of another thread may never run again.
    return functools.partial(hub.loop.run_callback_threadsafe, gevent.spawn) if hub.main_hub else None


def new_gate() -> tuple[Work, Callable[[float], object]]:
    """Returns two functions. Any thread can call the first one once. The second one waits for that, or for some seconds."""
    if _is_patched():
        event = importlib.import_module("gevent.event").Event()
        return functools.partial(sys.modules["gevent"].get_hub().loop.run_callback_threadsafe, event.set), event.wait
    gate = threading.Lock()
    gate.acquire()
    return gate.release, functools.partial(gate.acquire, True)


def will_fork_in_c() -> bool:
    """Returns whether this is the process of uWSGI that loads the application, and then forks the workers."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "worker_id") or uwsgi.worker_id() != 0:
        return False
    # A mule has the same worker ID as the master.
    return not (hasattr(uwsgi, "mule_id") and uwsgi.mule_id())


def _is_patched() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))
